//! What one DDL event means for the target.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_target::DdlStep;
use tracing::{info, warn};

use crate::{
    failure::Failure,
    unit::sync::{
        tables::stored::{PendingDdl, StoredChange},
        transaction::assembler::{Statement, short},
    },
};

/// Stands for the time zone in the session of a statement that is remembered, until it is known.
pub const OPEN_TIME_ZONE: &str = "";

/// The statements to be executed, and what is left of the source's definitions.
#[derive(Debug, Clone)]
pub struct Plan {
    /// In order; empty when everything is filtered out.
    pub steps: Vec<DdlStep>,
    pub pending: PendingDdl,
    /// What it leaves has to be stored before anything later.
    pub keeps: bool,
    /// The steps were remembered, with all that their sessions need.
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

    /// The time zone of the statement's session, for all that runs in it, now or later.
    pub fn set_time_zone(&mut self, zone: &str) {
        let set = format!("SET time_zone = '{zone}'");
        if !self.remembered {
            self.steps.iter_mut().for_each(|step| step.session.push(set.clone()));
        }
        for statement in self.pending.online.iter_mut().flatten().flat_map(|c| &mut c.statements) {
            for text in statement.session.iter_mut().filter(|s| *s == OPEN_TIME_ZONE) {
                text.clone_from(&set);
            }
        }
    }

    /// The time zone is not known without asking the source.
    pub fn needs_time_zone(&self) -> bool {
        let open =
            |c: &StoredChange| c.statements.iter().any(|s| s.session.iter().any(|t| t == OPEN_TIME_ZONE));
        (!self.steps.is_empty() && !self.remembered) || self.pending.online.iter().flatten().any(open)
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
