//! Loads of many small tables. Each table has one reader, and rows are copied while later tables are created.
use anyhow::Result;
use dm_proto::worker::Stage;
use dm_tests::{Flavor, wait_until};
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    full_copy::{
        load_resume::{TIMEOUT, assign_task},
        load_rounds::finish_and_compare,
    },
    harness::{fixture::WorkerFixture, leader::Leader},
};

const SMALL_TABLE_COUNT: usize = 150;
const PARENT: &str = "CREATE TABLE shop.t120_a (id INT PRIMARY KEY)";

/// Starts a `full` task and waits until the first tables have their rows. The returned connection blocks the
/// creation of the later tables.
async fn block_load_during_table_creation() -> Result<(WorkerFixture, Leader, Conn)> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
    let small = |n| format!("CREATE TABLE shop.t{n:03} (id INT PRIMARY KEY) SELECT {n} id");
    let small: Vec<String> = (0..SMALL_TABLE_COUNT).map(small).collect();
    fixture.source.run(&["INSTALL SONAME 'metadata_lock_info'", "CREATE DATABASE shop", PARENT]).await?;
    fixture.source.run(&small.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.t120_child (a INT, FOREIGN KEY (a) REFERENCES t120_a (id))",
            "CREATE TABLE shop.wrong (id INT PRIMARY KEY) STATS_AUTO_RECALC = 0",
            "INSERT INTO shop.wrong SELECT seq FROM shop.seq_1_to_60000",
            "UPDATE mysql.innodb_table_stats SET n_rows = 5 WHERE table_name = 'wrong'",
        ])
        .await?;
    // The server reads the statistics at startup.
    fixture.source.restart().await?;
    assert_eq!(
        fixture
            .source
            .rows("SELECT TABLE_ROWS < 1000 FROM information_schema.TABLES WHERE TABLE_NAME = 'wrong'")
            .await?,
        ["'1'"]
    );
    fixture.target.run(&["CREATE DATABASE shop", PARENT]).await?;
    // MySQL cannot create a child of a table that an open transaction has read. As the table's first reader,
    // this transaction also locks the database.
    let mut blocker = fixture.target.conn().await?;
    blocker.query_drop("BEGIN; SELECT * FROM shop.t120_a").await?;
    fixture.load_only();
    let leader = assign_task(&fixture, 1).await?;
    let copied = async || Ok(fixture.target.rows("SELECT * FROM shop.t090").await?.len() == 1);
    wait_until(TIMEOUT, "rows of the first tables", copied).await?;
    Ok((fixture, leader, blocker))
}

async fn assert_eventually_equal(fixture: &WorkerFixture, leader: &Leader) -> Result<()> {
    leader.wait_for_stage(Stage::Finished).await?;
    let diff = fixture.compare(&["shop"]).await?;
    assert!(diff.is_equal() && diff.tables_compared == SMALL_TABLE_COUNT + 3, "{diff}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_table_is_locked_by_one_connection_and_gives_way_to_ddl() -> Result<()> {
    let (fixture, leader, blocker) = block_load_during_table_creation().await?;
    let holders = |table: &str| {
        format!(
            "SELECT DISTINCT THREAD_ID FROM information_schema.METADATA_LOCK_INFO WHERE TABLE_NAME = '{table}'"
        )
    };
    assert_eq!(fixture.source.rows(&holders("t141")).await?.len(), 1);
    assert_eq!(fixture.source.rows(&holders("wrong")).await?.len(), 4, "the table has two chunks");
    for table in ["t001", "t141", "wrong"] {
        fixture.source.run(&[&format!("ALTER TABLE shop.{table} ADD v INT DEFAULT 7")]).await?;
    }
    blocker.disconnect().await?;
    assert_eventually_equal(&fixture, &leader).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_killed_while_creating_tables_keeps_the_copied_rows() -> Result<()> {
    let (mut fixture, leader, blocker) = block_load_during_table_creation().await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.source.run(&["UPDATE shop.t090 SET id = -1", "UPDATE shop.t141 SET id = -1"]).await?;
    blocker.disconnect().await?;
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 2).await?;

    assert_eventually_equal(&fixture, &leader).await?;
    let log = std::fs::read_to_string(fixture.log_path())?;
    assert!(!log.contains("copying a table again"), "{log}");
    Ok(())
}

/// Starts servers whose source has many unrelated tables. The last of them, `t150`, has no key.
async fn many_tables_fixture() -> Result<WorkerFixture> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
    let small = |n| format!("CREATE TABLE shop.t{n:03} (id INT PRIMARY KEY) SELECT {n} id;");
    let small: String = (0..SMALL_TABLE_COUNT).map(small).collect();
    fixture.source.run(&[&format!("CREATE DATABASE shop; {small} CREATE TABLE shop.t150 (id INT)")]).await?;
    fixture.load_first();
    Ok(fixture)
}

