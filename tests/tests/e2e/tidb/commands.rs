//! A fixture that migrates to a target of which only the address is known.
use std::{panic::AssertUnwindSafe, time::Duration};

use anyhow::{Context as _, Result, anyhow, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, SourceFile, StandIn, Switch, TaskFile, wait_until, within,
};
use easy_ext::ext;
use futures::FutureExt as _;
use mysql_async::{Conn, Opts, OptsBuilder, Row, prelude::Queryable as _};

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// A migration of one database that does not exist on the target yet. In queries and task files, `~` stands
/// for the database name.
pub(super) type Migration = dm_tests::Migration<Opts>;

/// Starts MySQL behind a TiDB stand-in, and returns both with the options for connecting to the stand-in.
pub(super) async fn start_stand_in(switches: &[Switch]) -> Result<(Database, StandIn, Opts)> {
    let mysql =
        Database::start_target(Flavor::MySql, DatabaseOptions::default().line("local-infile=ON")).await?;
    let stand_in = StandIn::start(mysql.port(), switches).await?;
    let opts = OptsBuilder::from_opts(mysql.opts()).tcp_port(stand_in.port()).into();
    Ok((mysql, stand_in, opts))
}

/// Runs `test` against the server in `RAFT_DM_TARGET` or, if that is unset, against stand-ins for TiDB 6.5
/// and 8.5.
pub(super) async fn with_each_target(test: impl AsyncFn(&mut Migration) -> Result<()>) -> Result<()> {
    if let Ok(url) = std::env::var("RAFT_DM_TARGET") {
        let opts = Opts::from_url(&url)
            .map_err(|_| anyhow!("RAFT_DM_TARGET is not mysql://USER:PASSWORD@HOST:PORT"))?;
        return with_target(OptsBuilder::from_opts(opts).prefer_socket(false).into(), &test).await;
    }
    for (version, switches) in [("6.5", Switch::tidb_6()), ("8.5", Switch::tidb_8())] {
        let (_mysql, _stand_in, opts) = start_stand_in(&switches).await?;
        with_target(opts, &test).await.with_context(|| format!("on the stand-in for TiDB {version}"))?;
    }
    Ok(())
}

/// Runs `test` with a migration to `target`, then drops its databases there, even if the test fails or
/// panics.
pub(super) async fn with_target(
    target: Opts,
    test: impl AsyncFnOnce(&mut Migration) -> Result<()>,
) -> Result<()> {
    let mut migration = prepare(target.clone(), Flavor::MySql).await?;
    let outcome = AssertUnwindSafe(test(&mut migration)).catch_unwind().await;
    let (database, log_tails) = (migration.database().to_owned(), migration.cluster.log_tails());
    drop(migration);
    for suffix in ["", "_meta"] {
        sorted_rows(&target, &format!("DROP DATABASE IF EXISTS {database}{suffix}")).await?;
    }
    let left = sorted_rows(&target, &format!("SHOW DATABASES LIKE '{database}%'")).await?;
    ensure!(left.is_empty(), "left on the target: {left:?}");
    outcome
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        .map_err(|error| anyhow!("{error:#}\n{log_tails}"))
}

/// Runs the query with utf8mb4 and UTC, and returns its rows as sorted lines of SQL literals.
pub(super) async fn sorted_rows(server: &Opts, sql: &str) -> Result<Vec<String>> {
    let query = async {
        let mut conn = Conn::new(server.clone()).await?;
        conn.query_drop("SET NAMES utf8mb4, time_zone = '+00:00'").await?;
        let rows: Vec<Row> = conn.query(sql).await?;
        conn.disconnect().await.map(|()| rows)
    };
    let text = |row: Row| row.unwrap().iter().map(|value| value.as_sql(true)).collect::<Vec<_>>().join(" ");
    let mut rows: Vec<String> = within(TIMEOUT, sql, query).await?.into_iter().map(text).collect();
    rows.sort();
    Ok(rows)
}

