//! `dmctl migrate --notify` and `--timestamps`.

use anyhow::Result;
use dm_tests::wait_until;
use regex::Regex;

use super::recorder::{ROW_VALUE, Recorder};
use crate::migrate::user::{PASSWORD, TIMEOUT, User, is_running};

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn readiness_a_failure_and_the_switch_are_announced() -> Result<()> {
        let user = User::new().await?;
        user.migrate(&["--notify", "/missing"])?.expect(2, &["/missing", "Correct --notify"]).await?;

        let recorder = Recorder::new("")?;
        user.migrate(&["--name", "../x", "--notify", &recorder.program()])?.expect(2, &["--name"]).await?;
        assert_eq!(recorder.wait_for("failed").await?["code"], 51130);

        let recorder = Recorder::new("")?;
        user.source.run(&["ALTER TABLE shop.orders ADD UNIQUE (note)"]).await?;
        let variable = format!("MYSQL_PWD={PASSWORD}");
        let flags = ["--objects", "all", "--timestamps", "--notify", &recorder.program()];
        let mut run = user.migrate_with(&[&variable], ["shop", ""], &flags)?;
        recorder.wait_for("ready").await?;
        run.wait_for(&["Z Ready "]).await?;
        let output = run.interrupt(0).await?;
        assert_eq!(recorder.names()?, ["ready", "finished"]);

        // A line has a timestamp, or it continues a message. Commands stay on lines of their own.
        let line = Regex::new(r"^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ \S| {21}|$)")?;
        assert!(output.lines().all(|text| line.is_match(text)), "{output}");
        assert!(output.lines().any(|text| text.trim() == "dmctl top"), "{output}");
        assert!(output.ends_with("Z Exit      with code 0\n"), "{output}");

        // The stored results say that all tables are equal, but this run does not reach its own verification.
        let recorder = Recorder::new("")?;
        user.target.run(&[&format!("INSERT INTO shop.orders VALUES (7, '{ROW_VALUE}')")]).await?;
        user.source.run(&[&format!("INSERT INTO shop.orders VALUES (8, '{ROW_VALUE}')")]).await?;
        let flags = ["--objects", "all", "--once", "--notify", &recorder.program()];
        user.migrate(&flags)?.expect(2, &[ROW_VALUE]).await?;
        assert_eq!(recorder.names()?, ["stopped", "failed"]);
        assert_eq!(recorder.wait_for("failed").await?["exitCode"], 2);

        let recorder = Recorder::new("")?;
        user.target.run(&["DELETE FROM shop.orders WHERE id = 7"]).await?;
        let flags =
            ["--objects", "all", "--cutover", "--yes", "--admin", "root", "--notify", &recorder.program()];
        user.migrate(&flags)?.expect(0, &["has switched"]).await?;
        let mut names = recorder.names()?;
        // The switch can begin before the next poll.
        names.retain(|name| name != "ready");
        assert_eq!(names, ["switched", "finished"]);
        assert!(recorder.wait_for("switched").await?["pauseMs"].is_u64());
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_program_delays_only_the_exit_and_is_killed_with_its_children() -> Result<()> {
    let user = User::new().await?;
    let recorder = Recorder::new("sleep 1000 & echo $! >>\"$0.children\"; wait")?;

    let mut run = user.migrate(&["--notify", &recorder.program()])?;
    recorder.wait_for("ready").await?;
    user.source.run(&["INSERT INTO shop.orders VALUES (4, 'd')"]).await?;
    user.wait_until_equal(&["shop"]).await?;
    run.wait_for(&["Ready "]).await?;
    let output = run.interrupt(0).await?;

    assert!(output.contains("cannot deliver the finished notification: the program was killed"), "{output}");
    assert_eq!(recorder.names()?, ["ready", "finished"]);
    for child in recorder.read("children")?.lines() {
        wait_until(TIMEOUT, "the end of the child", async || Ok(!is_running(child.parse()?))).await?;
    }
    Ok(())
}
