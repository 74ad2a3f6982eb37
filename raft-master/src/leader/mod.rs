//! The in-memory state of the leader: worker observations, assignments and operation locks. The background
//! tasks that use it are in `duties`.

mod answered;
mod assignment;
mod config_facts;
mod dial;
mod formats;
mod move_limit;
mod observation;
mod operation_locks;
mod questions;
mod reports;
mod reserved;
mod shards;
mod state;
mod unreachable;
mod workers;

pub use answered::AnsweredRequests;
pub use assignment::{Assignments, WorkerAssignment};
pub use config_facts::{SourceFacts, TaskFacts};
pub use dial::{DialError, dial};
pub use formats::too_old;
pub use move_limit::MoveLimit;
pub use observation::{Link, Observation};
pub use operation_locks::{OperationLock, OperationLocks};
pub use questions::Questions;
pub use reports::{WorkerReport, owner_reports};
pub use shards::{UNLOCK_MARKER_KIND, listed_locks, shards_too_large, unlock_marker};
pub use state::LeaderState;
pub use workers::ObservedWorkers;
