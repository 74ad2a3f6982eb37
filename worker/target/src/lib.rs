//! Target protocol: fence, whole transactions, exactly once.
//!
//! Every write to a target goes through an [`Attachment`]: all connections of one source, opened together by a
//! take-over and dying together. Rows and the record that they are applied commit in one target transaction, which
//! begins with a compare-and-swap on a *lane row* carrying epoch, attempt and sequence number: a late writer, a packet
//! sent twice or a lost commit make the target itself refuse the packet (error 1242) before any row statement.
//!
//! Use: [`probe`] for the specification's profile, [`create_meta`] once per subtask (meta stage CREATING), then [`Attachment::take_over`]; on any error drop the
//! attachment (it is dead as a whole) and take over anew; what is applied is read from the target's own rows
//! ([`Resume::executed`]), never remembered.

mod attachment;
mod batch;
mod broken;
mod control;
mod damage;
mod ddl;
mod ddl_jobs;
mod ddl_judge;
mod ddl_run;
mod definitions;
mod detector;
mod distance;
mod error;
mod exclusive;
mod executed;
mod format;
mod lane;
mod link;
mod literal;
mod load;
mod load_plan;
mod marks;
mod meta;
mod names;
mod packet;
mod probe;
mod profile;
mod remove;
mod results;
mod resume;
mod rows;
mod session;
mod shared;
#[cfg(feature = "simulation")]
pub mod simulation;
mod spec;
mod start;
mod times;
mod tracker;
mod txn;

pub use attachment::Attachment;
pub use batch::{Batch, ChunkMark, Expected, PartMark};
#[cfg(feature = "broken")]
pub use broken::Broken;
pub use damage::record_damage;
pub use ddl::{DdlBeside, DdlClass, DdlDecision, DdlJobs, DdlObject, DdlRecord, DdlStep};
pub use ddl_jobs::DdlJobState;
pub use ddl_judge::without_counter;
pub use definitions::{ALL as ALL_DEFINITIONS, has_moved};
pub use distance::Distance;
pub use error::{ConnectionRole, ErrorContext, TargetError, Verdict};
pub use executed::{ExecutedSet, MariaDbExecuted, PositionExecuted, ResumePoint};
pub use format::{FORMAT, check_format};
pub use load::{ChunkState, LoadChunk, LoadState};
pub use meta::{GUARDED_TASK_COMMENT, create_meta, foreign_owner};
pub use probe::{probe, probe_rows};
pub use profile::{DdlTracking, Feature, Guard, Profile};
pub use remove::remove_meta;
pub use resume::{AddedTables, CheckpointRow, CheckpointUpdate, Definition, Resume, StartPoint, TargetStats};
pub use session::session_statements;
pub use spec::{
    ANEW_ROW, LOAD_STREAM, Limits, MAIN_STREAM, RULES_ROW, TABLES_ROW, TargetAddress, TargetSpec,
};
pub use times::Times;
pub use txn::{Mode, TxnId};
