//! `dmctl reload`: checks that tables may be emptied, and adds them to the load of a running stream.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{error::Code, worker::DefinitionResponse};
use dm_schema::TableName;
use dm_table_state::{Consent, Obstacle, Permit, TableRecord, action::Empty};
use dm_target::{Attachment, DdlDecision, ResumeState};
use dm_worker_core::{
    context::{SubtaskContext, foreign_key_checks},
    rules::Rules,
    tables::{Provenance, read_history},
    target_server::TargetCatalog,
    transaction::abbreviate_sql,
    verification,
};
use dm_worker_db::{
    catalog::{Occupancy, TableSize},
    failure::Failure,
    server::Capability,
    source::connect_for_scan,
};
use dm_worker_scan::{Progress, list_tables, single_snapshot_reason};
use futures::future::BoxFuture;
use tracing::info;

use crate::{
    errors::target_error,
    history::{EarlierWrites, list_removed_sources},
    ledger::{
        Ledger,
        table::{ReadMethod, TableShape},
    },
    manifest::{LoadManifest, ManifestTable},
    overwrite::TargetWriters,
    plan::{LoadTable, plan_current_tables},
    prepare::has_unfinished_load,
    rounds::order::ForeignKeyOrder,
    target_queries::target_occupancies,
};

/// A rebuild is automatic, and no user has agreed to blocked writes, so it locks only tables up to this size.
const MAX_LOCKED_BYTES: u64 = 8 << 20;

/// The tables to copy again.
pub struct Reload {
    tables: Vec<ManifestTable>,
    /// The requested names that select no table of this source.
    unmatched: Vec<String>,
    /// The target tables that have no rows.
    empty: BTreeSet<TableName>,
    /// The target tables to which another table or source may write.
    shared: BTreeSet<TableName>,
    earlier_writes: EarlierWrites,
    permits: BTreeMap<TableName, Permit<Empty>>,
}

impl Reload {
    /// Selects the tables that `entries` name, and their descendants, which would miss the cascades of an incomplete
    /// parent. Fails if one of them may hold rows that the copy would not restore, or is missing from a `confirmed` list.
    pub fn plan<'a>(
        context: &'a SubtaskContext,
        entries: &'a [String],
        confirmed: &'a [String],
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            let mut reload = Self::select(context, entries, &[]).await?;
            read_history(context).await?;
            let rules = Rules::for_attempt(context)?;
            let merges_shards = context.subtask.shard_mode.is_some();
            let provenance = Provenance { status: &context.status, rules: &rules, merges_shards };
            let confirmed = BTreeSet::from_iter(confirmed);

            for (source, target) in Vec::from_iter(reload.tables()) {
                let mut facts = provenance.facts(&source, &target, reload.is_shared(&target));
                let is_unconfirmed = !confirmed.is_empty() && !confirmed.contains(&listed_name(&target));
                facts.add_if(is_unconfirmed, Obstacle::Unconfirmed);
                facts.is_empty = reload.empty.contains(&target);
                if !facts.is_empty {
                    let records = verification::stored_records(context, &target).await?;
                    facts.extend(records.iter().filter_map(TableRecord::row_obstacle));

                    // The user who names a table has decided about its extra rows, but may not think of its children.
                    // Extra rows therefore protect only a table that the user has not named.
                    let table = ManifestTable::new(&source, &target);
                    let is_named = entries.iter().any(|entry| selects(entry, &table));
                    facts.add_if(
                        !is_named && records.iter().any(TableRecord::has_extra_rows),
                        Obstacle::ExtraRows,
                    );
                }

                reload.allow(
                    facts.permit(Consent::Reload).map_err(|obstacle| refusal(context, &target, &obstacle))?,
                );
            }

