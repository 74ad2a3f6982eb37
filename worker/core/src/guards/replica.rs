//! A source that applies replicated changes without writing them to its own binlog.
use dm_binlog::Flavor;
use dm_proto::error::Scope;
use dm_worker_db::{
    connection::BatchQuery,
    failure::{Failure, from_mysql},
    source::SourceIdentity,
};
use mysql_async::Row;

const VARIABLES_SQL: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN \
     ('log_slave_updates', 'log_replica_updates', 'gtid_slave_pos')";
/// SHOW SLAVE STATUS needs SLAVE MONITOR on MariaDB, whereas these counters need no privilege.
const MARIADB_STATUS_SQL: &str =
    "SHOW GLOBAL STATUS WHERE Variable_name IN ('Slaves_running', 'wsrep_cluster_size')";

/// Whether changes can reach the source's tables without reaching its binlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaState {
    /// `log_slave_updates` is ON. It cannot change while the server runs.
    LogsUpdates,
    NotReplica,
    /// Replication is configured, or has run, but applies nothing now.
    Stopped,
    Applying,
    /// A Galera node with peers.
    ClusterNode,
}

impl ReplicaState {
    /// Queries whether the source applies replicated changes without logging them.
    pub async fn read(source: &mut impl BatchQuery, identity: &SourceIdentity) -> Result<Self, Failure> {
        let failed = |e| from_mysql(&e, Scope::Upstream, "cannot read the replication status of the source");
        let variables: Vec<(String, String)> =
            source.query_rows(VARIABLES_SQL.to_owned()).await.map_err(failed)?;
        if !variables.iter().any(|(name, value)| name.starts_with("log_") && value == "OFF") {
            return Ok(Self::LogsUpdates);
        }
        if identity.flavor == Flavor::MariaDb {
            let status: Vec<(String, u64)> =
                source.query_rows(MARIADB_STATUS_SQL.to_owned()).await.map_err(failed)?;
            let exceeds = |counter: &str, limit| status.iter().any(|(name, n)| name == counter && *n > limit);
            return Ok(if exceeds("Slaves_running", 0) {
                Self::Applying
            } else if exceeds("wsrep_cluster_size", 1) {
                Self::ClusterNode
            } else if variables.iter().any(|(name, value)| name == "gtid_slave_pos" && !value.is_empty()) {
                Self::Stopped
            } else {
                Self::NotReplica
            });
        }
        // MySQL 8.0.26 added the new variable name, and 8.4 removed the old statement.
        let (sql, column) = match variables.iter().any(|(name, _)| name == "log_replica_updates") {
            true => ("SHOW REPLICA STATUS", "Replica_SQL_Running"),
            false => ("SHOW SLAVE STATUS", "Slave_SQL_Running"),
        };
        let channels: Vec<Row> = source.query_rows(sql.to_owned()).await.map_err(failed)?;
        let applies =
            |channel: &Row| matches!(channel.get_opt::<String, _>(column), Some(Ok(v)) if v == "Yes");
        Ok(match channels.as_slice() {
            [] => Self::NotReplica,
            channels if channels.iter().any(applies) => Self::Applying,
            _ => Self::Stopped,
        })
    }

    /// Returns the reason why changes are bypassing the source's binlog, as a list for a hazard's message.
    /// The list is empty unless the source is a running replica or a Galera node.
    pub fn offenders(self) -> Vec<String> {
        match self {
            Self::Applying => vec!["the source is a running replica".to_owned()],
            Self::ClusterNode => vec!["the source is a node of a Galera cluster".to_owned()],
            Self::LogsUpdates | Self::NotReplica | Self::Stopped => Vec::new(),
        }
    }
}
