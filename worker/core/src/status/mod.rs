//! The observed state of this worker's sources and subtasks, used by units, reports and metrics.
mod binlog_end;
mod change_signal;
mod definition_call;
mod diff;
mod guards;
mod lookalikes;
mod needed_binlog;
mod objects;
mod rate;
mod registry;
mod relay;
mod subtask;
mod sync;
mod verification;

pub use binlog_end::BinlogEndRequests;
pub use change_signal::ChangeSignal;
pub use definition_call::DefinitionCall;
pub use diff::DiffStatus;
pub use guards::{DdlCounts, GuardState};
pub use lookalikes::Lookalikes;
pub use needed_binlog::NeededBinlog;
pub use registry::StatusRegistry;
pub use relay::RelayStatus;
pub use subtask::SubtaskStatus;
pub use sync::SyncStats;
pub use verification::{
    ALL_TABLES, Ledger, Outcome, PendingEvents, TableEvent, TableRecord, TableResult, VerificationState,
};
