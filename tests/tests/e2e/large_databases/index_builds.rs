//! Index builds that last long enough for their tables to change.
use std::time::Duration;

use anyhow::Result;
use dm_tests::{DatabaseOptions, Server};

use super::{Shop, table};

const BUILDS: &str = "FROM information_schema.PROCESSLIST WHERE STATE = 'altering table'";
/// A build then takes minutes, and a row change less than a second.
const READ_DELAY: Duration = Duration::from_millis(100);
/// Few of these entries fill the online log, although the worker expects room for 256.
const LONG_ENTRIES: &str = "INSERT INTO big SELECT 100000 + seq, 0, REPEAT('z', 3000) FROM seq_1_to_100";
/// One test waits for this message, so the test that excludes it notices a new wording.
const BUILD_IS_RETRIED: &str = "retrying the index build without concurrent writes";

async fn slow_shop(target: Server, statements: &[&str]) -> Result<Shop> {
    let options = DatabaseOptions::default()
        .with_slow_disk()
        .line("innodb-sort-buffer-size=64K")
        .line("innodb-online-alter-log-max-size=64K");
    Shop::create((target, options), statements).await
}

impl Shop {
    async fn wait_for_builds(&self, count: u32) -> Result<()> {
        self.fixture.cluster.attach_logs(
            self.fixture.target.wait_for_row(&format!("SELECT 1 {BUILDS} HAVING COUNT(*) = {count}")).await,
        )
    }

    async fn finish_builds(&self, indexes: u64) -> Result<()> {
        self.fixture.target.delay_page_reads(Duration::ZERO)?;
        self.wait_equal().await?;
        let sql = "SELECT COUNT(*) FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = 'shop' AND INDEX_NAME <> 'PRIMARY'";
        assert_eq!(self.fixture.target.value::<u64>(sql).await?, indexes);
        assert!(!self.log()?.contains("retrying with ALGORITHM=COPY"));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stream_waits_before_it_overflows_the_log_of_a_deferred_index() -> Result<()> {
    let shop = slow_shop(Server::MariaDb, &[&table("big", ", PRIMARY KEY (id), KEY (k)", 70_000)]).await?;
    shop.fixture.target.delay_page_reads(READ_DELAY)?;
    shop.start().await?;
    shop.wait_for_builds(1).await?;
    shop.write(&["UPDATE big SET k = 0 WHERE id = 1", "TRUNCATE marks"]).await?;
    shop.pass_mark(1).await?;
    shop.write(&["INSERT INTO big SELECT 100000 + seq, 0, '' FROM seq_1_to_20000"]).await?;
    shop.wait_for_log("replication is waiting for an index build").await?;
    shop.finish_builds(1).await?;
    assert!(!shop.log()?.contains(BUILD_IS_RETRIED));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_that_overflows_all_the_same_is_repeated_in_place() -> Result<()> {
    let shop = slow_shop(Server::MariaDb, &[&table("big", ", PRIMARY KEY (id), KEY (body)", 70_000)]).await?;
    shop.fixture.target.delay_page_reads(READ_DELAY)?;
    shop.start().await?;
    shop.wait_for_builds(1).await?;
    shop.write(&[LONG_ENTRIES]).await?;
    shop.fixture.target.wait_for_row("SELECT 1 FROM shop.big WHERE id = 100100").await?;
    shop.finish_builds(1).await?;
    shop.wait_for_log(BUILD_IS_RETRIED).await?;

    shop.write(&["DELETE FROM big WHERE id > 100000", "DROP INDEX body ON big"]).await?;
    shop.finish_builds(0).await?;
    shop.fixture.target.delay_page_reads(READ_DELAY)?;
    shop.write(&["CREATE INDEX replicated ON big (body)"]).await?;
    shop.wait_for_builds(1).await?;
    shop.write(&[LONG_ENTRIES]).await?;
    shop.fixture.target.wait_for_row("SELECT 1 FROM shop.big WHERE id = 100100").await?;
    shop.finish_builds(1).await?;
    assert_eq!(shop.log()?.matches("executing DDL on the target").count(), 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn builds_run_concurrently_and_a_new_owner_ends_them() -> Result<()> {
    let [first, second] = ["a", "b"].map(|name| table(name, ", PRIMARY KEY (id), KEY (k)", 60_000));
    let mut shop = slow_shop(Server::MariaDb, &[&first, &second]).await?;
    shop.fixture.target.delay_page_reads(READ_DELAY)?;
    let mut task = shop.fixture.task_file("t", "s", &["shop"]);
    task.instance.push("mydumper: {threads: 8}".to_owned());
    shop.fixture.cluster.start_task(&task).await?;
    shop.wait_for_builds(2).await?;
    let last: u64 = shop.fixture.target.value(&format!("SELECT MAX(ID) {BUILDS}")).await?;
    shop.fixture.cluster.kill9("w1")?;
    shop.fixture.cluster.restart("w1")?;
    shop.fixture.target.wait_for_row(&format!("SELECT 1 {BUILDS} HAVING MIN(ID) > {last}")).await?;
    shop.command(&["pause-task", "t"]).await?;
    shop.wait_for_builds(0).await?;
    shop.command(&["resume-task", "t"]).await?;
    shop.finish_builds(2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_overtake_an_added_index_unless_it_is_unique() -> Result<()> {
    let mut shop = slow_shop(Server::MySql84, &[&table("big", ", PRIMARY KEY (id)", 70_000)]).await?;
    shop.start().await?;
    shop.wait_equal().await?;
    shop.fixture.target.delay_page_reads(READ_DELAY)?;
    shop.write(&["ALTER TABLE big ADD INDEX (k)"]).await?;
    shop.wait_for_builds(1).await?;
    shop.write(&["INSERT INTO big VALUES (0, 0, '')"]).await?;
    shop.pass_mark(1).await?;
    shop.wait_for_builds(1).await?;
    shop.fixture.cluster.kill9("w1")?;
    shop.fixture.cluster.restart("w1")?;
    shop.finish_builds(1).await?;

    shop.fixture.target.delay_page_reads(READ_DELAY)?;
    shop.write(&["ALTER TABLE big ADD UNIQUE u (k)", "DELETE FROM big WHERE id = 0"]).await?;
    shop.wait_for_stall("the target is executing ALTER TABLE").await?;
    shop.finish_builds(2).await?;
    assert!(shop.fixture.cluster.member("w1")?.metric("dm_worker_task_stalled", "").await? < 1.0);
    Ok(())
}
