//! Reports this source's shards to the masters, which use the reports to coordinate shard DDL.
use std::collections::{BTreeMap, HashMap};

use dm_binlog::{BinlogPosition, GtidSet};
use dm_proto::{
    error::{Code, shell_word},
    worker::{ShardDdl, ShardPause, ShardReport, ShardTable},
};
use dm_schema::{ALLOW_ZERO_DATES_SQL, is_staging_column, quote_identifier};
use dm_target::ExecutedSet;
use dm_worker_core::{checkpoint::StoredTable, context::SubtaskContext, tables::SchemaTracker};
use dm_worker_db::failure::Failure;
use xxhash_rust::xxh3::xxh3_64;

use crate::target::SyncTarget;

/// Limits the staging columns that the status names.
const MAX_FINDINGS: usize = 20;

/// Publishes the definitions of this source's shards in the subtask's status.
pub(crate) struct ShardReporter<'a> {
    context: &'a SubtaskContext,
    target: SyncTarget<'a>,
    /// The position from which all definitions that the last report has withheld are valid. They were read from the
    /// source ahead of the stream.
    withheld_until: Option<BinlogPosition>,
    /// The pauses that the stream obeys.
    pub pauses: Vec<ShardPause>,
}

impl<'a> ShardReporter<'a> {
    pub(crate) fn new(context: &'a SubtaskContext, target: SyncTarget<'a>) -> Self {
        Self { context, target, withheld_until: None, pauses: Vec::new() }
    }

    /// Reports all shards, and the DDL statement that blocks the stream. Does nothing unless the task merges shards.
    pub(crate) fn publish(&mut self, catalog: &SchemaTracker, ddl: Option<ShardDdl>) -> Result<(), Failure> {
        if !catalog.merges_shards {
            return Ok(());
        }

        let (_, applied) = self.context.status.sync.positions();
        let (report, withheld_until) = build_shard_report(catalog, &applied, &self.target.executed())?;
        self.withheld_until = withheld_until;
        self.context.status.set_staging_columns(&staging_findings(&self.context.task, catalog)?);

        let digest =
            xxh3_64(format!("{:?}{:?}{:?}", report.texts, report.tables, self.pauses).as_bytes()).max(1);
        self.context.status.set_shards(ShardReport { ddl, digest, pauses: self.pauses.clone(), ..report });
        Ok(())
    }

    /// Returns whether the stream has caught up with the definitions that the last report has withheld.
    pub(crate) fn is_outdated(&self) -> bool {
        let (_, applied) = self.context.status.sync.positions();
        self.withheld_until.as_ref().is_some_and(|until| applied >= *until)
    }
}

/// Returns a finding for each staging column to which shards of this source write.
fn staging_findings(task: &str, catalog: &SchemaTracker) -> Result<Vec<Failure>, Failure> {
    // The commands name no source, because the other sources may write to the column too.
    let task = shell_word(task);
    let mut staged = BTreeMap::new();
    for shard in catalog.names().filter_map(|name| catalog.get(name)) {
        for (column, staging) in shard.merge.renamed.iter().filter(|(_, name)| is_staging_column(name)) {
            if let Some(target) = catalog.rules.target_of(&shard.name())? {
                staged.entry((target, staging)).or_insert((shard.name(), column));
            }
        }
    }

    let findings = staged.into_iter().take(MAX_FINDINGS).map(|((target, staging), (shard, column))| {
        let staging = quote_identifier(staging);
        let column = quote_identifier(column);
        let message = format!(
            "shard {shard} has dropped column {column} and added it again; until all shards have done so, its new \
             values are in column {staging} of {target}, and the task is not synced"
        );
        Failure::new(Code::ShardColumnRecreated, message).workaround(format!(
            "Alter the remaining shards, which `dmctl shard-ddl-lock` lists. If they will not follow, run \
             `dmctl pause-task {task}`, run \"{ALLOW_ZERO_DATES_SQL}; ALTER TABLE {} DROP COLUMN {staging};\" on the \
             target (rename the column instead if the table has no column {column}), then run `dmctl resume-task {task}` \
             and `dmctl diff --repair`.",
            target.quoted()
        ))
    });
    Ok(findings.collect())
}

/// Builds the report of all shards. Definitions that are ahead of the stream are withheld; the second result
/// is the position from which all of those are valid.
fn build_shard_report(
    catalog: &SchemaTracker,
    applied: &BinlogPosition,
    executed: &ExecutedSet,
) -> Result<(ShardReport, Option<BinlogPosition>), Failure> {
    let mut report = ShardReport { whole: true, ..ShardReport::default() };
    let mut numbers: HashMap<String, u32> = HashMap::new();
    // Equal texts are sent once. A table refers to a text by its number, which starts at 1; 0 is the empty text.
    let mut number = |texts: &mut Vec<String>, text: String| {
        if text.is_empty() {
            return 0;
        }
        *numbers.entry(text).or_insert_with_key(|text| {
            texts.push(text.clone());
            u32::try_from(texts.len()).unwrap_or(0)
        })
    };

    let mut withheld_until: Option<BinlogPosition> = None;
    for name in catalog.names().cloned() {
        let Some(target) = catalog.rules.target_of(&name)?.filter(|t| catalog.is_merged(t)) else { continue };
        let Some(stored) = catalog.get(&name) else { continue };

        let known = BinlogPosition { file: stored.known_file.clone(), pos: stored.known_pos };
        let is_ahead = is_ahead_of_stream(stored, applied, executed);
        if is_ahead && withheld_until.as_ref().is_none_or(|until| *until < known) {
            withheld_until = Some(known);
        }

        let shape = if is_ahead { String::new() } else { reported_definition(stored) };
        let mut drops = stored.merge.drops.clone();
        // The size of a report is limited, and other shards need only the counts of columns that exist again.
        drops.retain(|column, _| shape.contains(&quote_identifier(column)));

        report.tables.push(ShardTable {
            schema: name.schema,
            table: name.table,
            target_schema: target.schema,
            target_table: target.table,
            shape: number(&mut report.texts, shape),
            ddl: number(&mut report.texts, stored.merge.ddl.clone()),
            ddls: stored.merge.ddls,
            made: stored.merge.made.clone(),
            drops,
        });
    }
    Ok((report, withheld_until))
}

/// Returns the text by which the masters compare a shard's definition. The text is empty if the definition
/// cannot be parsed; the task then stops at the table's next row.
fn reported_definition(stored: &StoredTable) -> String {
    stored.model_with_target_names().map(|model| model.shape()).unwrap_or_default()
}

/// Returns whether a definition was read from the source at a position that the stream has not reached, so
/// that the next rows may still use an older definition.
pub(crate) fn is_ahead_of_stream(
    stored: &StoredTable,
    applied: &BinlogPosition,
    executed: &ExecutedSet,
) -> bool {
    let known = BinlogPosition { file: stored.known_file.clone(), pos: stored.known_pos };
    if known.file.is_empty() || *applied >= known {
        return false;
    }

    // Compare GTIDs too, because the position may belong to another server after a failover.
    let executed = match executed {
        ExecutedSet::MySql(set) => set.clone(),
        ExecutedSet::MariaDb(set) => GtidSet::MariaDb(set.low().clone()),
        ExecutedSet::Position(_) => return true,
    };
    let known = GtidSet::parse(executed.flavor(), &stored.known_gtids);
    !known.is_ok_and(|known| !known.is_empty() && known.is_subset_of(&executed))
}
