//! `dmctl doctor`.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Disk, Fixture, FixtureOptions, Flavor, Flush,
    Scratch, Server, SourceFile, replace_file, wait_until_value,
};
use mysql_async::prelude::Queryable as _;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::Value as Json;

use super::{
    tasks::start_shop,
    tmux::{Terminal, WAIT_TIMEOUT, display_width, find_line},
};

const DAY: Duration = Duration::from_secs(24 * 3600);
const PASSWORD: &str = "pw-of-dm";

/// The severity, the kind and a fragment of the summary of a finding.
type ExpectedFinding<'a> = (&'a str, &'a str, &'a str);

/// Runs `doctor` until it reports each expected finding exactly once, checks the order and the exit code, and
/// returns the report.
async fn wait_for_findings(cluster: &Cluster, expected: &[ExpectedFinding<'_>]) -> Result<Json> {
    wait_until_value(WAIT_TIMEOUT, format!("{expected:?}"), || async {
        let run = cluster.dmctl(&["doctor"]).await?;
        let report = run.json()?;
        let found = report["findings"].as_array().context("findings")?;
        for (severity, kind, words) in expected {
            let is = |f: &Json| {
                f["severity"] == *severity
                    && f["kind"] == *kind
                    && f["summary"].as_str().is_some_and(|s| s.contains(words))
            };
            ensure!(
                found.iter().filter(|f| is(f)).count() == 1,
                "expected exactly one {kind} in {}",
                run.stdout
            );
        }
        let rank = |f: &Json| ["Critical", "Warning", "Notice"].iter().position(|s| f["severity"] == *s);
        assert!(found.is_sorted_by_key(rank), "{}", run.stdout);
        assert_eq!(run.code, if found.first().and_then(rank) == Some(0) { 2 } else { 0 }, "{run:?}");
        assert!(found.iter().all(|f| f["advice"] != "" || f["remedies"][0].is_object()), "{}", run.stdout);
        assert!(!run.stdout.contains(PASSWORD), "{}", run.stdout);
        Ok(Some(report))
    })
    .await
}

/// Runs `doctor` until it reports only the expected kinds. On a busy machine, a worker's report may be late.
async fn wait_for_only_kinds(cluster: &Cluster, expected: &[&str]) -> Result<Json> {
    wait_until_value(WAIT_TIMEOUT, format!("only {expected:?}"), || async {
        let report = wait_for_findings(cluster, &[]).await?;
        ensure!(finding_kinds(&report) == expected, "{report:#}");
        Ok(Some(report))
    })
    .await
}

/// Returns the kinds of the findings, except `disk-low`, which depends on the test machine.
fn finding_kinds(report: &Json) -> Vec<&str> {
    let found = report["findings"].as_array().into_iter().flatten();
    found.filter_map(|f| f["kind"].as_str()).filter(|kind| *kind != "disk-low").collect()
}

/// A CA for the members' shared certificate, which they reload automatically.
struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    fn new(dir: &Path) -> Result<Self> {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate()?);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        replace_file(&dir.join("ca.pem"), &params.self_signed(&key)?.pem())?;
        replace_file(&dir.join("node.key"), &KeyPair::generate()?.serialize_pem())?;
        Ok(Self(Issuer::new(params, key)))
    }

    /// Replaces `node.pem` in `dir` by a certificate that expires after `valid_for`.
    fn issue(&self, dir: &Path, valid_for: Duration) -> Result<()> {
        let key = KeyPair::from_pem(&std::fs::read_to_string(dir.join("node.key"))?)?;
        let mut params = CertificateParams::new(["localhost".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, "dm");
        params.not_after = (SystemTime::now() + valid_for).into();
        replace_file(&dir.join("node.pem"), &params.signed_by(&key, &self.0)?.pem())
    }
}

#[tokio::test]
async fn healthy_cluster_has_no_findings_and_each_fault_is_reported() -> Result<()> {
    let files = Scratch::new("doctor")?;
    let authority = Authority::new(files.path())?;
    authority.issue(files.path(), 365 * DAY)?;
    replace_file(&files.path().join("key"), &"7".repeat(64))?;
    let options = ClusterOptions {
        masters: 3,
        workers: 2,
        certificates: Some(files.path().to_owned()),
        master_args: vec![format!("--secret-key-path={}", files.path().join("key").display())],
        clocks: true,
        ..ClusterOptions::default()
    };
    let durable = (Server::MariaDb, DatabaseOptions { flush: Flush::Durable, ..Default::default() });
    let options = FixtureOptions { source: durable.clone(), target: durable, ..FixtureOptions::new(options) };
    let mut fixture = Fixture::start_with(options).await?;
    fixture
        .source
        .create_user("dm", PASSWORD, "SELECT, TRIGGER, EVENT, RELOAD, REPLICATION SLAVE, BINLOG MONITOR")
        .await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "INSERT INTO shop.t VALUES (1)",
        ])
        .await?;
    let user = ("dm".to_owned(), PASSWORD.to_owned());
    fixture.cluster.create_source(&SourceFile { user, ..fixture.source_file("s1") }).await?;
    fixture.start_task("shop", "s1", &["shop"]).await?;
    fixture.wait_replicating(WAIT_TIMEOUT, "shop", "s1").await?;

    let healthy = wait_for_only_kinds(&fixture.cluster, &[]).await?;
    let examined = healthy["examined"].to_string();
    ensure!(
        ["m1, m2, m3", "w1, w2", "source s1 at", "target 127.0.0.1"].iter().all(|it| examined.contains(it)),
        "{examined}"
    );

    check_changed_settings(&fixture).await?;
    check_binlog_retention(&mut fixture).await?;
    check_member_faults(&mut fixture.cluster, &authority, files.path()).await
}

