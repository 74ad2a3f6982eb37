//! The leader's side of the stream to one worker process.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_net::ExpectedWorker;
use dm_proto::{
    error::Code,
    worker::{
        Authority, Down, Hello, Ping, Up, VerificationShares, down, up,
        worker_session_client::WorkerSessionClient,
    },
};
use prost::Message;
use tokio::{sync::mpsc, time::MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Streaming, transport::Channel};
use tracing::{debug, error, info, warn};

use super::stream_state::StreamState;
use crate::{
    leader::{BinlogEndRequests, DialError, LeaderState, OfflineCause, PingState, ProbedWorker, dial},
    node::Node,
};

/// The delays between connection attempts. They start short, so that a session is restored within the lease.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(50), Duration::from_millis(100), Duration::from_millis(500)];
/// The size limit of a session message. It is large because reports and assignments are complete, not
/// incremental.
pub(super) const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// How often the session retries messages that it could not queue.
const RESEND_INTERVAL: Duration = Duration::from_millis(100);

/// The session with one worker process. It reconnects until this master stops leading or another process
/// registers under the same name.
pub(super) struct Session {
    /// This master.
    pub node: Arc<Node>,
    /// The state of the current leader term.
    pub leader: Arc<LeaderState>,
    /// Name of the worker.
    pub worker: String,
    /// The worker's `host:port`.
    pub address: String,
    /// Identifies the worker process.
    pub incarnation: u64,
    /// Stops the session.
    pub cancel: CancellationToken,
}

/// Why a stream ended.
enum StreamEnd {
    /// The session was cancelled.
    Cancelled,
    /// The connection failed or timed out.
    Lost(String),
    /// A process with this other incarnation responded at the address.
    Replaced(u64),
}

impl Session {
    /// Keeps a stream to the worker open until the session is cancelled.
    pub(super) async fn run(self) {
        let end = self.cancel.clone();
        tokio::select! {
            () = end.cancelled() => {}
            () = self.reconnect_loop() => {}
        }
        self.leader.workers.record_disconnected(&self.worker, self.incarnation);
    }

    async fn reconnect_loop(&self) {
        let mut failures = 0_usize;
        loop {
            // A leader without a quorum must not send anything to workers.
            if !self.node.consensus.quorum_fresh() {
                tokio::time::sleep(RETRY_DELAYS[0]).await;
                continue;
            }

            if self.connect_and_run(failures).await {
                failures = 0;
                // Reconnect immediately after a stream ends, because a refused connection proves that the
                // process has exited.
                tokio::time::sleep(Duration::from_millis(2)).await;
            } else {
                failures += 1;
                tokio::time::sleep(RETRY_DELAYS[(failures / 8).min(RETRY_DELAYS.len() - 1)]).await;
            }
        }
    }

    /// Connects to the worker, runs one stream and records the worker as disconnected or exited when it
    /// fails. Returns true if the worker sent a report. `failures` counts the failed attempts.
    async fn connect_and_run(&self, failures: usize) -> bool {
        let workers = &self.leader.workers;
        let worker = &self.worker;
        let settings = &self.node.settings;
        let expected = Arc::new(ExpectedWorker::new(worker));
        let security = settings.security.towards(&expected);
        let channel = match dial(&security, &self.address, settings.timing.connect_timeout).await {
            Ok(channel) => channel,
            Err(error @ DialError::Refused(_)) => {
                debug!(%worker, %error, "worker process has exited");
                workers.record_exited(worker, self.incarnation);
                return false;
            }
            Err(error) => {
                debug!(%worker, %error, "worker cannot be reached");
                workers.record_disconnected(worker, self.incarnation);
                return false;
            }
        };

        workers.record_worker_only(worker, self.incarnation, expected.is_worker_only());
        let (reported, end) = self.run_stream(channel).await;
        match end {
            StreamEnd::Cancelled => reported,
            StreamEnd::Lost(reason) => {
                if !reported && failures == 0 {
                    self.leader.session_rejected.notify_one();
                }
                // A worker can reject this leader for a long time, so only the first failure is a warning.
                // `offline_workers` logs the cause.
                if reported || failures == 0 {
                    warn!(%worker, %reason, "session with worker lost");
                } else {
                    debug!(%worker, %reason, "cannot open a session with the worker");
                }
                workers.record_disconnected(worker, self.incarnation);
                reported
            }
            StreamEnd::Replaced(other) => {
                debug!(%worker, other, "another process responds at the worker's address");
                workers.record_exited(worker, self.incarnation);
                false
            }
        }
    }

