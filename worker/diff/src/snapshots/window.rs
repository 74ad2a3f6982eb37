//! Reads the *window* of a pair of snapshots: the transactions of one source that only one of the two may contain.
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use dm_binlog::{BinlogPosition, GtidSet, TableMap};
use dm_replication::StartAt;
use dm_schema::{TableName, diff::ChangeKeys};
use dm_target::{AppliedState, ExecutedSet, ResumePoint};
use dm_worker_core::{
    context::Process,
    transaction::{SpooledEvent, Transaction, XaStep, Xid},
};
use dm_worker_db::{
    failure::Failure,
    source::{BinlogEndReader, corrupt_event_failure},
};

use super::{
    binlog_range::{binlog_end, open_range},
    changes::{Changes, TableKeys},
    source_snapshot::SourceSnapshot,
};
use crate::{
    error::{Interruption, TableResult},
    plan::definitions,
    servers::Source,
};

/// The transactions of one source that each snapshot of a pair contains.
pub(crate) struct PairBounds {
    pub source: SourceSnapshot,
    pub target: AppliedState,
}

impl PairBounds {
    /// Returns a position before which both snapshots contain every transaction, if that needs no binlog. `applied`
    /// is a position before which the target has every transaction.
    pub(crate) fn known_start(&self, applied: Option<&BinlogPosition>) -> Option<BinlogPosition> {
        let bounds = &self.source.bounds;
        match (applied, &bounds.lower, self.target.executed.resume_point()) {
            (Some(applied), Some(lower), _) => Some(window_start(applied, lower)),
            (Some(applied), None, ResumePoint::Gtid(executed)) => {
                executed.is_subset_of(bounds.gtids.as_ref()?).then(|| applied.clone())
            }
            (None, Some(lower), ResumePoint::Gtid(executed)) => {
                self.source.logged_gtids.as_ref()?.is_subset_of(&executed).then(|| lower.clone())
            }
            (None, Some(lower), ResumePoint::Position(applied)) => Some(window_start(&applied?, lower)),
            _ => None,
        }
    }

    /// Returns whether the source still has everything that the target has applied. After a failover to a replica that
    /// lags, the target is the newer server, and a repair would destroy its changes. The source may lack the `tolerated`
    /// GTIDs.
    pub(crate) async fn is_source_complete(
        &self,
        source: &Source,
        tolerated: Option<GtidSet>,
    ) -> Result<bool, Failure> {
        let mut applied = self.target.executed.resume_point();
        if let (ResumePoint::Gtid(applied), Some(tolerated)) = (&mut applied, tolerated) {
            applied.subtract(&tolerated);
        }
        if let ResumePoint::Gtid(applied) = &applied
            && let Some(logged) = &self.source.logged_gtids
            && applied.is_subset_of(logged)
        {
            return Ok(true);
        }

        let mut reader = BinlogEndReader::new(Arc::clone(&source.config));
        let end = source
            .server
            .timeout()
            .run("cannot read the end of the source's binlog", Box::pin(reader.read()))
            .await?;
        Ok(match applied {
            ResumePoint::Gtid(applied) => applied.is_subset_of(&end.gtids),
            ResumePoint::Position(applied) => {
                end.server == self.target.source_identity
                    && applied.is_none_or(|applied| applied <= end.position)
            }
        })
    }

    /// Has the source find the first transaction that one of the snapshots may lack, for which it scans a binlog
    /// file. Returns `None` for a task without GTIDs.
    pub(crate) async fn search_start(
        &self,
        process: &Process,
        source: &Source,
    ) -> Result<Option<BinlogPosition>, Failure> {
        let bounds = &self.source.bounds;
        let ResumePoint::Gtid(mut in_both) = self.target.executed.resume_point() else { return Ok(None) };
        let end = match (&self.target.executed, &bounds.gtids, &bounds.lower) {
            (ExecutedSet::MySql(executed), Some(visible), _) => {
                let mut only_on_target = executed.clone();
                only_on_target.subtract(visible);
                in_both.subtract(&only_on_target);
                &bounds.upper
            }
            (_, _, Some(lower)) => lower,
            _ => return Ok(None),
        };

        let mut range = open_range(process, source, StartAt::Gtid(in_both), end.clone()).await?;
        Ok(Some(match range.next_transaction().await? {
            Some(first) => window_start(&first.start, end),
            None if range.position().is_comparable_with(end) => end.clone(),
            None => range.position().clone(),
        }))
    }
}

/// Returns the earlier of the target's position and that of the source's snapshot. If their binlog names differ,
/// returns the target's position: the target has not reached the new name yet, although its file may have the higher
/// number.
fn window_start(target: &BinlogPosition, snapshot: &BinlogPosition) -> BinlogPosition {
    if target.is_comparable_with(snapshot) { target.min(snapshot).clone() } else { target.clone() }
}

/// The changes in a window, as far as the binlog has been read.
#[derive(Clone, Default)]
pub(crate) struct Window {
    pub changes: Changes,
    /// Whether the target's snapshot contains any of the changes.
    pub is_partly_applied: bool,
    /// The start of the first transaction in the window, if there is one.
    first_change: Option<BinlogPosition>,
    read_to: BinlogPosition,
    /// Whether the row changes after both snapshots are recorded too. DDL always is, because it affects open snapshots.
    is_open_ended: bool,
    /// The tables whose rows are recorded, or `None` for all tables.
    tables: Option<HashSet<TableName>>,
    keys: HashMap<TableName, Option<Arc<TableKeys>>>,
    /// The prepared XA transactions whose rows are recorded.
    prepared: HashSet<Xid>,
}

