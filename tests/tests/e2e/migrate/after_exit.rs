//! Tests the commands that `migrate` prints before it exits, and another run with a new address.

use anyhow::{Context, Result, ensure};
use dm_tests::{DatabaseOptions, Server, wait_until};
use rustix::process::Signal;

use super::user::{Run, TIMEOUT, User, run_as, run_in_client, sql_below, url};

const ORDER: &str = "INSERT INTO shop.orders VALUES ()";

#[tokio::test(flavor = "multi_thread")]
async fn printed_commands_work_without_a_running_migration() -> Result<()> {
    let user = User::new().await?;
    let trigger = "CREATE DEFINER = owner TRIGGER shop.`ma``rk` BEFORE INSERT ON shop.orders FOR EACH ROW BEGIN SET NEW.note = 'é\\n'; END";
    user.source
        .run(&[
            "SET NAMES utf8mb4",
            "CREATE USER app IDENTIFIED BY 'app'",
            "GRANT INSERT ON shop.* TO app",
            trigger,
        ])
        .await?;
    let hold = user.home.path().join("private/cutover_drained");
    std::fs::create_dir(user.path("private"))?;
    std::fs::write(&hold, "")?;
    let holds = format!("RAFT_DM_HOLD_DIR={}", user.path(""));
    let flags = ["--objects", "all", "--cutover", "--reverse", "--yes", "--admin", "root"];
    let interrupt_in_pause = async |run: &mut Run, code, outcome: &str| {
        let held = hold.with_extension("held");
        wait_until(TIMEOUT, "the pause", async || Ok(held.exists())).await.context(run.output()?)?;
        run.process.signal(Signal::TERM)?;
        run.expect(code, &[outcome]).await?;
        anyhow::Ok(std::fs::remove_file(held)?)
    };
    let mut run = user.migrate_with(&[&holds], ["shop", ""], &flags)?;
    interrupt_in_pause(&mut run, 2, "To try again").await?;
    let export = run.after("export ")?;
    // This is the negative control of the harness.
    ensure!(
        dm_tests::check_printed_commands("Run `dmctl top`.", export.strip_prefix("DM_DATA_DIR="))
            .await
            .is_err()
    );
    ensure!(dm_tests::check_printed_commands("Run `dmctl cutover --status`.", None).await.is_err());

    run_as(&user.source, "app", ORDER).await?;
    user.beside(&run, "cutover shop --status")?.expect(0, &["was undone"]).await?;
    assert_eq!(
        user.target.value::<u32>("SELECT COUNT(*) FROM shop.orders").await?,
        3,
        "--status has resumed the task"
    );
    user.target.run(&["DELETE FROM shop.orders WHERE id = 1"]).await?;
    user.beside(&run, "diff shop --repair --yes")?.expect(0, &[]).await?;

    let again = run.after("To try again: dmctl ")? + " --yes";
    let mut retry = user.dmctl(&[&holds, &export], &Vec::from_iter(again.split(' ')))?;
    interrupt_in_pause(&mut retry, 1, "The source is in charge and accepts writes").await?;
    run_as(&user.source, "app", ORDER).await?;
    user.beside(&run, &again)?.expect(0, &["has switched"]).await?;
    user.assert_equal(&["shop"]).await?;

    let output = user.beside(&run, "cutover shop --finish --force --output table")?.expect(0, &[]).await?;
    run_in_client(&user.source, &[], sql_below(&output, "reopens").as_bytes()).await?;
    run_as(&user.source, "app", ORDER).await?;
    assert_eq!(user.source.value::<u32>("SELECT SUM(HEX(note) = 'C3A90A') FROM shop.orders").await?, 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_skips_work_after_an_exit_during_the_copy() -> Result<()> {
    const STATEMENT: &str = "UPDATE shop.orders SET note = note";
    let user = User::new().await?;
    let hold = user.home.path().join("private/load_window");
    let held = hold.with_extension("held");
    std::fs::create_dir(user.path("private"))?;
    std::fs::write(&hold, "")?;
    let holds = format!("RAFT_DM_HOLD_DIR={}", user.path(""));
    let mut run = user.migrate_with(&[&holds], ["shop", ""], &["--once"])?;
    wait_until(TIMEOUT, "the copy", async || Ok(held.exists())).await.context(run.output()?)?;
    user.source.run(&["SET binlog_format = STATEMENT", STATEMENT, STATEMENT, STATEMENT]).await?;
    std::fs::remove_file(&hold)?;

    for verb in ["skip", "skip-statements"] {
        run.expect(2, &["logged as a statement"]).await?;
        let advised = format!("binlog {verb} {}", run.after(&format!("`dmctl binlog {verb} "))?);
        let words = shlex::split(advised.split('`').next().unwrap_or_default()).context("invalid quoting")?;
        // The worker that starts for the command never gets as far as the statement.
        std::fs::write(&hold, "")?;
        let mut skip =
            user.dmctl(&[&holds, &run.after("export ")?], &Vec::from_iter(words.iter().map(String::as_str)))?;
        ensure!(!skip.expect(0, &["\"result\": true"]).await?.contains("\"result\": false"));
        run = user.migrate(&["--once"])?;
    }
    run.expect(0, &["all equal"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_revocations_spare_a_barrier_and_a_definer() -> Result<()> {
    let mut user = User::with_vendor_defaults([Server::MariaDb; 2]).await?;
    let flags = [
        "--objects",
        "all",
        "--cutover",
        "--yes",
        "--stop-writes",
        "databases",
        "--definer",
        "owner@%=mover@%",
    ];
    let (mut run, _) = user.follow_scripts("shop", &flags, 2).await?;
    run.expect(0, &["has switched"]).await?;
    let output = user
        .beside(&run, "cutover shop --finish --output table")?
        .expect(0, &["write barrier needs", "definer"])
        .await?;
    for server in [&user.source, &user.target] {
        run_in_client(server, &[], sql_below(&output, &format!(":{}).", server.port())).as_bytes()).await?;
        ensure!(!run_in_client(server, &[], b"SHOW GRANTS FOR mover").await?.contains("`mysql`"));
    }
    ensure!(format!("{:#}", user.source.run(&[ORDER]).await.unwrap_err()).contains("1290"));
    user.target.run(&["CALL shop.place()", "SELECT * FROM shop.totals"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_new_primary_of_the_target_is_accepted_by_its_checkpoint() -> Result<()> {
    let mut user =
        User::privileged([Server::MariaDb; 2], DatabaseOptions::default().line("log-slave-updates")).await?;
    let replica = user.target.start_replica().await?;
    let unrelated = user.target.start_replica().await?;
    unrelated.promote().await?;
    let directory = user.path("state");
    let migrate_to = |target| {
        user.dmctl(
            &[],
            &["migrate", &url(&user.source, "shop"), &url(target, ""), "--once", "--data-dir", &directory],
        )
    };
    migrate_to(&user.target)?.expect(0, &["all equal"]).await?;
    replica.catch_up_with(&user.target).await?;
    migrate_to(&unrelated)?.expect(2, &["another target", "checkpoint"]).await?;
    migrate_to(&replica)?.expect(2, &["another target", "replica"]).await?;

    // The failover loses this row.
    replica.promote().await?;
    user.source.run(&[ORDER]).await?;
    migrate_to(&user.target)?.expect(0, &["4 rows"]).await?;
    std::mem::replace(&mut user.target, replica).kill9()?;
    user.migrate(&["--once", "--data-dir", &directory])?
        .expect(0, &["without a new copy", "4 rows", "all equal"])
        .await?;
    user.assert_equal(&["shop"]).await
}