            Ok(reload)
        })
    }

    /// Works like [`Self::plan`] for source tables that must also be created again. The source need not have them.
    /// The caller must [`Self::allow`] each table.
    pub fn plan_rebuild<'a>(
        context: &'a SubtaskContext,
        tables: &'a [TableName],
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            let rules = Rules::for_attempt(context)?;
            let mut conn = connect_for_scan(&context.source).await?;
            for table in plan_current_tables(&mut conn, &rules, tables).await?.tables {
                check_read_lock(context, &rules, &table)?;
            }
            Self::select(context, &[], tables).await
        })
    }

    /// Returns whether the stored load is already going to create all of these source tables again.
    pub fn has_detached(resume: &ResumeState, tables: &[TableName]) -> bool {
        let stored = resume
            .load
            .as_ref()
            .and_then(|load| LoadManifest::parse(&load.manifest).ok())
            .unwrap_or_default();
        tables
            .iter()
            .all(|name| stored.tables.iter().any(|entry| entry.is_detached && entry.source() == *name))
    }

    /// Returns the source name and the target name of each table.
    pub fn tables(&self) -> impl Iterator<Item = (TableName, TableName)> {
        self.tables.iter().map(|table| (table.source(), table.target()))
    }

    /// Returns whether another table or source may write to one of the target tables.
    pub fn is_shared(&self, target: &TableName) -> bool {
        self.shared.contains(target)
    }

    pub fn allow(&mut self, permit: Permit<Empty>) {
        self.permits.insert(permit.table().clone(), permit);
    }

    fn select<'a>(
        context: &'a SubtaskContext,
        entries: &'a [String],
        detached: &'a [TableName],
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            check_stream(context)?;
            let rules = Rules::for_attempt(context)?;
            let mut migrated = list_migrated_tables(context, &rules, detached).await?;

            let writers = TargetWriters::new(
                context,
                migrated.iter().map(|table| (table.source(), table.target())).collect(),
            )?;
            let unmatched = entries
                .iter()
                .filter(|entry| !migrated.iter().any(|table| selects(entry, table)))
                .cloned()
                .collect();

            // Keep the named tables and their descendants.
            let is_named = |table: &ManifestTable| {
                table.is_detached || entries.iter().any(|entry| selects(entry, table))
            };
            let named = migrated.iter().filter(|table| is_named(table));
            let named: BTreeSet<TableName> = named.map(|table| table.target().folded()).collect();
            let keys = TargetCatalog::new(context).foreign_keys().await?;
            let order = ForeignKeyOrder::new(&keys, context.identity.logs_cascades(), |_| {
                foreign_key_checks(&context.subtask)
            });
            migrated.retain(|table| {
                let parents = order.prerequisites.reachable(&table.target());
                is_named(table) || parents.into_iter().any(|parent| named.contains(parent))
            });

            let targets: Vec<TableName> = migrated.iter().map(ManifestTable::target).collect();
            let earlier_writes = EarlierWrites::read(context, &Vec::from_iter(&targets)).await;
            let occupancies = target_occupancies(context, &Vec::from_iter(&targets)).await?;

            let mut empty = BTreeSet::new();
            let mut shared = BTreeSet::new();
            for (table, found) in migrated.iter_mut().zip(occupancies) {
                let target = table.target();
                if !writers.is_sole_writer(&table.source(), &target) {
                    shared.insert(target.clone());
                }
                if found != Occupancy::HasRows {
                    empty.insert(target);
                }
                table.must_empty = found != Occupancy::Missing;
            }
            Ok(Self { tables: migrated, unmatched, empty, shared, earlier_writes, permits: BTreeMap::new() })
        })
    }

    /// Discards the record of a replicated DDL statement that the target has not executed, so that the stream runs the
    /// statement again after the tables are emptied. The target accepts no TRUNCATE while such a record exists.
    pub async fn discard_unexecuted_ddl(
        context: &SubtaskContext,
        attachment: &Attachment,
        resume: &ResumeState,
    ) -> Result<(), Failure> {
        // The load discards the records of its own statements, which have no transaction.
        let Some(record) = resume.unfinished_ddl.as_ref().filter(|record| record.txn.is_some()) else {
            return Ok(());
        };

        let failed = |error| target_error(context, &error);
        let decision = attachment.decide_ddl(record).await.map_err(failed)?;
        if decision == Some(DdlDecision::Run) && !record.is_partly_executed() {
            return attachment.forget_ddl(record).await.map_err(failed);
        }

        let sql = abbreviate_sql(&String::from_utf8_lossy(&record.sql));
        let reason = format!("the outcome of this DDL statement is not recorded yet: {sql}");
        Err(rejection(context, &reason).workaround(
            "Let the task get past the statement, as `query-status` advises if it has stopped there. Then repeat \
             the command.",
        ))
    }

    /// Atomically adds the tables to the manifest. From then on the subtask is loading, on any worker.
    pub fn record<'a>(
        &'a self,
        context: &'a SubtaskContext,
        attachment: &'a Attachment,
        resume: &'a ResumeState,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            if resume.is_sealed {
                return Err(switched_error(context));
            }
            if resume.checkpoint.is_none() {
                return Err(rejection(context, "its replication has not started").workaround(
                    "Wait until `query-status` shows that rows are being copied \
                     or replicated, then repeat the command.",
                ));
            }

            let progress = Progress::new();
            let ledger = Ledger::new(context, attachment, &progress);
            let stored = resume.load.clone().unwrap_or_default();
            if has_unfinished_load(resume) {
                ledger.restore(LoadManifest::parse(&stored.manifest)?, &stored.chunks)?;
            } else {
                // The manifest of a load from dump files has another format, and no tables.
                ledger.replace(LoadManifest::parse(&stored.manifest).ok(), &stored.chunks);
                let removed_sources = list_removed_sources(context).await?;
                let header = &mut ledger.lock().header;
                header.is_live = true;
                header.removed_sources = removed_sources;
            }
            self.earlier_writes.end_for(&Vec::from_iter(&self.empty), &mut ledger.lock().header.ended_runs);

            for table in &self.tables {
                if !self.permits.contains_key(&table.target()) {
                    return Err(Failure::internal(format!("no permit to empty {}", table.target())));
                }
                info!(table = %table.source(), "reloading a table");

                // An unfinished load may still have to add the table's deferred indexes, so keep its existing entry.
                let known = ledger.lock().tables.get(&table.source()).map(|known| known.entry.clone());
                let entry = match known {
                    Some(known) if !table.is_detached => known,
                    _ => table.clone(),
                };
                ledger.lock().header.shared_targets.remove(&table.target().quoted());
                ledger.insert(ManifestTable {
                    may_empty: true,
                    must_empty: table.must_empty,
                    replaces: false,
                    keeps_rows: false,
                    has_stray_rows: false,
                    resets: 0,
                    ..entry
                });
            }

            ledger.store().await?;
            context.status.set_load(progress.report(0));
            Ok(())
        })
    }

    pub fn to_response(&self) -> DefinitionResponse {
        let reloaded = self.tables.iter().map(|table| listed_name(&table.target())).collect();
        DefinitionResponse { reloaded, unmatched: self.unmatched.clone(), ..DefinitionResponse::default() }
    }
}

