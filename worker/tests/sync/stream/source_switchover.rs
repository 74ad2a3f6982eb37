//! The source is switched to another server, whose binlog has different positions and a different transaction
//! order.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::{Database, DatabaseOptions, Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::harness::fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows};

/// Starts a replica of `primary` that may commit transactions out of order.
async fn start_replica(primary: &Database) -> Result<Database> {
    primary.create_user("repl", "repl-word", "REPLICATION SLAVE").await?;
    let (options, flavor) = (DatabaseOptions::default(), primary.flavor());
    if flavor == Flavor::MySql {
        // By commit order, the default of MySQL 8.0, consecutive transactions never overtake each other on a replica.
        primary.run(&["SET GLOBAL binlog_transaction_dependency_tracking = WRITESET"]).await?;
    }
    let options = match flavor {
        Flavor::MySql => options.line("replica-parallel-workers=4").line("replica-preserve-commit-order=OFF"),
        Flavor::MariaDb => options
            .line("log-slave-updates=1")
            .line("slave-parallel-threads=4")
            .line("slave-parallel-mode=optimistic"),
    };
    let replica = Database::start(flavor, options).await?;
    let port = primary.port();
    let statements = match flavor {
        Flavor::MySql => [
            format!(
                "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT={port}, SOURCE_USER='repl', \
                 SOURCE_PASSWORD='repl-word', SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1"
            ),
            "START REPLICA".to_owned(),
        ],
        Flavor::MariaDb => [
            format!(
                "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={port}, MASTER_USER='repl', \
                 MASTER_PASSWORD='repl-word', MASTER_USE_GTID=slave_pos"
            ),
            "START SLAVE".to_owned(),
        ],
    };
    replica.run(&[&statements[0], &statements[1]]).await?;
    Ok(replica)
}

async fn has_row(database: &Database, id: i32) -> Result<bool> {
    let mut conn = database.conn().await?;
    let found: Option<i32> =
        conn.query_first(format!("SELECT id FROM shop.t WHERE id = {id}")).await.unwrap_or(None);
    conn.disconnect().await?;
    Ok(found.is_some())
}

async fn wait_for_row(database: &Database, id: i32) -> Result<()> {
    wait_until(CATCH_UP_TIMEOUT, "a row", || has_row(database, id)).await
}

/// Returns the GTIDs of a server's binlog in their logged order.
async fn gtid_order(database: &Database) -> Result<Vec<String>> {
    let mut conn = database.conn().await?;
    let logs: Vec<mysql_async::Row> = conn.query("SHOW BINARY LOGS").await?;
    let mut gtids = Vec::new();
    for log in logs {
        let file: String = log.get(0).unwrap();
        let events: Vec<mysql_async::Row> = conn.query(format!("SHOW BINLOG EVENTS IN '{file}'")).await?;
        gtids.extend(
            events.iter().filter(|e| e.get::<String, _>(2).unwrap().starts_with("Gtid")).filter_map(|e| {
                let info: String = e.get(5)?;
                info.split(['\'', ' '])
                    .find(|w| w.contains(':') || w.matches('-').count() == 2)
                    .map(str::to_owned)
            }),
        );
    }
    conn.disconnect().await?;
    Ok(gtids)
}

async fn switch_to_replica(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, true).await?;
    let replica = start_replica(&fixture.source).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)",
            "INSERT INTO shop.t VALUES (1, 0), (2, 0)",
            "CREATE TABLE shop.nokey (v INT)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    wait_for_row(&replica, 1).await?;

    // A row lock on the replica delays the transaction that commits first on the source.
    let mut holder = replica.conn().await?;
    holder.query_drop("BEGIN").await?;
    holder.query_drop("SELECT * FROM shop.t WHERE id = 1 FOR UPDATE").await?;
    let mut first = fixture.source.conn().await?;
    let mut other = fixture.source.conn().await?;
    if flavor == Flavor::MariaDb {
        // Within a domain a replica keeps the order; between domains it need not.
        other.query_drop("SET SESSION gtid_domain_id = 1").await?;
    }
    first.query_drop("UPDATE shop.t SET v = 1 WHERE id = 1").await?;
    for id in 10..15 {
        other.query_drop(format!("INSERT INTO shop.t VALUES ({id}, 1)")).await?;
        if flavor == Flavor::MariaDb {
            // On MySQL a table without a key makes every later transaction wait for the one that is held up.
            other.query_drop("INSERT INTO shop.nokey VALUES (1)").await?;
        }
    }
    wait_for_row(&fixture.target, 14).await?;
    wait_for_row(&replica, 14).await?;
    fixture.pause(&leader).await?;
    // The task does not read these transactions from the previous source.
    for id in 15..20 {
        other.query_drop(format!("INSERT INTO shop.t VALUES ({id}, 1)")).await?;
        if flavor == Flavor::MariaDb {
            // On MySQL a table without a key makes every later transaction wait for the one that is held up.
            other.query_drop("INSERT INTO shop.nokey VALUES (1)").await?;
        }
    }
    first.query_drop("INSERT INTO shop.t VALUES (20, 1)").await?;
    wait_for_row(&replica, 19).await?;
    holder.query_drop("ROLLBACK").await?;
    first.query_drop("INSERT INTO shop.nokey VALUES (2), (2)").await?;
    first.query_drop("INSERT INTO shop.t VALUES (21, 1)").await?;
    wait_for_row(&replica, 21).await?;
    let (source_order, replica_order) = (gtid_order(&fixture.source).await?, gtid_order(&replica).await?);
    assert_ne!(source_order, replica_order, "the replica has logged the same order");
    let stop = if flavor == Flavor::MySql { "STOP REPLICA" } else { "STOP SLAVE" };
    replica.run(&[stop]).await?;
    for conn in [first, other, holder] {
        conn.disconnect().await?;
    }

    let previous = std::mem::replace(&mut fixture.source, replica);
    drop(leader);
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.nokey", "SELECT * FROM shop.nokey").await?;
    // The task has accepted the new server as its source.
    fixture.pause(&leader).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (30, 2)"]).await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
    // The previous source lacks the transactions of the new source.
    fixture.pause(&leader).await?;
    fixture.source = previous;
    drop(leader);
    let leader = fixture.leader(3).await?;
    leader.assign(fixture.bound_sources(3, MetaStage::MetaCreated)).await?;
    crate::stream::source_changes::wait_for_error_text(&leader, 51009).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_switched_to_a_replica_with_another_order() -> Result<()> {
    switch_to_replica(Flavor::MySql).await
}

