//! Restricts the stream's row changes to the copied ranges, and collects the changes in a round's window.
use std::sync::Arc;

use dm_binlog::{RowsEvent, RowsKind};
use dm_schema::{RowChange, TableName};
use dm_worker_core::{
    online_load::{EventRouting, RowRouting},
    tables::ReplicatedTable,
    transaction::{Transaction, XaStep},
};
use dm_worker_db::{failure::Failure, source::corrupt_event_failure};
use dm_worker_scan::{KeyBound, SplitKey};
use tokio::time::Instant;

use super::state::{AnnouncedKeys, Phase, Rounds};
use crate::{
    errors::shared_table_error,
    ledger::{
        ranges::Coverage,
        table::{ReadMethod, TableShape},
    },
};

/// The keys of one row change.
pub struct ChangedKeys {
    pub before: Option<KeyBound>,
    pub after: Option<KeyBound>,
    /// Whether the after image is enough to insert the row.
    pub is_insertable: bool,
    /// Whether the change can be applied without knowing if the target has the row.
    pub is_replayable: bool,
}

impl ChangedKeys {
    /// Decides what to do with the change, given which of its keys are copied. Returns `None` if the row enters a
    /// copied range, and its image lacks columns.
    pub fn route(self, has_before: bool, needs_after: bool, is_watched: bool) -> Option<RowRouting> {
        if needs_after && !has_before && !self.is_insertable {
            return None;
        }
        Some(RowRouting {
            has_before,
            needs_after,
            replaces: false,
            window_before: if is_watched && !has_before { self.before } else { None },
            window_after: if is_watched && !needs_after { self.after } else { None },
        })
    }
}

/// What the routing of an event needs from the ledger, whose lock must not be held while the source compares keys.
struct CopyProgress {
    shape: Arc<TableShape>,
    coverage: Coverage,
    is_started: bool,
    replaces: bool,
}

