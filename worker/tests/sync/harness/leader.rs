//! A fake leader that opens a session to a worker and sends it assignments.
use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use dm_proto::worker::{
    Assignment, Authority, BoundSource, CheckRequest, CheckResponse, DefinitionRequest, DefinitionResponse,
    DesiredRelay, Down, MetaStage, Ping, PurgeRelayAnswer, PurgeRelayOrder, RelayReport, Report, Stage,
    Subtask, SubtaskReport, Up, VerificationShare, VerificationShares, down, up,
    worker_session_client::WorkerSessionClient,
};
use dm_tests::wait_until_value;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};

const SESSION_TIMEOUT: Duration = Duration::from_secs(20);

struct LeaderState {
    authority: Authority,
    assignment: Assignment,
}

/// An open session to a worker. It commits requested meta stages automatically, as a real leader does.
pub(crate) struct Leader {
    state: Arc<Mutex<LeaderState>>,
    down: mpsc::Sender<Down>,
    pub reports: watch::Receiver<Report>,
    task: JoinHandle<()>,
    ended: watch::Receiver<Option<String>>,
}

/// Connects to the worker, retrying until its port is open.
async fn connect_to_worker(address: &str) -> Result<Channel> {
    wait_until_value(SESSION_TIMEOUT, "the worker's port", || async {
        Ok(Endpoint::from_shared(format!("http://{address}"))?.connect().await.ok())
    })
    .await
}

impl Leader {
    /// Opens a session; the incarnation is learned from the worker's hello.
    pub(crate) async fn open(address: &str, worker: &str, cluster: &str, term: u64) -> Result<Self> {
        let mut client = WorkerSessionClient::new(connect_to_worker(address).await?);
        let (down, stream) = mpsc::channel(64);
        let opening = async {
            let mut ups = client.session(ReceiverStream::new(stream)).await?.into_inner();
            let hello = ups.message().await?.context("no hello")?;
            anyhow::Ok((ups, hello))
        };
        let (mut ups, hello) =
            tokio::time::timeout(SESSION_TIMEOUT, opening).await.context("no session")??;
        let revision = match &hello.body {
            Some(up::Body::Hello(h)) => {
                h.seen.as_ref().filter(|s| s.term == term).map_or(1, |s| s.revision + 1)
            }
            _ => 1,
        };
        let state = Arc::new(Mutex::new(LeaderState {
            authority: Authority { cluster_id: cluster.to_owned(), term, revision, ..Default::default() },
            assignment: Assignment {
                worker: worker.to_owned(),
                incarnation: hello.incarnation,
                sources: Vec::new(),
                master_loss_grace_ms: 0,
            },
        }));
        let (report, reports) = watch::channel(Report::default());
        let (end, ended) = watch::channel(None);
        let task = tokio::spawn({
            let (state, down) = (Arc::clone(&state), down.clone());
            async move {
                let mut pings = tokio::time::interval(Duration::from_millis(200));
                let mut id = 0;
                loop {
                    tokio::select! {
                        up = ups.message() => match up {
                            Ok(Some(Up { body: Some(up::Body::Report(new)), .. })) => {
                                commit_meta(&state, &new, &down).await;
                                grant_shares(&state, &new, &down).await;
                                report.send_replace(new);
                            }
                            Ok(Some(_)) => {}
                            Ok(None) => { end.send_replace(Some("closed".to_owned())); return }
                            Err(status) => { end.send_replace(Some(status.message().to_owned())); return }
                        },
                        _ = pings.tick() => {
                            id += 1;
                            let ping = down::Body::Ping(Ping { id, ..Ping::default() });
                            // A ping fails only if the session has ended. The first branch must still read the reason.
                            send(&state, &down, |_| Some(ping)).await.ok();
                        }
                    }
                }
            }
        });
        Ok(Self { state, down, reports, task, ended })
    }

    /// Replaces the worker's assignment and sends it with the next revision.
    pub(crate) async fn assign(&self, sources: Vec<BoundSource>) -> Result<()> {
        self.change_assignment(|assignment| assignment.sources = sources).await
    }

    /// Changes the only subtask's desired state.
    pub(crate) async fn update_subtask(&self, with: impl FnOnce(&mut Subtask)) -> Result<()> {
        self.change_assignment(|assignment| with(&mut assignment.sources[0].subtasks[0])).await
    }

    async fn change_assignment(&self, change: impl FnOnce(&mut Assignment)) -> Result<()> {
        let sent = send(&self.state, &self.down, |state| {
            change(&mut state.assignment);
            Some(state.next_assignment())
        });
        tokio::time::timeout(SESSION_TIMEOUT, sent).await?
    }

