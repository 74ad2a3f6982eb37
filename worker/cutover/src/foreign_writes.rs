//! Finds the changes of migrated tables in a closed server's binlog that replication did not make.
use std::{collections::BTreeSet, sync::Arc};

use dm_binlog::{BinlogPosition, GtidSet, RowsKind};
use dm_proto::error::Code;
use dm_replication::{BinlogClient, StartAt};
use dm_schema::{TableName, ddl::DdlKind};
use dm_target::{ExecutedSet, MetaTable};
use dm_worker_core::{
    context::Process,
    rules::Rules,
    transaction::{Observed, SpooledEvent, Transaction, TransactionObserver},
};
use dm_worker_db::{
    failure::Failure,
    server::ServerInfo,
    source::{connect_binlog, corrupt_event_failure, next_event_part},
};

use super::{
    counters::OWN_STATEMENT_COMMENT,
    position::Position,
    topology::{Server, Topology},
};

/// Represents the tables of an event that cannot be interpreted, such as DML in statement format.
const UNKNOWN_TABLES: &str = "unknown tables";

/// A transaction that changes migrated tables.
pub(crate) struct ForeignWrite {
    pub position: Position,
    pub tables: Vec<String>,
}

/// An open binlog stream of one server.
pub(crate) struct WriteDetector {
    topology: Arc<Topology>,
    key: String,
    client: BinlogClient,
    observer: TransactionObserver,
    /// Everything before this position has been checked.
    pub checked: Position,
    /// Replication has recorded the intent to run a DDL statement, and not yet its completion.
    pub expects_ddl: bool,
    /// The stream has just started, or has passed DDL on a table.
    pub may_have_new_tables: bool,
    /// The transactions that are not reported.
    pub ignored: Option<ExecutedSet>,
    /// The GTIDs that have been checked, if they are known.
    gtids: Option<GtidSet>,
}

impl WriteDetector {
    /// Opens the stream at `start`. If `start` is a position of another server, only its GTID set is used.
    pub(crate) async fn open(
        process: &Process,
        topology: &Arc<Topology>,
        server: &Server,
        info: &ServerInfo,
        start: Position,
    ) -> Result<Self, Failure> {
        let channel = topology.channels_from(&server.key).first().copied().ok_or_else(|| {
            Failure::new(
                Code::CutoverFailed,
                format!("cannot watch {server} for writes, because the reverse task was removed"),
            )
            .workaround("End the cutover with `dmctl cutover --finish`.")
        })?;

        let gtids = GtidSet::parse(info.flavor, &start.gtid).ok().filter(|set| !set.is_empty());
        let (at, start) = if start.server == info.unique_id() {
            (StartAt::at_or_before(start.in_binlog()), start)
        } else {
            let set = gtids.clone().unwrap_or_else(|| GtidSet::new(info.flavor));
            (StartAt::Gtid(set), Position { server: info.unique_id(), ..Position::default() })
        };

        let observer = TransactionObserver::new(process, info, Rules::new(&channel.subtask)?, &at);
        let client = Box::pin(connect_binlog(&channel.source, info, at)).await?;
        Ok(Self {
            topology: Arc::clone(topology),
            key: server.key.clone(),
            client,
            observer,
            checked: start,
            expects_ddl: false,
            may_have_new_tables: true,
            ignored: None,
            gtids,
        })
    }

    /// Returns the checked position with its GTID set.
    pub(crate) fn position(&self) -> Position {
        Position {
            gtid: self.gtids.as_ref().map(GtidSet::to_string).unwrap_or_default(),
            ..self.checked.clone()
        }
    }

    /// Records a transaction as checked, and returns whether it is neither ignored nor known from another server.
    fn record(&mut self, transaction: &Transaction) -> Result<bool, Failure> {
        if let Some(checked) = &mut self.gtids
            && let Some(gtid) = &transaction.gtid
        {
            if checked.contains(gtid) {
                return Ok(false);
            }
            checked.add(gtid);
        }

        let Some(ignored) = &self.ignored else { return Ok(true) };
        Ok(!ignored.contains(&transaction.txn_id(ignored)?))
    }

    /// Returns the first foreign write before `end`.
    pub(crate) async fn first_write_before(
        &mut self,
        end: &BinlogPosition,
    ) -> Result<Option<ForeignWrite>, Failure> {
        while self.checked.in_binlog() < *end {
            if let Some(write) = self.check_next_event().await? {
                return Ok(Some(write));
            }
        }
        Ok(None)
    }

