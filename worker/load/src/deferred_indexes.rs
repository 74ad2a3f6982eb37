//! Defers the secondary indexes of new tables until their rows are loaded. A sorted index build costs the
//! target less than row-by-row maintenance, and far less if the table is larger than its memory.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::RowsEvent;
use dm_proto::error::Scope;
use dm_schema::{Dialect, Key, TableName};
use dm_target::{Attachment, DdlTracking, Feature, MAX_INDEX_BUILDS, TargetError};
use dm_worker_core::{
    checkpoint::StoredTable,
    context::{IndexMethod, SubtaskContext},
    rules::Rules,
    tables::{Alteration, parse_definition, table_number},
    target_server::{OnlineLog, TargetCatalog},
    translation::{self, target_definition},
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use dm_worker_scan::Throttle;
use futures::future::try_join_all;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    errors::{ddl_error, target_error},
    manifest::ManifestTable,
    plan::LoadPlan,
};
use crate::{
    create_tables::definition_session,
    deferrable_indexes::{deferrable_index_name, has_deferrable_indexes},
    ledger::{Ledger, table::TableState},
};

/// For a smaller table, the `ALTER TABLE` costs more than it saves.
const MIN_ROWS_TO_DEFER: u64 = 2000;
/// Tables whose rows are committed share one connection and its round trips, up to this many rows. Beyond
/// that, the index build takes longer than the round trips.
const MAX_BATCH_ROWS: u64 = 500_000;
const MAX_BATCH_TABLES: usize = 20;
/// MySQL 8 sorts each index with four threads, so one concurrent build is allowed for every four readers.
const READERS_PER_BUILD: usize = 4;

/// Marks in the manifest the tables whose secondary indexes are deferred. Such a table is not small, is
/// created by the load, has no other writer, and is not part of any foreign key.
pub(crate) async fn choose_deferred_indexes(
    context: &SubtaskContext,
    rules: &Rules,
    plan: &LoadPlan,
    entries: &mut [ManifestTable],
) -> Result<(), Failure> {
    for (entry, table) in entries.iter_mut().zip(&plan.tables) {
        if !entry.created_by_load || !entry.may_empty {
            continue;
        }
        let is_small = table.is_small || (1..MIN_ROWS_TO_DEFER).contains(&table.rows_estimate);
        let rule = rules.transform.rule_for(&table.source);
        entry.defers_indexes = !is_small && has_deferrable_indexes(&rule.apply(table.model()));
    }
    if !entries.iter().any(|t| t.defers_indexes) {
        return Ok(());
    }

    let mut parents = BTreeSet::new();
    for entry in entries.iter().filter(|t| t.create.contains("FOREIGN KEY")) {
        for key in parse_definition(&entry.create, &entry.source())?.foreign_keys {
            parents
                .insert(TableName::new(key.parent_schema.unwrap_or(entry.schema.clone()), key.parent_table));
        }
    }

    // The target may already have a child table that references a table which does not exist yet, so the parents in the
    // target's foreign keys keep their indexes too.
    let target_keys = TargetCatalog::new(context).foreign_keys().await?;
    let target_parents: BTreeSet<TableName> = target_keys.into_iter().map(|key| key.parent).collect();
    for entry in entries {
        entry.defers_indexes &=
            !parents.contains(&entry.source()) && !target_parents.contains(&entry.target());
    }
    Ok(())
}

/// Adds the deferred indexes to the target tables.
pub(crate) struct IndexBuilder<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub rules: &'a Rules,
    pub ledger: &'a Ledger<'a>,
    pub throttle: &'a Throttle,
    /// The source tables whose indexes are being built. None of them may be renamed or built twice meanwhile.
    pub running: watch::Sender<BTreeMap<TableName, RunningBuild>>,
}

pub(crate) struct RunningBuild {
    /// Identifies the build's connection.
    slot: usize,
    target: TableName,
    /// The space for concurrent changes in the build's online log. It is `None` until the statement is about to be
    /// sent.
    log: Option<OnlineLog>,
}

