//! Reads the transactions of a source's binlog up to a known position.
use dm_binlog::BinlogPosition;
use dm_proto::{config::SourceConfig, error::Code};
use dm_replication::{BinlogClient, StartAt};
use dm_worker_db::{
    failure::Failure,
    server::ServerInfo,
    source::{connect_binlog, next_event_part},
};

use super::{
    Transaction,
    observer::{Observed, TransactionObserver},
};
use crate::{
    context::{Process, SubtaskContext},
    rules::Rules,
};

/// The number of consecutive heartbeats without progress after which the end is considered unreachable.
const MAX_IDLE_HEARTBEATS: u32 = 30;

/// An open binlog stream with an end.
pub struct BinlogRange {
    client: BinlogClient,
    observer: TransactionObserver,
    end: BinlogPosition,
}

impl BinlogRange {
    pub async fn open(
        process: &Process,
        source: &SourceConfig,
        identity: &ServerInfo,
        rules: Rules,
        at: StartAt,
        end: BinlogPosition,
    ) -> Result<Self, Failure> {
        let observer = TransactionObserver::new(process, identity, rules, &at);
        Ok(Self { client: Box::pin(connect_binlog(source, identity, at)).await?, observer, end })
    }

    /// Opens a range of the subtask's own source.
    pub async fn of_subtask(
        context: &SubtaskContext,
        at: StartAt,
        end: BinlogPosition,
    ) -> Result<Self, Failure> {
        Self::open(
            &context.process,
            &context.source,
            &context.identity,
            Rules::new(&context.subtask)?,
            at,
            end,
        )
        .await
    }

    /// Returns the position up to which the binlog has been read.
    pub fn position(&self) -> &BinlogPosition {
        self.observer.position()
    }

    /// Returns the next transaction, or `None` at the end of the range.
    pub async fn next_transaction(&mut self) -> Result<Option<Box<Transaction>>, Failure> {
        let mut last_heartbeat = BinlogPosition::default();
        let mut idle_heartbeats = 0;

        while self.observer.in_transaction() || self.observer.position().max(&last_heartbeat) < &self.end {
            let event = next_event_part(&mut self.client).await?;
            match self.observer.push_event(&event)? {
                Observed::Transaction(transaction) => return Ok(Some(transaction)),
                Observed::Heartbeat(position) if position == last_heartbeat => idle_heartbeats += 1,
                Observed::Heartbeat(position) => {
                    last_heartbeat = position;
                    idle_heartbeats = 0;
                }
                Observed::Other => {}
            }

            if idle_heartbeats > MAX_IDLE_HEARTBEATS {
                let message = format!("the source does not send its binlog up to {}", self.end.text());
                return Err(Failure::new(Code::BinlogRead, message));
            }
        }
        Ok(None)
    }
}