    /// Waits until the only subtask's report satisfies `wanted`.
    pub(crate) async fn wait_for_subtask(
        &self,
        what: &str,
        timeout: Duration,
        wanted: impl Fn(&SubtaskReport) -> bool,
    ) -> Result<SubtaskReport> {
        let mut reports = self.reports.clone();
        let seen = tokio::time::timeout(timeout, async {
            loop {
                let found = reports
                    .borrow_and_update()
                    .sources
                    .iter()
                    .flat_map(|s| s.subtasks.clone())
                    .find(|s| wanted(s));
                if let Some(found) = found {
                    return Ok::<_, anyhow::Error>(found);
                }
                reports
                    .changed()
                    .await
                    .with_context(|| format!("the session has ended: {:?}", self.end_reason()))?;
            }
        })
        .await;
        match seen {
            Ok(found) => found,
            Err(_) => {
                anyhow::bail!(
                    "timed out after {timeout:?} waiting for: {what}; last report: {:?}",
                    *reports.borrow()
                )
            }
        }
    }

    /// Sends a table definition request to the worker with the current authority.
    pub(crate) async fn request_definition(
        &self,
        address: &str,
        mut request: DefinitionRequest,
    ) -> Result<DefinitionResponse> {
        request.authority = Some(self.state.lock().authority.clone());
        let mut client = WorkerSessionClient::new(connect_to_worker(address).await?);
        let answer = tokio::time::timeout(Duration::from_secs(60), client.definition(request)).await;
        Ok(answer.context("the definition request timed out")??.into_inner())
    }

    /// Sends `purge-relay` to the worker with the current authority.
    pub(crate) async fn purge_relay(&self, address: &str, file: &str) -> Result<PurgeRelayAnswer> {
        let authority = Some(self.state.lock().authority.clone());
        let order =
            PurgeRelayOrder { authority, source_id: "s1".into(), file: file.into(), ..Default::default() };
        let mut client = WorkerSessionClient::new(connect_to_worker(address).await?);
        Ok(tokio::time::timeout(SESSION_TIMEOUT, client.purge_relay(order)).await??.into_inner())
    }

    /// Sets the desired stage of the only source's relay log.
    pub(crate) async fn set_relay_stage(&self, stage: Stage) -> Result<()> {
        self.change_assignment(|assignment| {
            let source = &mut assignment.sources[0];
            let resume_serial = source.relay.unwrap_or_default().resume_serial + 1;
            source.relay = Some(DesiredRelay { desired: stage.into(), resume_serial });
        })
        .await
    }

    /// Waits until the only source's relay report satisfies `wanted`.
    pub(crate) async fn wait_for_relay(
        &self,
        what: &str,
        wanted: impl Fn(Option<&RelayReport>) -> bool,
    ) -> Result<Option<RelayReport>> {
        let mut reports = self.reports.clone();
        let satisfied = |r: &Report| r.sources.first().is_some_and(|s| wanted(s.relay.as_ref()));
        match tokio::time::timeout(Duration::from_secs(60), reports.wait_for(satisfied)).await {
            Ok(seen) => Ok(seen?.sources[0].relay.clone()),
            Err(_) => {
                anyhow::bail!("timed out waiting for: {what}; last report: {:?}", *self.reports.borrow())
            }
        }
    }

    pub(crate) async fn wait_for_stage(&self, stage: Stage) -> Result<SubtaskReport> {
        self.wait_for_subtask(stage.as_str_name(), Duration::from_secs(60), |s| s.stage() == stage).await
    }

    /// Waits until the task has no table left to heal, or has stopped, in a report that is newer than this call.
    pub(crate) async fn wait_until_healed(&self) -> Result<SubtaskReport> {
        self.update_subtask(|_| {}).await?;
        let revision = self.state.lock().authority.revision;
        let is_new =
            |report: &Report| report.obeyed.as_ref().is_some_and(|obeyed| obeyed.revision >= revision);
        tokio::time::timeout(SESSION_TIMEOUT, self.reports.clone().wait_for(is_new)).await??;
        self.wait_for_subtask("the end of the healing", Duration::from_secs(60), |subtask| {
            let is_healed = subtask.verification.as_ref().is_some_and(|tables| tables.healing == 0);
            (is_healed && subtask.unit == "Sync")
                || (subtask.stage() == Stage::Paused && !subtask.errors.is_empty())
        })
        .await
    }