    /// Opens a stream and runs it to its end. Returns whether the worker sent a report, and why the stream
    /// ended.
    async fn run_stream(&self, channel: Channel) -> (bool, StreamEnd) {
        let mut client = WorkerSessionClient::new(channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let (down, outgoing) = mpsc::channel(4);
        let mut sent = StreamState::default();
        // The first assignment is sent without waiting for the worker's first message.
        self.send_assignment(&down, &mut sent);

        let opening = client.session(ReceiverStream::new(outgoing));
        let stream = match tokio::time::timeout(self.node.settings.timing.liveness.lease, opening).await {
            Err(_) => {
                return (
                    false,
                    StreamEnd::Lost("timed out waiting for the worker to open the session".into()),
                );
            }
            Ok(Err(status)) => return (false, StreamEnd::Lost(status.to_string())),
            Ok(Ok(response)) => response.into_inner(),
        };

        self.leader.workers.record_connected(&self.worker, self.incarnation, channel);
        let mut reported = false;
        let ended = self.exchange_messages(stream, down, sent, &mut reported).await;
        (reported, ended)
    }

    /// Sends assignments, binlog end requests and pings, and records the worker's messages, until the stream
    /// ends. Sets `reported` when a report arrives.
    async fn exchange_messages(
        &self,
        mut up: Streaming<Up>,
        down: mpsc::Sender<Down>,
        mut sent: StreamState,
        reported: &mut bool,
    ) -> StreamEnd {
        let mut assignments = self.leader.assignments.subscribe();
        let mut login_turns = self.leader.login_turns.subscribe();
        let mut tick = tokio::time::interval(RESEND_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_up = Instant::now();
        let questions = Arc::new(BinlogEndRequests::default());

        loop {
            tokio::select! {
                () = self.cancel.cancelled() => return StreamEnd::Cancelled,
                message = up.message() => match message {
                    Ok(Some(message)) => {
                        last_up = Instant::now();
                        if let Some(up::Body::Hello(hello)) = &message.body {
                            sent.keeps_configs = hello.keeps_configs;
                            self.record_hello(message.incarnation, hello, &questions);
                        }
                        let ping = match &message.body {
                            Some(up::Body::Pong(pong)) => sent.record_pong(pong.id),
                            _ => sent.ping_state(),
                        };
                        if let Some(ended) = self.handle_message(message, ping, reported) {
                            return ended;
                        }
                    }
                    Ok(None) => return StreamEnd::Lost("the worker closed the session".into()),
                    Err(status) => return StreamEnd::Lost(status.to_string()),
                },
                changed = assignments.changed() => {
                    if changed.is_err() {
                        return StreamEnd::Cancelled;
                    }
                    self.send_assignment(&down, &mut sent);
                }
                () = questions.wait_for_request() => self.send_binlog_end_requests(&down, &sent, &questions),
                Ok(()) = login_turns.changed() => self.send_logins(&down, &mut sent),
                _ = tick.tick() => {
                    self.send_assignment(&down, &mut sent);
                    self.leader.login_turns.expire(Instant::now());
                    self.send_logins(&down, &mut sent);
                    self.send_binlog_end_requests(&down, &sent, &questions);
                    self.send_verification_shares(&down, &mut sent);
                    self.send_ping(&down, &mut sent);
                }
            }

            let lease = self.node.settings.timing.liveness.lease;
            if last_up.elapsed() > lease {
                return StreamEnd::Lost("the worker sent no message within the lease timeout".into());
            }
            if matches!(sent.ping_state(), PingState::Pending(at) if at.elapsed() > lease) {
                return StreamEnd::Lost(
                    "the worker sends reports but has not responded to a ping within the lease timeout"
                        .into(),
                );
            }
        }
    }

    /// Records what the process `sender` reports about itself. It may be another process at the worker's address.
    fn record_hello(&self, sender: u64, hello: &Hello, questions: &Arc<BinlogEndRequests>) {
        let workers = &self.leader.workers;
        let worker = &self.worker;
        let uptime = Duration::from_millis(hello.uptime_ms);
        let started = if uptime.is_zero() { None } else { Instant::now().checked_sub(uptime) };

        workers.record_start_time(worker, self.incarnation, started);
        workers.record_checkpoint_format(worker, sender, checkpoint_format(hello));
        workers.record_features(worker, sender, hello);
        if hello.answers_questions {
            workers.enable_end_requests(worker, self.incarnation, Arc::clone(questions));
        }
    }

    /// Records a message of the worker and, unless it is a hello, renews the lease. Sets `reported` for a report.
    /// Returns the reason if the stream must be closed.
    fn handle_message(&self, message: Up, ping: PingState, reported: &mut bool) -> Option<StreamEnd> {
        if message.incarnation != self.incarnation {
            return Some(StreamEnd::Replaced(message.incarnation));
        }

        let report = match message.body {
            // A hello does not renew the lease, because the worker may belong to another cluster.
            Some(up::Body::Hello(hello)) => return self.check_hello(hello),
            Some(up::Body::Report(report)) => {
                if !*reported {
                    *reported = true;
                    info!(worker = %self.worker, incarnation = self.incarnation, term = self.leader.term, "session with worker is open");
                }
                Some(report)
            }
            Some(up::Body::Logins(logins)) => {
                self.leader.login_turns.update(&self.worker, logins, Instant::now());
                None
            }
            Some(up::Body::Pong(_)) | None => None,
        };
        self.leader.workers.record_message(&self.worker, self.incarnation, report, ping);
        None
    }

    /// Returns a reason to close the stream if the worker belongs to another cluster or has seen a later leader.
    fn check_hello(&self, hello: Hello) -> Option<StreamEnd> {
        let worker = ProbedWorker { incarnation: self.incarnation, hello };
        let cause =
            self.node.state(|state, _| OfflineCause::of_running_worker(state, self.leader.term, &worker));
        cause.excludes_session().then(|| StreamEnd::Lost(cause.describe(&self.address)))
    }

    /// Returns the authority of the next message. A worker that accepts it becomes a witness of the last applied entry.
    fn authority(&self, sent: &StreamState, revision: u64) -> Option<Authority> {
        let history = self.node.state(|state, _| {
            if state.history.terms.is_empty() {
                None
            } else if sent.assignment.is_some() {
                // The worker has checked the earlier terms with the first assignment, so only the end of the history
                // is sent.
                Some(state.history.tail())
            } else {
                Some(state.history.clone())
            }
        });
        let epoch_counter = self.node.state(|state, _| state.epoch_counter);
        Some(Authority { history, epoch_counter, ..self.leader.authority(revision) })
    }

    /// Sends the worker's assignment if it has changed and this leader has a quorum. If the queue is full,
    /// the next tick retries. An assignment that is too large or cannot be decrypted only causes an error in
    /// the log.
    fn send_assignment(&self, down: &mpsc::Sender<Down>, sent: &mut StreamState) {
        if !self.node.consensus.quorum_fresh() {
            return;
        }

        let assignments = self.leader.assignments.borrow().clone();
        let index = assignments.index;
        if index == sent.computed_index {
            return;
        }
        // There is no assignment if another process has registered. This session is then about to be
        // cancelled.
        let Some(own) = assignments.for_process(&self.worker, self.incarnation) else { return };
        let workers = &self.leader.workers;
        if sent.assignment.as_ref() == Some(own) {
            sent.computed_index = index;
            workers.record_assignment(&self.worker, self.incarnation, index, None);
            return;
        }

        let known = if sent.keeps_configs { sent.assignment.as_deref() } else { None };
        let assignment = match own.to_message(known, &self.node.settings.vault) {
            Ok(assignment) => workers.allow_staging(assignment),
            Err(error) => {
                sent.computed_index = index;
                error!(worker = %self.worker, %error, "assignment not sent");
                return;
            }
        };

        let logins = self.leader.login_turns.for_worker(&self.worker);
        let body = Some(down::Body::Assignment(assignment));
        let message = Down { authority: self.authority(sent, index), body, logins: Some(logins.clone()) };
        let bytes = message.encoded_len();
        if bytes > MAX_MESSAGE_BYTES {
            // An oversized message would break the session, and the sources would fail over and break the
            // next worker's session too. The worker therefore keeps its previous assignment, and commands
            // that wait for the new one time out.
            sent.computed_index = index;
            sent.revision = index;
            if sent.oversized_bytes != bytes {
                sent.oversized_bytes = bytes;
                error!(worker = %self.worker, error = %assignment_too_large_error(bytes), "assignment not sent");
            }
            return;
        }

        if down.try_send(message).is_ok() {
            debug!(worker = %self.worker, revision = index, sources = own.source_count(), bytes, "assignment sent");
            sent.assignment = Some(own.clone());
            sent.logins = Some(logins);
            sent.oversized_bytes = 0;
            sent.revision = index;
            sent.computed_index = index;
            workers.record_assignment(&self.worker, self.incarnation, index, Some(index));
        }
    }

    /// Sends the pending requests for binlog end positions. If the queue is full, the next tick retries.
    fn send_binlog_end_requests(
        &self,
        down: &mpsc::Sender<Down>,
        sent: &StreamState,
        questions: &BinlogEndRequests,
    ) {
        if sent.revision == 0 {
            return;
        }
        let Some(question) = questions.pending_message() else { return };
        let body = Some(down::Body::Question(question.clone()));
        if down.try_send(Down { authority: self.authority(sent, sent.revision), body, logins: None }).is_ok()
        {
            questions.mark_sent(&question);
        }
    }

    /// Sends the shares of the background verification if they have changed. If the queue is full, the next tick retries.
    fn send_verification_shares(&self, down: &mpsc::Sender<Down>, sent: &mut StreamState) {
        let shares = self.leader.verification_shares.lock().get(&self.worker).cloned().unwrap_or_default();
        if Arc::ptr_eq(&shares, &sent.shares) || sent.revision == 0 || !self.node.consensus.quorum_fresh() {
            return;
        }

        if shares != sent.shares {
            let body = match shares.to_message(&self.node.settings.vault) {
                Ok(message) if message.encoded_len() < MAX_MESSAGE_BYTES / 2 => message,
                // The source files are too large, so only the shares are sent. The worker then counts the extra rows
                // of merged tables as not compared.
                Ok(message) => VerificationShares { tasks: Default::default(), ..message },
                // A file cannot be decrypted. `send_assignment` fails in the same way, and logs the error.
                Err(_) => return,
            };
            let body = Some(down::Body::VerificationShares(body));
            if down
                .try_send(Down { authority: self.authority(sent, sent.revision), body, logins: None })
                .is_err()
            {
                return;
            }
        }
        sent.shares = shares;
    }

    /// Sends the records and turns of logins if they have changed. If the queue is full, the next tick retries.
    fn send_logins(&self, down: &mpsc::Sender<Down>, sent: &mut StreamState) {
        let logins = Some(self.leader.login_turns.for_worker(&self.worker));
        if logins == sent.logins || sent.revision == 0 || !self.node.consensus.quorum_fresh() {
            return;
        }

        let message =
            Down { authority: self.authority(sent, sent.revision), body: None, logins: logins.clone() };
        if down.try_send(message).is_ok() {
            sent.logins = logins;
        }
    }

    /// Sends a ping if one is due, the worker has an assignment and this leader has a quorum.
    fn send_ping(&self, down: &mpsc::Sender<Down>, sent: &mut StreamState) {
        let due = sent.ping_due(self.node.settings.timing.ping_interval);
        if !due || sent.revision == 0 || !self.node.consensus.quorum_fresh() {
            return;
        }

        let masters: Vec<String> =
            self.node.consensus.members().into_iter().map(|member| member.client_addr).collect();
        let revoked_keys: Vec<String> = self.node.state(|state, _| {
            let is_unchanged = state.revoked_keys.len() == sent.revoked_keys;
            if is_unchanged { Vec::new() } else { state.revoked_keys.keys().cloned().collect() }
        });
        let revoked_count = revoked_keys.len().max(sent.revoked_keys);
        let ping = Ping {
            id: sent.next_ping_id(),
            masters: if masters == sent.masters { Vec::new() } else { masters.clone() },
            revoked_keys,
        };
        // Reuse the revision of the last assignment, because the worker would have to persist a higher one.
        let message = Down {
            authority: self.authority(sent, sent.revision),
            body: Some(down::Body::Ping(ping)),
            logins: None,
        };
        if down.try_send(message).is_ok() {
            sent.record_ping();
            sent.masters = masters;
            sent.revoked_keys = revoked_count;
        }
    }
}

/// Returns the checkpoint format that the worker writes. Two releases do not report it, so it is derived from
/// `answers_questions`, which was introduced together with format 2.
fn checkpoint_format(hello: &Hello) -> u32 {
    match hello.checkpoint_format {
        0 if hello.answers_questions => 2,
        0 => 1,
        format => format,
    }
}

fn assignment_too_large_error(bytes: usize) -> dm_proto::error::Error {
    let message = format!(
        "cannot send the worker its sources and tasks: their configuration has {bytes} bytes, and the limit \
     is {MAX_MESSAGE_BYTES} bytes"
    );
    Code::AssignmentTooLarge.error(message)
}
