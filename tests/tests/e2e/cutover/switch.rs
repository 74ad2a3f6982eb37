//! Switches that succeed: there, back, and to the end.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, Database, Migration, SourceFile, pairs, wait_until};
use mysql_async::prelude::Queryable;

use super::{
    application::{Client, PASSWORD, automation, is_writable, login},
    commands::{CutoverCommands as _, SOURCES, TASK, TIMEOUT, between, strings, with_migration},
};

/// Uses an invoice number that no row keeps, so that replication does not raise the other side's counter.
async fn use_invoice_number(server: &Database) -> Result<u64> {
    let mut conn = server.conn().await?;
    conn.query_drop("BEGIN").await?;
    conn.query_drop("INSERT INTO shop.invoices VALUES ()").await?;
    let id = conn.last_insert_id().unwrap_or_default();
    conn.query_drop("ROLLBACK").await?;
    Ok(id)
}

async fn assert_in_charge(open: &Database, closed: &Database) -> Result<()> {
    ensure!(is_writable(open).await && !is_writable(closed).await);
    ensure!(login(closed, "caller").await.is_err(), "an account that writes through a definer is open");
    login(open, "reader").await?;
    login(closed, "reader").await?;
    ensure!((automation(open).await?, automation(closed).await?) == ((1, 1), (0, 0)));
    ensure!(open.value::<u32>("SELECT n FROM shop.totals").await? > 0);
    Ok(())
}

/// Moves the running application to the target, back, and to the target again.
async fn there_and_back(m: &Migration) -> Result<()> {
    let client = Client::start(&m.source, &m.target);
    let (mut old, mut new) = (&m.source, &m.target);
    for (number, (flag, task)) in
        [("--reverse", "shop_reverse"), ("--back", TASK), ("--reverse", "shop_reverse")]
            .into_iter()
            .enumerate()
    {
        client.wait_for_orders_on(old).await?;
        let mut open_transaction = login(old, "app").await?;
        open_transaction.query_drop("BEGIN; INSERT INTO shop.orders (token) VALUES (-1)").await?;
        let mut invoice = 0;
        let in_the_last_moment = async || use_invoice_number(old).await.map(|id| invoice = id);
        let report =
            m.switch_held_at("before_close", &[flag], in_the_last_moment).await?.expect("switched", true)?;
        let has_position = |server: usize| report.json["servers"][server]["position"]["pos"].is_u64();
        ensure!(has_position(0) && has_position(1) && report.json["pauseMs"].is_u64(), "{:#}", report.json);
        ensure!(open_transaction.query_drop("COMMIT").await.is_err());
        client.wait_for_orders_on(new).await?;
        assert_in_charge(new, old).await?;
        ensure!(use_invoice_number(new).await? == invoice + 1);
        new.run(&[
            &format!("CREATE TABLE shop.t{number} (id INT PRIMARY KEY)"),
            &format!("INSERT INTO shop.t{number} VALUES (1)"),
        ])
        .await?;
        m.wait_task_synced(task).await?;
        (old, new) = (new, old);
    }
    client.stop_and_verify(&m.target).await?;
    m.wait_same_data().await?;

    // Replicated rows and DDL precede this write in the binlog, so they would be reported with it or before it.
    m.source.run(&["INSERT INTO shop.t0 VALUES (2)"]).await?;
    let status = m.wait_status("the foreign write", |status| status["foreignWrites"][0].is_object()).await?;
    ensure!(strings(&status.json["foreignWrites"][0]["tables"]) == ["`shop`.`t0`"], "{:#}", status.json);
    let findings = m.cluster.dmctl(&["doctor"]).await?.stdout;
    ensure!(findings.contains("foreign-write"), "{findings}");

    m.cluster.dmctl(&["diff", "shop_reverse", "--repair", "--yes"]).await?.success()?;
    m.wait_status("the repair to resolve the write", |status| status["foreignWrites"][0].is_null()).await?;

    m.target.run(&["INSERT INTO shop.t1 VALUES (3)"]).await?;
    m.cutover(&["--finish"]).await?.expect("finished", true)?;
    ensure!(m.source.value::<u32>("SELECT MAX(id) FROM shop.t1").await? == 3);
    ensure!(
        automation(&m.source).await? == (1, 0)
            && !is_writable(&m.source).await
            && is_writable(&m.target).await
    );
    for (server, mark) in [(&m.source, None), (&m.target, Some("shop_switched"))] {
        let left: Option<String> = server.value(
            "SELECT GROUP_CONCAT(TABLE_NAME) FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'dm_meta'",
        )
        .await?;
        ensure!(left.as_deref() == mark, "{left:?}");
    }
    // The source of the reverse task is removed.
    let shown = m.cluster.dmctl(&["operate-source", "show"]).await?.success()?;
    ensure!(shown["sources"][0]["source"] == SOURCES[0] && shown["sources"][1].is_null(), "{shown}");
    for name in [m.cluster.names(true), m.cluster.names(false)].concat() {
        let log = m.cluster.member(&name)?.log_text()?;
        ensure!(
            !log.contains(PASSWORD) && !log.contains(m.source.password()),
            "{name} has logged a password"
        );
    }
    Ok(())
}

