//! The leader's side of the stream to one worker process.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::{
    error::Code,
    worker::{Authority, Down, Hello, Ping, Up, down, up, worker_session_client::WorkerSessionClient},
};
use prost::Message;
use tokio::{sync::mpsc, time::MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Streaming, transport::Channel};
use tracing::{debug, error, info, warn};

use super::stream_state::StreamState;
use crate::{
    leader::{DialError, LeaderState, Questions, dial},
    node::Node,
};

/// Pauses between attempts to reach a worker: short at first, so that a restart is noticed within the restart grace.
const RETRY: [Duration; 3] =
    [Duration::from_millis(50), Duration::from_millis(100), Duration::from_millis(500)];
/// Largest message of a worker: reports are whole.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// How often messages that could not be sent are tried again.
const TICK: Duration = Duration::from_millis(100);

/// The session with one worker process. It is opened again and again until this master stops leading or another process registers.
pub struct Session {
    /// This master.
    pub node: Arc<Node>,
    /// Its state as the leader.
    pub leader: Arc<LeaderState>,
    /// Name of the worker.
    pub worker: String,
    /// `host:port`.
    pub address: String,
    /// The process.
    pub incarnation: u64,
    /// Ends the task.
    pub end: CancellationToken,
}

/// Why a stream ended.
enum Ended {
    /// The session has to end.
    Told,
    /// The connection broke, or the worker was silent.
    Lost(String),
    /// Another process answers at the address.
    Replaced(u64),
}

impl Session {
    /// Runs until told to end.
    pub async fn run(self) {
        let end = self.end.clone();
        tokio::select! {
            () = end.cancelled() => {}
            () = self.dial_for_ever() => {}
        }
        self.leader.workers.lost(&self.worker, self.incarnation);
    }

