//! `query-status`, and the progress indicators of slow commands.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Fixture, SourceFile};
use serde_json::Value as Json;

use crate::{
    tasks::{start_shop, start_slow_load},
    tmux::{Terminal, cells, line},
};

const TABLE: &str = "dmctl --output table query-status";
const HINT: &str = "DMCTL_OUTPUT=auto";

#[tokio::test]
async fn terminal_shows_problems_and_pipes_keep_dms_format() -> Result<()> {
    let mut fixture = Fixture::start(1, 1).await?;
    let terminal = Terminal::open(&fixture.cluster.master_addrs(), 100, 40).await?;
    line(&terminal.run(TABLE).await?, &["No sources", "dmctl operate-source create"])?;
    start_shop(&fixture).await?;
    json_stays(&fixture, &terminal).await?;
    start_slow_load(&fixture, "订单迁移").await?;
    loads_and_widths(&terminal).await?;
    an_error(&fixture, &terminal).await?;
    long_waits(&mut fixture, &terminal).await?;

    terminal.run("dmctl pause-task shop").await?;
    fixture.cluster.kill9("w1")?;
    fixture.cluster.kill9("w2")?;
    let text = terminal.run_until(TABLE, &["订单迁移", "no worker"]).await?;
    line(&text, &["shop", "s1", "paused"])?;
    line(text.lines().next().unwrap_or_default(), &["CRITICAL", "source s1 has no worker"]).map(drop)
}

async fn json_stays(fixture: &Fixture, terminal: &Terminal) -> Result<()> {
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
    line(&text, &["shop", "s1", "replicating", "w1"])?;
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

async fn loads_and_widths(terminal: &Terminal) -> Result<()> {
    let text = terminal.run_until(TABLE, &["PROGRESS", "LEFT"]).await?;
    line(&text, &["订单迁移 on s1", "█", "░", "%"])?;
    line(&text, &["`big`.`t`", "░", "%"])?;
    let column = |words: &[&str], word: &str| {
        let line = line(&text, words)?;
        anyhow::Ok(cells(&format!("{}.", &line[..line.find(word).context("the word")?])))
    };
    let title = column(&["TASK", "STATE"], "STATE")?;
    ensure!(
        column(&["loading"], "loading")? == title && column(&["replicating"], "replicating")? == title,
        "{text}"
    );
    line(&terminal.run(&format!("LANG=C {TABLE}")).await?, &["`big`.`t`", "....", "%"]).map(drop)
}

/// Makes a task fail, checks escaping, colours and layout of the finding, and runs the suggested command.
async fn an_error(fixture: &Fixture, terminal: &Terminal) -> Result<()> {
    // Unescaped, this comment would change the window title. The error message quotes the DDL verbatim.
    let sql = "ALTER TABLE shop.t ADD c INT COMMENT '\u{1b}]2;injected\u{7}'";
    fixture.target.run(&["ALTER TABLE shop.t ADD c TEXT"]).await?;
    fixture.source.run(&[sql]).await?;
    let text = terminal.run_until(TABLE, &["shop", "s1", "failed"]).await?;
    line(
        text.lines().next().unwrap_or_default(),
        &["CRITICAL", "task shop on source s1", "(error 10006, for "],
    )?;
    ensure!(text.contains(r"\u{1b}]2;injected\u{7}"), "{text}");
    line(&terminal.coloured().await?, &["\u{1b}[31m", "CRITICAL"])?;
    terminal.run("dmctl query-status shop").await?;
    terminal.begin(r"dmctl top $'\e]2;injected\a'").await?;
    let (rejection, code) = terminal.end().await?;
    ensure!(code == 1 && rejection.contains("injected"), "{rejection}");
    ensure!(terminal.says("#{pane_title}").await? != "injected");
    for plain in [format!("NO_COLOR=1 {TABLE}"), format!("TERM=dumb {TABLE}"), format!("{TABLE} | cat")] {
        line(&terminal.run(&plain).await?, &["CRITICAL"])?;
        let screen = terminal.coloured().await?;
        ensure!(!screen.contains('\u{1b}'), "{plain}: {screen:?}");
    }
    let piped = fixture.cluster.dmctl(&["--output", "table", "query-status", "shop"]).await?.stdout;
    ensure!(piped.starts_with("TASK  SOURCE  WORKER  STAGE"), "{piped}");
    line(&piped, &["shop  s1      w1      Paused  Sync"])?;
    line(&piped, &["$ dmctl resume-task shop"])?;

    terminal.resize(44, 40).await?;
    let text = terminal.run(TABLE).await?;
    line(&text, &["shop", "s1", "failed"])?;
    // Commands are never truncated, so that they can be copied.
    ensure!(text.lines().all(|line| cells(line) <= 44 || line.contains("$ dmctl")), "{text}");
    terminal.resize(100, 40).await?;
    fixture.target.run(&["ALTER TABLE shop.t MODIFY c INT"]).await?;
    terminal.run(line(&text, &["$ dmctl binlog skip"])?.trim().trim_start_matches("$ ")).await?;
    let text = terminal.run_until(TABLE, &["shop", "s1", "replicating"]).await?;
    ensure!(!text.contains("CRITICAL"), "{text}");
    Ok(())
}

/// Freezes a database to delay commands, and verifies that they show and then clear a spinner or a progress
/// bar.
async fn long_waits(fixture: &mut Fixture, terminal: &Terminal) -> Result<()> {
    let spins = |screen: &str, words: &[&str]| {
        line(screen, words).is_ok_and(|line| line.contains(|c| "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏".contains(c)))
    };
    let dir = fixture.cluster.dir().display();
    fixture.target.freeze()?;
    terminal.begin(&format!("dmctl --output table check-task {dir}/shop.yaml")).await?;
    terminal.until("a spinner", |screen| spins(screen, &["s checking the databases"])).await?;
    fixture.target.thaw()?;
    let (text, _) = terminal.end().await?;
    ensure!(text.contains("check") && !text.contains("checking the databases"), "{text}");

    std::fs::create_dir_all(fixture.cluster.dir().join("export/sources"))?;
    fixture.cluster.write("export/sources/a.yaml", &fixture.source_file("a").yaml())?;
    fixture.cluster.write("export/sources/b.yaml", &SourceFile::new("b", &fixture.target).yaml())?;
    fixture.target.freeze()?;
    terminal.begin(&format!("dmctl config import --path {dir}/export")).await?;
    terminal.until("a bar", |screen| spins(screen, &["██████████░░░░░░░░░░ 1/2 creating source b"])).await?;
    fixture.target.thaw()?;
    let (text, _) = terminal.end().await?;
    ensure!(text.contains("a.yaml: done") && !text.contains('█'), "{text}");

    fixture.cluster.add_worker("w2", &[]).await?;
    line(&terminal.run("dmctl doctor").await?, &["$ dmctl balance-sources"])?;
    fixture.source.freeze()?;
    terminal.begin("dmctl balance-sources").await?;
    terminal.until("a bar", |screen| spins(screen, &["░ 0/1 moving s1 from w1 to w2"])).await?;
    fixture.source.thaw()?;
    serde_json::from_str::<Json>(&terminal.end().await?.0)?;
    Ok(())
}
