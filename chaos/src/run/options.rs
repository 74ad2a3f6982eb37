//! The options of `dm-chaos run`.
use std::{fmt, path::PathBuf, str::FromStr, time::Duration};

use anyhow::{Error, Result, bail};
use dm_tests::{Server, find_program};

use super::{
    altered_table,
    fault::{Fault, Scenario},
};

/// The servers of the two sources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sources(pub [Server; 2]);

impl Sources {
    /// Returns MariaDB and MySQL 8.0, or two MariaDB servers if MySQL 8.0 is not installed.
    pub fn installed() -> Self {
        let has_mysql = Server::MySql80.check_installed().is_ok();
        Self([Server::MariaDb, if has_mysql { Server::MySql80 } else { Server::MariaDb }])
    }
}

impl FromStr for Sources {
    type Err = Error;

    fn from_str(names: &str) -> Result<Self> {
        let (first, second) = names.split_once(',').unwrap_or((names, names));
        Ok(Self([Server::parse_source(first)?, Server::parse_source(second)?]))
    }
}

impl fmt::Display for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{}", self.0[0], self.0[1])
    }
}

/// What the workers write to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Server(Server),
    /// A MySQL server behind a proxy that behaves like TiDB.
    TidbStandIn,
}

impl Target {
    const STAND_IN: &str = "tidb-stand-in";

    /// Returns the server that stores the rows.
    pub fn server(self) -> Server {
        match self {
            Self::Server(server) => server,
            Self::TidbStandIn => Server::MySql84,
        }
    }
}

impl FromStr for Target {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        if name == Self::STAND_IN {
            return Ok(Self::TidbStandIn);
        }
        Server::parse_target(name)
            .map(Self::Server)
            .map_err(|error| anyhow::anyhow!("{error}, {}", Self::STAND_IN))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(server) => server.fmt(f),
            Self::TidbStandIn => f.write_str(Self::STAND_IN),
        }
    }
}

/// The options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    pub scenario: Scenario,
    pub seed: u64,
    pub sources: Sources,
    /// The target's server.
    pub target: Target,
    /// How long to inject faults.
    pub time: Duration,
    /// The run continues past `time` until this many faults have been injected.
    pub faults: usize,
    /// Whether the run begins with each fault of the scenario, once and in seeded order.
    pub each_once: bool,
    /// Whether the first source has no GTIDs.
    pub by_position: bool,
    /// Round trips between the masters in milliseconds, each for an equal share of the run.
    pub distances: Vec<u64>,
    /// The round trip to the target in milliseconds.
    pub target_distance: Option<u64>,
    /// Whether the run starts with its negative control.
    pub force_duplicate: bool,
    /// The directory for the report.
    pub out: PathBuf,
}

impl Options {
    /// Returns the command line that repeats the run.
    pub fn command(&self) -> String {
        let minutes = self.time.as_secs_f64() / 60.0;
        let mut command = format!(
            "dm-chaos run --scenario {} --seed {} --minutes {minutes} --sources {} --target {}",
            self.scenario.name, self.seed, self.sources, self.target
        );
        if self.faults > 0 {
            command += &format!(" --faults {}", self.faults);
        }
        if self.each_once {
            command += " --each-once";
        }
        if self.by_position {
            command += " --by-position";
        }
        if !self.distances.is_empty() {
            let distances: Vec<String> = self.distances.iter().map(u64::to_string).collect();
            command += &format!(" --distances {}", distances.join(","));
        }
        if let Some(distance) = self.target_distance {
            command += &format!(" --target-distance {distance}");
        }
        if self.force_duplicate {
            command += " --force-duplicate";
        }
        command
    }

    /// Fails, before anything is started, unless the sources and the target are installed.
    pub fn check_servers_are_installed(&self) -> Result<()> {
        let [first, second] = self.sources.0;
        for (flag, server) in
            [("--sources", first), ("--sources", second), ("--target", self.target.server())]
        {
            match server.check_installed() {
                Ok(()) => {}
                Err(error) if server == Server::MariaDb => return Err(error),
                Err(error) => bail!("{error:#}. To use this machine's MariaDB, pass `{flag} mariadb`"),
            }
        }
        Ok(())
    }

    /// Removes the fault that needs pt-online-schema-change from `mixed` if that is missing, and returns a notice.
    pub fn skip_faults_without_tools(&mut self) -> Option<String> {
        if self.scenario.name != "mixed" {
            return None;
        }
        let missing = find_program(altered_table::TOOL).err()?;
        self.scenario.faults.retain(|fault| *fault != Fault::MaintenanceSchemaChange);
        Some(format!("skipping {}: {missing:#}", Fault::MaintenanceSchemaChange.name()))
    }

    /// Returns the round-trip time between the masters at this point of the run. A run ends when it has
    /// reached both its duration and its fault count, so the lesser progress decides.
    pub fn distance_at(&self, elapsed: Duration, injected: usize) -> Option<u64> {
        let shares = self.distances.len() as u128;
        let by_time = (elapsed.as_millis() * shares).checked_div(self.time.as_millis());
        let by_faults = (injected as u128 * shares).checked_div(self.faults as u128);
        let share = by_time.into_iter().chain(by_faults).min().unwrap_or(0);

        let distance = usize::try_from(share).ok().and_then(|index| self.distances.get(index));
        distance.or(self.distances.last()).copied()
    }
}
