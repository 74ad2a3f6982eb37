//! Queries and encodings for the meta rows of a source.

use dm_dial::error_number::{ER_BAD_DB_ERROR, ER_NO_SUCH_TABLE};
use mysql_async::{Row, from_value_opt};

use crate::{
    ddl::{DdlClass, DdlJobs, DdlObject, DdlRecord},
    definitions,
    error::TargetError,
    lane_progress::{LaneProgress, parse_set},
    link::Link,
    literal::{self, text_literal},
    load::{ChunkState, LoadChunk, LoadState},
    names::{CONTROL_LANE, MetaNames, stream_of},
    results::ResultSets,
    resume::CheckpointRow,
    spec::{
        DAMAGE_ROW, MAIN_STREAM, META_REMOVED_ROW, RULES_ROW, SEAL_ROW, TRANSFORM_ROW, TargetSpec,
        UNLOGGED_COPY_ROW,
    },
    txn::{TxnId, TxnIdMode},
};

/// One row of `<task>_lane`.
#[derive(Debug, Clone)]
pub(crate) struct LaneRow {
    pub(crate) stream: u32,
    pub(crate) lane: i32,
    pub(crate) cluster_id: String,
    pub(crate) epoch: u64,
    pub(crate) attempt: u64,
    /// The number of requests that the lane has committed.
    pub(crate) seq: u64,
    pub(crate) generation: u64,
    /// The text of an executed set: transactions that were all acknowledged when the lane wrote the row.
    pub(crate) low: String,
    /// The text of a [`LaneProgress`]: what this lane has committed since the checkpoint.
    pub(crate) done: String,
}

impl LaneRow {
    pub(crate) fn parse_done(&self, mode: TxnIdMode) -> Result<LaneProgress, TargetError> {
        LaneProgress::parse(mode, self.generation, &self.done)
    }

    pub(crate) fn parse_low(&self, mode: TxnIdMode) -> Result<crate::ExecutedSet, TargetError> {
        parse_set(mode, self.generation, &self.low)
    }

    pub(crate) fn is_control(&self) -> bool {
        self.stream == MAIN_STREAM && self.lane == CONTROL_LANE
    }
}

type LaneTuple = (u32, i32, String, u64, u64, u64, u64, String, String);

/// All meta rows of a source.
pub(crate) struct StoredMeta {
    pub(crate) lanes: Vec<LaneRow>,
    pub(crate) checkpoint: Option<CheckpointRow>,
    /// The rules that the main stream has used. Empty if an older version wrote the checkpoint.
    pub(crate) rules: Vec<u8>,
    /// The progress of a previous run was removed.
    pub(crate) meta_was_removed: bool,
    pub(crate) damage: Option<Vec<u8>>,
    pub(crate) is_sealed: bool,
    pub(crate) transform: Option<Vec<u8>>,
    pub(crate) server_of_unlogged_copy: Option<String>,
    pub(crate) ddl: Vec<DdlRecord>,
    pub(crate) load: Option<LoadState>,
}

