//! `diff`: its progress, its result and the confirmation of a repair.

use anyhow::{Result, ensure};
use dm_tests::Fixture;

use super::{
    tasks::{start_shop, start_slow_load},
    tmux::{Terminal, WAIT_TIMEOUT, find_line},
};

const STATUS_COMMAND: &str = "dmctl --output table query-status";

async fn check_differences(fixture: &Fixture, terminal: &Terminal) -> Result<()> {
    fixture.source.run(&["INSERT INTO shop.t VALUES (1, ''), (2, 'Ada'), (3, 'x'), (4, 'same')"]).await?;
    fixture.wait_equal(WAIT_TIMEOUT, &["shop"]).await?;
    // Unescaped, the last value would change the window title.
    let damage = "UPDATE shop.t SET v = ELT(id, NULL, 'Ada ', '\u{1b}]2;injected\u{7}') WHERE id < 4";
    fixture.target.run(&[damage]).await?;
    terminal.start_command("dmctl diff shop").await?;
    let (text, code) = terminal.wait_for_exit().await?;
    ensure!(code == 1 && terminal.query_format("#{pane_title}").await? != "injected", "{text}");
    for part in [r#"source  """#, "target  NULL", r#""Ada ""#, r"\u{1b}]2;", "dmctl diff shop --repair"] {
        find_line(&text, &[part])?;
    }
    terminal.run_until(STATUS_COMMAND, &["shop on s1", "1 different"]).await.map(drop)
}

async fn check_repair(fixture: &Fixture, terminal: &Terminal) -> Result<()> {
    fixture
        .target
        .run(&["DELETE FROM shop.t WHERE id = 4", "INSERT INTO shop.t (id) VALUES (8), (9)"])
        .await?;
    for (key, expected_code, conclusion) in [("n", 1, "nothing was changed"), ("y", 0, "Repaired 6 rows")] {
        terminal.start_command("dmctl diff shop --repair").await?;
        find_line(&terminal.wait_for_line(&["[y/N]"]).await?, &["insert 1, update 3 and delete 2 rows"])?;
        terminal.press(key).await?;
        terminal.press("Enter").await?;
        let (text, code) = terminal.wait_for_exit().await?;
        ensure!(code == expected_code && text.contains(conclusion), "{text}");
    }
    let top = terminal.run_until("dmctl top | cat", &["shop on s1", "1 verified", " ago"]).await?;
    find_line(&top, &["VERIFICATION", "ALL EQUAL"])?;
    fixture.wait_equal(WAIT_TIMEOUT, &["shop"]).await
}

/// Starts a diff during the load of task `copy`, stops the diff, and lets the load finish.
async fn check_waiting_and_detaching(fixture: &Fixture, terminal: &Terminal) -> Result<()> {
    start_slow_load(fixture, "copy", 100_000).await?;
    terminal.start_command("dmctl diff copy").await?;
    terminal.wait_for_line(&["is waiting", "load"]).await?;
    terminal.press("C-c").await?;
    let (text, code) = terminal.wait_for_exit().await?;
    ensure!(code == 2 && text.contains("Detached"), "{text}");
    terminal.run_until(STATUS_COMMAND, &["diff of copy", "load"]).await?;
    terminal.run(find_line(&text, &["stop:"])?.trim().trim_start_matches("stop:")).await?;
    terminal.run("dmctl limit-load copy --rows 0").await?;
    fixture.wait_replicating(WAIT_TIMEOUT, "copy", "s1").await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn terminal_diff_shows_differences_and_repairs_after_confirmation() -> Result<()> {
        let mut fixture = Fixture::start(3, 1).await?;
        start_shop(&fixture).await?;
        let leader = fixture.cluster.leader().await?;
        // dmctl gets only the leader's address and must discover the other masters.
        let terminal = Terminal::open(&fixture.cluster.member(&leader)?.addr(), 100, 40).await?;
        terminal.run_until(STATUS_COMMAND, &["shop on s1", "1 never verified"]).await?;
        check_differences(&fixture, &terminal).await?;
        check_repair(&fixture, &terminal).await?;
        check_waiting_and_detaching(&fixture, &terminal).await?;

        fixture.cluster.dmctl(&["limit-load", "copy", "--rows", "2000"]).await?.success()?;
        terminal.start_command("dmctl diff copy").await?;
        terminal.wait_for_line(&["░", "%", "rows/s", "left"]).await?;
        fixture.cluster.kill9(&leader)?;
        fixture.cluster.dmctl(&["limit-load", "copy", "--rows", "0"]).await?.success()?;
        let (text, code) = terminal.wait_for_exit().await?;
        ensure!(code == 0 && text.contains("are equal: 100,000 rows") && !text.contains('░'), "{text}");
        Ok(())
    }
}
