//! Copies the same tables with other tools, for comparison.
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use dm_tests::{Database, within};
use futures::future::try_join_all;
use tokio::process::Command;

use super::shape::{Table, schemas};
use crate::bench::speed::copy_with_mariadb_dump;

const TIMEOUT: Duration = Duration::from_secs(1800);
/// Rows of one prepared file.
const FILE_ROWS: u32 = 25_000;

/// A tool that raft-dm's load is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Rival {
    /// SELECT INTO OUTFILE, LOAD DATA, and then the secondary indexes.
    Outfile,
    /// mydumper, then myloader.
    Mydumper,
    /// mariadb-dump | mariadb. Ignores `--distance`.
    MariadbDump,
    /// LOAD DATA of files that were exported beforehand.
    PreparedFiles,
}

/// The inputs of one copy by another tool.
pub(super) struct RivalCopy<'a> {
    pub source: &'a Database,
    pub target: &'a Database,
    /// The port of the target, or of the proxy in front of it.
    pub port: u16,
    pub tables: &'a [Table],
    pub connections: u32,
    pub dir: &'a Path,
}

impl RivalCopy<'_> {
    /// Allows `LOAD DATA LOCAL` and exports the input files, if `rival` needs that. This step is not timed.
    pub(super) async fn prepare(&self, rival: Rival) -> Result<()> {
        if matches!(rival, Rival::Outfile | Rival::PreparedFiles) {
            self.target.run(&["SET GLOBAL local_infile = ON"]).await?;
        }
        if rival != Rival::PreparedFiles {
            return Ok(());
        }

        for (table, from, file) in self.files() {
            let sql = format!(
                "SELECT * FROM {} WHERE id > {from} AND id <= {}",
                table.qualified_name(),
                from + FILE_ROWS
            );
            let mut client = mariadb_client(self.source, self.source.port());
            client
                .args(["-N", "-B", "--default-character-set=utf8mb4", "-e", &sql])
                .stdout(std::fs::File::create(file)?);
            run_command(client, "read rows for a file").await?;
        }
        Ok(())
    }

    /// Copies all tables with `rival`.
    pub(super) async fn run(&self, rival: Rival) -> Result<()> {
        match rival {
            Rival::Outfile => self.copy_through_outfiles().await?,
            Rival::PreparedFiles => self.load_files().await?,
            Rival::Mydumper => {
                for schema in schemas(self.tables) {
                    self.mydumper(schema).await?;
                }
            }
            Rival::MariadbDump => {
                for schema in schemas(self.tables) {
                    copy_with_mariadb_dump(self.source, self.target, schema).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the table, the id before the first row, and the path of each prepared file.
    fn files(&self) -> impl Iterator<Item = (&Table, u32, PathBuf)> {
        self.tables.iter().flat_map(move |table| {
            let file = move |from| (table, from, self.dir.join(format!("{}.{from}", table.qualified_name())));
            (0..table.rows).step_by(FILE_ROWS as usize).map(file)
        })
    }

    async fn load_files(&self) -> Result<()> {
        let mut conn = self.target.conn().await?;
        for table in self.tables {
            table.create(&mut conn).await?;
        }
        conn.disconnect().await?;

        let connections = self.connections as usize;
        let parts = (0..connections).map(async |part| {
            let load = |(table, _, file): (&Table, u32, PathBuf)| {
                format!(
                    "LOAD DATA LOCAL INFILE '{}' INTO TABLE {} CHARACTER SET utf8mb4;\n",
                    file.display(),
                    table.qualified_name()
                )
            };
            let script = self.dir.join(format!("part-{part}.sql"));
            std::fs::write(
                &script,
                self.files().skip(part).step_by(connections).map(load).collect::<String>(),
            )?;

            run_script(self.target, self.port, &script).await
        });
        try_join_all(parts).await.map(drop)
    }

    async fn mydumper(&self, schema: &str) -> Result<()> {
        let out = self.dir.join(schema);
        let login = |program, database, port| mydumper_command(program, database, port, self.connections);
        let mut dumper = login("mydumper", self.source, self.source.port());
        dumper.args(["-B", schema, "-o"]).arg(&out);
        if self.tables.len() < self.connections as usize {
            // Without `--rows`, mydumper reads each table on one connection.
            dumper.args(["--rows", "50000"]);
        }
        run_command(dumper, "mydumper").await?;

        let mut loader = login("myloader", self.target, self.port);
        // By default, myloader disables binary logging.
        loader.args(["--enable-binlog", "-d"]).arg(&out);
        run_command(loader, "myloader").await
    }
}

/// Returns the command line with which mydumper or myloader connects.
pub(super) fn mydumper_command(program: &str, database: &Database, port: u16, threads: u32) -> Command {
    let mut command = Command::new(program);
    command.args(["-h", "127.0.0.1", "-P", &port.to_string(), "-u", "root", "-p", database.password()]);
    command.args(["-t", &threads.to_string()]);
    command
}

fn mariadb_client(database: &Database, port: u16) -> Command {
    let mut command = Command::new("mariadb");
    command.args(["--protocol=tcp", "-h127.0.0.1", "-uroot"]).arg(format!("-P{port}"));
    command.env("MYSQL_PWD", database.password());
    command
}

/// Runs the statements of a file in one client, which may send local files.
pub(super) async fn run_script(server: &Database, port: u16, script: &Path) -> Result<()> {
    let mut client = mariadb_client(server, port);
    client.arg("--local-infile=1").stdin(std::fs::File::open(script)?).stdout(std::process::Stdio::null());
    run_command(client, &format!("run {}", script.display())).await
}

/// Runs `command` to completion. A failure includes `description` and the command's stderr.
pub(super) async fn run_command(mut command: Command, description: &str) -> Result<()> {
    let running = command
        .kill_on_drop(true)
        .stderr(std::process::Stdio::piped())
        .spawn()
        .with_context(|| description.to_owned())?;
    let output = within(TIMEOUT, description.to_owned(), running.wait_with_output()).await?;
    ensure!(
        output.status.success(),
        "{description} failed with {}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
