//! The help, and the suggestions for misspelled commands, flags and keys.

use anyhow::{Context as _, Result, ensure};
use clap::{Command, CommandFactory, Parser};
use dm_tests::{Cluster, ClusterOptions};
use dmctl::args::Root;

use super::tmux::{Terminal, find_line, require_width};

/// Returns all visible commands and subcommands, such as `binlog` and `binlog skip`.
pub(super) fn command_paths() -> Vec<String> {
    let is_visible = |command: &&Command| !command.is_hide_set();
    let mut paths = Vec::new();
    for command in Root::command().get_subcommands().filter(is_visible) {
        paths.push(command.to_string());
        paths.extend(command.get_subcommands().filter(is_visible).map(|verb| format!("{command} {verb}")));
    }
    paths
}

/// Checks the width of a help text, parses its examples and returns their number.
fn check_help(help: &str) -> Result<usize> {
    ensure!(help.lines().all(|line| line.chars().count() <= 80), "too wide:\n{help}");
    let joined = help.replace("\\\n", "");
    let examples: Vec<&str> = joined.lines().filter(|line| line.starts_with("  dmctl ")).collect();
    for example in &examples {
        Root::try_parse_from(shlex::split(example).context("invalid quoting")?)
            .with_context(|| example.to_string())?;
    }
    Ok(examples.len())
}

#[tokio::test]
async fn typos_get_suggestions_and_never_reveal_a_password() -> Result<()> {
    let master_args = vec!["--openapi".to_owned()];
    let cluster =
        Cluster::start_with(ClusterOptions { masters: 1, workers: 0, master_args, ..Default::default() })
            .await?;
    cluster.write("task.yaml", "name: t\ntask_mode: all\n")?;
    cluster.write("source.yaml", "source-id: s\nfrom: {pasword: hunter2}\n")?;
    cluster.write("typo.toml", "datadir = 'x'\n")?;
    let terminal = Terminal::open(&cluster.master_addrs(), 80, 24).await?;
    terminal.run(&format!("cd {}", cluster.dir().display())).await?;
    let post = "curl -si -H Content-Type:application/json $DM_MASTER_ADDR/api/v1/tasks/t";
    for (command, meant) in [
        ("dmctl start-task task.yaml", "task-mode"),
        ("dmctl check-task task.yaml", "task-mode"),
        ("dmctl operate-source create source.yaml", "password"),
        ("dm-master --check-config --config typo.toml", "data-dir"),
        ("dm-worker --check-config --config typo.toml", "data-dir"),
        ("dmctl start-task task.yaml --remove-mta", "--remove-meta"),
        ("dmctl top --master-adr=x", "--master-addr"),
        ("curl -s $DM_MASTER_ADDR/apis/v1alpha1/members?leadr=true", "leader"),
        ("dmctl binlog skp t", "skip"),
        ("dmctl operate-source craete", "create"),
        ("dmctl top --output tabel", "table"),
        (&format!(r#"{post}/start -d '{{"removemeta": true}}'"#), "remove_meta"),
        (&format!(r#"{post}/cutover -d '{{"revers": true}}'"#), "reverse"),
    ] {
        let text = terminal.run(&format!("{command}; true")).await?;
        ensure!(
            text.contains(&format!("did you mean `{meant}`?")) && !text.contains("hunter2"),
            "{command}: {text}"
        );
    }
    let text = terminal.run("! dmctl status").await?;
    find_line(&text, &["query-status"])?;
    require_width(&text, 80)?;
    check_urls_are_masked(&terminal).await
}

async fn check_urls_are_masked(terminal: &Terminal) -> Result<()> {
    let urls = "mysql://u:hunter2@h/db u:a@/,hunter2@h mysql://u:hunter2 'mysql://h?password=hunter2'";
    for command in [
        "dmctl $url",
        "dmctl binlog $url",
        "dmctl doctor $url",
        "dmctl top --output=$url",
        "dmctl diff t --tables $url",
        "dmctl --output json audit --limit $url",
        "dmctl start-task $url",
        "dmctl migrate --once=$url",
        "echo migrat $url | dmctl",
    ] {
        let text = terminal.run(&format!("for url in {urls}; do {command}; done; true")).await?;
        ensure!(text.matches("Error: ").count() == 4 && !text.contains("hunter2"), "{command}: {text}");
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn help_is_grouped_and_its_examples_parse() -> Result<()> {
        let terminal = Terminal::open("", 80, 24).await?;
        let overview = terminal.run("dmctl --help").await?;
        let titles: Vec<&str> =
            overview.lines().filter(|line| line.ends_with(':') && !line.starts_with(' ')).collect();
        ensure!(
            titles[0] == "Migrate a database:" && titles.ends_with(&["Global flags:", "Examples:"]),
            "{titles:?}"
        );
        find_line(&terminal.run("! echo list-member | dmctl").await?, &["--master-addr not provided"])?;
        for path in command_paths() {
            let help = terminal.run(&format!("dmctl {path} --help")).await?;
            let (own, global) = help.split_once("Global flags").context("no global flags")?;
            ensure!(own.contains(&format!("Usage: dmctl {path}")), "{help}");
            ensure!(global.contains("--ssl-cert") && !own.contains("--ssl-cert"), "{help}");
            let examples = check_help(&help)?;
            ensure!(
                path.contains(' ') || (examples > 0 && overview.contains(&format!("\n  {path} "))),
                "{path}"
            );
        }
        ensure!(check_help(&overview)? > 0);
        ensure!(
            terminal.run("dmctl help binlog skip").await? == terminal.run("dmctl binlog skip --help").await?
        );
        Ok(())
    }

    #[tokio::test]
    async fn brief_help_fits_on_a_screen_and_a_mistake_prints_only_the_usage() -> Result<()> {
        let terminal = Terminal::open("", 80, 24).await?;
        let overview = terminal.run("dmctl -h").await?;
        ensure!(overview == terminal.run("dmctl").await?);
        for path in command_paths().into_iter().chain([String::new()]) {
            let help = terminal.run(&format!("dmctl {path} -h")).await?;
            ensure!(help.lines().count() < 24 && help.contains(&format!("Usage: dmctl {path}")), "{help}");
            let examples = check_help(&help)?;
            ensure!(path.contains(' ') || (examples > 0 && overview.contains(&path)), "{help}");
        }

        let usage = terminal.run("! dmctl migrate").await?;
        find_line(&usage, &["Usage: dmctl migrate", "<SOURCE_URL>"])?;
        find_line(&usage, &["missing argument", "<SOURCE_URL>"])?;
        ensure!(usage.lines().count() < 12 && check_help(&usage)? == 1, "{usage}");
        Ok(())
    }
}
