//! Replays the upgrade scripts of applications under a running `dmctl migrate`, with rows in the tables.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use dm_tests::{DatabaseOptions, Pair, pairs, wait_until_value};
use regex::Regex;
use serde_json::Value as Json;
use tokio::process::Command;

use super::TIMEOUT;
use super::filler::fill_empty_tables;
use super::packages::{Packages, run};
use crate::migrate::user::{PASSWORD, Run, User};

const DATABASE: &str = "app";

struct History {
    /// The oldest schema, followed by the upgrades.
    scripts: Vec<String>,
    sql_mode: &'static str,
    /// The suffixes of the tables in which the application's own triggers or upgrades reject arbitrary rows.
    unfilled: &'static [&'static str],
}

/// Kea's installation script consists of schema 1.0 and the SQL of each upgrade.
fn kea(share: &Path) -> Result<History> {
    let all = std::fs::read_to_string(share.join("kea/scripts/mysql/dhcpdb_create.mysql"))?;
    let scripts = Regex::new("(?m)^.*This line concludes.*$")?.split(&all).map(str::to_owned).collect();
    Ok(History { scripts, sql_mode: "DEFAULT", unfilled: &["_audit", "_client_class", "_class_dependency"] })
}

fn roundcube(share: &Path) -> Result<History> {
    let mut scripts = vec![include_str!("roundcube_base.sql").to_owned()];
    scripts.extend(read_versioned_scripts(&share.join("roundcube/SQL/mysql"))?);
    Ok(History { scripts, sql_mode: "DEFAULT", unfilled: &[] })
}

/// ZoneMinder's first scripts predate strict mode and the keyword ENGINE. Its later scripts need InnoDB, to which its
/// upgrade program converts the tables.
fn zoneminder(share: &Path) -> Result<History> {
    let old_engine = Regex::new("(?i)TYPE *= *MyISAM")?;
    let mut scripts = vec![include_str!("zoneminder_base.sql").to_owned()];
    for script in read_versioned_scripts(&share.join("zoneminder/db"))? {
        let script = old_engine.replace_all(&script, "ENGINE=InnoDB");
        scripts.push(script.replace("source /usr/share", &format!("source {}", share.display())));
    }
    Ok(History { scripts, sql_mode: "''", unfilled: &[] })
}

/// Returns the contents of the files that have a version in their names, oldest first.
fn read_versioned_scripts(directory: &Path) -> Result<Vec<String>> {
    let mut scripts = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().display().to_string();
        let version: Vec<u64> = name.split(['-', '.']).filter_map(|part| part.parse().ok()).collect();
        if !version.is_empty() {
            scripts.push((version, std::fs::read_to_string(entry.path())?));
        }
    }
    scripts.sort();
    Ok(scripts.into_iter().map(|(_, script)| script).collect())
}

impl History {
    /// Runs a script on the source with the command-line client, which knows DELIMITER, and fills the empty tables.
    async fn apply(&self, user: &User, number: usize) -> Result<()> {
        let file = user.path("script.sql");
        std::fs::write(&file, format!("SET sql_mode = {};\n{}", self.sql_mode, self.scripts[number]))?;
        let mut client = Command::new("mariadb");
        client.args(["--no-defaults", "--default-character-set=utf8mb4", "--host=127.0.0.1", "--user=mover"]);
        client.arg(format!("--port={}", user.source.port())).arg(DATABASE).env("MYSQL_PWD", PASSWORD);
        run(client.stdin(std::fs::File::open(file)?)).await.with_context(|| format!("script {number}"))?;
        fill_empty_tables(&user.source, DATABASE, self.unfilled).await
    }
}

async fn replay(read_history: fn(&Path) -> Result<History>, (source, target): Pair) -> Result<()> {
    let history = read_history(&Packages::unpack().await?.root.join("usr/share"))?;
    ensure!(history.scripts.len() > 20, "the package has only {} scripts", history.scripts.len());
    let options = DatabaseOptions::default().line("log-bin-trust-function-creators=1");
    let user = User::between([(source, options.clone()), (target, options)]).await?;
    user.grant_everything().await?;
    user.source.run(&[&format!("CREATE DATABASE {DATABASE}")]).await?;
    history.apply(&user, 0).await?;
    let migration = user.migrate_with(&[], [DATABASE, ""], &[])?;
    migration.wait_for(&["all equal"]).await?;

    for number in 1..history.scripts.len() {
        history.apply(&user, number).await?;
    }
    wait_until_synced(&user, &migration).await?;
    user.assert_equal(&[DATABASE]).await?;
    // The diff also compares the definitions.
    user.beside(&migration, &format!("diff {DATABASE} --output table"))?.expect(0, &["equal"]).await.map(drop)
}

/// Waits until the task has applied and verified everything, and fails if it stops.
async fn wait_until_synced(user: &User, migration: &Run) -> Result<()> {
    user.source.run(&[&format!("CREATE TABLE {DATABASE}.end_marker (id INT PRIMARY KEY)")]).await?;
    let marker = "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_NAME = 'end_marker'";
    let subtask = wait_until_value(3 * TIMEOUT, "the task to catch up", async || {
        let has_marker = user.target.value::<bool>(marker).await?;
        let mut query = user.beside(migration, &format!("query-status {DATABASE} --output json"))?;
        query.process.wait_for_exit(TIMEOUT).await?;
        let status: Json = serde_json::from_str(&query.output()?)?;
        let subtask = &status["sources"][0]["subTaskStatus"][0];
        ensure!(
            subtask["stage"] == "Paused" || (has_marker && subtask["sync"]["synced"] == true),
            "{status}"
        );
        Ok(Some(subtask.clone()))
    })
    .await?;
    ensure!(subtask["stage"] == "Running", "the task has stopped: {:#}", subtask["result"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn kea_is_upgraded_on_mysql_57() -> Result<()> {
    Box::pin(replay(kea, pairs::MYSQL_57_TO_80)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn kea_is_upgraded_on_mariadb() -> Result<()> {
    Box::pin(replay(kea, pairs::MARIADB_TO_80)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn roundcube_is_upgraded_on_mysql_57() -> Result<()> {
    Box::pin(replay(roundcube, pairs::MYSQL_57_TO_84)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn roundcube_is_upgraded_on_mariadb() -> Result<()> {
    Box::pin(replay(roundcube, pairs::MARIADB_TO_80)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn zoneminder_is_upgraded_on_mysql_57() -> Result<()> {
    Box::pin(replay(zoneminder, pairs::MYSQL_57_TO_80)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn zoneminder_is_upgraded_on_mariadb() -> Result<()> {
    Box::pin(replay(zoneminder, pairs::MARIADB_TO_80)).await
}
