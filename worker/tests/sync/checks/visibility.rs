//! Accounts that cannot see every object, and sources that do not log every change.
use anyhow::{Context, Result};
use dm_proto::{
    pb::Severity,
    worker::{MetaStage, OperatorKind, StopPoint},
};
use dm_tests::{
    Database, DatabaseOptions,
    Server::{self, MariaDb, MySql57, MySql80, MySql84},
    wait_until,
};

use crate::{
    checks::target_automation::{
        assert_item, assert_passes, doctor, simulate_upgrade, stop_error, stops_without_synced,
        wait_for_finding, wait_for_synced,
    },
    harness::fixture::{CATCH_UP_TIMEOUT, WorkerFixture, run_pre_check},
    repair::operators::{binlog_operator, set_operator, wait_for_operator_consumed},
};

const ITEM: &str = "catalog_visibility";
const SHOP: [&str; 3] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.a (id INT PRIMARY KEY, v INT)",
    "CREATE TABLE shop.b (id INT PRIMARY KEY, v INT)",
];
const REPLICATION: &str = "RELOAD, REPLICATION SLAVE, REPLICATION CLIENT";
/// The target privileges that earlier releases documented.
const RELEASED_TARGET_PRIVILEGES: &str = "SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER, DROP, INDEX";

fn set_block_allow_list(fixture: &mut WorkerFixture, list: &str) {
    fixture.set_rules("    block-allow-list: b\n", &format!("block-allow-list:\n  b: {{{list}}}\n"));
}

async fn run_unlogged(server: &Database, statements: &[&str]) -> Result<()> {
    server.run(&[&["SET sql_log_bin = 0"], statements].concat()).await
}

/// Lets the task read the source with a new account.
async fn read_as(fixture: &mut WorkerFixture, user: &'static str, grants: &[&str]) -> Result<()> {
    fixture.source.create_user(user, fixture.source.password(), REPLICATION).await?;
    fixture.source_user = user;
    run_unlogged(&fixture.source, grants).await
}

/// Executes the GRANT statement that a message advises.
async fn follow_advice(server: &Database, advice: &str) -> Result<()> {
    run_unlogged(server, &[advice.split('"').nth(1).context("no statement in the advice")?]).await
}

