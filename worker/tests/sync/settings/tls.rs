//! Connections to servers that require TLS.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::{Authority, Certificate, DatabaseOptions, Flavor};

use crate::harness::fixture::{CATCH_UP_TIMEOUT, WorkerFixture, run_pre_check};

/// Requires the worker to present a certificate issued by the CA.
const REQUIRE_X509: &str = "ALTER USER dm_source, dm_target REQUIRE X509";

fn security_config(authority: &Authority, own: Option<&Certificate>, more: &str) -> String {
    format!("  security: {}\n", authority.security_yaml(own, more))
}

fn tls_server_options(authority: &Authority, name: &str) -> Result<DatabaseOptions> {
    Ok(DatabaseOptions { certificate: Some(authority.issue(name)?), ..DatabaseOptions::default() })
}

async fn load_and_sync(source: Flavor, target: Flavor) -> Result<()> {
    let authority = Authority::new("the authority")?;
    let servers = (
        (source, tls_server_options(&authority, "the source")?),
        (target, tls_server_options(&authority, "the target")?),
    );
    let mut fixture = WorkerFixture::start_between(servers.0, servers.1).await?;
    let ours = authority.issue("a worker")?;
    fixture.source_lines =
        security_config(&authority, Some(&ours), "cert-allowed-cn: [another, the source]").leak();
    fixture.target_lines = security_config(&authority, Some(&ours), "").leak();
    fixture.target.run(&[REQUIRE_X509]).await?;
    let fill = [
        REQUIRE_X509,
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY, v LONGTEXT)",
        "INSERT INTO shop.t WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 900) SELECT i, REPEAT(i, 3000) FROM n",
    ];
    fixture.source.run(&fill).await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&["UPDATE shop.t SET v = REPEAT(v, 2)", "DELETE FROM shop.t WHERE id % 7 = 0"])
        .await?;
    // The row spans more than one MySQL packet and many TLS records.
    fixture.source.run(&["INSERT INTO shop.t VALUES (0, REPEAT('0123456789', 2000000))"]).await?;
    fixture.wait_caught_up().await?;
    let sql = "SELECT id, LENGTH(v), SHA2(v, 256) FROM shop.t";
    let copied = fixture.target.rows(sql).await?;
    assert!(copied.len() > 700 && copied == fixture.source.rows(sql).await?);
    let log = std::fs::read_to_string(fixture.log_path())?;
    // `Debug` and JSON would print a key as a list of bytes, which begins with the dashes of its header.
    let dashes_as_bytes = [b'-'; 3].map(|byte| byte.to_string()).join(",");
    assert!(!log.contains("PRIVATE KEY") && !log.replace(' ', "").contains(&dashes_as_bytes), "{log}");
    Ok(())
}

/// The pre-check detects each misconfiguration and explains what to change.
#[tokio::test(flavor = "multi_thread")]
async fn tls_misconfigurations_are_explained() -> Result<()> {
    let (authority, other) = (Authority::new("the authority")?, Authority::new("another one")?);
    let plain = DatabaseOptions::default().line("skip-ssl");
    let mut fixture = WorkerFixture::start_between(
        (Flavor::MySql, tls_server_options(&authority, "the source")?),
        (Flavor::MariaDb, plain),
    )
    .await?;
    let ours = authority.issue("a worker")?;
    fixture.source.run(&[REQUIRE_X509]).await?;
    let good = security_config(&authority, Some(&ours), "");
    for (source, target, expected) in [
        (security_config(&other, Some(&ours), ""), "", "not issued by a CA in `ssl-ca`"),
        (
            security_config(&authority, Some(&ours), "cert-allowed-cn: [db1]"),
            "",
            "common name `the source`, but `cert-allowed-cn` allows only `db1`",
        ),
        (security_config(&authority, None, ""), "", "`ssl-cert` and `ssl-key`"),
        (String::new(), "", "`security`"),
        (good.clone(), security_config(&authority, None, "").leak(), "the server offers no TLS"),
    ] {
        (fixture.source_lines, fixture.target_lines) = (source.leak(), target);
        let answer = run_pre_check(&fixture).await?;
        let errors: Vec<String> =
            answer.items.iter().filter_map(|i| i.error.as_ref()).map(|e| format!("{e:?}")).collect();
        let port = if target.is_empty() { fixture.source.port() } else { fixture.target.port() };
        assert!(
            errors.iter().any(|e| e.contains(expected) && e.contains(&port.to_string())),
            "{expected}: {errors:#?}"
        );
    }
    // Without a pre-check, the task's own connections report the error too.
    fixture.source_lines = security_config(&authority, Some(&ours), "").leak();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let stopped =
        leader.wait_for_subtask("the task stops", CATCH_UP_TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert!(format!("{:?}", stopped.errors).contains("the server offers no TLS"), "{stopped:?}");
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_is_loaded_and_followed_over_tls() -> Result<()> {
        load_and_sync(Flavor::MariaDb, Flavor::MySql).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_is_loaded_and_followed_over_tls() -> Result<()> {
        load_and_sync(Flavor::MySql, Flavor::MariaDb).await
    }
}
