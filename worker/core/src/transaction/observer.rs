//! Assembles transactions for a reader that only observes them, such as the validator or a diff.
use std::sync::Arc;

use bytes::Bytes;
use dm_binlog::{BinlogPosition, Decoder, Event};
use dm_replication::StartAt;
use dm_worker_db::{failure::Failure, server::ServerInfo};

use super::{
    Transaction,
    assembler::Assembler,
    excluded::ExcludedTables,
    operators::is_caused_by_event,
    spool_space::{SPOOL_MEMORY_LIMIT_BYTES, SpoolSpace},
};
use crate::{context::Process, rules::Rules};

/// The meaning of one binlog event for an observer.
pub enum Observed {
    /// The event completes this transaction.
    Transaction(Box<Transaction>),
    /// The source has sent everything up to this position, or has omitted it as requested.
    Heartbeat(BinlogPosition),
    Other,
}

/// Turns raw binlog events into transactions. An event that the sync unit could not apply is not an error here, but
/// the deferred failure of its transaction.
pub struct TransactionObserver {
    decoder: Decoder,
    assembler: Assembler,
}

impl TransactionObserver {
    /// Creates an observer for a stream that starts `at`. It has its own spool quota, so that it cannot exhaust the
    /// sync unit's.
    pub fn new(process: &Process, identity: &ServerInfo, rules: Rules, at: &StartAt) -> Self {
        let directory = process.settings.data_dir.clone();
        let limit = process.settings.spool_limit_bytes;
        let space =
            SpoolSpace::new(directory, limit, SPOOL_MEMORY_LIMIT_BYTES, Arc::default(), Arc::default());

        let begin = match at {
            StartAt::Position(position) => position.clone(),
            StartAt::Gtid(_) => BinlogPosition::first_event(""),
        };
        let mut assembler = Assembler::new(begin, Arc::new(space));
        assembler.set_source(identity);
        assembler.set_excluded_tables(ExcludedTables::new(rules));
        Self { decoder: Decoder::new(identity.flavor), assembler }
    }

    /// Makes a transaction with a deferred failure keep the row events that could be read.
    pub fn keep_rows_of_unreadable_transactions(&mut self) {
        self.assembler.keeps_skipped_rows = true;
    }

    /// Returns the incomplete transaction, if any. Its spool is not sealed.
    pub fn into_open_transaction(self) -> Option<Transaction> {
        self.assembler.open
    }

    /// Returns the position after the last event.
    pub fn position(&self) -> &BinlogPosition {
        self.assembler.position()
    }

    /// Returns whether the last event was part of an incomplete transaction.
    pub fn in_transaction(&self) -> bool {
        self.assembler.in_transaction()
    }

    /// Consumes the next event of the stream, or a part of it.
    pub fn push_event(&mut self, raw: &Bytes) -> Result<Observed, Failure> {
        let Some((header, event)) = self.assembler.decode(&mut self.decoder, raw)? else {
            return Ok(Observed::Other);
        };
        if let Event::Heartbeat(file) = &event {
            return Ok(Observed::Heartbeat(BinlogPosition::new(
                String::from_utf8_lossy(file),
                header.log_pos.into(),
            )));
        }

        let finished = match self.assembler.push_event(&mut self.decoder, &header, &event, raw) {
            Err(failure) if is_caused_by_event(&failure) => {
                self.assembler.defer_failure(failure, &header, &event)?
            }
            step => step?,
        };
        Ok(finished.map_or(Observed::Other, |transaction| Observed::Transaction(Box::new(transaction))))
    }
}
