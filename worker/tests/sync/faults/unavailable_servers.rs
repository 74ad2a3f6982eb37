//! While a server is temporarily unavailable, the task waits and reports the cause. It then resumes
//! automatically.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{Database, Flavor};
use mysql_async::prelude::Queryable;

use crate::harness::{
    fixture::{WorkerFixture, assert_same_rows},
    leader::Leader,
};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The privileges that a task needs on the source and the target. None of them allows writes to a read-only
/// server.
const PRIVILEGES: &str = "SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, ALTER, INDEX, REFERENCES, PROCESS, RELOAD, REPLICATION SLAVE, \
     REPLICATION CLIENT";
const ROWS: &str = "SELECT * FROM shop.t";

async fn kill_user_connections(database: &Database, user: &str) -> Result<()> {
    let mut conn = database.conn().await?;
    let sql = format!("SELECT id FROM information_schema.processlist WHERE user = '{user}'");
    let ids: Vec<u64> = conn.query(sql).await?;
    for id in ids {
        match conn.query_drop(format!("KILL {id}")).await {
            // The connection has closed already.
            Err(mysql_async::Error::Server(e)) if e.code == 1094 => {}
            other => other?,
        }
    }
    Ok(conn.disconnect().await?)
}

/// Keeps `server` unavailable beyond the fast retries, and asserts that the task then resumes automatically.
/// `fault` holds the SQL that starts the fault, the SQL that ends it, and the expected error number.
async fn assert_recovers_from_fault(
    fixture: &WorkerFixture,
    leader: &Leader,
    server: &Database,
    account: &str,
    fault: (&str, &str, u16),
) -> Result<()> {
    let (begin, end, code) = fault;
    server.run(&begin.split("; ").collect::<Vec<_>>()).await?;
    kill_user_connections(server, account).await?;
    fixture.source.run(&["INSERT INTO shop.t (id) SELECT MAX(id) + 1 FROM shop.t"]).await?;
    let number = format!("{code}");
    let seen = leader
        .wait_for_subtask(&format!("the task pauses with error {code}"), TIMEOUT, |s| {
            s.stage() == Stage::Paused && s.errors.iter().any(|e| e.raw_cause.contains(&number))
        })
        .await?;
    assert!(seen.errors[0].workaround.contains("resumes automatically"), "{seen:?}");
    server.run(&end.split("; ").collect::<Vec<_>>()).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(fixture, ROWS, ROWS).await
}

async fn unprivileged_fixture(flavor: Flavor) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(flavor, flavor, true).await?;
    fixture.target.create_user("narrow", fixture.target.password(), PRIVILEGES).await?;
    fixture.source.create_user("narrow", fixture.source.password(), PRIVILEGES).await?;
    fixture.mark_start().await?;
    (fixture.source_user, fixture.target_user) = ("narrow", "narrow");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let table = "CREATE TABLE shop.t (id INT PRIMARY KEY, a INT, b INT, KEY (a))";
    fixture.source.run(&["CREATE DATABASE shop", table, "INSERT INTO shop.t VALUES (1, 1, 1)"]).await?;
    fixture.wait_caught_up().await?;
    Ok((fixture, leader))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mysql_server_that_is_read_only_offline_or_has_no_connection_left() -> Result<()> {
    let (fixture, leader) = unprivileged_fixture(Flavor::MySql).await?;
    let read_only = (
        "SET GLOBAL super_read_only = ON",
        "SET GLOBAL super_read_only = OFF; SET GLOBAL read_only = OFF",
        1290,
    );
    assert_recovers_from_fault(&fixture, &leader, &fixture.target, "narrow", read_only).await?;
    let offline = ("SET GLOBAL offline_mode = ON", "SET GLOBAL offline_mode = OFF", 3032);
    assert_recovers_from_fault(&fixture, &leader, &fixture.target, "narrow", offline).await?;
    assert_recovers_from_fault(&fixture, &leader, &fixture.source, "narrow", offline).await?;
    // The target rejects a DDL statement whose execution cannot be detected from the table definition.
    fixture.target.run(&["SET GLOBAL super_read_only = ON"]).await?;
    fixture
        .source
        .run(&["ALTER TABLE shop.t DROP KEY a, ADD KEY a (a)", "INSERT INTO shop.t VALUES (100, 1, 1)"])
        .await?;
    leader
        .wait_for_subtask("the task pauses", TIMEOUT, |s| s.stage() == Stage::Paused && !s.errors.is_empty())
        .await?;
    fixture.target.run(&["SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ROWS, ROWS).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_mariadb_server_that_is_read_only_or_has_no_connection_left() -> Result<()> {
        let (fixture, leader) = unprivileged_fixture(Flavor::MariaDb).await?;
        let read_only = ("SET GLOBAL read_only = ON", "SET GLOBAL read_only = OFF", 1290);
        assert_recovers_from_fault(&fixture, &leader, &fixture.target, "narrow", read_only).await?;
        let few = (
            "ALTER USER narrow WITH MAX_USER_CONNECTIONS 1",
            "ALTER USER narrow WITH MAX_USER_CONNECTIONS 0",
            1226,
        );
        assert_recovers_from_fault(&fixture, &leader, &fixture.target, "narrow", few).await?;
        assert_recovers_from_fault(&fixture, &leader, &fixture.source, "narrow", few).await
    }
}
