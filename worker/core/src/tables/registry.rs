//! Resolves row events to their table, its definition and its row writer.
use std::sync::Arc;

use dm_binlog::{BinlogPosition, TableMap};
use dm_proto::error::Code;
use dm_schema::{
    RowWriter, RowWriterOptions, TableModel, TableName, TableTokenReason, has_unchecked_generated_columns,
};
use dm_target::{DdlTracking, Profile};
use dm_worker_db::{
    failure::{Failure, TableDefect},
    privileges::Grants,
    server::ServerInfo,
    source::{SourceCatalog, corrupt_event_failure},
};
use tracing::warn;

use super::{
    compatibility::{
        check_replicable, logs_charsets, unlogged_charset_advice, unwritable_event_error,
        unwritable_table_error,
    },
    foreign_keys::ForeignKeys,
    live_catalogs::LiveCatalogs,
    names::table_number,
    row_definition::DefinitionResolver,
    running_ddl::RunningDdl,
    schema_tracker::SchemaTracker,
    table::ReplicatedTable,
    unverified::UnverifiedTables,
    writers::{TokenSwitch, WriterCache},
};
use crate::{
    checkpoint::{PendingDdl, StoredTables},
    context::SubtaskContext,
    guards::cascades::RiskyChanges,
    rules::{RowFilter, Rules},
    status::SubtaskStatus,
    verification::{self, TableEvent},
};

/// The advice for an expression filter that does not fit its table, for example after DROP COLUMN.
const STALE_FILTER_ADVICE: &str = "In the task file, adapt the expression to the table's columns, or remove the filter from \
 `expression-filters` and `expression-filter`. Then run `stop-task` and `start-task`. The task continues at this row.";

/// The replicated tables of one subtask.
pub struct TableRegistry {
    pub tracker: SchemaTracker,
    pub servers: LiveCatalogs,
    /// The privileges of the source account, once a statement-format write has needed them.
    pub source_grants: Option<Grants>,
    task: String,
    profile: Arc<Profile>,
    status: Arc<SubtaskStatus>,
    /// The configured time zone, in which target-only columns get the current time.
    configured_time_zone: Option<String>,
    /// That time zone as resolved on the target, once a table has needed it.
    resolved_time_zone: Option<String>,
    foreign_keys: ForeignKeys,
    writers: WriterCache,
    unverified: UnverifiedTables,
    running: Option<RunningDdl>,
}

impl TableRegistry {
    pub fn new(context: &SubtaskContext, stored: StoredTables) -> Result<Self, Failure> {
        let checked = crate::context::foreign_key_checks(&context.subtask);
        Ok(Self {
            tracker: SchemaTracker::new(
                Rules::for_attempt(context)?,
                context.other_subtasks.iter().map(Rules::new).collect::<Result<_, _>>()?,
                context.subtask.shard_mode.is_some(),
                stored.for_cluster(&context.cluster_id),
            ),
            servers: LiveCatalogs::new(context),
            source_grants: None,
            task: context.task.clone(),
            profile: Arc::clone(&context.profile),
            status: Arc::clone(&context.status),
            configured_time_zone: context.subtask.timezone.clone(),
            resolved_time_zone: None,
            foreign_keys: ForeignKeys::new(checked),
            writers: WriterCache::default(),
            unverified: UnverifiedTables::new(Arc::clone(&context.status)),
            running: None,
        })
    }

    pub fn source_catalog(&mut self) -> &mut SourceCatalog {
        &mut self.servers.source
    }

    /// Records which tables the source has. Their definitions are read only when rows arrive. A failure is
    /// only logged.
    pub async fn list_source_tables(&mut self) {
        match self.servers.source.list_tables().await {
            Ok(names) => {
                let tracker = &mut self.tracker;
                // An account without SELECT gets an empty list. The list is then not published, because the other
                // sources would conclude that this source has no tables.
                if !tracker.others.is_empty() && !self.servers.lacks_select {
                    let listed = names.iter().filter(|name| tracker.may_be_shared(name)).cloned().collect();
                    tracker.listed.initialise(listed);
                }
                tracker.add_existing(names.into_iter());
            }
            // The task can run without the list. DROP DATABASE then needs the operator's decision for more tables.
            Err(failure) => {
                warn!(%failure, "cannot list the tables on the source");
            }
        }
    }

    /// Reads the current default character sets of the source's databases, and records those that are not
    /// tracked yet.
    pub async fn read_charsets(&mut self) -> Result<(), Failure> {
        let charsets = self.servers.source.schema_charsets().await?;
        self.tracker.add_charsets(charsets);
        Ok(())
    }

