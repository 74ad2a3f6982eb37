//! Helpers that lock and count rows on the target.

use anyhow::{Result, bail, ensure};
use dm_tests::{wait_until, within};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{ChaosFixture, WAIT_TIMEOUT};

/// Locks on all rows of `accounts`, until released.
pub(crate) struct RowLock {
    conn: Conn,
}

impl RowLock {
    /// Releases the locks.
    pub(crate) async fn release(mut self) -> Result<()> {
        within(WAIT_TIMEOUT, "release the row locks", self.conn.query_drop("ROLLBACK")).await?;
        within(WAIT_TIMEOUT, "close the connection", self.conn.disconnect()).await
    }
}

impl ChaosFixture {
    /// Locks all rows of `accounts` on the target, and waits until a worker's request blocks on one of them.
    pub(crate) async fn lock_rows(&self) -> Result<RowLock> {
        let mut conn = self.deployment.target.conn().await?;
        for _ in 0..50 {
            conn.query_drop("BEGIN").await?;
            match conn.query_drop("SELECT COUNT(*) FROM work.accounts FOR UPDATE").await {
                Ok(()) => {
                    wait_until(WAIT_TIMEOUT, "a request to wait for a lock", async || {
                        Ok(self.count_lock_waits().await? > 0)
                    })
                    .await?;
                    return Ok(RowLock { conn });
                }
                // The lanes lock the same rows in a different order, so retry after a deadlock.
                Err(mysql_async::Error::Server(e)) if matches!(e.code, 1205 | 1213) => {}
                Err(e) => return Err(e.into()),
            }
        }
        bail!("50 deadlocks in a row")
    }

    /// Returns the number of statements that wait for a row lock on the target. `innodb_trx` is unsuitable,
    /// because it is not refreshed while it is polled more than ten times a second.
    pub(crate) async fn count_lock_waits(&self) -> Result<u64> {
        let sql = "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'";
        Ok(self.query_target::<(String, u64)>(sql).await?.unwrap_or_default().1)
    }

    /// Returns the number of rows in `work.proof` on the target.
    pub(crate) async fn count_marker_rows(&self) -> Result<u64> {
        Ok(self.query_target("SELECT COUNT(*) FROM work.proof").await?.unwrap_or_default())
    }

    /// Waits until `work.proof` has exactly `count` rows on the target.
    pub(crate) async fn wait_marker_rows(&self, count: u64) -> Result<()> {
        wait_until(WAIT_TIMEOUT, &format!("{count} rows in work.proof"), async || {
            let found = self.count_marker_rows().await?;
            ensure!(found == count, "{found} rows");
            Ok(true)
        })
        .await
    }

    /// Inserts `count` identical rows into the source's `work.proof`, which has no key, in one transaction.
    pub(crate) async fn insert_marker_rows(&self, count: usize) -> Result<()> {
        let rows = vec!["(1, 'proof')"; count].join(", ");
        self.deployment.source.run(&[&format!("INSERT INTO work.proof VALUES {rows}")]).await
    }
}
