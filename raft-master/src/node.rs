//! One master: what its parts share.
use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use dm_consensus::{Consensus, Member};
use dm_proto::raft::{self, command::Body, outcome};
use dm_state::State;
use prost::Message;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::{
    audit,
    history::History,
    leader::LeaderState,
    machine::ClusterMachine,
    metrics::Metrics,
    problem::{Problem, refusal},
    settings::Settings,
};

/// Shared by the duties of a leader, the API and HTTP.
pub struct Node {
    /// Validated settings.
    pub settings: Settings,
    /// The replicated state.
    pub consensus: Consensus<ClusterMachine>,
    /// What `/metrics` shows.
    pub metrics: Metrics,
    /// Its state as the leader; `None` while it does not lead.
    pub leader: watch::Sender<Option<Arc<LeaderState>>>,
    /// What the leaders have seen in the last hours.
    pub history: History,
    /// The process is about to stop.
    pub stopping: CancellationToken,
}

/// A command that is committed and applied here.
#[derive(Clone, Copy, Debug)]
pub struct Committed {
    /// Its index in the log.
    pub index: u64,
    /// Whether it changed anything.
    pub changed: bool,
    /// Epoch, for a binding.
    pub epoch: u64,
}

/// Milliseconds since 1970, for commands and answers. Correctness does not depend on it.
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

impl Node {
    /// Commits a command and waits until it is applied here.
    pub async fn propose(&self, body: Body) -> Result<Committed, Problem> {
        self.commit(dm_state::command(now_ms(), body)).await
    }

    /// The same for a call of `who`, which may be repeated: what it changes, it changes once.
    pub async fn propose_for(&self, call: &str, who: &str, body: Body) -> Result<Committed, Problem> {
        let audited = audit::of_command(who, &body);
        let mut command = dm_state::command(now_ms(), body);
        // One call may give several commands, so the id has a checksum of the command.
        let change = raft::Command { proposed_at_ms: 0, ..command.clone() }.encode_to_vec();
        command.request = format!("{call} {:08x}", crc32fast::hash(&change)).into_bytes();
        command.audited = audited.filter(|_| self.audits());
        self.commit(command).await
    }

    /// The same for a command that has to be carried out again when the call is repeated.
    pub async fn propose_step(&self, who: &str, body: Body) -> Result<Committed, Problem> {
        let audited = audit::of_command(who, &body).filter(|_| self.audits());
        self.commit(raft::Command { audited, ..dm_state::command(now_ms(), body) }).await
    }

    /// Writes to the audit log what `who` has changed without a replicated command.
    pub async fn note(&self, who: &str, what: &str) {
        if !self.audits() {
            return;
        }
        let audited = Some(audit::of_text(who, what));
        let note = raft::Command { audited, ..dm_state::command(now_ms(), Body::Note(raft::Note {})) };
        if let Err(problem) = self.commit(note).await {
            warn!(who, what, ?problem, "the audit log lacks a change that was made");
        }
    }

    /// Whether every master has a version with the audit log.
    fn audits(&self) -> bool {
        self.state(|state, _| state.cluster_version) >= dm_state::AUDIT_SINCE
    }

    async fn commit(&self, command: raft::Command) -> Result<Committed, Problem> {
        let proposed = self.consensus.propose(command.encode_to_vec()).await?;
        let outcome = raft::Outcome::decode(&proposed.response[..])
            .map_err(|e| Problem::Unknown(format!("the outcome cannot be decoded: {e}")))?;
        match outcome.result {
            Some(outcome::Result::Done(done)) => {
                Ok(Committed { index: proposed.index, changed: done.changed, epoch: done.epoch })
            }
            Some(outcome::Result::Refused(r)) => Err(Problem::Refused(refusal(r.code, r.message))),
            None => Err(Problem::Unknown("the outcome is empty".into())),
        }
    }

    /// Reads the applied state, and the log index that it contains.
    pub fn state<R>(&self, read: impl FnOnce(&State, u64) -> R) -> R {
        self.consensus.with_state(|machine, index| read(machine.state(), index))
    }

    /// Whether this master leads, its duties run, and a majority has confirmed it recently. A leader that is cut off from the others does not
    /// count.
    pub fn leads(&self) -> bool {
        self.leader().is_some() && self.consensus.quorum_fresh()
    }

    /// The leader, as far as this master knows; not itself while no majority confirms it.
    pub fn known_leader(&self) -> Option<Member> {
        let leadership = self.consensus.leadership().borrow().clone();
        leadership.leader.filter(|_| !leadership.is_leader || self.consensus.quorum_fresh())
    }

    /// This master's state as the leader, if it leads.
    pub fn leader(&self) -> Option<Arc<LeaderState>> {
        self.leader.borrow().clone()
    }
}