impl Window {
    /// Creates a window that is read from `start` on.
    pub(crate) fn new(
        start: BinlogPosition,
        is_open_ended: bool,
        tables: Option<HashSet<TableName>>,
    ) -> Self {
        Self { read_to: start, is_open_ended, tables, ..Self::default() }
    }

    /// Creates a window in which any row may have changed, for `reason`.
    pub(crate) fn unknown(reason: impl Into<String>) -> Self {
        let mut window = Self::default();
        window.changes.unknown = Some(reason.into());
        window
    }

    /// Returns a position at which the window of any later pair can start.
    pub(crate) fn next_start(&self) -> Option<&BinlogPosition> {
        let start = self.first_change.as_ref().unwrap_or(&self.read_to);
        if start.file.is_empty() { None } else { Some(start) }
    }

    /// Reads the binlog up to its current end.
    pub(crate) async fn extend(
        &mut self,
        process: &Process,
        source: &Source,
        pair: &PairBounds,
    ) -> TableResult<()> {
        while self.changes.unknown.is_none() {
            let end = binlog_end(source).await?;
            let known_tables = self.keys.len();
            if !self.read_to.is_comparable_with(&end) {
                self.changes.unknown = Some("the source has changed the name of its binlog".to_owned());
                break;
            }
            if self.read_to >= end {
                break;
            }

            let mut range =
                open_range(process, source, StartAt::at_or_before(self.read_to.clone()), end.clone()).await?;
            while let Some(transaction) = range.next_transaction().await? {
                if transaction.end > self.read_to {
                    self.record(source, pair, &transaction).await?;
                    self.read_to = transaction.end;
                }
            }
            if end > self.read_to {
                self.read_to = end;
            }

            // A definition that was read meanwhile may be the result of DDL after `end`, so read up to the new end of
            // the binlog until a pass needs no further definition.
            if self.keys.len() == known_tables {
                break;
            }
        }
        Ok(())
    }

    /// Records a transaction's changes if it belongs to the window.
    async fn record(
        &mut self,
        source: &Source,
        pair: &PairBounds,
        transaction: &Transaction,
    ) -> TableResult<()> {
        let txn = transaction.txn_id(&pair.target.executed)?;
        let bounds = &pair.source.bounds;
        let is_in_both = pair.target.executed.contains(&txn)
            && bounds.contains(transaction.gtid.as_ref(), &transaction.end);
        let is_applied = pair.target.has_started(&txn);
        let has_relevant_rows = self.is_open_ended || is_applied || transaction.end <= bounds.upper;

        match &transaction.xa {
            // The rows of a prepared XA transaction become visible only with its later XA COMMIT, so they are recorded
            // even if both snapshots contain the prepare.
            Some(XaStep::Prepare(xid)) => _ = self.prepared.insert(xid.clone()),
            Some(XaStep::Rollback(xid)) => _ = self.prepared.remove(xid),
            Some(XaStep::Commit(xid)) => {
                let is_recorded = self.prepared.remove(xid);
                if !is_recorded && !is_in_both && has_relevant_rows {
                    self.changes.unknown = Some("the rows of an XA transaction are unknown".to_owned());
                }
            }
            None if is_in_both => return Ok(()),
            None => {}
        }

        if !is_in_both {
            self.first_change.get_or_insert_with(|| transaction.start.clone());
        }
        if let Some(failure) = &transaction.deferred_failure {
            self.changes.unknown = Some(format!(
                "the binlog has an event that cannot be interpreted (error {})",
                failure.error.code
            ));
        }
        if let Some(ddl) = &transaction.ddl {
            self.changes.record_ddl(ddl, &source.rules)?;
        }

        self.is_partly_applied |= is_applied;
        if has_relevant_rows { self.record_rows(source, transaction).await } else { Ok(()) }
    }

    async fn record_rows(&mut self, source: &Source, transaction: &Transaction) -> TableResult<()> {
        let name = |map: &TableMap| TableName::new(map.schema_lossy(), map.table_lossy());
        let corrupt = |error| corrupt_event_failure(transaction.end.text(), error);
        let mut events = transaction.events.read()?;
        while let Some(event) = events.next_event()? {
            match event {
                SpooledEvent::Excluded(rows) => {
                    self.changes.record_unknown_rows(name(&rows.table), rows.kind)
                }
                SpooledEvent::Rows(rows) => {
                    let table = name(&rows.table);
                    if self.tables.as_ref().is_some_and(|tables| !tables.contains(&table)) {
                        continue;
                    }

                    if !self.keys.contains_key(&table) {
                        self.keys.insert(table.clone(), read_keys(source, &table).await?);
                    }
                    let keys = self.keys.get(&table).and_then(Option::as_deref);
                    self.changes
                        .record_rows(table, &rows.decode().map_err(corrupt)?, keys, rows.resets_omitted)
                        .map_err(corrupt)?;
                }
            }
        }
        Ok(())
    }
}

/// Reads a table's current definition. Returns `None` if it does not exist, or cannot be read or parsed.
pub(super) async fn read_keys(source: &Source, table: &TableName) -> Result<Option<Arc<TableKeys>>, Failure> {
    let create = match definitions::show_create(&source.server, vec![table]).await {
        Ok(mut definitions) => definitions.remove(table),
        Err(Interruption::Failed(failure)) => return Err(failure),
        Err(_) => None,
    };
    let model = create.and_then(|create| definitions::parse(&create, table).ok());
    Ok(model.map(|model| {
        let change_keys = ChangeKeys::new(&model);
        Arc::new(TableKeys { model, change_keys })
    }))
}
