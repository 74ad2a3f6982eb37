//! What the reverse task and `--back` must leave intact, and the way back from a lost target.
use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Server, pairs};
use mysql_async::prelude::Queryable as _;

use super::{
    application::{PASSWORD, automation, is_writable, login},
    commands::{CutoverCommands as _, between, with_migration},
};
use crate::migrate::user::{run_in_client, sql_below};

const REVERSE: &str = "shop_reverse";

#[tokio::test]
async fn reverse_task_keeps_columns_routines_and_grants() -> Result<()> {
    with_migration(between(pairs::MYSQL_57_TO_80), async |m| {
        m.grant_everything().await?;
        let old_syntax = "CREATE DEFINER = owner TRIGGER shop.legacy BEFORE INSERT ON shop.invoices FOR EACH ROW SET @p = PASSWORD('')";
        m.source.run(&["CREATE TABLE shop.p (id INT PRIMARY KEY, x INT, y INT)", old_syntax]).await?;
        m.target.run(&["CREATE DATABASE shop CHARACTER SET utf8mb4", "CREATE TABLE shop.p (id INT PRIMARY KEY, y INT, x INT)", "CREATE TABLE shop.extra (id SERIAL)"]).await?;
        m.start_task().await?;
        let changes = ["INSERT INTO shop.p SET id = 1, x = 10, y = 20", "ALTER TABLE shop.p ADD z INT"];
        let report = m.switch_held_at("reverse_prepared", &["--reverse", "--allow", "objects"], async || m.target.run(&changes).await).await?;
        report.expect("switched", true)?;
        m.source.wait_for_row("SELECT z FROM shop.p").await?;
        assert_eq!(m.source.value::<(u32, u32)>( "SELECT x, y FROM shop.p").await?, (10, 20));

        // While the task is paused, it cannot see the moment at which the routine is missing.
        let replace = async |body: &str| {
            m.command(&["pause-task", REVERSE]).await?;
            let create = format!("CREATE DEFINER = owner PROCEDURE shop.place(t INT) {body}");
            m.target.run(&["DROP PROCEDURE shop.place", &create, "GRANT EXECUTE ON PROCEDURE shop.place TO caller"]).await?;
            m.command(&["resume-task", REVERSE]).await
        };
        replace("INSERT INTO orders (token) VALUES (-t)").await?;
        m.source.wait_for_row("SELECT 1 FROM mysql.proc WHERE name = 'place' AND body LIKE '%-t%'").await?;
        m.target.run(&["CREATE DEFINER = owner VIEW shop.ranked AS SELECT RANK() OVER () r FROM shop.orders"]).await?;
        m.wait_for_status_with(REVERSE, "ranked").await?;
        let report = m.dry_run(&["--back"]).await?;
        report.assert_check("objects", "warning", &format!(":{} rejects view", m.source.port()))?;
        report.assert_check("reverse", "warning", "`shop`.`extra`")?;
        ensure!(report.code == 0, "{:#}", report.json);

        replace("WITH c AS (SELECT 1) SELECT * FROM c").await?;
        m.wait_for_status_with(REVERSE, "rejects procedure").await?;
        m.dry_run(&["--back"]).await?.assert_check("objects", "blocker", "place")?;
        m.switch(&["--back", "--allow", "objects"]).await?;
        m.cutover(&["--finish"]).await?.expect("finished", true)?;
        assert_eq!(automation(&m.source).await?, (2, 1));
        login(&m.source, "caller").await?.query_drop("CALL shop.place(5)").await?;
        assert_eq!(m.source.value::<i32>( "SELECT token FROM shop.history").await?, -5);
        Ok(())
    }).await
}

