//! The flags of `cluster` and `snapshot`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum, builder::PossibleValuesParser};
use dm_proto::config::parse_duration;
use tokio::time::Instant;

#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    #[command(flatten)]
    Files(ClusterFilesCommand),
    #[command(flatten)]
    Removal(RemovalCommand),
    /// Show the roles that the members grant, the members' keys, and the revoked keys
    ListAccess,
    /// Show each master's role, term, lag, version and free disk space, and how many more masters can fail
    Status {
        /// First wait until all masters and workers are ready, and fail after this time (2m if omitted)
        #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "2m", value_parser = parse_deadline)]
        wait: Option<Instant>,
    },
    /// Make a master the leader; replication continues
    TransferLeader {
        /// Name of the master
        master: String,
    },
    /// Encrypt the stored configurations with the last key in the masters' `secret-key-path`
    RotateKey,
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

/// The commands that write local files, and need no running cluster.
#[derive(Subcommand, Debug)]
pub enum ClusterFilesCommand {
    /// Write the certificates, keys and configuration files for each host of a new cluster, and a profile for dmctl
    Init {
        /// Names or IP addresses by which the hosts reach each other; each runs a master and a worker
        #[arg(required = true, value_delimiter = ',')]
        hosts: Vec<String>,
        #[command(flatten)]
        names: CertificateNamesArgs,
        #[command(flatten)]
        files: ClusterFilesArgs,
    },
    /// Write the files for a further host, and add its master to the other files
    AddHost {
        /// Name or IP address of the host
        host: String,
        /// Run no master on this host
        #[arg(long)]
        worker_only: bool,
        /// Kind of certificate for --worker-only; if omitted, it is worker-only unless a master responds that is too old for it
        #[arg(long, value_name = "KIND", requires = "worker_only")]
        certificate: Option<HostCertificate>,
        #[command(flatten)]
        files: ClusterFilesArgs,
    },
    /// Write a certificate and a profile for a user or a tool, and add its role to the hosts' files
    AddUser {
        /// Name of the user, as the audit log shows it
        user: String,
        /// Role of the user
        #[arg(long, value_parser = PossibleValuesParser::new(["viewer", "operator", "admin"]))]
        role: String,
        #[command(flatten)]
        files: ClusterFilesArgs,
    },
    /// Renew the certificates of all hosts and users; their keys stay the same
    RenewCerts {
        #[command(flatten)]
        names: CertificateNamesArgs,
        #[command(flatten)]
        files: ClusterFilesArgs,
    },
    /// Change the certificate authority in three steps, without a restart; install the files after each step
    ChangeCa {
        /// Step to run
        step: CaStep,
        /// With `reissue`, also replace the keys of all hosts and users, because they may have leaked
        #[arg(long)]
        new_keys: bool,
        #[command(flatten)]
        files: ClusterFilesArgs,
    },
}

/// What the certificate of a host allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum HostCertificate {
    /// The work of the host's own worker, and nothing else
    WorkerOnly,
    /// Everything, like a master's
    Full,
}

/// The steps of `change-ca`, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CaStep {
    /// Create the new CA, and let all hosts and users trust both
    Trust,
    /// Issue all certificates from the new CA
    Reissue,
    /// Stop trusting the previous CA
    Finish,
}

/// The commands that take access away.
#[derive(Subcommand, Debug)]
pub enum RemovalCommand {
    /// Revoke a user's key on all members, and remove the user from the directory
    RemoveUser {
        /// Name of the user
        user: String,
        #[command(flatten)]
        directory: DirectoryArgs,
    },
    /// Remove a stopped host from the cluster and from the directory, and revoke its key
    RemoveHost {
        /// Name or IP address of the host
        host: String,
        #[command(flatten)]
        directory: DirectoryArgs,
    },
    /// Revoke the keys of the users and hosts that were removed while the cluster was down, or before it was restored
    FinishRemovals {
        #[command(flatten)]
        directory: DirectoryArgs,
    },
    /// Revoke the keys of certificates on all members, for ever; needs no directory
    Revoke {
        /// Certificate file (PEM), or a key's fingerprint as `cluster list-access` and `doctor` show it
        #[arg(required = true, value_name = "CERTIFICATE")]
        certificates: Vec<String>,
    },
}

#[derive(Args, Debug)]
pub struct DirectoryArgs {
    /// Directory with the cluster's files
    #[arg(long, value_name = "DIR", default_value = "cluster")]
    pub dir: PathBuf,
}

#[derive(Args, Debug)]
pub struct CertificateNamesArgs {
    /// Further name or IP address for the certificates of all hosts, such as a load balancer's; later commands keep it
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub tls_san: Vec<String>,
}

#[derive(Args, Debug)]
pub struct ClusterFilesArgs {
    /// Directory with the cluster's files
    #[arg(long, value_name = "DIR", default_value = "cluster")]
    pub dir: PathBuf,
    /// Number of days for which new certificates are valid, at most 3650
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub days: u32,
}

/// Converts a duration to a deadline, which the connection and the command then share.
fn parse_deadline(text: &str) -> Result<Instant, &'static str> {
    parse_duration(text)
        .and_then(|timeout| Instant::now().checked_add(timeout))
        .ok_or("expected a duration, such as 30s")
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
