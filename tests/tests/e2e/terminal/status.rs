//! `query-status`, and the progress indicators of slow commands.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Fixture, SourceFile};
use serde_json::Value as Json;

use super::{
    tasks::{start_shop, start_slow_load},
    tmux::{Terminal, display_width, find_line},
};

const STATUS_TABLE_COMMAND: &str = "dmctl --output table query-status";
const HINT: &str = "DMCTL_OUTPUT=auto";

#[tokio::test]
async fn terminal_shows_problems_and_pipes_keep_dms_format() -> Result<()> {
    let mut fixture = Fixture::start(1, 1).await?;
    let terminal = Terminal::open(&fixture.cluster.master_addrs(), 100, 40).await?;
    find_line(&terminal.run(STATUS_TABLE_COMMAND).await?, &["No sources", "dmctl operate-source create"])?;
    start_shop(&fixture).await?;
    check_json_is_the_default(&fixture, &terminal).await?;
    start_slow_load(&fixture, "订单迁移", 50_000).await?;
    check_load_bars_and_alignment(&terminal).await?;
    check_failed_task_output(&fixture, &terminal).await?;
    check_progress_indicators(&mut fixture, &terminal).await?;

    terminal.run("dmctl pause-task shop").await?;
    check_unsynced_reason(&fixture, &terminal).await?;
    fixture.cluster.kill9("w1")?;
    fixture.cluster.kill9("w2")?;
    let text = terminal.run_until(STATUS_TABLE_COMMAND, &["订单迁移", "no worker"]).await?;
    find_line(&text, &["shop", "s1", "paused"])?;
    find_line(text.lines().next().unwrap_or_default(), &["CRITICAL", "source s1 has no worker"]).map(drop)
}

async fn check_json_is_the_default(fixture: &Fixture, terminal: &Terminal) -> Result<()> {
    let piped = fixture.cluster.dmctl(&["query-status"]).await?;
    ensure!(piped.stderr.is_empty(), "{piped:?}");
    let json = piped.success()?;
    let text = terminal.run("dmctl query-status").await?;
    let (shown, hint) = text.rsplit_once('\n').context("a hint")?;
    ensure!(serde_json::from_str::<Json>(shown)? == json && hint.contains(HINT), "{text}");
    for command in [
        "dmctl --output json query-status",
        "dmctl query-status | cat",
        "DMCTL_OUTPUT=auto dmctl query-status | cat",
        "DMCTL_OUTPUT=auto dmctl --output json query-status",
        // Like `ssh -t` and `docker run -t`, this creates a pseudo-terminal whose output a script reads.
        "script -qec 'dmctl query-status' /dev/null | cat",
    ] {
        let text = terminal.run(command).await?;
        ensure!(serde_json::from_str::<Json>(&text).is_ok_and(|shown| shown == json), "{command}:\n{text}");
    }
    let text = terminal.run("DMCTL_OUTPUT=auto dmctl query-status").await?;
    find_line(&text, &["shop", "s1", "replicating", "w1"])?;
    let piped = fixture.cluster.dmctl(&["--output", "table", "query-status"]).await?.stdout;
    ensure!(
        piped.starts_with(
            "TASK  SOURCE  WORKER  STAGE    UNIT  RATE      BEHIND\nshop  s1      w1      Running  Sync"
        ),
        "{piped}"
    );
    ensure!(piped.lines().count() == 2, "{piped}");
    Ok(())
}

async fn check_unsynced_reason(fixture: &Fixture, terminal: &Terminal) -> Result<()> {
    fixture.source.run(&["CREATE TABLE shop.unapplied (id INT PRIMARY KEY)"]).await?;
    let reason = "not synced: the end of the source's binlog";
    terminal.run_until(&format!("{STATUS_TABLE_COMMAND} shop --more"), &["shop on s1", reason]).await?;
    Ok(())
}

async fn check_load_bars_and_alignment(terminal: &Terminal) -> Result<()> {
    let text = terminal.run_until(STATUS_TABLE_COMMAND, &["PROGRESS", "LEFT"]).await?;
    find_line(&text, &["订单迁移 on s1", "█", "░", "%"])?;
    find_line(&text, &["`big`.`t`", "░", "%"])?;
    let column = |words: &[&str], word: &str| {
        let line = find_line(&text, words)?;
        anyhow::Ok(display_width(&format!("{}.", &line[..line.find(word).context("the word")?])))
    };
    let title = column(&["TASK", "STATE"], "STATE")?;
    ensure!(
        column(&["loading"], "loading")? == title && column(&["replicating"], "replicating")? == title,
        "{text}"
    );
    find_line(&terminal.run(&format!("LANG=C {STATUS_TABLE_COMMAND}")).await?, &["`big`.`t`", "....", "%"])
        .map(drop)
}

