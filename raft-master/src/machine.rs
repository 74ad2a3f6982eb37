//! Adapts the replicated state machine to the byte-oriented interface of the consensus layer.
use std::collections::BTreeSet;

use dm_consensus::{Incompatible, Machine, RestoreError};
use dm_proto::{
    peer::StateDigest,
    raft::{Command, StateImage, command::Body},
};
use dm_state::{State, state_digest};
use parking_lot::Mutex;
use prost::Message;

/// Busy masters are rarely at the same index, so each master also hashes its state at every index that is a multiple of
/// this number.
const DIGEST_INTERVAL_ENTRIES: u64 = 1000;

/// [`dm_state::State`] behind the interface of consensus.
#[derive(Default)]
pub struct ClusterMachine {
    state: State,
    periodic_digest: Option<StateDigest>,
    /// The sources whose assignments may be outdated, or `None` for all.
    changed_sources: Mutex<Option<BTreeSet<String>>>,
    placement_version: u64,
}

impl ClusterMachine {
    /// Creates a state machine that starts with `state`.
    pub fn from_state(state: State) -> Self {
        Self { state, ..Self::default() }
    }

    /// Returns the sources whose assignments may have changed since the last call, or `None` for all.
    pub fn take_changed_sources(&self) -> Option<BTreeSet<String>> {
        self.changed_sources.lock().replace(BTreeSet::new())
    }

    /// Returns a number that changes whenever the workers, the sources or their bindings may have changed.
    pub fn placement_version(&self) -> u64 {
        self.placement_version
    }

    fn record_footprint(&mut self, body: &Body) {
        self.placement_version += u64::from(dm_state::affects_placement(&self.state, body));

        let changed = self.changed_sources.get_mut();
        let Some(sources) = changed else { return };
        match dm_state::affected_sources(&self.state, body) {
            // Nothing takes the set on a follower, so it needs a limit. Beyond half of the sources, all count as
            // changed.
            Some(affected) if sources.len() <= self.state.sources.len() / 2 => sources.extend(affected),
            _ => *changed = None,
        }
    }

    /// Returns the last periodic digest, and that of the current state at `index`.
    pub fn digests(&self, index: u64) -> Vec<StateDigest> {
        self.periodic_digest.into_iter().chain(state_digest(&self.state, index)).collect()
    }

    /// Returns the applied state.
    pub fn state(&self) -> &State {
        &self.state
    }
}

impl Machine for ClusterMachine {
    fn apply(&mut self, _index: u64, command: &[u8]) -> Result<Vec<u8>, Incompatible> {
        let command = Command::decode(command)
            .map_err(|e| dm_state::Incompatible::Undecodable(e.to_string()))
            .map_err(|e| Incompatible::new(e.to_string()))?;
        #[cfg(feature = "test-switches")]
        let command = crate::test_switches::skip_if_requested(command);

        if let Some(body) = &command.body {
            self.record_footprint(body);
        }
        let outcome =
            dm_state::apply(&mut self.state, &command).map_err(|e| Incompatible::new(e.to_string()))?;
        Ok(outcome.encode_to_vec())
    }

    fn record_entry(&mut self, term: u64, index: u64, command: Option<&[u8]>) {
        self.state.record_entry(term, index, command);
        if index.is_multiple_of(DIGEST_INTERVAL_ENTRIES) {
            self.periodic_digest = state_digest(&self.state, index);
        }
    }

    fn conflicts_with(&self, snapshot: &[u8]) -> bool {
        // A snapshot that cannot be decoded does not count as a conflict here, because `restore` reports it.
        let history = StateImage::decode(snapshot).ok().and_then(|image| image.history);
        history.is_some_and(|history| history.conflicts_with(&self.state.history))
    }

    fn version(&self) -> u64 {
        dm_state::known_version()
    }

    fn revoked_keys(&self) -> Vec<&String> {
        self.state.revoked_keys.keys().collect()
    }

    fn snapshot(&self) -> Vec<u8> {
        #[cfg(feature = "simulation")]
        if simulation::BROKEN.load(std::sync::atomic::Ordering::Relaxed) {
            let mut state = self.state.clone();
            state.epoch_counter = 0;
            return dm_state::encode(&state);
        }
        dm_state::encode(&self.state)
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.state = dm_state::decode(snapshot).map_err(|e| RestoreError::new(e.to_string()))?;
        *self.changed_sources.get_mut() = None;
        self.placement_version += 1;
        Ok(())
    }
}

/// Fault injection for the simulation.
#[cfg(feature = "simulation")]
pub mod simulation {
    use std::sync::atomic::{AtomicBool, Ordering};

    pub(super) static BROKEN: AtomicBool = AtomicBool::new(false);

    /// Makes snapshots omit the epoch counter. This negative control proves that the simulation detects the
    /// loss.
    pub fn lose_a_field() {
        BROKEN.store(true, Ordering::Relaxed);
    }
}
