//! Galera clusters and replication groups with two members.

use anyhow::Result;

use super::{Database, DatabaseOptions, Server, template};
use crate::{Scratch, free_port};

impl Database {
    /// Starts an empty Galera cluster of the system's MariaDB.
    pub async fn start_galera(options: DatabaseOptions) -> Result<[Self; 2]> {
        let start_node = async |port: u16, peer: u16| {
            let provider_options = format!(
                "gmcast.listen_addr=tcp://127.0.0.1:{port};ist.recv_addr=127.0.0.1:{};ist.recv_bind=127.0.0.1;\
                 gcache.size=32M;evs.suspect_timeout=PT1M;evs.inactive_timeout=PT2M;evs.install_timeout=PT1M",
                free_port()
            );
            let options = DatabaseOptions { gtid: false, ..options.clone() }
                .line("log-slave-updates\ninnodb-autoinc-lock-mode=2\nwsrep-on=ON")
                .line("wsrep-provider=/usr/lib/galera/libgalera_smm.so")
                .line("wsrep-sst-method=skip")
                .line(format!(
                    "wsrep-node-address=127.0.0.1:{port}\nwsrep-cluster-address=gcomm://127.0.0.1:{peer}"
                ))
                .line(format!("wsrep-provider-options='{provider_options}'"));
            let server = Server::MariaDb;
            let scratch = Scratch::new_in(&template::instances_dir(server, options.flush)?, "galera")?;
            template::copy_to(server, &scratch.path().join("data"))?;
            std::fs::write(scratch.path().join("data/gvwstate.dat"), saved_view(port, peer))?;
            Self::start_in(server, options, scratch).await
        };
        let ports = [free_port(), free_port()];
        let nodes: [Self; 2] =
            tokio::try_join!(start_node(ports[0], ports[1]), start_node(ports[1], ports[0]))?.into();
        for node in &nodes {
            node.wait_for_row(
                "SHOW STATUS WHERE Variable_name = 'wsrep_local_state_comment' AND Value = 'Synced'",
            )
            .await?;
        }
        Ok(nodes)
    }

    /// Starts an empty replication group of MySQL 8.0 or later. The first member is the primary.
    pub async fn start_group(server: Server, options: DatabaseOptions) -> Result<[Self; 2]> {
        let options = options.line("report-host=127.0.0.1\nperformance-schema=ON");
        let options =
            options.line("plugin-load-add=group_replication.so\ngroup-replication-start-on-boot=OFF");
        let members: [Self; 2] =
            tokio::try_join!(Self::start(server, options.clone()), Self::start(server, options))?.into();
        let seed = members[0].port();
        for member in &members {
            let settings = format!(
                "SET GLOBAL group_replication_group_name = '00000000-0000-0000-0000-{seed:012}', \
                 group_replication_communication_stack = 'MYSQL', group_replication_recovery_get_public_key = ON, \
                 group_replication_local_address = '127.0.0.1:{}', group_replication_group_seeds = '127.0.0.1:{seed}', \
                 group_replication_member_expel_timeout = 120, group_replication_bootstrap_group = {}",
                member.port(),
                u8::from(member.port() == seed)
            );
            let start = format!("START GROUP_REPLICATION USER = 'root', PASSWORD = '{}'", member.password());
            member.run(&[server.reset_binlog(), &settings, &start]).await?;
            let is_online = "SELECT 1 FROM performance_schema.replication_group_members \
                             WHERE MEMBER_ID = @@server_uuid AND MEMBER_STATE = 'ONLINE'";
            member.wait_for_row(is_online).await?;
        }
        Ok(members)
    }
}

/// Returns the file from which a Galera node recovers its cluster. Nodes that form the cluster together need no state
/// transfer, whose scripts do not work as root.
fn saved_view(port: u16, peer: u16) -> String {
    let [own, first, second] =
        [port, port.min(peer), port.max(peer)].map(|port| format!("{port:08}-0000-1000-8000-000000000000"));
    format!(
        "my_uuid: {own}\n#vwbeg\nview_id: 3 {first} 2\nbootstrap: 0\nmember: {first} 0\nmember: {second} 0\n#vwend\n"
    )
}
