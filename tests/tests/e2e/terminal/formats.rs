//! Runs every command with JSON output and as a table on a terminal.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{ClusterOptions, DatabaseOptions, Fixture, FixtureOptions, Server, TARGET_USER};

use super::{
    help::command_paths,
    tasks::{break_shop, start_shop},
    tmux::{Terminal, find_line, require_width, unwrap_lines},
};

const LONG_TABLE: &str = "`订单 with a name that is longer than most columns of a table`";

/// Commands for the running task. Those that start with `!` must fail.
const WHILE_RUNNING: &[&str] = &[
    "query-status",
    "query-status shop --more",
    "!query-status missing",
    "query-error shop",
    "top",
    "list-member",
    "operate-source show",
    "!operate-source create DIR/s1.yaml",
    "check-task DIR/shop.yaml",
    "!check-task DIR/denied.yaml",
    "!start-task DIR/denied.yaml",
    "!start-task DIR/shop.yaml",
    "!start-task DIR/missing.yaml",
    "!migrate mysql://nobody@127.0.0.1:PORT/shop mysql://nobody@127.0.0.1:PORT/copy --dry-run",
    "limit-load shop --rows 5",
    "!change-password --task missing --password-file DIR/key",
    "!reload shop --tables shop.missing --yes",
    "validation status shop",
    "validation show-error shop",
    "validation ignore-error shop --all",
    "!validation resolve-error missing 1",
    "validation clear-error shop --all",
    "!validation update shop",
    "validation stop shop",
    "validation start shop",
    "!diff shop",
    "!cutover shop --dry-run",
    "cutover shop --status",
    "check-queries shop",
    "report shop --file DIR/report.html --overwrite",
    "config task shop",
    "config source s1",
    "config master m1",
    "config worker w1",
    "config export --with-passwords -p DIR/export",
    "config import -p DIR/export",
    "shard-ddl-lock",
    "!shard-ddl-lock unlock missing",
    "balance-sources",
    "!transfer-source s1 missing",
    "!offline-member --worker --name w1",
    "operate-leader cancel-evict",
    "cluster status",
    "cluster status --wait",
    // This path leads to another directory in each format.
    "cluster init dm1 dm2 dm3 --dir DIR/DIR",
    "cluster add-host dm4 --dir DIR/DIR",
    "cluster add-user on-call --role viewer --dir DIR/DIR",
    "cluster renew-certs --dir DIR/DIR",
    "cluster change-ca trust --dir DIR/DIR",
    "cluster list-access",
    "!cluster remove-user on-call --dir DIR/DIR",
    "!cluster remove-host dm4 --dir DIR/DIR",
    "!cluster finish-removals --dir DIR/DIR",
    "!cluster revoke DIR/key",
    "cluster transfer-leader m1",
    "!cluster rotate-key",
    "cluster accept-history",
    "!cluster retire missing",
    "snapshot save DIR/s",
    "start-relay -s s1 w1",
    "pause-relay -s s1",
    "resume-relay -s s1",
    "!purge-relay -s missing -f binlog.000001",
    "stop-relay -s s1",
    "encrypt 123 --secret-key-path DIR/key",
    "!decrypt 123",
    "man DIR/man",
    "pause-task -s s1",
    "resume-task shop",
    "!pause-task missing",
    "!pause-task --colour",
];

const WHILE_FAILED: &[&str] = &[
    "query-status shop",
    "query-error shop",
    "!doctor",
    "binlog list shop",
    "binlog show shop",
    "binlog-schema list -s s1 shop shop t",
    "binlog-schema update -s s1 shop shop t --from-source",
    "!binlog-schema delete -s s1 missing shop t",
    "!binlog replace missing 'DROP TABLE a.b'",
    "!binlog inject missing 'DROP TABLE a.b'",
    "!binlog revert missing",
    "!binlog overwrite missing",
    "!binlog skip-statements missing",
    "binlog skip shop",
    "audit",
    "stop-task shop",
];

#[test]
fn every_command_is_run_in_both_formats() {
    // `completion` prints a shell script in any format.
    for path in command_paths().into_iter().filter(|path| path != "completion") {
        let mut lines = WHILE_RUNNING.iter().chain(WHILE_FAILED);
        assert!(lines.any(|line| line.trim_start_matches('!').starts_with(&path)), "add `{path}` to a list");
    }
}

async fn run_all(fixture: &Fixture, terminal: &Terminal, lines: &[&str]) -> Vec<String> {
    let mut errors = Vec::new();
    for line in lines {
        let command = line.trim_start_matches('!').replace("PORT", &fixture.source.port().to_string());
        if let Err(error) = run_in_both_formats(fixture, terminal, &command, line.starts_with('!')).await {
            errors.push(format!("{line}: {error:#}"));
        }
    }
    errors
}

async fn run_in_both_formats(
    fixture: &Fixture,
    terminal: &Terminal,
    command: &str,
    fails: bool,
) -> Result<()> {
    let line = format!(
        "--exit-code --output json {}",
        command.replace("DIR", &fixture.cluster.dir().to_string_lossy())
    );
    let output = fixture.cluster.dmctl(&shlex::split(&line).context("invalid quoting")?).await?;
    ensure!(output.json()?["result"].is_boolean() && (output.code != 0) == fails, "{output:?}");

    // With this type of terminal, `top` prints only once.
    terminal
        .start_command(&format!("TERM=dumb dmctl --exit-code {} </dev/null", command.replace("DIR/", "")))
        .await?;
    let (text, code) = terminal.wait_for_exit().await?;
    ensure!(!text.is_empty() && (code != 0 || !fails), "exit code {code}:\n{text}");
    // A configuration file keeps its own layout.
    if command.starts_with("config") { Ok(()) } else { require_width(&text, 80) }
}

