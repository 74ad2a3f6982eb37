//! Causes and repairs the fault behind each alert while Debian's Prometheus monitors the cluster.

use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Result, ensure};
use dm_tests::{Disk, Release, SOURCE_USER, TaskFile, bin_dir, replace_file};
use mysql_async::prelude::Queryable as _;

use super::{
    TIMEOUT, dashboards, master_faults, monitored_cluster::MonitoredCluster, prometheus, read_repo_file,
};

/// The number of rows in each shard before the task starts.
const INITIAL_ROWS: u32 = 40_000;

async fn scenario(w: &mut MonitoredCluster) -> Result<()> {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).map(|time| time.as_secs());
    let began = now()?;
    check_blocked_load_alerts(w).await?;
    check_row_counters(w).await?;
    check_blocked_target_alerts(w).await?;
    check_shard_lock_and_full_disk_alerts(w).await?;
    check_sync_and_validation_alerts(w).await?;
    check_foreign_write_alert(w).await?;
    master_faults::check_warnings(w).await?;
    check_worker_loss_alerts(w).await?;
    check_master_loss_alerts(w).await?;
    master_faults::check_alarms(w).await?;
    check_mixed_versions_alert(w).await?;
    let (rules, document) = (w.prometheus.rules().await?, read_repo_file("docs/reference/monitoring.md"));
    let names: BTreeSet<String> =
        rules.iter().filter_map(|rule| Some(rule["name"].as_str()?.to_owned())).collect();
    let untested: Vec<_> = names.difference(&w.fired).collect();
    ensure!(untested.is_empty(), "the test causes no fault for {untested:?}");
    ensure!(names.len() == rules.len(), "two rules share a name, so one of them may be untested");
    let undocumented: Vec<_> = names.iter().filter(|name| !document.contains(&format!("`{name}`"))).collect();
    ensure!(undocumented.is_empty(), "docs/reference/monitoring.md lacks {undocumented:?}");
    dashboards::assert_all_queries_have_data(&w.prometheus, (began, now()?)).await
}

/// Checks the alerts for blocked loads. The task `shop` merges both sources into a locked table, and
/// `archive` hits a duplicate row.
async fn check_blocked_load_alerts(w: &mut MonitoredCluster) -> Result<()> {
    for (n, source) in (1..).zip(&w.sources) {
        source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(250))",
                &format!(
                    "INSERT INTO shop.t SELECT {n}000000 + seq, REPEAT('v', 250) FROM shop.seq_1_to_{INITIAL_ROWS}"
                ),
            ])
            .await?;
    }
    for database in [&w.sources[1], &w.target] {
        database
            .run(&[
                "CREATE DATABASE old",
                "CREATE TABLE old.t (id INT PRIMARY KEY)",
                "INSERT INTO old.t VALUES (1)",
            ])
            .await?;
    }
    // Without `local_infile`, the load writes smaller batches: one per second at this rate.
    w.target.run(&["SET GLOBAL local_infile = OFF"]).await?;
    w.wait_for_value("sum(up)", 4.0).await?;
    w.wait_for_alerts(&[]).await?;

    let mut shop = TaskFile::new("shop", "s1", &w.target, &["shop"]);
    shop.sources.push("s2".to_owned());
    shop.instance =
        vec!["loader: {max-rows-per-second: 1000}".to_owned(), "validator-config-name: quick".to_owned()];
    shop.extra = vec![
        "shard-mode: pessimistic".to_owned(),
        "validators: {quick: {mode: full, validate-interval: 200ms, row-error-delay: 1s}}".to_owned(),
    ];
    let mut archive = TaskFile::new("archive", "s2", &w.target, &["old"]);
    archive.mode = "full".to_owned();
    w.cluster.start_task(&archive).await?;
    w.cluster.start_task(&shop).await?;
    w.wait_for_value("count(0 < dm_loader_progress{task='shop'} < 1)", 2.0).await?;
    w.wait_for_alerts(&["DM_load_process_exists_with_error s2"]).await?;
    let mut lock = w.target.conn().await?;
    lock.query_drop("LOCK TABLES shop.t WRITE").await?;
    w.wait_for_alerts(&[
        "DM_no_rows_arrive s1",
        "DM_no_rows_arrive s2",
        "DM_load_process_exists_with_error s2",
    ])
    .await?;

    lock.disconnect().await?;
    w.cluster.dmctl(&["limit-load", "shop", "--rows", "0"]).await?.success()?;
    w.target.run(&["DELETE FROM old.t"]).await?;
    w.follow_advice("DM_load_process_exists_with_error", "resume-task").await?;
    for source in ["s1", "s2"] {
        w.cluster.wait_subtask(TIMEOUT, ("shop", source), ("Running", "Sync")).await?;
    }
    w.wait_for_alerts(&[]).await?;
    w.wait_for_value("absent(dm_loader_progress)", 1.0).await?;
    w.wait_for_value("sum(dumpling_dump_finished_rows{task='shop'})", f64::from(2 * INITIAL_ROWS)).await
}