/// Verifies that `doctor` reports settings, privileges and tables that changed after the task started.
async fn check_changed_settings(fixture: &Fixture) -> Result<()> {
    let Fixture { cluster, source, target, .. } = fixture;
    source
        .run(&[
            "CREATE TABLE shop.log (a INT, b INT NOT NULL, UNIQUE (a, b))",
            "CREATE TABLE shop.named (a INT NOT NULL, UNIQUE (a))",
            "CREATE DATABASE other",
            "CREATE TABLE other.log (a INT)",
            "SET sql_log_bin = 0",
            "REVOKE BINLOG MONITOR ON *.* FROM dm@'%'",
            "SET GLOBAL sync_binlog = 0, binlog_format = 'MIXED'",
        ])
        .await?;
    target.run(&["SET GLOBAL innodb_flush_log_at_trx_commit = 2, max_connections = 30"]).await?;
    let report = wait_for_findings(
        cluster,
        &[
            ("Critical", "binlog-format", "source s1: binlog_format is MIXED"),
            ("Critical", "replication-privilege", "account 'dm'@'%' lacks REPLICATION CLIENT"),
            ("Warning", "sync-binlog", "sync_binlog is 0"),
            ("Warning", "target-durability", "innodb_flush_log_at_trx_commit is 2"),
            ("Warning", "connections", "max_connections is 30"),
            ("Warning", "table-keys", "`shop`.`log`"),
        ],
    );
    let report = report.await?.to_string();
    ensure!(!report.contains("`named`") && !report.contains("`other`"), "{report}");
    // This fault is tested separately, because a read-only target makes the task fail and close its
    // connections.
    target.run(&["SET GLOBAL read_only = 1"]).await?;
    wait_for_findings(cluster, &[("Warning", "target-read-only", "read_only")]).await?;
    source
        .run(&[
            "SET sql_log_bin = 0",
            "GRANT BINLOG MONITOR ON *.* TO dm@'%'",
            "SET GLOBAL sync_binlog = 1, binlog_format = 'ROW'",
        ])
        .await?;
    target
        .run(&["SET GLOBAL innodb_flush_log_at_trx_commit = 1, read_only = 0, max_connections = 400"])
        .await?;
    wait_for_only_kinds(cluster, &["table-keys"]).await.map(drop)
}

/// Verifies that `doctor` reports a binlog that a task needs and that expires soon or has been purged.
async fn check_binlog_retention(fixture: &mut Fixture) -> Result<()> {
    let Fixture { cluster, source, target, .. } = fixture;
    let keep = |seconds: u64| format!("SET GLOBAL binlog_expire_logs_seconds = {seconds}");
    source.run(&[&keep(5 * 3600 + 1800)]).await?;
    let running = wait_for_findings(cluster, &[("Warning", "binlog-expiry", "only 5 h")]).await?;
    ensure!(!finding_kinds(&running).contains(&"binlog-retention"), "the task has caught up: {running:#}");
    let left = ("Warning", "binlog-retention", "task shop on source s1: binlog retention left: 5 h");
    let mut holder = target.conn().await?;
    holder.query_drop("LOCK TABLES shop.t WRITE").await?;
    source.run(&["SET timestamp = UNIX_TIMESTAMP() - 500", "INSERT INTO shop.t VALUES (3)"]).await?;
    wait_for_findings(cluster, &[("Warning", "lag", "shop"), left]).await?;
    holder.disconnect().await?;
    cluster.dmctl(&["pause-task", "shop"]).await?.success()?;
    source.run(&["INSERT INTO shop.t VALUES (2)", "FLUSH BINARY LOGS"]).await?;
    wait_for_findings(cluster, &[("Notice", "paused", "shop"), left]).await?;

    // The next worker has never run the task: only the target knows its position.
    let worker = cluster.bound_worker("s1").await?.context("a worker")?;
    cluster.stop(&worker).await?;
    source.run(&[&keep(1800)]).await?;
    let expected = [("Critical", "binlog-retention", " min"), ("Warning", "no-spare-worker", "only worker")];
    wait_for_findings(cluster, &expected).await?;

    wait_until_value(WAIT_TIMEOUT, "a purge", || async {
        let mut conn = source.conn().await?;
        let names = |rows: Vec<(String, u64)>| rows.into_iter().map(|(name, _)| name).collect::<Vec<_>>();
        let last = names(conn.query("SHOW BINARY LOGS").await?).pop().context("a binlog")?;
        conn.query_drop(format!("PURGE BINARY LOGS TO '{last}'")).await?;
        Ok((names(conn.query("SHOW BINARY LOGS").await?) == [last]).then_some(()))
    })
    .await?;
    wait_for_findings(cluster, &[("Critical", "binlog-purged", "task shop on source s1")]).await?;
    cluster.restart(&worker)?;
    cluster.wait_ready().await
}

