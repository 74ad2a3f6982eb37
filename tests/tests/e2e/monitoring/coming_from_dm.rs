//! Runs the commands of docs/guides/coming-from-dm.md in both directions. DM itself does not run: where the page
//! calls DM's dmctl, the test creates what DM would, namely the directory `dm-export` and rows in `dm_meta`.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use dm_proto::config::TaskConfig;
use dm_proto::pb::UnitType;
use dm_tests::{Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Scratch, wait_until, within};
use mysql_async::{Row, prelude::Queryable as _};

use super::{TIMEOUT, commands, read_repo_file, repo_path};

const EXPORT: &str = "tests/tests/e2e/monitoring/dm-export";
/// The exported files contain this password as DM's manual shows it, encrypted with DM's built-in key.
const PASSWORD: &str = "abc!@#123";
const SOURCES: [&str; 2] = ["mysql-01", "mariadb-02"];
/// Each task with the indexes of its sources. DM stops `shop` cleanly, and has applied `orders` beyond its
/// checkpoint.
const TASKS: [(&str, &[usize]); 2] = [("shop", &[0]), ("orders", &[0, 1])];

/// A binlog file name, a position and a GTID set.
type BinlogPoint = (String, u64, String);

struct DmSwitchover {
    cluster: Cluster,
    sources: [Database; 2],
    target: Database,
    /// The operator's working directory.
    dir: Scratch,
    /// The number of tasks that were handed back to DM.
    returned: usize,
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_move_from_dm_and_back_without_a_load() -> Result<()> {
    let dir = Scratch::new("move")?;
    let key = dir.path().join("key");
    std::fs::write(&key, "7".repeat(64))?;
    let master_args = vec![format!("--secret-key-path={}", key.display())];
    let start = |flavor| Database::start(flavor, DatabaseOptions::default());
    let (one, two, target, cluster) = tokio::try_join!(
        start(Flavor::MySql),
        start(Flavor::MariaDb),
        start(Flavor::MariaDb),
        Cluster::start_with(ClusterOptions {
            masters: 1,
            workers: 1,
            master_args,
            ..ClusterOptions::default()
        }),
    )?;
    let mut switchover = DmSwitchover { cluster, sources: [one, two], target, dir, returned: 0 };
    let outcome = switchover.run_documented_steps().await;
    switchover.cluster.attach_logs(outcome)
}

/// The password is readable even without a secret key. DM exports every configuration key, so only keys that
/// are set may cause a warning.
#[test]
fn an_exported_task_is_read_with_its_password_and_few_warnings() {
    let file = read_repo_file(&format!("{EXPORT}/tasks/shop.yaml")).replace("PORT_OF_target", "1");
    let task = TaskConfig::parse(&file).unwrap();
    assert_eq!(task.subtasks[0].target.password.expose(), PASSWORD);
    assert!(matches!(&task.warnings[..], [only] if only.contains("built-in key")), "{:?}", task.warnings);
    for key in ["mydumper-thread", "loader-thread", "syncer-thread"] {
        let task = TaskConfig::parse(&file.replace(&format!("{key}: 0"), &format!("{key}: 3"))).unwrap();
        assert!(task.warnings.iter().any(|warning| warning.contains(key)), "{:?}", task.warnings);
    }
}

impl DmSwitchover {
    async fn run_documented_steps(&mut self) -> Result<()> {
        self.simulate_dm_load().await?;
        let document = read_repo_file("docs/guides/coming-from-dm.md");
        let (forward, back) = document.split_once("## The way back").context("no way back")?;
        self.run_shell_blocks(forward).await?;
        self.write_to_sources(100).await?;
        self.wait_equal().await?;
        let log = self.cluster.member("w1")?.log_text()?;
        let has_run = |unit: UnitType| log.contains(&format!("unit={}", unit.as_str_name()));
        ensure!(has_run(UnitType::Sync) && !has_run(UnitType::Load), "tables were copied again");
        self.run_shell_blocks(back).await?;
        ensure!(self.returned == TASKS.len(), "not all tasks were handed back to DM");
        Ok(())
    }

    /// Runs the shell blocks of `text`. A line that names the task `shop` is repeated for each task.
    async fn run_shell_blocks(&mut self, text: &str) -> Result<()> {
        for line in commands::shell_lines(text) {
            for (task, sources) in if line.contains("shop") { &TASKS[..] } else { &TASKS[..1] } {
                let line = line.replace("shop", task);
                let words = commands::split_words(&line)?;
                match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                    ["tiup", "dmctl", "--master-addr", _, ref command @ ..] => {
                        self.simulate_dm_command(command, task, sources).await
                    }
                    _ => self.run_shell_line(&line).await,
                }
                .context(line)?;
            }
        }
        Ok(())
    }

    async fn run_shell_line(&self, line: &str) -> Result<()> {
        let programs = dm_tests::bin_dir()?;
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", line]).current_dir(self.dir.path()).kill_on_drop(true);
        shell.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH")?));
        let output =
            within(TIMEOUT, line, shell.env("DM_MASTER_ADDR", self.cluster.master_addrs()).output()).await?;
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        eprintln!("$ {line}\n{text}");
        ensure!(output.status.success() && !text.contains("\"result\": false"), "{text}");
        Ok(())
    }

