//! Finds the target rows that conflict with the rows of a failed transaction.
use std::{
    collections::{HashMap, HashSet, hash_map::Entry},
    sync::Arc,
    time::Duration,
};

use dm_binlog::RowsEvent;
use dm_proto::{
    error::{Code, Scope},
    pb::{DuplicateKey, FailedTransaction},
};
use dm_schema::{RowImage, TableModel, WriteError};
use dm_target::AppliedState;
use dm_worker_core::{
    context::{SubtaskContext, target_spec},
    tables::{LiveCatalogs, ReplicatedTable, SelectedImages, TableRegistry, select_images},
    transaction::{SpooledEvent, Transaction},
};
use dm_worker_db::{
    connection::{BatchQuery as _, QueryTimeout},
    failure::{Failure, from_mysql},
    source::corrupt_event_failure,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::collisions::ChangedKeys;
use crate::{
    rows::{
        changes::{change_from_images, row_write_failure},
        overwrite::OverwritableTables,
    },
    validate::{ConnectionPool, Server},
};

/// Limits how long the search delays the error report.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// These two limits bound the size of every report of the failed subtask.
const MAX_DUPLICATES: usize = 10;
const MAX_DISPLAYED_BYTES: usize = 32 << 10;
const MAX_REQUEST_BYTES: usize = 64 << 10;

/// Adds the conflicting rows to `failed`, and clears `can_overwrite` if an overwrite would fail too. After an error,
/// `failed` has the conflicts that were found before it. Returns the changes of keys that a rule may have made equal.
pub(super) async fn add_duplicates(
    context: &SubtaskContext,
    mut tables: TableRegistry,
    transaction: &Transaction,
    failed: &mut FailedTransaction,
) -> Result<ChangedKeys, Failure> {
    // The pipeline may have been cancelled in the middle of a query, so its connections are not reused.
    tables.servers = LiveCatalogs::new(context);
    let mut search = DuplicateSearch {
        tables,
        connections: ConnectionPool::new(context.clone()),
        overwritable: OverwritableTables::default(),
        probes: Probes::default(),
        displayed_bytes: 0,
        failed,
    };

    let run = async {
        let applied = applied_rows(context, transaction).await?;
        search.run(transaction, applied).await
    };
    QueryTimeout::target(SEARCH_TIMEOUT)
        .run("cannot find all conflicting rows on the target", Box::pin(run))
        .await?;

    let changed_keys = search.probes.changed_keys;
    failed.can_overwrite &= !failed.duplicates.is_empty() || transaction.has_deferred_failure();
    Ok(changed_keys)
}

/// Returns how many row changes of a large transaction the target has committed. They are not conflicts.
async fn applied_rows(context: &SubtaskContext, transaction: &Transaction) -> Result<u64, Failure> {
    let message = "cannot read the task's checkpoint on the target";
    let queries = AppliedState::queries(&target_spec(context));
    let results = context.target_connection.clone().query_batch(&queries).await;
    let results = results.map_err(|error| from_mysql(&error, Scope::Downstream, message))?;

    let broken = || Failure::new(Code::CheckpointBroken, message);
    let state = AppliedState::parse(results.into_iter().map(Option::unwrap_or_default).collect());
    let state = state.map_err(|error| broken().cause(error))?.ok_or_else(broken)?;
    Ok(state.applied_rows(&transaction.txn_id(&state.executed)?))
}

struct DuplicateSearch<'a> {
    tables: TableRegistry,
    connections: ConnectionPool,
    overwritable: OverwritableTables,
    probes: Probes,
    displayed_bytes: usize,
    failed: &'a mut FailedTransaction,
}

