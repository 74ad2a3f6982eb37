//! Benchmarks for databases that exceed their memory, on servers with many cores.
pub mod cold;
pub mod migration;
pub mod threads;

use std::{path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{ChildProcess, Database, Program, bin_dir};

use crate::deployment::Deployment;

const TIMEOUT: Duration = Duration::from_secs(4 * 3600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const SCHEMA: &str = "large";
const ROWS_PER_INSERT: u64 = 50_000;

/// Creates a table outside the binlog. `values` are those of row `i`, which counts from 1.
async fn fill_table(server: &Database, name: &str, columns: &str, values: &str, rows: u64) -> Result<()> {
    let numbers = Vec::from_iter((1..=ROWS_PER_INSERT.min(rows)).map(|n| format!("({n})"))).join(",");
    let mut statements = vec![
        "SET sql_log_bin = 0, foreign_key_checks = 0".to_owned(),
        format!("CREATE DATABASE IF NOT EXISTS {SCHEMA}"),
        format!("USE {SCHEMA}"),
        format!("CREATE TABLE {name} ({columns}) CHARSET utf8mb4"),
        "CREATE TEMPORARY TABLE numbers (n BIGINT PRIMARY KEY)".to_owned(),
        format!("INSERT INTO numbers VALUES {numbers}"),
    ];
    for before in (0..rows).step_by(ROWS_PER_INSERT as usize) {
        statements.push(format!(
            "INSERT INTO {name} SELECT {values} FROM (SELECT n + {before} i FROM numbers) s WHERE i <= {rows}"
        ));
    }
    statements.push(format!("ANALYZE TABLE {name}"));
    server.run(&Vec::from_iter(statements.iter().map(String::as_str))).await
}

/// A running `dmctl migrate` on the deployment's cluster.
struct Migrate {
    process: ChildProcess,
    log: PathBuf,
}

impl Migrate {
    fn start(deployment: &Deployment, target_port: u16, flags: &[&str]) -> Result<Self> {
        let Deployment { cluster, source, .. } = deployment;
        let url = |port: u16| {
            format!("mysql://root:{}@127.0.0.1:{port}/{SCHEMA}?ssl-mode=DISABLED", source.password())
        };
        let log = cluster.write("migrate.log", "")?;
        let program = Program::new(bin_dir()?.join("dmctl")).args([
            "--master-addr",
            &cluster.master_addrs(),
            "migrate",
            &url(source.port()),
            &url(target_port),
            "--no-report",
        ]);
        Ok(Self { process: program.args(flags).env("HOME", cluster.dir()).output_to(&log).start()?, log })
    }

    fn output(&self) -> Result<String> {
        Ok(std::fs::read_to_string(&self.log)?)
    }

    /// Sleeps briefly, and returns whether the command has printed `text`. Fails if it has exited without.
    async fn poll(&mut self, text: &str) -> Result<bool> {
        tokio::time::sleep(POLL_INTERVAL).await;
        let status = self.process.try_wait()?;
        let output = self.output()?;
        ensure!(status.is_none() || output.contains(text), "{status:?}: {output}");
        Ok(output.contains(text))
    }

    async fn wait_for(&mut self, text: &str) -> Result<()> {
        while !self.poll(text).await? {}
        Ok(())
    }

    async fn finish(mut self) -> Result<String> {
        let status = self.process.wait_for_exit(TIMEOUT).await?;
        ensure!(status.success(), "{status}: {}", self.output()?);
        self.output()
    }
}
