//! One migration from a MySQL into a target that is known only by its address.
use std::{panic::AssertUnwindSafe, time::Duration};

use anyhow::{Context as _, Result, anyhow, ensure};
use dm_tests::{Cluster, Database, DatabaseOptions, Flavor, SourceFile, StandIn, Switch, wait_until, within};
use futures::FutureExt as _;
use mysql_async::{Conn, Opts, OptsBuilder, Row, prelude::Queryable as _};
use serde_json::json;

pub const LONG: Duration = Duration::from_secs(120);

/// In all texts `~` stands for the name of its database, which is new at the target.
pub struct Migration {
    pub cluster: Cluster,
    pub source: Database,
    target: Opts,
    pub database: String,
}

/// A MySQL, the stand-in in front of it, and the way in.
pub async fn stand_in(switches: &[Switch]) -> Result<(Database, StandIn, Opts)> {
    let mysql =
        Database::start_target(Flavor::MySql, DatabaseOptions::default().line("local-infile=ON")).await?;
    let stand_in = StandIn::start(mysql.port(), switches).await?;
    let opts = OptsBuilder::from_opts(mysql.opts()).tcp_port(stand_in.port()).into();
    Ok((mysql, stand_in, opts))
}

/// Runs a test against the server of `RAFT_DM_TARGET`; without one, against stand-ins for an old and a new TiDB.
pub async fn at_any_server(test: impl AsyncFn(&mut Migration) -> Result<()>) -> Result<()> {
    if let Ok(url) = std::env::var("RAFT_DM_TARGET") {
        let opts = Opts::from_url(&url)
            .map_err(|_| anyhow!("RAFT_DM_TARGET is not mysql://USER:PASSWORD@HOST:PORT"))?;
        return at(OptsBuilder::from_opts(opts).prefer_socket(false).into(), &test).await;
    }
    for (version, switches) in [("6.5", Switch::tidb_6()), ("8.5", Switch::tidb_8())] {
        let (_mysql, _stand_in, opts) = stand_in(&switches).await?;
        at(opts, &test).await.with_context(|| format!("with the manners of TiDB {version}"))?;
    }
    Ok(())
}

/// Leaves nothing behind at the target, however the test ends.
pub async fn at(target: Opts, test: impl AsyncFnOnce(&mut Migration) -> Result<()>) -> Result<()> {
    let mut migration = Migration::to(target.clone(), Flavor::MySql).await?;
    let ended = AssertUnwindSafe(test(&mut migration)).catch_unwind().await;
    let (database, last_words) = (migration.database.clone(), migration.cluster.last_words());
    drop(migration);
    for suffix in ["", "_meta"] {
        rows(&target, &format!("DROP DATABASE IF EXISTS {database}{suffix}")).await?;
    }
    let left = rows(&target, &format!("SHOW DATABASES LIKE '{database}%'")).await?;
    ensure!(left.is_empty(), "left at the target: {left:?}");
    ended
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        .map_err(|error| anyhow!("{error:#}\n{last_words}"))
}

/// Sorted; text as an application with UTF-8 reads it.
pub async fn rows(server: &Opts, sql: &str) -> Result<Vec<String>> {
    let asking = async {
        let mut conn = Conn::new(server.clone()).await?;
        conn.query_drop("SET NAMES utf8mb4, time_zone = '+00:00'").await?;
        let rows: Vec<Row> = conn.query(sql).await?;
        conn.disconnect().await.map(|()| rows)
    };
    let text = |row: Row| row.unwrap().iter().map(|value| value.as_sql(true)).collect::<Vec<_>>().join(" ");
    let mut rows: Vec<String> = within(LONG, sql, asking).await?.into_iter().map(text).collect();
    rows.sort();
    Ok(rows)
}

impl Migration {
    pub async fn to(target: Opts, source: Flavor) -> Result<Self> {
        let (source, cluster) =
            tokio::try_join!(Database::start(source, DatabaseOptions::default()), Cluster::start(1, 2))?;
        cluster.create_source(&SourceFile::new("s", &source)).await?;
        let database = format!("raft_dm_test_{:08x}", rand::random::<u32>());
        source.run(&[&format!("CREATE DATABASE {database}")]).await?;
        Ok(Self { cluster, source, target, database })
    }

    /// At the source, in its database.
    pub async fn run(&self, statements: &[&str]) -> Result<()> {
        self.source.run(&[&[format!("USE {}", self.database).as_str()], statements].concat()).await
    }

    pub async fn at_target(&self, sql: &str) -> Result<Vec<String>> {
        rows(&self.target, &sql.replace('~', &self.database)).await
    }

    /// What `check-task` or `start-task` prints for task `t`, with more keys of its instance and more lines.
    pub async fn task(&self, command: &str, instance: &str, lines: &str) -> Result<String> {
        let to = &self.target;
        let target = json!({ "host": to.ip_or_hostname(), "port": to.tcp_port(), "user": to.user(), "password": to.pass().unwrap_or_default() });
        let rest = format!(
            "name: t\ntask-mode: all\nmeta-schema: ~_meta\nblock-allow-list: {{b: {{do-dbs: [~*]}}}}\n\
             mysql-instances: [{{source-id: s, block-allow-list: b, syncer-thread: 4, loader-thread: 4, {instance}}}]\n{lines}\n"
        );
        let file = self
            .cluster
            .write("t.yaml", &format!("target-database: {target}\n{}", rest.replace('~', &self.database)))?;
        Ok(self.cluster.dmctl(&[command, &file.display().to_string()]).await?.stdout)
    }

    /// Starts the task, and waits until it follows the binlog.
    pub async fn start(&self, instance: &str, lines: &str) -> Result<()> {
        let said = self.task("start-task", instance, lines).await?;
        ensure!(said.contains("\"result\": true"), "{said}");
        self.until_status("\"unit\":\"Sync\"").await
    }

    pub async fn until_status(&self, part: &str) -> Result<()> {
        wait_until(LONG, part, async || {
            let status = self.cluster.subtask("t", "s").await?.unwrap_or_default().to_string();
            ensure!(status.contains(part), "{status}");
            Ok(true)
        })
        .await
    }

    /// Once the task says `synced`, both queries have the same rows.
    pub async fn same(&self, source: &str, target: &str) -> Result<()> {
        self.until_status("\"synced\":true").await?;
        let (here, there) = (
            rows(&self.source.opts(), &source.replace('~', &self.database)).await?,
            self.at_target(target).await?,
        );
        let first = here.iter().zip(&there).find(|(a, b)| a != b);
        ensure!(
            !here.is_empty() && here == there,
            "{target}: {} rows for {}; {first:?}",
            there.len(),
            here.len()
        );
        Ok(())
    }

    pub async fn equal(&self, tables: &[&str]) -> Result<()> {
        for all in tables.iter().map(|table| format!("SELECT * FROM ~.{table}")) {
            self.same(&all, &all).await?;
        }
        Ok(())
    }

    pub async fn worker(&self) -> Result<String> {
        self.cluster.bound_worker("s").await?.context("no worker has the source")
    }

    pub async fn until_moved_from(&self, worker: &str) -> Result<()> {
        wait_until(LONG, "another worker", async || Ok(self.worker().await? != worker)).await
    }

    /// The other worker takes over, and this one comes back.
    pub async fn kill_worker(&mut self) -> Result<()> {
        let worker = self.worker().await?;
        self.cluster.kill9(&worker)?;
        self.until_moved_from(&worker).await?;
        self.cluster.restart(&worker)
    }
}
