//! A task that migrates the database `shop` with its objects.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_proto::config::{SourceConfig, SubtaskConfig, TaskConfig};
use dm_tests::{Database, FixtureOptions, Migration, Pair, SourceFile, TaskFile, wait_until};
use dm_worker_db::problem::Problem;
use dm_worker_objects::{Tolerance, review_objects};
use easy_ext::ext;
use mysql_async::{Row, Value, prelude::Queryable as _};
use serde_json::Value as Json;

pub(crate) const TASK: &str = "move";
pub(crate) const SOURCES: [&str; 2] = ["source-01", "source-02"];
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs `scenario` with an empty database `shop` on each of `sources` servers. The task has not been started.
pub(crate) async fn with_migration(
    pair: Pair,
    sources: usize,
    scenario: impl AsyncFnOnce(&mut Migration) -> Result<()>,
) -> Result<()> {
    let mut options = FixtureOptions::between(pair, 1);
    options.extra_sources = vec![options.source.clone(); sources - 1];
    let mut migration = Migration::prepare(options, TASK, &SOURCES, &["shop", "spare"]).await?;
    migration.task.extra.push("objects: [views, routines, triggers, events]".to_owned());
    for server in migration.sources() {
        server.run(&["CREATE DATABASE shop CHARACTER SET utf8mb4"]).await?;
    }
    migration.run(scenario).await
}

/// Returns the rows of a query, with spaces between the values and `; ` between the rows.
pub(crate) async fn select(server: &Database, sql: &str) -> Result<String> {
    let rows: Vec<Row> = server.conn().await?.query(sql).await.context(sql.to_owned())?;
    let text = |value| match value {
        Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        other => other.as_sql(false),
    };
    let line = |row: Row| Vec::from_iter(row.unwrap().into_iter().map(text)).join(" ");
    Ok(Vec::from_iter(rows.into_iter().map(line)).join("; "))
}

pub(crate) fn parse_files(source: &SourceFile, task: &TaskFile) -> Result<(SourceConfig, SubtaskConfig)> {
    let subtask = TaskConfig::parse(&task.yaml())?.subtask(&source.id).context("no subtask")?;
    Ok((SourceConfig::parse(&source.yaml())?, subtask))
}

#[ext(ObjectCommands)]
pub(crate) impl Migration {
    fn configs(&self) -> Result<(SourceConfig, SubtaskConfig)> {
        parse_files(&SourceFile::new(SOURCES[0], &self.source), &self.task)
    }

    /// Runs statements in `shop` on the first source, and waits until the task is synced.
    async fn change(&self, statements: &[&str]) -> Result<()> {
        self.source.run(&[&["USE shop"], statements].concat()).await?;
        self.wait_replicated().await
    }

    async fn assert_target(&self, sql: &str, expected: &str) -> Result<()> {
        let found = select(&self.target, sql).await?;
        ensure!(found == expected, "{sql}:\n   found {found}\nexpected {expected}");
        Ok(())
    }

    /// Waits until the task has one finding for each of `texts`, and no other.
    async fn wait_findings(&self, texts: &[&str]) -> Result<()> {
        wait_until(TIMEOUT, &format!("the findings {texts:?}"), async || {
            let mut found = Vec::new();
            for source in &self.task.sources {
                let status = self.cluster.subtask(TASK, source).await?.context("no subtask")?;
                found.extend(status["findings"].as_array().into_iter().flatten().map(Json::to_string));
            }
            let has = |text: &&str| found.iter().any(|f| f.contains(text) && f.contains("51120"));
            ensure!(found.len() == texts.len() && texts.iter().all(has), "{found:#?}");
            Ok(true)
        })
        .await
    }

    async fn blockers(&self) -> Result<Vec<Problem>> {
        let (source, subtask) = self.configs()?;
        let lines = review_objects(&source, &subtask, Tolerance::Nothing).await?;
        Ok(lines.into_iter().filter(Problem::is_blocker).collect())
    }

    /// Returns the number of objects that `dmctl diff` has compared, followed by those that are not equal.
    async fn diff(&self, args: &[&str]) -> Result<String> {
        let args = [&["diff", TASK, "--output", "json"], args].concat();
        let report = self.cluster.dmctl(&args).await?.json()?;
        let mut parts = vec![report["objects"].to_string()];
        let unequal = report["objectDifferences"].as_array().with_context(|| report.to_string())?;
        parts.extend(unequal.iter().map(|object| format!("{} {}", object["name"], object["state"])));
        Ok(parts.join("; ").replace('"', ""))
    }
}
