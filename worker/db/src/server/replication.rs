//! A server's part in native replication: its role, the servers that it replicates from, and its cluster.

use dm_dial::{Product, Query as _};
use dm_schema::TableName;
use mysql_async::{Conn, Result, Row};

use super::{Capability, ServerInfo};
use crate::connection::none_if_denied;

/// Reads the status variables about replication and clusters, which need no privilege.
const STATUS_SQL: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Slaves_running', 'wsrep_cluster_size', \
    'wsrep_cluster_status', 'wsrep_cluster_state_uuid', 'group_replication_primary_member')";
/// Replaces the status variable `group_replication_primary_member`, which MySQL 8.3 has removed.
const GROUP_PRIMARY_SQL: &str = "SELECT 'group_replication_primary_member', IFNULL(MAX(MEMBER_ID), '') \
    FROM performance_schema.replication_group_members WHERE MEMBER_ROLE = 'PRIMARY'";
const FILTERS: [&str; 7] =
    ["Do_DB", "Ignore_DB", "Do_Table", "Ignore_Table", "Wild_Do_Table", "Wild_Ignore_Table", "Rewrite_DB"];

/// Whether applications write to a server, or to another server that it follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A writable server that follows no other, or a writable member of a cluster.
    Primary,
    /// A read-only server that follows no other. A demoted primary and a deliberately closed one look the same.
    ReadOnly,
    Replica,
    /// Replication is configured, but one of its threads is stopped.
    StoppedReplica,
    /// A member of a cluster that must not be written: a group's secondary, or a Galera node without a quorum.
    Secondary,
}

impl Role {
    /// Returns whether the server is meant to get its changes from another server.
    pub fn is_follower(self) -> bool {
        !matches!(self, Self::Primary | Self::ReadOnly)
    }
}

/// A kind of cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cluster {
    Galera,
    SinglePrimaryGroup,
    MultiPrimaryGroup,
}

/// A server from which this server replicates: one row of `SHOW REPLICA STATUS`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Upstream {
    pub host: String,
    pub port: String,
    pub server_id: String,
    pub server_uuid: String,
    pub is_receiving: bool,
    pub is_applying: bool,
    pub has_filters: bool,
    pub lag_seconds: u64,
    /// The intended lag of a delayed replica.
    pub delay_seconds: u64,
}

impl Upstream {
    fn from_row(row: &Row) -> Self {
        let field = |name: &str| {
            let names = [name.to_owned(), name.replace("Master", "Source").replace("Slave", "Replica")];
            names.iter().find_map(|name| row.get_opt::<String, &str>(name)?.ok()).unwrap_or_default()
        };
        Self {
            host: field("Master_Host"),
            port: field("Master_Port"),
            server_id: field("Master_Server_Id"),
            server_uuid: field("Master_UUID"),
            is_receiving: field("Slave_IO_Running") == "Yes",
            is_applying: field("Slave_SQL_Running") == "Yes",
            has_filters: FILTERS.iter().any(|filter| !field(&format!("Replicate_{filter}")).is_empty()),
            delay_seconds: field("SQL_Delay").parse().unwrap_or(0),
            lag_seconds: field("Seconds_Behind_Master").parse().unwrap_or(0),
        }
    }
}

impl ServerInfo {
    /// Reads what the account may see of the server's replication.
    pub(super) async fn read_replication(&mut self, conn: &mut Conn) -> Result<()> {
        let has_group = !self.variable("group_replication_group_name").is_empty();
        if self.is_mariadb() || has_group || self.is_on("wsrep_on") {
            self.add_variables(conn.query(STATUS_SQL).await?);
        }

        let members = TableName::new("performance_schema", "replication_group_members");
        if has_group && self.is_mysql_since([8, 3]) && self.grants.has_on_table(&members, &["SELECT"]) {
            self.add_variables(none_if_denied(conn.query(GROUP_PRIMARY_SQL).await)?.unwrap_or_default());
        }

        let sql = match self.product {
            Product::TiDb => return Ok(()),
            Product::MariaDb => "SHOW ALL SLAVES STATUS",
            Product::MySql if self.version_at_least([8, 0, 22]) => "SHOW REPLICA STATUS",
            Product::MySql => "SHOW SLAVE STATUS",
        };
        // A task polls this, and a denied statement would fill the server's audit log, so the privilege is checked
        // first.
        if self.can(Capability::ReadReplicaStatus) {
            let rows: Option<Vec<Row>> = none_if_denied(conn.query(sql).await)?;
            self.upstreams = rows.map(|rows| rows.iter().map(Upstream::from_row).collect());
        }
        Ok(())
    }

    /// Returns the role as far as the account can see it; see [`Self::may_hide_upstream`].
    pub fn role(&self) -> Role {
        let upstreams = self.upstreams.as_deref().unwrap_or_default();
        if self.is_secondary() {
            Role::Secondary
        } else if upstreams.iter().any(|upstream| !(upstream.is_receiving && upstream.is_applying)) {
            Role::StoppedReplica
        } else if self.is_applying() {
            Role::Replica
        } else if self.is_read_only() {
            Role::ReadOnly
        } else {
            Role::Primary
        }
    }

    /// Describes the role, as the rest of a sentence that begins with "the server is".
    pub fn describe_role(&self) -> String {
        let addresses =
            self.upstreams.iter().flatten().map(|from| format!(" of {}:{}", from.host, from.port));
        let origin = Vec::from_iter(addresses).join(" and");
        match self.role() {
            Role::Primary => "a primary".to_owned(),
            Role::ReadOnly => "read-only, like a demoted primary".to_owned(),
            Role::Replica => format!("a replica{origin}"),
            Role::StoppedReplica => format!("a stopped replica{origin}"),
            Role::Secondary if self.has_read_only_storage() => {
                "a reader instance with `innodb_read_only`".to_owned()
            }
            Role::Secondary => "not a primary of its cluster".to_owned(),
        }
    }

