//! Changes the passwords on all servers: a stored one with `dmctl change-password`, and the others in the credentials' files.
use std::{
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use rand::RngExt as _;

use super::Maintenance;
use crate::run::accounts::check_logs_for_passwords;

/// How long a credential and its server have different passwords.
const MISMATCH_MS: Range<u64> = 200..7000;

impl Maintenance<'_> {
    pub(super) async fn change_passwords(&mut self) -> Result<()> {
        self.change_stored_password().await?;
        self.rotate_credentials().await?;

        // Open connections would hide a worker that still sends a previous password.
        self.reset_connections();
        self.system.sources[0].proxy.reset_connections();
        self.wait_for_recovery().await?;
        check_logs_for_passwords(&self.system.cluster)
    }

    async fn change_stored_password(&mut self) -> Result<()> {
        // The pre-check of the operators' task would fail until the new password is stored.
        let gate = self.system.operator_gate.clone();
        let _operators_wait = gate.write().await;

        let source = &self.system.sources[0];
        let account = &mut self.system.accounts.as_mut().context("the run has no accounts")?.stored_source;
        account.choose_next_password();
        account.publish_in_file()?;
        account.set_on_server(&source.database).await?;

        let file = account.file.display().to_string();
        let command = ["change-password", "--source", &source.id, "--password-file", &file];
        self.system.cluster.dmctl(&command).await?.success()?;
        self.timeline.record(format!("the new password of {} is stored", source.id));

        // A login before the command has stopped the task, which must now continue without `resume-task`.
        self.load.wait_for_replication(Instant::now()).await.map(drop)
    }

    /// Changes the servers and the files in a random order, and makes the workers log in between the two steps.
    async fn rotate_credentials(&mut self) -> Result<()> {
        let begins_with_servers = self.random.random();
        let mismatch = Duration::from_millis(self.random.random_range(MISMATCH_MS));

        let accounts = self.system.accounts.as_mut().context("the run has no accounts")?;
        accounts.credential_source.choose_next_password();
        accounts.target.choose_next_password();

        if begins_with_servers {
            self.set_on_servers().await?;
        } else {
            self.publish_in_files()?;
        }

        self.reset_connections();
        self.unless_stopped(async {
            tokio::time::sleep(mismatch).await;
            Ok(())
        })
        .await?;

        if begins_with_servers { self.publish_in_files() } else { self.set_on_servers().await }
    }

    async fn set_on_servers(&self) -> Result<()> {
        let accounts = self.system.accounts.as_ref().context("the run has no accounts")?;
        accounts.credential_source.set_on_server(&self.system.sources[1].database).await?;
        accounts.target.set_on_server(&self.system.target).await?;
        self.timeline.record("the credentials' servers have new passwords".to_owned());
        Ok(())
    }

    fn publish_in_files(&self) -> Result<()> {
        let accounts = self.system.accounts.as_ref().context("the run has no accounts")?;
        accounts.credential_source.publish_in_file()?;
        accounts.target.publish_in_file()?;
        self.timeline.record("the credentials' files have new passwords".to_owned());
        Ok(())
    }

    /// Resets the workers' connections to the servers of the credentials.
    fn reset_connections(&self) {
        self.system.sources[1].proxy.reset_connections();
        self.system.to_target.reset_connections();
    }
}