    /// Returns the replicated table for a table map, or `None` if it is filtered out. Every new map is
    /// checked against the table's definition.
    pub async fn resolve(
        &mut self,
        map: &Arc<TableMap>,
        at: &BinlogPosition,
    ) -> Result<Option<Arc<ReplicatedTable>>, Failure> {
        if let Some(table) = self.writers.get_by_map(map) {
            return Ok(table);
        }

        let name = TableName::new(map.schema_lossy(), map.table_lossy());
        let filter = RowFilter::new(&self.tracker.rules, &name);
        let table = match self.tracker.rules.target_of(&name)? {
            None => None,
            Some(_) if filter.skips_all() => None,
            Some(target) => Some(self.prepare_table(map, name, target, at).await?),
        };
        self.writers.insert_map(map, table.clone());
        Ok(table)
    }

    /// Returns the updates and deletes of parent tables whose cascading actions the target would miss because
    /// of the task's filters.
    pub async fn risky_changes(&mut self, context: &SubtaskContext) -> Result<&RiskyChanges, Failure> {
        self.foreign_keys.risky_changes(context, &self.tracker.rules, &mut self.servers.target).await
    }

    /// Returns the cached result of [`Self::resolve`] for this table map, if there is one.
    pub fn cached_resolution(&self, map: &Arc<TableMap>) -> Option<Option<Arc<ReplicatedTable>>> {
        self.writers.get_by_map(map)
    }

    /// Returns whether skipped rows of a table count as filtered rows in the status. Rows of a table that is
    /// not migrated do not. `table` is the result of [`Self::resolve`].
    pub fn counts_as_filtered(&self, map: &TableMap, table: Option<&ReplicatedTable>) -> bool {
        let rules = &self.tracker.rules;
        let name = || TableName::new(map.schema_lossy(), map.table_lossy());
        table.is_some() || (!rules.events.is_empty() && matches!(rules.target_of(&name()), Ok(Some(_))))
    }

    /// Checks the table's definition against `map`. Returns the cached table, or builds its row writer,
    /// filters and ordering from the source and target definitions.
    async fn prepare_table(
        &mut self,
        map: &TableMap,
        name: TableName,
        target: TableName,
        at: &BinlogPosition,
    ) -> Result<Arc<ReplicatedTable>, Failure> {
        if let Some(error) = &map.columns_error {
            return Err(corrupt_event_failure(
                format!("in the table map of {name} at {}", at.text()),
                error.clone(),
            ));
        }

        self.tracker.rules.check_sole_writer(&name, &target)?;

        let mut definitions = DefinitionResolver {
            tracker: &mut self.tracker,
            servers: &mut self.servers,
            map,
            name: &name,
            target: &target,
            at,
        };
        let mut model = definitions.resolve().await?;
        if let Some(table) = self.writers.get(&name) {
            return Ok(Arc::clone(table));
        }
        if let Some(error) = &map.metadata_error {
            warn!(table = %name, %error, "the column metadata in the binlog does not match the table's columns; decoding rows with the \
             table definition only");
        }

        let Some(target_model) = definitions.servers.target.read_model(&target).await? else {
            return Err(Failure::new(
                Code::TargetTableMissing,
                format!(
                    "cannot apply the changes of {name} at {}: table {target} does not exist on the target",
                    at.text()
                ),
            )
            .table_defect(target.quoted(), TableDefect::Missing)
            .with_source_definition(&model));
        };
        check_replicable(&model, &target_model)?;
        definitions.complete_charsets(&mut model).await?;

        let model_for_filters = definitions.model_for_filters(&model).await?;
        let filter = self.build_row_filter(&name, &model_for_filters, at).await?;

        if let Some(stored) = self.tracker.get(&name)
            && !stored.merge.renamed.is_empty()
        {
            model = model.with_renamed_columns(&stored.merge.renamed);
        }
        let mut writer = self
            .build_row_writer(map, &name, &model, &target_model)
            .map_err(|f| f.with_source_definition(&model))?;
        if writer.has_auto_datetimes() {
            writer.set_time_zone(self.target_time_zone().await?);
        }

        // Foreign keys and sequences restrict the order in which the changes may be applied.
        let group = self.foreign_keys.group_token(&target, &mut self.servers.target).await?;
        if group.is_some() {
            writer.use_table_token(TableTokenReason::ForeignKeys, group);
            let descendants = self.foreign_keys.read_descendants(&target, &mut self.servers.target).await;
            writer.order_by_foreign_keys(&model, &target_model, descendants.as_deref());
        }
        if model.sequence || (group.is_some() && self.foreign_keys.checks_enabled()) {
            writer.keep_source_order();
        }
        if model.sequence {
            // The last value of a sequence must be applied last.
            writer.use_table_token(TableTokenReason::Requested("a sequence"), None);
        }

        // The way back of a conversion expects smaller character sets on its target, so they do not suggest that the
        // source's definition is newer than its rows.
        let transform = self.tracker.rules.transform.config();
        let converts_back = transform.is_reversed && transform.charset.is_some();
        let doubts_charsets = !logs_charsets(map) && !converts_back && writer.distrust_charsets();
        let charset_advice = if doubts_charsets {
            Some(unlogged_charset_advice(&self.task, &self.tracker.rules.source_id, &name))
        } else {
            None
        };
        self.writers.unify_token_modes(&target, &mut writer);

        let referenced = self.foreign_keys.referenced_columns(&model, &target, &self.servers.target).await?;
        if referenced.is_some() {
            writer.keep_child_timestamps(&self.servers.target.cascade_descendants(&target).await?);
        }

        let is_own_copy = !self.tracker.is_merged(&target) && !self.tracker.others_write_to(&target);
        let miss_observer = if self.tracker.rules.explains_missed_rows(&name) {
            None
        } else {
            Some(verification::miss_observer(&self.status, &model, &target_model, is_own_copy))
        };

        let table = Arc::new(ReplicatedTable {
            miss_observer,
            source: name,
            hints: model.column_hints(),
            writer,
            cascades: group.is_some(),
            referenced,
            foreign_key_checks: self.foreign_keys.checks_enabled(),
            number: table_number(&target),
            shared: self.tracker.others_write_to(&target),
            safe_mode_warned: Arc::default(),
            charset_advice,
            sequence: model.sequence,
            has_unchecked_columns: has_unchecked_generated_columns(&target_model),
            filter,
        });
        self.writers.insert(&table);
        Ok(table)
    }

