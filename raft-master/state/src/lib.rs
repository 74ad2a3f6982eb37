#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod apply;
mod audit;
mod cutover;
mod cutover_commands;
mod cutover_lookup;
mod cutover_proposal;
mod diff;
mod digest;
mod documents;
mod footprint;
mod formats;
mod history;
mod holds;
mod image;
mod incompatible;
mod liveness;
mod operators;
mod outcome;
mod password_change;
mod plan;
mod rebalance;
mod recovery;
mod reencryption;
mod requests;
mod revocations;
mod shard_locks;
mod shard_order;
mod shards;
mod state;
mod versions;

pub use apply::{
    AUDIT_SINCE, MAX_VERDICTS, accepts_step, apply, cutover_conflict, initial_stage, switch_obstacle,
};
pub use audit::AuditLog;
pub use cutover::{CUTOVERS_SINCE, Channel, Cutover, SWITCH_OVERRIDES_SINCE};
pub use cutover_commands::{CLAIM_TIMEOUT_MS, cutover_commands};
pub use diff::{DIFFS_SINCE, Diff};
pub use digest::state_digest;
pub use documents::{Documents, MAX_DOCUMENTS, TASK_TEMPLATE};
pub use footprint::{affected_sources, affects_placement};
pub use formats::FORMATS_SINCE;
pub use history::HISTORY_SINCE;
pub use holds::{HOLDS_SINCE, judge_subtask};
pub use image::{FORMAT, RestoreError, decode, encode, restore};
pub use incompatible::Incompatible;
pub use liveness::{Condition, Liveness, WorkerLiveness};
pub use operators::{MAX_OPERATORS, MAX_STATEMENTS, Operators, STATEMENT_SKIPS_SINCE};
pub use outcome::{code, command, done, refused};
pub use password_change::{FileOwner, LoginFiles, PASSWORD_CHANGES_SINCE};
pub use plan::plan;
pub use rebalance::{Move, next_move};
pub use recovery::recovered;
pub use reencryption::{REENCRYPTION_SINCE, config_hash};
pub use requests::Requests;
pub use revocations::REVOCATIONS_SINCE;
pub use shard_locks::{Shard, ShardAtDdl, ShardLock, shard_locks, waiting_tables};
pub use shard_order::shard_order;
pub use shards::{SHARDS_SINCE, Shards};
pub use state::{Binding, Source, State, Subtask, Task, Worker};
#[cfg(feature = "test-switches")]
pub use versions::simulate_next_version;
pub use versions::{CLUSTER_VERSION, known_version};