    /// Waits for the next event or heartbeat, and returns the foreign write that it completes, if any.
    pub(crate) async fn check_next_event(&mut self) -> Result<Option<ForeignWrite>, Failure> {
        let mut found = None;
        let reached = match self.observer.push_event(&next_event_part(&mut self.client).await?)? {
            Observed::Transaction(transaction) if transaction.end > self.checked.in_binlog() => {
                if self.record(&transaction)? {
                    let tables = self.foreign_tables(&transaction)?;
                    if !tables.is_empty() {
                        let position = self.checked.moved_to(&transaction.start);
                        found = Some(ForeignWrite { position, tables: Vec::from_iter(tables) });
                    }
                }
                transaction.end
            }
            Observed::Heartbeat(position) => position,
            Observed::Transaction(_) | Observed::Other => self.observer.position().clone(),
        };

        if !self.observer.in_transaction() && reached > self.checked.in_binlog() {
            self.checked = self.checked.moved_to(&reached);
        }
        Ok(found)
    }

    /// Returns the migrated tables that a transaction changes, unless raft-dm wrote it. Each of raft-dm's transactions
    /// also changes a meta table of its task.
    fn foreign_tables(&mut self, transaction: &Transaction) -> Result<BTreeSet<String>, Failure> {
        let mut tables = BTreeSet::new();
        let mut is_replicated = false;
        let mut events = transaction.events.read()?;
        while let Some(event) = events.next_event()? {
            let (map, kind) = match &event {
                SpooledEvent::Excluded(rows) => (&rows.table, rows.kind),
                SpooledEvent::Rows(rows) => (
                    &rows.table,
                    rows.decode().map_err(|e| corrupt_event_failure(transaction.end.text(), e))?.kind,
                ),
            };
            let table = TableName::new(map.schema_lossy(), map.table_lossy());
            let Some(suffix) = self.meta_suffix(&table) else {
                tables.insert(table);
                continue;
            };

            is_replicated = true;
            // Replication inserts its intent before a DDL statement, and updates that row afterwards.
            if suffix == MetaTable::Ddl.suffix() && kind != RowsKind::Delete {
                self.expects_ddl = kind == RowsKind::Write;
            }
        }

        self.may_have_new_tables |=
            transaction.ddl.iter().flat_map(|ddl| &ddl.statements).any(|part| part.kind.is_ddl());
        self.expects_ddl |= is_replicated && !transaction.marker.ddl.is_empty();
        if let Some(ddl) = &transaction.ddl
            && !self.expects_ddl
            && !ddl.sql.contains(OWN_STATEMENT_COMMENT)
        {
            let parts = ddl
                .statements
                .iter()
                .filter(|part| part.kind.is_ddl() && part.kind != DdlKind::CreateDatabase);
            // The original table of CREATE TABLE ... LIKE is only read.
            let changed = |kind| if kind == DdlKind::CreateTableLike { 1 } else { usize::MAX };
            tables.extend(parts.flat_map(|part| part.tables.iter().take(changed(part.kind))).cloned());
        }

        if is_replicated {
            return Ok(BTreeSet::new());
        }
        let channels = self.topology.channels_from(&self.key);
        tables.retain(|table| {
            table.schema != self.topology.meta_schema()
                && channels.iter().any(|c| c.rules.migrates(table) || c.rules.may_be_lookalike(table))
        });

        let mut names: BTreeSet<String> = tables.iter().map(TableName::to_string).collect();
        if transaction.has_deferred_failure() {
            names.insert(UNKNOWN_TABLES.to_owned());
        }
        Ok(names)
    }

    /// Returns the part after the task's name if `table` is a meta table of one of the cutover's tasks.
    fn meta_suffix(&self, table: &TableName) -> Option<String> {
        // The server may store names in lower case.
        if !table.schema.eq_ignore_ascii_case(self.topology.meta_schema()) {
            return None;
        }
        let name = table.table.to_lowercase();

        // One task's name may start with another's, so the longest name that matches counts.
        self.topology
            .tasks()
            .filter_map(|task| name.strip_prefix(&task.to_lowercase()))
            .min_by_key(|suffix| suffix.len())
            .map(str::to_owned)
    }
}
