//! Tables whose engine has no transactions (MyISAM, MEMORY and such): no snapshot keeps their rows as they were.
//!
//! Their rows are read as they come, and the stream writes again what has changed from the snapshot to the end of the copy, so that
//! it does not matter which of it a row has. Where it can't, above all for want of a key, nobody writes to the table from the moment of the
//! snapshot until its rows are read.
use std::collections::BTreeSet;

use dm_schema::{TableName, becomes_innodb};
use dm_target::LoadState;
use tracing::{info, warn};

use crate::{
    catalog::Occupancy,
    context::SubtaskContext,
    failure::Failure,
    rules::Rules,
    scan::{ReadLock, list_tables, parse_definition, show_create, table_changed_error, without_transactions},
    source::reader,
    target::{self, TargetDefinitions},
    unit::load::{
        manifest::{LoadManifest, logs_whole_rows},
        overwrite::{TargetWriters, target_occupancy, unrepeatable},
        plan::LoadPlan,
    },
};

/// They hold no keys, or show a row before it is in the binlog.
const NEVER_MOVING: [&str; 2] = ["ARCHIVE", "CSV"];
/// Names in one line of the log.
const MOST_NAMES: usize = 20;

/// The tables that are still to be read.
#[derive(Default)]
pub struct NontransactionalTables {
    /// Read while they change.
    moving: BTreeSet<TableName>,
    pub lock: ReadLock,
}

impl NontransactionalTables {
    /// Looks for them before the snapshot is opened.
    pub async fn classify(
        context: &SubtaskContext,
        rules: &Rules,
        replaces: bool,
        cut: Option<(&LoadState, &LoadManifest)>,
    ) -> Result<Self, Failure> {
        let mut conn = reader(&context.source).await?;
        let wanted = |name: &TableName| rules.copied_as(name).map(|target| target.is_some());
        let found = without_transactions(&mut conn, wanted).await?;
        if found.is_empty() {
            // It was only read from.
            drop(conn.disconnect().await);
            return Ok(Self::default());
        }
        let own = rules.feeders(list_tables(&mut conn).await?.iter().map(|listed| &listed.name))?;
        let writers = TargetWriters::new(context, own)?;
        let mut definitions = TargetDefinitions::new(context);
        let mut target = target::connect(&context.subtask).await?;
        let (mut moving, mut locked) = (BTreeSet::new(), BTreeSet::new());
        for (name, engine) in found {
            let Some(to) = rules.copied_as(&name)? else { continue };
            let (alone, made) = match cut {
                Some((state, note)) => match note.tables.iter().find(|t| t.source() == name && !t.gone) {
                    Some(noted) if noted.is_whole(state) => continue,
                    Some(noted) => (noted.may_repeat(), noted.made),
                    // The stream brings it.
                    None => continue,
                },
                None => {
                    let there = target_occupancy(&mut target, &to).await?;
                    let free = there != Occupancy::HasRows || replaces;
                    (writers.only(&name, &to) && free, there == Occupancy::Missing)
                }
            };
            let model = parse_definition(&show_create(&mut conn, "TABLE", &name.quoted()).await?, &name)?;
            let there = definitions.model(&to).await?;
            let why = unrepeatable(
                context,
                rules,
                (&name, &model),
                (alone, made),
                there.as_ref(),
                logs_whole_rows(context),
            );
            let moves = why.is_none() && !NEVER_MOVING.iter().any(|e| e.eq_ignore_ascii_case(&engine));
            if moves { &mut moving } else { &mut locked }.insert(name);
        }
        // They were only read from.
        drop((conn.disconnect().await, target.disconnect().await));
        let names = |tables: &BTreeSet<TableName>| {
            tables.iter().take(MOST_NAMES).map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };
        if !moving.is_empty() {
            info!(count = moving.len(), tables = %names(&moving), "tables without transactions are read while they change: the stream writes the changes again");
        }
        if !locked.is_empty() {
            warn!(count = locked.len(), tables = %names(&locked), "tables without transactions are locked for writes until they are read: the stream can't write their changes again");
        }
        Ok(Self { moving, lock: ReadLock::of(locked) })
    }

    pub fn moves(&self, table: &TableName) -> bool {
        self.moving.contains(table)
    }

    /// Says in the plan how each table is read; those that are locked come first.
    pub fn mark(&self, plan: &mut LoadPlan) -> Result<(), Failure> {
        for table in &mut plan.tables {
            let plain = table.model().engine.as_deref().is_some_and(becomes_innodb);
            if plain && !self.moves(&table.source) && !self.lock.has(&table.source) {
                // It has got this engine since.
                return Err(table_changed_error(&table.source));
            }
            table.moves = self.moves(&table.source);
            // A row that changes its other keys may be read twice, or meet one that had its place.
            if table.moves && table.model().unique_keys().count() > 1 {
                table.chunks.iter_mut().for_each(|chunk| chunk.replace = true);
            }
        }
        plan.tables.sort_by_key(|table| !self.lock.has(&table.source));
        Ok(())
    }
}
