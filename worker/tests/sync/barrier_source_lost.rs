//! A DDL statement keeps running on its target connection when the connection to the source is lost.

use anyhow::{Context, Result};
use dm_tests::{Flavor, Proxy, wait_until, wait_until_value};
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    barrier::{A, B, b_goes_on, held},
    fixture::{CAUGHT_UP, WorkerFixture, rows, same},
    leader::Leader,
};

/// An ALTER TABLE that is blocked on the target, and the proxy in front of the source.
struct Altering {
    fixture: WorkerFixture,
    _leader: Leader,
    holder: Conn,
    way: Proxy,
    connection: u64,
}

impl Altering {
    async fn start(source: Flavor, gtid: bool) -> Result<Self> {
        let mut fixture = WorkerFixture::start(source, Flavor::MariaDb, gtid).await?;
        let source_proxy = Proxy::start(fixture.source.port()).await?;
        fixture.source_port = Some(source_proxy.port());
        let (fixture, leader, mut holder) = held(fixture).await?;
        // Unlike a table lock, an open transaction lets the worker read the definition and blocks only the
        // ALTER.
        holder.query_drop("UNLOCK TABLES; BEGIN; SELECT * FROM shop.a").await?;
        fixture.source.run(&["ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 7"]).await?;
        let connection =
            wait_until_value(CAUGHT_UP, "the ALTER on the target", || altering(&fixture)).await?;
        Ok(Self { fixture, _leader: leader, holder, way: source_proxy, connection })
    }

    /// Waits until the worker has logged `text` at least `times` times.
    async fn logged(&self, text: &str, times: usize) -> Result<()> {
        let log = || std::fs::read_to_string(self.fixture.log());
        let logged = wait_until(CAUGHT_UP, text, async || Ok(log()?.matches(text).count() >= times));
        logged.await.with_context(|| log().unwrap_or_default())
    }

    /// Unblocks the ALTER, and asserts that it was started only once and that the tables are equal.
    async fn end(mut self) -> Result<()> {
        assert_eq!(altering(&self.fixture).await?, Some(self.connection));
        self.holder.query_drop("COMMIT").await?;
        self.fixture.source.run(&["INSERT INTO shop.a VALUES (2, 2, 2)"]).await?;
        self.fixture.caught_up().await?;
        same(&self.fixture, A, A).await?;
        same(&self.fixture, B, B).await?;
        let log = std::fs::read_to_string(self.fixture.log())?;
        let begun = log
            .lines()
            .filter(|line| line.contains("executing DDL on the target") && line.contains("ADD COLUMN"));
        assert_eq!(begun.count(), 1, "{log}");
        Ok(())
    }
}

/// Returns the id of the target connection that executes the ALTER, if there is one.
async fn altering(fixture: &WorkerFixture) -> Result<Option<u64>> {
    let sql = "SELECT id FROM information_schema.processlist WHERE info LIKE '%ALTER TABLE%' AND info NOT LIKE '%processlist%'";
    Ok(fixture.target.conn().await?.query_first(sql).await?)
}

const LOST: &str = "reconnecting while the DDL on the target continues";

async fn rows_of_other_tables_go_on_too(source: Flavor, gtid: bool) -> Result<()> {
    let mut altering = Altering::start(source, gtid).await?;
    altering.way.cut();
    altering.logged(LOST, 1).await?;
    altering.fixture.source.run(&["INSERT INTO shop.b VALUES (0, 0)", "FLUSH BINARY LOGS"]).await?;
    altering.way.heal();
    b_goes_on(&altering.fixture, 1..10).await?;
    altering.fixture.source.restart().await?;
    b_goes_on(&altering.fixture, 10..20).await?;
    altering.logged(LOST, 2).await?;
    altering.end().await
}

#[tokio::test]
async fn mysql_gtid_the_stream_reconnects_during_the_ddl() -> Result<()> {
    rows_of_other_tables_go_on_too(Flavor::MySql, true).await
}

#[tokio::test]
async fn mariadb_gtid_the_stream_reconnects_during_the_ddl() -> Result<()> {
    rows_of_other_tables_go_on_too(Flavor::MariaDb, true).await
}

#[tokio::test]
async fn mariadb_position_the_stream_reconnects_during_the_ddl() -> Result<()> {
    rows_of_other_tables_go_on_too(Flavor::MariaDb, false).await
}

#[tokio::test]
async fn the_ddl_completes_while_the_source_is_unreachable() -> Result<()> {
    let mut altering = Altering::start(Flavor::MariaDb, true).await?;
    altering.way.cut();
    altering.logged(LOST, 1).await?;
    altering.holder.query_drop("COMMIT").await?;
    altering.logged("subtask failed", 1).await?;
    let columns = rows(&altering.fixture.target, "SHOW COLUMNS FROM shop.a").await?;
    assert_eq!(columns.len(), 3, "{columns:?}");
    altering.way.heal();
    b_goes_on(&altering.fixture, 1..3).await
}

#[tokio::test]
async fn a_binlog_reset_during_the_ddl_stops_the_task() -> Result<()> {
    let mut altering = Altering::start(Flavor::MariaDb, false).await?;
    altering.way.cut();
    altering.logged(LOST, 1).await?;
    altering
        .fixture
        .source
        .run(&["RESET MASTER", "INSERT INTO shop.b SELECT seq, seq FROM shop.seq_1_to_9000"])
        .await?;
    altering.way.heal();
    altering.logged("waiting for the running DDL on the target before retrying", 1).await?;
    altering.holder.query_drop("COMMIT").await?;
    altering.logged("the binlogs were reset, or the source was restored", 1).await?;
    assert_eq!(rows(&altering.fixture.target, B).await?, [""; 0]);
    Ok(())
}
