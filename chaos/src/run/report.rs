//! The report of a run, as terminal output, JSON and HTML.
use std::collections::BTreeMap;

use chrono::SecondsFormat;
use serde::Serialize;

use super::{
    checks::Summary,
    inventory::Inventory,
    nemesis::Injected,
    properties::{Property, count_properties},
    samples::Sample,
    timeline::{Event, Timeline},
};

/// The result of a run or of one fault, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Verdict {
    Ok,
    /// Nothing has failed, but some faults have not shown that the cluster survives them.
    Unconfirmed,
    Failed,
}

/// The result of one fault of `dm-chaos attack`.
#[derive(Debug, Serialize)]
pub(crate) struct Outcome {
    pub verdict: Verdict,
    pub text: String,
}

/// The failover times in milliseconds for one kind of fault, excluding overlapping faults.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Figures {
    pub fault: String,
    pub counted_from: &'static str,
    pub count: usize,
    pub p50: u64,
    pub p99: u64,
    pub max: u64,
}

/// The parameters that identify a run.
#[derive(Debug)]
pub(crate) struct RunIdentity {
    /// The command line that repeats the run.
    pub command: String,
    pub scenario: String,
    pub seed: u64,
    pub inventory: Inventory,
}

/// The content of `report.json`, apart from its `verdict` and its `conclusion`.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub command: String,
    pub version: String,
    pub scenario: String,
    pub seed: u64,
    /// The start of the run in RFC 3339, in UTC.
    pub date: String,
    pub inventory: Inventory,
    pub findings: Vec<String>,
    /// Why faults do not count as survived.
    pub unconfirmed: Vec<String>,
    pub warnings: Vec<String>,
    /// The properties that were checked at least once.
    pub properties: Vec<Property>,
    pub not_checked: Vec<&'static str>,
    pub summary: Summary,
    /// The times until the first new row reached the target.
    pub figures: Vec<Figures>,
    /// The times until a new leader was elected.
    pub successors: Vec<Figures>,
    pub injected: Vec<Injected>,
    /// For `dm-chaos attack`, one element for each of `injected`.
    pub outcomes: Vec<Outcome>,
    /// The faults of the user's file that were never injected.
    pub never_run: Vec<String>,
    pub events: Vec<Event>,
    /// Per source.
    pub samples: Vec<Vec<Sample>>,
}

impl Report {
    pub(crate) fn new(
        title: RunIdentity,
        timeline: &Timeline,
        injected: Vec<Injected>,
        samples: Vec<Vec<Sample>>,
        summary: Summary,
        findings: Vec<String>,
    ) -> Self {
        let properties = count_properties(&summary, &injected);
        let mut report = Self {
            command: title.command,
            version: version(),
            scenario: title.scenario,
            seed: title.seed,
            date: timeline.date.to_rfc3339_opts(SecondsFormat::Secs, true),
            inventory: title.inventory,
            findings,
            unconfirmed: Vec::new(),
            warnings: Vec::new(),
            properties: Vec::new(),
            not_checked: Vec::new(),
            outcomes: Vec::new(),
            never_run: Vec::new(),
            summary,
            figures: figures(&injected, |i| i.first_row.map(|seconds| (seconds, i.counted_from))),
            successors: figures(&injected, |i| i.successor.map(|seconds| (seconds, "injection"))),
            injected,
            events: timeline.events(),
            samples,
        };
        report.add_properties(properties);
        report
    }

    /// Lists each property as checked or as not checked, according to its count.
    pub(crate) fn add_properties(&mut self, properties: impl IntoIterator<Item = Property>) {
        for property in properties {
            if property.count > 0 {
                self.properties.push(property);
            } else {
                self.not_checked.push(property.name);
            }
        }
    }

    /// Returns the verdict of the terminal, the exit code and both files.
    pub(crate) fn verdict(&self) -> Verdict {
        if !self.findings.is_empty() {
            Verdict::Failed
        } else if !self.unconfirmed.is_empty() {
            Verdict::Unconfirmed
        } else {
            Verdict::Ok
        }
    }

    /// Returns one sentence on what was lost and on the longest pause.
    pub(crate) fn conclusion(&self) -> String {
        let comparison = self.summary.comparison;
        let missing = comparison.rows_only_on_source;
        let surplus = comparison.rows_only_on_target;
        let loss = if missing > 0 || surplus > 0 {
            format!(
                "The target lacks {} of the source and has {} that the source lacks",
                format_count(missing, "row"),
                format_count(surplus, "row")
            )
        } else if comparison.is_damaged {
            "The test tables are damaged or incomplete".to_owned()
        } else if comparison.sources < self.samples.len() {
            "The comparison was not completed, so it is unknown whether rows were lost".to_owned()
        } else {
            format!(
                "Nothing was lost or duplicated in {}",
                format_count(self.summary.transactions, "transaction")
            )
        };

        let Some(pause) = self.summary.longest_pause else {
            return format!("{loss}, and no test row has arrived.");
        };
        // The last row before a pause arrives slightly before its fault begins, so the middle of the pause decides.
        let middle = pause.at + pause.seconds / 2.0;
        let cause =
            self.injected.iter().rev().find(|fault| fault.injected <= middle && fault.healed >= pause.at);
        let cause = cause.map_or_else(String::new, |fault| format!(", during {}", fault.fault));
        format!("{loss}, and the longest pause of replication was {}{cause}.", format_seconds(pause.seconds))
    }

    /// Prints the totals, the failover times and the findings.
    pub(crate) fn print(&self) {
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
        if !self.not_checked.is_empty() {
            println!("not checked: {} other properties, which the report lists", self.not_checked.len());
        }

        println!("{}", self.conclusion());
        for finding in &self.findings {
            println!("FOUND: {finding}");
        }
        for line in &self.unconfirmed {
            println!("UNCONFIRMED: {line}");
        }
    }
}

/// Formats a number with thousands separators.
pub(crate) fn format_number(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", format_number(number / 1000), number % 1000),
    }
}

/// Formats a number with a noun, such as `1 row` or `1,200 rows`.
pub(crate) fn format_count(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", format_number(count), if count == 1 { "" } else { "s" })
}

/// Formats a time as milliseconds below one second, and otherwise as seconds.
pub(crate) fn format_seconds(seconds: f64) -> String {
    if seconds < 1.0 { format!("{:.0} ms", seconds * 1000.0) } else { format!("{seconds:.1} s") }
}

/// Returns the package version, with the git commit if the program runs in a checkout of raft-dm.
fn version() -> String {
    let version = env!("CARGO_PKG_VERSION");
    if !dm_tests::is_in_checkout() {
        return version.to_owned();
    }
    match std::process::Command::new("git").args(["describe", "--always", "--dirty"]).output() {
        Ok(output) if output.status.success() => {
            format!("{version} ({})", String::from_utf8_lossy(&output.stdout).trim())
        }
        _ => version.to_owned(),
    }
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
