//! Edge cases of the binlog stream: silent connections, corruption, rollbacks, and unusual GTIDs and file
//! names.
use std::{
    fs::OpenOptions,
    io::{Read, Seek, SeekFrom, Write},
    time::Duration,
};

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{DatabaseOptions, Flavor, Proxy, Server};
use mysql_async::prelude::Queryable;

use crate::harness::fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows};

const CREATE: &[&str] = &[
    "CREATE DATABASE shop",
    "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)",
    "CREATE TABLE shop.nokey (v INT)",
];

async fn assert_eventually_equal(fixture: &WorkerFixture) -> Result<()> {
    fixture.wait_caught_up().await?;
    assert_same_rows(fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
    assert_same_rows(fixture, "SELECT * FROM shop.nokey", "SELECT * FROM shop.nokey").await
}

/// The source connection stays open but delivers nothing. It times out, and the task resumes from the
/// checkpoint.
#[tokio::test(flavor = "multi_thread")]
async fn a_half_open_connection_is_replaced() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    let proxy = Proxy::start(fixture.source.port()).await?;
    fixture.source_port = Some(proxy.port());
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(CREATE).await?;
    fixture.source.run(&["INSERT INTO shop.nokey VALUES (1)"]).await?;
    fixture.wait_caught_up().await?;
    proxy.black_hole();
    fixture
        .source
        .run(&["INSERT INTO shop.nokey VALUES (2), (2)", "INSERT INTO shop.t VALUES (1, 1)"])
        .await?;
    let lost = leader
        .wait_for_subtask("the connection times out", CATCH_UP_TIMEOUT, |s| !s.errors.is_empty())
        .await?;
    assert_eq!(lost.errors[0].code, 36069, "{lost:?}");
    proxy.heal();
    assert_eventually_equal(&fixture).await?;
    leader
        .wait_for_subtask("the task runs again", CATCH_UP_TIMEOUT, |s| {
            s.stage() == Stage::Running && s.errors.is_empty()
        })
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_event_stops_the_task_and_is_reported_with_its_position() -> Result<()> {
    for flavor in Flavor::ALL {
        let fixture = WorkerFixture::start(flavor, Flavor::MariaDb, true).await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.source.run(CREATE).await?;
        fixture.source.run(&["INSERT INTO shop.nokey VALUES (1)"]).await?;
        fixture.wait_caught_up().await?;
        fixture.pause(&leader).await?;
        fixture.source.run(&["INSERT INTO shop.t VALUES (11, 11)"]).await?;
        let mut conn = fixture.source.conn().await?;
        let events: Vec<mysql_async::Row> = conn.query("SHOW BINLOG EVENTS").await?;
        conn.disconnect().await?;
        let written = events.iter().rfind(|e| e.get::<String, _>(2).unwrap().starts_with("Write_rows"));
        let begin: u64 = written.context("no row event")?.get(1).context("no position")?;
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(fixture.source.dir().join("data/binlog.000001"))?;
        let mut byte = [0];
        file.seek(SeekFrom::Start(begin + 30))?;
        file.read_exact(&mut byte)?;
        file.seek(SeekFrom::Start(begin + 30))?;
        file.write_all(&[byte[0] ^ 1])?;
        fixture.resume(&leader).await?;
        let message = crate::stream::source_changes::wait_for_error_text(&leader, 51014).await?;
        assert!(message.contains(&format!("(binlog.000001, {begin})")), "{message}");
        assert!(fixture.target.rows("SELECT * FROM shop.t").await?.is_empty());
        // The task resumes once the file is repaired.
        file.seek(SeekFrom::Start(begin + 30))?;
        file.write_all(&byte)?;
        fixture.resume(&leader).await?;
        assert_eventually_equal(&fixture).await?;
    }
    Ok(())
}

/// Tagged GTIDs are read back from the checkpoint after a crash.
#[tokio::test(flavor = "multi_thread")]
async fn tagged_gtids() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql84, Flavor::MySql, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(CREATE).await?;
    let tagged = |n: i32| {
        [
            "SET gtid_next = 'AUTOMATIC:first_tag'".to_owned(),
            format!("INSERT INTO shop.nokey VALUES ({n})"),
            "SET gtid_next = 'AUTOMATIC'".to_owned(),
            format!("INSERT INTO shop.nokey VALUES ({n})"),
            "SET gtid_next = 'AUTOMATIC:second'".to_owned(),
            format!("INSERT INTO shop.t (id, v) VALUES ({n}, 1)"),
            "FLUSH BINARY LOGS".to_owned(),
            format!("ALTER TABLE shop.t ADD COLUMN c{n} INT"),
        ]
    };
    for n in 1..=3 {
        let statements = tagged(n);
        fixture.source.run(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    assert_eventually_equal(&fixture).await?;
    let low = fixture.target.rows("SELECT executed FROM dm_meta.t1_checkpoint").await?;
    let in_checkpoint = |low: &[String]| format!("{low:?}").contains(":first_tag:1-3");
    if !in_checkpoint(&low) {
        dm_tests::wait_until(CATCH_UP_TIMEOUT, "the tags in the checkpoint", || async {
            Ok(in_checkpoint(&fixture.target.rows("SELECT executed FROM dm_meta.t1_checkpoint").await?))
        })
        .await?;
    }
    drop(leader);
    fixture.worker().kill9()?;
    let statements = tagged(4);
    fixture.source.run(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    fixture.start_worker()?;
    let _leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    assert_eventually_equal(&fixture).await
}

/// One binlog has several domains and server IDs, and the worker is killed while applying it.
#[tokio::test(flavor = "multi_thread")]
async fn mariadb_domains_and_server_ids() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let mut leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(CREATE).await?;
    for round in 0..3_i32 {
        let mut conns = Vec::new();
        for (domain, server) in [(0, 0), (7, 0), (7, 99), (8, 98)] {
            let mut conn = fixture.source.conn().await?;
            conn.query_drop(format!("SET SESSION gtid_domain_id = {domain}")).await?;
            if server != 0 {
                conn.query_drop(format!("SET SESSION server_id = {server}")).await?;
            }
            conns.push(conn);
        }
        for n in 0..20_i32 {
            let conn = &mut conns[usize::try_from(n % 4)?];
            conn.query_drop(format!("INSERT INTO shop.nokey VALUES ({})", n % 3)).await?;
            conn.query_drop(format!("INSERT INTO shop.t VALUES ({}, {n})", round * 100 + n)).await?;
        }
        for conn in conns {
            conn.disconnect().await?;
        }
        if round < 2 {
            drop(leader);
            fixture.worker().kill9()?;
            fixture.start_worker()?;
            let term = 2 + u64::try_from(round)?;
            leader = fixture.start_sync(term, term, MetaStage::MetaCreated).await?;
        }
    }
    assert_eventually_equal(&fixture).await?;
    // The checkpoint has a position for every domain.
    dm_tests::wait_until(CATCH_UP_TIMEOUT, "all domains in the checkpoint", || async {
        let low = format!("{:?}", fixture.target.rows("SELECT executed FROM dm_meta.t1_checkpoint").await?);
        Ok(low.contains(",7-99-") && low.contains(",8-98-"))
    })
    .await?;
    drop(leader);
    Ok(())
}

/// Asserts that binlog file numbers are ordered numerically when they grow to seven digits.
async fn assert_seven_digit_file_numbers(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, false).await?;
    let reset = format!("{} TO 999999", fixture.source.server().reset_binlog());
    fixture.source.run(&[&reset]).await?;
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(CREATE).await?;
    fixture.source.run(&["INSERT INTO shop.nokey VALUES (1)", "INSERT INTO shop.t VALUES (0, 0)"]).await?;
    assert_eventually_equal(&fixture).await?;
    fixture.pause(&leader).await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.nokey VALUES (2)",
            "FLUSH BINARY LOGS",
            "INSERT INTO shop.nokey VALUES (3)",
            "INSERT INTO shop.t VALUES (1, 1)",
        ])
        .await?;
    fixture.resume(&leader).await?;
    assert_eventually_equal(&fixture).await?;
    drop(leader);
    fixture.worker().kill9()?;
    fixture.source.run(&["INSERT INTO shop.nokey VALUES (4)"]).await?;
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    assert_eventually_equal(&fixture).await?;
    let seen = leader
        .wait_for_subtask("a position in the new file", CATCH_UP_TIMEOUT, |s| {
            s.sync.as_ref().is_some_and(|p| p.applied_binlog.starts_with("(binlog.1000000, "))
        })
        .await?;
    assert_eq!(seen.sync.unwrap().rows_missed, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn file_numbers_beyond_999999() -> Result<()> {
    assert_seven_digit_file_numbers(Flavor::MariaDb).await?;
    assert_seven_digit_file_numbers(Flavor::MySql).await
}

/// The binlog can contain transactions that were rolled back.
#[tokio::test(flavor = "multi_thread")]
async fn transactions_that_end_in_rollback() -> Result<()> {
    for flavor in Flavor::ALL {
        // With GTIDs, MySQL rejects transactions that mix transactional and non-transactional tables.
        let options = DatabaseOptions { gtid: flavor == Flavor::MariaDb, ..DatabaseOptions::default() };
        let options = match flavor {
            Flavor::MySql => options.line("enforce-gtid-consistency=OFF"),
            Flavor::MariaDb => options,
        };
        let mut fixture = WorkerFixture::start_with(flavor, options, Flavor::MariaDb).await?;
        fixture.set_rules(
            "    block-allow-list: most\n",
            "block-allow-list:\n  most:\n    do-dbs: [shop, marker]\n    ignore-tables:\n      - {db-name: shop, tbl-name: plain}\n",
        );
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.source.run(CREATE).await?;
        fixture
            .source
            .run(&[
                "CREATE TABLE shop.plain (v INT) ENGINE=MyISAM",
                // Only the change to the non-transactional table survives the rollback.
                "BEGIN",
                "INSERT INTO shop.t VALUES (1, 1)",
                "INSERT INTO shop.plain VALUES (1)",
                "INSERT INTO shop.nokey VALUES (1)",
                "ROLLBACK",
                "BEGIN",
                "INSERT INTO shop.t VALUES (2, 2)",
                "CREATE TEMPORARY TABLE shop.passing (v INT)",
                "INSERT INTO shop.nokey VALUES (2)",
                "ROLLBACK",
                "DROP TEMPORARY TABLE IF EXISTS shop.passing",
                "BEGIN",
                "INSERT INTO shop.t VALUES (3, 3)",
                "SAVEPOINT a",
                "INSERT INTO shop.t VALUES (4, 4)",
                "CREATE TEMPORARY TABLE shop.passing2 (v INT)",
                "ROLLBACK TO a",
                "COMMIT",
                "BEGIN",
                "INSERT INTO shop.nokey VALUES (5)",
                "COMMIT",
            ])
            .await?;
        assert_eventually_equal(&fixture).await?;
        let kept = fixture.target.rows("SELECT id FROM shop.t").await?;
        assert_eq!(kept.len(), 1, "{kept:?}");
        let mut conn = fixture.source.conn().await?;
        let events: Vec<mysql_async::Row> = conn.query("SHOW BINLOG EVENTS").await?;
        conn.disconnect().await?;
        let rolled =
            events.iter().any(|e| e.get::<String, _>(5).is_some_and(|i| i.trim().starts_with("ROLLBACK")));
        assert!(rolled || flavor == Flavor::MySql, "the binlog has no ROLLBACK");
        leader.wait_for_subtask("the task runs", Duration::from_secs(20), |s| s.errors.is_empty()).await?;
    }
    Ok(())
}
