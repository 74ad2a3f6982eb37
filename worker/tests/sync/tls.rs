//! Connections to servers that require TLS.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::{Authority, Certificate, DatabaseOptions, Flavor};

use crate::fixture::{CAUGHT_UP, WorkerFixture, checked, rows};

/// Requires the worker to present a certificate issued by the CA.
const STRICT: &str = "ALTER USER dm_source, dm_target REQUIRE X509";

fn security(authority: &Authority, own: Option<&Certificate>, more: &str) -> String {
    format!("  security: {}\n", authority.security(own, more))
}

fn secure(authority: &Authority, name: &str) -> Result<DatabaseOptions> {
    Ok(DatabaseOptions { certificate: Some(authority.issue(name)?), ..DatabaseOptions::default() })
}

async fn load_and_sync(source: Flavor, target: Flavor) -> Result<()> {
    let authority = Authority::new("the authority")?;
    let servers = ((source, secure(&authority, "the source")?), (target, secure(&authority, "the target")?));
    let mut fixture = WorkerFixture::start_between(servers.0, servers.1).await?;
    let ours = authority.issue("a worker")?;
    fixture.source_lines = security(&authority, Some(&ours), "cert-allowed-cn: [another, the source]").leak();
    fixture.target_lines = security(&authority, Some(&ours), "").leak();
    fixture.target.run(&[STRICT]).await?;
    let fill = [
        STRICT,
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY, v LONGTEXT)",
        "INSERT INTO shop.t WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 900) SELECT i, REPEAT(i, 3000) FROM n",
    ];
    fixture.source.run(&fill).await?;
    fixture.load_first();
    let _leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&["UPDATE shop.t SET v = REPEAT(v, 2)", "DELETE FROM shop.t WHERE id % 7 = 0"])
        .await?;
    // The row spans more than one MySQL packet and many TLS records.
    fixture.source.run(&["INSERT INTO shop.t VALUES (0, REPEAT('0123456789', 2000000))"]).await?;
    fixture.caught_up().await?;
    let sql = "SELECT id, LENGTH(v), SHA2(v, 256) FROM shop.t";
    let copied = rows(&fixture.target, sql).await?;
    assert!(copied.len() > 700 && copied == rows(&fixture.source, sql).await?);
    let log = std::fs::read_to_string(fixture.log())?;
    assert!(!log.contains("PRIVATE KEY") && !log.contains("45,45,45"), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_is_loaded_and_followed_over_tls() -> Result<()> {
    load_and_sync(Flavor::MySql, Flavor::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_is_loaded_and_followed_over_tls() -> Result<()> {
    load_and_sync(Flavor::MariaDb, Flavor::MySql).await
}

/// The pre-check detects each misconfiguration and explains what to change.
#[tokio::test(flavor = "multi_thread")]
async fn tls_misconfigurations_are_explained() -> Result<()> {
    let (authority, other) = (Authority::new("the authority")?, Authority::new("another one")?);
    let plain = DatabaseOptions::default().line("skip-ssl");
    let mut fixture = WorkerFixture::start_between(
        (Flavor::MySql, secure(&authority, "the source")?),
        (Flavor::MariaDb, plain),
    )
    .await?;
    let ours = authority.issue("a worker")?;
    fixture.source.run(&[STRICT]).await?;
    let good = security(&authority, Some(&ours), "");
    for (source, target, expected) in [
        (security(&other, Some(&ours), ""), "", "not issued by a CA in `ssl-ca`"),
        (
            security(&authority, Some(&ours), "cert-allowed-cn: [db1]"),
            "",
            "common name `the source`, but `cert-allowed-cn` allows only `db1`",
        ),
        (security(&authority, None, ""), "", "`ssl-cert` and `ssl-key`"),
        (String::new(), "", "`security`"),
        (good.clone(), security(&authority, None, "").leak(), "the server offers no TLS"),
    ] {
        (fixture.source_lines, fixture.target_lines) = (source.leak(), target);
        let answer = checked(&fixture).await?;
        let errors: Vec<String> =
            answer.items.iter().filter_map(|i| i.error.as_ref()).map(|e| format!("{e:?}")).collect();
        let port = if target.is_empty() { fixture.source.port() } else { fixture.target.port() };
        assert!(
            errors.iter().any(|e| e.contains(expected) && e.contains(&port.to_string())),
            "{expected}: {errors:#?}"
        );
    }
    // Without a pre-check, the task's own connections report the error too.
    fixture.source_lines = security(&authority, Some(&ours), "").leak();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound(1, MetaStage::MetaNone)).await?;
    let stopped = leader.until("the task stops", CAUGHT_UP, |s| !s.errors.is_empty()).await?;
    assert!(format!("{:?}", stopped.errors).contains("the server offers no TLS"), "{stopped:?}");
    Ok(())
}