    async fn dial_for_ever(&self) {
        let mut failures = 0_usize;
        loop {
            // A leader without a majority must not tell workers anything.
            if !self.node.consensus.quorum_fresh() {
                tokio::time::sleep(RETRY[0]).await;
                continue;
            }
            failures = match self.attempt(failures).await {
                true => 0,
                false => failures + 1,
            };
            if failures > 0 {
                tokio::time::sleep(RETRY[(failures / 8).min(RETRY.len() - 1)]).await;
            } else {
                // A stream that ended is tried again at once: refusal is the proof that the process is gone.
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    }

    /// One connection; true when the worker reported on it.
    async fn attempt(&self, failures: usize) -> bool {
        let (workers, worker) = (&self.leader.workers, &self.worker);
        let settings = &self.node.settings;
        match dial(&settings.security, &self.address, settings.timing.dial).await {
            Ok(channel) => match self.talk(channel).await {
                (reported, Ended::Told) => reported,
                (reported, Ended::Lost(reason)) => {
                    // A worker may refuse this leader for long, so only some attempts are logged.
                    if reported || failures.is_multiple_of(60) {
                        warn!(%worker, %reason, "session with worker lost");
                    } else {
                        debug!(%worker, %reason, "no session with worker");
                    }
                    workers.lost(worker, self.incarnation);
                    reported
                }
                (_, Ended::Replaced(other)) => {
                    debug!(%worker, other, "another process answers for the worker");
                    workers.gone(worker, self.incarnation, Instant::now());
                    false
                }
            },
            Err(error @ DialError::Refused(_)) => {
                debug!(%worker, %error, "worker process is gone");
                workers.gone(worker, self.incarnation, Instant::now());
                false
            }
            Err(error) => {
                debug!(%worker, %error, "worker cannot be reached");
                workers.lost(worker, self.incarnation);
                false
            }
        }
    }

    async fn talk(&self, channel: Channel) -> (bool, Ended) {
        let mut client = WorkerSessionClient::new(channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let (down, outgoing) = mpsc::channel(4);
        let mut sent = StreamState::default();
        // The first assignment is sent without waiting for the worker's first message.
        self.send_assignment(&down, &mut sent);
        let opening = client.session(ReceiverStream::new(outgoing));
        let stream = match tokio::time::timeout(self.node.settings.timing.liveness.lease, opening).await {
            Err(_) => return (false, Ended::Lost("the worker did not open the session in time".into())),
            Ok(Err(status)) => return (false, Ended::Lost(status.to_string())),
            Ok(Ok(response)) => response.into_inner(),
        };
        self.leader.workers.opened(&self.worker, self.incarnation, channel);
        let mut reported = false;
        let ended = self.converse(stream, down, sent, &mut reported).await;
        (reported, ended)
    }

    async fn converse(
        &self,
        mut up: Streaming<Up>,
        down: mpsc::Sender<Down>,
        mut sent: StreamState,
        reported: &mut bool,
    ) -> Ended {
        let mut assignments = self.leader.assignments.subscribe();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_up = Instant::now();
        let questions = Arc::new(Questions::default());
        loop {
            tokio::select! {
                () = self.end.cancelled() => return Ended::Told,
                message = up.message() => match message {
                    Ok(Some(message)) => {
                        last_up = Instant::now();
                        match &message.body {
                            Some(up::Body::Pong(pong)) => sent.answered(pong.id),
                            Some(up::Body::Hello(hello)) => {
                                sent.keeps_configs = hello.keeps_configs;
                                let uptime = Duration::from_millis(hello.uptime_ms);
                                let started = last_up.checked_sub(uptime).filter(|_| !uptime.is_zero());
                                self.leader.workers.started(&self.worker, self.incarnation, started);
                                // Of the process that says it: another one may answer at the address.
                                self.leader.workers.told_format(&self.worker, message.incarnation, checkpoint_format(hello));
                                if hello.answers_questions {
                                    self.leader.workers.answers(&self.worker, self.incarnation, Arc::clone(&questions));
                                }
                            }
                            _ => {}
                        }
                        // A worker that does not answer pings does not receive anything: its reports don't renew the lease.
                        let lives = sent.unanswered().unwrap_or(last_up);
                        if let Some(ended) = self.receive(message, lives, reported) {
                            return ended;
                        }
                    }
                    Ok(None) => return Ended::Lost("the worker closed the session".into()),
                    Err(status) => return Ended::Lost(status.to_string()),
                },
                changed = assignments.changed() => {
                    if changed.is_err() {
                        return Ended::Told;
                    }
                    self.send_assignment(&down, &mut sent);
                }
                () = questions.asked() => self.send_questions(&down, &sent, &questions),
                _ = tick.tick() => {
                    self.send_assignment(&down, &mut sent);
                    self.send_questions(&down, &sent, &questions);
                    self.send_ping(&down, &mut sent);
                }
            }
            let lease = self.node.settings.timing.liveness.lease;
            if last_up.elapsed() > lease {
                return Ended::Lost("the worker has been silent for a lease".into());
            }
            if sent.unanswered().is_some_and(|at| at.elapsed() > lease) {
                return Ended::Lost(
                    "the worker sends reports, and has not answered a ping for a lease".into(),
                );
            }
        }
    }

    fn receive(&self, message: Up, now: Instant, reported: &mut bool) -> Option<Ended> {
        if message.incarnation != self.incarnation {
            return Some(Ended::Replaced(message.incarnation));
        }
        let report = match message.body {
            // Does not renew the lease: the worker may belong to another cluster.
            Some(up::Body::Hello(hello)) => return self.check_hello(hello.seen.unwrap_or_default()),
            Some(up::Body::Report(report)) => {
                *reported = true;
                Some(report)
            }
            Some(up::Body::Pong(_)) | None => None,
        };
        self.leader.workers.heard(&self.worker, self.incarnation, report, now);
        None
    }

    fn check_hello(&self, seen: Authority) -> Option<Ended> {
        let worker = &self.worker;
        let ours = seen.cluster_id == self.leader.cluster_id;
        if !ours && !seen.cluster_id.is_empty() && !self.leader.former_clusters.contains(&seen.cluster_id) {
            return Some(Ended::Lost(format!("it belongs to another cluster, {}", seen.cluster_id)));
        }
        if ours && seen.term > self.leader.term {
            return Some(Ended::Lost(format!(
                "it has seen the leader of a later term, {}; if no other master leads, this one was restored from a backup and \
                 needs `dm-master recover --from DIR --force-new-cluster` (docs/recovery.md)",
                seen.term
            )));
        }
        info!(%worker, incarnation = self.incarnation, term = self.leader.term, "session with worker is open");
        None
    }

    /// Sends the assignment if it has changed. What can't be sent now is tried again at the next tick.
    fn send_assignment(&self, down: &mpsc::Sender<Down>, sent: &mut StreamState) {
        if !self.node.consensus.quorum_fresh() {
            return;
        }
        let assignments = self.leader.assignments.borrow().clone();
        let index = assignments.index;
        if index == sent.computed {
            return;
        }
        // Without an assignment another process has registered, and this session is about to end.
        let Some(own) = assignments.of(&self.worker, self.incarnation) else { return };
        let workers = &self.leader.workers;
        if sent.assignment.as_ref() == Some(own) {
            sent.computed = index;
            workers.assigned(&self.worker, self.incarnation, index, None);
            return;
        }
        let known = sent.assignment.as_deref().filter(|_| sent.keeps_configs);
        let assignment = match own.message(known, &self.node.settings.vault) {
            Ok(assignment) => assignment,
            Err(error) => {
                sent.computed = index;
                error!(worker = %self.worker, %error, "assignment not sent");
                return;
            }
        };
        let message = Down {
            authority: Some(self.leader.authority(index)),
            body: Some(down::Body::Assignment(assignment)),
        };
        let bytes = message.encoded_len();
        if bytes > MAX_MESSAGE_BYTES {
            // It would break the session, and the sources would move to the next worker and break its session. So the worker keeps its former
            // assignment, and commands that wait for the new one time out.
            sent.computed = index;
            sent.revision = index;
            if sent.too_large != bytes {
                sent.too_large = bytes;
                error!(worker = %self.worker, error = %too_large(bytes), "assignment not sent");
            }
            return;
        }
        if down.try_send(message).is_ok() {
            debug!(worker = %self.worker, revision = index, sources = own.sources(), bytes, "assignment sent");
            sent.assignment = Some(own.clone());
            sent.too_large = 0;
            sent.revision = index;
            sent.computed = index;
            workers.assigned(&self.worker, self.incarnation, index, Some(index));
        }
    }

    /// What can't be sent now is tried again at the next tick.
    fn send_questions(&self, down: &mpsc::Sender<Down>, sent: &StreamState, questions: &Questions) {
        let Some(question) = questions.open().filter(|_| sent.revision > 0) else { return };
        let body = Some(down::Body::Question(question.clone()));
        if down.try_send(Down { authority: Some(self.leader.authority(sent.revision)), body }).is_ok() {
            questions.sent(&question);
        }
    }

    fn send_ping(&self, down: &mpsc::Sender<Down>, sent: &mut StreamState) {
        let due = sent.ping_due(self.node.settings.timing.ping);
        if !due || sent.revision == 0 || !self.node.consensus.quorum_fresh() {
            return;
        }
        let ping = Ping { id: sent.next_ping() };
        // With the revision of the last assignment: the worker would have to write a greater one to its disk.
        let message = Down {
            authority: Some(self.leader.authority(sent.revision)),
            body: Some(down::Body::Ping(ping)),
        };
        if down.try_send(message).is_ok() {
            sent.pinged();
        }
    }
}

/// Two released versions do not tell it. Format 2 began together with the answers to questions.
fn checkpoint_format(hello: &Hello) -> u32 {
    match hello.checkpoint_format {
        0 if hello.answers_questions => 2,
        0 => 1,
        told => told,
    }
}

fn too_large(bytes: usize) -> dm_proto::error::Error {
    let message = format!("the assignment has {bytes} bytes, and a message may have {MAX_MESSAGE_BYTES}");
    Code::AssignmentTooLarge.error(message)
}
