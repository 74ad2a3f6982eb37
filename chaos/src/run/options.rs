//! Which run it is.
use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;

use super::fault::Scenario;

/// What the workers write to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Target {
    Mariadb,
    Mysql,
    /// A MySQL behind a proxy with TiDB's manners.
    TidbStandIn,
}

/// What to do.
#[derive(Debug, Clone)]
pub struct Options {
    pub scenario: Scenario,
    pub seed: u64,
    /// The target's server.
    pub target: Target,
    /// Time in which faults are injected.
    pub time: Duration,
    /// Where the report goes.
    pub out: PathBuf,
}

impl Options {
    /// The command that repeats a run.
    pub fn command(&self) -> String {
        let minutes = self.time.as_secs_f64() / 60.0;
        let target = match self.target {
            Target::Mariadb => "",
            Target::Mysql => " --target mysql",
            Target::TidbStandIn => " --target tidb-stand-in",
        };
        format!(
            "dm-chaos run --scenario {} --seed {} --minutes {minutes}{target}",
            self.scenario.name, self.seed
        )
    }
}
