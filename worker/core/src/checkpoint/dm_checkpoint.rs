//! Reads the checkpoint that PingCAP DM has written for the same task name and source id.
use std::time::Duration;

use dm_binlog::{BinlogLocation, BinlogPosition, Flavor, GtidSet, MariaDbGtidPos};
use dm_proto::{
    config::StartPosition,
    error::{Code, Scope},
};
use dm_schema::{TableName, quote_string};
use dm_target::{ExecutedSet, MetaTable, TxnId};
use dm_worker_db::{
    catalog::table_names_sql,
    connection::{BatchQuery as _, QueryTimeout, SharedConnection, convert_rows},
    failure::{Failure, from_mysql},
};
use mysql_async::Row;

use crate::context::SubtaskContext;

const READ_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(30));
const READ_ERROR: &str = "cannot read DM's checkpoint from the target";
const SYNCER_CHECKPOINT: &str = "syncer_checkpoint";

/// DM's checkpoint of one source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DmCheckpoint {
    /// The location before which all changes are applied.
    pub global: BinlogLocation,
    /// Whether DM stopped cleanly, so that no change after `global` is applied.
    pub exact: bool,
    /// Whether DM has updated the row since raft-dm last wrote it.
    pub updated_by_dm: bool,
}

/// The state of DM's tables in the meta schema.
#[derive(Debug, Clone, Default)]
pub struct DmTables {
    /// Whether DM's checkpoint table exists, and so has to be kept up to date.
    pub present: bool,
    pub checkpoint: Option<DmCheckpoint>,
}

/// A row of DM's `<task>_syncer_checkpoint` table.
struct SyncerCheckpointRow {
    id: String,
    is_table_row: bool,
    point: BinlogLocation,
    exit: BinlogLocation,
    updated_by_dm: bool,
}

impl DmTables {
    /// Reads DM's checkpoint of this source from the target. On the task's first start, DM records that yield
    /// no start position are an error. Later they are ignored.
    pub async fn read(context: &SubtaskContext, is_first_start: bool) -> Result<Self, Failure> {
        READ_TIMEOUT.run(READ_ERROR, query_dm_tables(context, is_first_start)).await
    }

    /// Reads DM's checkpoint for a task that has no checkpoint of its own.
    pub async fn read_at_first_start(context: &SubtaskContext) -> Result<Self, Failure> {
        let is_first_start = true;
        Self::read(context, is_first_start).await
    }

    /// Returns the SQL that resets the update time of DM's checkpoint row, so that the next write by DM can
    /// be detected. The list is empty if DM has no checkpoint for this source.
    pub fn mark_as_seen_sql(&self, context: &SubtaskContext) -> Vec<String> {
        if self.checkpoint.is_none() {
            return Vec::new();
        }

        let name = MetaTable::SyncerCheckpoint.name(&context.task);
        let table = TableName::new(context.subtask.meta_schema.as_str(), name).quoted();
        let id = quote_string(&context.source_id);
        vec![format!(
            "UPDATE {table} SET update_time = create_time WHERE id = _utf8mb4{id} AND cp_schema = '' AND cp_table = ''"
        )]
    }
}

/// Runs the queries of [`DmTables::read`], without a timeout.
async fn query_dm_tables(context: &SubtaskContext, is_first_start: bool) -> Result<DmTables, Failure> {
    let checkpoint_table = dm_table(context, SYNCER_CHECKPOINT);
    let queries = [
        table_names_sql(&context.subtask.meta_schema),
        format!(
            "SELECT id, cp_table <> '' OR cp_schema <> '', binlog_name, binlog_pos, binlog_gtid, exit_safe_binlog_name, \
             exit_safe_binlog_pos, exit_safe_binlog_gtid, update_time <> create_time FROM {}",
            checkpoint_table.quoted()
        ),
    ];
    let mut target = context.target_connection.clone();
    let results = target.query_batch(&queries).await.map_err(read_failure)?;
    let mut results = results.into_iter().map(Option::unwrap_or_default);

    let existing: Vec<String> = convert_rows(results.next().unwrap_or_default()).map_err(read_failure)?;
    let rows: Option<Vec<SyncerCheckpointRow>> =
        results.flatten().map(|row| parse_checkpoint_row(&row)).collect();
    let rows = rows.ok_or_else(|| {
        unusable_checkpoint_error(format!(
            "cannot parse a row of DM's checkpoint table {}",
            checkpoint_table.quoted()
        ))
    })?;

    let checkpoint = match checkpoint_of_source(&rows, &context.source_id) {
        Ok(checkpoint) => checkpoint,
        Err(reason) if is_first_start => return Err(unusable_checkpoint_error(reason)),
        Err(_) => None,
    };
    if is_first_start && checkpoint.is_none() {
        reject_other_source_ids(context, &rows)?;
        reject_unfinished_load(context, &mut target, &existing).await?;
    }

    Ok(DmTables { present: existing.contains(&checkpoint_table.table), checkpoint })
}

