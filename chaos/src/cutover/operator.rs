//! Starts a task that can be switched, runs `dmctl cutover`, and reads the cutover's state from the masters.
use std::{process::Stdio, time::Duration};

use anyhow::{Result, ensure};
use dm_net::Security;
use dm_proto::pb::{Cutover, GetCutoverRequest, GetCutoverResponse, master_client::MasterClient};
use dm_tests::{
    Database, DmctlOutput, SOURCE_USER, SourceFile, TARGET_USER, TaskFile, bin_dir, isolated_command,
    wait_until_value, within,
};
use futures::future::select_ok;
use mysql_async::prelude::Queryable;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

use crate::{
    deployment::{Deployment, SOURCE, TASK},
    run::masters,
};

/// Limits the waits that do not measure the recovery from a fault.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(180);
/// A follower may forward a request to a frozen leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const LONG_POLL_MS: u32 = 500;

/// One of the task's two servers, whichever way replication runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Source,
    Target,
}

impl Side {
    pub(crate) const BOTH: [Self; 2] = [Self::Source, Self::Target];

    pub(crate) fn in_charge(cutover: &Cutover) -> Self {
        if cutover.target_in_charge() { Self::Target } else { Self::Source }
    }

    pub(crate) fn other(self) -> Self {
        if self == Self::Source { Self::Target } else { Self::Source }
    }

    pub(crate) fn server(self, deployment: &Deployment) -> &Database {
        if self == Self::Source { &deployment.source } else { &deployment.target }
    }

    pub(crate) fn server_mut(self, deployment: &mut Deployment) -> &mut Database {
        if self == Self::Source { &mut deployment.source } else { &mut deployment.target }
    }
}

impl std::fmt::Display for Side {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if *self == Self::Source { "the source" } else { "the target" })
    }
}

/// A `dmctl cutover` in the background. Dropping it kills the process.
pub(crate) struct RunningCommand(JoinHandle<std::io::Result<std::process::Output>>);

impl RunningCommand {
    pub(crate) fn has_exited(&self) -> bool {
        self.0.is_finished()
    }

    pub(crate) async fn output(mut self) -> Result<DmctlOutput> {
        let output = within(STEP_TIMEOUT, "dmctl cutover", &mut self.0).await??;
        Ok(DmctlOutput {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A client of the task's cutover. It does not borrow the cluster, so members can be killed while a command runs.
pub(crate) struct Operator {
    addresses: String,
    masters: Vec<MasterClient<Channel>>,
}

impl Operator {
    /// Starts a task that migrates `schema` with all its objects, and waits until the task replicates.
    pub(crate) async fn start_task(deployment: &Deployment, schema: &str) -> Result<Self> {
        let ports = Side::BOTH.map(|side| side.server(deployment).port());
        let operator = Self::start_load(deployment, schema, ports).await?;
        deployment.wait_syncing(STEP_TIMEOUT).await?;
        Ok(operator)
    }

    /// Starts that task with the source and the target at these ports.
    pub(crate) async fn start_load(
        deployment: &Deployment,
        schema: &str,
        [port, target_port]: [u16; 2],
    ) -> Result<Self> {
        for (server, user) in [(&deployment.source, SOURCE_USER), (&deployment.target, TARGET_USER)] {
            server.run(&[&format!("GRANT ALL ON *.* TO {user} WITH GRANT OPTION")]).await?;
        }

        let mut task = TaskFile::new(TASK, SOURCE, &deployment.target, &[schema]);
        task.extra.push("objects: [views, routines, triggers, events, accounts]".to_owned());
        let sql = format!(
            "SELECT CONCAT('{schema}.', TABLE_NAME) FROM information_schema.VIEWS WHERE TABLE_NAME = 'legacy'"
        );
        let excluded: Option<String> = deployment.source.conn().await?.query_first(sql).await?;
        task.extra.extend(excluded.map(|name| format!("exclude-objects: [{name}]")));

        deployment
            .cluster
            .create_source(&SourceFile { port, ..SourceFile::new(SOURCE, &deployment.source) })
            .await?;
        deployment.cluster.start_task(&TaskFile { target_port, ..task }).await?;

        let addresses = deployment.cluster.master_addrs();
        Ok(Self { masters: masters::clients(&Security::default(), &addresses, REQUEST_TIMEOUT)?, addresses })
    }

    /// Starts a switch away from `old_side` that keeps the way back.
    pub(crate) fn start_switch(&self, old_side: Side, timeout: Duration) -> Result<RunningCommand> {
        // The checks write to the idle side on purpose, into the table `canary`.
        let direction: &[&str] =
            if old_side == Side::Source { &["--reverse"] } else { &["--back", "--allow=foreign-writes"] };
        let timeout = format!("--timeout={}ms", timeout.as_millis());
        self.start_command(&[direction, &["--admin=root", &timeout]].concat())
    }

    pub(crate) fn start_command(&self, args: &[&str]) -> Result<RunningCommand> {
        let mut command = isolated_command(bin_dir()?.join("dmctl"));
        command.args(["--master-addr", &self.addresses, "cutover", TASK, "--yes", "--output=json"]);
        command.args(args).stdin(Stdio::null()).kill_on_drop(true);
        Ok(RunningCommand(tokio::spawn(command.output())))
    }

    /// Returns the running or the last switch. Waits for a leader.
    pub(crate) async fn status(&self) -> Result<Cutover> {
        self.poll(0, 0).await
    }

    /// Returns the switch as soon as its timeline differs in length from that of `known`, or after a short wait.
    pub(crate) async fn next_status(&self, known: &Cutover) -> Result<Cutover> {
        self.poll(known.timeline.len().try_into()?, LONG_POLL_MS).await
    }

    /// Waits until the cutover needs the operator's next command.
    pub(crate) async fn wait_settled(&self, timeout: Duration) -> Result<Cutover> {
        wait_until_value(timeout, "the cutover to complete or to be undone", || async {
            let GetCutoverResponse { cutover, error, .. } = self.request(0, 0).await?;
            let cutover = cutover.unwrap_or_default();
            ensure!(
                cutover.stage().is_settled(),
                "it is {}, with the error {error:?}",
                cutover.stage().label()
            );
            Ok(Some(cutover))
        })
        .await
    }

    async fn poll(&self, known_events: u32, wait_ms: u32) -> Result<Cutover> {
        wait_until_value(STEP_TIMEOUT, "the status of the cutover", || async {
            Ok(Some(self.request(known_events, wait_ms).await?.cutover.unwrap_or_default()))
        })
        .await
    }

    /// Sends the request to all masters, because any of them may be frozen.
    async fn request(&self, known_events: u32, wait_ms: u32) -> Result<GetCutoverResponse> {
        let calls = self.masters.iter().cloned().map(|mut master| {
            Box::pin(async move {
                let request = GetCutoverRequest { task: TASK.to_owned(), wait_ms, known_events };
                let response =
                    within(REQUEST_TIMEOUT, "GetCutover", master.get_cutover(request)).await?.into_inner();
                ensure!(response.result, "{}", response.msg);
                Ok(response)
            })
        });

        let (response, _) = select_ok(calls).await?;
        Ok(response)
    }
}