    /// Returns the filters and the row condition of a table, whose definition at position `at` is `model`.
    async fn build_row_filter(
        &mut self,
        name: &TableName,
        model: &TableModel,
        at: &BinlogPosition,
    ) -> Result<RowFilter, Failure> {
        let rules = &self.tracker.rules;
        let condition = rules.transform.bind_condition(model);
        let condition =
            condition.map_err(|failure| failure.context(format!("rows of {name} at {}", at.text())))?;

        let zone = self.configured_time_zone.as_deref();
        match rules.expressions.bind_in_zone(model, zone, &mut self.servers.source).await {
            Ok(expressions) => {
                Ok(RowFilter::new(rules, name).with_expressions(expressions).with_condition(condition))
            }
            Err(failure) if failure.error.is(Code::ExpressionFilterGrammar) => Err(failure
                .context(format!("rows of {name} at {}", at.text()))
                .workaround(STALE_FILTER_ADVICE)
                .without_skip()),
            Err(failure) => Err(failure),
        }
    }

    /// Returns the task's time zone as the target resolves it. Only the first call queries the target.
    async fn target_time_zone(&mut self) -> Result<&str, Failure> {
        let zone = match self.resolved_time_zone.take() {
            Some(zone) => zone,
            None => self.servers.target.resolve_time_zone(self.configured_time_zone.as_deref()).await?,
        };
        Ok(self.resolved_time_zone.insert(zone))
    }

    fn build_row_writer(
        &self,
        map: &TableMap,
        name: &TableName,
        model: &TableModel,
        target_model: &TableModel,
    ) -> Result<RowWriter, Failure> {
        let SchemaTracker { rules, others, .. } = &self.tracker;
        let target = &target_model.name;
        let values = rules.value_rules(name)?;

        // If several tables merge into one, only the full row image identifies a row.
        let merged = !others.is_empty() || name != target;
        let is_merged = self.tracker.is_merged(target);
        let logged = model;
        let with_text = is_merged.then(|| logged.with_enums_as_text(target_model));
        let model = with_text.as_ref().unwrap_or(logged);
        let mut writer = RowWriter::with_rules(model, target_model, RowWriterOptions { merged }, &values)
            .map_err(|e| unwritable_event_error(&self.task, &rules.source_id, name, target, e, map))?;

        if is_merged {
            let expected = writer.anticipate_unique_keys(model, target_model, &values);
            expected.map_err(|e| unwritable_table_error(name, target, e))?;
            let merge = self.tracker.get(name).map(|stored| stored.merge.clone()).unwrap_or_default();
            writer.set_unreliable_columns(&merge.loose);
            writer.write_enums_as_text(logged);
            writer.tolerate_other_shards(model, target_model);
            writer.exclude_other_shards(target_model, &merge.left);
        }

        // TiDB evaluates an expression for many rows at once, so scans are enabled only on other targets.
        if self.profile.ddl != DdlTracking::Jobs {
            writer.enable_scans(target_model, self.profile.warns_of_assignments);
            if ServerInfo::of_version(&self.profile.version).truncates_scans() {
                writer.avoid_key_ranges();
            }
        }
        #[cfg(feature = "test-switches")]
        crate::test_switches::inject_writer_faults(&mut writer);
        Ok(writer)
    }

