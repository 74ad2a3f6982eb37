//! Which run it is.
use std::{path::PathBuf, time::Duration};

use dm_tests::Flavor;

use super::fault::Scenario;

/// What to do.
#[derive(Debug, Clone)]
pub struct Options {
    pub scenario: Scenario,
    pub seed: u64,
    /// The target's server.
    pub target: Flavor,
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
            Flavor::MariaDb => String::new(),
            other => format!(" --target {}", other.name()),
        };
        format!(
            "dm-chaos run --scenario {} --seed {} --minutes {minutes}{target}",
            self.scenario.name, self.seed
        )
    }
}
