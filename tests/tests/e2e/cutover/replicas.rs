//! Switches between servers that have replicas, and that fail over.
use std::time::Instant;

use anyhow::{Result, ensure};
use dm_tests::{Database, FixtureOptions, Migration, Pair, Proxy, pairs, wait_until};

use super::{
    application::is_writable,
    commands::{CutoverCommands as _, TASK, TIMEOUT, between, with_migration},
};

const INVOICES: &str = "SELECT COUNT(*) FROM shop.invoices";
const ADD_INVOICES: &str = "INSERT INTO shop.invoices VALUES (), (), ()";

fn with_replicas(pair: Pair) -> FixtureOptions {
    let mut options = between(pair);
    for (_, server) in [&mut options.source, &mut options.target] {
        server.extra.push("log-slave-updates".to_owned());
    }
    options
}

/// Grants every privilege, with which the task can write to a read-only server too. The event would do the same.
async fn prepare(m: &Migration) -> Result<()> {
    m.source.run(&["DROP EVENT shop.tick"]).await?;
    m.grant_everything().await
}

async fn replicate_target(m: &mut Migration) -> Result<(Database, Proxy)> {
    let address = Proxy::start(m.target.port()).await?;
    m.task.target_port = address.port();
    Ok((m.target.start_replica().await?, address))
}

