//! Cutovers of a migration that has no cluster to complete them.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};
use dm_tests::{Database, DatabaseOptions, Server, wait_until};
use rustix::process::Signal;

use super::user::{TIMEOUT, User, run_as, url};

const CUTOVER: [&str; 6] = ["--objects", "all", "--cutover", "--yes", "--admin", "root"];

async fn with_application() -> Result<User> {
    let user = User::new().await?;
    let trigger = "CREATE DEFINER = owner TRIGGER shop.mark BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.note = 'trigger'";
    user.source
        .run(&["CREATE USER app IDENTIFIED BY 'app'", "GRANT INSERT ON shop.* TO app", trigger])
        .await?;
    Ok(user)
}

async fn place_order(server: &Database) -> mysql_async::Result<()> {
    run_as(server, "app", "INSERT INTO shop.orders VALUES ()").await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_switches_and_never_copies_over_the_new_data() -> Result<()> {
    let user = with_application().await?;
    let hook = user.path("hook");
    std::fs::write(&hook, "#!/bin/sh\necho \"$1 [$DM_SOURCE_PASSWORD]\" >> \"$0.log\"\n")?;
    std::fs::set_permissions(&hook, PermissionsExt::from_mode(0o700))?;
    let flags = [&CUTOVER[..], &["--overwrite", "--cutover-hook", &hook]].concat();
    let mut run = user.migrate(&flags)?;
    run.expect(0, &["all equal", "has switched"]).await?;
    assert!(std::fs::read_to_string(format!("{hook}.log"))?.ends_with(" []\n"));
    assert!(place_order(&user.source).await.is_err());
    place_order(&user.target).await?;
    user.target.run(&["UPDATE shop.orders SET note = 'new' WHERE id = 1"]).await?;

    user.migrate(&flags)?.expect(0, &["has switched"]).await?;
    let new_data_dir = user.path("container");
    let in_new_container = [&flags[..], &["--data-dir", &new_data_dir]].concat();
    user.migrate(&in_new_container)?.expect(2, &[]).await?;
    user.migrate(&["--once"])?.expect(2, &["nothing was copied or verified"]).await?;
    user.beside(&run, "cutover shop --finish")?.expect(0, &["finished"]).await?;
    user.migrate(&flags)?.expect(2, &["nothing was copied", "is finished"]).await?;
    user.migrate(&in_new_container)?.expect(2, &[]).await?;
    assert_eq!(
        user.target.value::<String>("SELECT GROUP_CONCAT(note ORDER BY id) FROM shop.orders").await?,
        "new,b,trigger"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_remembers_the_switch_until_its_tables_are_dropped() -> Result<()> {
    let user = User::new().await?;
    let mut run = user.migrate(&["--cutover", "--yes", "--admin", "root", "--objects", "all"])?;
    run.expect(0, &["has switched"]).await?;
    user.target.run(&["UPDATE shop.orders SET note = 'new' WHERE id = 1"]).await?;
    let copy_again = |directory: &str, name: &str| {
        user.migrate(&["--once", "--overwrite", "--data-dir", &user.path(directory), "--name", name])
    };
    for stage in ["switched", "finished"] {
        if stage == "finished" {
            user.beside(&run, "cutover shop --finish")?.expect(0, &["finished"]).await?;
        }
        for name in ["shop", "other"] {
            copy_again(&format!("{stage}-{name}"), name)?.expect(2, &["cutover"]).await?;
            assert_eq!(
                user.target.value::<String>("SELECT note FROM shop.orders WHERE id = 1").await?,
                "new"
            );
        }
    }

    user.target.run(&["DROP DATABASE shop"]).await?;
    for directory in ["repeated", "overwritten"] {
        copy_again(directory, "shop")?.expect(0, &["all equal"]).await?;
    }
    Ok(())
}

/// Each part of a database gets the same task name, and therefore the same meta tables.
#[tokio::test(flavor = "multi_thread")]
async fn the_target_remembers_each_part_of_a_database_that_moves_in_stages() -> Result<()> {
    let user = User::new().await?;
    let parts = ["finished", "unfinished", "last"];
    let migrate = |table: &str, directory: &str, flags: &[&str]| {
        let directory = user.path(&format!("{table}-{directory}"));
        let table = format!("shop.{table}");
        let selection = ["--tables", &table, "--objects", "none", "--overwrite", "--data-dir", &directory];
        user.migrate(&[&selection, flags].concat())
    };
    for table in parts {
        let create = format!("CREATE TABLE shop.{table} (id INT PRIMARY KEY) SELECT 1 AS id, 'old' AS note");
        user.source.run(&["SET GLOBAL read_only = OFF", &create]).await?;
        let mut run = migrate(table, "switch", &["--cutover", "--yes", "--admin", "root"])?;
        run.expect(0, &["has switched"]).await?;
        user.target.run(&[&format!("UPDATE shop.{table} SET note = 'new'")]).await?;
        if table != "unfinished" {
            user.beside(&run, "cutover shop --finish")?.expect(0, &["finished"]).await?;
        }
    }
    for table in parts {
        migrate(table, "copy", &["--once"])?.expect(2, &["has moved the application"]).await?;
        assert_eq!(user.target.value::<String>(&format!("SELECT note FROM shop.{table}")).await?, "new");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_migration_is_switched_from_another_terminal_and_keeps_the_way_back() -> Result<()> {
    let user = with_application().await?;
    let mut run = user.migrate(&["--objects", "all"])?;
    run.wait_for(&["ready to switch", "--dry-run"]).await?;
    let dry_run = format!("cutover {}", run.after("dmctl cutover ")?);
    user.beside(&run, &dry_run)?.expect(0, &[]).await?;
    user.beside(&run, &dry_run.replace("--dry-run", "--yes --admin root"))?.expect(0, &[]).await?;
    run.wait_for(&["has switched"]).await?;
    run.interrupt(0).await?;

    place_order(&user.target).await?;
    let mut run = user.migrate(&[&CUTOVER[..], &["--reverse"]].concat())?;
    run.wait_for(&["has switched", "Way back", "task shop_reverse, 0 s behind"]).await?;
    user.wait_until_equal(&["shop"]).await?;
    user.beside(&run, "cutover shop --back --yes")?.expect(0, &[]).await?;
    place_order(&user.source).await?;
    user.wait_until_equal(&["shop"]).await?;
    user.beside(&run, "cutover shop --finish")?.expect(0, &[]).await?;
    run.expect(0, &["switched back", "is finished"]).await?;
    let marks = "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_NAME = 'shop_switched'";
    assert_eq!(user.target.value::<u32>(marks).await?, 0, "the target is no longer in charge");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_that_is_finished_between_two_polls_is_reported() -> Result<()> {
    let user = with_application().await?;
    let mut run = user.migrate(&[&CUTOVER[..], &["--reverse"]].concat())?;
    run.wait_for(&["task shop_reverse, 0 s behind"]).await?;

    // The signal stops only dmctl, so its private cluster keeps serving.
    run.process.signal(Signal::STOP)?;
    user.beside(&run, "cutover shop --back --yes")?.expect(0, &[]).await?;
    user.beside(&run, "cutover shop --finish")?.expect(0, &[]).await?;
    run.process.signal(Signal::CONT)?;

    run.expect(0, &["switched back", "is finished"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_switch_leaves_one_side_writable() -> Result<()> {
    let user = with_application().await?;
    let hold = user.home.path().join("private/cutover_drained");
    std::fs::create_dir(hold.parent().context("no directory")?)?;
    let start_held = async || {
        std::fs::write(&hold, "")?;
        let run =
            user.migrate_with(&[&format!("RAFT_DM_HOLD_DIR={}", user.path(""))], ["shop", ""], &CUTOVER)?;
        let is_held = async || Ok(hold.with_extension("held").exists());
        wait_until(TIMEOUT, "the pause of writes", is_held).await.context(run.output()?)?;
        std::fs::remove_file(hold.with_extension("held"))?;
        assert!(place_order(&user.source).await.is_err());
        anyhow::Ok(run)
    };
    let mut run = start_held().await?;
    run.process.signal(Signal::TERM)?;
    run.wait_for(&["a switch is running", "undoing"]).await?;
    std::fs::remove_file(&hold)?;
    run.expect(2, &["was undone"]).await?;
    place_order(&user.source).await?;

    start_held().await?.process.kill9()?;
    user.migrate(&CUTOVER)?.expect(0, &["was undone", "all equal", "has switched"]).await?;
    user.assert_equal(&["shop"]).await?;
    Ok(place_order(&user.target).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_from_a_replica_is_switched_on_its_primary() -> Result<()> {
    let options = DatabaseOptions { gtid: false, ..DatabaseOptions::default() }.line("log-slave-updates");
    let mut user = User::between([Server::MariaDb; 2].map(|server| (server, options.clone()))).await?;
    user.grant_everything().await?;
    let replica = user.source.start_replica().await?;
    let mut run = user.dmctl(&[], &["migrate", &url(&replica, "shop"), &url(&user.target, "")])?;
    run.wait_for(&["all equal", "the primary's URL"]).await?;
    run.interrupt(0).await?;

    replica.run_on_replica("STOP REPLICA").await?;
    user.source.run(&["INSERT INTO shop.orders VALUES ()"]).await?;
    user.migrate(&[
        "--cutover",
        "--yes",
        "--admin",
        "root",
        "--data-dir",
        &run.after("export DM_DATA_DIR=")?,
    ])?
    .expect(0, &["without a new copy", "has switched"])
    .await?;
    user.assert_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn excluded_table_is_safe_and_a_write_on_the_idle_side_is_shown() -> Result<()> {
    let user = with_application().await?;
    user.source.run(&["CREATE TABLE shop.history SELECT 1 id"]).await?;
    let mut run = user.migrate(&[&CUTOVER[..], &["--reverse", "--exclude", "history"]].concat())?;
    run.wait_for(&["task shop_reverse, 0 s behind"]).await?;
    user.target
        .run(&["DROP TABLE IF EXISTS shop.history", "INSERT INTO shop.orders (id) VALUES (9)"])
        .await?;
    user.source.wait_for_row("SELECT 1 FROM shop.orders WHERE id = 9").await?;
    assert_eq!(user.source.value::<u32>("SELECT id FROM shop.history").await?, 1);

    user.source.run(&["TRUNCATE shop.orders"]).await?;
    run.wait_for(&["51125"]).await?;
    user.beside(&run, "cutover shop --finish")?.expect(1, &["51125", "--allow foreign-writes"]).await?;
    user.target.run(&["DROP DATABASE shop"]).await?;
    user.beside(&run, "cutover shop --finish --allow foreign-writes")?.expect(0, &["has ended"]).await?;
    assert_eq!(user.source.value::<u32>("SELECT id FROM shop.history").await?, 1);
    run.expect(0, &["is finished"]).await.map(drop)
}