#[tokio::test]
async fn switched_task_never_runs_again() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        m.source.run(&["CREATE SEQUENCE shop.numbers"]).await?;
        m.target.run(&["SET GLOBAL read_only = ON"]).await?;
        m.start_task().await?;
        let issued: u64 = m.source.value("SELECT NEXTVAL(shop.numbers)").await?;
        m.wait_task_synced(TASK).await?;
        m.target.run(&["ALTER SEQUENCE shop.numbers RESTART"]).await?;
        let report = m.switch(&[]).await?;
        ensure!(
            is_writable(&m.target).await
                && m.target.value::<u64>("SELECT NEXTVAL(shop.numbers)").await? > issued
        );
        // Triggers and events are compared only after the switch.
        m.target.run(&["DROP TRIGGER shop.record"]).await?;
        let diff = m.cluster.dmctl(&["diff", TASK]).await?.json()?;
        ensure!(
            diff["objectDifferences"][0]["name"] == "shop.record" && diff["objectDifferences"][1].is_null(),
            "{diff:#}"
        );
        let audit = m.cluster.dmctl(&["audit"]).await?.stdout;
        ensure!(
            ["cutover shop", "ACCOUNT LOCK", "read_only = ON", "ACCOUNT UNLOCK"]
                .iter()
                .all(|text| audit.contains(text)),
            "{audit}"
        );
        m.source.stop().await?;
        m.source.restart().await?;
        ensure!(!is_writable(&m.source).await, "a restart has opened the source");

        let file = m.cluster.write("again.yaml", &m.task.yaml())?.display().to_string();
        m.assert_rejected(&["resume-task", TASK], 51124).await?;
        // A repair starts only if a row differs.
        m.target.run(&["INSERT INTO shop.ticks VALUES ()"]).await?;
        m.assert_rejected(&["diff", TASK, "--repair", "--yes"], 51124).await?;
        m.assert_rejected(&["cutover", TASK, "--undo"], 51121).await?;
        ensure!(m.try_switch(&["--back"]).await?.code != 0);
        m.cluster.dmctl(&["stop-task", TASK]).await?.success()?;
        m.assert_rejected(&["start-task", "--remove-meta", &file], 51124).await?;

        // Another cluster knows the switch only from the target.
        let other = Cluster::start(1, 1).await?;
        other.create_source(&SourceFile::new(SOURCES[0], &m.source)).await?;
        let unchecked =
            other.write("task.yaml", &format!("{}ignore-checking-items: [all]\n", m.task.yaml()))?;
        other.dmctl(&["start-task", &unchecked.display().to_string()]).await?;
        wait_until(TIMEOUT, "error 51124", async || {
            Ok(other.subtask(TASK, SOURCES[0]).await?.unwrap_or_default().to_string().contains("51124"))
        })
        .await?;
        drop(other);

        m.cutover(&["--finish"]).await?.expect("finished", true)?;
        m.assert_rejected(&["start-task", &file], 51124).await?;
        let reopen = strings(&report.json["servers"][0]["openSql"]);
        ensure!(reopen.iter().all(|statement| report.stderr.contains(statement)), "{}", report.stderr);
        m.source.run(&reopen).await?;
        ensure!(is_writable(&m.source).await && automation(&m.source).await? == (1, 1));
        Ok(())
    })
    .await
}

/// Commits take a second, so the event falls due during the ALTER EVENT that disables it.
#[tokio::test]
async fn event_that_falls_due_while_it_is_disabled_stays_disabled() -> Result<()> {
    with_migration(between(pairs::MYSQL_84_TO_80), async |m| {
        m.grant_everything().await?;
        m.source.run(&["ALTER DEFINER = owner EVENT shop.tick DO DO 0"]).await?;
        m.start_task().await?;
        let slow_commits =
            async || m.source.run(&["SET GLOBAL binlog_group_commit_sync_delay = 1000000"]).await;
        m.switch_held_at("before_close", &[], slow_commits).await?.expect("switched", true)?;
        ensure!((automation(&m.source).await?, automation(&m.target).await?) == ((1, 0), (1, 1)));
        Ok(())
    })
    .await
}

mod smoke {
    use super::*;

    /// The accounts have the privileges of the master user of Amazon RDS, which kills sessions through a procedure.
    #[tokio::test]
    async fn managed_mysql_80_to_84_there_and_back_without_super() -> Result<()> {
        let privileges = "SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, RELOAD, PROCESS, REFERENCES, INDEX, ALTER, SHOW DATABASES, \
            CREATE TEMPORARY TABLES, LOCK TABLES, EXECUTE, REPLICATION SLAVE, REPLICATION CLIENT, CREATE VIEW, SHOW VIEW, \
            CREATE ROUTINE, ALTER ROUTINE, CREATE USER, EVENT, TRIGGER";
        with_migration(between(pairs::MYSQL_80_TO_84), async |m| {
            for (server, user, definers) in
                [(&m.source, "dm_source", "SET_USER_ID"), (&m.target, "dm_target", "SET_ANY_DEFINER")]
            {
                let grant = format!("GRANT {privileges}, {definers} ON *.* TO {user} WITH GRANT OPTION");
                server.run(&[&grant, "CREATE PROCEDURE mysql.rds_kill(thread BIGINT) KILL thread"]).await?;
            }
            m.start_task().await?;
            there_and_back(m).await?;
            ensure!(m.source.value::<u8>("SELECT @@read_only").await? == 0);
            Ok(())
        })
        .await
    }
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn mysql_57_to_80_there_and_back_without_gtids() -> Result<()> {
        let mut options = between(pairs::MYSQL_57_TO_80);
        (options.source.1.gtid, options.target.1.gtid) = (false, false);
        with_migration(options, async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            there_and_back(m).await?;
            ensure!(m.source.value::<(u8, u8)>("SELECT @@super_read_only, @@sync_binlog").await? == (1, 0));
            Ok(())
        })
        .await
    }

    #[tokio::test]
    async fn mariadb_there_and_back_with_relay_log_and_validation() -> Result<()> {
        with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            m.cluster.dmctl(&["start-relay", "-s", SOURCES[0]]).await?.success()?;
            m.cluster.dmctl(&["validation", "start", TASK]).await?.success()?;
            there_and_back(m).await
        })
        .await
    }
}
