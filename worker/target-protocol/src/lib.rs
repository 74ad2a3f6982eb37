#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod activity;
mod applied;
mod attachment;
mod batch;
mod broken;
mod conflict_detector;
mod control;
mod damage;
mod ddl;
mod ddl_jobs;
mod ddl_outcome;
mod ddl_pool;
mod ddl_records;
mod ddl_run;
mod definitions;
mod diff;
mod error;
mod exclusive;
mod executed;
mod format;
mod lane;
mod lane_progress;
mod link;
mod literal;
mod load;
mod load_plan;
mod meta;
mod meta_rows;
mod meta_table;
mod names;
mod overlap;
mod owner;
mod probe;
mod profile;
mod read_ahead;
mod remove;
mod request;
mod results;
mod resume;
mod round_trip;
mod seal;
mod session;
mod shared;
#[cfg(feature = "simulation")]
pub mod simulation;
mod spec;
mod start;
mod throughput;
mod times;
mod tracker;
mod txn;
mod witness;

pub use activity::{ConnectionActivity, PendingRequest, TargetActivity};
pub use applied::AppliedState;
pub use attachment::{Attachment, index_build::IndexBuildError};
pub use batch::{Batch, ChunkMark, Expected, MissObserver, PageReads, PartMark, time_zone_statement};
#[cfg(feature = "broken")]
pub use broken::Broken;
pub use damage::record_damage;
pub use ddl::{ConcurrentDdl, DdlClass, DdlDecision, DdlJobState, DdlJobs, DdlObject, DdlRecord, DdlStep};
pub use ddl_outcome::strip_auto_increment;
pub use ddl_pool::DdlPool;
pub use definitions::{ALL as ALL_DEFINITIONS, definitions_have_moved};
pub use diff::{DiffWriter, SCRIPT_IS_CURRENT, ScriptSection, read_script_page};
pub use error::{ConnectionRole, ErrorContext, Recovery, TargetError};
pub use executed::{ExecutedSet, MariaDbExecuted, PositionExecuted, ResumePoint};
pub use format::{FORMAT, check_format};
pub use load::{ChunkState, LoadChunk, LoadState};
pub use meta::{GUARDED_TASK_COMMENT, VERIFYING_TASK_COMMENT, create_meta, foreign_owner};
pub use meta_table::MetaTable;
pub use names::{MAX_INDEX_BUILDS, ddl_pool_lock_name, source_ddl_lock_name};
pub use owner::OwnerSql;
pub use probe::{probe, probe_rows};
pub use profile::{DdlTracking, Feature, Guard, Profile};
pub use remove::remove_meta;
pub use resume::{
    AddedTables, CheckpointRow, CheckpointUpdate, Definition, ResumeState, StartPoint, TargetStats,
};
pub use round_trip::RoundTripTime;
pub use seal::SealSql;
pub use session::{WRITER_VARIABLE, session_statements, writer_mark};
pub use spec::{
    LOAD_STREAM, Limits, MAIN_STREAM, META_REMOVED_ROW, RULES_ROW, SEAL_ROW, TABLES_ROW, TRANSFORM_ROW,
    TargetAddress, TargetSpec,
};
pub use times::{ExecutionTimes, TableCost};
pub use txn::{TxnId, TxnIdMode};
pub use witness::CommitWitness;
