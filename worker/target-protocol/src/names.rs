//! Names of the meta tables and of the locks that mark our connections.

use xxhash_rust::xxh3::xxh3_128;

use crate::{
    literal::quote_identifier,
    meta_table::MetaTable,
    spec::{MAIN_STREAM, TargetSpec},
};

/// Number of the lane that carries checkpoints, DDL records and every change of lane rows.
pub(crate) const CONTROL_LANE: i32 = -1;

/// Quoted names of the meta tables of a task.
#[derive(Debug, Clone)]
pub(crate) struct MetaNames {
    pub(crate) schema: String,
    pub(crate) lane: String,
    pub(crate) checkpoint: String,
    pub(crate) ddl: String,
    pub(crate) diff: String,
    pub(crate) diff_sql: String,
    pub(crate) load: String,
    pub(crate) definition: String,
}

impl MetaNames {
    pub(crate) fn new(spec: &TargetSpec) -> Self {
        let schema = quote_identifier(&spec.meta_schema);
        let table = |table: MetaTable| table.quoted(&spec.meta_schema, &spec.task);
        Self {
            lane: table(MetaTable::Lane),
            checkpoint: table(MetaTable::Checkpoint),
            ddl: table(MetaTable::Ddl),
            diff: table(MetaTable::Diff),
            diff_sql: table(MetaTable::DiffSql),
            load: table(MetaTable::Load),
            definition: table(MetaTable::Definition),
            schema,
        }
    }

    /// Returns the unquoted table names for `information_schema`. Older versions created only the first four.
    pub(crate) fn unquoted(spec: &TargetSpec) -> [String; 5] {
        [MetaTable::Lane, MetaTable::Checkpoint, MetaTable::Ddl, MetaTable::Load, MetaTable::Definition]
            .map(|table| table.name(&spec.task))
    }
}

/// Returns the stream of a lane's row. The control lane serves all streams and is stored in the main stream.
pub(crate) fn stream_of(spec: &TargetSpec, lane: i32) -> u32 {
    if lane == CONTROL_LANE { MAIN_STREAM } else { spec.stream }
}

/// Returns the `GET_LOCK` name that identifies a lane's connection. `attempt` is the random id of the
/// takeover that opened the connection. The next takeover computes the same name from the lane row, to find
/// and kill that connection. The name fits the servers' limit of 64 characters.
pub(crate) fn lock_name(spec: &TargetSpec, stream: u32, lane: i32, attempt: u64) -> String {
    hashed_lock_name([
        &spec.meta_schema,
        &spec.task,
        &spec.source_id,
        &format!("{stream}\0{lane}\0{attempt}"),
    ])
}

/// Returns the name of the user lock for DDL, which is the same for all attempts. Its holder knows that no
/// earlier DDL is running, even after overlapping takeovers.
pub(crate) fn ddl_lock_name(spec: &TargetSpec) -> String {
    source_ddl_lock_name(&spec.meta_schema, &spec.task, &spec.source_id)
}

/// The number of extra connections that can execute DDL.
pub const MAX_INDEX_BUILDS: usize = 16;

/// Returns the names of the user locks of the extra DDL connections. The names are the same for all attempts. Workers
/// of other versions check only the names that they know.
pub(crate) fn ddl_pool_lock_names(spec: &TargetSpec) -> [String; MAX_INDEX_BUILDS] {
    std::array::from_fn(|slot| ddl_pool_lock_name(&spec.meta_schema, &spec.task, &spec.source_id, slot))
}

/// Returns the name of the user lock that one extra DDL connection holds.
pub fn ddl_pool_lock_name(meta_schema: &str, task: &str, source_id: &str, slot: usize) -> String {
    hashed_lock_name([meta_schema, task, source_id, &format!("pool {}", slot + 1)])
}

/// Returns the name of the user lock that the DDL connection of a task's source holds.
pub fn source_ddl_lock_name(meta_schema: &str, task: &str, source_id: &str) -> String {
    hashed_lock_name([meta_schema, task, source_id, "spine"])
}

/// Returns a fixed-length lock name that is unique to the meta schema, the task, the source and a key.
fn hashed_lock_name(parts: [&str; 4]) -> String {
    let full = parts.join("\0");
    format!("raft-dm.{:032x}", xxh3_128(full.as_bytes()))
}
