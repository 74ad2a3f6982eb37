//! The observed state of this worker's sources and subtasks, used by units, reports and metrics.
mod binlog_end;
mod change_signal;
mod definition_call;
mod diff;
mod guards;
mod host_names;
mod lookalikes;
mod needed_binlog;
mod objects;
mod rate;
mod registry;
mod relay;
mod replica_lag;
mod slow_tables;
mod subtask;
mod sync;
mod verification;

pub use binlog_end::BinlogEndRequests;
pub(crate) use change_signal::ChangeSignal;
pub use definition_call::DefinitionCall;
pub(crate) use diff::DiffStatus;
pub(crate) use guards::{DdlCounts, GuardState};
pub use host_names::HostNames;
pub(crate) use lookalikes::Lookalikes;
pub use needed_binlog::NeededBinlog;
pub(crate) use registry::StatusRegistry;
pub use relay::RelayStatus;
pub use replica_lag::ReplicaLag;
pub use subtask::SubtaskStatus;
pub use sync::SyncStats;
pub use verification::{
    ALL_TABLES, Outcome, Ownership, PendingEvents, RowEffect, Suspicion, TableEvent, TableResult,
    TargetHistory,
};
pub(crate) use verification::{Ledger, TableRecord, VerificationState};
