//! Switches on servers that have other applications.
use anyhow::{Result, ensure};
use dm_tests::{Database, Pair, pairs, wait_until};
use mysql_async::{Conn, Error, prelude::Queryable as _};

use super::{
    application::{Client, PASSWORD, automation, is_writable, login},
    commands::{CutoverCommands as _, TIMEOUT, between, with_migration},
};

const ADD_INVOICE: &str = "INSERT INTO shop.invoices VALUES ()";
const ADD_VISIT: &str = "INSERT INTO crm.visits VALUES ()";

/// Adds the database `crm`, and accounts with these privileges.
async fn add_bystanders(server: &Database, grants: &[(&str, &str)]) -> Result<()> {
    server.run(&["CREATE DATABASE crm", "CREATE TABLE crm.visits (id SERIAL)"]).await?;
    for (user, grant) in grants {
        server
            .run(&[
                &format!("CREATE USER IF NOT EXISTS {user} IDENTIFIED BY '{PASSWORD}'"),
                &format!("GRANT {grant} TO {user}"),
            ])
            .await?;
    }
    Ok(())
}

async fn assert_barred(conn: &mut Conn, write: &str) -> Result<()> {
    let outcome = conn.query_drop(write).await;
    ensure!(matches!(&outcome, Err(Error::Server(error)) if error.code == 1290), "{write}: {outcome:?}");
    Ok(())
}

async fn close_only_the_migrated_tables(pair: Pair) -> Result<()> {
    let mut options = between(pair);
    options.source.1.extra.push("performance-schema=ON".to_owned());
    with_migration(options, async |m| {
        m.grant_everything().await?;
        let accounts = [
            ("two", "ALL ON crm.*"),
            ("two", "ALL ON shop.*"),
            ("crm", "ALL ON crm.*"),
            ("repl", "SUPER ON *.*"),
            ("gone", "INSERT ON *.*"),
        ];
        add_bystanders(&m.source, &accounts).await?;
        add_bystanders(&m.target, &[("production", "SELECT, INSERT ON *.*")]).await?;
        m.source
            .run(&[
                &format!("CREATE PROCEDURE crm.bill() {ADD_INVOICE}"),
                &format!(
                    "CREATE EVENT crm.job ON SCHEDULE EVERY 1 SECOND DO BEGIN {ADD_VISIT}; CALL bill(); END"
                ),
                "CREATE PROCEDURE crm.report() DO GET_LOCK('report', 1000)",
                ADD_INVOICE,
            ])
            .await?;
        let mut dropped = login(&m.source, "gone").await?;
        m.source.run(&["DROP USER gone"]).await?;
        m.start_task().await?;
        let client = Client::start(&m.source, &m.target);
        let mut two = login(&m.source, "two").await?;
        let mut production = login(&m.target, "production").await?;
        let mut analyst = login(&m.source, "crm").await?;
        two.query_drop("DO GET_LOCK('report', 0)").await?;
        let report = tokio::spawn(async move { analyst.query_drop("CALL crm.report()").await });

        // An undo must not wait for a transaction that the barrier has rejected.
        let undoes = async || {
            two.query_drop("BEGIN").await?;
            assert_barred(&mut two, ADD_INVOICE).await?;
            let reopened = async {
                client.wait_for_orders_on(&m.source).await?;
                Ok(two.query_drop("ROLLBACK").await?)
            };
            tokio::try_join!(m.cutover(&["--undo"]), reopened).map(drop)
        };
        m.switch_held_at("closed", &[], undoes).await?.expect("undone", false)?;
        assert_eq!(automation(&m.source).await?, (1, 1));

        let mut idle_writer = login(&m.source, "two").await?;
        let writes = async || Ok(idle_writer.query_drop(format!("BEGIN; {ADD_INVOICE}")).await?);
        m.switch_held_at("before_close", &["--reverse"], writes).await?.expect("switched", true)?;
        ensure!(idle_writer.query_drop("COMMIT").await.is_err());
        let mut url_account = Conn::new(m.source.opts_for("dm_source", m.source.password())).await?;
        assert_barred(&mut dropped, ADD_INVOICE).await?;
        for write in
            [ADD_INVOICE, "UPDATE shop.invoices SET id = -id", "DELETE FROM shop.invoices", "CALL crm.bill()"]
        {
            assert_barred(&mut url_account, write).await?;
            assert_barred(&mut two, write).await?;
        }
        two.query_drop(format!(
            "SELECT * FROM shop.orders; DO RELEASE_LOCK('report'); {ADD_VISIT}; DELETE FROM crm.visits"
        ))
        .await?;
        report.await??;
        m.source.wait_for_row("SELECT 1 FROM crm.visits").await?;
        for user in ["two", "crm", "repl"] {
            login(&m.source, user).await?;
        }

        m.target
            .run(&["CREATE TABLE shop.later (id INT PRIMARY KEY)", "INSERT INTO shop.later VALUES (1)"])
            .await?;
        let unchanged = "UPDATE shop.later SET id = id";
        let is_barred = async || assert_barred(&mut m.source.conn().await?, unchanged).await.map(|()| true);
        wait_until(TIMEOUT, "the new table to be closed", is_barred).await?;
        client.wait_for_orders_on(&m.target).await?;
        m.wait_task_synced("shop_reverse").await?;
        m.switch(&["--back"]).await?.assert_check("errors", "passed", "")?;
        two.query_drop(ADD_INVOICE).await?;
        client.stop_and_verify(&m.source).await?;
        m.wait_same_data().await?;
        m.cutover(&["--finish"]).await?.expect("finished", true)?;
        assert_eq!(automation(&m.source).await?, (1, 1));
        assert_barred(&mut production, ADD_INVOICE).await?;
        ensure!(
            login(&m.source, "production").await.is_err(),
            "an account of the target has gained the source"
        );
        Ok(login(&m.target, "production").await?.query_drop(ADD_VISIT).await?)
    })
    .await
}

