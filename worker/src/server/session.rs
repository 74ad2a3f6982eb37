//! The gRPC service through which the leader controls this worker.
use std::{collections::BTreeMap, pin::Pin, sync::Arc, time::Duration};

use dm_dial::{lockout::as_command, without_replacements};
use dm_proto::worker::{
    AssignedCutover, CheckCutoverResponse, CheckRequest, CheckResponse, DefinitionRequest,
    DefinitionResponse, DiffDetailsRequest, DiffDetailsResponse, Down, ExamineRequest, ExamineResponse,
    Hello, Pong, PurgeRelayAnswer, PurgeRelayOrder, Question, SubtaskTablesRequest, SubtaskTablesResponse,
    TablesRequest, TablesResponse, Up, down, up, worker_session_server::WorkerSession,
};
use dm_proto::{SessionConfigCache, error::Code};
use dm_worker_core::{context::Process, status::DefinitionCall, table_list::list_subtask_tables};
use dm_worker_cutover::check_cutover;
use dm_worker_db::failure::Failure;
use dm_worker_diff::diff_details;
use tokio::{sync::mpsc, time::MissedTickBehavior};
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};
use tracing::{debug, warn};

use super::logins::{LoginExchange, command_of};
use crate::relay::purge_on_request;

/// The longest time between reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The report interval during a full load, whose progress operators watch.
const LOAD_REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// Changes within this time are combined into one report.
const REPORT_DEBOUNCE: Duration = Duration::from_millis(20);
/// Replaces [`REPORT_DEBOUNCE`] during a switch, whose pause includes three reports.
const URGENT_DEBOUNCE: Duration = Duration::from_millis(1);
/// The number of messages that can wait for a slow leader. A full queue ends the session, and the leader
/// reconnects.
const OUTBOX_CAPACITY: usize = 64;

pub(super) struct SessionService {
    process: Arc<Process>,
}

impl SessionService {
    pub(super) fn new(process: Arc<Process>) -> Self {
        Self { process }
    }
}

type Outbox = mpsc::Sender<Result<Up, Status>>;

/// The leader's requests for binlog end positions in this session, by source.
type EndRequests = BTreeMap<String, SourceEndRequests>;

#[derive(Default)]
struct SourceEndRequests {
    /// Maps the number of each pending poll, at most the running one and the next, to the leader's latest
    /// request id.
    open: BTreeMap<u64, u64>,
    /// The highest completed request id.
    answered: u64,
}

