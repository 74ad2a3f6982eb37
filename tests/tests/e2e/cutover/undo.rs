//! Switches that fail before the point of no return, and one whose coordinator is lost after it.

use anyhow::{Result, ensure};
use dm_tests::{Migration, pairs, wait_until};
use mysql_async::prelude::Queryable;

use super::commands::{TASK, TIMEOUT, between, with_migration};
use super::{
    application::{Client, automation, is_writable, login},
    commands::CutoverCommands as _,
};

async fn assert_undone(m: &Migration) -> Result<()> {
    m.wait_status("the undo", |status| status["stage"] == "undone").await?;
    ensure!(is_writable(&m.source).await && !is_writable(&m.target).await);
    ensure!((automation(&m.source).await?, automation(&m.target).await?) == ((1, 1), (0, 0)));
    m.wait_task_synced(TASK).await?;
    m.dry_run(&[]).await?.assert_check("errors", "passed", "")
}

#[tokio::test]
async fn each_failure_reopens_the_source() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        m.source.run(&["CREATE USER retired ACCOUNT LOCK", "GRANT INSERT ON shop.* TO retired"]).await?;
        m.start_task().await?;
        let client = Client::start(&m.source, &m.target);

        let administrator_writes = async || m.source.run(&["INSERT INTO shop.invoices VALUES ()"]).await;
        m.switch_held_at("drained", &[], administrator_writes).await?.expect_undone("`shop`.`invoices`")?;
        assert_undone(m).await?;

        let new_writer = async || m.source.run(&["GRANT INSERT ON shop.* TO reader"]).await;
        m.switch_held_at("before_close", &[], new_writer).await?.expect_undone("GRANT ran")?;
        assert_undone(m).await?;

        let operator_undoes = async || m.cutover(&["--undo"]).await?.expect("undone", true).map(drop);
        m.switch_held_at("sealed", &[], operator_undoes).await?.expect("undone", false)?;
        assert_undone(m).await?;

        let mut manager = login(&m.source, "app").await?;
        let prepares = async || Ok(manager.query_drop("XA START 'x1'; INSERT INTO shop.invoices VALUES (); XA END 'x1'; XA PREPARE 'x1'").await?);
        m.switch_held_at("before_close", &[], prepares).await?.expect_undone("prepared XA transactions: x1")?;
        m.dry_run(&[]).await?.assert_check("servers", "blocker", "x1")?;
        login(&m.source, "app").await?.query_drop("XA COMMIT 'x1'").await?;
        assert_undone(m).await?;

        // Without the master and the target, and without dmctl, the timeout still reopens the source.
        let (master, hold) = (m.cluster.leader().await?, m.switch_up_to("closed", &["--timeout", "6s"]).await?);
        m.cluster.freeze(&master)?;
        m.target.freeze()?;
        hold.release()?;
        wait_until(TIMEOUT, "the source to reopen", async || Ok(is_writable(&m.source).await)).await?;
        m.target.thaw()?;
        m.cluster.thaw(&master)?;
        assert_undone(m).await?;

        let locked = "SELECT JSON_VALUE(Priv, '$.account_locked') IN ('1', 'true') FROM mysql.global_priv WHERE User = 'retired'";
        ensure!(m.source.value::<bool>( locked).await?, "an undo has unlocked an account that the switch had not locked");
        m.switch(&[]).await?;
        ensure!(m.target.value::<bool>( locked).await?);
        client.wait_for_orders_on(&m.target).await?;
        client.stop_and_verify(&m.target).await
    })
    .await
}

#[tokio::test]
async fn successor_undoes_before_the_point_of_no_return_and_completes_after_it() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_80), async |m| {
        m.grant_everything().await?;
        m.start_task().await?;
        let client = Client::start(&m.source, &m.target);
        let hold = m.switch_up_to("sealed", &["--reverse"]).await?;
        m.cluster.kill9(&hold.worker)?;
        hold.release()?;
        assert_undone(m).await?;
        m.cluster.restart(&hold.worker)?;
        m.cluster.wait_ready().await?;

        let hold = m.switch_up_to("before_open", &["--reverse"]).await?;
        m.cluster.kill9(&hold.worker)?;
        m.wait_status("the switch", |status| status["stage"] == "switched").await?;
        client.wait_for_orders_on(&m.target).await?;
        m.wait_task_synced("shop_reverse").await?;

        // An undone switch back leaves the target in charge, and the reverse task running.
        let operator_undoes = async || m.cutover(&["--undo"]).await.map(drop);
        let report =
            m.switch_held_at("sealed", &["--back"], operator_undoes).await?.expect("undone", false)?;
        ensure!(
            report.json["inCharge"] == "target"
                && !is_writable(&m.source).await
                && automation(&m.source).await? == (0, 0)
        );
        client.wait_for_orders_on(&m.target).await?;
        client.stop_and_verify(&m.target).await?;
        m.wait_same_data().await?;
        m.cutover(&["--finish"]).await?.expect("finished", true)?;
        ensure!(automation(&m.source).await? == (1, 0));
        Ok(())
    })
    .await
}

/// While a procedure runs, the process list shows its definer, who here is an administrator and ignores `read_only`.
#[tokio::test]
async fn running_procedure_of_an_administrator_is_stopped() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        let procedure = "CREATE PROCEDURE shop.late() BEGIN DO GET_LOCK('late', 1000); INSERT INTO shop.invoices VALUES (); END";
        m.source.run(&[procedure, "GRANT EXECUTE ON PROCEDURE shop.late TO caller"]).await?;
        m.start_task().await?;
        let (mut administrator, mut caller) = (m.source.conn().await?, login(&m.source, "caller").await?);
        administrator.query_drop("DO GET_LOCK('late', 0)").await?;
        let call = tokio::spawn(async move { caller.query_drop("CALL shop.late()").await });
        let waiting = "SELECT COUNT(*) > 0 FROM information_schema.PROCESSLIST WHERE STATE = 'User lock' AND DB = 'shop'";
        wait_until(TIMEOUT, "the call", || m.source.value( waiting)).await?;
        m.switch(&[]).await?;
        administrator.query_drop("DO RELEASE_LOCK('late')").await?;
        ensure!(call.await?.is_err() && m.source.value::<u32>( "SELECT COUNT(*) FROM shop.invoices").await? == 0);
        Ok(())
    })
    .await
}
