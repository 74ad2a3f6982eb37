//! Adds the binlog location of a transaction to errors.
use dm_worker_db::failure::Failure;

use super::Transaction;

/// The location of a transaction in DM's format, from which scripts extract positions and statements.
#[derive(Debug, Clone)]
pub struct TransactionLocation {
    location: String,
}

impl TransactionLocation {
    pub fn from_transaction(transaction: &Transaction) -> Self {
        Self { location: transaction.location() }
    }

    /// Puts the location in front of the message.
    pub fn locate(&self, mut failure: Failure) -> Failure {
        failure.error.message = format!("{}: {}", self.location, failure.error.message);
        failure
    }
}