async fn follow_the_promoted_target(pair: Pair) -> Result<()> {
    with_migration(with_replicas(pair), async |m| {
        prepare(m).await?;
        let (replica, address) = replicate_target(m).await?;
        m.start_task().await?;
        m.command(&["diff", TASK]).await?;
        let is_verified = async || m.dry_run(&[]).await?.assert_check("diff", "passed", "").map(|()| true);
        wait_until(TIMEOUT, "the result of the diff", is_verified).await?;

        let fails_over = async || {
            m.target.fail_over_to(&replica).await?;
            address.redirect(replica.port());
            m.source.run(&[ADD_INVOICES]).await
        };
        m.switch_held_at("before_close", &[], fails_over).await?.expect_undone("leads to another server")?;
        ensure!(is_writable(&m.source).await);
        replica.wait_for_row("SELECT 1 FROM shop.invoices").await?;
        m.wait_task_synced(TASK).await?;
        m.dry_run(&[]).await?.assert_check("diff", "warning", "may differ")?;
        m.switch(&[]).await?;
        ensure!(is_writable(&replica).await && replica.value::<u32>(INVOICES).await? == 3);
        ensure!(m.target.value::<bool>("SELECT @@read_only").await?);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn task_and_switch_follow_a_promoted_target() -> Result<()> {
    follow_the_promoted_target(pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test]
async fn new_side_must_have_the_checkpoint_and_be_a_primary() -> Result<()> {
    with_migration(with_replicas(pairs::MARIADB_TO_MARIADB), async |m| {
        prepare(m).await?;
        let replica = m.target.start_replica().await?;
        m.start_task().await?;

        // The target returns to an earlier state, as a failover behind a proxy that keeps its connections would make it.
        let save = "CREATE TABLE dm_meta.c AS SELECT * FROM dm_meta.shop_checkpoint; CREATE TABLE dm_meta.l AS SELECT * FROM dm_meta.shop_lane";
        m.target.run(&[save]).await?;
        m.source.run(&[ADD_INVOICES]).await?;
        let restore = ["USE dm_meta", "REPLACE shop_checkpoint SELECT * FROM c", "REPLACE shop_lane SELECT * FROM l", "DELETE FROM shop_syncer_checkpoint", "DELETE FROM shop.invoices"];
        let report = m.switch_held_at("drained", &[], async || m.target.run(&restore).await).await?;
        report.expect_undone("lacks the change of `shop`.`invoices`")?;
        m.wait_same_data().await?;

        m.target.fail_over_to(&replica).await?;
        m.target.replicate_from(&replica).await?;
        let demoted_at = Instant::now(); m.wait_for_status_with(TASK, "the target is a").await?; println!("the demotion was reported after {:.1?}", demoted_at.elapsed());
        m.try_switch(&[]).await?.assert_check("servers", "blocker", "replica of")?;
        ensure!(m.target.value::<bool>( "SELECT @@read_only").await? && is_writable(&m.source).await);
        Ok(())
    }).await
}

#[tokio::test]
async fn demoted_source_is_reported_and_not_closed() -> Result<()> {
    with_migration(with_replicas(pairs::MARIADB_TO_MARIADB), async |m| {
        prepare(m).await?;
        let primary = m.source.start_replica().await?;
        m.start_task().await?;
        let report =
            m.switch_held_at("before_close", &[], async || m.source.fail_over_to(&primary).await).await?;
        report.expect_undone("has become read-only")?;
        ensure!(m.source.value::<bool>("SELECT @@read_only").await?);
        m.wait_for_status_with(TASK, "demoted primary").await?;
        m.try_switch(&[]).await?.assert_check("servers", "blocker", "demoted primary")?;

        m.source.replicate_from(&primary).await?;
        m.source.run_on_replica("STOP REPLICA").await?;
        m.wait_for_status_with(TASK, "stopped replica").await?;
        m.wait_for_status_with(TASK, "\"synced\":false").await?;
        for flags in [&[][..], &["--stop-writes", "manual"]] {
            m.try_switch(flags).await?.assert_check("servers", "blocker", "stopped replica")?;
        }
        m.switch(&["--allow", "old-side-role"]).await.map(drop)
    })
    .await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn task_and_switch_follow_a_promoted_mysql_target() -> Result<()> {
        follow_the_promoted_target(pairs::MYSQL_57_TO_80).await
    }

    #[tokio::test]
    async fn side_in_charge_is_not_closed_through_the_idle_sides_address() -> Result<()> {
        with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
            prepare(m).await?;
            let address = m.put_source_behind_proxy().await?;
            m.start_task().await?;
            let hold = m.switch_up_to("opened", &["--reverse"]).await?;
            address.redirect(m.target.port());
            hold.release()?;
            m.wait_status("the error", |status| status["error"].to_string().contains("the other side"))
                .await?;
            m.target.wait_for_row("SHOW TRIGGERS FROM shop").await?;
            address.redirect(m.source.port());
            m.wait_status("the switch", |status| status["stage"] == "switched").await.map(drop)
        })
        .await
    }

    #[tokio::test]
    async fn lag_includes_that_of_a_replica_source() -> Result<()> {
        with_migration(with_replicas(pairs::MARIADB_TO_MARIADB), async |m| {
            prepare(m).await?;
            let primary = m.source.start_replica().await?;
            m.source.fail_over_to(&primary).await?;
            m.source.replicate_from(&primary).await?;
            m.start_task().await?;
            m.source.run(&["STOP SLAVE", "CHANGE MASTER TO MASTER_DELAY = 9000", "START SLAVE"]).await?;
            primary.run(&["SET timestamp = UNIX_TIMESTAMP() - 7000", ADD_INVOICES]).await?;
            m.wait_for_status_with(TASK, "\"secondsBehindMaster\":\"70").await
        })
        .await
    }

    #[tokio::test]
    async fn filtered_replica_of_the_target_receives_everything() -> Result<()> {
        let mut options = with_replicas(pairs::MARIADB_TO_MARIADB);
        options.target.1.extra.push("replicate-do-db=shop\nbinlog-format=MIXED".to_owned());
        with_migration(options, async |m| {
            m.grant_everything().await?;
            m.source.run(&[ADD_INVOICES]).await?;
            m.task.extra = vec!["objects: [triggers, events]".to_owned()];
            m.target.run(&["CREATE USER owner", "GRANT ALL ON shop.* TO owner"]).await?;
            let replica = m.target.start_replica().await?;
            m.start_task().await?;
            m.source.run(&["ALTER TABLE shop.invoices ADD total INT", ADD_INVOICES]).await?;
            m.switch(&["--allow", "accounts"]).await?;
            m.target.run(&["USE shop", ADD_INVOICES]).await?;
            replica.wait_for_row("SELECT COUNT(total) FROM shop.invoices HAVING COUNT(*) = 9").await?;
            replica.wait_for_row("SHOW TRIGGERS FROM shop").await
        })
        .await
    }

    #[tokio::test]
    async fn idle_side_is_watched_across_a_failover() -> Result<()> {
        with_migration(with_replicas(pairs::MYSQL_80_TO_84), async |m| {
            prepare(m).await?;
            let replica = m.source.start_replica().await?;
            let address = m.put_source_behind_proxy().await?;
            m.start_task().await?;
            m.switch(&["--reverse"]).await?;
            m.source.fail_over_to(&replica).await?;
            let moved_at = Instant::now();
            address.redirect(replica.port());
            m.target.run(&[ADD_INVOICES]).await?;
            replica.wait_for_row("SELECT 1 FROM shop.invoices").await?;
            println!("the task followed the address after {:.1?}", moved_at.elapsed());
            replica.run(&["INSERT INTO shop.ticks VALUES ()"]).await?;
            let status = m.wait_status("a report", |status| !status["foreignWrites"][0].is_null()).await?;
            assert_eq!(status.json["foreignWrites"][0]["tables"][0], "`shop`.`ticks`");
            Ok(())
        })
        .await
    }
}