#[tokio::test]
async fn barrier_closes_only_the_migrated_tables() -> Result<()> {
    close_only_the_migrated_tables(pairs::MYSQL_57_TO_80).await
}

#[tokio::test]
async fn without_the_privileges_for_a_barrier_no_bystander_is_locked() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        add_bystanders(&m.source, &[("app", "ALL ON crm.*"), ("crm", "ALL ON crm.*")]).await?;
        m.source.run(&["DROP TRIGGER shop.record", "GRANT SELECT ON mysql.* TO dm_source"]).await?;
        // The privileges of a role would not apply to the barrier's triggers.
        m.source
            .run(&[
                "CREATE ROLE mover",
                "GRANT ALL ON shop.* TO mover",
                "GRANT ALL ON dm_meta.* TO mover",
                "GRANT mover TO dm_source",
                "SET DEFAULT ROLE mover FOR dm_source",
            ])
            .await?;
        m.task.extra.clear();
        m.start_task().await?;
        m.try_switch(&[]).await?.assert_check("accounts", "blocker", "app@% (also uses `crm`")?;
        m.dry_run(&["--allow", "open-writers"]).await?.assert_check(
            "accounts",
            "warning",
            "can still write",
        )?;
        ensure!(is_writable(&m.source).await);
        m.grant_as_advised(&[]).await?;
        m.switch(&[]).await?;
        assert_barred(&mut login(&m.source, "app").await?, ADD_INVOICE).await?;
        Ok(login(&m.source, "crm").await?.query_drop(ADD_VISIT).await?)
    })
    .await
}

mod extended {
    use super::*;
    use crate::cutover::commands::strings;

    #[tokio::test]
    async fn barrier_closes_only_the_migrated_tables_of_mariadb() -> Result<()> {
        close_only_the_migrated_tables(pairs::MARIADB_TO_MARIADB).await
    }

    #[tokio::test]
    async fn barrier_closes_only_the_migrated_tables_of_mysql_8() -> Result<()> {
        close_only_the_migrated_tables(pairs::MYSQL_80_TO_84).await
    }

    #[tokio::test]
    async fn barrier_alone_locks_no_account_and_opens_by_hand() -> Result<()> {
        with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            let mut session = login(&m.source, "app").await?;
            let report = m.switch(&["--stop-writes", "databases"]).await?;
            assert_barred(&mut session, ADD_INVOICE).await?;
            ensure!(is_writable(&m.target).await && !m.source.value::<bool>("SELECT @@read_only").await?);
            m.source.run(&strings(&report.json["servers"][0]["openSql"])).await?;
            Ok(session.query_drop(ADD_INVOICE).await?)
        })
        .await
    }
}
