//! A Kubernetes cluster with one node, in namespaces that end with the test.
use std::{env, fs, os::unix::fs::symlink, path::PathBuf, time::Duration};

use anyhow::{Result, bail, ensure};
use dm_tests::{ChildProcess, Database, Program, Release, Scratch, cache_dir, wait_until};
use tokio::process::Command;

use crate::{
    extended::packages::{cgroups::Cgroups, dist::Dist, host::first_child_pid},
    install::{
        TIMEOUT,
        command::{run_command_within, run_shell},
        workspace_dir,
    },
};

/// How long DNS keeps a pod's previous address. This is the default of kubeadm.
pub(super) const DNS_CACHE: Duration = Duration::from_secs(30);
/// The image with the programs of 0.3.0.
pub(super) const PREVIOUS_IMAGE: &str = "localhost/raft-dm:previous";
/// A rollout waits for the DNS cache once for each pod.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(360);

pub(super) struct Node {
    // The drop order matters: the processes must exit before their directories are removed.
    running: ChildProcess,
    _cgroups: Cgroups,
    scratch: Scratch,
}

impl Node {
    /// Starts Kubernetes with the release's images. Pods reach the servers as `source-db` and `target-db`.
    pub(super) async fn start(source: &Database, target: &Database) -> Result<Self> {
        Self::start_with(&[
            format!("SOURCE_SOCKET={}", source.socket().display()),
            format!("TARGET_SOCKET={}", target.socket().display()),
            format!("DNS_CACHE_SECONDS={}", DNS_CACHE.as_secs()),
        ])
        .await
    }

    /// Starts Kubernetes for a test that measures no pauses: it has no databases, and its rollouts hardly wait for DNS.
    pub(super) async fn start_idle() -> Result<Self> {
        Self::start_with(&["DNS_CACHE_SECONDS=1".to_owned()]).await
    }

    async fn start_with(variables: &[String]) -> Result<Self> {
        let containerd = cache_dir().join("containerd-root");
        ensure!(containerd.exists(), "{} is missing: run tests/run.sh --extended", containerd.display());
        let scratch = Scratch::new("kubernetes")?;
        prepare_files(&scratch).await?;
        let cgroups = Cgroups::new(scratch.path(), "kubernetes");
        let log = scratch.path().join("node.log");
        let mut running = Program::new("env")
            .args(environment(&scratch)?)
            .args(variables)
            .arg(format!("CNI_DIR={}/usr/lib/cni", containerd.display()))
            .arg(workspace_dir().join("tests/tests/e2e/extended/packages/kubernetes/isolate.sh"))
            .arg(scratch.path())
            .arg(&cgroups.name)
            .output_to(&log)
            .start()?;
        let ready = scratch.path().join("ready");
        let outcome = tokio::select! {
            outcome = wait_until(TIMEOUT, "Kubernetes", async || Ok(ready.exists())) => outcome.map_err(|e| e.to_string()),
            status = running.wait_for_exit(COMMAND_TIMEOUT) => Err(format!("Kubernetes has exited: {status:?}")),
        };
        if let Err(reason) = outcome {
            scratch.keep();
            bail!("{reason}; see {}/logs\n{}", scratch.path().display(), fs::read_to_string(log)?);
        }
        Ok(Self { running, _cgroups: cgroups, scratch })
    }

    /// Returns the release's `share/raft-dm`, in which the commands run.
    pub(super) fn work_dir(&self) -> PathBuf {
        self.scratch.path().join("release/share/raft-dm")
    }

    /// Replaces Helm 3 with Helm 4 in all later commands.
    pub(super) fn use_helm_4(&self) -> Result<()> {
        let helm = cache_dir().join("conda/helm-4/bin/helm");
        ensure!(helm.exists(), "{} is missing: run tests/run.sh --extended", helm.display());
        Ok(symlink(helm, self.scratch.path().join("release/bin/helm"))?)
    }

    /// Runs a bash script on the node, and returns its output. An error includes the state and the logs of the pods.
    pub(super) async fn run(&self, script: &str) -> Result<String> {
        match self.try_run(script).await {
            Ok(output) => Ok(output),
            Err(error) => {
                let inspect = "kubectl get pods -o wide; kubectl events --types Warning | tail -n 15
                    for pod in $(kubectl get pods -o name); do kubectl logs --prefix --tail 12 $pod || true; done";
                Err(error.context(self.try_run(inspect).await.unwrap_or_else(|error| error.to_string())))
            }
        }
    }

    /// Repeats a script until it succeeds.
    pub(super) async fn retry(&self, script: &str) -> Result<String> {
        self.run(&format!("until {script}; do [ $SECONDS -lt {} ]; sleep 0.5; done", TIMEOUT.as_secs())).await
    }

    async fn try_run(&self, script: &str) -> Result<String> {
        let mut command = Command::new("env");
        command.args(environment(&self.scratch)?);
        command.args([
            "nsenter",
            "--net",
            "--mount",
            "--pid",
            "--target",
            &first_child_pid(self.running.pid())?.to_string(),
        ]);
        // Unlike the outer timeout, this one keeps the output.
        command.args(["timeout", &COMMAND_TIMEOUT.as_secs().to_string()]);
        command.args(["bash", "-eo", "pipefail", "-c", &format!("cd \"$0\"\n{script}")]).arg(self.work_dir());
        run_command_within(2 * COMMAND_TIMEOUT, &mut command).await
    }
}

/// Returns the arguments of `env` that replace the environment, so that kubectl cannot find the user's clusters.
fn environment(scratch: &Scratch) -> Result<[String; 4]> {
    let programs = ["conda/kubernetes/bin", "conda/helm/bin", "containerd-root/usr/bin"]
        .map(|dir| cache_dir().join(dir));
    let dir = scratch.path().display();
    Ok([
        "--ignore-environment".to_owned(),
        format!("PATH={dir}/release/bin:{}:/usr/sbin:/usr/bin", env::join_paths(programs)?.display()),
        format!("HOME={dir}"),
        format!("KUBECONFIG={dir}/kubeconfig"),
    ])
}

/// Unpacks the tarball, and collects the images. The image for hooks provides `sleep` for the pods' sandboxes, and the
/// C library for the programs of 0.3.0.
async fn prepare_files(scratch: &Scratch) -> Result<()> {
    let dist = Dist::from_env();
    let script = format!(
        r#"mkdir release images previous; tar xzf '{tarball}' --strip-components 1 -C release
           ln -s '{image}' '{hooks}' images
           build() {{ buildah --root $PWD/store --runroot $PWD/run --storage-driver vfs "$@"; }}
           build from --name base 'docker-archive:{hooks}'
           build config --cmd 'sleep 86400' base
           build commit base docker-archive:images/pause.tar:localhost/pause:1
           cp '{previous}'/* previous; strip previous/*; build copy base previous /usr/bin
           build commit base docker-archive:images/previous.tar:{PREVIOUS_IMAGE}
           rm -rf store run previous"#,
        tarball = dist.tarball().display(),
        image = dist.image().display(),
        hooks = dist.hooks_image().display(),
        previous = Release::V0_3.programs()?.display(),
    );
    run_shell(scratch.path(), &script).await.map(drop)
}
