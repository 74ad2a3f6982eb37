//! The accounts whose passwords change during a run. Only the main task and its sources use them.
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use dm_tests::{
    Cluster, Database, SOURCE_GLOBAL_PRIVILEGES, SOURCE_PRIVILEGES, Scratch, TARGET_PRIVILEGES, bin_dir,
    isolated_command, replace_file,
};

use super::{options::Target, source_server::SourceServer};

/// The name of the account on each server.
const USER: &str = "dm_rotated";
/// Every password starts with this text, so that a search finds any leak.
const PASSWORD_PREFIX: &str = "rotated-secret-";

/// One server's account.
pub(crate) struct Account {
    /// The name of the credential on the workers.
    name: String,
    /// The port at which the workers reach the server.
    port: u16,
    /// The file from which the workers, or `dmctl change-password`, read the password.
    pub file: PathBuf,
    /// Each rotation increases the number that the password ends with.
    rotations: u32,
}

impl Account {
    async fn create(name: &str, server: &Database, port: u16, grants: &[String], dir: &Path) -> Result<Self> {
        let account = Self { name: name.to_owned(), port, file: dir.join(name), rotations: 0 };
        server.run(&[&format!("CREATE USER {USER} IDENTIFIED BY '{}'", account.password())]).await?;
        for grant in grants {
            server.run(&[&format!("GRANT {grant} TO {USER}")]).await?;
        }
        account.publish_in_file()?;
        Ok(account)
    }

    fn password(&self) -> String {
        format!("{PASSWORD_PREFIX}{}-{}", self.name, self.rotations)
    }

    /// Returns the user and the password for a source file or a task file.
    pub(super) fn login(&self) -> (String, String) {
        (USER.to_owned(), self.password())
    }

    /// Replaces the password in a file that has the [`Self::login`] with the name of the credential.
    pub(super) fn name_credential(&self, yaml: &str) -> Result<String> {
        let stored = format!("password: \"{}\"", self.password());
        ensure!(yaml.contains(&stored), "the file does not use the account of {}", self.name);
        Ok(yaml.replace(&stored, &format!("credential: {}", self.name)))
    }

    /// Chooses the next password, which neither the server nor the file has yet.
    pub(super) fn choose_next_password(&mut self) {
        self.rotations += 1;
    }

    /// The statement reaches the binlog, where MariaDB logs the password in plaintext.
    pub(super) async fn set_on_server(&self, server: &Database) -> Result<()> {
        server.run(&[&format!("ALTER USER {USER} IDENTIFIED BY '{}'", self.password())]).await
    }

    pub(super) fn publish_in_file(&self) -> Result<()> {
        replace_file(&self.file, &self.password())
    }

    /// Returns the credential for a worker's configuration file.
    fn definition(&self) -> String {
        let Self { name, port, file, .. } = self;
        format!(
            "[credentials.{name}]\nhost = '127.0.0.1'\nport = {port}\nuser = '{USER}'\npassword-file = '{}'\n",
            file.display()
        )
    }
}

/// The accounts on all servers. The masters store the password of the first source, and the other two are credentials.
pub(crate) struct Accounts {
    pub stored_source: Account,
    pub credential_source: Account,
    pub target: Account,
    files: Scratch,
}

impl Accounts {
    /// Returns whether the programs under test can change passwords. Those of 0.4.0 cannot.
    pub(super) async fn are_supported() -> Result<bool> {
        let mut dmctl = isolated_command(bin_dir()?.join("dmctl"));
        Ok(dmctl.args(["change-password", "--help"]).output().await?.status.success())
    }

    /// Creates the accounts. `target_port` is the port at which the workers reach the target.
    pub(super) async fn create(
        sources: [&SourceServer; 2],
        target: &Database,
        target_port: u16,
        target_kind: Target,
    ) -> Result<Self> {
        let files = Scratch::new("accounts")?;

        let source_grants =
            [format!("{SOURCE_PRIVILEGES} ON `%`.*"), format!("{SOURCE_GLOBAL_PRIVILEGES} ON *.*")];
        let create_on_source = async |source: &SourceServer| {
            let port = source.proxy.port();
            Account::create(&source.id, &source.database, port, &source_grants, files.path()).await
        };
        let stored_source = create_on_source(sources[0]).await?;
        let credential_source = create_on_source(sources[1]).await?;

        let mut target_grants = vec![format!("{TARGET_PRIVILEGES} ON `%`.*")];
        if target_kind == Target::TidbStandIn {
            target_grants.push("PROCESS ON *.*".to_owned());
        }
        let target = Account::create("target", target, target_port, &target_grants, files.path()).await?;

        Ok(Self { stored_source, credential_source, target, files })
    }

    /// Writes a configuration file with the credentials, and returns the workers' flag for it.
    pub(super) fn write_worker_config(&self) -> Result<String> {
        let file = self.files.path().join("dm-worker.toml");
        std::fs::write(&file, self.credential_source.definition() + &self.target.definition())?;
        Ok(format!("--config={}", file.display()))
    }
}

/// Fails if the log of a member contains a password of the [`Accounts`].
pub(super) fn check_logs_for_passwords(cluster: &Cluster) -> Result<()> {
    for name in [cluster.names(true), cluster.names(false)].concat() {
        let log = cluster.member(&name)?.log_text()?;
        ensure!(!log.contains(PASSWORD_PREFIX), "the log of {name} contains a password");
    }
    Ok(())
}