async fn shop_fixture(source: Server, target: Server) -> Result<WorkerFixture> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture.load_first();
    set_block_allow_list(&mut fixture, "do-dbs: [shop]");
    fixture.source.run(&SHOP).await?;
    Ok(fixture)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_is_readable_only_in_part_fails_the_pre_check() -> Result<()> {
    for server in [MariaDb, MySql57, MySql80] {
        let mut fixture = shop_fixture(server, MariaDb).await?;
        for (user, grants) in [
            ("nothing", &[][..]),
            ("one_table", &["GRANT SELECT ON shop.a TO one_table"]),
            (
                "some_columns",
                &["GRANT SELECT ON shop.a TO some_columns", "GRANT SELECT (id) ON shop.b TO some_columns"],
            ),
            // The server uses only the most specific database grant.
            ("shadowed", &["GRANT SELECT ON `sh%`.* TO shadowed", "GRANT LOCK TABLES ON shop.* TO shadowed"]),
        ] {
            read_as(&mut fixture, user, grants).await?;
            let item = assert_item(&fixture, ITEM, "failure", &["`shop`", user]).await?;
            assert_eq!(item.error.context("no error")?.code, 51104);
            follow_advice(&fixture.source, &item.instruction).await?;
            assert_passes(&fixture, ITEM).await?;
        }
        read_as(&mut fixture, "wild", &["GRANT SELECT ON `s_o%`.* TO wild"]).await?;
        assert_passes(&fixture, ITEM).await?;
        set_block_allow_list(&mut fixture, "do-dbs: ['~op$']");
        assert_item(&fixture, ITEM, "warning", &["every database"]).await?;

        read_as(
            &mut fixture,
            "listed",
            &["GRANT SELECT ON shop.a TO listed", "GRANT SELECT (id) ON shop.b TO listed"],
        )
        .await?;
        set_block_allow_list(&mut fixture, "do-tables: [{db-name: shop, tbl-name: a}]");
        assert_passes(&fixture, ITEM).await?;
        for (table, named) in [("b", "`shop`.`b`"), ("'a*'", "`shop`")] {
            set_block_allow_list(&mut fixture, &format!("do-tables: [{{db-name: shop, tbl-name: {table}}}]"));
            assert_item(&fixture, ITEM, "failure", &[named]).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_count_only_when_active_and_partial_revokes_hide_a_database() -> Result<()> {
    for (server, activate) in
        [(MariaDb, "SET DEFAULT ROLE r FOR member"), (MySql80, "SET DEFAULT ROLE r TO member")]
    {
        let mut fixture = shop_fixture(server, MariaDb).await?;
        read_as(
            &mut fixture,
            "member",
            &["CREATE ROLE r", "GRANT SELECT ON shop.* TO r", "GRANT r TO member"],
        )
        .await?;
        assert_item(&fixture, ITEM, "failure", &["`shop`"]).await?;
        run_unlogged(&fixture.source, &[activate]).await?;
        assert_passes(&fixture, ITEM).await?;
        if server == MySql80 {
            let grants = [
                "SET GLOBAL partial_revokes = ON",
                "GRANT SELECT ON *.* TO most",
                "REVOKE SELECT ON shop.* FROM most",
            ];
            read_as(&mut fixture, "most", &grants).await?;
            fixture.set_rules("", "");
            assert_item(&fixture, ITEM, "failure", &["`shop`"]).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_grants_of_earlier_releases_start_a_task_with_findings() -> Result<()> {
    let mut fixture = shop_fixture(MySql57, MySql80).await?;
    read_as(&mut fixture, "released", &["GRANT SELECT ON shop.* TO released"]).await?;
    fixture.target.create_user("released", fixture.target.password(), "USAGE").await?;
    for schema in ["shop", "dm_meta"] {
        fixture
            .target
            .run(&[&format!("GRANT {RELEASED_TARGET_PRIVILEGES} ON {schema}.* TO released")])
            .await?;
    }
    fixture.target_user = "released";
    let items = run_pre_check(&fixture).await?.items;
    assert!(items.iter().all(|item| item.state != "failure"), "{items:?}");
    assert_item(&fixture, "other_objects", "warning", &["cannot see", "`shop`"]).await?;
    assert_item(&fixture, ITEM, "warning", &["cannot see the events of `shop` on the target"]).await?;
    let item =
        assert_item(&fixture, ITEM, "warning", &["cannot see the triggers of `shop` on the target"]).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    wait_for_finding(&leader, "cannot see the triggers").await?;
    wait_for_synced(&fixture).await?;

    fixture
        .target
        .run(&["CREATE TRIGGER shop.unseen BEFORE INSERT ON shop.a FOR EACH ROW SET NEW.v = 0"])
        .await?;
    wait_for_finding(&leader, "CREATE TRIGGER ran").await?;
    follow_advice(&fixture.target, &item.instruction).await?;
    assert!(stop_error(&leader, 51102).await?.message.contains("unseen"));
    Ok(())
}

const HEARTBEAT: [&str; 2] = ["CREATE DATABASE other", "CREATE TABLE other.hb (id INT)"];
const STATEMENT_FORMAT: &str = "SET SESSION binlog_format = STATEMENT";

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_from_a_skipped_statement_is_detected() -> Result<()> {
    let fixture = shop_fixture(MariaDb, MariaDb).await?;
    fixture.source.run(&HEARTBEAT).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.pause(&leader).await?;
    // The first write makes the worker cache that the table has no trigger.
    fixture.source.run(&[STATEMENT_FORMAT, "INSERT INTO other.hb VALUES (1)"]).await?;
    fixture.source.run(&["INSERT INTO shop.b VALUES (77, 0)"]).await?;
    let (file, pos) = fixture.binlog_end().await?;
    let next_event = StopPoint::new(file, pos, String::new());
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &next_event, &[])).await?;
    fixture.resume(&leader).await?;
    // `wait_caught_up` would write its marker row at the position to skip.
    wait_until(CATCH_UP_TIMEOUT, "the row after the first write", async || {
        Ok(!fixture.target.rows("SELECT * FROM shop.b WHERE id = 77").await?.is_empty())
    })
    .await?;

    let trigger =
        "CREATE TRIGGER other.tr AFTER INSERT ON other.hb FOR EACH ROW INSERT INTO shop.a VALUES (NEW.id, 0)";
    fixture.source.run(&[trigger, STATEMENT_FORMAT, "INSERT INTO other.hb VALUES (2)"]).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    let error = stops_without_synced(&fixture, &leader, 36014).await?;
    assert!(error.message.contains("trigger other.tr"), "{error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_whose_trigger_or_function_is_hidden_stops_the_task() -> Result<()> {
    let trigger =
        "CREATE TRIGGER other.tr AFTER INSERT ON other.hb FOR EACH ROW INSERT INTO shop.a VALUES (NEW.id, 0)";
    let function = "CREATE FUNCTION other.f() RETURNS INT DETERMINISTIC BEGIN INSERT INTO shop.a VALUES (1, 0); RETURN 1; END";
    for (server, object, grant, value, named) in [
        (MySql80, trigger, "SELECT", "1", "trigger other.tr"),
        (MariaDb, trigger, "SELECT", "1", "trigger other.tr"),
        (MySql57, function, "TRIGGER", "other.f()", "function other.f"),
    ] {
        let mut fixture = shop_fixture(server, MariaDb).await?;
        fixture.source.run(&[HEARTBEAT[0], HEARTBEAT[1], object]).await?;
        read_as(
            &mut fixture,
            "narrow",
            &["GRANT SELECT ON shop.* TO narrow", &format!("GRANT {grant} ON other.* TO narrow")],
        )
        .await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.source.run(&[STATEMENT_FORMAT, &format!("INSERT INTO other.hb VALUES ({value})")]).await?;
        let error = stops_without_synced(&fixture, &leader, 36014).await?;
        assert!(error.message.contains("cannot see"), "{error:?}");
        follow_advice(&fixture.source, &error.workaround).await?;
        fixture.resume(&leader).await?;
        leader
            .wait_for_subtask(named, CATCH_UP_TIMEOUT, |s| {
                s.errors.iter().any(|error| error.message.contains(named))
            })
            .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_task_reports_such_a_statement_and_keeps_running() -> Result<()> {
    let mut fixture = shop_fixture(MariaDb, MariaDb).await?;
    fixture.source.run(&HEARTBEAT).await?;
    read_as(&mut fixture, "narrow", &["GRANT SELECT ON shop.* TO narrow"]).await?;
    drop(fixture.start_sync(1, 1, MetaStage::MetaNone).await?);
    let leader = simulate_upgrade(&mut fixture, &[]).await?;
    fixture.source.run(&[STATEMENT_FORMAT, "INSERT INTO other.hb VALUES (1)"]).await?;
    wait_for_finding(&leader, "cannot see the triggers of `other`.`hb`").await?;
    wait_for_synced(&fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_does_not_log_its_updates_is_rejected() -> Result<()> {
    for server in [MariaDb, MySql57, MySql84] {
        let options = DatabaseOptions::default().line("log-slave-updates=OFF");
        let (mut fixture, primary) = tokio::try_join!(
            WorkerFixture::start_with(server, options, MariaDb),
            Database::start(server, DatabaseOptions::default())
        )?;
        fixture.load_first();
        assert_passes(&fixture, "log_replica_updates").await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        wait_for_synced(&fixture).await?;

        // The source is demoted to a replica while the task runs.
        let (port, password) = (primary.port(), primary.password());
        let change = format!(
            "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={port}, MASTER_USER='root', MASTER_PASSWORD='{password}'"
        );
        let (change, replica) = match server {
            MariaDb => (format!("{change}, MASTER_USE_GTID=slave_pos"), "SLAVE"),
            MySql57 => (format!("{change}, MASTER_AUTO_POSITION=1"), "SLAVE"),
            _ => {
                let change =
                    change.replace("MASTER TO", "REPLICATION SOURCE TO").replace("MASTER_", "SOURCE_");
                (format!("{change}, SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1"), "REPLICA")
            }
        };
        fixture.source.run(&[&change, &format!("START {replica}")]).await?;
        primary.run(&SHOP).await?;
        wait_until(CATCH_UP_TIMEOUT, "the replica applies", async || {
            Ok(fixture.source.rows("SELECT 1 FROM shop.b").await.is_ok())
        })
        .await?;
        stops_without_synced(&fixture, &leader, 51105).await?;
        assert_item(&fixture, "log_replica_updates", "failure", &["running replica"]).await?;
        fixture.source.run(&[&format!("STOP {replica}")]).await?;
        assert_item(&fixture, "log_replica_updates", "warning", &["stopped"]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pre_check_names_the_privileges_that_only_some_loads_need() -> Result<()> {
    let mut fixture = shop_fixture(MySql80, MariaDb).await?;
    assert_passes(&fixture, "dump_privilege").await?;
    fixture.source.run(&["CREATE TABLE shop.m (v INT) ENGINE=MyISAM"]).await?;
    fixture.add_rules("    loader-config-name: l\n", "loaders:\n  l: {max-history-length: 1000}\n");
    let process = assert_item(&fixture, "dump_privilege", "failure", &["PROCESS"]).await?;
    let lock = assert_item(&fixture, "dump_privilege", "warning", &["LOCK TABLES", "`shop`.`m`"]).await?;
    follow_advice(&fixture.source, &process.instruction).await?;
    follow_advice(&fixture.source, &lock.instruction).await?;
    // The grant on `shop` replaces the test account's wildcard grant.
    run_unlogged(&fixture.source, &["GRANT SELECT ON shop.* TO dm_source"]).await?;
    assert_passes(&fixture, "dump_privilege").await?;
    fixture.start_sync(1, 1, MetaStage::MetaNone).await.map(drop)
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn views_triggers_routines_and_events_are_listed() -> Result<()> {
        for server in [MariaDb, MySql57, MySql84] {
            let fixture = shop_fixture(server, MariaDb).await?;
            fixture.source.run(&["CREATE DATABASE other", "CREATE VIEW other.v AS SELECT 1"]).await?;
            assert_passes(&fixture, "other_objects").await?;
            fixture
                .source
                .run(&[
                    "CREATE VIEW shop.v AS SELECT * FROM shop.a",
                    "CREATE TRIGGER shop.tr BEFORE INSERT ON shop.a FOR EACH ROW SET NEW.v = 0",
                    "CREATE FUNCTION shop.f() RETURNS INT DETERMINISTIC RETURN 1",
                    "CREATE PROCEDURE shop.p() SELECT 1",
                    "CREATE EVENT shop.e ON SCHEDULE EVERY 1 DAY DISABLE DO DELETE FROM shop.a",
                ])
                .await?;
            let list = "views `shop`.`v`; triggers `shop`.`tr`; stored routines `shop`.`f`, `shop`.`p`; events `shop`.`e`";
            assert_item(&fixture, "other_objects", "warning", &[list]).await?;
            let found = doctor(&fixture).await?;
            let listed =
                found.iter().find(|finding| finding.kind == "other-objects").context("not listed")?;
            assert!(listed.summary.contains(list) && listed.severity() == Severity::Notice, "{listed:?}");
        }
        Ok(())
    }
}

/// An Aurora reader has only this variable, and `read_only` is off.
#[tokio::test(flavor = "multi_thread")]
async fn a_target_with_innodb_read_only_is_not_a_primary() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MySql80, true).await?;
    let leader = fixture.replicate_keyless_table().await?;
    fixture.target.restart_with("innodb_read_only = ON").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (-7)"]).await?;
    let names_role = |message: &str| message.contains("the target is a reader instance");
    let waiting = leader.wait_for_subtask("the wait for a primary", CATCH_UP_TIMEOUT, |report| {
        report.waits_for_server && report.errors.iter().any(|error| names_role(&error.message))
    });
    waiting.await?;
    let items = run_pre_check(&fixture).await?.items;
    assert!(items.iter().any(|item| names_role(&item.message)), "{items:?}");
    assert!(items.iter().all(|item| !item.message.contains("a privileged account can write")), "{items:?}");

    fixture.target.restart_with("innodb_read_only = OFF").await?;
    fixture.wait_caught_up().await?;
    assert!(fixture.target.rows("SELECT * FROM shop.n").await?.contains(&"'-7'".to_owned()));
    Ok(())
}