impl Rounds<'_> {
    /// Records whether the open snapshots are certain to contain a transaction.
    pub(super) fn place_transaction(&self, transaction: &Transaction) {
        let is_late = matches!(transaction.xa, Some(XaStep::Commit(_)));
        if is_late {
            *self.last_late_change.lock() = Some(Instant::now());
        }
        if let Phase::Window(window) = &mut *self.phase.lock() {
            let is_contained = window
                .snapshots
                .iter()
                .all(|bounds| bounds.contains(transaction.gtid.as_ref(), &transaction.end));
            window.is_uncertain = !is_contained || (is_late && !window.was_locked);
        }
    }

    /// Returns whether neither the target nor the window needs the changes of a table.
    pub(super) fn has_no_use_for(&self, name: &TableName) -> bool {
        let mut phase = self.phase.lock();
        let state = self.load.ledger.lock();
        let Some(table) = state.tables.get(name).filter(|table| !table.ranges.is_complete()) else {
            return false;
        };

        let method = table.shape.method;
        if method == ReadMethod::BufferedRanges {
            // A concurrent insert is visible only after it is logged, so record the time. The next snapshot waits
            // briefly for the row.
            *self.last_late_change.lock() = Some(Instant::now());
        }

        if let Phase::Window(window) = &mut *phase
            && window.watches(name, method)
        {
            if method.uses_ranges() {
                return false;
            }
            window.spoil(name);
        }

        let has_rows = method.uses_ranges() && (table.ranges.is_started || table.entry.replaces);
        !has_rows && !table.entry.has_stray_rows
    }

    pub(super) async fn route_event(
        &self,
        rows: &RowsEvent<'_>,
        table: &ReplicatedTable,
        already_reset: &[TableName],
    ) -> Result<EventRouting, Failure> {
        let name = &table.source;
        self.load.indexes.admit_rows(name, rows).await?;
        let cascades = table.cascades && !rows.logs_cascades();
        let broken = self.tables_to_reset(rows, table, already_reset)?;
        if !broken.is_empty() {
            return Ok(EventRouting::Reset(
                broken,
                "a cascading update has moved rows that are only partly copied",
            ));
        }

        let CopyProgress { shape, coverage, is_started, replaces } = {
            let state = self.load.ledger.lock();
            let Some(copy) = state.tables.get(name).filter(|copy| !copy.ranges.is_complete()) else {
                return Ok(EventRouting::Apply);
            };
            if copy.entry.has_stray_rows {
                if cascades || table.foreign_key_checks || !has_full_after_images(rows, table)? {
                    let reason = "its copy was interrupted, and it has changed since";
                    return Err(shared_table_error(self.load.context, &copy.entry, reason));
                }
                // The next copy would keep an outdated row, and would not remove a deleted row, so apply every change.
                if !copy.shape.method.uses_ranges() {
                    return Ok(replay_all(rows));
                }
            }
            CopyProgress {
                shape: Arc::clone(&copy.shape),
                coverage: copy.ranges.coverage(),
                is_started: copy.ranges.is_started,
                replaces: copy.entry.replaces,
            }
        };

        let reset = || {
            EventRouting::Reset(
                vec![table.writer.target().clone()],
                "a row image lacks columns that the copy needs",
            )
        };
        let key = shape.key.as_ref().map(|key| &key.key).filter(|key| key.is_ordered);
        let changes = match key {
            Some(key) => changed_keys(rows, table, key, &shape.key_columns)?,
            None => None,
        };
        let (Some(key), Some(changes)) = (key, changes) else {
            self.watch(name, shape.method, false);
            if is_started {
                return Ok(reset());
            }
            return Ok(EventRouting::Rows((0..rows.count()).map(|_| RowRouting::default()).collect()));
        };

        // Place all keys among the copied ranges at once. If that needs the source, later events are announced.
        let keys: Vec<&KeyBound> =
            changes.iter().flat_map(|change| [&change.before, &change.after]).flatten().collect();
        let requests = self.load.comparer.requests();
        let mut ranks = self.load.comparer.ranks(key, &keys, &coverage.edges).await?.into_iter();
        if self.load.comparer.requests() > requests {
            self.announced
                .lock()
                .entry(name.clone())
                .or_insert_with(|| AnnouncedKeys { table: table.clone(), keys: Vec::new() });
        }

        let mut is_copied = |key: &Option<KeyBound>| {
            key.is_some() && ranks.next().is_some_and(|rank| coverage.is_copied(rank))
        };
        let mut routings = Vec::with_capacity(changes.len());
        for change in changes {
            let has_before = is_copied(&change.before);
            let needs_after = is_copied(&change.after);
            let is_watched = self.watch(name, shape.method, needs_after || change.is_insertable);
            let is_replayed = replaces && change.is_replayable;
            let has_after = change.after.is_some();
            let Some(mut routing) = change.route(has_before, needs_after, is_watched) else {
                return Ok(reset());
            };

            // The rows of an earlier copy lie in all ranges. They must follow the source until they are replaced,
            // unless foreign keys would act on them.
            if is_replayed && !cascades && !table.foreign_key_checks {
                routing = RowRouting { has_before: true, needs_after: has_after, replaces: true, ..routing };
            }
            routing.replaces |= is_replayed && !(has_before && needs_after);
            routings.push(routing);
        }
        Ok(EventRouting::Rows(routings))
    }

    /// Returns the target tables that must be reset, because the target cannot repeat the event's cascades in them.
    fn tables_to_reset(
        &self,
        rows: &RowsEvent<'_>,
        table: &ReplicatedTable,
        already_reset: &[TableName],
    ) -> Result<Vec<TableName>, Failure> {
        let mut broken = self.follow_cascades(rows, table)?;
        // A table that does not belong to the task keeps its rows after a reset, so do not request its reset again.
        broken.retain(|target| !already_reset.contains(target));

        // A table that the load may not empty is recorded in `lacking_parents` instead of being reset. The target runs
        // the update for that table, and rejects the update if a parent row is missing.
        let state = self.load.ledger.lock();
        let is_listed =
            |target: &TableName| state.tables.values().any(|table| table.entry.target().folded() == *target);
        let mut kept = self.load.lacking_parents.lock();
        kept.extend(broken.extract_if(.., |target| state.header.is_live && !is_listed(target)));
        broken.retain(|target| !kept.contains(target) || is_listed(target));
        Ok(broken)
    }

    /// Returns whether the window needs the current change of a table. If the window needs a change that is not
    /// `is_usable`, spoils the table's window, so that the table leaves the round, and returns false.
    fn watch(&self, name: &TableName, method: ReadMethod, is_usable: bool) -> bool {
        let Phase::Window(window) = &mut *self.phase.lock() else { return false };
        if window.watches(name, method) && !is_usable {
            window.spoil(name);
        }
        window.watches(name, method)
    }

    /// Removes the tables from the round in which an event may cause unlogged changes. Returns the target tables on
    /// which the target cannot repeat those changes.
    fn follow_cascades(
        &self,
        rows: &RowsEvent<'_>,
        table: &ReplicatedTable,
    ) -> Result<Vec<TableName>, Failure> {
        if table.referenced.is_none() || !rows.may_have_unlogged_cascades() || !triggers_cascade(rows, table)?
        {
            return Ok(Vec::new());
        }

        let target = table.writer.target().folded();
        let mut phase = self.phase.lock();
        let order = self.order.lock();
        let descendants = order.cascades.reachable(&target);
        if let Phase::Window(window) = &mut *phase {
            for (name, copy) in self.load.ledger.lock().incomplete() {
                if window.watches(name, copy.shape.method)
                    && descendants.contains(&copy.entry.target().folded())
                {
                    window.spoil(name);
                }
            }
        }

        if rows.kind != RowsKind::Update {
            return Ok(Vec::new());
        }
        let empty = self.empty_targets();
        let incomplete = self.targets_where(|copy| !copy.ranges.is_complete());
        let moving = self.targets_where(|copy| {
            copy.ranges.is_started && !copy.ranges.is_complete() && copy.shape.has_cascading_key
        });

        // The update runs with foreign key checks, so it also needs the other parents of the rows that it changes.
        let lacks_parent = |child: &TableName| {
            order.parents.neighbours(child).iter().any(|parent| incomplete.contains(parent))
        };
        let is_broken = |child: &TableName| {
            (descendants.contains(child) && moving.contains(child)) || lacks_parent(child)
        };
        let changed = descendants.iter().copied().chain([&target]);
        Ok(changed.filter(|child| !empty.contains(child) && is_broken(child)).cloned().collect())
    }
}

