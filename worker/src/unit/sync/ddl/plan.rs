//! What one DDL event means for the target.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_schema::{
    TableName,
    ddl::{DdlClass, DdlKind, DdlStatement},
};
use dm_target::{DdlObject, DdlStep, TxnId};
use tracing::{info, warn};

use crate::{
    failure::Failure,
    transaction::assembler::{Statement, Transaction, short},
    unit::sync::tables::{catalog::Catalog, stored::PendingDdl},
};

/// A parsed DDL statement with the transaction in which it is applied.
#[derive(Clone, Copy)]
pub struct DdlEvent<'a> {
    pub txn: &'a TxnId,
    pub transaction: &'a Transaction,
    pub statement: &'a Statement,
}

/// The statements to be executed, and what is left of the source's definitions.
#[derive(Debug, Clone)]
pub struct Plan {
    /// In order; empty when everything is filtered out.
    pub steps: Vec<DdlStep>,
    pub pending: PendingDdl,
    /// What it leaves has to be stored before anything later.
    pub keeps: bool,
    /// The steps are the remembered statements of an online schema change.
    pub remembered: bool,
    pub notes: Vec<Note>,
}

/// For the log: what is done otherwise than the statement says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    pub sql: String,
    pub text: String,
    /// A person may want to look after it.
    pub warns: bool,
}

/// Why a statement would give another result on the target than on the source, and what the user can do.
#[derive(Debug)]
pub struct Mismatch {
    pub reason: String,
    pub advice: String,
}

impl Note {
    pub fn info(sql: &str, text: impl Into<String>) -> Self {
        Self { sql: short(sql), text: text.into(), warns: false }
    }

    pub fn warning(sql: &str, text: impl Into<String>) -> Self {
        Self { warns: true, ..Self::info(sql, text) }
    }
}

impl Plan {
    pub fn new(steps: Vec<DdlStep>, pending: PendingDdl) -> Self {
        Self { steps, pending, keeps: false, remembered: false, notes: Vec::new() }
    }

    /// Its statements, for people.
    pub fn text(&self) -> String {
        let text: Vec<_> = self.steps.iter().map(|s| String::from_utf8_lossy(&s.sql)).collect();
        text.join("; ")
    }

    /// Logs what is done otherwise than the statements say.
    pub fn log_notes(&mut self) {
        for Note { sql, text, warns } in self.notes.drain(..) {
            if warns {
                warn!(ddl = %sql, "{text}");
            } else {
                info!(ddl = %sql, "{text}");
            }
        }
    }
}

/// The statement is not executed, and the task stops at it.
pub fn refused(statement: &Statement, end: &BinlogPosition, why: &str) -> Failure {
    refused_as(Code::DdlUnparseable, statement, end, why)
}

/// The same with another code.
pub fn refused_as(code: Code, statement: &Statement, end: &BinlogPosition, why: &str) -> Failure {
    let (end, sql) = (end.text(), short(&statement.sql));
    Failure::new(code, format!("endLocation: [position: {end}], origin SQL: [{sql}]: {why}"))
}

/// Stores the binlog position of a transaction in its pending catalog changes.
pub fn set_event_position(pending: &mut PendingDdl, transaction: &Transaction) {
    pending.file.clone_from(&transaction.start.file);
    pending.pos = transaction.start.pos;
    pending.statement_pos = Some(transaction.position().pos);
}

pub fn step(
    txn: &TxnId,
    ordinal: usize,
    part: &DdlStatement,
    sql: String,
    objects: Vec<DdlObject>,
    session: Vec<String>,
) -> DdlStep {
    DdlStep {
        txn: Some(txn.clone()),
        ordinal: u32::try_from(ordinal).unwrap_or(u32::MAX),
        last: false,
        sql: sql.into_bytes(),
        class: class_of(part),
        objects,
        session,
        beside: is_of_one_table(part),
    }
}

pub fn class_of(part: &DdlStatement) -> dm_target::DdlClass {
    match part.class {
        DdlClass::Decidable => dm_target::DdlClass::Decidable,
        DdlClass::Repeatable => dm_target::DdlClass::Repeatable,
        DdlClass::Neither => dm_target::DdlClass::Neither,
    }
}

/// Returns the second of two steps that replace `first`. Its ordinal depends only on that of `first`, so that the record
/// of an executed step matches after a restart.
pub fn second_step(first: &DdlStep, sql: String, class: dm_target::DdlClass) -> DdlStep {
    const SECOND: u32 = 1 << 20;
    DdlStep { ordinal: first.ordinal | SECOND, sql: sql.into_bytes(), class, ..first.clone() }
}

/// Returns the target table that a step changes.
pub fn table_of(step: &DdlStep) -> Option<TableName> {
    let object = step.objects.first()?;
    Some(TableName::new(&object.schema, object.table.as_ref()?))
}

/// What is another after the statement than before. A parent of a foreign key or a LIKE model stays as it is.
pub fn objects(part: &DdlStatement, catalog: &Catalog) -> Result<Vec<DdlObject>, Failure> {
    part.subject()
        .into_iter()
        .chain(part.new_name.as_ref().map(|new| &new.name))
        .map(|name| {
            let target = catalog.rules.target_of(name)?.unwrap_or_else(|| name.clone());
            let table = (!target.is_schema()).then(|| target.table.clone());
            Ok(DdlObject { schema: target.schema, table })
        })
        .collect()
}

/// Whether nothing but its own table has anything to do with a statement. Making a table, or a database, takes no time.
fn is_of_one_table(part: &DdlStatement) -> bool {
    use DdlKind::{AlterTable, CreateIndex, DropIndex, DropTable, TruncateTable};
    let kinds = [AlterTable, CreateIndex, DropIndex, DropTable, TruncateTable];
    kinds.contains(&part.kind) && part.tables.len() == 1 && part.new_name.is_none()
}
