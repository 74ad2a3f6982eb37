//! The context in which request handlers and leader duties run.
use std::{sync::Arc, time::Instant};

use dm_consensus::Leadership;
use dm_proto::{
    error::{Code, Error},
    raft::command::Body,
};
use dm_state::{Binding, Condition, State};
use futures::future::BoxFuture;
use tokio::time::{timeout, timeout_at};

use crate::{
    call::Call,
    cutover_advice::conflict_error,
    handler_error::HandlerError,
    leader::{CredentialNeeds, LeaderState, Observation, ServersBySource},
    node::{Committed, Node},
};

/// Provides the replicated state and the leader's in-memory state to one call or one round of a duty. The
/// replicated state contains everything that was committed before [`LeaderContext::open`] was called.
#[derive(Clone)]
pub struct LeaderContext {
    /// This master.
    pub node: Arc<Node>,
    /// The state of the current leader term.
    pub leader: Arc<LeaderState>,
    /// The call that is being served, or the default value for a duty.
    pub call: Arc<Call>,
}

impl LeaderContext {
    /// Confirms this master's leadership with a quorum and waits until all committed entries are applied.
    /// Fails if the master does not lead or cannot confirm it.
    pub fn open(node: &Arc<Node>) -> BoxFuture<'_, Result<Self, HandlerError>> {
        Box::pin(async move {
            let Leadership { is_leader: true, elected_at: Some(elected_at), .. } =
                *node.consensus.leadership().borrow()
            else {
                return Err(HandlerError::NotLeader);
            };

            // The duties start shortly after an election, but never if the leader loses its quorum first. So wait for
            // them, and without a quorum count the timeout from the election.
            let mut leader_states = node.leader.subscribe();
            let election_timeout = node.settings.timing.leader_wait_timeout;
            let since = if node.consensus.quorum_fresh() { tokio::time::Instant::now() } else { elected_at };
            let started = timeout_at(since + election_timeout, leader_states.wait_for(Option::is_some));
            let leader = match started.await {
                Ok(Ok(leader)) => leader.clone(),
                _ => None,
            };
            let Some(leader) = leader else {
                return Err(HandlerError::Unknown("the new leader is still starting".into()));
            };

            if !node.consensus.quorum_fresh() {
                return Err(HandlerError::Unknown("the leader has no quorum".into()));
            }
            // An available quorum responds within milliseconds, so the barrier gets a much shorter timeout than its
            // own.
            match timeout(election_timeout / 2, node.consensus.read_barrier()).await {
                Ok(barrier) => barrier?,
                Err(_) => {
                    return Err(HandlerError::Unknown(
                        "timed out waiting for a quorum to confirm the leader".into(),
                    ));
                }
            };

            Ok(Self { node: node.clone(), leader, call: Arc::default() })
        })
    }

    /// Attaches a client call to the context.
    #[must_use]
    pub fn for_call(self, call: &Call) -> Self {
        Self { call: Arc::new(call.clone()), ..self }
    }

    /// Commits a command. For a client call, the command is audited and takes effect only once across
    /// retries.
    pub async fn propose(&self, body: Body) -> Result<Committed, HandlerError> {
        match self.call.id() {
            "" => self.node.propose(body).await,
            id => self.node.propose_once(id, &self.call.caller.name, body).await,
        }
    }

    /// Commits a command without deduplication, so that a retry of the call executes it again.
    pub async fn propose_repeatable(&self, body: Body) -> Result<Committed, HandlerError> {
        self.node.propose_repeatable(&self.call.caller.name, body).await
    }

    /// Records a change in the audit log that the caller made without a replicated command.
    pub async fn record_audit(&self, what: &str) {
        self.node.record_audit(&self.call.caller.name, what).await;
    }

    /// Prepares a submitted configuration file: inlines the certificate files that it names and decrypts its
    /// passwords.
    pub fn resolve_config(&self, file: &str) -> Result<String, Error> {
        self.node.settings.vault.resolve_config(file)
    }

    /// Decrypts the passwords in a submitted configuration file.
    pub fn decrypt_passwords(&self, file: &str) -> Result<String, Error> {
        self.node.settings.vault.decrypt_passwords(file)
    }

    /// Converts a configuration file to its stored form, which is encrypted if the masters have a secret key.
    pub fn seal(&self, file: &str) -> String {
        self.state(|state| self.node.settings.vault.seal(state, file))
    }

    /// Decrypts a stored configuration. This is the inverse of [`Self::seal`].
    pub fn open_config(&self, config: &str) -> Result<String, Error> {
        Ok(self.node.settings.vault.open(config)?.into_owned())
    }

    /// Fails if the cluster version is below `version`, because some master could not apply the command.
    pub fn require_cluster_version(&self, version: u64) -> Result<(), Error> {
        if self.state(|state| state.cluster_version) >= version {
            return Ok(());
        }
        let message = "a master of the cluster runs an earlier version that does not support this command";
        Err(Code::InvalidOperation
            .error(message)
            .with_workaround("Upgrade all masters, then run the command again."))
    }

    /// Fails if a cutover excludes the command. A handler calls this before its other checks, whose advice would be
    /// wrong for a switched task.
    pub fn check_cutover_allows(&self, body: &Body) -> Result<(), Error> {
        self.state(|state| conflict_error(state, body)).map_or(Ok(()), Err)
    }

    /// Reads the replicated state.
    pub fn state<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.node.state(|state, _| read(state))
    }

    /// Returns the servers that the worker of each source must be able to use.
    pub fn servers(&self) -> ServersBySource {
        let files = self.state(|state| self.leader.servers.stored_files(state));
        self.leader.servers.list(files, &self.node.settings.vault)
    }

    /// Passes the results of the latest probes to the scheduler.
    pub fn refresh_logins(&self, servers: &ServersBySource) {
        let incarnations = self.state(|state| {
            state.workers.iter().map(|(name, worker)| (name.clone(), worker.incarnation)).collect()
        });
        self.leader.logins.refresh(servers, &incarnations);
    }

    /// Returns the credentials that the worker of each source needs. Do not call it inside [`Self::state`].
    pub fn credential_needs(&self) -> Arc<CredentialNeeds> {
        self.node.credential_needs(&self.leader)
    }

    /// Returns an error if there are `workers`, and each lacks a credential that the worker of a source needs.
    pub fn missing_credentials_error(&self, source_id: &str, workers: &[String]) -> Option<Error> {
        self.leader.workers.missing_credentials_error(
            source_id,
            self.credential_needs().of(source_id),
            workers,
        )
    }

    /// Returns the live workers that could read the checkpoints of a source and have its credentials, except its owner,
    /// with their incarnations.
    pub fn standby_workers(&self, source_id: &str) -> Vec<(String, u64)> {
        let needs = self.credential_needs();
        let mut live = self.leader.workers.live(Instant::now());
        live.retain(|worker| self.leader.workers.has_credentials(worker, needs.of(source_id)));
        self.state(|state| standby_workers(state, source_id, state.checkpoint_format(source_id), &live))
    }

    /// Returns the binding of a source, unless it refers to an earlier process of the worker.
    pub fn binding(&self, source_id: &str) -> Option<Binding> {
        self.state(|state| state.binding(source_id).filter(|b| state.binding_is_current(b)).cloned())
    }

    /// Returns the connection and last report of the worker process in `binding`, or `None` if that process
    /// is no longer registered.
    pub fn owner(&self, binding: &Binding) -> Option<Observation> {
        let observation = self.leader.workers.get(&binding.worker);
        observation.filter(|observation| observation.incarnation == binding.incarnation)
    }

    /// Returns true if the worker in `binding` is considered dead.
    pub fn is_dead(&self, binding: &Binding) -> bool {
        self.leader.workers.condition(&binding.worker, Instant::now()) == Condition::Dead
    }
}

/// Returns those of the `live` workers that support the source's checkpoint `format` and do not own it, with their
/// incarnations.
pub fn standby_workers(state: &State, source_id: &str, format: u32, live: &[String]) -> Vec<(String, u64)> {
    let owner = state.binding(source_id).map(|binding| &binding.worker);
    let others =
        live.iter().filter(|name| Some(*name) != owner && state.worker_supports_format(name, format));
    others.filter_map(|name| Some((name.clone(), state.workers.get(name)?.incarnation))).collect()
}