    /// Records that `rows` rows are written to a table with [`ReplicatedTable::has_unchecked_columns`].
    pub async fn record_unchecked_write(
        &mut self,
        table: &ReplicatedTable,
        rows: u64,
    ) -> Result<(), Failure> {
        let target = table.writer.target();
        self.unverified.record_write(&self.tracker, &self.servers.target, &table.source, target, rows).await
    }

    /// Serialises all further changes of a table with one conflict token, because its row images lack unique
    /// key columns.
    pub fn switch_to_table_token(&mut self, table: &ReplicatedTable) {
        let mut writer = table.writer.clone();
        writer.use_table_token(TableTokenReason::PartialImages, None);
        let target = writer.target().clone();
        self.writers.unify_token_modes(&target, &mut writer);
    }

    /// Takes the pending switch to a table token. The caller must apply the table's earlier changes first,
    /// because they lack that token.
    pub fn take_token_switch(&mut self) -> Option<TokenSwitch> {
        self.writers.take_token_switch()
    }

    /// Applies the effects of a DDL event, and invalidates all cached tables and foreign keys.
    pub fn apply_ddl(&mut self, pending: PendingDdl) {
        self.tracker.apply(pending);
        self.writers.invalidate();
        self.foreign_keys.invalidate();
    }

    /// Applies the effects of a DDL event that affects only `targets` (in lower case), and keeps the other
    /// tables cached.
    pub fn apply_ddl_to_tables(&mut self, targets: &[TableName], pending: PendingDdl) {
        self.writers.invalidate_tables(targets, &pending);
        if self.foreign_keys.connects(targets) {
            // The DDL may have changed the foreign keys that connect the tables.
            self.foreign_keys.invalidate();
        }
        self.tracker.apply(pending);
    }

    /// Forgets the target tables that a finished statement has dropped or renamed.
    pub fn forget_removed_targets(&mut self, events: &[TableEvent]) {
        // The rows of a table that is renamed back and forth are still there, so a name that the statement reuses is
        // not forgotten.
        let is_reused = |name: &TableName| {
            events.iter().any(|event| matches!(event, TableEvent::Renamed { to, .. } if to == name))
        };
        for event in events {
            match event {
                TableEvent::Dropped(table) => {
                    self.tracker.removed.forget_target(table);
                    self.unverified.forget(table);
                }
                TableEvent::Renamed { from, to } => {
                    if !is_reused(from) {
                        self.tracker.removed.forget_target(from);
                    }
                    self.unverified.rename(from, to);
                }
                _ => {}
            }
        }
    }

    /// Returns `targets` and all tables that foreign keys on the target connect to them, in lower case.
    pub async fn connected_tables(&mut self, targets: &[TableName]) -> Result<Vec<TableName>, Failure> {
        if !self.tracker.others.is_empty() {
            // Another source may have added a foreign key, so the cached keys are read again.
            self.foreign_keys.invalidate();
        }
        self.foreign_keys.connected_tables(targets, &mut self.servers.target).await
    }

    /// Registers DDL that runs in the background while rows of other tables are applied. Its effects follow in
    /// [`Self::end_ddl`].
    pub fn begin_ddl(&mut self, ddl: RunningDdl) {
        self.running = Some(ddl);
    }

    /// Applies the effects of the background DDL, which has finished.
    pub fn end_ddl(&mut self) {
        let Some(RunningDdl { targets, pending, keeps_foreign_keys }) = self.running.take() else { return };
        if !keeps_foreign_keys {
            return self.apply_ddl_to_tables(&targets, pending);
        }

        // Listing the keys again would take seconds on a server with thousands of databases.
        self.writers.invalidate_tables(&targets, &pending);
        if self.foreign_keys.connects(&targets) {
            self.foreign_keys.invalidate_columns();
        }
        self.tracker.apply(pending);
    }

    /// Returns whether a DDL statement is running in the background.
    pub fn has_running_ddl(&self) -> bool {
        self.running.is_some()
    }

    /// Returns the target tables, in lower case, of the DDL statement that is running in the background, if any.
    pub fn running_ddl_targets(&self) -> &[TableName] {
        self.running.as_ref().map_or(&[], |running| &running.targets)
    }

    /// Returns whether the rows of a table have to wait for the background DDL.
    pub fn is_blocked_by_ddl(&self, map: &TableMap) -> Result<bool, Failure> {
        self.running.as_ref().map_or(Ok(false), |running| running.blocks(map, &self.tracker.rules))
    }

    /// Returns the definitions to store, if they have changed since the last call.
    pub fn take_changed(&mut self) -> Option<StoredTables> {
        if self.tracker.take_changed() { Some(self.to_stored()) } else { None }
    }

    /// Returns the tracked definitions, with the pending effects of any background DDL, in the checkpoint's
    /// format.
    pub fn to_stored(&self) -> StoredTables {
        self.tracker.to_stored(self.running.as_ref().map(|running| running.pending.clone()))
    }
}
