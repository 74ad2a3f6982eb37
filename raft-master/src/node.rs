//! The state that all components of a master share.
use std::{
    ops::Deref,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use dm_consensus::{Consensus, Member};
use dm_proto::raft::{self, command::Body, outcome};
use dm_state::State;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::{
    alarms::{active_alarm, is_allowed_during_alarm},
    audit,
    cutover_advice::with_stage_advice,
    handler_error::{HandlerError, rejection_error},
    history::History,
    leader::{CredentialNeeds, LeaderState},
    machine::ClusterMachine,
    masters::ObservedMasters,
    metrics::Metrics,
    settings::Settings,
};

/// A follower has no leader if it has had no contact with one for this long.
const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

/// One master. The leader duties, the gRPC service and the HTTP endpoints share it.
pub struct Node {
    /// Validated settings.
    pub settings: Settings,
    /// The replicated state. Without the trait object, the compiler would visit all of openraft's types for each
    /// future that holds a node, to prove that the future is `Send`.
    pub consensus: Box<dyn Deref<Target = Consensus<ClusterMachine>> + Send + Sync>,
    /// The Prometheus metrics.
    pub metrics: Metrics,
    /// The state of the current leader term, or `None` while this master does not lead.
    pub leader: watch::Sender<Option<Arc<LeaderState>>>,
    /// The recent history of the cluster.
    pub history: History,
    /// The last known conditions of all masters.
    pub masters: Mutex<ObservedMasters>,
    /// Cancelled when the process starts to shut down.
    pub stopping: CancellationToken,
}

/// The outcome of a command that is committed and applied on this master.
#[derive(Clone, Copy, Debug)]
pub struct Committed {
    /// The Raft log index of the command.
    pub index: u64,
    /// Whether the command changed the state.
    pub changed: bool,
    /// The new epoch, if the command bound a source.
    pub epoch: u64,
}

/// Returns the Unix time in milliseconds. Correctness does not depend on this clock.
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Identifies a command of the client call `call` across the call's attempts.
fn request_id(call: &str, body: &Body) -> Vec<u8> {
    let id = match body {
        // The plan digest, the switch ID and the caller's address can differ between attempts, so these two commands
        // are identified by their task instead of a checksum.
        Body::StartSwitch(command) => format!("{call} switch {}", command.task),
        Body::UndoSwitch(command) => format!("{call} undo {}", command.task),
        // One call can issue several commands, so the ID includes a checksum of the command.
        _ => format!("{call} {:08x}", crc32fast::hash(&dm_state::command(0, body.clone()).encode_to_vec())),
    };
    id.into_bytes()
}

impl Node {
    /// Returns true if an attempt of the client call `call` has already executed the command.
    pub fn has_executed(&self, call: &str, body: &Body) -> bool {
        self.state(|state, _| state.requests.contains(&request_id(call, body)))
    }

    /// Commits a command and waits until it is applied on this master.
    pub async fn propose(&self, body: Body) -> Result<Committed, HandlerError> {
        self.commit(dm_state::command(now_ms(), body)).await
    }

    /// Commits and audits a command of caller `who`. It takes effect only once, even if the request with ID
    /// `call` is retried.
    pub async fn propose_once(&self, call: &str, who: &str, body: Body) -> Result<Committed, HandlerError> {
        let audited = self.audit_entry(who, &body);
        let request = request_id(call, &body);
        self.commit(raft::Command { request, audited, ..dm_state::command(now_ms(), body) }).await
    }

    /// Commits and audits a command of caller `who` without deduplication, so that a retry executes it again.
    pub async fn propose_repeatable(&self, who: &str, body: Body) -> Result<Committed, HandlerError> {
        let audited = self.audit_entry(who, &body);
        self.commit(raft::Command { audited, ..dm_state::command(now_ms(), body) }).await
    }

    /// Records a change in the audit log that `who` made without a replicated command. A failure is only
    /// logged. Does nothing until all masters support the audit log.
    pub async fn record_audit(&self, who: &str, what: &str) {
        if !self.supports_audit() {
            return;
        }
        let audited = Some(audit::entry_with_text(who, what));
        let note = raft::Command { audited, ..dm_state::command(now_ms(), Body::Note(raft::Note {})) };
        if let Err(problem) = self.commit(note).await {
            warn!(who, what, ?problem, "cannot record a completed change in the audit log");
        }
    }

    /// Returns the audit entry of a command, unless some master could not store it.
    fn audit_entry(&self, who: &str, body: &Body) -> Option<raft::AuditedAction> {
        if self.supports_audit() { audit::entry_for_command(who, body) } else { None }
    }

    /// Returns true if all masters run a version that has the audit log.
    fn supports_audit(&self) -> bool {
        self.state(|state, _| state.cluster_version) >= dm_state::AUDIT_SINCE
    }

    /// Replicates a command and decodes its outcome. A rejection by the state machine becomes an error.
    fn commit(&self, command: raft::Command) -> BoxFuture<'_, Result<Committed, HandlerError>> {
        Box::pin(async move {
            if !command.body.as_ref().is_some_and(is_allowed_during_alarm)
                && let Some(error) = self.state(|state, _| active_alarm(state))
            {
                return Err(error.into());
            }

            let proposed = self.consensus.propose(command.encode_to_vec()).await?;
            let outcome = raft::Outcome::decode(&proposed.response[..]).map_err(|e| {
                HandlerError::Unknown(format!("cannot decode the outcome of the Raft command: {e}"))
            })?;

            match outcome.result {
                Some(outcome::Result::Done(done)) => {
                    Ok(Committed { index: proposed.index, changed: done.changed, epoch: done.epoch })
                }
                Some(outcome::Result::Refused(r)) => {
                    let error = rejection_error(r.code, r.message);
                    Err(HandlerError::Refused(match &command.body {
                        Some(body) => self.state(|state, _| with_stage_advice(state, body, error)),
                        None => error,
                    }))
                }
                None => Err(HandlerError::Unknown("the outcome of the Raft command is empty".into())),
            }
        })
    }

    /// Calls `read` with the applied state and the index of the last applied log entry.
    pub fn state<R>(&self, read: impl FnOnce(&State, u64) -> R) -> R {
        self.consensus.with_state(|machine, index| read(machine.state(), index))
    }

    /// Returns the credentials that the worker of each source needs. The caller must not be reading the state.
    pub fn credential_needs(&self, leader: &LeaderState) -> Arc<CredentialNeeds> {
        self.consensus.with_state(|machine, _| {
            leader.credentials.needs(machine.state(), machine.placement_version(), &self.settings.vault)
        })
    }

    /// Returns true if this master leads, its duties are running and a quorum has confirmed it recently. A
    /// partitioned leader does not count.
    pub fn leads(&self) -> bool {
        self.leader().is_some() && self.consensus.quorum_fresh()
    }

    /// Returns the leader as far as this master knows. Does not return this master itself while it has no
    /// quorum.
    pub fn known_leader(&self) -> Option<Member> {
        let leadership = self.consensus.leadership().borrow().clone();
        if leadership.is_leader && !self.consensus.quorum_fresh() {
            return None;
        }
        leadership.leader
    }

    /// Returns whether this master is the leader or is in contact with it.
    pub fn has_leader(&self) -> bool {
        self.known_leader().is_some() && self.consensus.has_leader_contact(LEADER_CONTACT_TIMEOUT)
    }

    /// Returns the state of the current leader term, if this master leads.
    pub fn leader(&self) -> Option<Arc<LeaderState>> {
        self.leader.borrow().clone()
    }
}
