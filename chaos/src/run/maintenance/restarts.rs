//! Restarts servers with their own data, but with another port, binlog name or identity.
use anyhow::Result;
use dm_tests::{Database, Flavor, Proxy};
use rand::{RngExt as _, rngs::StdRng};

use super::Maintenance;
use crate::run::{binlogs::tasks_of, fault::Change};

impl Maintenance<'_> {
    /// Restarts one source after the other.
    pub(super) async fn restart_sources(&mut self, change: Change) -> Result<()> {
        for index in 0..self.system.sources.len() {
            let source = &self.system.sources[index];
            if !source.has_gtids && change != Change::BinlogName {
                // With another `server_id`, nothing tells MariaDB from a replica with other positions.
                if change == Change::Identity && source.database.flavor() == Flavor::MariaDb {
                    continue;
                }
                self.wait_for_applied_events(index).await?;
            }

            let source = &mut self.system.sources[index];
            let setting = restart(&mut source.database, &source.proxy, change, self.random).await?;
            self.timeline.record(format!("{} has restarted with {setting}", source.id));
        }
        Ok(())
    }

    /// Waits until each task's checkpoint has an event of a source. Without GTIDs, only that event proves that the restarted
    /// server has the same binlog.
    async fn wait_for_applied_events(&self, source: usize) -> Result<()> {
        let id = &self.system.sources[source].id;
        for task in tasks_of(source) {
            let query = format!(
                r#"SELECT 1 FROM dm_meta.{task}_checkpoint WHERE source_id = '{id}' AND position_proof LIKE '%"hash"%'"#
            );
            self.system.target.wait_for_row(&query).await?;
        }
        Ok(())
    }

    pub(super) async fn restart_target(&mut self, change: Change) -> Result<()> {
        let setting = restart(&mut self.system.target, &self.system.to_target, change, self.random).await?;
        self.timeline.record(format!("the target has restarted with {setting}"));
        Ok(())
    }
}

/// Returns a description of the new setting.
async fn restart(
    server: &mut Database,
    proxy: &Proxy,
    change: Change,
    random: &mut StdRng,
) -> Result<String> {
    match change {
        Change::Port => {
            server.restart_on_another_port().await?;
            proxy.redirect(server.port());
            Ok(format!("port {}", server.port()))
        }
        Change::BinlogName => {
            // The name sorts before or after the previous one. It is a new name, because MariaDB would otherwise repeat
            // GTIDs, after which no replica could follow it.
            let name = format!("{}{:08x}-bin", random.random_range('a'..='z'), random.random::<u32>());
            server.restart_with_binlog_name(&name).await?;
            Ok(format!("log-bin={name}"))
        }
        Change::Identity => {
            server.restart_with_another_identity().await?;
            Ok("another identity".to_owned())
        }
    }
}
