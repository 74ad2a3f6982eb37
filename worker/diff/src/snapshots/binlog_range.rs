//! Reads the transactions of a source's binlog up to a known position.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_replication::{BinlogClient, StartAt};
use dm_worker_core::{
    context::Process,
    rules::Rules,
    transaction::{
        Transaction,
        observer::{Observed, TransactionObserver},
    },
};
use dm_worker_db::{
    failure::Failure,
    source::{connect_binlog, next_event, read_binlog_status},
};

use crate::servers::Source;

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
        source: &Source,
        at: StartAt,
        end: BinlogPosition,
    ) -> Result<Self, Failure> {
        let identity = source.server.identity().await?;
        let observer = TransactionObserver::new(process, &identity, Rules::new(&source.subtask)?, &at);
        Ok(Self { client: Box::pin(connect_binlog(&source.config, &identity, at)).await?, observer, end })
    }

    /// Returns the next transaction, or `None` at the end of the range.
    pub async fn next_transaction(&mut self) -> Result<Option<Box<Transaction>>, Failure> {
        let (mut last_heartbeat, mut idle_heartbeats) = (BinlogPosition::default(), 0);
        while self.observer.in_transaction() || self.observer.position().max(&last_heartbeat) < &self.end {
            match self.observer.push_event(&next_event(&mut self.client).await?)? {
                Observed::Transaction(transaction) => return Ok(Some(transaction)),
                Observed::Heartbeat(position) if position == last_heartbeat => idle_heartbeats += 1,
                Observed::Heartbeat(position) => (last_heartbeat, idle_heartbeats) = (position, 0),
                Observed::Other => {}
            }
            if idle_heartbeats > MAX_IDLE_HEARTBEATS {
                let message = format!("the source does not send its binlog up to {}", self.end.text());
                return Err(Failure::new(Code::DiffFailed, message));
            }
        }
        Ok(None)
    }
}

/// Returns the current end of a source's binlog.
pub async fn binlog_end(source: &Source) -> Result<BinlogPosition, Failure> {
    let message = "cannot read the current binlog position of the source";
    let mut session = source.server.session().await?;
    let status = source.server.timeout().run(message, read_binlog_status(session.begin_use()?)).await?;
    session.end_use();
    Ok(status.ok_or_else(|| Failure::new(Code::MasterStatusEmpty, message))?.location.position)
}