#[tokio::test]
async fn forced_switch_back_needs_no_target_and_closes_it_when_it_returns() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        m.start_task().await?;
        m.switch(&["--reverse"]).await?;
        m.target.run(&["SET GLOBAL event_scheduler = OFF", "INSERT INTO shop.orders VALUES (1, 1)"]).await?;
        m.wait_same_data().await?;
        m.try_switch(&["--back", "--force"]).await?.assert_check("servers", "blocker", "responds")?;
        m.command(&["pause-task", REVERSE]).await?;
        let applied: String = m.target.value("SELECT @@gtid_binlog_pos").await?;
        m.target.run(&["INSERT INTO shop.invoices VALUES ()", "FLUSH LOGS"]).await?;
        m.target.kill9()?;

        m.switch(&["--back", "--force"]).await?.assert_check("reverse", "warning", &applied)?;
        ensure!(is_writable(&m.source).await && automation(&m.source).await? == (1, 1));
        m.target.restart().await?;
        let status =
            m.wait_status("the stranded write", |status| !status["foreignWrites"][0].is_null()).await?;
        assert_eq!(status.json["foreignWrites"][0]["tables"][0], "`shop`.`invoices`");
        ensure!(!is_writable(&m.target).await && automation(&m.target).await? == (1, 0));
        assert_eq!(m.source.value::<u32>("SELECT COUNT(*) FROM shop.invoices").await?, 0);
        m.cutover(&["--finish", "--allow", "foreign-writes"]).await?.expect("finished", true).map(drop)
    })
    .await
}

#[tokio::test]
async fn forced_finish_prints_all_the_sql_that_reopens_the_source() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        let stamp = "CREATE DEFINER = owner TRIGGER shop.stamp AFTER INSERT ON shop.orders FOR EACH ROW BEGIN\n\
                     \t-- a comment\n\tDO 1;\n\tINSERT INTO invoices VALUES (LENGTH('é;;') + NEW.token);\nEND";
        m.source.run(&["SET NAMES utf8mb4", stamp]).await?;
        m.start_task().await?;
        m.switch(&["--reverse"]).await?;
        m.target.run(&[&format!("CREATE USER late IDENTIFIED BY '{PASSWORD}'"), "GRANT INSERT ON shop.* TO late"]).await?;
        m.source.wait_for_row("SELECT 1 FROM mysql.db WHERE User = 'late'").await?;
        m.target.kill9()?;

        let output = m.cluster.dmctl(&["cutover", "shop", "--finish", "--force", "--output", "table"]).await?;
        run_in_client(&m.source, &[], sql_below(&output.stdout, "reopens").as_bytes()).await?;
        assert_eq!(automation(&m.source).await?, (2, 1), "{}", output.stdout);
        for (user, token) in [("app", 10), ("late", 20)] {
            login(&m.source, user).await?.query_drop(format!("INSERT INTO shop.orders (token) VALUES ({token})")).await?;
        }
        assert_eq!(m.source.rows("SELECT token FROM shop.history").await?, ["'10'", "'20'"]);
        assert_eq!(m.source.rows("SELECT id FROM shop.invoices").await?, ["'14'", "'24'"]);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn forced_finish_prints_a_query_for_a_trigger_that_a_terminal_would_alter() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        let with_tab = "CREATE DEFINER = owner TRIGGER shop.tab AFTER INSERT ON shop.orders FOR EACH ROW \
                        INSERT INTO invoices VALUES (ASCII('\t'))";
        m.source.run(&[with_tab]).await?;
        m.start_task().await?;
        m.switch(&["--reverse"]).await?;

        let output =
            m.cluster.dmctl(&["cutover", "shop", "--finish", "--force", "--output", "table"]).await?;
        let query = sql_below(&output.stdout, "had triggers");
        let script =
            run_in_client(&m.source, &[], query.as_bytes()).await? + &sql_below(&output.stdout, "reopens");
        run_in_client(&m.source, &[], script.as_bytes()).await?;
        login(&m.source, "app").await?.query_drop("INSERT INTO shop.orders (token) VALUES (1)").await?;
        assert_eq!(m.source.rows("SELECT id FROM shop.invoices").await?, ["'9'"]);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn switch_back_warns_only_about_tables_that_no_diff_has_verified() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        m.start_task().await?;
        m.switch(&["--reverse"]).await?;
        m.dry_run(&["--back"]).await?.assert_check(
            "diff",
            "warning",
            "4 tables that no diff has verified",
        )?;
        m.switch(&["--back"]).await?;
        m.wait_task_synced("shop").await?;
        m.command(&["diff", "shop"]).await?;

        m.switch(&["--reverse"]).await?;
        m.dry_run(&["--back"]).await?.assert_check("diff", "passed", "last seen equal")?;
        m.target.run(&["CREATE TABLE shop.fresh (id INT PRIMARY KEY)"]).await?;
        m.wait_for_status_with(REVERSE, "shop.fresh").await?;
        m.dry_run(&["--back"]).await?.assert_check("diff", "warning", "1 table that no diff has verified")
    })
    .await
}

