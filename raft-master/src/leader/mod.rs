//! What a master keeps in memory while it leads: observations of the workers, their assignments, locks of operations. The tasks that work
//! with it are in `duties`.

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
pub use shards::{UNLOCKED, listed_locks, noted, shards_too_large};
pub use state::LeaderState;
pub use workers::ObservedWorkers;
