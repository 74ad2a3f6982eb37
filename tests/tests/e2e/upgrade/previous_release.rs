//! Rolling upgrades from 0.2.0 and later releases in each phase of a migration, while the application writes.

use anyhow::{Result, ensure};
use dm_tests::{
    InstalledPrograms, Migration, Pair, Release, Workload, WorkloadOptions, bin_dir, call_http,
    check_workload, pairs, wait_until,
};
use serde_json::Value as Json;

use crate::cutover::{
    application::{Client, automation, is_writable},
    commands::{CutoverCommands as _, SOURCES, TASK, TIMEOUT, between, with_migration},
};

/// Runs `scenario` on three masters and two workers of `release`.
async fn with_release(
    release: Release,
    pair: Pair,
    scenario: impl AsyncFnOnce(&mut Migration, &InstalledPrograms) -> Result<()>,
) -> Result<()> {
    let installed = InstalledPrograms::new(&release.programs()?)?;
    let mut options = between(pair);
    options.cluster.masters = 3;
    options.cluster.programs = Some(installed.path().to_owned());
    with_migration(options, async |m| {
        ensure!(cluster_version(m).await? == release.cluster_version);
        m.grant_everything().await?;
        scenario(m, &installed).await
    })
    .await
}

/// Restarts one member at a time on the current build, and runs `check` with each mix of versions.
///
/// The leader is the last master. The source's worker is the last worker, so the source moves from an old to a new worker.
async fn upgrade(
    m: &mut Migration,
    installed: &InstalledPrograms,
    check: impl AsyncFn(&Migration) -> Result<()>,
) -> Result<()> {
    for program in ["dm-master", "dm-worker", "dmctl"] {
        installed.install(program, &bin_dir()?)?;
    }
    for (are_masters, last) in [(true, m.cluster.leader().await?), (false, m.bound_worker().await?)] {
        let mut members = m.cluster.names(are_masters);
        members.sort_by_key(|member| *member == last);
        for member in members {
            println!("upgrading {member}");
            m.cluster.stop(&member).await?;
            m.cluster.restart(&member)?;
            m.cluster.wait_ready().await?;
            check(m).await?;
        }
    }
    let is_raised = async || Ok(cluster_version(m).await? == dm_state::CLUSTER_VERSION);
    wait_until(TIMEOUT, "the current cluster version", is_raised).await
}

async fn cluster_version(m: &Migration) -> Result<Json> {
    let (_, status) = call_http(&m.cluster.member("m1")?.addr(), "GET", "/status", &Json::Null).await?;
    Ok(status["cluster_version"].clone())
}

/// Starts writers whose tables, with and without keys, reveal a lost or repeated transaction.
async fn start_ledger(m: &Migration) -> Result<Workload> {
    let options = WorkloadOptions { schema: "shop".into(), tps: 40, connections: 2, ..Default::default() };
    Workload::start(m.source.opts(), options).await
}

/// Stops the writers, and checks that the upgraded cluster verifies and switches the same rows that the source has.
async fn verify_and_switch(m: &Migration, ledger: Workload) -> Result<()> {
    m.cluster.wait_subtask(TIMEOUT, (TASK, SOURCES[0]), ("Running", "Sync")).await?;
    ledger.stop().await?;
    m.source.run(&["DROP EVENT shop.tick"]).await?;
    m.wait_replicated().await?;
    m.command(&["diff", TASK]).await?;
    m.switch(&[]).await?;
    m.assert_same_data().await?;
    let violations = check_workload(m.target.opts(), "shop").await?;
    ensure!(violations.is_empty(), "{violations:?}");
    Ok(())
}