impl StoredMeta {
    /// Reads all meta rows in one round trip. `check` validates the lane rows first, because the other rows
    /// may be inconsistent if another worker has taken over.
    pub(crate) async fn read(
        link: &mut Link,
        spec: &TargetSpec,
        names: &MetaNames,
        check: impl FnOnce(&[LaneRow]) -> Result<(), TargetError>,
    ) -> Result<Self, TargetError> {
        let source = text_literal(&spec.source_id);
        let extra_row = |row: u32| {
            format!(
                "SELECT `table_schemas` FROM {} WHERE `source_id` = {source} AND `stream` = {row}",
                names.checkpoint
            )
        };
        let queries = [
            checkpoint_query(spec, names),
            definitions::query(spec, names),
            extra_row(RULES_ROW),
            extra_row(META_REMOVED_ROW),
            extra_row(DAMAGE_ROW),
            extra_row(SEAL_ROW),
            extra_row(TRANSFORM_ROW),
            extra_row(UNLOGGED_COPY_ROW),
            format!(
                "SELECT `txn`, `ordinal`, `last`, `hash`, `class`, `state`, `sql_text`, `session`, `definitions` FROM {} \
                 WHERE `source_id` = {source} AND `stream` = {MAIN_STREAM} ORDER BY `txn`, `ordinal`",
                names.ddl
            ),
            format!(
                "SELECT `chunk`, `schema_name`, `table_name`, `bounds`, `pieces`, `row_count`, `state` FROM {} \
                 WHERE `source_id` = {source} ORDER BY `chunk`",
                names.load
            ),
        ];
        let queries = [&[lanes_query(spec, names, RowLock::None)], &queries[..]].concat();

        let mut results =
            link.query_many(&queries, spec.limits.statement).await.map_err(map_missing_table)?;
        let lanes = parse_lane_rows(&mut results)?;
        check(&lanes)?;

        let mut checkpoint = parse_checkpoint(&mut results, spec.mode)?;
        let definitions = results.rows()?;
        if let Some(checkpoint) = &mut checkpoint {
            definitions::fill_checkpoint(checkpoint, definitions)?;
        }

        Ok(Self {
            lanes,
            checkpoint,
            rules: results.first()?.unwrap_or_default(),
            meta_was_removed: results.first::<Row>()?.is_some(),
            damage: results.first()?,
            is_sealed: results.first::<Row>()?.is_some(),
            transform: results.first()?,
            server_of_unlogged_copy: results.first()?,
            ddl: results
                .rows()?
                .into_iter()
                .map(|row| parse_ddl_record(row, spec.mode))
                .collect::<Result<_, _>>()?,
            load: parse_load_state(results.rows()?)?,
        })
    }
}

/// The lock that a query takes on the rows that it reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowLock {
    None,
    ForUpdate,
}

/// Returns the query for the source's lane rows in key order.
pub(crate) fn lanes_query(spec: &TargetSpec, names: &MetaNames, lock: RowLock) -> String {
    let all_lanes = "";
    filtered_lanes_query(spec, names, all_lanes, lock)
}

/// Returns the query for the control lane's row.
pub(crate) fn control_query(spec: &TargetSpec, names: &MetaNames, lock: RowLock) -> String {
    filtered_lanes_query(
        spec,
        names,
        &format!(" AND `stream` = {MAIN_STREAM} AND `lane` = {CONTROL_LANE}"),
        lock,
    )
}

fn filtered_lanes_query(spec: &TargetSpec, names: &MetaNames, condition: &str, lock: RowLock) -> String {
    format!(
        "SELECT `stream`, `lane`, `cluster_id`, `epoch`, `attempt`, `seq`, `generation`, `low`, `done` FROM {} \
         WHERE `source_id` = {}{condition} ORDER BY `stream`, `lane`{}",
        names.lane,
        text_literal(&spec.source_id),
        match lock {
            RowLock::None => "",
            RowLock::ForUpdate => " FOR UPDATE",
        }
    )
}

/// Parses the result of [`lanes_query`] or [`control_query`].
pub(crate) fn parse_lane_rows(results: &mut ResultSets) -> Result<Vec<LaneRow>, TargetError> {
    let rows: Vec<LaneTuple> = results.rows()?;
    Ok(rows
        .into_iter()
        .map(|(stream, lane, cluster_id, epoch, attempt, seq, generation, low, done)| LaneRow {
            stream,
            lane,
            cluster_id,
            epoch,
            attempt,
            seq,
            generation,
            low,
            done,
        })
        .collect())
}

/// Reads the source's lane rows.
pub(crate) async fn read_lane_rows(
    link: &mut Link,
    spec: &TargetSpec,
    names: &MetaNames,
    lock: RowLock,
) -> Result<Vec<LaneRow>, TargetError> {
    let mut results = link
        .query_many(&[lanes_query(spec, names, lock)], spec.limits.statement)
        .await
        .map_err(map_missing_table)?;
    parse_lane_rows(&mut results)
}

/// Reads the control lane's row, and fails if it is missing.
pub(crate) async fn read_control_row(
    link: &mut Link,
    spec: &TargetSpec,
    names: &MetaNames,
) -> Result<LaneRow, TargetError> {
    let mut results = link
        .query_many(&[control_query(spec, names, RowLock::None)], spec.limits.statement)
        .await
        .map_err(map_missing_table)?;
    find_control_row(&parse_lane_rows(&mut results)?).cloned()
}

