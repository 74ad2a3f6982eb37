//! Arguments of the commands about relay logs.
use clap::Args;

/// `start-relay` and `stop-relay`.
#[derive(Debug, Args)]
pub struct RelayWorkers {
    /// No effect: only the worker that has the source keeps its relay log
    #[arg(hide = true)]
    pub worker: Vec<String>,
}

/// `purge-relay`.
#[derive(Debug, Args)]
pub struct PurgeRelay {
    /// First file that stays, such as `mysql-bin.000006`. Required.
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub filename: String,
    /// Folder of the file, as `query-status` shows it. Default: the newest one that has the file.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub sub_dir: String,
}