/// Lists the source tables that the task migrates, and the `detached` tables even if the source lacks them.
async fn list_migrated_tables(
    context: &SubtaskContext,
    rules: &Rules,
    detached: &[TableName],
) -> Result<Vec<ManifestTable>, Failure> {
    let mut sizes = list_tables(&mut connect_for_scan(&context.source).await?).await?;
    for name in detached {
        if !sizes.iter().any(|size| size.name == *name) {
            sizes.push(TableSize { name: name.clone(), rows: 0, row_bytes: 0 });
        }
    }

    let mut migrated = Vec::new();
    for size in sizes {
        let Some(target) = rules.target_of(&size.name)? else { continue };
        migrated.push(ManifestTable {
            rows: size.rows,
            row_bytes: size.row_bytes,
            is_detached: detached.contains(&size.name),
            ..ManifestTable::new(&size.name, &target)
        });
    }
    Ok(migrated)
}

/// Returns the name of a target table as a confirmation lists it.
fn listed_name(target: &TableName) -> String {
    format!("{}.{}", target.schema, target.table)
}

/// Returns whether `entry`, which is `SCHEMA.TABLE` or `SCHEMA.*`, names a table on the source or on the target.
fn selects(entry: &str, table: &ManifestTable) -> bool {
    let names = |schema: &str, name: &str| {
        let rest = entry.strip_prefix(schema).and_then(|rest| rest.strip_prefix('.'));
        rest.is_some_and(|rest| rest == name || rest == "*")
    };
    names(&table.schema, &table.table) || names(&table.target_schema, &table.target_table)
}

