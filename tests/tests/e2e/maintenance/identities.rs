//! A source that starts on its own files with a new identity keeps its binlog positions. Another server does not.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Migration, Pair, Proxy, pairs};

use super::{
    TASK, assert_rows_up_to, insert, move_address, prepare, purge_binlog, wait_for_error, wait_for_relay_log,
};

fn by_position(pair: Pair) -> FixtureOptions {
    let mut options = FixtureOptions::between(pair, 1);
    options.source.1.gtid = false;
    options
}

async fn start_with_one_row(m: &Migration) -> Result<()> {
    m.start_task().await?;
    insert(&m.source, 1).await?;
    assert_rows_up_to(m, 1).await?;
    m.target
        .wait_for_row(r#"SELECT 1 FROM dm_meta.shop_checkpoint WHERE position_proof LIKE '%"hash"%'"#)
        .await
}

async fn change_port(m: &mut Migration, address: &Proxy) -> Result<()> {
    let uid = "SELECT @@server_uid";
    let before: String = m.source.value(uid).await?;
    m.source.restart_on_another_port().await?;
    ensure!(m.source.value::<String>(uid).await? != before);
    move_address(address, &m.source);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_is_followed_to_other_ports() -> Result<()> {
    let (migration, address) = prepare(by_position(pairs::MARIADB_TO_MARIADB), &[]).await?;
    migration
        .run(async |m| {
            start_with_one_row(m).await?;
            change_port(m, &address).await?;
            insert(&m.source, 2).await?;
            assert_rows_up_to(m, 2).await?;

            // A stopped task also passes the pre-check.
            m.command(&["stop-task", TASK]).await?;
            insert(&m.source, 3).await?;
            change_port(m, &address).await?;
            m.start_task().await?;
            assert_rows_up_to(m, 3).await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_is_followed_to_another_uuid() -> Result<()> {
    let (migration, _address) = prepare(by_position(pairs::MYSQL_57_TO_80), &[]).await?;
    migration
        .run(async |m| {
            start_with_one_row(m).await?;
            m.source.restart_with_another_identity().await?;
            insert(&m.source, 2).await?;
            assert_rows_up_to(m, 2).await
        })
        .await
}

/// The stream starts before the snapshots of a load, and must still skip the rows that they have copied.
#[tokio::test(flavor = "multi_thread")]
async fn a_load_continues_on_another_port() -> Result<()> {
    let (migration, address) = prepare(by_position(pairs::MARIADB_TO_MARIADB), &[]).await?;
    migration
        .run(async |m| {
            let large =
                "CREATE TABLE shop.large (id INT PRIMARY KEY) SELECT seq AS id FROM shop.seq_1_to_100000";
            m.source.run(&[large]).await?;
            m.task.instance.push("loader: {max-rows-per-second: 100}".to_owned());
            m.cluster.start_task(&m.task).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.large LIMIT 1").await?;
            insert(&m.source, 1).await?;
            m.target
                .wait_for_row(r#"SELECT 1 FROM dm_meta.shop_checkpoint WHERE position_proof LIKE '%"hash"%'"#)
                .await?;

            change_port(m, &address).await?;
            insert(&m.source, 2).await?;
            m.command(&["limit-load", TASK, "--rows", "0"]).await?;
            assert_rows_up_to(m, 2).await?;
            m.assert_same_data().await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_relay_log_supplies_purged_files_after_a_new_port() -> Result<()> {
    let (migration, address) =
        prepare(by_position(pairs::MARIADB_TO_MARIADB), &["enable-relay: true"]).await?;
    migration
        .run(async |m| {
            start_with_one_row(m).await?;
            m.command(&["pause-task", TASK]).await?;
            insert(&m.source, 2).await?;
            purge_binlog(&m.source).await?;
            insert(&m.source, 3).await?;
            wait_for_relay_log(m, &m.source).await?;

            change_port(m, &address).await?;
            insert(&m.source, 4).await?;
            wait_for_relay_log(m, &m.source).await?;
            m.command(&["resume-task", TASK]).await?;
            assert_rows_up_to(m, 4).await
        })
        .await
}

/// The server has its own files again, but another transaction at the task's position.
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_source_on_another_port_stops_the_task() -> Result<()> {
    let (migration, address) = prepare(by_position(pairs::MARIADB_TO_MARIADB), &[]).await?;
    migration
        .run(async |m| {
            let backup = m.source.copy_datadir()?;
            start_with_one_row(m).await?;
            address.cut();
            m.source.stop().await?;
            m.source.restore_datadir(&backup)?;
            m.source.restart().await?;
            for id in [7, 8] {
                insert(&m.source, id).await?;
            }

            change_port(m, &address).await?;
            address.heal();

            wait_for_error(m, 51008).await?;
            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'"]);
            Ok(())
        })
        .await
}

/// The replica has the task's last event, and has not logged the row that it has replicated since.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_from_a_copy_of_the_disk_stops_the_task() -> Result<()> {
    let (migration, address) = prepare(by_position(pairs::MARIADB_TO_MARIADB), &[]).await?;
    migration
        .run(async |m| {
            start_with_one_row(m).await?;
            m.command(&["pause-task", TASK]).await?;
            let replica = m.source.start_replica().await?;
            insert(&m.source, 2).await?;
            m.source.fail_over_to(&replica).await?;
            insert(&replica, 3).await?;

            move_address(&address, &replica);
            m.cluster.dmctl(&["resume-task", TASK]).await?;

            wait_for_error(m, 51008).await?;
            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'"]);
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_without_an_applied_event_continues_as_advised() -> Result<()> {
    let (migration, address) = prepare(by_position(pairs::MARIADB_TO_MARIADB), &[]).await?;
    migration
        .run(async |m| {
            insert(&m.source, 1).await?;
            m.start_task().await?;
            change_port(m, &address).await?;
            insert(&m.source, 2).await?;
            let error = wait_for_error(m, 51008).await?;

            let advice = error["Workaround"].as_str().unwrap_or_default();
            let meta = advice.split('`').find(|part| part.starts_with("meta: "));
            ensure!(meta.is_some(), "{advice}");
            m.command(&["stop-task", TASK]).await?;
            "incremental".clone_into(&mut m.task.mode);
            m.task.instance.extend(meta.map(str::to_owned));
            let file = m.cluster.write("task.yaml", &m.task.yaml())?;
            m.command(&["start-task", "--remove-meta", &file.display().to_string()]).await?;
            assert_rows_up_to(m, 2).await
        })
        .await
}