/// Checks that the metrics count inserted, updated and deleted rows exactly.
async fn check_row_counters(w: &mut MonitoredCluster) -> Result<()> {
    for (n, source) in (1..).zip(&w.sources) {
        source
            .run(&[
                &format!("INSERT INTO shop.t VALUES ({n}1, 0), ({n}2, 0), ({n}3, 0)"),
                &format!("UPDATE shop.t SET v = 1 WHERE id IN ({n}1, {n}2)"),
                &format!("DELETE FROM shop.t WHERE id = {n}3"),
            ])
            .await?;
    }
    for (kind, rows) in [("insert", 3), ("update", 2), ("delete", 1)] {
        let series =
            format!("dm_syncer_finished_jobs_total{{type='{kind}', target_schema='shop', target_table='t'}}");
        w.wait_for_value(&format!("count({series} == {rows})"), 2.0).await?;
    }
    for histogram in ["read_binlog_duration", "flush_checkpoints_time_interval"] {
        w.wait_for_value(&format!("count(dm_syncer_{histogram}_sum{{task='shop'}} > 0)"), 2.0).await?;
    }
    Ok(())
}

/// Checks that a locked target raises alerts only for the source with pending writes. Also checks the alert
/// for expiring certificates.
async fn check_blocked_target_alerts(w: &mut MonitoredCluster) -> Result<()> {
    let mut lock = w.target.conn().await?;
    lock.query_drop("LOCK TABLES shop.t WRITE").await?;
    // Log an old timestamp, as a source that is a delayed replica does.
    w.sources[0]
        .run(&["SET timestamp = UNIX_TIMESTAMP() - 3600", "UPDATE shop.t SET v = 2 WHERE id = 11"])
        .await?;
    w.certificates.issue("node", 13)?;
    w.wait_for_alerts(
        &[&["DM_no_rows_arrive s1", "DM_replication_lag s1"][..], &["DM_certificate_expires"; 4]].concat(),
    )
    .await?;
    w.wait_for_value("sum(dm_syncer_added_jobs_total) - sum(dm_syncer_finished_jobs_total)", 1.0).await?;

    lock.disconnect().await?;
    w.certificates.issue("node", 365)?;
    w.wait_for_alerts(&[]).await?;
    w.wait_for_value("sum(dm_syncer_added_jobs_total) - sum(dm_syncer_finished_jobs_total)", 0.0).await
}

async fn check_shard_lock_and_full_disk_alerts(w: &mut MonitoredCluster) -> Result<()> {
    let rename = "ALTER TABLE shop.t CHANGE v w VARCHAR(250)";
    w.sources[1].run(&[rename]).await?;
    w.disk.fill()?;
    w.sources[0]
        .run(&["CREATE DATABASE other", "CREATE TABLE other.t AS SELECT REPEAT('x', 1000000) AS text"])
        .await?;
    replace_file(&w.certificates.dir().join("node.pem"), "no certificate")?;
    let relay = ["DM_remain_storage_of_relay_log", "DM_relay_process_exits_with_error s1"];
    // dmctl cannot use the invalid certificate either, so repair it first.
    w.wait_for_alerts(&[&["DM_pending_DDL"][..], &relay, &["DM_certificate_stale"; 4]].concat()).await?;
    w.certificates.issue("node", 365)?;
    let lock = w.follow_advice("DM_pending_DDL", "shard-ddl-lock").await?;
    ensure!(lock.contains("of source s1 has not reached this change"), "{lock}");

    w.disk.free()?;
    w.follow_advice("DM_relay_process_exits_with_error", "resume-relay").await?;
    w.sources[0].run(&[rename]).await?;
    w.wait_for_alerts(&[]).await
}

