//! `dmctl reload`: checks that tables may be emptied, and adds them to the load of a running stream.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{error::Code, worker::DefinitionResponse};
use dm_schema::{TableName, quote_string};
use dm_target::{Attachment, RULES_ROW, ResumeState};
use dm_worker_core::{
    checkpoint::{rule_history::StoredRules, stored_format::checkpoint_tables_sql},
    context::{SubtaskContext, foreign_key_checks},
    rules::{Rules, stored::parse_rules_text},
    scan::{Progress, list_tables},
    tables::{names::lowercase_name, other_sources::OtherSources},
    target_server::TargetCatalog,
};
use dm_worker_db::{catalog::Occupancy, connection::BatchQuery, failure::Failure, source::connect_for_scan};
use futures::future::BoxFuture;
use tracing::info;

use crate::{
    ledger::Ledger,
    manifest::{LoadManifest, ManifestTable},
    overwrite::{TARGET_SCAN_TIMEOUT, TargetWriters, list_removed_sources, target_occupancies},
    prepare::has_unfinished_load,
    rounds::order::ForeignKeyOrder,
};

const READ_ERROR: &str = "cannot read the meta tables on the target";

/// The tables to copy again.
pub struct Reload {
    tables: Vec<ManifestTable>,
    /// The requested names that select no table of this source.
    unmatched: Vec<String>,
}

impl Reload {
    /// Selects the tables that `entries` name, and their descendants, which would miss the cascades of an incomplete
    /// parent. Fails if one of them may hold rows that the copy would not restore.
    pub fn plan<'a>(
        context: &'a SubtaskContext,
        entries: &'a [String],
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            check_stream(context)?;
            let rules = Rules::for_attempt(context)?;
            let mut migrated = Vec::new();
            for size in list_tables(&mut connect_for_scan(&context.source).await?).await? {
                let Some(target) = rules.target_of(&size.name)? else { continue };
                let entry = ManifestTable::new(&size.name, &target);
                migrated.push(ManifestTable {
                    rows: size.rows,
                    row_bytes: size.row_bytes,
                    may_empty: true,
                    ..entry
                });
            }
            let writers = TargetWriters::new(
                context,
                migrated.iter().map(|table| (table.source(), table.target())).collect(),
            )?;
            let unmatched = entries
                .iter()
                .filter(|entry| !migrated.iter().any(|table| selects(entry, table)))
                .cloned()
                .collect();
            let named = migrated.iter().filter(|table| entries.iter().any(|entry| selects(entry, table)));
            let named: BTreeSet<TableName> = named.map(|table| lowercase_name(&table.target())).collect();
            let keys = TargetCatalog::new(context).foreign_keys().await?;
            let order = ForeignKeyOrder::new(&keys, context.identity.logs_cascades(), |_| {
                foreign_key_checks(&context.subtask)
            });
            migrated.retain(|table| {
                let parents = order.prerequisites.reachable(&table.target());
                entries.iter().any(|entry| selects(entry, table))
                    || parents.into_iter().any(|parent| named.contains(parent))
            });
            let history = TargetHistory::read(context).await?;
            let targets: Vec<TableName> = migrated.iter().map(ManifestTable::target).collect();
            for (table, found) in
                migrated.iter_mut().zip(target_occupancies(context, &Vec::from_iter(&targets)).await?)
            {
                check_origin(context, &rules, &writers, &history, table, found)?;
                table.must_empty = found != Occupancy::Missing;
            }
            Ok(Self { tables: migrated, unmatched })
        })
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
            for table in &self.tables {
                info!(table = %table.source(), "reloading a table");
                // An unfinished load still owes the table its deferred indexes.
                let known = ledger.lock().tables.get(&table.source()).map(|known| known.entry.clone());
                let entry = known.unwrap_or_else(|| table.clone());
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
        let reloaded = self
            .tables
            .iter()
            .map(|table| format!("{}.{}", table.target_schema, table.target_table))
            .collect();
        DefinitionResponse { reloaded, unmatched: self.unmatched.clone(), ..DefinitionResponse::default() }
    }
}

fn selects(entry: &str, table: &ManifestTable) -> bool {
    [(&table.schema, &table.table), (&table.target_schema, &table.target_table)].into_iter().any(
        |(schema, name)| {
            entry
                .strip_prefix(schema.as_str())
                .and_then(|rest| rest.strip_prefix('.'))
                .is_some_and(|rest| rest == name || rest == "*")
        },
    )
}

