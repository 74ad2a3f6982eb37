//! No account gains rights through a switch, each event runs once, and a refused statement does not keep an undo from ending.
use anyhow::{Result, ensure};
use dm_tests::{Database, pairs};

use super::{
    application::{PASSWORD, automation, is_writable, login},
    commands::{CutoverCommands as _, between, with_migration},
};

async fn add_account(server: &Database, account: &str, options: &str, database: &str) -> Result<()> {
    server
        .run(&[
            &format!("CREATE USER {account} IDENTIFIED BY '{PASSWORD}' {options}"),
            &format!("GRANT INSERT ON {database}.* TO {account}"),
        ])
        .await
}

#[tokio::test]
async fn no_account_gains_access() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        for user in ["leaver", "namesake", "etl"] {
            add_account(&m.source, user, "", "shop").await?;
        }
        m.source.run(&["CREATE USER etl@'127.0.0.1' ACCOUNT LOCK"]).await?;
        add_account(&m.target, "namesake", "ACCOUNT LOCK", "payroll").await?;
        m.start_task().await?;
        m.try_switch(&["--reverse"]).await?.assert_check("accounts", "blocker", "namesake")?;
        m.switch(&["--reverse", "--allow", "accounts"])
            .await?
            .assert_check("accounts", "warning", "namesake")?;
        login(&m.target, "leaver").await?;
        ensure!(login(&m.target, "namesake").await.is_err() && login(&m.target, "etl").await.is_err());

        m.target.run(&["DROP USER leaver"]).await?;
        m.wait_task_synced("shop_reverse").await?;
        m.switch(&["--back"]).await?;
        ensure!(login(&m.source, "leaver").await.is_err() && is_writable(&m.source).await);
        login(&m.source, "namesake").await?;
        Ok(())
    })
    .await
}

#[tokio::test]
async fn undo_ends_although_the_server_refuses_to_lock_an_account() -> Result<()> {
    with_migration(between((pairs::MYSQL_80_TO_84.0, pairs::MYSQL_80_TO_84.0)), async |m| {
        m.grant_everything().await?;
        m.source.run(&["REVOKE SYSTEM_USER ON *.* FROM dm_source"]).await?;
        m.start_task().await?;
        // The first refusal comes before the pause, and the second after the events were disabled.
        for (point, has_paused) in [("prepared", false), ("before_close", true)] {
            let protects = async || m.source.run(&["GRANT SYSTEM_USER ON *.* TO app"]).await;
            let report = m.switch_held_at(point, &[], protects).await?.expect_undone("1227")?;
            assert_eq!(report.json["pauseMs"].is_number(), has_paused);
            ensure!(is_writable(&m.source).await && automation(&m.source).await? == (1, 1));
            m.source.run(&["REVOKE SYSTEM_USER ON *.* FROM app"]).await?;
        }

        m.source
            .run(&[
                "CREATE PROCEDURE mysql.rds_kill(id BIGINT) KILL id",
                "REVOKE SUPER, CONNECTION_ADMIN, EXECUTE ON *.* FROM dm_source",
            ])
            .await?;
        m.dry_run(&[]).await?.assert_check("privileges", "blocker", "close connections")?;
        m.source.run(&["GRANT EXECUTE ON *.* TO dm_source"]).await?;
        m.switch(&[]).await.map(drop)
    })
    .await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn event_runs_once_or_is_reported() -> Result<()> {
        with_migration(between(pairs::MYSQL_57_TO_80), async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            for (name, schedule) in [
                ("dropped", "AT NOW() + INTERVAL 15 SECOND"),
                ("kept", "AT NOW() + INTERVAL 15 SECOND ON COMPLETION PRESERVE"),
                ("daily", "EVERY 1 DAY STARTS NOW() + INTERVAL 25 SECOND"),
            ] {
                m.source.run(&[&format!("CREATE DEFINER = owner EVENT shop.{name} ON SCHEDULE {schedule} DO INSERT INTO shop.invoices VALUES ()")]).await?;
            }
            let before_pause = m.hold_at("cutover_new_side_closed").await?;
            let one_time_events_run = async {
                before_pause.wait().await?;
                m.source.wait_for_row("SELECT 1 FROM shop.invoices HAVING COUNT(*) = 2").await?;
                before_pause.release()
            };
            let is_due = "SELECT 1 FROM information_schema.EVENTS WHERE EVENT_NAME = 'daily' AND STARTS < NOW()";
            let switch = m.switch_held_at("closed", &[], async || m.source.wait_for_row(is_due).await);
            let report = tokio::try_join!(switch, one_time_events_run)?.0.expect("switched", true)?;
            report.assert_check("objects", "warning", "`daily` falls due")?;
            ensure!(report.json["timeline"].to_string().contains("skipped: `shop`.`daily`"), "{:#}", report.json);
            m.target.run(&["DELETE FROM shop.ticks"]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.ticks HAVING COUNT(*) > 1").await?;
            assert_eq!(m.target.value::<u32>( "SELECT COUNT(*) FROM shop.invoices").await?, 2);
            Ok(())
        }).await
    }
}
