//! What handlers and duties of the leader work with.
use std::{sync::Arc, time::Instant};

use dm_proto::{
    error::{Code, Error},
    raft::command::Body,
};
use dm_state::{Binding, Condition, State};
use tokio::time::timeout;

use crate::{
    call::Call,
    leader::{LeaderState, Observation},
    node::{Committed, Node},
    problem::Problem,
};

/// Access to the replicated state and to the leader's own, for one call or one round of a duty. The replicated state contains everything
/// that was committed before [`LeaderContext::open`] was called.
#[derive(Clone)]
pub struct LeaderContext {
    /// This master.
    pub node: Arc<Node>,
    /// Its state as the leader, of the present term.
    pub leader: Arc<LeaderState>,
    /// The call that is served; the default for a duty.
    pub call: Arc<Call>,
}

impl LeaderContext {
    /// Fails with [`Problem::NotLeader`] where this master does not lead, or can't prove it.
    pub async fn open(node: &Arc<Node>) -> Result<Self, Problem> {
        if !node.consensus.leadership().borrow().is_leader {
            return Err(Problem::NotLeader);
        }
        // After an election it takes a moment until the duties begin.
        let mut leader_states = node.leader.subscribe();
        let patience = node.settings.timing.election_patience;
        let leader = match timeout(patience, leader_states.wait_for(Option::is_some)).await {
            Ok(Ok(leader)) => leader.clone(),
            _ => None,
        };
        let Some(leader) = leader else {
            return Err(Problem::Unknown("the new leader has not begun its duties yet".into()));
        };
        if !node.consensus.quorum_fresh() {
            return Err(Problem::Unknown("no majority confirms the leader".into()));
        }
        // A majority that is there answers in milliseconds; the barrier's own deadline is much longer.
        match timeout(patience / 2, node.consensus.read_barrier()).await {
            Ok(barrier) => barrier?,
            Err(_) => return Err(Problem::Unknown("no majority confirms the leader in time".into())),
        };
        Ok(Self { node: node.clone(), leader, call: Arc::default() })
    }

    /// The same, for a call of a client.
    #[must_use]
    pub fn for_call(self, call: &Call) -> Self {
        Self { call: Arc::new(call.clone()), ..self }
    }

    /// Commits a command.
    pub async fn propose(&self, body: Body) -> Result<Committed, Problem> {
        match self.call.id() {
            "" => self.node.propose(body).await,
            id => self.node.propose_for(id, &self.call.caller.name, body).await,
        }
    }

    /// Commits a command that has to be carried out again when the call is repeated.
    pub async fn propose_step(&self, body: Body) -> Result<Committed, Problem> {
        self.node.propose_step(&self.call.caller.name, body).await
    }

    /// Writes to the audit log what the caller has changed without a replicated command.
    pub async fn note(&self, what: &str) {
        self.node.note(&self.call.caller.name, what).await;
    }

    /// A configuration file as a person gave it, with its passwords decrypted, and with the certificate files that it names.
    pub fn read(&self, file: &str) -> Result<String, Error> {
        self.node.settings.vault.read(file)
    }

    /// The same without reading certificate files.
    pub fn read_text(&self, file: &str) -> Result<String, Error> {
        self.node.settings.vault.read_text(file)
    }

    /// A configuration file as the replicated state holds it.
    pub fn seal(&self, file: &str) -> String {
        self.state(|state| self.node.settings.vault.seal(state, file))
    }

    /// The inverse of [`Self::seal`].
    pub fn open_config(&self, config: &str) -> Result<String, Error> {
        Ok(self.node.settings.vault.open(config)?.into_owned())
    }

    /// Refuses what a master of an earlier version would not understand.
    pub fn requires(&self, version: u64) -> Result<(), Error> {
        if self.state(|state| state.cluster_version) >= version {
            return Ok(());
        }
        let message = "a master of the cluster runs an earlier version, which does not know this command";
        Err(Code::InvalidOperation
            .error(message)
            .with_workaround("Please run this version on every master first."))
    }

    /// Reads the replicated state.
    pub fn state<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.node.state(|state, _| read(state))
    }

    /// The binding of a source, if it names the process that the worker registered last.
    pub fn binding(&self, source_id: &str) -> Option<Binding> {
        self.state(|state| state.binding(source_id).filter(|b| state.binding_is_current(b)).cloned())
    }

    /// What is observed of the process that owns a source.
    pub fn owner(&self, binding: &Binding) -> Option<Observation> {
        let observation = self.leader.workers.get(&binding.worker);
        observation.filter(|observation| observation.incarnation == binding.incarnation)
    }

    /// Whether the owner of a source counts as dead.
    pub fn is_dead(&self, binding: &Binding) -> bool {
        self.leader.workers.condition(&binding.worker, Instant::now()) == Condition::Dead
    }
}
