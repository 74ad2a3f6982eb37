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
    /// The run goes on past its time until so many faults were injected.
    pub faults: usize,
    /// Round trips between the masters in milliseconds, each for an equal share of the time.
    pub distances: Vec<u64>,
    /// The round trip to the target in milliseconds.
    pub target_distance: Option<u64>,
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
        let mut command = format!(
            "dm-chaos run --scenario {} --seed {} --minutes {minutes}{target}",
            self.scenario.name, self.seed
        );
        if self.faults > 0 {
            command += &format!(" --faults {}", self.faults);
        }
        if !self.distances.is_empty() {
            let distances: Vec<String> = self.distances.iter().map(u64::to_string).collect();
            command += &format!(" --distances {}", distances.join(","));
        }
        if let Some(distance) = self.target_distance {
            command += &format!(" --target-distance {distance}");
        }
        command
    }

    /// The round trip between the masters so long after the beginning.
    pub fn distance_at(&self, elapsed: Duration) -> Option<u64> {
        let share = elapsed.as_millis() * self.distances.len() as u128 / self.time.as_millis().max(1);
        usize::try_from(share).ok().and_then(|n| self.distances.get(n)).or(self.distances.last()).copied()
    }
}
