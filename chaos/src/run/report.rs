//! The report of a run, as terminal output, JSON and HTML.
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::Result;
use serde::Serialize;

use super::{
    checks::Summary,
    nemesis::Injected,
    properties::{Property, checked_properties},
    samples::Sample,
    timeline::{Event, Timeline},
};

/// The failover times in milliseconds for one kind of fault, excluding overlapping faults.
#[derive(Debug, Clone, Serialize)]
pub struct Figures {
    pub fault: String,
    pub counted_from: &'static str,
    pub count: usize,
    pub p50: u64,
    pub p99: u64,
    pub max: u64,
}

/// The parameters that identify a run.
#[derive(Debug)]
pub struct RunIdentity {
    /// The command line that repeats the run.
    pub command: String,
    pub scenario: String,
    pub seed: u64,
}

/// The content of `report.json`.
#[derive(Debug, Serialize)]
pub struct Report {
    pub command: String,
    pub version: String,
    pub scenario: String,
    pub seed: u64,
    pub findings: Vec<String>,
    pub properties: Vec<Property>,
    pub summary: Summary,
    /// The times until the first new row reached the target.
    pub figures: Vec<Figures>,
    /// The times until a new leader was elected.
    pub successors: Vec<Figures>,
    pub injected: Vec<Injected>,
    pub events: Vec<Event>,
    /// Per source.
    pub samples: Vec<Vec<Sample>>,
}

impl Report {
    pub fn new(
        title: RunIdentity,
        timeline: &Timeline,
        injected: Vec<Injected>,
        samples: Vec<Vec<Sample>>,
        summary: Summary,
        findings: Vec<String>,
    ) -> Self {
        Self {
            command: title.command,
            version: version(),
            scenario: title.scenario,
            seed: title.seed,
            findings,
            properties: checked_properties(&summary, &injected),
            summary,
            figures: figures(&injected, |i| i.first_row.map(|seconds| (seconds, i.counted_from))),
            successors: figures(&injected, |i| i.successor.map(|seconds| (seconds, "injection"))),
            injected,
            events: timeline.events(),
            samples,
        }
    }

    /// Prints the totals, the failover times and the findings.
    pub fn print(&self) {
        println!(
            "\n{} DDLs, {} requests without a response, {} source transfers, {} faults; compared {:.1} s \
             after the last write",
            self.summary.ddls,
            self.summary.operations.1,
            self.summary.transfers,
            self.injected.len(),
            self.summary.converged
        );
        if let Some(diffs) = &self.summary.diffs {
            println!("{diffs}");
        }
        for (what, figures) in
            [("first new row on the target", &self.figures), ("new leader elected", &self.successors)]
        {
            if figures.is_empty() {
                continue;
            }
            println!("{:<28} {:>6} {:>8} {:>8} {:>8}   {what}, ms", "", "", "p50", "p99", "max");
            for f in figures {
                println!(
                    "{:<28} {:>6} {:>8} {:>8} {:>8}   from {}",
                    f.fault, f.count, f.p50, f.p99, f.max, f.counted_from
                );
            }
        }
        println!("checked:");
        for Property { name, count, unit } in &self.properties {
            println!("  {name:<48} {count:>9} {unit}");
        }
        for finding in &self.findings {
            println!("FOUND: {finding}");
        }
    }

    /// Writes `report.json` and `report.html` into the directory `out`, and returns the path of the HTML
    /// file.
    pub fn write(&self, out: &Path, page: &str) -> Result<PathBuf> {
        std::fs::create_dir_all(out)?;
        std::fs::write(out.join("report.json"), serde_json::to_vec_pretty(self)?)?;
        let path = out.join("report.html");
        std::fs::write(&path, page)?;
        Ok(path)
    }
}

/// Returns the package version, with the working directory's git commit if there is one.
fn version() -> String {
    let output = std::process::Command::new("git").args(["describe", "--always", "--dirty"]).output();
    let commit = output
        .ok()
        .filter(|o| o.status.success())
        .map(|o| String::from_utf8_lossy(&o.stdout).trim().to_owned());
    let commit = commit.filter(|c| !c.is_empty());
    commit.map_or_else(
        || env!("CARGO_PKG_VERSION").to_owned(),
        |c| format!("{} ({c})", env!("CARGO_PKG_VERSION")),
    )
}

/// Computes percentiles for each kind of fault, excluding overlapping faults. `measure` returns a fault's
/// time in seconds and the event that it is counted from.
fn figures(
    injected: &[Injected],
    measure: impl Fn(&Injected) -> Option<(f64, &'static str)>,
) -> Vec<Figures> {
    let mut times: BTreeMap<_, (&'static str, Vec<u64>)> = BTreeMap::new();
    for entry in injected.iter().filter(|i| !i.mixed) {
        if let Some((seconds, counted_from)) = measure(entry) {
            let (_, of_kind) = times.entry(entry.fault.as_str()).or_insert((counted_from, Vec::new()));
            of_kind.push((seconds * 1000.0).round() as u64);
        }
    }
    let figures = times.into_iter().map(|(fault, (counted_from, mut times))| {
        times.sort_unstable();
        // Use the nearest-rank percentile.
        let percentile = |p: usize| times[(times.len() * p).div_ceil(100).max(1) - 1];
        Figures {
            fault: fault.to_owned(),
            counted_from,
            count: times.len(),
            p50: percentile(50),
            p99: percentile(99),
            max: percentile(100),
        }
    });
    figures.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_faults_are_excluded_from_percentiles() {
        let one = |ms: u64, mixed| Injected {
            fault: "worker-kill".to_owned(),
            meets_leader: false,
            whom: "w1".to_owned(),
            mixed,
            injected: 0.0,
            healed: 1.0,
            first_row: Some(ms as f64 / 1000.0),
            detected: None,
            reassigned: None,
            fence: None,
            effect: None,
            successor: None,
            counted_from: "injection",
        };
        let mut injected: Vec<_> = (1..=100).map(|ms| one(ms, false)).collect();
        injected.push(one(9000, true));
        let [figures] = figures(&injected, |i| i.first_row.map(|s| (s, i.counted_from))).try_into().unwrap();
        assert_eq!((figures.count, figures.p50, figures.p99, figures.max), (100, 50, 99, 100));
    }
}
