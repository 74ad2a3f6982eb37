//! The command line, and what it means together with the file.
use std::{ffi::OsString, path::PathBuf};

use clap::{Args, CommandFactory, Parser, Subcommand};
use dm_process::Manual;
use dm_proto::{
    config::{MasterConfig, MasterFile, two_dashes},
    error::{Code, Error},
};

/// Keeps the cluster's state together with the other masters, and gives the sources to workers
#[derive(Parser, Debug)]
#[command(
    name = "dm-master",
    version,
    disable_version_flag = true,
    args_override_self = true,
    args_conflicts_with_subcommands = true
)]
pub struct Options {
    /// What the configuration is made of.
    #[command(flatten)]
    pub flags: Flags,
    /// Print the configuration that results from file and flags, and exit
    #[arg(long)]
    pub print_config: bool,
    /// Print a configuration file to begin with, with comments, and exit
    #[arg(long)]
    pub print_sample_config: bool,
    /// Check the configuration and the files with certificates and keys that it names, and exit
    #[arg(long)]
    pub check_config: bool,
    /// Something else than to run.
    #[command(subcommand)]
    pub action: Option<Action>,
    /// Print the version and exit
    #[arg(short = 'V', long = "version", action = clap::ArgAction::Version)]
    version: Option<bool>,
}

impl Options {
    /// The command line; ends the program where it is wrong.
    pub fn of(words: impl IntoIterator<Item = OsString>) -> Self {
        let command = Self::command();
        let is_long_flag = |flag: &str| command.get_arguments().any(|a| a.get_long() == Some(flag));
        Self::parse_from(two_dashes(words, is_long_flag))
    }
}

/// What dm-master does besides running.
#[derive(Subcommand, Debug)]
pub enum Action {
    /// Show what the data directory of a lost master holds, or begin a new cluster with it
    ///
    /// For a cluster that has lost the majority of its masters for good. Look into every data directory that is left, and take the one
    /// with the greatest term, or among equals the greatest index. All flags of `dm-master` can be given: they are those of the new master.
    Recover {
        /// Data directory of a master that has ended; it is only read
        #[arg(long, value_name = "DIR")]
        from: PathBuf,
        /// Make the data directory of the new master from it
        #[arg(long)]
        force_new_cluster: bool,
        /// Of the new master.
        #[command(flatten)]
        flags: Box<Flags>,
    },
    /// Completion and manual pages.
    #[command(flatten)]
    Manual(Manual),
}

/// What the configuration is made of.
#[derive(Args, Debug, Default)]
pub struct Flags {
    /// Keys of the file that are flags as well.
    #[command(flatten)]
    pub keys: MasterFile,
    /// Configuration file (TOML); flags win over it
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

impl Flags {
    /// The validated configuration.
    pub fn load(self) -> Result<MasterConfig, Error> {
        let mut file = match &self.config {
            None => MasterFile::default(),
            Some(path) => {
                let text = std::fs::read_to_string(path).map_err(|e| {
                    Error::new(Code::MasterConfigToml, format!("{} can't be read", path.display()))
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
    fn a_start_script_of_dm() {
        let words = "dm-master -name=m1 -master-addr :8261 --advertise-addr 10.0.0.1:8261 -L debug -log-file=m.log \
                     --max-txn-ops 2048 -max-request-bytes=1572864 -auto-compaction-mode periodic \
                     -auto-compaction-retention 1h -quota-backend-bytes=2147483648 -openapi=true";
        let config = Options::of(words.split_whitespace().map(Into::into)).flags.load().unwrap();
        assert_eq!((config.name.as_str(), config.log.level.as_str(), config.openapi), ("m1", "debug", true));
        assert_eq!(config.without_effect.len(), 5, "{:?}", config.without_effect);
    }

    #[test]
    fn printed_configuration_gives_the_same_configuration() {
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