    async fn simulate_dm_command(&mut self, command: &[&str], task: &str, sources: &[usize]) -> Result<()> {
        match command {
            ["config", "export", "--path", dir] => {
                self.copy_export(&repo_path(EXPORT), &self.dir.path().join(dir))
            }
            ["query-status", _] | ["shard-ddl-lock"] => Ok(()),
            ["stop-task", _] => self.stop_in_dm(task, sources).await,
            ["start-task", file] => {
                ensure!(self.dir.path().join(file).is_file(), "there is no such file");
                self.check_dm_can_resume(task, sources).await
            }
            _ => bail!("the test cannot simulate this command of DM"),
        }
    }

    /// Copies DM's export recursively, and fills in the ports of the test servers.
    fn copy_export(&self, from: &Path, to: &Path) -> Result<()> {
        if from.is_dir() {
            std::fs::create_dir(to)?;
            return std::fs::read_dir(from)?.try_for_each(|entry| {
                let name = entry?.file_name();
                self.copy_export(&from.join(&name), &to.join(&name))
            });
        }
        let mut text = std::fs::read_to_string(from)?;
        for (name, database) in SOURCES.into_iter().zip(&self.sources).chain([("target", &self.target)]) {
            text = text.replace(&format!("PORT_OF_{name}"), &database.port().to_string());
        }
        Ok(std::fs::write(to, text)?)
    }

    /// Creates what running DM tasks would have left: tables and rows on the sources and the target, and
    /// checkpoints.
    async fn simulate_dm_load(&self) -> Result<()> {
        for database in self.sources.iter().chain([&self.target]) {
            database.create_user("dm", PASSWORD, "ALL").await?;
        }
        for database in [&self.sources[0], &self.target] {
            database
                .run(&[
                    "CREATE DATABASE shop",
                    "CREATE TABLE shop.log (v INT)",
                    "INSERT INTO shop.log VALUES (1), (1)",
                ])
                .await?;
        }
        let orders = |table| format!("CREATE TABLE orders.{table} (id INT PRIMARY KEY, v INT)");
        self.target.run(&["CREATE DATABASE orders", &orders("t"), "CREATE DATABASE dm_meta"]).await?;
        for (n, source) in self.sources.iter().enumerate() {
            source.run(&["CREATE DATABASE orders", &orders("t_1")]).await?;
            self.apply_as_dm(n, &format!("INSERT INTO orders.t_1 VALUES ({n}, 0)")).await?;
        }
        for (task, sources) in TASKS {
            self.target
                .run(&[
                    &format!(
                        "CREATE TABLE dm_meta.{task}_syncer_checkpoint (id VARCHAR(32) NOT NULL, cp_schema VARCHAR(128) NOT NULL, \
                         cp_table VARCHAR(128) NOT NULL, binlog_name VARCHAR(128), binlog_pos INT UNSIGNED, binlog_gtid TEXT, \
                         exit_safe_binlog_name VARCHAR(128) DEFAULT '', exit_safe_binlog_pos INT UNSIGNED DEFAULT 0, \
                         exit_safe_binlog_gtid TEXT, table_info JSON NOT NULL, is_global BOOLEAN, \
                         create_time timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP, \
                         update_time timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, \
                         UNIQUE KEY uk_id_schema_table (id, cp_schema, cp_table))"
                    ),
                    &format!(
                        "CREATE TABLE dm_meta.{task}_lightning_checkpoint_list (task_name VARCHAR(255), source_name VARCHAR(255), \
                         status VARCHAR(10) DEFAULT 'init', PRIMARY KEY (task_name, source_name))"
                    ),
                ])
                .await?;
            for &n in sources {
                let (id, (file, pos, gtids)) = (SOURCES[n], self.binlog_end(n).await?);
                let table = if task == "shop" { "log" } else { "t_1" };
                self.target
                    .run(&[
                        &format!("INSERT INTO dm_meta.{task}_lightning_checkpoint_list VALUES ('{task}', '{id}', 'finished')"),
                        &format!(
                            "INSERT INTO dm_meta.{task}_syncer_checkpoint (id, cp_schema, cp_table, binlog_name, binlog_pos, \
                             binlog_gtid, table_info, is_global) VALUES ('{id}', '', '', '{file}', {pos}, '{gtids}', 'null', 1), \
                             ('{id}', '{task}', '{table}', '{file}', {pos}, '{gtids}', 'null', 0)"
                        ),
                    ])
                    .await?;
            }
        }
        Ok(())
    }