/// Fails unless the subtask has a stream whose source is in charge.
fn check_stream(context: &SubtaskContext) -> Result<(), Failure> {
    if context.desired.borrow().as_ref().is_some_and(|desired| desired.switched) {
        return Err(switched_error(context));
    }
    if context.switch_position().is_some() {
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

/// Fails if a target table may have rows that are not copies of the source table's current rows.
fn check_origin(
    context: &SubtaskContext,
    rules: &Rules,
    writers: &TargetWriters,
    history: &TargetHistory,
    table: &ManifestTable,
    found: Occupancy,
) -> Result<(), Failure> {
    let (source, target) = (table.source(), table.target());
    let refuse = |reason: &str| {
        rejection(context, &format!("target table {target} may hold rows from elsewhere, because {reason}"))
    };
    if !writers.is_sole_writer(&source, &target) {
        return Err(refuse("other tables or sources of the task may write to it"));
    }

    let other_task = history.other_tasks.get(&lowercase_name(&target));
    let reason = if found != Occupancy::HasRows {
        return Ok(());
    } else if let Some(task) = other_task {
        format!("task {task} has written to it")
    } else if history.has_removed_sources {
        "a source has left the task".to_owned()
    } else if history.shared_targets.contains(&target.quoted()) {
        "it had rows or other writers when it was loaded".to_owned()
    } else if context.subtask.shard_mode.is_some() && rules.routes_to(&target) {
        "it keeps the rows of dropped shards".to_owned()
    } else if !rules.keeps_all_rows(&source)
        || !rules.selects_for_load(&source)
        || rules.filters_row_removal(&source)
    {
        "the task's filters make it differ from the source".to_owned()
    } else {
        return Ok(());
    };
    Err(refuse(&reason).workaround(format!(
        "Run `dmctl diff` to see how the tables differ. If no row of the target table must be kept, run \
         \"TRUNCATE TABLE {};\" on the target while the task is paused, then repeat the command.",
        target.quoted()
    )))
}

/// The writers of target tables that the meta schema reveals, apart from the task's current sources.
#[derive(Default)]
struct TargetHistory {
    has_removed_sources: bool,
    /// See [`LoadManifest::all_shared_targets`].
    shared_targets: BTreeSet<String>,
    /// The names of other tasks, by their target tables in lower case.
    other_tasks: BTreeMap<TableName, String>,
}

impl TargetHistory {
    async fn read(context: &SubtaskContext) -> Result<Self, Failure> {
        let schema = context.subtask.meta_schema.as_str();
        let mut conn = context.target_connection.clone();
        let load = TableName::new(schema, format!("{}_load", context.task)).quoted();
        let sql = format!(
            "SELECT bounds FROM {load} WHERE source_id = {} AND chunk < 0",
            quote_string(&context.source_id)
        );
        let stored: Vec<Vec<u8>> = TARGET_SCAN_TIMEOUT.query(READ_ERROR, conn.query_rows(sql)).await?;
        let manifest = stored.first().and_then(|text| LoadManifest::parse(text).ok()).unwrap_or_default();
        let has_removed_sources = !list_removed_sources(context).await?.is_empty();
        let mut history =
            Self { has_removed_sources, shared_targets: manifest.all_shared_targets(), ..Self::default() };
        for name in TARGET_SCAN_TIMEOUT
            .query(READ_ERROR, conn.query_rows::<String>(checkpoint_tables_sql(schema)))
            .await?
        {
            let Some(task) =
                name.strip_suffix("_checkpoint").filter(|task| !task.eq_ignore_ascii_case(&context.task))
            else {
                continue;
            };
            let sql = format!(
                "SELECT source_id, table_schemas FROM {} WHERE stream = {RULES_ROW}",
                TableName::new(schema, &name).quoted()
            );
            for (source_id, rules) in
                TARGET_SCAN_TIMEOUT.query(READ_ERROR, conn.query_rows::<(String, Vec<u8>)>(sql)).await?
            {
                let Some(rules) = StoredRules::parse(&rules)? else { continue };
                let rules = parse_rules_text(&rules.rules)?;
                for table in OtherSources::of_task(context, task, &source_id).read_known_tables().await? {
                    history.other_tasks.extend(
                        rules.target_of(&table)?.map(|target| (lowercase_name(&target), task.to_owned())),
                    );
                }
            }
        }
        Ok(history)
    }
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
