//! A DDL statement keeps running on its target connection when the connection to the source is lost.

use anyhow::{Context, Result};
use dm_tests::{Flavor, Proxy, wait_until, wait_until_value};
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    ddl::barrier::{SELECT_A, SELECT_B, assert_b_replicates, start_task_and_lock_a},
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
};

/// An ALTER TABLE that is blocked on the target, and the proxy in front of the source.
struct BlockedAlter {
    fixture: WorkerFixture,
    _leader: Leader,
    holder: Conn,
    source_proxy: Proxy,
    connection_id: u64,
}

impl BlockedAlter {
    async fn start(source: Flavor, gtid: bool) -> Result<Self> {
        let mut fixture = WorkerFixture::start(source, Flavor::MariaDb, gtid).await?;
        let source_proxy = Proxy::start(fixture.source.port()).await?;
        fixture.source_port = Some(source_proxy.port());
        let (fixture, leader, mut holder) = start_task_and_lock_a(fixture).await?;
        // Unlike a table lock, an open transaction lets the worker read the definition and blocks only the
        // ALTER.
        holder.query_drop("UNLOCK TABLES; BEGIN; SELECT * FROM shop.a").await?;
        fixture.source.run(&["ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 7"]).await?;
        let connection_id =
            wait_until_value(CATCH_UP_TIMEOUT, "the ALTER on the target", || alter_connection_id(&fixture))
                .await?;
        Ok(Self { fixture, _leader: leader, holder, source_proxy, connection_id })
    }

    /// Waits until the worker has logged `text` at least `times` times.
    async fn wait_for_log(&self, text: &str, times: usize) -> Result<()> {
        let log = || std::fs::read_to_string(self.fixture.log_path());
        let logged = wait_until(CATCH_UP_TIMEOUT, text, async || Ok(log()?.matches(text).count() >= times));
        logged.await.with_context(|| log().unwrap_or_default())
    }

    /// Unblocks the ALTER, and asserts that it was started only once and that the tables are equal.
    async fn finish(mut self) -> Result<()> {
        assert_eq!(alter_connection_id(&self.fixture).await?, Some(self.connection_id));
        self.holder.query_drop("COMMIT").await?;
        self.fixture.source.run(&["INSERT INTO shop.a VALUES (2, 2, 2)"]).await?;
        self.fixture.wait_caught_up().await?;
        assert_same_rows(&self.fixture, SELECT_A, SELECT_A).await?;
        assert_same_rows(&self.fixture, SELECT_B, SELECT_B).await?;
        let log = std::fs::read_to_string(self.fixture.log_path())?;
        let begun = log
            .lines()
            .filter(|line| line.contains("executing DDL on the target") && line.contains("ADD COLUMN"));
        assert_eq!(begun.count(), 1, "{log}");
        Ok(())
    }
}

/// Returns the id of the target connection that executes the ALTER, if there is one.
async fn alter_connection_id(fixture: &WorkerFixture) -> Result<Option<u64>> {
    // The INSERT of the intent record contains the statement too, and runs just before it on another connection.
    let sql = "SELECT id FROM information_schema.processlist WHERE info LIKE 'ALTER TABLE%'";
    Ok(fixture.target.conn().await?.query_first(sql).await?)
}

const SOURCE_LOST_LOG: &str = "reconnecting while the DDL on the target continues";

async fn stream_reconnects_during_ddl(source: Flavor, gtid: bool) -> Result<()> {
    let mut altering = BlockedAlter::start(source, gtid).await?;
    altering.source_proxy.cut();
    altering.wait_for_log(SOURCE_LOST_LOG, 1).await?;
    altering.fixture.source.run(&["INSERT INTO shop.b VALUES (0, 0)", "FLUSH BINARY LOGS"]).await?;
    altering.source_proxy.heal();
    assert_b_replicates(&altering.fixture, 1..10).await?;
    altering.fixture.source.restart().await?;
    assert_b_replicates(&altering.fixture, 10..20).await?;
    altering.wait_for_log(SOURCE_LOST_LOG, 2).await?;
    altering.finish().await
}

#[tokio::test]
async fn mysql_gtid_the_stream_reconnects_during_the_ddl() -> Result<()> {
    stream_reconnects_during_ddl(Flavor::MySql, true).await
}

#[tokio::test]
async fn the_ddl_completes_while_the_source_is_unreachable() -> Result<()> {
    let mut altering = BlockedAlter::start(Flavor::MariaDb, true).await?;
    altering.source_proxy.cut();
    altering.wait_for_log(SOURCE_LOST_LOG, 1).await?;
    altering.holder.query_drop("COMMIT").await?;
    altering.wait_for_log("subtask failed", 1).await?;
    let columns = altering.fixture.target.rows("SHOW COLUMNS FROM shop.a").await?;
    assert_eq!(columns.len(), 3, "{columns:?}");
    altering.source_proxy.heal();
    assert_b_replicates(&altering.fixture, 1..3).await
}

#[tokio::test]
async fn a_binlog_reset_during_the_ddl_stops_the_task() -> Result<()> {
    let mut altering = BlockedAlter::start(Flavor::MariaDb, false).await?;
    altering.source_proxy.cut();
    altering.wait_for_log(SOURCE_LOST_LOG, 1).await?;
    altering
        .fixture
        .source
        .run(&["RESET MASTER", "INSERT INTO shop.b SELECT seq, seq FROM shop.seq_1_to_9000"])
        .await?;
    altering.source_proxy.heal();
    altering.wait_for_log("waiting for the running DDL on the target before retrying", 1).await?;
    altering.holder.query_drop("COMMIT").await?;
    altering.wait_for_log("the binlogs were reset, or the source was restored", 1).await?;
    assert_eq!(altering.fixture.target.rows(SELECT_B).await?, [""; 0]);
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn mariadb_gtid_the_stream_reconnects_during_the_ddl() -> Result<()> {
        stream_reconnects_during_ddl(Flavor::MariaDb, true).await
    }

    #[tokio::test]
    async fn mariadb_position_the_stream_reconnects_during_the_ddl() -> Result<()> {
        stream_reconnects_during_ddl(Flavor::MariaDb, false).await
    }
}
