//! A migration heals its tables after schema changes, and its switch waits for that.

use anyhow::Result;
use dm_tests::wait_until;
use mysql_async::prelude::Queryable as _;

use super::user::{TIMEOUT, User};

const RANDOM_COLUMN: &str = "ALTER TABLE shop.orders ADD token CHAR(36) DEFAULT (UUID())";
const SWITCH: &str = "cutover shop --reverse --yes --admin root";

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_waits_for_the_healing_and_the_way_back_survives_ddl() -> Result<()> {
    let user = User::new().await?;
    user.source.run(&["CREATE USER app", "GRANT INSERT ON shop.* TO app"]).await?;
    let hold = user.home.path().join("private/healing_repair");
    std::fs::create_dir(user.path("private"))?;
    let holds = format!("RAFT_DM_HOLD_DIR={}", user.path(""));
    let run = user.migrate_with(&[&holds], ["shop", ""], &["--objects", "all"])?;
    run.wait_for(&["ready to switch"]).await?;

    let hold_repair = async |statements: &[&str]| {
        std::fs::write(&hold, "")?;
        user.source.run(statements).await?;
        wait_until(TIMEOUT, "the repair", async || Ok(hold.with_extension("held").exists())).await
    };
    let release = || std::fs::remove_file(&hold).and(std::fs::remove_file(hold.with_extension("held")));
    hold_repair(&[RANDOM_COLUMN, "CREATE TABLE shop.log (v INT)", "INSERT INTO shop.log VALUES (1), (2)"])
        .await?;
    run.wait_for(&["verifying changed tables"]).await?;
    user.beside(&run, "query-status shop")?.expect(0, &["\"synced\": false", "shop.orders"]).await?;
    release()?;
    let is_ready_again = async || Ok(run.output()?.matches("ready to switch").count() > 1);
    wait_until(TIMEOUT, "readiness without a diff", is_ready_again).await?;
    user.assert_equal(&["shop"]).await?;

    hold_repair(&[&RANDOM_COLUMN.replace("token", "second")]).await?;
    let is_reported = async || Ok(run.output()?.matches("verifying changed tables").count() > 1);
    wait_until(TIMEOUT, "the report of the healing", is_reported).await?;
    let mut switch = user.beside(&run, SWITCH)?;
    switch.wait_for(&["Waiting until the task has verified"]).await?;
    release()?;
    switch.expect(0, &[]).await?;
    user.assert_equal(&["shop"]).await?;

    // The reverse task heals too, until the idle side has a write of its own.
    user.target.run(&["ALTER TABLE shop.log ADD id INT AUTO_INCREMENT PRIMARY KEY"]).await?;
    user.target.run(&[&RANDOM_COLUMN.replace("token", "third")]).await?;
    user.wait_until_equal(&["shop"]).await?;
    let is_synced = async || {
        Ok(user.beside(&run, "query-status shop_reverse")?.expect(0, &[]).await?.contains("\"synced\": true"))
    };
    wait_until(TIMEOUT, "the end of the healing", is_synced).await?;
    std::fs::write(&hold, "")?;
    user.target.run(&[&RANDOM_COLUMN.replace("token", "fourth")]).await?;
    wait_until(TIMEOUT, "the repair", async || Ok(hold.with_extension("held").exists())).await?;
    user.source.run(&["UPDATE shop.orders SET note = 'foreign' WHERE id = 1"]).await?;
    release()?;
    run.wait_for(&["may have foreign writes"]).await?;
    assert_eq!(user.source.value::<String>("SELECT note FROM shop.orders WHERE id = 1").await?, "foreign");
    user.beside(&run, "cutover shop --back --yes")?.expect(1, &["--repair"]).await?;
    user.beside(&run, "diff shop_reverse --repair --yes")?.expect(0, &[]).await?;
    user.beside(&run, "cutover shop --back --yes")?.expect(0, &[]).await?;
    user.assert_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_ends_with_exit_code_1_if_healing_leaves_a_table_to_the_user() -> Result<()> {
    let user = User::new().await?;
    user.migrate(&["--once"])?.expect(0, &["Done"]).await?;
    user.target.run(&["INSERT INTO shop.orders VALUES (100, 'foreign')"]).await?;
    user.source.run(&[RANDOM_COLUMN]).await?;

    let mut run = user.migrate(&["--once"])?;
    run.expect(1, &["Caught up", "51112", "--repair"]).await?;
    assert_eq!(user.target.value::<String>("SELECT note FROM shop.orders WHERE id = 100").await?, "foreign");

    user.beside(&run, "diff shop --repair --yes")?.expect(0, &[]).await?;
    user.migrate(&["--once"])?.expect(0, &["all equal", "Done"]).await?;
    user.assert_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_left_to_the_user_after_its_comparison_is_compared_again() -> Result<()> {
    let user = User::new().await?;
    user.source.run(&["CREATE TABLE shop.slow (id INT PRIMARY KEY) SELECT 1 AS id"]).await?;
    user.migrate(&["--once"])?.expect(0, &["Done"]).await?;

    // The lock keeps the verification running after it has found `orders` equal.
    let mut locker = user.source.conn().await?;
    locker.query_drop("LOCK TABLES shop.slow WRITE").await?;
    let mut run = user.migrate(&["--once"])?;
    run.wait_for(&["Verifying", "1/2 tables"]).await?;
    user.target.run(&["INSERT INTO shop.orders VALUES (100, 'foreign')"]).await?;
    user.source.run(&[RANDOM_COLUMN]).await?;
    locker.disconnect().await?;

    run.expect(1, &["all equal", "shop.orders", "--repair"]).await.map(drop)
}