async fn check_failed_pre_check(terminal: &Terminal) -> Result<()> {
    for command in ["dmctl check-task denied.yaml", "dmctl --output table check-task denied.yaml | cat"] {
        find_line(&unwrap_lines(&terminal.run(command).await?), &["1045", "Access denied for user"])?;
    }
    let default = "env -u DMCTL_OUTPUT dmctl check-task denied.yaml";
    let text = terminal.run(default).await?;
    ensure!(
        text.lines().any(|line| line.trim() == "\"results\": ["),
        "DM prints the report unescaped:\n{text}"
    );
    terminal.run(&format!("! DMCTL_EXIT_CODE=1 {default}")).await?;
    terminal.run(&format!("DMCTL_EXIT_CODE=1 {default} --exit-code=false")).await?;
    serde_json::from_str::<serde_json::Value>(
        &terminal.run("dmctl --output json check-task shop.yaml").await?,
    )?;
    Ok(())
}

/// Runs an advised command that is wider than the terminal, exactly as it is printed.
async fn check_wrapped_advice(terminal: &Terminal) -> Result<()> {
    terminal.resize(30, 50).await?;
    let text = terminal.run("! dmctl diff shop --repair --detach").await?;
    require_width(&text, 30)?;
    let advised =
        text.split('`').nth(1).filter(|command| command.contains('\n')).context("no wrapped command")?;
    terminal.resize(80, 50).await?;
    find_line(&terminal.run(advised).await?, &["has started"])?;
    terminal.run_until("dmctl diff shop --status", &["are equal"]).await.map(drop)
}

/// Checks the commands that print several JSON documents.
async fn check_streams(terminal: &Terminal) -> Result<()> {
    let script = r"printf '%s\n' 'pause-task missing' nonsense \' list-member | dmctl --output json";
    let results = terminal.run(&format!("{script} 2>/dev/null | jq -Msc 'map(.result)'")).await?;
    ensure!(results == "[false,false,false,true]", "{results}");
    terminal.run(&format!("{script} && ! {script} --exit-code")).await?;
    let watch = "dmctl --output json query-status --watch | jq -Mnc '[limit(2; inputs.result)]'";
    ensure!(terminal.run(watch).await? == "[true,true]");
    Ok(())
}

async fn check_validation_tables(fixture: &Fixture, terminal: &Terminal) -> Result<()> {
    let mut task = fixture.task_file("shop", "s1", &["shop"]);
    task.instance.push("validator-config-name: quick".to_owned());
    task.extra
        .push("validators: {quick: {mode: full, row-error-delay: 1s, validate-interval: 1s}}".to_owned());
    terminal.run("dmctl stop-task shop").await?;
    fixture.cluster.start_task(&task).await?;
    fixture.source.run(&[&format!("CREATE TABLE shop.{LONG_TABLE} (id INT PRIMARY KEY, v TEXT)")]).await?;
    // The row differs, because the target never receives the insert.
    let (insert, update) = (
        format!("INSERT INTO shop.{LONG_TABLE} VALUES (1, 'a')"),
        format!("UPDATE shop.{LONG_TABLE} SET v = REPEAT('é', 200)"),
    );
    fixture.source.run(&["SET sql_log_bin = 0", &insert, "SET sql_log_bin = 1", &update]).await?;
    terminal.run_until("dmctl validation show-error shop", &["TIME (UTC)"]).await?;
    for columns in [40, 200, 80] {
        terminal.resize(columns, 50).await?;
        let text = terminal
            .run("dmctl validation status shop; dmctl validation show-error shop; dmctl audit")
            .await?;
        require_width(&text, columns)?;
        find_line(&unwrap_lines(&text), &[LONG_TABLE])?;
    }
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn json_is_valid_and_tables_fit_the_terminal() -> Result<()> {
        let fixture = Fixture::start_with(FixtureOptions {
            source: (Server::MySql57, DatabaseOptions::default()),
            target: (Server::MySql80, DatabaseOptions::default()),
            ..FixtureOptions::new(ClusterOptions { masters: 1, workers: 1, ..Default::default() })
        })
        .await?;
        let terminal = Terminal::open(&fixture.cluster.master_addrs(), 80, 50).await?;
        start_shop(&fixture).await?;
        let mut denied = fixture.task_file("denied", "s1", &["shop"]);
        denied.target_user = (TARGET_USER.to_owned(), "wrong".to_owned());
        fixture.cluster.write("denied.yaml", &denied.yaml())?;
        fixture.cluster.write("key", &"ab".repeat(32))?;
        terminal.run(&format!("cd {}; export DMCTL_OUTPUT=auto", fixture.cluster.dir().display())).await?;
        check_failed_pre_check(&terminal).await?;
        check_streams(&terminal).await?;
        check_wrapped_advice(&terminal).await?;
        check_validation_tables(&fixture, &terminal).await?;

        let mut errors = run_all(&fixture, &terminal, WHILE_RUNNING).await;
        break_shop(&fixture, "twice").await?;
        terminal.run_until("dmctl query-status", &["shop", "s1", "failed"]).await?;
        errors.extend(run_all(&fixture, &terminal, WHILE_FAILED).await);
        ensure!(errors.is_empty(), "{}", errors.join("\n\n"));
        Ok(())
    }
}
