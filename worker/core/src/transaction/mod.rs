//! Source transactions: how they are assembled from binlog events and buffered until they commit.
mod assembler;
mod binlog_range;
mod excluded;
mod gtid_order;
mod location;
mod memory_tables;
mod observer;
mod operators;
mod prepared_xa;
mod recent;
mod row_values;
pub(crate) mod savepoint;
mod spool;
mod spool_space;
mod statement;
mod statement_dml;
mod text;
mod xid;

pub use self::{
    assembler::Assembler,
    binlog_range::BinlogRange,
    excluded::ExcludedTables,
    gtid_order::GtidOrder,
    location::TransactionLocation,
    observer::{Observed, TransactionObserver},
    operators::{find_operator, is_caused_by_event, replaces_event},
    prepared_xa::PreparedXa,
    recent::{OpenDdl, RecentTransactions},
    spool::{ExcludedRows, SpooledEvent, SpooledRows},
    spool_space::SpoolSpace,
    statement::{PrintedDefinition, SessionVariables, Statement},
    statement_dml::SideEffectChecker,
    text::{abbreviate_sql, charset_of_collation, encoding_of},
    xid::{XaStep, Xid},
};
pub(crate) use self::{
    statement::{SourceSyntax, parse_statement},
    text::decode_query,
};

use std::collections::BTreeSet;

use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::{error::Code, worker::ErrorOperator};
use dm_schema::TableName;
use dm_target::{ExecutedSet, TxnId};
use dm_worker_db::failure::Failure;

use self::{savepoint::Savepoints, spool::Spool, statement_dml::StatementDml};
use crate::guards::loops::OriginMarker;

/// A source transaction, as the assembler has read it from the binlog.
#[derive(Debug, Default)]
pub struct Transaction {
    /// Without a GTID, the end position identifies the transaction.
    pub gtid: Option<Gtid>,
    /// The source's timestamp of the first event.
    pub timestamp: u32,
    pub start: BinlogPosition,
    pub end: BinlogPosition,
    /// The start of the statement's QUERY event, which follows the GTID event.
    statement_start: Option<BinlogPosition>,
    /// The row events.
    pub events: Spool,
    /// The origin of the changes, if a raft-dm task wrote them.
    pub marker: OriginMarker,
    /// Whether the transaction writes to the checkpoint table of a task.
    pub writes_checkpoint: bool,
    /// Whether any of `events` may belong to a migrated table.
    pub has_migrated_rows: bool,
    /// The DDL statement. Rows follow it only in `CREATE TABLE ... SELECT`, and after the TRUNCATE of a MEMORY table
    /// that a restart has emptied.
    pub ddl: Option<Statement>,
    /// The step of an XA transaction that this event group performs.
    pub xa: Option<XaStep>,
    /// The binlog operator that matches this transaction.
    pub operator: Option<ErrorOperator>,
    /// The text of the first statement of a skipped transaction, even if it could not be parsed.
    pub skipped_sql: String,
    /// The source tables of the skipped row events.
    pub skipped_tables: BTreeSet<TableName>,
    /// Whether skipped events may have changed tables that neither `skipped_tables` nor `ddl` names.
    pub skipped_unknown_tables: bool,
    /// The default database of the skipped statement.
    pub schema: String,
    savepoints: Savepoints,
    /// Statement-format DML on tables that are not migrated.
    pub statement_changes: StatementDml,
    /// Whether `binlog skip-statements` has removed statement-format DML. The row events are still there.
    pub has_skipped_statements: bool,
    /// Whether BEGIN was read, or is implied by the GTID event.
    pub begun: bool,
    standalone: bool,
    /// Whether the transaction has no effect, so that only its id is added to the executed set.
    pub is_noop: bool,
    /// The error for an event that could not be interpreted. It is reported only if the transaction turns out
    /// not to be in the executed set.
    pub deferred_failure: Option<Box<Failure>>,
}

impl Transaction {
    /// Returns the id of this transaction in `executed`: its end position or its GTID, depending on the kind
    /// of set.
    pub fn txn_id(&self, executed: &ExecutedSet) -> Result<TxnId, Failure> {
        match (executed, &self.gtid) {
            (ExecutedSet::Position(set), _) => {
                Ok(TxnId::Position { generation: set.generation(), end: self.end.clone() })
            }
            (_, Some(gtid)) => Ok(TxnId::Gtid(gtid.clone())),
            (_, None) => Err(Failure::new(
                Code::EventUnsupported,
                format!(
                    "the transaction at {} has no GTID: gtid_mode of the source was switched off",
                    self.start.text()
                ),
            )
            .reload_workaround(format!(
                "Set gtid_mode=ON on the source again. {}",
                Code::LoadNotRestartable.entry().workaround
            ))),
        }
    }

    /// Returns whether this transaction, whose end has not been read, may be in `executed`. The result is
    /// exact for GTIDs only, because position mode identifies a transaction by its end.
    pub fn may_be_in(&self, executed: &ExecutedSet) -> bool {
        match (executed, &self.gtid) {
            (ExecutedSet::Position(set), _) => set.reaches_past(&self.start),
            (set, Some(gtid)) => set.contains(&TxnId::Gtid(gtid.clone())),
            (_, None) => false,
        }
    }

    /// Returns the position that errors and binlog operators refer to. For a standalone statement this is the
    /// start of its QUERY event, as in `SHOW BINLOG EVENTS` and DM.
    pub fn position(&self) -> &BinlogPosition {
        match &self.statement_start {
            Some(statement_start) if !self.begun => statement_start,
            _ => &self.start,
        }
    }

    /// Formats the start, the end and any DDL statement in DM's format, from which scripts extract positions.
    pub fn location(&self) -> String {
        let range = location_text(self.position(), &self.end, self.gtid.as_ref());
        match &self.ddl {
            Some(ddl) => format!("{range}, origin SQL: [{}]", text::abbreviate_sql(&ddl.sql)),
            None => range,
        }
    }

    /// Returns whether the transaction ends with its only statement, instead of a commit event.
    fn is_single_statement(&self) -> bool {
        self.standalone && !self.begun
    }

    /// Returns whether an event of this transaction could not be interpreted.
    pub fn has_deferred_failure(&self) -> bool {
        self.deferred_failure.is_some()
    }
}

/// Formats a binlog range as DM's `startLocation: [...], endLocation: [...]`.
fn location_text(start: &BinlogPosition, end: &BinlogPosition, gtid: Option<&Gtid>) -> String {
    let start = start.text();
    let end = end.text();
    let gtid = gtid.map(ToString::to_string).unwrap_or_default();
    format!(
        "startLocation: [position: {start}, gtid-set: {gtid}], endLocation: [position: {end}, gtid-set: {gtid}]"
    )
}
