//! What one DDL event means for the target.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_target::DdlStep;
use tracing::{info, warn};

use crate::{
    failure::Failure,
    transaction::assembler::{Statement, short},
    unit::sync::tables::stored::PendingDdl,
};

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