/// Fails if DM's checkpoint has a row of a source that the task does not know.
fn reject_other_source_ids(context: &SubtaskContext, rows: &[SyncerCheckpointRow]) -> Result<(), Failure> {
    let is_own = |id: &str| {
        id == context.source_id || context.other_subtasks.iter().any(|other| other.source_id == id)
    };
    let Some(row) = rows.iter().find(|row| !is_own(&row.id)) else { return Ok(()) };

    Err(unusable_checkpoint_error(format!(
        "DM's checkpoint table {} belongs to source {}, but this source is called {}: the source \
         ids must be the same",
        dm_table(context, SYNCER_CHECKPOINT).quoted(),
        row.id,
        context.source_id
    )))
}

/// Fails if DM has started to load this source. `existing` has the names of the tables in the meta schema.
async fn reject_unfinished_load(
    context: &SubtaskContext,
    target: &mut SharedConnection,
    existing: &[String],
) -> Result<(), Failure> {
    for (suffix, source_column) in [("loader_checkpoint", "id"), ("lightning_checkpoint_list", "source_name")]
    {
        let table = dm_table(context, suffix);
        if !existing.contains(&table.table) {
            continue;
        }

        let sql = format!(
            "SELECT 1 FROM {} WHERE {source_column} = {} LIMIT 1",
            table.quoted(),
            quote_string(&context.source_id)
        );
        if !target.query_rows::<u8>(sql).await.map_err(read_failure)?.is_empty() {
            return Err(unusable_checkpoint_error(format!(
                "{} has records of source {}: DM has started to load this source, but has not started \
                 to sync it",
                table.quoted(),
                context.source_id
            )));
        }
    }
    Ok(())
}

/// Returns the name of one of DM's tables for this task in the meta schema.
fn dm_table(context: &SubtaskContext, suffix: &str) -> TableName {
    TableName::new(context.subtask.meta_schema.as_str(), format!("{}_{suffix}", context.task))
}

fn read_failure(error: mysql_async::Error) -> Failure {
    from_mysql(&error, Scope::Downstream, READ_ERROR)
}

fn parse_checkpoint_row(row: &Row) -> Option<SyncerCheckpointRow> {
    let text = |i: usize| row.get_opt::<Option<String>, _>(i)?.ok().map(Option::unwrap_or_default);
    let number = |i: usize| row.get_opt::<Option<u64>, _>(i)?.ok().map(Option::unwrap_or_default);
    let point = |i: usize| {
        let position = BinlogPosition { file: without_relay_suffix(&text(i)?), pos: number(i + 1)? };
        Some(BinlogLocation { position, gtids: text(i + 2)?.replace(['\n', ' '], "") })
    };
    Some(SyncerCheckpointRow {
        id: text(0)?,
        is_table_row: number(1)? != 0,
        point: point(2)?,
        exit: point(5)?,
        updated_by_dm: number(8)? != 0,
    })
}

/// Derives a source's checkpoint from DM's rows. Returns `None` if the source has no rows, and a message if
/// they are unusable.
fn checkpoint_of_source(rows: &[SyncerCheckpointRow], source: &str) -> Result<Option<DmCheckpoint>, String> {
    let ours = || rows.iter().filter(|r| r.id == source);
    let Some(global) = ours().find(|r| !r.is_table_row) else {
        return match ours().next() {
            Some(_) => {
                Err(format!("DM's checkpoint of source {source} has table positions but no global position"))
            }
            None => Ok(None),
        };
    };

    let point = global.point.clone();
    if point.position.file.is_empty() && point.gtids.is_empty() {
        return Err(format!("DM's checkpoint of source {source} has an empty position"));
    }

    let after = |p: &BinlogPosition| *p > point.position;
    // The exit point equals the checkpoint if DM stopped between two transactions with everything applied.
    let exact = global.exit == point && !ours().any(|r| r.is_table_row && after(&r.point.position));
    Ok(Some(DmCheckpoint { global: point, exact, updated_by_dm: global.updated_by_dm }))
}

/// Removes the number of the relay log directory that DM inserts into file names, as in
/// `binlog|000001.000003`.
fn without_relay_suffix(file: &str) -> String {
    if let Some((name, number)) = file.rsplit_once('.')
        && let Some((base, directory)) = name.rsplit_once('|')
        && directory.bytes().all(|b| b.is_ascii_digit())
    {
        format!("{base}.{number}")
    } else {
        file.to_owned()
    }
}

impl DmCheckpoint {
    /// Returns where to start the stream. As in DM, the source's `enable-gtid` (`by_gtid`) chooses between
    /// the GTID set and the file position, because without it the GTID set may be incomplete.
    pub fn start_position(&self, by_gtid: bool) -> StartPosition {
        let BinlogLocation { position, gtids } = &self.global;
        let starts_by_gtid = !gtids.is_empty() && (by_gtid || position.file.is_empty());
        if starts_by_gtid {
            // A GTID set needs no file, and the file may belong to a previous server.
            StartPosition { file: None, pos: position.pos, gtid: Some(gtids.clone()) }
        } else {
            StartPosition { file: Some(position.file.clone()), pos: position.pos, gtid: None }
        }
    }

