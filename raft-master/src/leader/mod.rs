//! The in-memory state of the leader: worker observations, assignments and operation locks. The background
//! tasks that use it are in `duties`.

mod answered_requests;
mod assigned_cutover;
mod assigned_diff;
mod assignment;
mod binlog_end_requests;
mod checkpoint_formats;
mod config_summaries;
mod cutover_stall;
mod dial;
mod lease;
mod logins;
mod move_limit;
mod observation;
mod offline_cause;
mod operation_locks;
mod probes;
mod reports;
mod reserved_sources;
mod servers;
mod shards;
mod state;
mod unreachable;
mod verification_shares;
mod workers;

pub use answered_requests::AnsweredRequests;
pub use assigned_cutover::CutoverAssignment;
pub use assignment::{Assignments, WorkerAssignment};
pub use binlog_end_requests::BinlogEndRequests;
pub use checkpoint_formats::workers_too_old_error;
pub use config_summaries::{SourceSummary, TaskSummary};
pub use cutover_stall::cutover_stall;
pub use dial::{DialError, dial};
pub use logins::{Access, LoginFailure, Logins, Trigger};
pub use move_limit::MoveLimit;
pub use observation::{LinkState, Observation, PingState};
pub use offline_cause::OfflineCause;
pub use operation_locks::{OperationLock, OperationLocks};
pub use probes::{ProbedWorker, probe_worker, probe_workers, query_master};
pub use reports::{WorkerReport, owner_reports};
pub use servers::{LoginId, Server, ServersBySource};
pub use shards::{UNLOCK_MARKER_KIND, listed_locks, oversized_shards_message, unlock_marker};
pub use state::LeaderState;
pub use unreachable::SearchResult;
pub use verification_shares::{ShareRequest, WorkerShares};
pub use workers::ObservedWorkers;