impl DuplicateSearch<'_> {
    async fn run(&mut self, transaction: &Transaction, mut applied: u64) -> Result<(), Failure> {
        let mut models = HashMap::new();
        let mut events = transaction.events.read()?;
        while let Some(event) = events.next_event()? {
            tokio::task::consume_budget().await;
            let event = match event {
                SpooledEvent::Rows(event) => event,
                SpooledEvent::Excluded(excluded) => {
                    applied = applied.saturating_sub(excluded.rows);
                    continue;
                }
            };
            let rows =
                event.decode().map_err(|error| corrupt_event_failure(transaction.start.text(), error))?;
            if applied > 0 {
                applied = applied.saturating_sub(rows.count());
                continue;
            }

            let Some(table) = self.tables.resolve(&rows.table, &transaction.start).await? else { continue };
            let model = match models.entry(table.number) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(self.tables.servers.target.read_model(table.writer.target()).await?)
                }
            };
            if let Some(model) = model
                && !table.filter.skips_event(&rows, &table.source)?
            {
                let selections = select_images(&rows, &table, self.tables.source_catalog()).await?;
                self.probes.add_event(&table, model, &rows, selections, event.resets_omitted)?;
            }

            if self.probes.sql.len() >= MAX_REQUEST_BYTES {
                self.send_probes().await?;
            }
        }
        self.send_probes().await
    }

    async fn send_probes(&mut self) -> Result<(), Failure> {
        let sql = std::mem::take(&mut self.probes.sql);
        let rows = std::mem::take(&mut self.probes.rows);
        if rows.is_empty() {
            return Ok(());
        }

        let count = rows.iter().map(|row| row.indexes.len()).sum();
        let mut results = self.connections.query_rows(Server::Target, sql, count).await?.into_iter();
        for row in rows {
            let mut found = HashSet::new();
            for (index, result) in row.indexes.iter().zip(&mut results) {
                let Some((removable, values)) = result.as_deref().and_then(<[_]>::split_first) else {
                    continue;
                };
                // One target row can conflict in several indexes, but is reported only once.
                if found.insert(values.to_vec()) {
                    self.failed.can_overwrite &= removable.as_deref() == Some(b"1".as_slice())
                        && self.overwritable.contains(&row.table, &self.tables.tracker);
                    self.record(&row, index, values);
                }
            }
        }
        Ok(())
    }

    fn record(&mut self, row: &ProbedRow, index: &str, target_values: &[Option<Vec<u8>>]) {
        if self.failed.duplicates.len() >= MAX_DUPLICATES || self.displayed_bytes >= MAX_DISPLAYED_BYTES {
            self.failed.omitted_duplicates += 1;
            return;
        }

        let writer = &row.table.writer;
        let columns = writer.column_names();
        let target_row = writer.display_target_row(target_values);
        self.displayed_bytes +=
            columns.iter().chain(&row.values).chain(&target_row).map(String::len).sum::<usize>();
        self.failed.duplicates.push(DuplicateKey {
            table: writer.target().quoted(),
            index: index.to_owned(),
            columns,
            source_row: row.values.clone(),
            target_row,
        });
    }
}

/// A source row, and the indexes for which the target is queried.
struct ProbedRow {
    table: Arc<ReplicatedTable>,
    values: Vec<String>,
    indexes: Vec<String>,
}

/// The queries that have not been sent yet.
#[derive(Default)]
struct Probes {
    sql: Vec<u8>,
    rows: Vec<ProbedRow>,
    /// The hashes of the key values that earlier changes have used. These values are not probed again: the target's row
    /// with one of them is already reported, or the transaction itself deletes or updates that row first.
    seen: HashSet<u64>,
    changed_keys: ChangedKeys,
}

impl Probes {
    fn add_event(
        &mut self,
        table: &Arc<ReplicatedTable>,
        target: &TableModel,
        rows: &RowsEvent<'_>,
        selections: Vec<SelectedImages>,
        resets_omitted: bool,
    ) -> Result<(), Failure> {
        let mut selections = selections.into_iter();
        let mut cursor = rows.cursor(&table.hints);
        while let Some(row) = cursor.advance().map_err(|error| row_write_failure(table, error.into()))? {
            let selected = selections.next().unwrap_or(SelectedImages::BOTH);
            let Some(change) = change_from_images(row.before.as_deref(), row.after.as_deref()) else {
                continue;
            };
            if !table.filter.skips_row(change, &table.source)? {
                let (before, after) = selected.of(row.before.as_deref(), row.after.as_deref());
                let before = before.map(|image| table.writer.convert_image(image));
                let after = after.map(|image| table.writer.convert_image(image));
                self.add_change(table, target, before.as_deref(), after.as_deref(), resets_omitted)
                    .map_err(|error| row_write_failure(table, error))?;
            }
        }
        Ok(())
    }

    fn add_change(
        &mut self,
        table: &Arc<ReplicatedTable>,
        target: &TableModel,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
        resets_omitted: bool,
    ) -> Result<(), WriteError> {
        let Some(change) = change_from_images(before, after) else { return Ok(()) };
        self.changed_keys.add(table, before, after);

        let hash = |condition: &Vec<u8>| xxh3_64_with_seed(condition, table.number);
        let mut indexes = Vec::new();
        for conflict in table.writer.key_conflicts(change, resets_omitted)? {
            if self.seen.insert(hash(&conflict.key_condition)) {
                if !self.sql.is_empty() {
                    self.sql.push(b';');
                }
                self.sql.extend(table.writer.conflict_query(&conflict));
                indexes.push(conflict.index);
            }
        }

        if let Some(before) = before {
            self.seen.extend(table.writer.key_conditions(before)?.iter().map(hash));
        }
        if !indexes.is_empty()
            && let Some(after) = after
        {
            // The after image of an UPDATE may omit the columns that it does not change, so the before image supplies
            // them.
            let image: Vec<_> =
                after.iter().enumerate().map(|(i, value)| value.or_else(|| before?[i])).collect();
            let values = table.writer.display_source_row(&image, target)?;
            self.rows.push(ProbedRow { table: Arc::clone(table), values, indexes });
        }
        Ok(())
    }
}
