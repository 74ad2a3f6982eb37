//! Reads the transaction of a stop point from the binlog again.
use std::time::Duration;

use dm_binlog::BinlogPosition;
use dm_proto::{error::Code, worker::StopPoint};
use dm_replication::StartAt;
use dm_target::{ExecutedSet, ResumePoint};
use dm_worker_core::{
    context::SubtaskContext,
    rules::Rules,
    stream::BinlogFeed,
    transaction::{Observed, Transaction, TransactionObserver, XaStep, Xid},
};
use dm_worker_db::{failure::Failure, source::binlog_failure};
use tokio::time::{Instant, timeout_at};
use tracing::debug;

/// Limits how long reading delays the error report.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the transaction at `stop`. For an XA COMMIT, it has the prepared rows. It has a deferred failure if some
/// of its events could not be read.
pub(super) async fn read_transaction(
    context: &SubtaskContext,
    stop: &StopPoint,
    executed: &ExecutedSet,
) -> Result<Transaction, Failure> {
    let position = BinlogPosition::new(&stop.file, stop.pos);
    let direct = StartAt::at_or_before(position.clone());
    let unapplied = match executed.resume_point() {
        ResumePoint::Gtid(set) => StartAt::Gtid(set),
        ResumePoint::Position(at) => at.map_or_else(|| direct.clone(), StartAt::at_or_before),
    };

    let search = Search { context, position, gtid: &stop.gtid, deadline: Instant::now() + READ_TIMEOUT };
    let transaction = match search.read_from(direct, None).await {
        Ok(transaction) => transaction,
        // With GTIDs, the position may be that of another server, or too low by a multiple of 4 GiB. So the search is
        // repeated from the first unapplied transaction.
        Err(error) if matches!(unapplied, StartAt::Gtid(_)) => {
            debug!(%error, "cannot read the failed transaction at its position; searching for its GTID");
            search.read_from(unapplied.clone(), None).await?
        }
        Err(error) => return Err(error),
    };

    match &transaction.xa {
        Some(XaStep::Commit(xid)) => search.read_from(unapplied, Some(xid)).await,
        _ => Ok(transaction),
    }
}

struct Search<'a> {
    context: &'a SubtaskContext,
    position: BinlogPosition,
    gtid: &'a str,
    deadline: Instant,
}

impl Search<'_> {
    fn is_wanted(&self, transaction: &Transaction) -> bool {
        match &transaction.gtid {
            Some(gtid) if !self.gtid.is_empty() => gtid.to_string() == self.gtid,
            _ => *transaction.position() == self.position || transaction.start == self.position,
        }
    }

    async fn read_from(&self, at: StartAt, prepared: Option<&Xid>) -> Result<Transaction, Failure> {
        let SubtaskContext { process, identity, subtask, .. } = self.context;
        let mut observer = TransactionObserver::new(process, identity, Rules::new(subtask)?, &at);
        observer.keep_rows_of_unreadable_transactions();
        let failure = match timeout_at(self.deadline, Box::pin(self.scan(&mut observer, at, prepared))).await
        {
            Ok(Ok(transaction)) => return Ok(transaction),
            Ok(Err(failure)) => failure,
            Err(_) => self.unreadable("reading it has timed out"),
        };

        // The events that were read before the failure still describe a part of the transaction.
        let Some(mut partial) = observer.into_open_transaction().filter(|open| self.is_wanted(open)) else {
            return Err(failure);
        };
        partial.events.seal()?;
        partial.deferred_failure = Some(Box::new(failure));
        Ok(partial)
    }

    /// Reads up to the wanted transaction, and moves the rows of the XA transaction `prepared` into it.
    async fn scan(
        &self,
        observer: &mut TransactionObserver,
        at: StartAt,
        prepared: Option<&Xid>,
    ) -> Result<Transaction, Failure> {
        let by_position = matches!(at, StartAt::Position(_));
        let mut feed = BinlogFeed::open(self.context, at).await.map_err(|error| binlog_failure(&error))?;

        let mut prepared_rows = None;
        let mut wanted = loop {
            tokio::task::consume_budget().await;
            let Observed::Transaction(transaction) = observer.push_event(&feed.next().await?)? else {
                continue;
            };
            if self.is_wanted(&transaction) {
                break transaction;
            } else if by_position && transaction.end > self.position {
                return Err(self.unreadable("no such transaction starts there"));
            } else if matches!(&transaction.xa, Some(XaStep::Prepare(xid)) if Some(xid) == prepared) {
                prepared_rows = Some(transaction.events);
            }
        };
        feed.close().await;

        if prepared.is_some() {
            wanted.events = prepared_rows.ok_or_else(|| self.unreadable("its XA PREPARE is unknown"))?;
        }
        Ok(*wanted)
    }

    fn unreadable(&self, reason: &str) -> Failure {
        Failure::new(
            Code::BinlogRead,
            format!("cannot read the transaction at {}: {reason}", self.position.text()),
        )
    }
}