    /// Simulates DM applying its last changes and stopping `task`. After the last task, the sources get
    /// writes that are not replicated.
    async fn stop_in_dm(&self, task: &str, sources: &[usize]) -> Result<()> {
        if task == "shop" {
            self.apply_as_dm(0, "INSERT INTO shop.log VALUES (2), (2)").await?;
            let (file, pos, gtids) = self.binlog_end(0).await?;
            let sql = format!(
                "UPDATE dm_meta.shop_syncer_checkpoint SET binlog_name = '{file}', binlog_pos = {pos}, binlog_gtid = '{gtids}', \
                 exit_safe_binlog_name = '{file}', exit_safe_binlog_pos = {pos}, exit_safe_binlog_gtid = '{gtids}' WHERE is_global"
            );
            return self.target.run(&[&sql]).await;
        }
        for &n in sources {
            self.apply_as_dm(n, &format!("INSERT INTO orders.t_1 VALUES (1{n}, 0), (2{n}, 0)")).await?;
            self.apply_as_dm(n, &format!("UPDATE orders.t_1 SET id = 3{n} WHERE id = 1{n}")).await?;
            self.apply_as_dm(n, &format!("DELETE FROM orders.t_1 WHERE id = 2{n}")).await?;
        }
        self.write_to_sources(50).await
    }

    /// Checks that DM would resume `task` at the end of each source's binlog, without safe mode and with
    /// definitions from the target.
    async fn check_dm_can_resume(&mut self, task: &str, sources: &[usize]) -> Result<()> {
        ensure!(self.cluster.subtask(task, SOURCES[0]).await?.is_none(), "the task still runs in raft-dm");
        for &n in sources {
            let (file, pos, gtids) = self.binlog_end(n).await?;
            let sql = format!(
                "SELECT is_global, binlog_name, binlog_pos, exit_safe_binlog_name, exit_safe_binlog_pos, IF({n}, '', binlog_gtid) \
                 FROM dm_meta.{task}_syncer_checkpoint WHERE id = '{}'",
                SOURCES[n]
            );
            let found = sorted_rows(&self.target, &sql).await?;
            ensure!(
                found == [format!("1 {file} {pos} {file} {pos} {gtids}")],
                "{found:?} at {file}:{pos} {gtids}"
            );
        }
        self.returned += 1;
        Ok(())
    }

    /// Runs `sql` on a source and on the target, as if DM had replicated it.
    async fn apply_as_dm(&self, source: usize, sql: &str) -> Result<()> {
        self.sources[source].run(&[sql]).await?;
        self.target.run(&[&sql.replace("t_1", "t")]).await
    }

    /// Writes to every source table, with new keys starting at `id`.
    async fn write_to_sources(&self, id: usize) -> Result<()> {
        self.sources[0].run(&["INSERT INTO shop.log VALUES (1), (3)"]).await?;
        for (n, source) in self.sources.iter().enumerate() {
            source
                .run(&[
                    &format!("INSERT INTO orders.t_1 VALUES ({}, 0)", id + n),
                    "UPDATE orders.t_1 SET v = v + 1",
                ])
                .await?;
        }
        Ok(())
    }

    /// Waits until every task is `synced`, as the page instructs, and the target has the sources' rows.
    async fn wait_equal(&self) -> Result<()> {
        wait_until(TIMEOUT, "the target has the sources' rows", async || {
            for (task, sources) in TASKS {
                for &n in sources {
                    let status = self
                        .cluster
                        .subtask(task, SOURCES[n])
                        .await?
                        .context("the subtask is not running")?;
                    ensure!(status["sync"]["synced"] == true, "{status}");
                }
            }
            let mut orders = sorted_rows(&self.sources[0], "SELECT * FROM orders.t_1").await?;
            orders.extend(sorted_rows(&self.sources[1], "SELECT * FROM orders.t_1").await?);
            orders.sort();
            let merged = sorted_rows(&self.target, "SELECT * FROM orders.t").await?;
            ensure!(orders == merged, "{orders:?} became {merged:?}");
            let log = "SELECT * FROM shop.log";
            Ok(sorted_rows(&self.sources[0], log).await? == sorted_rows(&self.target, log).await?)
        })
        .await
    }

    /// Returns the current binlog position of a source. Only the first source, which has `enable-gtid`,
    /// includes GTIDs.
    async fn binlog_end(&self, source: usize) -> Result<BinlogPoint> {
        let database = &self.sources[source];
        let sql = database.server().show_binlog_status();
        let mut conn = database.conn().await?;
        let row: Row = conn.query_first(sql).await?.context("no binlog")?;
        conn.disconnect().await?;
        Ok((
            row.get(0).context("no file")?,
            row.get(1).context("no position")?,
            row.get(4).unwrap_or_default(),
        ))
    }
}

/// Runs the query, and returns its rows as sorted lines of space-separated values.
async fn sorted_rows(database: &Database, sql: &str) -> Result<Vec<String>> {
    let mut conn = database.conn().await?;
    let found: Vec<Row> = conn.query(sql).await?;
    conn.disconnect().await?;
    let text = |row: &Row| {
        (0..row.len())
            .map(|at| row.get::<Option<String>, _>(at).flatten().unwrap_or_default())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let mut rows: Vec<String> = found.iter().map(text).collect();
    rows.sort();
    Ok(rows)
}
