//! The pre-check verifies the servers' configuration and the start position.
use std::time::Duration;

use anyhow::{Context as _, Result};
use dm_proto::worker::{CheckItem, CheckRequest, MetaStage, SubtaskReport};
use dm_tests::{DatabaseOptions, Flavor, Proxy, TARGET_USER};
use mysql_async::prelude::Queryable;

use crate::{
    harness::{
        fixture::{WorkerFixture, run_pre_check},
        leader::request_pre_check,
    },
    stream::start_time::query_at_next_second,
};

/// Runs the pre-check and returns the item `name` whose message contains `fragment`.
async fn check_item(fixture: &WorkerFixture, name: &str, fragment: &str) -> Result<CheckItem> {
    let items = run_pre_check(fixture).await?.items;
    let found = items.iter().find(|i| i.name == name && i.message.contains(fragment));
    found.cloned().with_context(|| format!("no {name} with {fragment}: {items:?}"))
}

async fn check_misconfigured_source(flavor: Flavor) -> Result<()> {
    let options = DatabaseOptions::default().line("binlog-ignore-db=shop").line("max-connections=20");
    let mut fixture = WorkerFixture::start_with(flavor, options, Flavor::MariaDb).await?;
    fixture.load_first();
    fixture.source.run(&["CREATE DATABASE kept", "CREATE TABLE kept.t (id INT PRIMARY KEY)"]).await?;
    assert_eq!(check_item(&fixture, "binlog_db", "").await?.state, "success");
    assert_eq!(check_item(&fixture, "conn_number", "").await?.state, "success");
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT UNIQUE)"]).await?;
    let unlogged = check_item(&fixture, "binlog_db", "`shop`").await?;
    assert_eq!(unlogged.state, "failure", "{unlogged:?}");
    let keyless = check_item(&fixture, "table_keys", "`shop`.`t`").await?;
    assert_eq!(keyless.state, "warning", "{keyless:?}");
    fixture.add_rules("    mydumper-thread: 30\n", "");
    let connections = check_item(&fixture, "conn_number", "max_connections of the source is 20").await?;
    assert_eq!(connections.state, "failure", "{connections:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misconfigured_mariadb_source_is_reported() -> Result<()> {
    check_misconfigured_source(Flavor::MariaDb).await
}

/// The binlog needs a separate connection. If the source rejects it, the user must learn that before the
/// load.
#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_cannot_open_a_binlog_connection_is_reported() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    assert_eq!(check_item(&fixture, "replication_privilege", "").await?.state, "success");
    fixture.source.create_user("narrow", fixture.source.password(), "ALL").await?;
    fixture.source.run(&["ALTER USER narrow WITH MAX_USER_CONNECTIONS 1"]).await?;
    fixture.source_user = "narrow";
    let refused =
        check_item(&fixture, "replication_privilege", "log in to the source as a replication client").await?;
    assert_eq!(refused.state, "failure", "{refused:?}");
    Ok(())
}

async fn source_gtid_set(fixture: &WorkerFixture) -> Result<String> {
    let sql = match fixture.source.flavor() {
        Flavor::MySql => "SELECT @@GLOBAL.gtid_executed",
        Flavor::MariaDb => "SELECT @@GLOBAL.gtid_binlog_pos",
    };
    fixture.source.conn().await?.query_first(sql).await?.context("no GTIDs")
}