/// Fails unless the subtask has a stream whose source is in charge.
fn check_stream(context: &SubtaskContext) -> Result<(), Failure> {
    if context.desired.borrow().as_ref().is_some_and(|desired| desired.switched) {
        return Err(switched_error(context));
    }
    if context.writes_to_idle_side() {
        return Err(rejection(
            context,
            "a cutover has started it, and the application may have to return to its target",
        ));
    }
    if !context.subtask.task_mode.syncs() {
        return Err(rejection(context, "it does not replicate the binlog"));
    }
    Ok(())
}

/// Fails if the copy of a table would block its writers for more than a moment, or needs a lock that is not granted.
fn check_read_lock(context: &SubtaskContext, rules: &Rules, table: &LoadTable) -> Result<(), Failure> {
    let source = &table.source;
    let needs_single_snapshot = single_snapshot_reason(source, table.model(), rules).is_some();
    if TableShape::new(table.model(), needs_single_snapshot).method != ReadMethod::Locked {
        return Ok(());
    }

    if table.rows_estimate.saturating_mul(table.row_bytes) > MAX_LOCKED_BYTES {
        return Err(rejection(
            context,
            &format!("writes to the non-transactional table {source} would wait for its copy"),
        ));
    }
    let missing =
        context.identity.missing_on(Capability::LockTables, &TableName::schema_only(&source.schema));
    if !missing.is_empty() {
        return Err(rejection(
            context,
            &format!("the source account lacks LOCK TABLES, which {source} needs"),
        ));
    }
    Ok(())
}

/// Returns the failure for a target table that the reload may not empty.
fn refusal(context: &SubtaskContext, target: &TableName, obstacle: &Obstacle) -> Failure {
    if *obstacle == Obstacle::Unconfirmed {
        return rejection(
            context,
            &format!("the confirmation has not listed {target}, which would now be emptied too"),
        )
        .workaround("Repeat the command, and check its new list of tables.");
    }
    if *obstacle == Obstacle::ExtraRows {
        let reason = format!("the child table {target} would be emptied too, although {obstacle}");
        return rejection(context, &reason).workaround(format!(
            "Run `dmctl diff` to see those rows. If they need not be kept, add {} to the tables to reload.",
            listed_name(target)
        ));
    }

    let failure = rejection(
        context,
        &format!("target table {target} may hold rows from elsewhere, because {obstacle}"),
    );
    if *obstacle == Obstacle::SeveralWriters {
        return failure;
    }
    failure.workaround(format!(
        "Run `dmctl diff` to see how the tables differ. If no row of the target table must be kept, run \
         \"TRUNCATE TABLE {target};\" on the target while the task is paused, then repeat the command."
    ))
}

fn rejection(context: &SubtaskContext, reason: &str) -> Failure {
    Failure::new(Code::ReloadRejected, format!("cannot reload tables of task {}: {reason}", context.task))
}

fn switched_error(context: &SubtaskContext) -> Failure {
    rejection(context, "a cutover has put its target in charge").workaround(
        "The target has the application's current rows, as `dmctl \
         cutover --status` shows. Do not empty its tables.",
    )
}
