//! `dmctl doctor`.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Disk, Fixture, FixtureOptions, Flavor, Flush,
    Scratch, Server, SourceFile, clocks_can_move, replace, wait_until_value,
};
use mysql_async::prelude::Queryable as _;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::Value as Json;

use crate::{
    tasks::start_shop,
    tmux::{LONG, Terminal, cells, line},
};

const DAY: Duration = Duration::from_secs(24 * 3600);
const PASSWORD: &str = "pw-of-dm";

/// Severity, kind and a part of the summary.
type Wanted<'a> = (&'a str, &'a str, &'a str);

/// Runs the doctor until it has found these; checks order and exit code.
async fn finds(cluster: &Cluster, wanted: &[Wanted<'_>]) -> Result<Json> {
    wait_until_value(LONG, format!("{wanted:?}"), || async {
        let run = cluster.dmctl(&["doctor"]).await?;
        let answer = run.json()?;
        let found = answer["findings"].as_array().context("findings")?;
        for (severity, kind, words) in wanted {
            let is = |f: &Json| {
                f["severity"] == *severity
                    && f["kind"] == *kind
                    && f["summary"].as_str().is_some_and(|s| s.contains(words))
            };
            ensure!(found.iter().filter(|f| is(f)).count() == 1, "not one {kind} in {}", run.stdout);
        }
        let rank = |f: &Json| ["Critical", "Warning", "Notice"].iter().position(|s| f["severity"] == *s);
        assert!(found.is_sorted_by_key(rank), "{}", run.stdout);
        assert_eq!(run.code, if found.first().and_then(rank) == Some(0) { 2 } else { 0 }, "{run:?}");
        assert!(found.iter().all(|f| f["advice"] != "" || f["remedies"][0].is_object()), "{}", run.stdout);
        assert!(!run.stdout.contains(PASSWORD), "{}", run.stdout);
        Ok(Some(answer))
    })
    .await
}

/// Runs it until it finds nothing but these kinds; on a busy machine a report may be late.
async fn finds_only(cluster: &Cluster, wanted: &[&str]) -> Result<Json> {
    wait_until_value(LONG, format!("only {wanted:?}"), || async {
        let answer = finds(cluster, &[]).await?;
        ensure!(kinds(&answer) == wanted, "{answer:#}");
        Ok(Some(answer))
    })
    .await
}

/// Without the disk of the machine that runs the test.
fn kinds(answer: &Json) -> Vec<&str> {
    let found = answer["findings"].as_array().into_iter().flatten();
    found.filter_map(|f| f["kind"].as_str()).filter(|kind| *kind != "disk-low").collect()
}

/// Makes the members' certificate, which they read again by themselves.
struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    fn new(dir: &Path) -> Result<Self> {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate()?);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        replace(&dir.join("ca.pem"), &params.self_signed(&key)?.pem())?;
        replace(&dir.join("node.key"), &KeyPair::generate()?.serialize_pem())?;
        Ok(Self(Issuer::new(params, key)))
    }

    fn issue(&self, dir: &Path, valid_for: Duration) -> Result<()> {
        let key = KeyPair::from_pem(&std::fs::read_to_string(dir.join("node.key"))?)?;
        let mut params = CertificateParams::new(["localhost".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, "dm");
        params.not_after = (SystemTime::now() + valid_for).into();
        replace(&dir.join("node.pem"), &params.signed_by(&key, &self.0)?.pem())
    }
}

