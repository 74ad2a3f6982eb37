//! Decides how to read non-transactional tables (MyISAM, MEMORY and others), which a snapshot does not cover.
//!
//! If possible, such a table is read while it changes, and replication idempotently replays the changes from
//! the snapshot to the end of the copy. Otherwise, usually because it has no key, the table is locked from
//! the moment of the snapshot until it has been read.
use std::collections::BTreeSet;

use dm_schema::{TableName, becomes_innodb};
use dm_target::LoadState;
use dm_worker_core::{
    context::SubtaskContext,
    rules::Rules,
    scan::{
        ReadLock, list_nontransactional_tables, list_tables, parse_definition, show_create,
        table_changed_error,
    },
    target_server::{self, TargetCatalog},
};
use dm_worker_db::{catalog::Occupancy, failure::Failure, source::connect_for_scan};
use tracing::{info, warn};

use crate::{
    duplicates::keeps_target_rows,
    manifest::{LoadManifest, logs_full_row_images},
    overwrite::{TargetWriters, replay_obstacle, target_occupancy},
    plan::LoadPlan,
};

/// These engines have no keys, or show a row before it is in the binlog.
const ALWAYS_LOCKED_ENGINES: [&str; 2] = ["ARCHIVE", "CSV"];
const MAX_LOGGED_TABLES: usize = 20;

/// The non-transactional tables that remain to be read.
#[derive(Default)]
pub struct NontransactionalTables {
    /// The tables that are read while they change.
    unlocked: BTreeSet<TableName>,
    pub lock: ReadLock,
}

impl NontransactionalTables {
    /// Finds the non-transactional tables that remain to be copied, and decides which of them need a lock.
    /// Call this before the snapshot is opened.
    pub async fn classify(
        context: &SubtaskContext,
        rules: &Rules,
        replaces_duplicates: bool,
        interrupted: Option<(&LoadState, &LoadManifest)>,
    ) -> Result<Self, Failure> {
        let mut conn = connect_for_scan(&context.source).await?;
        let wanted = |name: &TableName| rules.load_target_of(name).map(|target| target.is_some());
        let found = list_nontransactional_tables(&mut conn, wanted).await?;
        if found.is_empty() {
            // The connection only read, so an error on disconnect does not matter.
            drop(conn.disconnect().await);
            return Ok(Self::default());
        }
        let own = rules.routed_tables(list_tables(&mut conn).await?.iter().map(|listed| &listed.name))?;
        let writers = TargetWriters::new(context, own)?;
        let mut definitions = TargetCatalog::new(context);
        let mut target = target_server::connect(&context.subtask).await?;
        let (mut unlocked, mut locked) = (BTreeSet::new(), BTreeSet::new());
        for (name, engine) in found {
            let Some(to) = rules.load_target_of(&name)? else { continue };
            let (exclusive, created_by_load) = match interrupted {
                Some((state, manifest)) => {
                    match manifest.tables.iter().find(|t| t.source() == name && !t.dropped) {
                        Some(entry) if entry.is_complete(state) => continue,
                        Some(entry) => (entry.may_overwrite(), entry.created_by_load),
                        // The table is newer than the load, so the binlog contains all its rows.
                        None => continue,
                    }
                }
                None => {
                    let on_target = target_occupancy(&mut target, &to).await?;
                    let may_overwrite =
                        on_target != Occupancy::HasRows || replaces_duplicates || keeps_target_rows(context);
                    (writers.is_sole_writer(&name, &to) && may_overwrite, on_target == Occupancy::Missing)
                }
            };
            let model = parse_definition(&show_create(&mut conn, "TABLE", &name.quoted()).await?, &name)?;
            let on_target = definitions.read_model(&to).await?;
            let obstacle = replay_obstacle(
                context,
                rules,
                (&name, &model),
                (exclusive, created_by_load),
                on_target.as_ref(),
                logs_full_row_images(context),
            );
            let replayable =
                obstacle.is_none() && !ALWAYS_LOCKED_ENGINES.iter().any(|e| e.eq_ignore_ascii_case(&engine));
            if replayable { &mut unlocked } else { &mut locked }.insert(name);
        }
        // The connections only read, so errors on disconnect do not matter.
        drop((conn.disconnect().await, target.disconnect().await));
        let names = |tables: &BTreeSet<TableName>| {
            tables.iter().take(MAX_LOGGED_TABLES).map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };
        if !unlocked.is_empty() {
            info!(count = unlocked.len(), tables = %names(&unlocked), "reading non-transactional tables without a lock; concurrent changes will be replayed from \
             the binlog");
        }
        if !locked.is_empty() {
            warn!(count = locked.len(), tables = %names(&locked), "blocking writes to non-transactional tables until they are read, because their changes \
             cannot be replayed");
        }
        Ok(Self { unlocked, lock: ReadLock::new(locked) })
    }

    /// Returns whether `table` is non-transactional and is read without a lock.
    pub fn changes_during_read(&self, table: &TableName) -> bool {
        self.unlocked.contains(table)
    }

    /// Records in the plan how each table is read, and moves the locked tables to the front. Fails if a table
    /// has become non-transactional in the meantime.
    pub fn apply_to_plan(&self, plan: &mut LoadPlan) -> Result<(), Failure> {
        for table in &mut plan.tables {
            let nontransactional = table.model().engine.as_deref().is_some_and(becomes_innodb);
            if nontransactional
                && !self.changes_during_read(&table.source)
                && !self.lock.covers(&table.source)
            {
                return Err(table_changed_error(&table.source));
            }
            table.changes_during_read = self.changes_during_read(&table.source);
            // If unique values change during the read, a row may be read twice or conflict with a row that
            // was read earlier.
            if table.changes_during_read && table.model().unique_keys().count() > 1 {
                table.chunks.iter_mut().for_each(|chunk| chunk.replace = true);
            }
        }
        plan.tables.sort_by_key(|table| !self.lock.covers(&table.source));
        Ok(())
    }
}
