//! From single events to whole transactions.
pub mod assembler;
pub mod excluded;
pub mod gtid_order;
pub mod location;
pub mod operators;
pub mod prepared_xa;
pub mod recent;
pub mod savepoint;
pub mod spool;
pub mod spool_space;
pub mod statement;
pub mod statement_changes;
pub mod text;
pub mod xid;

use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::{error::Code, worker::ErrorOperator};
use dm_target::{ExecutedSet, TxnId};

use self::{
    savepoint::Savepoints, spool::Spool, statement::Statement, statement_changes::StatementChanges, xid::Xa,
};
use crate::{failure::Failure, guards::loops::Marker};

/// One source transaction whose end has been read.
#[derive(Debug, Default)]
pub struct Transaction {
    /// `None` in position mode: its end names it.
    pub gtid: Option<Gtid>,
    /// Source time of its first event.
    pub timestamp: u32,
    /// Start and end of it in the binlog.
    pub start: BinlogPosition,
    pub end: BinlogPosition,
    /// Start of its statement's own event, behind the one with the GTID.
    statement_start: Option<BinlogPosition>,
    /// Row events.
    pub events: Spool,
    /// Where its changes came from, if a raft-dm task wrote them.
    pub marker: Marker,
    /// The statement before the rows (or without any).
    pub ddl: Option<Statement>,
    /// What it is to an XA transaction.
    pub xa: Option<Xa>,
    /// What a person wants done with it.
    pub operator: Option<ErrorOperator>,
    /// Text of its first statement, read or not, where the operator makes it void.
    pub passed: String,
    /// Its default schema.
    pub schema: String,
    savepoints: Savepoints,
    /// Changes of tables that are not migrated, which were logged as statements.
    pub statement_changes: StatementChanges,
    /// BEGIN was seen, or the group's head says that there will be none.
    pub begun: bool,
    standalone: bool,
    /// Nothing of it is carried out; it only has a name that joins the executed set.
    pub void: bool,
    /// Something of it was not understood, which counts only if it turns out not to be in the executed set: its end is looked for.
    pub misread: Option<Box<Failure>>,
}

impl Transaction {
    /// The name by which it is a member of the executed set, in a set of this kind.
    pub fn name(&self, executed: &ExecutedSet) -> Result<TxnId, Failure> {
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
            )),
        }
    }

    /// Whether it is in the executed set, while its end is not read yet, or may be: positions name it by its end.
    pub fn may_be_in(&self, executed: &ExecutedSet) -> bool {
        match (executed, &self.gtid) {
            (ExecutedSet::Position(set), _) => set.reaches_past(&self.start),
            (set, Some(gtid)) => set.contains(&TxnId::Gtid(gtid.clone())),
            (_, None) => false,
        }
    }

    /// The position that errors and operators name: of a statement by itself its own, as `SHOW BINLOG EVENTS` and DM have it.
    pub fn position(&self) -> &BinlogPosition {
        self.statement_start.as_ref().filter(|_| !self.begun).unwrap_or(&self.start)
    }

    /// Where it begins and ends in DM's form, from which operators cut positions.
    pub fn location(&self) -> String {
        let origin = self.ddl.as_ref().map(|ddl| format!(", origin SQL: [{}]", text::short(&ddl.sql)));
        location_text(self.position(), &self.end, self.gtid.as_ref()) + &origin.unwrap_or_default()
    }

    /// Something of it was not understood.
    pub fn is_misread(&self) -> bool {
        self.misread.is_some()
    }
}

fn location_text(start: &BinlogPosition, end: &BinlogPosition, gtid: Option<&Gtid>) -> String {
    let (start, end, gtid) = (start.text(), end.text(), gtid.map(ToString::to_string).unwrap_or_default());
    format!(
        "startLocation: [position: {start}, gtid-set: {gtid}], endLocation: [position: {end}, gtid-set: {gtid}]"
    )
}