/// The new source was restored from a dump without the oldest GTIDs. The task stops, and resumes after the
/// advised statement.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_without_older_gtids_is_accepted_by_a_statement() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let create = ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"];
    fixture.source.run(&create).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
    fixture.wait_caught_up().await?;
    fixture.pause(&leader).await?;
    let executed: Option<String> =
        fixture.source.conn().await?.query_first("SELECT @@GLOBAL.gtid_executed").await?;
    let executed = executed.unwrap_or_default();
    let (server, last) = executed.rsplit_once([':', '-']).unwrap();
    let server = server.split(':').next().unwrap();
    let copy = Database::start(Flavor::MySql, DatabaseOptions::default()).await?;
    let known = format!("SET GLOBAL gtid_purged = '+{server}:3-{last}'");
    let dump: Vec<&str> = ["SET sql_log_bin = 0"]
        .into_iter()
        .chain(create)
        .chain(["INSERT INTO shop.t VALUES (1)", &known])
        .collect();
    copy.run(&dump).await?;
    fixture.source = copy;
    drop(leader);
    let leader = fixture.leader(2).await?;
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    let message = crate::stream::source_changes::wait_for_error_text(&leader, 51009).await?;
    let accepts = message.split('`').find(|part| part.starts_with("SET GLOBAL"));
    fixture.source.run(&[accepts.unwrap_or_else(|| panic!("{message}"))]).await?;
    fixture.resume(&leader).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
    wait_for_row(&fixture.target, 2).await
}

/// A MariaDB replica and its primary log different commit times for a transaction that commits a second or more after its
/// last statement.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_commit_is_recognised_on_a_replica_and_on_its_primary() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let mut other = start_replica(&fixture.source).await?;
    let mut primary = fixture.source.conn().await?;
    primary.query_drop("CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY)").await?;
    for (term, id) in (1..).zip(1..=3) {
        let meta = if term == 1 { MetaStage::MetaNone } else { MetaStage::MetaCreated };
        let leader = fixture.start_sync(term, term, meta).await?;
        let insert = format!("INSERT INTO shop.t VALUES ({id})");
        for sql in ["BEGIN", &insert, "SET timestamp = UNIX_TIMESTAMP() + 5", "COMMIT"] {
            primary.query_drop(sql).await?;
        }
        wait_for_row(&fixture.target, id).await?;
        wait_for_row(&other, id).await?;
        fixture.pause(&leader).await?;
        std::mem::swap(&mut fixture.source, &mut other);
    }
    Ok(())
}

/// A rebuilt server with the same server ID uses the same GTIDs for different transactions.
#[tokio::test(flavor = "multi_thread")]
async fn an_unrelated_server_with_the_same_gtids_is_rejected() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let fill = |from: i32, to: i32| {
        (from..to).map(|id| format!("INSERT INTO shop.t VALUES ({id}, 1)")).collect::<Vec<_>>()
    };
    let create = ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)"];
    fixture.source.run(&create).await?;
    fixture.source.run(&fill(0, 10).iter().map(String::as_str).collect::<Vec<_>>()).await?;
    fixture.wait_caught_up().await?;
    fixture.pause(&leader).await?;
    let options =
        DatabaseOptions { server_id: Some(fixture.source.server_id()), ..DatabaseOptions::default() };
    let unrelated = Database::start(Flavor::MariaDb, options).await?;
    // MariaDB replicas preserve only times in seconds, so nothing else distinguishes the two
    // servers.
    let now = async |database: &Database| -> Result<Option<u64>> {
        Ok(database.conn().await?.query_first("SELECT UNIX_TIMESTAMP()").await?)
    };
    let then = now(&fixture.source).await?;
    wait_until(CATCH_UP_TIMEOUT, "another second", async || Ok(now(&unrelated).await? > then)).await?;
    unrelated.run(&create).await?;
    unrelated.run(&fill(0, 60).iter().map(String::as_str).collect::<Vec<_>>()).await?;
    fixture.source = unrelated;
    drop(leader);
    let leader = fixture.leader(2).await?;
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    let message = crate::stream::source_changes::wait_for_error_text(&leader, 51008).await?;
    assert!(message.contains("differs from the transaction with that GTID"), "{message}");
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_switched_to_a_replica_with_another_order() -> Result<()> {
        switch_to_replica(Flavor::MariaDb).await
    }
}
