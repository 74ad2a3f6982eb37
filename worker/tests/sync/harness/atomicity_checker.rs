//! Polls the target and verifies that only complete transactions are visible.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail};
use mysql_async::{Conn, Opts, prelude::Queryable};

const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// Finds a transaction whose rows in `la` do not match its row in `lb`, which holds their count.
const PARTIAL_TRANSACTION: &str = "SELECT la.serial FROM (SELECT serial, COUNT(*) rows_seen FROM d.la GROUP BY serial) la \
     LEFT JOIN d.lb ON lb.serial = la.serial WHERE lb.serial IS NULL OR lb.n <> rows_seen \
     UNION ALL SELECT lb.serial FROM d.lb LEFT JOIN d.la ON la.serial = lb.serial AND la.i = 0 WHERE la.serial IS NULL LIMIT 1";

/// A background reader that fails if it sees a partial transaction on the target.
pub(crate) struct AtomicityChecker {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<Result<u64>>,
}

impl AtomicityChecker {
    pub(crate) fn start(target: Opts) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopping = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let (mut conn, mut different, mut last) = (None, 0, None);
            while !stopping.load(Ordering::Relaxed) {
                match poll_target(&mut conn, &target).await {
                    Ok((Some(serial), _)) => bail!("source transaction {serial} is partially visible"),
                    Ok((None, count)) => {
                        different += u64::from(last.replace(count) != Some(count));
                    }
                    // The test has restarted the server or killed the session.
                    Err(_) => conn = None,
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(different)
        });
        Self { stop, task }
    }

    /// Stops the checker and returns the number of different states that it saw.
    pub(crate) async fn finish(self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        tokio::time::timeout(Duration::from_secs(60), self.task).await.context("the reader hangs")??
    }
}

/// Returns a partially visible transaction, if any, and the number of visible transactions.
async fn poll_target(
    conn: &mut Option<Conn>,
    target: &Opts,
) -> Result<(Option<u32>, u64), mysql_async::Error> {
    let conn = match conn {
        Some(conn) => conn,
        None => conn.insert(Conn::new(target.clone()).await?),
    };
    conn.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
    let half: Option<u32> = conn.query_first(PARTIAL_TRANSACTION).await?;
    let count: Option<u64> = conn.query_first("SELECT COUNT(*) FROM d.lb").await?;
    conn.query_drop("COMMIT").await?;
    Ok((half, count.unwrap_or(0)))
}
