//! A task that merges the tables `NAME_*` of two sources into `NAME`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    ClusterOptions, Database, DatabaseOptions, Fixture, FixtureOptions, Scratch, Server, SourceFile,
    TaskFile, wait_until, wait_until_value,
};
use mysql_async::prelude::Queryable as _;
use serde_json::Value as Json;

pub(super) const TASK: &str = "shop";
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const SOURCES: [&str; 2] = ["s0", "s1"];

/// The name of a merged table, and the numbers of its shards. Shards from 10 on are on the second source.
pub(super) type Table = (&'static str, &'static [usize]);

pub(super) struct Merge {
    pub f: Fixture,
    pub task: TaskFile,
    holds: Scratch,
}

impl Merge {
    /// Creates the sources, and the shards with two rows each.
    pub(super) async fn prepare(
        [first, second, target]: [Server; 3],
        mode: &str,
        tables: &[Table],
    ) -> Result<Self> {
        let holds = Scratch::new("holds")?;
        std::fs::create_dir(holds.path().join("w1"))?;
        let env = vec![("RAFT_DM_HOLD_DIR".to_owned(), holds.path().display().to_string())];
        let mut options =
            FixtureOptions::new(ClusterOptions { masters: 1, workers: 1, env, ..ClusterOptions::default() });
        (options.source.0, options.target.0) = (first, target);
        options.extra_sources.push((second, DatabaseOptions::default()));
        let f = Fixture::start_with(options).await?;
        for (id, source) in SOURCES.into_iter().zip([&f.source, &f.extra_sources[0]]) {
            source.run(&["CREATE DATABASE shop CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"]).await?;
            f.cluster.create_source(&SourceFile::new(id, source)).await?;
        }
        let names: Vec<&str> = tables.iter().map(|(name, _)| *name).collect();
        let mut task = f.task_file(TASK, SOURCES[0], &["shop"]);
        task.sources = SOURCES.map(str::to_owned).to_vec();
        task.instance.push(format!("route-rules: [{}]", names.join(", ")));
        task.extra.push(format!("shard-mode: {mode}\nroutes:"));
        task.extra.extend(names.iter().map(|name| {
            format!("  {name}: {{schema-pattern: shop, table-pattern: {name}_*, target-schema: shop, target-table: {name}}}")
        }));
        let merge = Self { f, task, holds };
        let create = "CREATE TABLE $t (id INT PRIMARY KEY, v INT, x VARCHAR(9))";
        for table in tables {
            merge.run(*table, &[create, "INSERT INTO $t VALUES ($n01, 1, '11'), ($n02, 2, '22')"]).await?;
        }
        Ok(merge)
    }

    pub(super) async fn start(servers: [Server; 3], mode: &str, tables: &[Table]) -> Result<Self> {
        let merge = Self::prepare(servers, mode, tables).await?;
        merge.f.cluster.start_task(&merge.task).await?;
        merge.wait_synced().await?;
        Ok(merge)
    }

    fn source(&self, shard: usize) -> &Database {
        if shard < 10 { &self.f.source } else { &self.f.extra_sources[0] }
    }

    /// Runs all statements on one shard after the other. `$t` stands for the shard's name, and `$n` for its number.
    pub(super) async fn run(&self, (name, shards): Table, statements: &[&str]) -> Result<()> {
        for shard in shards {
            let mut conn = self.source(*shard).conn().await?;
            for sql in statements {
                conn.query_drop(
                    sql.replace("$t", &format!("shop.{name}_$n")).replace("$n", &shard.to_string()),
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Waits until `is_expected` accepts the status of the subtask on `source`, and returns it.
    pub(super) async fn wait_status(
        &self,
        source: &str,
        is_expected: impl Fn(&Json) -> bool,
    ) -> Result<Json> {
        wait_until_value(TIMEOUT, &format!("the status of {source}"), async || {
            let status = self.f.cluster.subtask(TASK, source).await?.unwrap_or_default();
            ensure!(is_expected(&status), "{status}");
            Ok(Some(status))
        })
        .await
    }

    pub(super) async fn wait_synced(&self) -> Result<()> {
        for source in SOURCES {
            self.wait_status(source, |status| status["sync"]["synced"] == true).await?;
        }
        Ok(())
    }

    /// Checks that the merged table has the columns and rows of its shards as soon as the task is synced.
    pub(super) async fn check_equal(&self, (name, shards): Table) -> Result<()> {
        self.wait_synced().await?;
        let mut expected = Vec::new();
        for shard in shards {
            expected.extend(rows(self.source(*shard), &format!("SELECT * FROM shop.{name}_{shard}")).await?);
        }
        expected.sort();
        let found = rows(&self.f.target, &format!("SELECT * FROM shop.{name}")).await?;
        ensure!(found == expected, "table {name} has {found:#?} instead of {expected:#?}");
        Ok(())
    }

    /// Runs the command in `advice` that starts with `dmctl VERB`, and returns its output.
    pub(super) async fn follow(&self, advice: &str, verb: &str) -> Result<String> {
        let command = advice.split('`').find(|part| part.starts_with(&format!("dmctl {verb}")));
        let mut words = command.and_then(shlex::split).with_context(|| format!("no `{verb}` in {advice}"))?;
        // A repair asks for confirmation.
        words.extend((verb == "diff").then(|| "--yes".to_owned()));
        Ok(self.f.cluster.dmctl(&words[1..]).await?.success()?.to_string())
    }

    /// Runs `shard-ddl-lock unlock` for a merged table, and returns the message.
    pub(super) async fn unlock(&self, name: &str, flags: &[&str]) -> Result<String> {
        let lock = format!("{TASK}-`shop`.`{name}`");
        let response =
            self.f.cluster.dmctl(&[&["shard-ddl-lock", "unlock", &lock], flags].concat()).await?.json()?;
        Ok(text(&response["msg"]).to_owned())
    }

    /// Runs a statement like [`Self::run`], and kills and restarts the worker when it reaches `failpoint`.
    pub(super) async fn run_and_kill(&mut self, table: Table, sql: &str, failpoint: &str) -> Result<()> {
        let armed = self.holds.path().join("w1").join(failpoint);
        let held = armed.with_extension("held");
        std::fs::write(&armed, "")?;
        self.run(table, &[sql]).await?;
        wait_until(TIMEOUT, failpoint, async || Ok(held.exists())).await?;
        self.f.cluster.kill9("w1")?;
        std::fs::remove_file(held)?;
        self.f.cluster.restart("w1")
    }

    pub(super) async fn wait_for_row(&self, name: &str, id: u32) -> Result<()> {
        let sql = format!("SELECT id FROM shop.{name} WHERE id = {id}");
        wait_until(TIMEOUT, &sql, async || Ok(!rows(&self.f.target, &sql).await?.is_empty())).await
    }
}

pub(super) fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the sorted rows of a query, each as its sorted `column=value` pairs.
pub(super) async fn rows(server: &Database, sql: &str) -> Result<Vec<String>> {
    let format = |row: mysql_async::Row| {
        let columns = row.columns();
        let mut pairs: Vec<_> = columns
            .iter()
            .zip(row.unwrap())
            .map(|(c, v)| format!("{}={}", c.name_str(), v.as_sql(true)))
            .collect();
        pairs.sort();
        pairs.join(" ")
    };
    let mut rows = server.conn().await?.query_map(sql, format).await?;
    rows.sort();
    Ok(rows)
}