#[tokio::test(flavor = "multi_thread")]
async fn rounds_run_while_tables_are_created_and_ddl_waits_for_them() -> Result<()> {
    for is_killed in [false, true] {
        let mut fixture = many_tables_fixture().await?;
        fixture.worker().kill9()?;
        fixture.enable_failpoints = true;
        fixture.start_worker()?;
        // With one writer, the load opens no extra connections, which the target would close during a long hold.
        fixture.add_rules("    loader: {pool-size: 1}\n", "");
        fixture.hold("load_creation")?;
        let mut leader = assign_task(&fixture, 1).await?;
        let has_row = async |sql| {
            wait_until(TIMEOUT, sql, async || Ok(fixture.target.rows(sql).await?.len() == 1)).await
        };
        has_row("SELECT * FROM shop.t090").await?;
        fixture
            .source
            .run(&[
                "UPDATE shop.t141 SET id = -1; UPDATE shop.t090 SET id = -1",
                "CREATE TABLE shop.copy LIKE shop.t141; ALTER TABLE shop.t141 CHANGE id n INT",
                "RENAME TABLE shop.t142 TO shop.a; DROP TABLE shop.t143",
            ])
            .await?;
        has_row("SELECT * FROM shop.t090 WHERE id = -1").await?;
        assert!(fixture.target.rows("SHOW TABLES FROM shop LIKE 't14_'").await?.is_empty());
        if is_killed {
            fixture.worker().kill9()?;
            fixture.start_worker()?;
            leader = assign_task(&fixture, 2).await?;
        }
        std::fs::remove_file(fixture.hold_file("load_creation")?)?;
        finish_and_compare(&fixture, &leader).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_rejected_during_the_rounds_can_be_created_by_hand() -> Result<()> {
    let fixture = many_tables_fixture().await?;
    fixture.target.run(&["SET GLOBAL sql_require_primary_key = ON"]).await?;
    let leader = assign_task(&fixture, 1).await?;
    let error = leader.wait_for_stage(Stage::Paused).await?.errors.remove(0);
    assert!(error.workaround.contains("Create `shop`.`t150` on the target"), "{error:?}");
    fixture.target.run(&["SET sql_require_primary_key = OFF", "CREATE TABLE shop.t150 (id INT)"]).await?;
    fixture.stop_task(&leader).await?;
    finish_and_compare(&fixture, &assign_task(&fixture, 2).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_wait_on_the_target_is_logged() -> Result<()> {
    let (fixture, leader, mut blocker) = block_load_during_table_creation().await?;

    wait_until(TIMEOUT, "a warning about the table", async || has_warned(&fixture, "`shop`.`t120_child`"))
        .await?;
    assert!(!has_warned(&fixture, "a batch of rows")?);
    blocker.query_drop("COMMIT").await?;
    assert_eventually_equal(&fixture, &leader).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_wait_of_replicated_rows_is_logged() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
    let _leader = fixture.replicate_keyless_table().await?;
    let mut blocker = fixture.target.conn().await?;
    blocker.query_drop("BEGIN; SELECT * FROM shop.n FOR UPDATE").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (7)"]).await?;
    wait_until(TIMEOUT, "a warning about the rows", async || has_warned(&fixture, "a batch of rows")).await?;
    blocker.disconnect().await?;
    fixture.wait_caught_up().await
}

fn has_warned(fixture: &WorkerFixture, waiting: &str) -> Result<bool> {
    let log = std::fs::read_to_string(fixture.log_path())?;
    Ok(log.lines().any(|line| line.contains("waiting for a lock on the target") && line.contains(waiting)))
}