/// Routes every change of an event as a replacement, which is correct whether or not the target has the row.
fn replay_all(rows: &RowsEvent<'_>) -> EventRouting {
    let needs_after = rows.kind != RowsKind::Delete;
    let replay = |_| RowRouting { has_before: true, needs_after, replaces: true, ..RowRouting::default() };
    EventRouting::Rows((0..rows.count()).map(replay).collect())
}

pub(super) fn triggers_cascade(rows: &RowsEvent<'_>, table: &ReplicatedTable) -> Result<bool, Failure> {
    if rows.kind != RowsKind::Update {
        return Ok(rows.kind == RowsKind::Delete);
    }
    let mut cursor = rows.cursor(&table.hints);
    while let Some(row) =
        cursor.advance().map_err(|e| corrupt_event_failure(format!("rows of {}", table.source), e))?
    {
        if let (Some(before), Some(after)) = (row.before.as_deref(), row.after.as_deref())
            && table.triggers_cascade(RowChange::Update { before, after })
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_full_after_images(rows: &RowsEvent<'_>, table: &ReplicatedTable) -> Result<bool, Failure> {
    // All rows of an event have the same columns, so checking the first row is enough.
    let mut cursor = rows.cursor(&table.hints);
    let first =
        cursor.advance().map_err(|e| corrupt_event_failure(format!("rows of {}", table.source), e))?;
    Ok(first.and_then(|row| row.after.as_deref()).is_none_or(|image| image.iter().all(Option::is_some)))
}

/// Returns the keys of each change of an event, or `None` if an image lacks one of the key's `columns`.
pub(super) fn changed_keys(
    rows: &RowsEvent<'_>,
    table: &ReplicatedTable,
    key: &SplitKey,
    columns: &[usize],
) -> Result<Option<Vec<ChangedKeys>>, Failure> {
    let mut changes = Vec::new();
    let mut cursor = rows.cursor(&table.hints);
    while let Some(row) =
        cursor.advance().map_err(|e| corrupt_event_failure(format!("rows of {}", table.source), e))?
    {
        let old = row.before.as_deref();
        let new = row.after.as_deref();
        let old_value = |column: &usize| *old?.get(*column)?;
        // An after image may omit the columns that have not changed.
        let new_value = |column: &usize| new?.get(*column)?.or_else(|| old_value(column));
        let before = key.bound_of_values(columns.iter().map(old_value));
        let after = key.bound_of_values(columns.iter().map(new_value));

        if before.is_some() != old.is_some() || after.is_some() != new.is_some() {
            return Ok(None);
        }
        let is_full = new.is_none_or(|image| image.iter().all(Option::is_some));
        changes.push(ChangedKeys {
            before,
            after,
            is_insertable: is_full || old.is_none(),
            is_replayable: is_full,
        });
    }
    Ok(Some(changes))
}
