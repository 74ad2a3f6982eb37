//! Replicas of a test server, and failovers between them. All of this needs GTIDs.

use anyhow::{Context as _, Result, ensure};
use mysql_async::prelude::Queryable as _;

use super::{Database, Flavor, Server};

const CATCH_UP_SECONDS: u32 = 120;

impl Database {
    /// Starts a read-only replica from a copy of this server's data.
    pub async fn start_replica(&mut self) -> Result<Self> {
        let copy = self.copy_datadir()?;
        let replica = self.start_copy(copy).await?;
        replica.run(&["SET GLOBAL read_only = ON"]).await?;
        replica.replicate_from(self).await?;
        Ok(replica)
    }

    /// Makes this server apply the transactions of `primary` that its own binlog lacks.
    pub async fn replicate_from(&self, primary: &Self) -> Result<()> {
        let address = format!(
            "MASTER_HOST = '127.0.0.1', MASTER_PORT = {}, MASTER_USER = 'root', MASTER_PASSWORD = '{}', \
             MASTER_CONNECT_RETRY = 1",
            primary.port(),
            primary.password()
        );
        let change = match (self.flavor(), self.server) {
            (Flavor::MariaDb, _) => format!(
                "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos; CHANGE MASTER TO {address}, MASTER_USE_GTID = slave_pos"
            ),
            (_, Server::MySql57) => format!("CHANGE MASTER TO {address}, MASTER_AUTO_POSITION = 1"),
            _ => format!(
                "CHANGE REPLICATION SOURCE TO {}, SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1",
                address.replace("MASTER_", "SOURCE_")
            ),
        };
        self.run(&[&change]).await?;
        self.run_on_replica("START REPLICA").await
    }

    /// Runs a statement such as `STOP REPLICA` in the spelling of this server's version.
    pub async fn run_on_replica(&self, statement: &str) -> Result<()> {
        let keyword = if self.server == Server::MySql57 { "SLAVE" } else { "REPLICA" };
        self.run(&[&statement.replace("REPLICA", keyword)]).await
    }

    /// Waits until this replica has applied everything that `primary` has committed so far.
    pub async fn catch_up_with(&self, primary: &Self) -> Result<()> {
        let (end, wait) = match self.flavor() {
            Flavor::MySql => ("SELECT @@GLOBAL.gtid_executed", "WAIT_FOR_EXECUTED_GTID_SET"),
            Flavor::MariaDb => ("SELECT @@GLOBAL.gtid_binlog_pos", "MASTER_GTID_WAIT"),
        };
        let end: String = primary.conn().await?.query_first(end).await?.context("no GTIDs")?;
        let wait = format!("SELECT {wait}('{end}', {CATCH_UP_SECONDS})");
        let outcome: Option<i64> = self.conn().await?.query_first(wait).await?;
        ensure!(outcome == Some(0), "the replica did not reach {end}:\n{}", self.log_tail());
        Ok(())
    }

    /// Makes this replica a writable primary, with the transactions that it has applied.
    pub async fn promote(&self) -> Result<()> {
        self.run_on_replica("STOP REPLICA").await?;
        self.run_on_replica("RESET REPLICA ALL").await?;
        self.run(&["SET GLOBAL read_only = OFF"]).await
    }

    /// Makes this primary read-only, and promotes `replica` once it has caught up. No connection is closed.
    pub async fn fail_over_to(&self, replica: &Self) -> Result<()> {
        self.run(&["SET GLOBAL read_only = ON"]).await?;
        replica.catch_up_with(self).await?;
        replica.promote().await
    }
}
