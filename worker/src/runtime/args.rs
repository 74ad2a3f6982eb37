//! The flags of `dm-worker`. `dm_proto::config::worker` defines the settings and the configuration file.
use std::{ffi::OsString, path::PathBuf};

use clap::{CommandFactory, Parser};
use dm_process::Manual;
use dm_proto::{
    config::{WorkerConfig, WorkerFile, normalize_long_flags},
    error::{Code, Error},
};

/// Copies tables from sources to targets and replicates their binlogs
#[derive(Debug, Parser, Default)]
#[command(
    name = "dm-worker",
    disable_version_flag = true,
    args_override_self = true,
    args_conflicts_with_subcommands = true
)]
pub struct Args {
    /// Configuration keys that are also flags.
    #[command(flatten)]
    pub keys: WorkerFile,
    /// Configuration file (TOML); flags override it
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Print the version and exit
    #[arg(short = 'V', long)]
    pub version: bool,
    /// Print the effective configuration and exit
    #[arg(long)]
    pub print_config: bool,
    /// Print a commented sample configuration file and exit
    #[arg(long)]
    pub print_sample_config: bool,
    /// Check the configuration and its certificate and key files, and exit
    #[arg(long)]
    pub check_config: bool,
    /// A subcommand that prints documentation instead of running the worker.
    #[command(subcommand)]
    pub manual: Option<Manual>,
}

impl Args {
    /// Parses the command line, accepting long flags with one dash as DM does. Exits the process on an error.
    pub fn from_command_line(words: impl IntoIterator<Item = OsString>) -> Self {
        let command = Self::command();
        let is_long_flag = |flag: &str| command.get_arguments().any(|a| a.get_long() == Some(flag));
        Self::parse_from(normalize_long_flags(words, is_long_flag))
    }

    /// Reads the configuration file, applies the flags and validates the result.
    pub fn settings(&self) -> Result<WorkerConfig, Error> {
        let mut file = match &self.config {
            None => WorkerFile::default(),
            Some(path) => {
                let text = std::fs::read_to_string(path).map_err(|error| {
                    let message = format!("cannot read the configuration file {}", path.display());
                    Code::WorkerConfigToml.error(message).with_cause(error)
                })?;
                WorkerFile::parse(&text)?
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
    fn accepts_the_flags_of_a_dm_start_script() {
        let words = "dm-worker -name=w1 --worker-addr :8262 -advertise-addr=10.0.0.2:8262 -join 10.0.0.1:8261 -L info \
                     -keepalive-ttl=60 --relay-keepalive-ttl 1800 -redact-info-log";
        let settings = Args::from_command_line(words.split_whitespace().map(Into::into)).settings().unwrap();
        assert_eq!(
            (settings.name.as_str(), settings.join.as_slice()),
            ("w1", &["10.0.0.1:8261".to_owned()][..])
        );
        assert_eq!(settings.ignored_keys, ["keepalive-ttl", "relay-keepalive-ttl"]);
        assert!(settings.log.redact);
    }

    #[test]
    fn flags_override_the_file_and_unknown_keys_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("w.toml");
        std::fs::write(&file, "name = \"a\"\nworker-addr = \"127.0.0.1:1\"\njoin = \"m:1, n:2\"\n").unwrap();
        let path = file.to_str().unwrap();
        let args = Args::parse_from(["dm-worker", "--config", path, "--name", "b"]);
        let settings = args.settings().unwrap();
        assert_eq!((settings.name.as_str(), settings.join.len()), ("b", 2));
        std::fs::write(&file, "nonsense = 1\n").unwrap();
        let error = args.settings().unwrap_err().to_string();
        assert!(error.contains("40004") && error.contains("nonsense"), "{error}");
    }
}