#[tonic::async_trait]
impl WorkerSession for SessionService {
    type SessionStream = Pin<Box<dyn Stream<Item = Result<Up, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<Down>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let peer = request.remote_addr();
        let (out, stream) = mpsc::channel(OUTBOX_CAPACITY);
        let process = Arc::clone(&self.process);
        tokio::spawn(async move {
            process.sessions.send_modify(|n| *n += 1);
            let ended = run_session(&process, request.into_inner(), &out).await;
            process.sessions.send_modify(|n| *n -= 1);
            match ended {
                // The leader probes an offline worker with empty sessions, so a normal end is logged only at DEBUG.
                Ok(()) => debug!(?peer, "session ended"),
                Err(status) => {
                    // A rejected leader retries twice per second, so the warning is rate-limited.
                    if dm_net::should_log(status.message(), "session") {
                        warn!(?peer, reason = status.message(), "session closed with an error");
                    }
                    // The error is dropped if the leader has disconnected or is not reading.
                    let _ = out.try_send(Err(status));
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    async fn check(&self, request: Request<CheckRequest>) -> Result<Response<CheckResponse>, Status> {
        #[cfg(feature = "simulation")]
        if let Some(simulated) = dm_worker_core::simulation::simulated_source() {
            return Ok(Response::new((simulated.check_login)(dm_proto::error::Scope::Upstream).await));
        }
        let _running = self.process.statuses.announce_check();
        let checking = dm_worker_check::run_pre_check(request.get_ref(), &self.process.profile_cache);
        Ok(Response::new(as_command(command_of(&request), without_replacements(checking)).await))
    }

    async fn check_target(&self, request: Request<CheckRequest>) -> Result<Response<CheckResponse>, Status> {
        #[cfg(feature = "simulation")]
        if let Some(simulated) = dm_worker_core::simulation::simulated_source() {
            return Ok(Response::new((simulated.check_login)(dm_proto::error::Scope::Downstream).await));
        }
        let checking = without_replacements(dm_worker_check::check_target_access(request.get_ref()));
        let checking = as_command(command_of(&request), checking);
        let response = self.process.shutdown.run_until_cancelled(checking).await;
        response.map(Response::new).ok_or_else(|| Status::unavailable("the worker is shutting down"))
    }

    async fn examine(&self, request: Request<ExamineRequest>) -> Result<Response<ExamineResponse>, Status> {
        let examining = dm_worker_check::run_doctor(&self.process, request.get_ref());
        Ok(Response::new(as_command(command_of(&request), examining).await))
    }

    async fn tables(&self, request: Request<TablesRequest>) -> Result<Response<TablesResponse>, Status> {
        Ok(Response::new(dm_worker_check::list_source_tables(request.get_ref()).await))
    }

    async fn check_cutover(
        &self,
        request: Request<AssignedCutover>,
    ) -> Result<Response<CheckCutoverResponse>, Status> {
        let _running = self.process.statuses.announce_check();
        Ok(Response::new(check_cutover(&self.process, request.get_ref()).await))
    }

    async fn diff_details(
        &self,
        request: Request<DiffDetailsRequest>,
    ) -> Result<Response<DiffDetailsResponse>, Status> {
        let failed = |failure: Failure| DiffDetailsResponse {
            error: Some(failure.error.into()),
            ..DiffDetailsResponse::default()
        };
        Ok(Response::new(diff_details(&self.process, request.get_ref()).await.unwrap_or_else(failed)))
    }

    async fn subtask_tables(
        &self,
        request: Request<SubtaskTablesRequest>,
    ) -> Result<Response<SubtaskTablesResponse>, Status> {
        Ok(Response::new(list_subtask_tables(&self.process, request.get_ref())))
    }

    async fn purge_relay(
        &self,
        request: Request<PurgeRelayOrder>,
    ) -> Result<Response<PurgeRelayAnswer>, Status> {
        let order = request.into_inner();
        self.process
            .admit(order.authority.as_ref())
            .map_err(|e| Status::failed_precondition(e.to_string()))?;

        Ok(Response::new(match purge_on_request(&self.process, &order).await {
            Ok(purged) => PurgeRelayAnswer { files: purged.files as u64, bytes: purged.bytes, error: None },
            Err(failure) => {
                PurgeRelayAnswer { error: Some((&failure.error).into()), ..PurgeRelayAnswer::default() }
            }
        }))
    }

    /// Shows or changes a stored table definition of a paused subtask. Errors of the subtask are returned
    /// inside the response.
    async fn definition(
        &self,
        request: Request<DefinitionRequest>,
    ) -> Result<Response<DefinitionResponse>, Status> {
        let request = request.into_inner();
        let authority = request.authority.as_ref();
        self.process.admit(authority).map_err(|e| Status::failed_precondition(e.to_string()))?;

        let actor = self.process.statuses.definition_calls(&request.source_id, &request.task);
        let answered = match actor {
            Some(actor) => DefinitionCall::send(&actor, request).await,
            None => Err(Failure::new(
                Code::SubtaskNotFound,
                format!(
                    "no subtask of task {} for source {} runs on this worker",
                    request.task, request.source_id
                ),
            )
            .workaround(
                "Check with `query-status` that the task has this source and that the source has a \
                 worker, then retry the command.",
            )),
        };
        Ok(Response::new(match answered {
            Ok(response) => response,
            Err(failure) => {
                DefinitionResponse { error: Some((&failure.error).into()), ..DefinitionResponse::default() }
            }
        }))
    }
}

/// Handles the leader's messages and sends reports until the leader disconnects, the process exits or a
/// message is rejected.
async fn run_session(process: &Process, mut down: Streaming<Down>, out: &Outbox) -> Result<(), Status> {
    let mut changed = process.statuses.subscribe();
    let mut ticks = tokio::time::interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut load_ticks = tokio::time::interval(LOAD_REPORT_INTERVAL);
    load_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    send(process, out, up::Body::Hello(hello(process)))?;

    // A leader gets no report before one of its messages is admitted.
    let mut admitted = false;
    let mut kept = SessionConfigCache::default();
    let mut requests = EndRequests::new();
    let mut logins = LoginExchange::new();
    loop {
        tokio::select! {
            message = down.message() => {
                let Some(mut message) = message? else { return Ok(()) };
                // The records come first, because the assignment in the same message starts logins.
                logins.receive(process, message.logins.take());
                handle_message(process, message, &mut kept, &mut requests, out)?;
                if !admitted {
                    admitted = true;
                    changed.mark_changed();
                }
            }
            state = logins.next_message(process), if admitted => send(process, out, up::Body::Logins(state))?,
            _ = ticks.tick(), if admitted => {
                send_report(process, &mut requests, out)?;
            }
            // The condition is evaluated again after every change.
            _ = load_ticks.tick(), if admitted && process.statuses.is_loading() => {
                send_report(process, &mut requests, out)?;
            }
            seen = changed.changed(), if admitted => {
                if seen.is_err() {
                    return Ok(());
                }
                tokio::time::sleep(if process.is_switching() { URGENT_DEBOUNCE } else { REPORT_DEBOUNCE }).await;
                changed.mark_unchanged();
                if send_report(process, &mut requests, out)? {
                    // That was the final report. Closing the stream tells the leader that the worker has
                    // left.
                    return Ok(());
                }
            }
            () = process.closed.cancelled() => return Ok(()),
        }
    }
}

/// Returns the first message of a session, which tells the leader what this worker knows, runs and supports.
fn hello(process: &Process) -> Hello {
    let seen = process.authority.highest();
    let uptime_ms = u64::try_from(process.started.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
    let credentials = process.settings.credentials.iter().map(|(name, credential)| {
        (name.clone(), dm_proto::config::format_account(&credential.user, &credential.host, credential.port))
    });
    Hello {
        worker: process.settings.name.clone(),
        seen,
        keeps_configs: true,
        answers_questions: true,
        uptime_ms,
        checkpoint_format: dm_target::FORMAT,
        runs_diffs: true,
        runs_cutovers: true,
        running: process.running_subtasks(),
        last_assignments: process.last_assignments.list(),
        has_leader: !process.contact.is_silent(),
        cutover_format: dm_proto::cutover::PLAN_FORMAT,
        credentials: credentials.collect(),
    }
}

/// Checks the authority of a leader's message and handles it.
///
/// An assignment is admitted only if it names this process. A leader may connect to the address of a removed
/// worker, and a new worker at that address must not join the leader's cluster.
fn handle_message(
    process: &Process,
    message: Down,
    kept: &mut SessionConfigCache,
    requests: &mut EndRequests,
    out: &Outbox,
) -> Result<(), Status> {
    let rejected = |e: &dyn std::fmt::Display| Status::failed_precondition(e.to_string());
    let admit = || process.admit(message.authority.as_ref()).map_err(|e| rejected(&e));
    match message.body {
        Some(down::Body::Ping(ping)) => {
            admit()?;
            if let Some(authority) = &message.authority {
                process.last_assignments.record_ping(authority);
            }
            if !ping.masters.is_empty() {
                process.authority.set_masters(ping.masters);
            }
            process.revoke_keys(ping.revoked_keys);
            send(process, out, up::Body::Pong(Pong { id: ping.id }))
        }
        Some(down::Body::Assignment(mut assignment)) => {
            kept.fill_omitted(&mut assignment).map_err(|e| rejected(&e))?;
            process
                .apply_assignment(message.authority.unwrap_or_default(), assignment)
                .map_err(|e| rejected(&e))
        }
        Some(down::Body::Question(Question { id, sources })) => {
            admit()?;
            for source in sources {
                if let Some(end) = process.statuses.binlog_end_requests(&source) {
                    requests.entry(source).or_default().open.insert(end.request_poll(), id);
                }
            }
            Ok(())
        }
        Some(down::Body::VerificationShares(shares)) => {
            admit()?;
            process.verification_shares.send_replace(shares);
            Ok(())
        }
        // The message has only `logins`, or a type of a later version.
        None => admit(),
    }
}

/// Queues the worker's status report for the leader, and acknowledges the `requests` whose binlog polls have
/// completed. Returns true if the report announces that the process is exiting.
fn send_report(process: &Process, requests: &mut EndRequests, out: &Outbox) -> Result<bool, Status> {
    // Collect the completed requests first, so that the subtasks' statuses are at least as recent as the
    // polls.
    requests.retain(|source, source_requests| {
        let end = process.statuses.binlog_end_requests(source);
        source_requests.open.retain(|number, id| {
            let answered = end.as_ref().is_some_and(|end| end.is_completed(*number));
            if answered {
                source_requests.answered = source_requests.answered.max(*id);
            }
            !answered
        });
        end.is_some()
    });

    let mut report = process.statuses.report();
    for source in &mut report.sources {
        if let (Some(end), Some(source_requests)) = (&mut source.end, requests.get(&source.source_id)) {
            end.question = source_requests.answered;
        }
    }
    report.disk = process.disk_space();
    report.storage_error = process.authority.storage_error().unwrap_or_default();

    let leaving = report.leaving;
    send(process, out, up::Body::Report(report))?;
    Ok(leaving)
}

/// Queues a message for the leader. Fails if the queue is full or the session is closed.
fn send(process: &Process, out: &Outbox, body: up::Body) -> Result<(), Status> {
    out.try_send(Ok(Up { incarnation: process.incarnation, body: Some(body) })).map_err(|e| match e {
        mpsc::error::TrySendError::Full(_) => {
            Status::resource_exhausted("the worker's send queue is full because the leader is not reading")
        }
        mpsc::error::TrySendError::Closed(_) => Status::cancelled("the leader has closed the session"),
    })
}