/// Checks existing and missing start positions, and past and future start times.
async fn check_start_points(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, false).await?;
    let (file, pos) = fixture.binlog_end().await?;
    fixture.replicate_from(&file, &pos.to_string())?;
    assert_eq!(check_item(&fixture, "meta_position", "").await?.state, "success");
    for (file, pos) in [(file.clone(), pos + 1_000_000), ("binlog.999999".to_owned(), 4)] {
        fixture.replicate_from(&file, &pos.to_string())?;
        let beyond = check_item(&fixture, "meta_position", "").await?;
        assert_eq!(beyond.state, "failure", "{beyond:?}");
    }
    // A GTID set is no start position if the source does not use GTIDs.
    fixture.start = "    meta:\n      binlog-gtid: '0-1-2'\n".to_owned();
    let gtid_only = check_item(&fixture, "meta_position", "only a GTID set").await?;
    assert_eq!(gtid_only.state, "failure", "{gtid_only:?}");
    fixture.replicate_from(&file, "4")?;
    let now = query_at_next_second(&fixture, "SELECT CAST(NOW() AS CHAR)").await?;
    for (time, state) in [
        (now.as_str(), "success"),
        ("2126-01-01 00:00:00", "failure"),
        // The server has no binlog of that time.
        ("2001-01-01 00:00:00", "failure"),
        ("soon", "failure"),
    ] {
        let request = CheckRequest {
            begins_anew: true,
            source_id: "s1".to_owned(),
            source_config: fixture.source_config(),
            task_config: fixture.task_config(),
            start_time: time.to_owned(),
            ..CheckRequest::default()
        };
        let items = request_pre_check(&fixture.address, request).await?.items;
        let found = items.iter().find(|i| i.name == "start_time").context("no start_time")?;
        assert_eq!(found.state, state, "{time}: {found:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_point_that_a_mysql_source_does_not_have() -> Result<()> {
    check_start_points(Flavor::MySql).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_point_that_a_mariadb_source_does_not_have() -> Result<()> {
    check_start_points(Flavor::MariaDb).await
}

/// Starts from a GTID set with an unknown file name. A replica may name its binlog files differently from the
/// server on which the position was recorded.
async fn start_by_gtid(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, true).await?;
    fixture.source_lines = "enable-gtid: true\n";
    fixture.replicate_from("binlog.000001", "4")?;
    fixture.source.run(&["CREATE DATABASE one", "CREATE DATABASE two"]).await?;
    let gtids = source_gtid_set(&fixture).await?;
    let (before, _) = gtids.rsplit_once('-').context("no GTIDs")?;
    let beyond = format!("{before}-99999999");
    let named = |set: &str| {
        format!("      binlog-name: other.000007\n      binlog-pos: 4\n      binlog-gtid: '{set}'\n")
    };
    let only = |set: &str| format!("      binlog-gtid: '{set}'\n");
    for (meta, state) in [
        (named(&gtids), "success"),
        (only(&gtids), "success"),
        (named(&beyond), "failure"),
        (only(&beyond), "failure"),
    ] {
        fixture.start = format!("    meta:\n{meta}");
        let found = check_item(&fixture, "meta_position", "").await?;
        assert_eq!(found.state, state, "{meta}: {found:?}");
    }
    // The task starts from a position that the pre-check has accepted.
    fixture.start = format!("    meta:\n{}", named(&gtids));
    fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE three"]).await?;
    fixture.wait_caught_up().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_by_gtid_on_a_mysql_source() -> Result<()> {
    start_by_gtid(Flavor::MySql).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_by_gtid_on_a_mariadb_source() -> Result<()> {
    start_by_gtid(Flavor::MariaDb).await
}

/// Starts from both a file position and a GTID set. As in DM, the set is ignored unless the source has
/// `enable-gtid`.
async fn start_by_file(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE one"]).await?;
    let before = fixture.gtids().await?;
    fixture.source.run(&["CREATE DATABASE two"]).await?;
    fixture.mark_start().await?;
    fixture.start.push_str(&format!("      binlog-gtid: '{before}'\n"));
    assert_eq!(check_item(&fixture, "meta_position", "").await?.state, "success");
    fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    let mut conn = fixture.target.conn().await?;
    let two: Option<String> = conn.query_first("SHOW DATABASES LIKE 'two'").await?;
    assert_eq!(two, None, "a statement before the start position was applied");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_by_file_ignores_the_gtid_set_on_a_mysql_source() -> Result<()> {
    start_by_file(Flavor::MySql).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_by_file_ignores_the_gtid_set_on_a_mariadb_source() -> Result<()> {
    start_by_file(Flavor::MariaDb).await
}

/// Checks that a task without `meta` starts at the end of the source's binlog, as in DM.
async fn start_without_meta(flavor: Flavor, gtid: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
    fixture.source.run(&["CREATE DATABASE one"]).await?;
    fixture.start.clear();
    assert_eq!(check_item(&fixture, "meta_position", "no `meta`").await?.state, "warning");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    // The unit reports `Running` before it has queried the end of the binlog.
    let begun = |s: &SubtaskReport| s.sync.as_ref().is_some_and(|p| p.total_events > 0);
    leader.wait_for_subtask("the stream to begin", Duration::from_secs(60), begun).await?;
    fixture.source.run(&["CREATE DATABASE two"]).await?;
    fixture.wait_caught_up().await?;
    let mut conn = fixture.target.conn().await?;
    let found: Vec<String> = conn.query("SHOW DATABASES WHERE `Database` IN ('one', 'two')").await?;
    assert_eq!(found, ["two"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_without_meta_on_a_mysql_source() -> Result<()> {
    start_without_meta(Flavor::MySql, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_without_meta_on_a_mariadb_source() -> Result<()> {
    start_without_meta(Flavor::MariaDb, false).await
}

/// The pre-check reads the definitions of many tables in each round trip, and skips none.
#[tokio::test(flavor = "multi_thread")]
async fn many_tables_over_a_slow_link_do_not_fail_the_check() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, false).await?;
    let proxy = Proxy::start(fixture.target.port()).await?;
    fixture.target_port = Some(proxy.port());
    fixture.load_first();
    let tables: String = (0..300).map(|n| format!("CREATE TABLE many.t{n} (id INT PRIMARY KEY);")).collect();
    fixture.source.run(&["CREATE DATABASE many", &tables]).await?;
    proxy.delay(Duration::from_millis(50));
    let incomplete_warning = async |fixture: &WorkerFixture| {
        let items = run_pre_check(fixture).await?.items;
        let failures: Vec<_> = items.iter().filter(|i| i.state == "failure").collect();
        assert!(failures.is_empty(), "{failures:?}");
        anyhow::Ok(items.into_iter().find(|i| i.message.contains("of 300 tables were compared")))
    };
    assert_eq!(incomplete_warning(&fixture).await?, None);
    let proxy = Proxy::start(fixture.source.port()).await?;
    (fixture.source_port, fixture.target_port) = (Some(proxy.port()), None);
    proxy.delay(Duration::from_millis(25));
    assert_eq!(incomplete_warning(&fixture).await?, None);
    fixture.source.run(&["CREATE TABLE many.zzz (id INT PRIMARY KEY) ENGINE=MyISAM"]).await?;
    assert_eq!(check_item(&fixture, "table_engine", "`many`.`zzz`").await?.state, "warning");
    Ok(())
}

/// MySQL refuses to create a foreign key without REFERENCES. MariaDB does not, so its accounts need no warning.
#[tokio::test(flavor = "multi_thread")]
async fn a_mysql_target_account_without_references_is_reported() -> Result<()> {
    for (target, state) in [(Flavor::MySql, "warning"), (Flavor::MariaDb, "success")] {
        let fixture = WorkerFixture::start(Flavor::MariaDb, target, true).await?;
        let privilege_check = async || {
            let items = run_pre_check(&fixture).await?.items;
            items.into_iter().find(|item| item.name == "target_privilege").context("no such check")
        };
        assert_eq!(privilege_check().await?.state, "success", "the documented privileges on {target:?}");
        fixture.target.run(&[&format!("REVOKE REFERENCES ON `%`.* FROM {TARGET_USER}")]).await?;
        let item = privilege_check().await?;
        assert_eq!(item.state, state, "{item:?}");
        assert_eq!(item.message.contains("lacks REFERENCES"), target == Flavor::MySql, "{item:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_migrated_tables_need_a_transactional_engine_on_the_target() -> Result<()> {
    for target in [Flavor::MariaDb, Flavor::MySql] {
        let fixture = WorkerFixture::start(Flavor::MariaDb, target, true).await?;
        let migrated = ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"];
        fixture.source.run(&migrated).await?;
        fixture.target.run(&migrated).await?;
        fixture.target.run(&["CREATE TABLE shop.own (id INT) ENGINE=MyISAM"]).await?;
        assert_eq!(check_item(&fixture, "target_table_engine", "").await?.state, "success");
        fixture.target.run(&["ALTER TABLE shop.t ENGINE=MyISAM"]).await?;
        let item = check_item(&fixture, "target_table_engine", "`shop`.`t` (MyISAM)").await?;
        assert_eq!(item.state, "failure", "{item:?}");
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_misconfigured_mysql_source_is_reported() -> Result<()> {
        check_misconfigured_source(Flavor::MySql).await
    }
}