/// Checks the alerts for an extra and a missing row on the target, and for a paused task and an unreachable
/// source.
async fn check_sync_and_validation_alerts(w: &mut MonitoredCluster) -> Result<()> {
    w.target.run(&["INSERT INTO shop.t VALUES (14, 99)", "DELETE FROM shop.t WHERE id = 21"]).await?;
    w.sources[0].run(&["INSERT INTO shop.t VALUES (14, 0)"]).await?;
    w.sources[1].run(&["UPDATE shop.t SET w = 3 WHERE id = 21"]).await?;
    w.wait_for_alerts(&[
        "DM_sync_process_exists_with_error s1",
        "DM_validation_errors s2",
        "DM_verification_outdated s2",
    ])
    .await?;
    let status = w.follow_advice("DM_sync_process_exists_with_error", "query-status").await?;
    ensure!(status.contains("Duplicate entry"), "{status}");

    w.target.run(&["DELETE FROM shop.t WHERE id = 14", "INSERT INTO shop.t VALUES (21, 3)"]).await?;
    w.follow_advice("DM_sync_process_exists_with_error", "resume-task").await?;
    w.follow_advice("DM_validation_errors", "resolve-error").await?;
    check_diff_alerts(w).await?;

    // A paused task and an unreachable source raise different alerts.
    w.cluster.dmctl(&["pause-task", "shop", "-s", "s1"]).await?.success()?;
    w.sources[1].kill9()?;
    w.wait_for_alerts(&["DM_task_state s1", "DM_sync_process_exists_with_error s2"]).await?;

    w.follow_advice("DM_task_state", "resume-task").await?;
    w.sources[1].restart().await?;
    // The source's commits are not durable, so the crash may have lost some.
    w.wait_for_alerts(&["DM_verification_outdated s2"]).await?;
    w.follow_advice("DM_verification_outdated", "diff").await?;
    w.wait_for_alerts(&[]).await
}

/// Checks that a diff clears the alert for a missed row, and raises another for a row that differs.
async fn check_diff_alerts(w: &mut MonitoredCluster) -> Result<()> {
    w.wait_for_alerts(&["DM_verification_outdated s2"]).await?;
    w.target.run(&["UPDATE shop.t SET w = 'changed' WHERE id = 12"]).await?;
    w.follow_advice("DM_verification_outdated", "diff").await?;
    w.wait_for_alerts(&["DM_tables_differ s1"]).await?;
    w.wait_for_value("sum(dm_diff_differences{kind='different'})", 1.0).await?;
    w.follow_advice("DM_tables_differ", "--repair").await?;
    w.wait_for_alerts(&[]).await
}

/// Switches the task `moved` to the target, and then writes to its source.
async fn check_foreign_write_alert(w: &mut MonitoredCluster) -> Result<()> {
    let grant = format!("GRANT ALL ON moved.* TO {SOURCE_USER}");
    w.sources[1].run(&["CREATE DATABASE moved", "CREATE TABLE moved.t (id INT PRIMARY KEY)", &grant]).await?;
    w.target.create_user("mover", "secret", "ALL").await?;
    let target_user = ("mover".to_owned(), "secret".to_owned());
    let task = TaskFile { target_user, ..TaskFile::new("moved", "s2", &w.target, &["moved"]) };
    w.cluster.start_task(&task).await?;
    w.cluster.wait_subtask(TIMEOUT, ("moved", "s2"), ("Running", "Sync")).await?;
    check_overdue_verification_alert(w, &task).await?;
    w.cluster.dmctl(&["cutover", "moved", "--stop-writes", "manual", "--yes"]).await?.success()?;
    w.wait_for_alerts(&[]).await?;

    w.sources[1].run(&["INSERT INTO moved.t VALUES (1)"]).await?;
    w.wait_for_alerts(&["DM_cutover_foreign_write"]).await?;
    let status = w.follow_advice("DM_cutover_foreign_write", "--status").await?;
    ensure!(status.replace('`', "").contains("moved.t"), "{status}");
    check_stalled_cutover_alert(w).await
}

