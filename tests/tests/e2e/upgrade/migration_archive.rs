//! Saves and restores all that `dmctl migrate` has stored: its data directory, and the contents and binlogs of both servers.

use std::{fs::File, net::Ipv4Addr, path::Path};

use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Proxy, Server, wait_until, wait_until_value, within};
use tokio::process::Command;

use super::archive::{TIMEOUT, pack_archive, unpack_archive};
use crate::migrate::user::{Run, User, is_running, url_at};

const DATA_DIR: &str = "data-dir";

/// The moment at which a migration is archived.
#[derive(Debug, Clone, Copy)]
pub(super) struct Phase {
    pub name: &'static str,
    /// The port of the source in the stored files. The target has the next one. Both are below the range of `free_port`.
    pub port: u16,
}

/// Two servers with the addresses and server ids that an archive refers to.
pub(super) struct ArchivedMigration {
    pub user: User,
    phase: Phase,
    proxies: [Proxy; 2],
}

impl ArchivedMigration {
    /// Starts the servers of [`User`]. Waits while another run holds the ports.
    pub(super) async fn start(phase: Phase) -> Result<Self> {
        let server = |id| {
            (
                Server::MariaDb,
                DatabaseOptions { server_id: Some(id), ..DatabaseOptions::default() }
                    .line("event-scheduler=ON"),
            )
        };
        let user = User::between([server(71), server(72)]).await?;
        user.grant_everything().await?;
        let proxies = wait_until_value(TIMEOUT, "the archive's ports to be free", async || {
            let to_source = Proxy::start_at(Ipv4Addr::LOCALHOST, phase.port, user.source.port()).await?;
            let to_target = Proxy::start_at(Ipv4Addr::LOCALHOST, phase.port + 1, user.target.port()).await?;
            Ok(Some([to_source, to_target]))
        })
        .await?;
        Ok(Self { user, phase, proxies })
    }

    /// Starts or resumes the migration of `shop` with all objects.
    pub(super) fn migrate(&self, flags: &[&str]) -> Result<Run> {
        let source = url_at(self.proxies[0].port(), "shop");
        let target = url_at(self.proxies[1].port(), "");
        self.dmctl(&[&["migrate", &source, &target, "--objects", "all"], flags].concat())
    }

    /// Runs a command on the migration's private cluster.
    pub(super) fn dmctl(&self, args: &[&str]) -> Result<Run> {
        self.user.dmctl(&[], &[args, &["--data-dir", &self.data_dir()]].concat())
    }

    pub(super) fn data_dir(&self) -> String {
        self.user.path(DATA_DIR)
    }

    /// Kills the migration, and writes the archive.
    pub(super) async fn save(self, mut run: Run, release: &str) -> Result<()> {
        let members = run.children()?;
        run.process.kill9()?;
        wait_until(TIMEOUT, "the cluster to exit", async || Ok(!members.iter().copied().any(is_running)))
            .await?;
        self.save_stopped(release).await
    }

    /// Writes the archive of a migration that has exited.
    pub(super) async fn save_stopped(mut self, release: &str) -> Result<()> {
        let home = self.user.home.path();
        for (side, server) in [("source", &mut self.user.source), ("target", &mut self.user.target)] {
            save_server(server, &home.join(side)).await?;
        }
        pack_archive(&archive_name(release, self.phase), home, &[DATA_DIR, "source", "target"])
    }

    pub(super) async fn restore(release: &str, phase: Phase) -> Result<Self> {
        let mut migration = Self::start(phase).await?;
        let User { source, target, home, .. } = &mut migration.user;
        unpack_archive(&archive_name(release, phase), home.path())?;
        for (side, server) in [("source", source), ("target", target)] {
            let dir = home.path().join(side);
            run_client(client("mariadb", server).stdin(File::open(dir.join("contents.sql"))?)).await?;
            server.restore_binlog(&dir).await?;
        }
        Ok(migration)
    }
}

fn archive_name(release: &str, phase: Phase) -> String {
    format!("migrate-{release}-{}", phase.name)
}

/// Saves the user's databases, the meta schema, the accounts and the binlog.
async fn save_server(server: &mut Database, dir: &Path) -> Result<()> {
    server
        .wait_for_row(
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = 'mover' HAVING COUNT(*) = 0",
        )
        .await?;
    let databases = "--all-databases --ignore-database=mysql --ignore-database=sys --add-drop-database --routines --events --hex-blob";
    // The accounts with other hosts belong to the machine.
    let accounts = "--no-create-info --replace --where=Host='%' mysql global_priv db";
    let mut contents = Vec::new();
    for selection in [databases, accounts] {
        contents.extend(b"USE mysql;\n");
        contents.extend(
            run_client(client("mariadb-dump", server).arg("--skip-comments").args(selection.split(' ')))
                .await?,
        );
    }
    server.save_binlog(dir).await?;
    Ok(std::fs::write(dir.join("contents.sql"), contents)?)
}

fn client(program: &str, server: &Database) -> Command {
    let mut command = Command::new(program);
    command
        .args(["--no-defaults", "--user=root", "--default-character-set=utf8mb4", "--socket"])
        .arg(server.socket());
    command.env("MYSQL_PWD", server.password()).kill_on_drop(true);
    command
}

async fn run_client(command: &mut Command) -> Result<Vec<u8>> {
    let output = within(TIMEOUT, "the client to exit", command.output()).await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}
