//! Tests the binlog stream over TLS.

use std::time::{Duration, Instant};

use dm_binlog::BinlogPosition;
use dm_dial::Tls;
use dm_proto::config::SourceConfig;
use dm_replication::{BinlogClient, ReplicationErrorKind, StartAt};
use dm_tests::{Authority, Certificate, Database, DatabaseOptions, Flavor};

use crate::support::{Stream, config, start_source};

fn tls(authority: &Authority, own: Option<&Certificate>) -> Tls {
    let security = authority.security_yaml(own, "");
    let file = format!("source-id: s\nfrom: {{host: h, port: 1, user: u, security: {security}}}\n");
    SourceConfig::parse(&file).unwrap().from.tls.unwrap().client().clone()
}

fn beginning() -> StartAt {
    StartAt::Position(BinlogPosition::new("", 4))
}

async fn secure_source(flavor: Flavor, authority: &Authority, extra: &str) -> Database {
    let certificate = Some(authority.issue("a source").unwrap());
    start_source(flavor, DatabaseOptions { certificate, ..DatabaseOptions::default() }.line(extra)).await
}

#[tokio::test]
async fn the_stream_is_the_same_over_tls() {
    let authority = Authority::new("the authority").unwrap();
    let own = authority.issue("a replica").unwrap();
    for flavor in Flavor::ALL {
        let db = secure_source(flavor, &authority, "").await;
        db.create_user("repl", "p@ss \u{e9}", "REPLICATION SLAVE").await.unwrap();
        db.run(&[
            "SET sql_log_bin = 0",
            "ALTER USER repl REQUIRE X509",
            "SET sql_log_bin = 1",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, v LONGTEXT)",
            // Larger than one packet of the protocol.
            "INSERT INTO d.t VALUES (1, REPEAT('x', 17000000)), (2, 'y')",
            "CREATE TABLE d.done (id INT)",
        ])
        .await
        .unwrap();
        let mut secure = config(&db, beginning());
        (secure.user, secure.password) = ("repl".into(), "p@ss \u{e9}".into());
        secure.tls = Some(tls(&authority, Some(&own)));
        // The first login needs full authentication, because the server has no cached password hash.
        for compress in [true, false] {
            secure.compress = compress;
            let changes = Stream::with(secure.clone()).await.unwrap().read_until_table("done").await.unwrap();
            assert_eq!(changes.len(), 2);
            assert_eq!(changes[0].after.as_ref().unwrap()[1].as_ref().unwrap().len(), 17_000_000);
        }
        BinlogClient::connect_to_retain_binlog(&secure).await.unwrap().close().await;
        let other = Authority::new("another one").unwrap();
        let unknown = other.issue("a replica").unwrap();
        for (tls, kind, fragment) in [
            (Some(tls(&other, Some(&own))), ReplicationErrorKind::Tls, "ssl-ca"),
            (Some(tls(&authority, Some(&unknown))), ReplicationErrorKind::Tls, "ssl-cert"),
            (Some(tls(&authority, None)), ReplicationErrorKind::Auth, "repl"),
            (None, ReplicationErrorKind::Auth, "repl"),
        ] {
            secure.tls = tls;
            let e = BinlogClient::connect(&secure).await.unwrap_err();
            assert!(e.kind == kind && e.message.contains(fragment), "{:?} {e}", e.kind);
        }
        if flavor == Flavor::MariaDb {
            let clear = start_source(flavor, DatabaseOptions::default().line("skip-ssl")).await;
            secure.port = clear.port();
            secure.tls = Some(tls(&authority, None));
            let e = BinlogClient::connect(&secure).await.unwrap_err();
            assert!(e.kind == ReplicationErrorKind::Tls && e.message.contains("offers no TLS"), "{e}");
        }
    }
}

/// CPU time of this process in clock ticks of 10 ms.
fn cpu() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    stat.split_whitespace().skip(13).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
}

/// Prints the time and the CPU cost of reading with and without TLS. Asserts nothing about them.
#[tokio::test]
#[ignore = "a measurement"]
async fn measure_tls_read_overhead() {
    let authority = Authority::new("the authority").unwrap();
    let db = secure_source(Flavor::MySql, &authority, "require-secure-transport=OFF").await;
    db.run(&["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(100))"])
        .await
        .unwrap();
    for _ in 0..20 {
        let sql = "INSERT INTO d.t (v) WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 100000) \
                   SELECT /*+ SET_VAR(cte_max_recursion_depth = 100000) */ REPEAT('x', 90) FROM n";
        db.run(&["USE d", sql]).await.unwrap();
    }
    db.run(&["CREATE TABLE d.done (id INT)"]).await.unwrap();
    for round in 0..6 {
        let mut config = config(&db, beginning());
        config.tls = (round % 2 == 1).then(|| tls(&authority, None));
        let mut client = BinlogClient::connect(&config).await.unwrap();
        let (begun, used, mut bytes) = (Instant::now(), cpu(), 0);
        loop {
            let event = client.next().await.unwrap();
            bytes += event.len();
            if event.len() < 300 && event.windows(6).any(|w| w == b"d.done") {
                break;
            }
        }
        let (took, used) = (begun.elapsed(), Duration::from_millis((cpu() - used) * 10));
        println!("tls {}: {} MB in {took:?}, {used:?} of CPU", config.tls.is_some(), bytes >> 20);
    }
}
