//! The command line, and how it is merged with the configuration file.
use std::{ffi::OsString, path::PathBuf};

use clap::{Args, CommandFactory, Parser, Subcommand};
use dm_process::Manual;
use dm_proto::{
    config::{MasterConfig, MasterFile, normalize_long_flags},
    error::{Code, Error},
};

/// Replicates the cluster state with the other masters and assigns sources to workers
#[derive(Parser, Debug)]
#[command(
    name = "dm-master",
    version,
    disable_version_flag = true,
    args_override_self = true,
    args_conflicts_with_subcommands = true
)]
pub struct Options {
    /// The configuration file and the flags that override it.
    #[command(flatten)]
    pub flags: Flags,
    /// Print the effective configuration and exit
    #[arg(long)]
    pub print_config: bool,
    /// Print a commented sample configuration file and exit
    #[arg(long)]
    pub print_sample_config: bool,
    /// Check the configuration and its certificate and key files, then exit
    #[arg(long)]
    pub check_config: bool,
    /// A subcommand to run instead of the server.
    #[command(subcommand)]
    pub action: Option<Action>,
    /// Print the version and exit
    #[arg(short = 'V', long = "version", action = clap::ArgAction::Version)]
    version: Option<bool>,
}

impl Options {
    /// Parses the command line, accepting DM's single-dash long flags. Exits the process if it is invalid.
    pub fn from_args(words: impl IntoIterator<Item = OsString>) -> Self {
        let command = Self::command();
        let is_long_flag = |flag: &str| command.get_arguments().any(|a| a.get_long() == Some(flag));
        Self::parse_from(normalize_long_flags(words, is_long_flag))
    }
}

/// The subcommands of dm-master.
#[derive(Subcommand, Debug)]
pub enum Action {
    /// Inspect the data directory of a failed master or a snapshot file, or create a new cluster from it
    ///
    /// Use this command if a majority of the masters is permanently lost. Inspect every surviving data
    /// directory, and choose the one with the highest term, or with the highest index if the terms are equal.
    /// All flags of `dm-master` are accepted and configure the new master.
    Recover {
        /// Data directory of a stopped master, or a file of `dmctl snapshot save`; it is not modified
        #[arg(long, value_name = "PATH")]
        from: PathBuf,
        /// Create the data directory of the new master from the recovered state
        #[arg(long)]
        force_new_cluster: bool,
        /// The configuration of the new master.
        #[command(flatten)]
        flags: Box<Flags>,
    },
    /// Completion and manual pages.
    #[command(flatten)]
    Manual(Manual),
}

/// The configuration file and the flags that override it.
#[derive(Args, Clone, Debug, Default)]
pub struct Flags {
    /// The configuration keys that are also flags.
    #[command(flatten)]
    pub keys: MasterFile,
    /// Configuration file (TOML); flags override its settings
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

impl Flags {
    /// Reads the configuration file, applies the flags and validates the result.
    pub fn load(self) -> Result<MasterConfig, Error> {
        let mut file = match &self.config {
            None => MasterFile::default(),
            Some(path) => {
                let text = std::fs::read_to_string(path).map_err(|e| {
                    Error::new(
                        Code::MasterConfigToml,
                        format!("cannot read the configuration file {}", path.display()),
                    )
                    .with_cause(e)
                })?;
                MasterFile::parse(&text)?
            }
        };
        file.overlay(&self.keys)?;
        file.validate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_of_a_dm_start_script_are_accepted() {
        let words = "dm-master -name=m1 -master-addr :8261 --advertise-addr 10.0.0.1:8261 -L debug -log-file=m.log \
                     --max-txn-ops 2048 -max-request-bytes=1572864 -auto-compaction-mode periodic \
                     -auto-compaction-retention 1h -quota-backend-bytes=2147483648 -openapi=true";
        let config = Options::from_args(words.split_whitespace().map(Into::into)).flags.load().unwrap();
        assert_eq!((config.name.as_str(), config.log.level.as_str(), config.openapi), ("m1", "debug", true));
        assert_eq!(config.ignored_keys.len(), 5, "{:?}", config.ignored_keys);
    }

    #[test]
    fn the_printed_configuration_round_trips() {
        let options = Options::parse_from([
            "dm-master",
            "--name",
            "m1",
            "--master-addr",
            "127.0.0.1:8261",
            "--peer-urls",
            "http://127.0.0.1:8291",
            "--initial-cluster",
            "m1=http://127.0.0.1:8291,m2=http://127.0.0.1:8292",
            "--secret-key-path",
            "key",
            "-L",
            "debug",
        ]);
        let config = options.flags.load().unwrap();
        let printed = MasterFile::parse(&config.to_toml().unwrap()).unwrap().validate().unwrap();
        assert_eq!(printed, config);
    }
}
