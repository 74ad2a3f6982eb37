//! Restarts servers with their own data, but with another port, binlog name or identity.
use anyhow::Result;
use dm_tests::{Database, Proxy};
use rand::{RngExt as _, rngs::StdRng};

use super::Maintenance;

/// The setting that a restart changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The address of the workers leads to the new port, as the mapped port of a container does.
    Port,
    BinlogName,
    /// The `server_uuid` of MySQL, or the `server_id` of MariaDB.
    Identity,
}

impl Maintenance<'_> {
    /// Restarts one source after the other.
    pub(super) async fn restart_sources(&mut self, change: Change) -> Result<()> {
        for source in &mut self.system.sources {
            // Without GTIDs, nothing tells such a server from a replica with other positions, so the task has to stop.
            if change == Change::Identity && !source.has_gtids {
                continue;
            }
            let setting = restart(&mut source.database, &source.proxy, change, self.random).await?;
            self.timeline.record(format!("{} has restarted with {setting}", source.id));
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