#[tokio::test]
async fn a_sound_cluster_has_no_finding_and_each_fault_has_its_own() -> Result<()> {
    let files = Scratch::new("doctor")?;
    let authority = Authority::new(files.path())?;
    authority.issue(files.path(), 365 * DAY)?;
    replace(&files.path().join("key"), &"7".repeat(64))?;
    let options = ClusterOptions {
        masters: 3,
        workers: 2,
        certificates: Some(files.path().to_owned()),
        master_args: vec![format!("--secret-key-path={}", files.path().join("key").display())],
        clocks: clocks_can_move(),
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
    fixture.wait_replicating(LONG, "shop", "s1").await?;

    let sound = finds_only(&fixture.cluster, &[]).await?;
    let examined = sound["examined"].to_string();
    ensure!(
        ["m1, m2, m3", "w1, w2", "source s1 at", "target 127.0.0.1"].iter().all(|it| examined.contains(it)),
        "{examined}"
    );

    changed_since_the_start(&fixture).await?;
    retention(&mut fixture).await?;
    members(&mut fixture.cluster, &authority, files.path()).await
}

async fn changed_since_the_start(fixture: &Fixture) -> Result<()> {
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
    let answer = finds(
        cluster,
        &[
            ("Critical", "binlog-format", "source s1: binlog_format is MIXED"),
            ("Critical", "replication-privilege", "account dm lacks REPLICATION CLIENT"),
            ("Warning", "sync-binlog", "sync_binlog is 0"),
            ("Warning", "target-durability", "innodb_flush_log_at_trx_commit is 2"),
            ("Warning", "connections", "max_connections is 30"),
            ("Warning", "table-keys", "`shop`.`log`"),
        ],
    );
    let answer = answer.await?.to_string();
    ensure!(!answer.contains("`named`") && !answer.contains("`other`"), "{answer}");
    // Not together with the others: the task stops on a read-only target, and closes its connections.
    target.run(&["SET GLOBAL read_only = 1"]).await?;
    finds(cluster, &[("Warning", "target-read-only", "read_only")]).await?;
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
    finds_only(cluster, &["table-keys"]).await.map(drop)
}

async fn retention(fixture: &mut Fixture) -> Result<()> {
    let Fixture { cluster, source, target, .. } = fixture;
    let keep = |seconds: u64| format!("SET GLOBAL binlog_expire_logs_seconds = {seconds}");
    source.run(&[&keep(5 * 3600 + 1800)]).await?;
    let running = finds(cluster, &[("Warning", "binlog-expiry", "only 5 h")]).await?;
    ensure!(!kinds(&running).contains(&"binlog-retention"), "it has caught up: {running:#}");
    let left = ("Warning", "binlog-retention", "task shop on source s1: binlog retention left: 5 h");
    let mut holder = target.conn().await?;
    holder.query_drop("LOCK TABLES shop.t WRITE").await?;
    source.run(&["SET timestamp = UNIX_TIMESTAMP() - 500", "INSERT INTO shop.t VALUES (3)"]).await?;
    finds(cluster, &[("Warning", "lag", "shop"), left]).await?;
    holder.disconnect().await?;
    cluster.dmctl(&["pause-task", "shop"]).await?.success()?;
    source.run(&["INSERT INTO shop.t VALUES (2)", "FLUSH BINARY LOGS"]).await?;
    finds(cluster, &[("Notice", "paused", "shop"), left]).await?;

    // The next worker has never run the task: only the target knows its position.
    let worker = cluster.bound_worker("s1").await?.context("a worker")?;
    cluster.stop(&worker).await?;
    source.run(&[&keep(1800)]).await?;
    let wanted = [("Critical", "binlog-retention", " min"), ("Warning", "no-spare-worker", "only worker")];
    finds(cluster, &wanted).await?;

    wait_until_value(LONG, "a purge", || async {
        let mut conn = source.conn().await?;
        let names = |rows: Vec<(String, u64)>| rows.into_iter().map(|(name, _)| name).collect::<Vec<_>>();
        let last = names(conn.query("SHOW BINARY LOGS").await?).pop().context("a binlog")?;
        conn.query_drop(format!("PURGE BINARY LOGS TO '{last}'")).await?;
        Ok((names(conn.query("SHOW BINARY LOGS").await?) == [last]).then_some(()))
    })
    .await?;
    finds(cluster, &[("Critical", "binlog-purged", "task shop on source s1")]).await?;
    cluster.restart(&worker)?;
    cluster.wait_ready().await
}

async fn members(cluster: &mut Cluster, authority: &Authority, dir: &Path) -> Result<()> {
    authority.issue(dir, 10 * DAY + DAY / 2)?;
    let expires = |of: &'static str| ("Warning", "certificate-expires", of);
    finds(
        cluster,
        &["master m1 expires in 10 days", "master m2", "master m3", "worker w1", "worker w2"].map(expires),
    )
    .await?;
    if clocks_can_move() {
        let worker = cluster.bound_worker("s1").await?.context("a worker")?;
        cluster.move_clock(&worker, 600)?;
        let of_worker = format!("the clock of worker {worker}");
        finds(cluster, &[&of_worker, "source s1", "target "].map(|words| ("Warning", "clock", words)))
            .await?;
    }
    let leader = cluster.leader().await?;
    cluster.kill9(&leader)?;
    finds(cluster, &[("Warning", "no-spare-master", "2 of 3"), ("Warning", "master-offline", &leader)])
        .await?;

    for suffix in ["pem", "key"] {
        std::fs::copy(dir.join("node").with_extension(suffix), dir.join("own").with_extension(suffix))?;
    }
    replace(&dir.join("node.pem"), "half a file")?;
    wait_until_value(LONG, "certificate files that can't be used", || async {
        let answer = cluster.dmctl_as("own", &["doctor"]).await?.json()?;
        Ok(kinds(&answer).contains(&"certificate-files").then_some(()))
    })
    .await
}

#[tokio::test]
async fn a_first_cluster_is_told_what_it_lacks_and_a_hung_database_hides_nothing() -> Result<()> {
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
    fixture.wait_replicating(LONG, "old", "s2").await?;
    let of_s2 = [
        ("Warning", "source-durability", "source s2"),
        ("Warning", "gtid-off", "source s2"),
        ("Warning", "table-keys", "a key: `old`.`log`"),
    ];
    let shared = ("Warning", "target-durability", "target");
    let alone = [("Warning", "no-spare-master", "one master"), ("Warning", "no-secret-key", "m1"), shared];
    finds(&fixture.cluster, &[&of_s2[..], &alone].concat()).await?;

    fixture.source.freeze()?;
    let hung = ("Critical", "source-connection", "source s1");
    finds(&fixture.cluster, &[&of_s2[..], &[hung, shared]].concat()).await?;
    let terminal = Terminal::open(&fixture.cluster.master_addrs(), 80, 24).await?;
    terminal.begin("dmctl doctor").await?;
    let (text, code) = terminal.end().await?;
    ensure!(
        code == 2 && text.starts_with("CRITICAL") && text.lines().all(|line| cells(line) <= 80),
        "{text}"
    );
    line(text.lines().last().unwrap_or_default(), &["Found: ", " critical, ", " warnings"])?;
    fixture.source.thaw()?;

    fixture.cluster.kill9("w1")?;
    finds(&fixture.cluster, &[("Warning", "not-examined", "source s1, s2"), ("Critical", "no-worker", "s1")])
        .await?;
    if Disk::check().is_ok() {
        let disk = Disk::mount(&fixture.cluster.dir().join("w2"), 32)?;
        fixture.cluster.add_worker("w2", &[]).await?;
        disk.fill()?;
        finds(&fixture.cluster, &[("Warning", "disk-low", "worker w2")]).await?;
        fixture.cluster.kill9("w2")?;
    }
    Ok(())
}
