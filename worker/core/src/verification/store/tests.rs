use anyhow::Result;
use dm_table_state::{Outcome, TableResult};
use dm_target::{TargetAddress, TargetSpec, TxnIdMode};
use dm_tests::{Database, DatabaseOptions, Flavor};

use super::*;
use crate::status::ChangeSignal;

const TABLES: u64 = 10_000;

fn tables() -> impl Iterator<Item = TableName> {
    (0..TABLES).map(|n| TableName::new("é'\\", n.to_string()))
}

/// Returns the loaded store of a worker that has taken over in `epoch`.
async fn take_over(server: &Database, target: &SharedConnection, epoch: u64) -> Result<LedgerStore> {
    server.run(&[&format!("UPDATE m.t_lane SET epoch = {epoch}")]).await?;
    let (host, port, user, password, tls, allows_cleartext, session) = Default::default();
    let address = TargetAddress {
        activity: Default::default(),
        host,
        port,
        user,
        password,
        tls,
        allows_cleartext,
        compress: false,
        session,
    };
    let owner = OwnerSql::new(&TargetSpec::new(address, "m", "t", "s", "c", epoch, 1, TxnIdMode::Position));
    let status = Arc::new(SubtaskStatus::new("t", "s", ChangeSignal::default()));
    status.verification.update(|ledger| ledger.tables = Some(tables().collect()));
    let store =
        LedgerStore { status, table: "m.t_verification".to_owned(), source: literal("s"), epoch, owner };
    store.load(target).await?;
    Ok(store)
}

async fn verify_all(store: &LedgerStore, target: &SharedConnection) -> Result<(), Failure> {
    store.status.verification.update(|ledger| {
        let serial = ledger.serial();
        tables().for_each(|table| ledger.add_result(&TableResult::new(table, Outcome::Equal, serial, 1)));
    });
    store.save(target).await
}

#[tokio::test]
async fn only_the_current_owner_can_mark_tables_as_verified() -> Result<()> {
    let server = Database::start(Flavor::MySql, DatabaseOptions::default()).await?;
    server.create_user("owner", server.password(), "SELECT, INSERT, UPDATE, DELETE, CREATE").await?;
    let lane = "CREATE TABLE m.t_lane (source_id TEXT, stream INT, lane INT, cluster_id TEXT, epoch INT)";
    server.run(&["CREATE DATABASE m", lane, "INSERT INTO m.t_lane VALUES ('s', 0, -1, 'c', 0)"]).await?;
    let mut endpoint = server.source_config().unwrap().from;
    "owner".clone_into(&mut endpoint.user);
    let target = SharedConnection::new(endpoint);
    let counts = |store: &LedgerStore| store.status.report().verification.map(|v| (v.verified, v.outdated));

    let stale = take_over(&server, &target, 1).await?;
    stale.status.verification.update(|ledger| ledger.add_risk(&ALL_TABLES, "skipped"));
    stale.save(&target).await?;
    take_over(&server, &target, 2).await?;
    assert_eq!(verify_all(&stale, &target).await.map_err(|f| f.retry_policy), Err(RetryPolicy::Fenced(2)));
    assert_eq!(counts(&stale), None);

    let owner = take_over(&server, &target, 3).await?;
    assert_eq!(counts(&owner), Some((0, TABLES)));
    verify_all(&owner, &target).await?;
    assert_eq!(counts(&take_over(&server, &target, 4).await?), Some((TABLES, 0)));
    Ok(())
}
