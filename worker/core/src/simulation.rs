//! Hooks through which the simulation replaces what needs a real source: reading its identity, streaming its
//! binlog, and checking a login. Sessions, assignments, subtasks and the target protocol run the production code.
use std::sync::{OnceLock, atomic::Ordering};

use dm_proto::{error::Scope, worker::CheckResponse};
use dm_worker_db::server::ServerInfo;
use futures::future::BoxFuture;

use crate::{context::OBEY_STALE_LEADERS, unit::Unit};

/// The simulation's replacements for a real source.
#[derive(Clone, Copy)]
pub struct SimulatedSource {
    /// Returns the identity of the source with the given id.
    pub identity: fn(&str) -> ServerInfo,
    /// Creates the unit that replaces the sync unit.
    pub unit: fn() -> Box<dyn Unit>,
    /// Checks whether the calling worker can connect to the source or to the target.
    pub check_login: fn(Scope) -> BoxFuture<'static, CheckResponse>,
}

static SIMULATED_SOURCE: OnceLock<SimulatedSource> = OnceLock::new();

/// Replaces all sources of this process with simulated sources.
pub fn install(upstream: SimulatedSource) {
    // A process runs one simulation, so later calls are ignored.
    let _ = SIMULATED_SOURCE.set(upstream);
}

/// Makes workers accept orders from a leader of an earlier term. This negative control shows that the
/// simulation detects the fault.
pub fn obey_stale_leaders() {
    OBEY_STALE_LEADERS.store(true, Ordering::Relaxed);
}

/// Returns the simulated source, if the simulation has installed it.
pub fn simulated_source() -> Option<SimulatedSource> {
    SIMULATED_SOURCE.get().copied()
}
