//! Restarts after which a server has the same data but looks different, and the list of its binlog files.

use anyhow::{Context as _, Result};
use mysql_async::{Row, prelude::Queryable as _};

use super::{Database, Flavor, STATEMENT_TIMEOUT, template::remove_server_uuid};
use crate::{free_port, within};

impl Database {
    /// Restarts the server on another port. MariaDB derives its `server_uid` from the port.
    pub async fn restart_on_another_port(&mut self) -> Result<()> {
        self.stop().await?;
        self.port = free_port();
        self.restart().await
    }

    /// Restarts MySQL with another `server_uuid`. MariaDB has none, and gets another `server_id`.
    pub async fn restart_with_another_identity(&mut self) -> Result<()> {
        self.stop().await?;
        match self.flavor() {
            Flavor::MySql => remove_server_uuid(&self.dir().join("data"))?,
            Flavor::MariaDb => self.server_id += 1,
        }
        self.restart().await
    }

    /// Restarts the server with another base name for new binlog files. The index file keeps the earlier files.
    pub async fn restart_with_binlog_name(&mut self, name: &str) -> Result<()> {
        self.restart_with(&format!("log-bin={name}\nlog-bin-index=binlog.index")).await
    }

    /// Returns the names of the binlog files, the oldest first.
    pub async fn binlog_files(&self) -> Result<Vec<String>> {
        let mut conn = self.conn().await?;
        let rows: Vec<Row> =
            within(STATEMENT_TIMEOUT, "SHOW BINARY LOGS", conn.query("SHOW BINARY LOGS")).await?;
        conn.disconnect().await?;
        rows.iter().map(|row| row.get(0).context("SHOW BINARY LOGS has returned no name")).collect()
    }
}