/// Starts a source with an empty database, and a cluster without a task.
pub(super) async fn prepare(target: Opts, source: Flavor) -> Result<Migration> {
    let (source, cluster) =
        tokio::try_join!(Database::start(source, DatabaseOptions::default()), Cluster::start(1, 2))?;
    cluster.create_source(&SourceFile::new("s", &source)).await?;
    let database = format!("raft_dm_test_{:08x}", rand::random::<u32>());
    source.run(&[&format!("CREATE DATABASE {database}")]).await?;
    let task = TaskFile {
        name: "t".to_owned(),
        mode: "all".to_owned(),
        target_host: target.ip_or_hostname().to_owned(),
        target_port: target.tcp_port(),
        target_user: (
            target.user().unwrap_or_default().to_owned(),
            target.pass().unwrap_or_default().to_owned(),
        ),
        target_settings: Vec::new(),
        sources: vec!["s".to_owned()],
        schemas: vec![format!("{database}*")],
        instance: vec!["syncer-thread: 4".to_owned(), "loader-thread: 4".to_owned()],
        extra: vec![format!("meta-schema: {database}_meta")],
    };
    Ok(Migration { cluster, source, extra_sources: Vec::new(), target, task })
}

#[ext(TargetCommands)]
pub(super) impl Migration {
    fn database(&self) -> &str {
        self.task.schemas[0].trim_end_matches('*')
    }

    /// Runs `statements` in the migrated database on the source.
    async fn run_on_source(&self, statements: &[&str]) -> Result<()> {
        self.source.run(&[&[format!("USE {}", self.database()).as_str()], statements].concat()).await
    }

    async fn query_target(&self, sql: &str) -> Result<Vec<String>> {
        sorted_rows(&self.target, &sql.replace('~', self.database())).await
    }

    /// Runs `command` (`check-task` or `start-task`) for the task `t`, and returns the output. `instance`
    /// adds a key to the task's instance, and `lines` adds top-level lines.
    async fn run_task_command(&self, command: &str, instance: &str, lines: &str) -> Result<String> {
        let mut task = self.task.clone();
        task.instance.push(instance.to_owned());
        task.extra.push(lines.replace('~', self.database()));
        let file = self.cluster.write("t.yaml", &task.yaml())?;
        Ok(self.cluster.dmctl(&[command, &file.display().to_string()]).await?.stdout)
    }

    /// Starts the task with the additions of `run_task_command`, and waits until it reaches the sync unit.
    async fn start_task_with(&self, instance: &str, lines: &str) -> Result<()> {
        let output = self.run_task_command("start-task", instance, lines).await?;
        ensure!(output.contains("\"result\": true"), "{output}");
        self.wait_for_status("\"unit\":\"Sync\"").await
    }

    /// Waits until the subtask's status, as compact JSON, contains `part`.
    async fn wait_for_status(&self, part: &str) -> Result<()> {
        wait_until(TIMEOUT, part, async || {
            let status = self.cluster.subtask("t", "s").await?.unwrap_or_default().to_string();
            ensure!(status.contains(part), "{status}");
            Ok(true)
        })
        .await
    }

    /// Waits until the task is synced, and checks that the queries `source` and `target` return the same,
    /// non-empty result.
    async fn assert_same_rows(&self, source: &str, target: &str) -> Result<()> {
        self.wait_for_status("\"synced\":true").await?;
        let (source_rows, target_rows) = (
            sorted_rows(&self.source.opts(), &source.replace('~', self.database())).await?,
            self.query_target(target).await?,
        );
        let first = source_rows.iter().zip(&target_rows).find(|(a, b)| a != b);
        ensure!(
            !source_rows.is_empty() && source_rows == target_rows,
            "{target}: {} rows instead of {}; first difference: {first:?}",
            target_rows.len(),
            source_rows.len()
        );
        Ok(())
    }

    async fn assert_tables_equal(&self, tables: &[&str]) -> Result<()> {
        for all in tables.iter().map(|table| format!("SELECT * FROM ~.{table}")) {
            self.assert_same_rows(&all, &all).await?;
        }
        Ok(())
    }
}
