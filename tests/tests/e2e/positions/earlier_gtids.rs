//! The source's address moves to a server that lacks some of the applied GTIDs.
use anyhow::Result;
use dm_tests::{Database, DatabaseOptions, Server};

use super::migration::{
    SOURCE, TABLES, TASK, assert_diff_repairs, assert_equal_when_synced, dmctl, has_code, pause, prepare,
    replicate, run, wait_for_status,
};

const UUID: &str = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa";

/// Logs the transaction `n` with the same GTID and commit time on any server, as a replica would.
async fn commit(server: &Database, n: u32) -> Result<()> {
    let origin = match server.server() {
        Server::MariaDb => {
            format!("gtid_domain_id = 5, server_id = 1; SET gtid_seq_no = {n}, timestamp = {n}")
        }
        Server::MySql57 => format!("gtid_next = '{UUID}:{n}'"),
        _ => format!("original_commit_timestamp = {n}, gtid_next = '{UUID}:{n}'"),
    };
    run(server, &format!("SET {origin}; INSERT INTO shop.t VALUES ({n}, 0)")).await
}

async fn move_to_replica(server: Server) -> Result<()> {
    let options = DatabaseOptions::default().line("loose-gtid-domain-id=9");
    let (mut f, mut replica) =
        tokio::try_join!(prepare(server, true), Box::pin(Database::start(server, options)))?;
    run(&replica, &format!("SET sql_log_bin = 0; {TABLES}")).await?;
    f.create_source(SOURCE).await?;
    replicate(&f).await?;
    commit(&f.source, 1).await?;
    commit(&f.source, 2).await?;
    commit(&replica, 1).await?;
    assert_equal_when_synced(&f).await?;

    replica.stop().await?;
    f.source.kill9()?;
    replica.take_port_of(&f.source);
    replica.restart().await?;
    let _previous = std::mem::replace(&mut f.source, replica);
    // The replica also lacks a transaction from after the snapshot.
    let stopped = wait_for_status(&f, "the error", |status| {
        status["stage"] == "Paused" && has_code(&status["result"]["errors"], 51009)
    })
    .await?;
    assert_ne!(stopped["sync"]["synced"], true, "{stopped}");

    commit(&f.source, 2).await?;
    dmctl(&f, &["resume-task", TASK]).await?;
    run(&f.source, "INSERT INTO shop.log VALUES (1)").await?;
    assert_equal_when_synced(&f).await?;
    f.cluster.restart("w1")?;
    run(&f.source, "INSERT INTO shop.log VALUES (2)").await?;
    assert_equal_when_synced(&f).await?;
    wait_for_status(&f, "the warning", |status| has_code(&status["findings"], 51146)).await?;
    // A diff of a paused task compares the executed set with the source's GTIDs.
    pause(&f).await?;
    assert_diff_repairs(&f).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_may_lack_only_earlier_gtids_on_mysql_57() -> Result<()> {
    Box::pin(move_to_replica(Server::MySql57)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_may_lack_only_earlier_gtids_on_mariadb() -> Result<()> {
    Box::pin(move_to_replica(Server::MariaDb)).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_may_lack_only_earlier_gtids_on_mysql_80() -> Result<()> {
        Box::pin(move_to_replica(Server::MySql80)).await
    }
}