pub(crate) fn find_control_row(rows: &[LaneRow]) -> Result<&LaneRow, TargetError> {
    let row = rows.iter().find(|row| row.is_control());
    row.ok_or_else(|| TargetError::MetaMissing { what: "the `_lane` table's row for lane -1".to_owned() })
}

/// Converts an "unknown table" or "unknown database" error to [`TargetError::MetaMissing`].
pub(crate) fn map_missing_table(error: TargetError) -> TargetError {
    match error {
        TargetError::Sql { code: ER_NO_SUCH_TABLE | ER_BAD_DB_ERROR, message, .. } => {
            TargetError::MetaMissing { what: format!("a meta table ({message})") }
        }
        other => other,
    }
}

pub(crate) fn checkpoint_query(spec: &TargetSpec, names: &MetaNames) -> String {
    format!(
        "SELECT `generation`, `executed`, `source_identity`, `position_proof`, `table_schemas`, `windows` FROM {} \
         WHERE `source_id` = {} AND `stream` = {MAIN_STREAM}",
        names.checkpoint,
        text_literal(&spec.source_id)
    )
}

/// Parses the result of [`checkpoint_query`].
pub(crate) fn parse_checkpoint(
    results: &mut ResultSets,
    mode: TxnIdMode,
) -> Result<Option<CheckpointRow>, TargetError> {
    let row: Option<(u64, String, String, String, Vec<u8>, String)> = results.first()?;
    let Some((generation, executed, source_identity, source_fingerprint, schemas, windows)) = row else {
        return Ok(None);
    };

    let executed = parse_set(mode, generation, &executed)?;
    let definitions = None;
    Ok(Some(CheckpointRow {
        executed,
        generation,
        source_identity,
        source_fingerprint,
        schemas,
        definitions,
        windows,
    }))
}

/// Returns the statement that stores `text` in the extra row `number` of the checkpoint table.
pub(crate) fn extra_row_sql(spec: &TargetSpec, names: &MetaNames, number: u32, text: &[u8]) -> Vec<u8> {
    let mut sql = format!(
        "REPLACE INTO {} (`source_id`, `stream`, `generation`, `executed`, `source_identity`, `position_proof`, \
         `table_schemas`, `windows`) VALUES ({}, {number}, 0, '', '', '', ",
        names.checkpoint,
        text_literal(&spec.source_id)
    )
    .into_bytes();
    literal::blob(&mut sql, text);
    sql.extend_from_slice(b", '')");
    sql
}

/// Returns a statement that writes `origins` (where a transaction's changes came from) into the target's
/// binlog, by storing a row that nothing reads. Returns `None` if `origins` is empty or the target has no
/// binlog.
pub(crate) fn origins_marker_sql(
    spec: &TargetSpec,
    names: &MetaNames,
    lane: i32,
    seq: u64,
    origins: &[u8],
) -> Option<Vec<u8>> {
    const FIRST_ROW: u32 = 2000;
    if origins.is_empty() || !spec.profile.has_binlog {
        return None;
    }

    // Each lane has its own row, so that lanes do not wait for each other.
    let row = (FIRST_ROW + stream_of(spec, lane) * 1000).saturating_add_signed(lane + 1);
    // A row that does not change is not logged, so the text ends with the lane's sequence number.
    Some(extra_row_sql(spec, names, row, &[origins, format!("\n{seq}").as_bytes()].concat()))
}

fn parse_ddl_record(mut row: Row, mode: TxnIdMode) -> Result<DdlRecord, TargetError> {
    let bad = |what: &str| TargetError::Corrupt {
        what: format!("column {what} of a DDL record"),
        message: "unexpected value".to_owned(),
    };

    let txn_text: String = take_column(&mut row, 0)?;
    let txn = if txn_text.starts_with("load:") {
        None
    } else {
        Some(TxnId::parse(mode, &txn_text).ok_or_else(|| bad("txn"))?)
    };

    let class: String = take_column(&mut row, 4)?;
    let state: String = take_column(&mut row, 5)?;
    let session: String = take_column(&mut row, 7)?;
    let definitions: String = take_column(&mut row, 8)?;
    let (session, jobs) = parse_session(&session).ok_or_else(|| bad("session"))?;

    Ok(DdlRecord {
        txn_text,
        txn,
        ordinal: take_column(&mut row, 1)?,
        last: take_column::<u8>(&mut row, 2)? != 0,
        hash: take_column(&mut row, 3)?,
        class: DdlClass::parse(&class).ok_or_else(|| bad("class"))?,
        sql: take_column(&mut row, 6)?,
        session,
        jobs,
        before: parse_definitions(&definitions).ok_or_else(|| bad("definitions"))?,
        done: match state.as_str() {
            "done" => true,
            "intent" => false,
            _ => return Err(bad("state")),
        },
    })
}

