//! Adds the binlog location of a transaction to errors.
use super::{Transaction, text::short};
use crate::failure::Failure;

/// The location of a transaction in DM's format, from which scripts extract positions and statements.
#[derive(Debug, Clone)]
pub struct Location {
    location: String,
    /// What refuses a statement says of it by itself.
    said: [String; 2],
}

impl Location {
    pub fn of(transaction: &Transaction) -> Self {
        let end = format!("endLocation: [position: {}], ", transaction.end.text());
        let origin = transaction.ddl.as_ref().map(|ddl| format!("origin SQL: [{}]: ", short(&ddl.sql)));
        Self { location: transaction.location(), said: [end, origin.unwrap_or_default()] }
    }

    /// Puts the location in front of the message, once.
    pub fn locate(&self, mut failure: Failure) -> Failure {
        let mut message = failure.error.message.as_str();
        for said in &self.said {
            message = message.strip_prefix(said.as_str()).unwrap_or(message);
        }
        failure.error.message = format!("{}: {message}", self.location);
        failure
    }
}
