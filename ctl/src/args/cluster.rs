//! The flags of `cluster` and `snapshot`.

use std::path::PathBuf;

use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Show each master's role, term, lag, version and free disk space, and how many more masters can fail
    Status,
    /// Continue without the changes that the masters have lost; pauses the tasks that no worker is running
    AcceptHistory,
    /// Take a cluster out of service after a recovered cluster has replaced it
    Retire {
        /// ID of the replaced cluster, as `cluster status` shows it
        cluster_id: String,
        /// Return the cluster to service
        #[arg(long)]
        cancel: bool,
    },
}

#[derive(Subcommand, Debug)]
pub enum SnapshotCommand {
    /// Write the complete state to a file, which `dm-master recover --from FILE` inspects and restores
    Save {
        /// File to write; an earlier snapshot is replaced only by a complete one
        file: PathBuf,
        /// Save the state of the master at --master-addr instead of the leader's; works without a quorum
        #[arg(long)]
        local: bool,
    },
}