/// Verifies that `doctor` reports expiring and invalid certificates, clock skew and an offline master.
async fn check_member_faults(cluster: &mut Cluster, authority: &Authority, dir: &Path) -> Result<()> {
    authority.issue(dir, 10 * DAY + DAY / 2)?;
    let expires = |of: &'static str| ("Warning", "certificate-expires", of);
    wait_for_findings(
        cluster,
        &["master m1 expires in 10 days", "master m2", "master m3", "worker w1", "worker w2"].map(expires),
    )
    .await?;
    let worker = cluster.bound_worker("s1").await?.context("a worker")?;
    cluster.move_clock(&worker, 600)?;
    let worker_clock = format!("the clock of worker {worker}");
    wait_for_findings(
        cluster,
        &[&worker_clock, "source s1", "target "].map(|words| ("Warning", "clock", words)),
    )
    .await?;
    let leader = cluster.leader().await?;
    cluster.kill9(&leader)?;
    wait_for_findings(
        cluster,
        &[("Warning", "no-spare-master", "2 of 3"), ("Warning", "master-offline", &leader)],
    )
    .await?;

    for suffix in ["pem", "key"] {
        std::fs::copy(dir.join("node").with_extension(suffix), dir.join("own").with_extension(suffix))?;
    }
    replace_file(&dir.join("node.pem"), "half a file")?;
    wait_until_value(WAIT_TIMEOUT, "a finding about invalid certificate files", || async {
        let report = cluster.dmctl_as("own", &["doctor"]).await?.json()?;
        Ok(finding_kinds(&report).contains(&"certificate-files").then_some(()))
    })
    .await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn minimal_cluster_gets_warnings_and_a_hung_database_hides_no_findings() -> Result<()> {
        let without_gtids = DatabaseOptions { gtid: false, ..Default::default() };
        let (mut fixture, mysql) =
            tokio::try_join!(Fixture::start(1, 1), Database::start(Flavor::MySql, without_gtids))?;
        mysql
            .run(&[
                "CREATE DATABASE old",
                "CREATE TABLE old.log (a INT)",
                "CREATE TABLE old.t (a INT PRIMARY KEY)",
            ])
            .await?;
        start_shop(&fixture).await?;
        fixture.cluster.create_source(&SourceFile { gtid: false, ..SourceFile::new("s2", &mysql) }).await?;
        fixture.start_task("old", "s2", &["old"]).await?;
        fixture.wait_replicating(WAIT_TIMEOUT, "old", "s2").await?;
        let s2_findings = [
            ("Warning", "source-durability", "source s2"),
            ("Warning", "gtid-off", "source s2"),
            ("Warning", "table-keys", "a key: `old`.`log`"),
        ];
        let shared = ("Warning", "target-durability", "target");
        let alone =
            [("Warning", "no-spare-master", "one master"), ("Warning", "no-secret-key", "m1"), shared];
        wait_for_findings(&fixture.cluster, &[&s2_findings[..], &alone].concat()).await?;

        fixture.source.freeze()?;
        let hung = ("Critical", "source-connection", "source s1");
        wait_for_findings(&fixture.cluster, &[&s2_findings[..], &[hung, shared]].concat()).await?;
        let terminal = Terminal::open(&fixture.cluster.master_addrs(), 80, 24).await?;
        terminal.start_command("dmctl doctor").await?;
        let (text, code) = terminal.wait_for_exit().await?;
        ensure!(
            code == 2 && text.starts_with("CRITICAL") && text.lines().all(|line| display_width(line) <= 80),
            "{text}"
        );
        find_line(text.lines().last().unwrap_or_default(), &["Found: ", " critical, ", " warnings"])?;
        fixture.source.thaw()?;

        fixture.cluster.kill9("w1")?;
        wait_for_findings(
            &fixture.cluster,
            &[("Warning", "not-examined", "source s1, s2"), ("Critical", "no-worker", "s1")],
        )
        .await?;
        if Disk::check_mount_permitted().is_ok() {
            let disk = Disk::mount(&fixture.cluster.dir().join("w2"), 32)?;
            fixture.cluster.add_worker("w2", &[]).await?;
            disk.fill()?;
            wait_for_findings(&fixture.cluster, &[("Warning", "disk-low", "worker w2")]).await?;
            fixture.cluster.kill9("w2")?;
        }
        Ok(())
    }
}
