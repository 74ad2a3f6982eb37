//! `sudo dm-master recover`, for a master that runs as another user. Needs root.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, Program, Scratch, bin_dir, free_port, wait_until};

use super::{TIMEOUT, run};
use crate::install::command::{assert_contains_all, run_shell};

/// The user and group `nobody`.
const SERVICE_ID: u32 = 65534;

/// A host whose master runs as `nobody`.
struct Host {
    scratch: Scratch,
    address: String,
}

impl Host {
    /// Installs the program, its configuration and a snapshot where that user can read them.
    async fn install() -> Result<Self> {
        let scratch = Scratch::new_in(Path::new("/tmp"), "sudo")?;
        let address = format!("127.0.0.1:{}", free_port());
        let config = format!(
            "name = 'm1'\nmaster-addr = '{address}'\npeer-urls = 'http://127.0.0.1:{}'\ndata-dir = 'data dir'",
            free_port()
        );
        fs::write(scratch.path().join("m1.toml"), config)?;
        let snapshot = scratch.path().join("snapshot").display().to_string();
        run(&Cluster::start(1, 0).await?, &["snapshot", "save", &snapshot]).await?;

        let host = Self { scratch, address };
        host.shell(&format!("cp '{}/dm-master' .; chmod a+rX . m1.toml dm-master", bin_dir()?.display()))
            .await?;
        Ok(host)
    }

    async fn shell(&self, script: &str) -> Result<String> {
        run_shell(self.scratch.path(), script).await
    }

    async fn recover(&self, from: &str) -> Result<String> {
        self.shell(&format!("./dm-master recover --from {from} --force-new-cluster --config m1.toml")).await
    }

    fn service_command() -> String {
        format!(
            "setpriv --reuid {SERVICE_ID} --regid {SERVICE_ID} --clear-groups --pdeathsig KILL \
             ./dm-master --config m1.toml"
        )
    }

    async fn assert_master_leads(&self) -> Result<()> {
        let log = self.scratch.path().join("log");
        let script = format!("cd '{}' && exec {}", self.scratch.path().display(), Self::service_command());
        let mut master = Program::new("bash").args(["-c", &script]).output_to(&log).start()?;
        let query = format!(
            "'{}/dmctl' --master-addr {} --exit-code list-member",
            bin_dir()?.display(),
            self.address
        );
        wait_until(TIMEOUT, "the master to lead or to exit", || {
            let exit_status = master.try_wait();
            let query = &query;
            async move { Ok(exit_status?.is_some() || self.shell(query).await.is_ok()) }
        })
        .await?;
        ensure!(master.try_wait()?.is_none(), "{}", fs::read_to_string(&log)?);
        master.kill9()
    }
}

#[tokio::test]
async fn the_recovered_files_belong_to_the_masters_user() -> Result<()> {
    let host = Host::install().await?;

    // systemd has created the empty directory.
    host.shell(&format!("install -d -o {SERVICE_ID} -g {SERVICE_ID} -m 700 'data dir'")).await?;
    host.recover("snapshot").await?;
    host.assert_master_leads().await?;

    // The operator has moved the surviving directory aside.
    host.shell("mv 'data dir' previous").await?;
    host.recover("previous").await?;
    host.assert_master_leads().await?;

    // Nothing reveals the user.
    host.shell("rm -r 'data dir'").await?;
    assert_contains_all(&host.recover("snapshot").await?, &["belongs to root"]);
    ensure!(fs::metadata(host.scratch.path().join("data dir"))?.uid() == 0);
    Ok(())
}

#[tokio::test]
async fn a_denied_access_is_named_with_the_command_that_repairs_it() -> Result<()> {
    let host = Host::install().await?;
    host.recover("snapshot").await?;

    // The first case is the directory as root has created it.
    for (damage, path) in [
        ("true", "data dir belongs to user 0"),
        ("chown -R 0:0 'data dir'/*", "belongs to user 0"),
        ("chown 0:0 'data dir/log'", "data dir/log belongs to user 0"),
        ("chown 0:0 'data dir/log/db'", "data dir/log/db belongs to user 0"),
        ("chmod 0 'data dir'/snapshots/*", ".snapshot belongs to user 65534 with mode 000"),
    ] {
        let output = host.shell(&format!("{damage}; ! {}", Host::service_command())).await?;
        assert_contains_all(&output, &["permission denied", path, "Do not wipe"]);
        ensure!(!output.contains("is missing") && !output.contains("is damaged"), "{output}");

        let command = output.rsplit('`').nth(1).context("no command")?;
        host.shell(&format!("sudo() {{ \"$@\"; }}; {command}")).await?;
        host.assert_master_leads().await?;
    }
    Ok(())
}