    /// Returns whether the server shows signs of being a replica, which the account may not check.
    pub fn may_hide_upstream(&self) -> bool {
        if self.upstreams.is_some() {
            return false;
        }
        match self.product {
            Product::MariaDb => !self.variable("gtid_slave_pos").is_empty(),
            Product::MySql => self.is_read_only(),
            Product::TiDb => false,
        }
    }

    /// Returns whether `read_only` or `innodb_read_only` is in effect. TiDB shows both variables, but ignores them.
    pub fn is_read_only(&self) -> bool {
        (self.is_on("read_only") && !self.is_tidb()) || self.has_read_only_storage()
    }

    /// Returns whether no account can write, and no statement can change that. Aurora's readers are such servers.
    pub fn has_read_only_storage(&self) -> bool {
        self.is_on("innodb_read_only") && !self.is_tidb()
    }

    /// Returns whether a replication channel is applying changes.
    pub fn is_applying(&self) -> bool {
        self.number("slaves_running") > 0 || self.upstreams.iter().flatten().any(|from| from.is_applying)
    }

    /// Returns whether this server applies all changes of `other` as a replica.
    pub fn is_replica_of(&self, other: &Self) -> bool {
        self.upstreams.iter().flatten().any(|upstream| {
            upstream.is_applying
                && !upstream.has_filters
                && upstream.server_uuid == other.variable("server_uuid")
                && upstream.server_id == other.variable("server_id")
                && upstream.port == other.variable("port")
        })
    }

    /// Returns how far this server is behind the servers that it replicates from.
    pub fn replica_lag_seconds(&self) -> u64 {
        self.upstreams.iter().flatten().map(|upstream| upstream.lag_seconds).max().unwrap_or(0)
    }

    /// Returns the kind of cluster to which the server belongs.
    pub fn cluster(&self) -> Option<Cluster> {
        let has_left_group = self.group_primary() == Some("") && !self.is_read_only();
        if self.number("wsrep_cluster_size") > 0 {
            Some(Cluster::Galera)
        } else if self.variable("group_replication_group_name").is_empty() {
            None
        } else if self.is_on("group_replication_single_primary_mode") {
            if has_left_group { None } else { Some(Cluster::SinglePrimaryGroup) }
        } else {
            Some(Cluster::MultiPrimaryGroup)
        }
    }

    /// Returns whether other members of the server's cluster accept writes too.
    pub fn has_writable_peers(&self) -> bool {
        self.number("wsrep_cluster_size") > 1 || self.cluster() == Some(Cluster::MultiPrimaryGroup)
    }

    /// Returns whether a GTID names the same transaction on this server as on its peers.
    pub fn has_portable_gtids(&self) -> bool {
        !(self.is_mariadb() && self.cluster() == Some(Cluster::Galera)) || self.is_on("wsrep_gtid_mode")
    }

    /// Returns whether the server is a node of Percona XtraDB Cluster that rejects GET_LOCK, LOCK TABLES and
    /// `FLUSH TABLES ... WITH READ LOCK`. It still permits the global read lock.
    pub fn forbids_explicit_locks(&self) -> bool {
        self.variable("pxc_strict_mode") == "ENFORCING"
    }

    /// Returns the statement that ends [`Self::forbids_explicit_locks`], and keeps the mode's other restrictions.
    pub fn permit_explicit_locks_sql(&self) -> String {
        self.setting_statement("pxc_strict_mode", "MASTER")
    }

    fn group_primary(&self) -> Option<&str> {
        self.variables.get("group_replication_primary_member").map(String::as_str)
    }

    fn is_secondary(&self) -> bool {
        if self.has_read_only_storage() {
            return true;
        }
        match (self.cluster(), self.group_primary()) {
            (None, _) => false,
            (Some(Cluster::Galera), _) => self.variable("wsrep_cluster_status") != "Primary",
            (Some(Cluster::SinglePrimaryGroup), Some(primary)) => primary != self.variable("server_uuid"),
            (Some(_), _) => self.is_read_only(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_follows_from_the_settings_and_the_status() {
        let group = "server_uuid=a group_replication_group_name=g group_replication_single_primary_mode=ON";
        for (settings, role) in [
            ("read_only=OFF", Role::Primary),
            ("read_only=ON", Role::ReadOnly),
            ("read_only=OFF innodb_read_only=ON", Role::Secondary),
            ("read_only=ON tidb_txn_mode=pessimistic", Role::Primary),
            ("Slaves_running=1", Role::Replica),
            ("wsrep_cluster_size=2 wsrep_cluster_status=Primary", Role::Primary),
            ("wsrep_cluster_size=1 wsrep_cluster_status=non-Primary", Role::Secondary),
            (&format!("{group} group_replication_primary_member=a"), Role::Primary),
            (&format!("{group} group_replication_primary_member=b"), Role::Secondary),
            (&format!("{group} group_replication_primary_member="), Role::Primary),
            (&format!("{group} read_only=ON"), Role::Secondary),
        ] {
            assert_eq!(ServerInfo::example(settings, &[]).role(), role, "{settings}");
        }
    }

    #[test]
    fn a_replica_that_receives_nothing_is_stopped() {
        let mut server = ServerInfo::example("version=10.11.6-MariaDB gtid_slave_pos=0-1-5", &[]);
        assert!(server.may_hide_upstream());
        server.upstreams = Some(vec![Upstream { is_applying: true, ..Upstream::default() }]);
        assert_eq!((server.role(), server.may_hide_upstream()), (Role::StoppedReplica, false));
    }
}