async fn upgrade_during_a_load(release: Release) -> Result<()> {
    const COPIED: &str = "SELECT COUNT(*) FROM shop.large";
    with_release(release, pairs::MYSQL_80_TO_84, async |m, installed| {
        let mut fill = vec![
            "CREATE TABLE shop.large (id INT AUTO_INCREMENT PRIMARY KEY, n INT, KEY (n))",
            "INSERT INTO shop.large (n) VALUES (0)",
        ];
        fill.extend(["INSERT INTO shop.large (n) SELECT id FROM shop.large"; 17]);
        m.source.run(&fill).await?;
        let ledger = start_ledger(m).await?;
        m.task.instance.push("loader-config-name: slow".to_owned());
        m.task.extra.push("loaders: {slow: {max-rows-per-second: 300}}".to_owned());
        m.cluster.start_task(&m.task).await?;
        m.target.wait_for_row("SELECT 1 FROM shop.large").await?;
        upgrade(m, installed, async |m| {
            // The changes reach copied and uncopied ranges.
            let update = "UPDATE shop.large SET n = n + 1 WHERE id % 100 = 1";
            m.source.run(&[update, "DELETE FROM shop.large ORDER BY id LIMIT 1"]).await?;
            let before: u32 = m.target.value(COPIED).await?;
            m.target.wait_for_row(&format!("{COPIED} HAVING COUNT(*) > {before}")).await?;
            m.cluster.wait_subtask(TIMEOUT, (TASK, SOURCES[0]), ("Running", "Load")).await.map(drop)
        })
        .await?;
        m.command(&["limit-load", TASK, "--rows", "0"]).await?;
        verify_and_switch(m, ledger).await
    })
    .await
}

async fn upgrade_during_replication(release: Release) -> Result<()> {
    with_release(release, pairs::MARIADB_TO_MARIADB, async |m, installed| {
        let ledger = start_ledger(m).await?;
        m.start_task().await?;
        m.command(&["diff", TASK]).await?;
        upgrade(m, installed, async |m| {
            let committed = ledger.committed();
            let column = format!("after_{committed}");
            let alter = format!("ALTER TABLE shop.invoices ADD {column} INT");
            m.source.run(&[&alter, "INSERT INTO shop.invoices VALUES ()"]).await?;
            m.target.wait_for_row(&format!("SELECT {column} FROM shop.invoices")).await?;
            m.target
                .wait_for_row(&format!("SELECT COUNT(*) FROM shop.ledger HAVING COUNT(*) > {committed}"))
                .await
        })
        .await?;
        verify_and_switch(m, ledger).await
    })
    .await
}

async fn upgrade_after_a_switch(release: Release) -> Result<()> {
    with_release(release, pairs::MYSQL_57_TO_80, async |m, installed| {
        m.start_task().await?;
        let client = Client::start(&m.source, &m.target);
        m.switch(&["--reverse"]).await?;
        upgrade(m, installed, async |m| {
            client.wait_for_orders_on(&m.target).await?;
            let last: u32 = m.target.value("SELECT MAX(id) FROM shop.orders").await?;
            m.source.wait_for_row(&format!("SELECT 1 FROM shop.orders WHERE id > {last}")).await?;
            ensure!(!is_writable(&m.source).await);
            let status = m.cutover(&["--status"]).await?.expect("switched", true)?;
            ensure!(status.json["foreignWrites"][0].is_null(), "{:#}", status.json);
            Ok(())
        })
        .await?;
        m.command(&["diff", "shop_reverse"]).await?;
        m.switch(&["--back"]).await?;
        client.wait_for_orders_on(&m.source).await?;
        client.stop_and_verify(&m.source).await?;
        ensure!(automation(&m.source).await? == (1, 1) && !is_writable(&m.target).await);
        m.wait_same_data().await?;
        m.cutover(&["--finish"]).await?.expect("finished", true).map(drop)
    })
    .await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn release_0_2_during_a_load_from_mysql_80_to_84() -> Result<()> {
        upgrade_during_a_load(Release::V0_2).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_0_3_during_a_load_from_mysql_80_to_84() -> Result<()> {
        upgrade_during_a_load(Release::V0_3).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_0_4_during_a_load_from_mysql_80_to_84() -> Result<()> {
        upgrade_during_a_load(Release::V0_4).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_0_2_during_replication_on_mariadb() -> Result<()> {
        upgrade_during_replication(Release::V0_2).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_0_3_during_replication_on_mariadb() -> Result<()> {
        upgrade_during_replication(Release::V0_3).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_0_4_during_replication_on_mariadb() -> Result<()> {
        upgrade_during_replication(Release::V0_4).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_0_2_after_a_switch_with_a_way_back_from_mysql_57_to_80() -> Result<()> {
        upgrade_after_a_switch(Release::V0_2).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_0_3_after_a_switch_with_a_way_back_from_mysql_57_to_80() -> Result<()> {
        upgrade_after_a_switch(Release::V0_3).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_0_4_after_a_switch_with_a_way_back_from_mysql_57_to_80() -> Result<()> {
        upgrade_after_a_switch(Release::V0_4).await
    }
}