    /// Returns why the session has ended, or `None` while it lasts.
    pub(crate) fn end_reason(&self) -> Option<String> {
        self.ended.borrow().clone()
    }

    /// Waits until the worker closes the session, and returns the reason.
    pub(crate) async fn wait_for_rejection(mut self) -> Result<String> {
        let ended =
            tokio::time::timeout(Duration::from_secs(20), self.ended.wait_for(Option::is_some)).await??;
        Ok(ended.clone().unwrap_or_default())
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl LeaderState {
    /// Increments the revision and returns the current assignment.
    fn next_assignment(&mut self) -> down::Body {
        self.authority.revision += 1;
        down::Body::Assignment(self.assignment.clone())
    }

    /// Commits the meta stages that the subtasks request, and returns whether any has changed.
    fn commit_meta_stages(&mut self, report: &Report) -> bool {
        let mut changed = false;
        for source in &report.sources {
            for subtask in &source.subtasks {
                let wanted = subtask.meta_wanted();
                let ours = self
                    .assignment
                    .sources
                    .iter_mut()
                    .filter(|s| s.source_id == source.source_id)
                    .flat_map(|s| s.subtasks.iter_mut())
                    .find(|s| s.task == subtask.task);
                if let Some(ours) = ours
                    && wanted != MetaStage::MetaNone
                    && (wanted as i32) > ours.meta
                {
                    ours.set_meta(wanted);
                    changed = true;
                }
            }
        }
        changed
    }
}

/// Sends the message that `build` returns, if any. It is stamped and queued under one lock, because the worker ends the
/// session if a message arrives after one with a later revision.
async fn send(
    state: &Mutex<LeaderState>,
    down: &mpsc::Sender<Down>,
    build: impl FnOnce(&mut LeaderState) -> Option<down::Body>,
) -> Result<()> {
    let slot = down.reserve().await?;
    let mut state = state.lock();
    if let Some(body) = build(&mut state) {
        slot.send(Down { authority: Some(state.authority.clone()), body: Some(body), logins: None });
    }
    Ok(())
}

/// Commits the meta stages that the subtasks request, and resends the assignment if it has changed.
async fn commit_meta(state: &Mutex<LeaderState>, report: &Report, down: &mpsc::Sender<Down>) {
    // The test may have killed the worker already.
    let _ =
        send(state, down, |state| state.commit_meta_stages(report).then(|| state.next_assignment())).await;
}

/// Gives each subtask that wants to verify its tables the whole share.
async fn grant_shares(state: &Mutex<LeaderState>, report: &Report, down: &mpsc::Sender<Down>) {
    let mut message = VerificationShares::default();
    for source in &report.sources {
        for subtask in source.subtasks.iter().filter(|subtask| !subtask.verifies_on.is_empty()) {
            message.shares.push(VerificationShare {
                source_id: source.source_id.clone(),
                task: subtask.task.clone(),
                subtasks: 1,
            });
        }
    }
    if message.shares.is_empty() {
        return;
    }
    // The test may have killed the worker already.
    let _ = send(state, down, |_| Some(down::Body::VerificationShares(message))).await;
}

/// Sends an assignment meant for a previous process at the same address. Returns the worker's reason for
/// closing the session.
pub(crate) async fn assign_to_wrong_incarnation(
    address: &str,
    worker: &str,
    cluster: &str,
) -> Result<String> {
    let assignment = Assignment { worker: worker.to_owned(), incarnation: 1, ..Default::default() };
    let authority = Authority { cluster_id: cluster.to_owned(), term: 9, revision: 9, ..Default::default() };
    let message =
        Down { authority: Some(authority), body: Some(down::Body::Assignment(assignment)), logins: None };
    let mut client = WorkerSessionClient::new(connect_to_worker(address).await?);
    let ended = async {
        let mut ups = client.session(tokio_stream::once(message)).await?.into_inner();
        while ups.message().await?.is_some() {}
        Ok::<_, tonic::Status>(())
    };
    let ended =
        tokio::time::timeout(SESSION_TIMEOUT, ended).await.context("the worker did not close the session")?;
    Ok(ended.err().map_or_else(String::new, |status| status.message().to_owned()))
}

/// Runs the pre-checks as a leader does.
pub(crate) async fn request_pre_check(address: &str, request: CheckRequest) -> Result<CheckResponse> {
    let mut client = WorkerSessionClient::new(connect_to_worker(address).await?);
    let answer = tokio::time::timeout(Duration::from_secs(60), client.check(request)).await;
    Ok(answer.context("the pre-check timed out")??.into_inner())
}
