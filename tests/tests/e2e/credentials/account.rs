//! A database account whose password is kept in a file outside the cluster.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use dm_tests::{Cluster, Database, SourceFile, TaskFile, replace_file};
use mysql_async::{Conn, Opts, prelude::Queryable};

/// Every password of an [`Account`] starts with this text.
pub(super) const PASSWORD_PREFIX: &str = "hunter2-rotated-";

pub(super) struct Account {
    /// The name of the credential.
    name: &'static str,
    user: &'static str,
    root: Opts,
    pub file: PathBuf,
    /// A script that prints the file.
    pub program: PathBuf,
}

impl Account {
    /// Gives `user` its password number 0, and writes the file and the program into `directory`.
    pub(super) async fn new(
        name: &'static str,
        user: &'static str,
        server: &Database,
        directory: &Path,
    ) -> Result<Self> {
        let file = directory.join(format!("{name}.password"));
        let program = directory.join(format!("{name}.sh"));
        // The trace on standard error has the password, and must not reach the worker's log.
        fs::write(
            &program,
            format!("#!/bin/sh -ex\npassword=$(cat '{}')\necho \"$password\"\n", file.display()),
        )?;
        fs::set_permissions(&program, Permissions::from_mode(0o700))?;

        let account = Self { name, user, root: server.opts(), file, program };
        account.change_server(0).await?;
        account.change_file(0)?;
        Ok(account)
    }

    pub(super) fn password(&self, number: u32) -> String {
        format!("{PASSWORD_PREFIX}{}-{number}", self.name)
    }

    pub(super) async fn change_server(&self, number: u32) -> Result<()> {
        let statement = format!("ALTER USER {} IDENTIFIED BY '{}'", self.user, self.password(number));
        let mut conn = Conn::new(self.root.clone()).await?;
        conn.query_drop(statement).await?;
        Ok(conn.disconnect().await?)
    }

    /// Saves the password as an editor on Windows would.
    pub(super) fn change_file(&self, number: u32) -> Result<()> {
        replace_file(&self.file, &format!("\u{feff}{}\r\n", self.password(number)))
    }

    /// Closes the account's connections, so that the workers must log in again.
    pub(super) async fn disconnect(&self) -> Result<()> {
        let mut conn = Conn::new(self.root.clone()).await?;
        let sessions = format!("SELECT ID FROM information_schema.PROCESSLIST WHERE USER = '{}'", self.user);
        for id in conn.query::<u64, _>(sessions).await? {
            const ER_NO_SUCH_THREAD: u16 = 1094;
            match conn.query_drop(format!("KILL {id}")).await {
                Err(mysql_async::Error::Server(error)) if error.code == ER_NO_SUCH_THREAD => {}
                killed => killed?,
            }
        }
        Ok(conn.disconnect().await?)
    }

    /// Returns the credential for a worker's configuration, which reads the file.
    pub(super) fn with_file(&self) -> String {
        self.definition("password-file", &self.file)
    }

    /// Returns the credential for a worker's configuration, which runs the program.
    pub(super) fn with_program(&self) -> String {
        self.definition("password-command", &self.program)
    }

    fn definition(&self, key: &str, path: &Path) -> String {
        format!(
            "[credentials.{}]\nhost = '127.0.0.1'\nport = {}\nuser = '{}'\n{key} = '{}'\n",
            self.name,
            self.root.tcp_port(),
            self.user,
            path.display()
        )
    }
}

/// Starts a worker with this configuration file.
pub(super) async fn add_worker(cluster: &mut Cluster, name: &str, config: &str) -> Result<()> {
    let file = cluster.write(&format!("{name}.toml"), config)?;
    cluster.add_worker(name, &[format!("--config={}", file.display())]).await
}

/// Returns the file of a source that names the credential `source`.
pub(super) fn source_yaml(id: &str, server: &Database) -> String {
    with_credential(&SourceFile::new(id, server).yaml(), server, "source")
}

/// Returns the file of a task that names the credential `target`.
pub(super) fn task_yaml(task: &TaskFile, server: &Database) -> String {
    with_credential(&task.yaml(), server, "target")
}

fn with_credential(yaml: &str, server: &Database, name: &str) -> String {
    yaml.replace(&format!("password: \"{}\"", server.password()), &format!("credential: {name}"))
}

/// Runs a command of dmctl that takes a file. Fails with the output if the command does.
pub(super) async fn submit(cluster: &Cluster, command: &[&str], yaml: &str) -> Result<()> {
    let file = cluster.write("submitted.yaml", yaml)?.display().to_string();
    cluster.dmctl(&[command, &[file.as_str()]].concat()).await?.success().map(drop)
}

/// Fails if a file at or below `path` contains a password. Returns how many files contain `control`, which shows that
/// the search can read what is stored there.
pub(super) fn search_for_passwords(path: &Path, control: &str) -> Result<usize> {
    if path.is_dir() {
        return fs::read_dir(path)?.map(|entry| search_for_passwords(&entry?.path(), control)).sum();
    }

    let bytes = fs::read(path)?;
    let text = String::from_utf8_lossy(&bytes);
    ensure!(!text.contains(PASSWORD_PREFIX), "{} contains a password", path.display());
    Ok(usize::from(text.contains(control)))
}