/// Encodes the `session` column as JSON: `[statement, ...]`, or `[[statement, ...], jobs]`.
pub(crate) fn session_text(record: &DdlRecord) -> String {
    match &record.jobs {
        None => serde_json::json!(record.session),
        Some(jobs) => serde_json::json!([record.session, jobs]),
    }
    .to_string()
}

/// Parses the output of [`session_text`] into a DDL record's `SET` and `USE` statements and its jobs.
fn parse_session(text: &str) -> Option<(Vec<String>, Option<DdlJobs>)> {
    if let Ok(statements) = serde_json::from_str(text) {
        return Some((statements, None));
    }
    serde_json::from_str(text).ok()
}

/// Encodes the `definitions` column as JSON: `[[schema, table or null, text or null], ...]`.
pub(crate) fn definitions_text(definitions: &[(DdlObject, Option<String>)]) -> String {
    let list: Vec<serde_json::Value> =
        definitions.iter().map(|(o, text)| serde_json::json!([o.schema, o.table, text])).collect();
    serde_json::Value::Array(list).to_string()
}

fn parse_definitions(text: &str) -> Option<Vec<(DdlObject, Option<String>)>> {
    let list: Vec<(String, Option<String>, Option<String>)> = serde_json::from_str(text).ok()?;
    Some(list.into_iter().map(|(schema, table, text)| (DdlObject { schema, table }, text)).collect())
}

/// The `state` column of the load table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LoadRowStatus {
    Planned,
    Loading,
    /// All rows of the chunk are committed.
    Done,
    /// The whole load is complete. Only the manifest row has this state.
    Finished,
}

impl LoadRowStatus {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "planned" => Some(Self::Planned),
            "loading" => Some(Self::Loading),
            "done" => Some(Self::Done),
            "finished" => Some(Self::Finished),
            _ => None,
        }
    }
}

type ChunkTuple = (i64, String, String, Vec<u8>, u32, u64, String);

/// Parses the rows of the load table. Returns `None` if there are none.
fn parse_load_state(rows: Vec<ChunkTuple>) -> Result<Option<LoadState>, TargetError> {
    if rows.is_empty() {
        return Ok(None);
    }

    let mut load = LoadState::default();
    for (chunk, schema, table, bounds, batches, rows, state) in rows {
        let Some(status) = LoadRowStatus::parse(&state) else {
            // Treating an unknown state as unfinished could copy the chunk twice.
            let what = format!("the record of chunk {chunk}");
            return Err(TargetError::Corrupt { what, message: format!("unknown state {state:?}") });
        };
        match u64::try_from(chunk) {
            Ok(id) => load.chunks.push(ChunkState {
                chunk: LoadChunk { id, schema, table, bounds },
                batches,
                rows,
                done: status == LoadRowStatus::Done,
            }),
            // The manifest row has a negative id.
            Err(_) => {
                load.manifest = bounds;
                load.planned = true;
                load.finished = status == LoadRowStatus::Finished;
            }
        }
    }
    Ok(Some(load))
}

fn take_column<T: mysql_async::prelude::FromValue>(row: &mut Row, index: usize) -> Result<T, TargetError> {
    let unreadable =
        |message: String| TargetError::Corrupt { what: format!("column {index} of a meta row"), message };
    let value =
        row.take::<mysql_async::Value, usize>(index).ok_or_else(|| unreadable("missing".to_owned()))?;
    from_value_opt(value).map_err(|_| unreadable("the value has an unexpected type".to_owned()))
}