    /// Returns whether DM has run since raft-dm wrote the row: DM has updated the row, or has applied more
    /// than `executed`.
    pub fn is_ahead_of(&self, executed: &ExecutedSet) -> bool {
        if self.updated_by_dm {
            return true;
        }

        let gtids = &self.global.gtids;
        match executed {
            // The executed set may extend beyond `low`, which advances only at a checkpoint, so DM's position is
            // compared with the whole set.
            ExecutedSet::Position(set) => {
                let BinlogPosition { file, pos } = &self.global.position;
                let before = BinlogPosition::new(file, pos.saturating_sub(1));
                // After the source has renamed its binlog, the row has our own last position under the previous name.
                // A position that cannot be compared therefore does not count as ahead.
                set.low().is_some_and(|low| low.is_comparable_with(&before)) && !set.reaches_past(&before)
            }
            ExecutedSet::MySql(set) => {
                GtidSet::parse(Flavor::MySql, gtids).is_ok_and(|gtids| !gtids.is_subset_of(set))
            }
            ExecutedSet::MariaDb(_) => MariaDbGtidPos::parse(gtids)
                .is_ok_and(|pos| pos.iter().any(|gtid| !executed.contains(&TxnId::Gtid(gtid)))),
        }
    }
}

fn unusable_checkpoint_error(reason: String) -> Failure {
    Failure::new(Code::DmCheckpointUnusable, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(id: &str, is_table_row: bool, at: u64, exit: u64) -> SyncerCheckpointRow {
        let point = |pos: u64| BinlogLocation {
            position: BinlogPosition {
                file: if pos > 0 { "b.000002".to_owned() } else { String::new() },
                pos,
            },
            gtids: String::new(),
        };
        SyncerCheckpointRow {
            id: id.to_owned(),
            is_table_row,
            point: point(at),
            exit: point(exit),
            updated_by_dm: false,
        }
    }

    #[test]
    fn only_a_clean_stop_is_exact() {
        let exact = |rows: &[SyncerCheckpointRow]| checkpoint_of_source(rows, "s").unwrap().unwrap().exact;
        assert!(exact(&[row("s", false, 9, 9), row("s", true, 5, 0), row("other", true, 99, 0)]));
        assert!(!exact(&[row("s", false, 9, 12)]));
        assert!(!exact(&[row("s", false, 9, 0)]), "DM was killed");
        assert!(!exact(&[row("s", false, 9, 9), row("s", true, 10, 0)]), "a table is ahead");
        assert_eq!(checkpoint_of_source(&[row("other", false, 9, 9)], "s").unwrap(), None);
        assert!(checkpoint_of_source(&[row("s", true, 9, 9)], "s").is_err());
        assert!(checkpoint_of_source(&[row("s", false, 0, 0)], "s").is_err());
    }

    #[test]
    fn relay_directory_number_is_removed_from_file_names() {
        assert_eq!(without_relay_suffix("mysql-bin|000001.000003"), "mysql-bin.000003");
        assert_eq!(without_relay_suffix("mysql-bin.000003"), "mysql-bin.000003");
        assert_eq!(without_relay_suffix("a|b.000003"), "a|b.000003");
        assert_eq!(without_relay_suffix(""), "");
    }

    #[test]
    fn dm_is_ahead_if_it_has_applied_more() {
        let at = |pos: u64, gtids: &str| DmCheckpoint {
            global: BinlogLocation {
                position: BinlogPosition { file: "b.000002".to_owned(), pos },
                gtids: gtids.to_owned(),
            },
            exact: true,
            updated_by_dm: false,
        };
        let low = ExecutedSet::up_to_position(1, BinlogPosition::new("b.000002", 100));
        assert!(at(101, "").is_ahead_of(&low) && !at(100, "").is_ahead_of(&low));
        assert!(DmCheckpoint { updated_by_dm: true, ..at(100, "") }.is_ahead_of(&low));
        let above = ExecutedSet::parse("position=1;b.000002:100;b.000002:150,170").unwrap();
        assert!(!at(150, "").is_ahead_of(&above) && !at(170, "").is_ahead_of(&above));
        assert!(at(171, "").is_ahead_of(&above));
        let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let set = ExecutedSet::parse(&format!("mysql={uuid}:1-5")).unwrap();
        assert!(at(1, &format!("{uuid}:1-6")).is_ahead_of(&set));
        assert!(!at(1, &format!("{uuid}:1-5")).is_ahead_of(&set));
        let set = ExecutedSet::parse("mariadb=0-1-5").unwrap();
        assert!(at(1, "0-1-6").is_ahead_of(&set) && !at(1, "0-1-5").is_ahead_of(&set));
    }
}