#[tokio::test]
async fn trigger_keeps_its_column_list_on_both_sides() -> Result<()> {
    with_migration(between((Server::MariaDb118, Server::MariaDb118)), async |m| {
        m.grant_everything().await?;
        m.source
            .run(&[
                "USE shop",
                "GRANT UPDATE ON shop.* TO owner",
                "CREATE TABLE items (id INT PRIMARY KEY, price INT, stock INT, log TEXT)",
                "INSERT INTO items VALUES (1, 1, 1, '')",
                "create definer = owner trigger z before update of price on items for each row set new.log = concat(new.log, 'p')",
                "CREATE DEFINER = owner TRIGGER a BEFORE UPDATE ON items FOR EACH ROW SET NEW.log = CONCAT(NEW.log, '.')",
            ])
            .await?;
        let assert_triggers = async |server: &Database| {
            server.run(&["UPDATE shop.items SET log = ''", "UPDATE shop.items SET stock = 2", "UPDATE shop.items SET price = 2"]).await?;
            assert_eq!(server.value::<String>("SELECT log FROM shop.items").await?, "..p.");
            anyhow::Ok(())
        };
        m.start_task().await?;

        m.switch(&["--reverse"]).await?;
        assert_triggers(&m.target).await?;
        m.switch(&["--back"]).await?;
        assert_triggers(&m.source).await?;

        // A forced switch restores the saved triggers instead.
        m.switch(&["--reverse"]).await?;
        m.target.kill9()?;
        m.switch(&["--back", "--force"]).await?;
        assert_triggers(&m.source).await
    })
    .await
}

#[tokio::test]
async fn another_server_at_the_old_address_gets_no_barrier() -> Result<()> {
    with_migration(between(pairs::MARIADB_TO_MARIADB), async |m| {
        m.grant_everything().await?;
        let address = m.put_source_behind_proxy().await?;
        m.start_task().await?;
        m.switch(&["--stop-writes", "databases"]).await?;

        let other = Database::start(Server::MariaDb, DatabaseOptions::default()).await?;
        other
            .run(&[
                "GRANT ALL ON *.* TO dm_source",
                "CREATE DATABASE shop",
                "CREATE TABLE shop.guests (id SERIAL)",
                "SET GLOBAL log_output = 'TABLE', general_log = ON",
            ])
            .await?;
        address.redirect(other.port());
        address.reset_connections();
        other.wait_for_row("SELECT 1 FROM mysql.general_log WHERE argument RLIKE 'shop_[b]arrier'").await?;

        // The coordinator reports this write only after it has decided about the triggers.
        other.run(&["INSERT INTO shop.guests VALUES ()"]).await?;
        m.wait_status("the write", |status| status["foreignWrites"].to_string().contains("guests")).await?;
        assert_eq!(automation(&other).await?, (0, 0));
        Ok(())
    })
    .await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn target_that_dies_at_the_point_of_no_return_can_be_abandoned() -> Result<()> {
        with_migration(between(pairs::MYSQL_80_TO_84), async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            let hold = m.switch_up_to("before_open", &[]).await?;
            m.target.kill9()?;
            hold.release()?;
            m.switch(&["--back", "--force"]).await?;
            ensure!(is_writable(&m.source).await && automation(&m.source).await? == (1, 1));
            m.cutover(&["--finish"]).await?.expect("finished", true).map(drop)
        })
        .await
    }

    #[tokio::test]
    async fn index_that_only_the_target_has_does_not_block_the_way_back() -> Result<()> {
        with_migration(between(pairs::MYSQL_57_TO_80), async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            m.switch(&["--reverse"]).await?;
            m.target.run(&["CREATE UNIQUE INDEX doubled ON shop.orders ((token * 2))"]).await?;
            m.wait_for_status_with(REVERSE, "\"stage\":\"Paused\"").await?;
            m.command(&["binlog", "skip", REVERSE]).await?;
            m.wait_task_synced(REVERSE).await?;
            m.cluster.dmctl(&["diff", REVERSE]).await?;
            m.switch(&["--back"]).await.map(drop)
        })
        .await
    }
}