/// Makes the last comparison of the task `moved` seven hours old. Its background verification never begins in this test.
async fn check_overdue_verification_alert(w: &mut MonitoredCluster, task: &TaskFile) -> Result<()> {
    w.cluster.dmctl(&["diff", "moved"]).await?.success()?;
    w.cluster.dmctl(&["stop-task", "moved"]).await?.success()?;
    let backdate = "UPDATE dm_meta.moved_verification SET record = \
                    JSON_SET(record, '$.verified_at_ms', (UNIX_TIMESTAMP() - 7 * 3600) * 1000) WHERE table_name = 't'";
    w.target.run(&[backdate]).await?;
    w.cluster.start_task(task).await?;

    w.wait_for_alerts(&["DM_verification_overdue s2"]).await?;
    w.follow_advice("DM_verification_overdue", "diff").await?;
    w.wait_for_alerts(&[]).await
}

/// Finishes the cutover of `moved` while the task's account on the target cannot log in.
async fn check_stalled_cutover_alert(w: &mut MonitoredCluster) -> Result<()> {
    w.target.run(&["ALTER USER mover ACCOUNT LOCK"]).await?;
    let args = ["--rpc-timeout=3s", "cutover", "moved", "--finish", "--allow=foreign-writes", "--yes"];
    let finish = w.cluster.dmctl(&args).await?;
    ensure!(finish.code != 0, "{finish:?}");
    w.wait_for_alerts(&["DM_cutover_foreign_write", "DM_cutover_stalled"]).await?;
    let status = w.follow_advice("DM_cutover_stalled", "--status").await?;
    ensure!(status.contains("account is locked"), "{status}");

    w.target.run(&["ALTER USER mover ACCOUNT UNLOCK"]).await?;
    w.wait_for_alerts(&[]).await
}

async fn check_worker_loss_alerts(w: &mut MonitoredCluster) -> Result<()> {
    w.cluster.kill9("w1")?;
    w.wait_for_alerts(&[
        "DM_worker_offline w1",
        "DM_source_without_worker s1",
        "DM_source_without_worker s2",
    ])
    .await?;

    w.cluster.add_worker("w2", &[]).await?;
    w.wait_for_alerts(&["DM_worker_offline w1", "DM_worker_not_scraped w2"]).await?;

    w.follow_advice("DM_worker_offline", "offline-member").await?;
    w.scrape_all()?;
    w.wait_for_alerts(&[]).await
}

async fn check_master_loss_alerts(w: &mut MonitoredCluster) -> Result<()> {
    let mut masters = w.cluster.names(true);
    // Kill the leader last: without a quorum, it must report that it no longer leads.
    let leader = w.cluster.leader().await?;
    masters.sort_by_key(|name| *name == leader);
    let also: [&[&str]; 3] = [&["DM_master_no_spare"], &["DM_master_no_leader"], &["DM_master_all_down"]];
    for (lost, (master, also)) in (1..).zip(masters.iter().zip(also)) {
        w.cluster.kill9(master)?;
        w.wait_for_alerts(&[&vec!["DM_master_down"; lost], also].concat()).await?;
    }
    masters.iter().try_for_each(|master| w.cluster.restart(master))?;
    w.wait_for_value("sum(dm_master_is_leader)", 1.0).await?;
    w.wait_for_alerts(&[]).await
}

/// Adds a worker of an earlier release, and then upgrades it.
async fn check_mixed_versions_alert(w: &mut MonitoredCluster) -> Result<()> {
    w.programs.install("dm-worker", &Release::V0_2.programs()?)?;
    w.cluster.add_worker("w3", &[]).await?;
    w.scrape_all()?;
    w.wait_for_alerts(&["DM_mixed_versions"]).await?;
    let report = w.cluster.dmctl(&["doctor"]).await?.stdout;
    ensure!(report.contains("0.2.0: w3"), "{report}");

    w.programs.install("dm-worker", &bin_dir()?)?;
    w.cluster.restart("w3")?;
    w.wait_for_alerts(&[]).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_alert_fires_and_resolves_and_every_panel_has_data() -> Result<()> {
        Disk::check_mount_permitted()?;
        prometheus::check_files()?;
        let mut watched = MonitoredCluster::start().await?;
        let outcome = scenario(&mut watched).await;
        watched.cluster.attach_logs(outcome)
    }
}
