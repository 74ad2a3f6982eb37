//! Arguments of the relay log commands.
use clap::Args;

/// `start-relay` and `stop-relay`.
#[derive(Debug, Args)]
pub struct RelayWorkers {
    /// No effect: the relay log is always on the worker that serves the source
    #[arg(hide = true)]
    pub worker: Vec<String>,
}

/// `purge-relay`.
#[derive(Debug, Args)]
pub struct PurgeRelay {
    /// Delete the files before this one, such as `mysql-bin.000006`. Required.
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub filename: String,
    /// Relay subdirectory of the file, as shown by `query-status`. Default: the newest one that contains the
    /// file.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub sub_dir: String,
}