#[derive(PartialEq, Eq)]
enum BuildOutcome {
    Built,
    /// A build has failed, and must be repeated with the method that has been selected for its table instead.
    Repeat,
}

impl IndexBuilder<'_> {
    /// Adds the indexes of each table as soon as it is complete. After `stop` is cancelled, returns once no complete table
    /// lacks indexes.
    pub(crate) async fn run(&self, stop: &CancellationToken) -> Result<(), Failure> {
        let builders = (0..max_builds(self.context.subtask.max_readers() as usize))
            .map(|_| Box::pin(self.run_builder(stop)));
        try_join_all(builders).await.map(drop)
    }

    async fn run_builder(&self, stop: &CancellationToken) -> Result<(), Failure> {
        loop {
            let is_last = stop.is_cancelled();
            while self.build_batch(|table| table.ranges.is_complete()).await? {}
            if is_last {
                return Ok(());
            }
            stop.run_until_cancelled(self.ledger.table_completed.notified()).await;
        }
    }

    /// Adds the missing indexes of the tables that are `selected`, or waits for their running builds.
    pub(crate) async fn build(&self, selected: impl Fn(&TableState) -> bool) -> Result<(), Failure> {
        let mut running = self.running.subscribe();
        while self.ledger.lock().tables.values().any(|table| table.lacks_indexes && selected(table)) {
            if !self.build_batch(&selected).await? {
                // The timeouts of the running statements limit this wait.
                running.changed().await.map_err(|e| Failure::internal(e.to_string()))?;
            }
        }
        Ok(())
    }

    /// Waits for the build of a source table, unless the build can log the event's rows.
    pub(crate) async fn admit_rows(&self, table: &TableName, rows: &RowsEvent<'_>) -> Result<(), Failure> {
        // The closure returns false so that it wakes no waiter: the waiters only care about which builds are running.
        let mut fits = true;
        self.running.send_if_modified(|running| {
            if let Some(log) = running.get_mut(table).and_then(|build| build.log.as_mut()) {
                fits = log.admit(rows);
            }
            false
        });
        if fits {
            return Ok(());
        }

        let cause = format!(
            "the target is building the indexes of {table}, and cannot log more changes of that table \
             (innodb_online_alter_log_max_size)"
        );
        info!(cause, "replication is waiting for an index build");
        let _wait = self.context.status.stall.begin_stream_wait(cause);

        let mut running = self.running.subscribe();
        let ended = async { running.wait_for(|running| !running.contains_key(table)).await.is_ok() };
        match self.context.drain.run_until_cancelled(ended).await {
            Some(_) => Ok(()),
            None => Err(Failure::internal("the load has stopped during an index build")
                .retry_policy(RetryPolicy::Retry)),
        }
    }

    /// Builds the indexes of some `selected` tables. Returns false if no table or no connection is available.
    async fn build_batch(&self, selected: impl Fn(&TableState) -> bool) -> Result<bool, Failure> {
        let free_slots = self.free_slots();
        let Some(&slot) = free_slots.first() else { return Ok(false) };
        let tables = self.next_batch(selected, free_slots.len());
        if tables.is_empty() {
            return Ok(false);
        }

        self.change_running(|running| {
            for entry in &tables {
                running.insert(entry.source(), RunningBuild { slot, target: entry.target(), log: None });
            }
        });
        // Wake another builder, which can take the tables that this batch has left.
        self.ledger.table_completed.notify_one();

        let numbers: Vec<u64> = tables.iter().map(|entry| table_number(&entry.target())).collect();
        self.attachment.drain_tables(&numbers).await.map_err(|e| target_error(self.context, &e))?;
        let mut alteration = self.begin_alteration(&tables).await?;
        while Box::pin(self.add_indexes(slot, &tables, &mut alteration)).await? == BuildOutcome::Repeat {}
        alteration.finish(self.context).await?;

        for entry in tables {
            let mut state = self.ledger.lock();
            let table = state.table_mut(&entry.source())?;
            table.lacks_indexes = false;
            self.ledger.progress.mark_indexes_built(table.progress_index);
        }
        self.change_running(|running| running.retain(|_, build| build.slot != slot));
        // Wake another builder, which may have gone to sleep because no slot was free.
        self.ledger.table_completed.notify_one();
        Ok(true)
    }

    fn free_slots(&self) -> Vec<usize> {
        let slots = if self.context.profile.ddl == DdlTracking::Jobs {
            1
        } else {
            max_builds(self.throttle.readers.lock().get())
        };
        (0..slots).filter(|slot| self.running.borrow().values().all(|build| build.slot != *slot)).collect()
    }

    fn change_running(&self, change: impl FnOnce(&mut BTreeMap<TableName, RunningBuild>)) {
        self.running.send_modify(change);
        let names = Vec::from_iter(self.running.borrow().values().map(|build| build.target.to_string()));
        self.ledger.progress.set_indexing_tables((!names.is_empty()).then(|| names.join(", ")));
    }

    /// Marks the changes that others have made to the tables since the load created them.
    async fn begin_alteration(&self, tables: &[ManifestTable]) -> Result<Alteration, Failure> {
        // Track only the tables whose definition is recorded. Any other table would be compared with the source's
        // definition, and its missing indexes would look like a change by the user.
        let is_recorded = |entry: &&ManifestTable| {
            self.context.status.verification.read(|ledger| ledger.has_definition(&entry.target()))
        };
        let with_source = |entry: &ManifestTable| {
            (entry.target(), StoredTable::from_create(&entry.source(), entry.create.clone()))
        };
        let sources = Vec::from_iter(tables.iter().filter(is_recorded).map(with_source));
        let tracked = Vec::from_iter(sources.iter().map(|(target, source)| (target.clone(), Some(source))));
        Box::pin(Alteration::begin(self.context, &tracked)).await
    }

    /// Returns `selected` tables of one database that lack indexes, as many as one request should have. A request
    /// builds one table after the other, so it leaves a share of the tables to each of the `free_slots`.
    fn next_batch(&self, selected: impl Fn(&TableState) -> bool, free_slots: usize) -> Vec<ManifestTable> {
        // A TiDB DDL job can be found again only if its statement has its own record, so TiDB gets one table per batch.
        let max_tables = if self.context.profile.ddl == DdlTracking::Jobs { 1 } else { MAX_BATCH_TABLES };
        let state = self.ledger.lock();
        let waiting = state
            .tables
            .values()
            .filter(|table| table.lacks_indexes && selected(table))
            .filter(|table| !self.running.borrow().contains_key(&table.entry.source()));
        let waiting = Vec::from_iter(waiting.take(max_tables * free_slots));

        let mut batch: Vec<ManifestTable> = Vec::new();
        let mut rows = 0;
        for table in &waiting[..waiting.len().div_ceil(free_slots)] {
            rows += table.ranges.rows;
            if let Some(first) = batch.first()
                && (rows > MAX_BATCH_ROWS || first.target_schema != table.entry.target_schema)
            {
                break;
            }
            batch.push(table.entry.clone());
        }
        batch
    }

    /// Adds the missing deferred indexes of `tables`, which share a database, with one `ALTER TABLE` per table.
    async fn add_indexes(
        &self,
        slot: usize,
        tables: &[ManifestTable],
        alteration: &mut Alteration,
    ) -> Result<BuildOutcome, Failure> {
        let dialect = &translation::binlog_dialect(self.context);
        let hints = &self.context.retry_hints;
        let mut definitions = TargetCatalog::new(self.context);
        let targets: Vec<TableName> = tables.iter().map(|entry| entry.target()).collect();
        definitions.prefetch_definitions(targets.iter().collect()).await?;

        let mut names = Vec::new();
        let mut statements = Vec::new();
        for (entry, target) in tables.iter().zip(&targets) {
            // Skip a table that was dropped on the target. The first statement that needs the table reports it.
            let Some(existing) = definitions.read_model(target).await? else { continue };
            let mut changes = missing_index_clauses(entry, &existing.keys, self.rules, dialect)?;
            if changes.is_empty() {
                continue;
            }
            if hints.index_method(target) == IndexMethod::TableCopy {
                changes.push("ALGORITHM=COPY".to_owned());
            }

            info!(table = %target, changes = %changes.join(", "), "adding the deferred secondary indexes");
            names.push(target);
            statements.push(format!("ALTER TABLE {} {}", target.quoted(), changes.join(", ")));
        }
        for sql in &statements {
            alteration.add_statement(sql);
        }
        let Some((first, more)) = statements.split_first() else { return Ok(BuildOutcome::Built) };

        let log = OnlineLog::read(self.context).await?;
        self.change_running(|running| {
            for build in running.values_mut().filter(|build| build.slot == slot) {
                let is_online = hints.index_method(&build.target) == IndexMethod::Online;
                build.log = Some(if is_online { log } else { OnlineLog::default() });
            }
        });

        // The online log's budget does not count the row changes that are already submitted, so wait until they are
        // applied before the ALTER TABLE starts.
        let numbers = Vec::from_iter(targets.iter().map(table_number));
        self.attachment.drain_tables(&numbers).await.map_err(|e| target_error(self.context, &e))?;

        if let Err(failed) =
            self.attachment.build_indexes(slot, definition_session(&targets[0]), first, more).await
        {
            let table = names.get(failed.statement).unwrap_or(&names[0]);
            self.switch_method(table, &failed.error)?;
            return Ok(BuildOutcome::Repeat);
        }
        Ok(BuildOutcome::Built)
    }

    /// Selects another method for a table whose build has failed. Fails if no method is left. Also fails, with a
    /// retryable error, if the attachment has failed, because only a new attempt can then use the new method.
    fn switch_method(&self, table: &TableName, error: &TargetError) -> Result<(), Failure> {
        let message = format!("cannot add the secondary indexes of table {table} on the target");
        let failure = ddl_error(self.context, error, message).scope(Scope::Downstream);
        let hints = &self.context.retry_hints;
        // A lock timeout or a KILL says nothing about the method, so it does not lead to ALGORITHM=COPY. Other DDL
        // errors do, because the target's `tmpdir` may be too small for sorting.
        let may_copy = error.is_ddl_error()
            && !error.is_interruption()
            && !self.context.profile.lacks.contains(&Feature::AlterAlgorithms);

        if error.is_online_log_overflow() && hints.switch_index_method(table, IndexMethod::WithoutWrites) {
            warn!(%failure, "retrying the index build without concurrent writes");
        } else if may_copy && hints.switch_index_method(table, IndexMethod::TableCopy) {
            warn!(%failure, "the target could not build the secondary indexes in place; retrying with ALGORITHM=COPY");
        } else {
            return Err(failure);
        }

        if self.attachment.failure().is_none() {
            Ok(())
        } else {
            Err(failure.retry_policy(RetryPolicy::Retry))
        }
    }
}

/// Returns an `ADD KEY` clause for each deferred index of the table that is not in `existing`.
fn missing_index_clauses(
    entry: &ManifestTable,
    existing: &[Key],
    rules: &Rules,
    dialect: &Dialect,
) -> Result<Vec<String>, Failure> {
    let source = entry.source();
    let model = rules.transform.rule_for(&source).apply(&parse_definition(&entry.create, &source)?);
    let create = target_definition(&entry.create, &source, &entry.target(), rules, dialect)?;

    let is_missing = |line: &&str| {
        deferrable_index_name(line, &model)
            .is_some_and(|name| !existing.iter().any(|k| k.name.eq_ignore_ascii_case(name)))
    };
    let add = |line: &str| format!("ADD {}", line.trim_start().trim_end_matches(','));
    Ok(create.lines().filter(is_missing).map(add).collect())
}

fn max_builds(readers: usize) -> usize {
    (readers / READERS_PER_BUILD).clamp(1, MAX_INDEX_BUILDS)
}