/// Makes a task fail, checks escaping, colours and layout of the finding, and runs the suggested command.
async fn check_failed_task_output(fixture: &Fixture, terminal: &Terminal) -> Result<()> {
    // Unescaped, this comment would change the window title. The error message quotes the DDL verbatim.
    let sql = "ALTER TABLE shop.t ADD c INT COMMENT '\u{1b}]2;injected\u{7}'";
    fixture.target.run(&["ALTER TABLE shop.t ADD c TEXT"]).await?;
    fixture.source.run(&[sql]).await?;
    let text = terminal.run_until(STATUS_TABLE_COMMAND, &["shop", "s1", "failed"]).await?;
    find_line(
        text.lines().next().unwrap_or_default(),
        &["CRITICAL", "task shop on source s1", "(error 10006, for "],
    )?;
    ensure!(text.contains(r"\u{1b}]2;injected\u{7}"), "{text}");
    find_line(&terminal.screen_with_colours().await?, &["\u{1b}[31m", "CRITICAL"])?;
    terminal.run("dmctl query-status shop").await?;
    terminal.start_command(r"dmctl top $'\e]2;injected\a'").await?;
    let (rejection, code) = terminal.wait_for_exit().await?;
    ensure!(code == 1 && rejection.contains("injected"), "{rejection}");
    ensure!(terminal.query_format("#{pane_title}").await? != "injected");
    for plain in [
        format!("NO_COLOR=1 {STATUS_TABLE_COMMAND}"),
        format!("TERM=dumb {STATUS_TABLE_COMMAND}"),
        format!("{STATUS_TABLE_COMMAND} | cat"),
    ] {
        find_line(&terminal.run(&plain).await?, &["CRITICAL"])?;
        let screen = terminal.screen_with_colours().await?;
        ensure!(!screen.contains('\u{1b}'), "{plain}: {screen:?}");
    }
    let piped = fixture.cluster.dmctl(&["--output", "table", "query-status", "shop"]).await?.stdout;
    ensure!(piped.starts_with("TASK  SOURCE  WORKER  STAGE"), "{piped}");
    find_line(&piped, &["shop  s1      w1      Paused  Sync"])?;
    find_line(&piped, &["$ dmctl resume-task shop"])?;

    terminal.resize(44, 40).await?;
    let text = terminal.run(STATUS_TABLE_COMMAND).await?;
    find_line(&text, &["shop", "s1", "failed"])?;
    // Commands are never truncated, so that they can be copied.
    ensure!(text.lines().all(|line| display_width(line) <= 44 || line.contains("$ dmctl")), "{text}");
    terminal.resize(100, 40).await?;
    fixture.target.run(&["ALTER TABLE shop.t MODIFY c INT"]).await?;
    terminal.run(find_line(&text, &["$ dmctl binlog skip"])?.trim().trim_start_matches("$ ")).await?;
    let text = terminal.run_until(STATUS_TABLE_COMMAND, &["shop", "s1", "replicating"]).await?;
    ensure!(!text.contains("CRITICAL"), "{text}");
    Ok(())
}

/// Freezes a database to delay commands, and verifies that they show and then clear a spinner or a progress
/// bar.
async fn check_progress_indicators(fixture: &mut Fixture, terminal: &Terminal) -> Result<()> {
    let spins = |screen: &str, words: &[&str]| {
        find_line(screen, words).is_ok_and(|line| line.contains(|c| "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏".contains(c)))
    };
    let dir = fixture.cluster.dir().display();
    fixture.target.freeze()?;
    terminal.start_command(&format!("dmctl --output table check-task {dir}/shop.yaml")).await?;
    terminal.wait_for_screen("a spinner", |screen| spins(screen, &["s checking the databases"])).await?;
    fixture.target.thaw()?;
    let (text, _) = terminal.wait_for_exit().await?;
    ensure!(text.contains("check") && !text.contains("checking the databases"), "{text}");

    std::fs::create_dir_all(fixture.cluster.dir().join("export/sources"))?;
    fixture.cluster.write("export/sources/a.yaml", &fixture.source_file("a").yaml())?;
    fixture.cluster.write("export/sources/b.yaml", &SourceFile::new("b", &fixture.target).yaml())?;
    fixture.target.freeze()?;
    terminal.start_command(&format!("dmctl config import --path {dir}/export")).await?;
    terminal
        .wait_for_screen("a bar", |screen| spins(screen, &["██████████░░░░░░░░░░ 1/2 creating source b"]))
        .await?;
    fixture.target.thaw()?;
    let (text, _) = terminal.wait_for_exit().await?;
    ensure!(text.contains("a.yaml: done") && !text.contains('█'), "{text}");

    fixture.cluster.add_worker("w2", &[]).await?;
    find_line(&terminal.run("dmctl doctor").await?, &["$ dmctl balance-sources"])?;
    fixture.source.freeze()?;
    terminal.start_command("dmctl balance-sources").await?;
    terminal.wait_for_screen("a bar", |screen| spins(screen, &["░ 0/1 moving s1 from w1 to w2"])).await?;
    fixture.source.thaw()?;
    serde_json::from_str::<Json>(&terminal.wait_for_exit().await?.0)?;
    Ok(())
}
