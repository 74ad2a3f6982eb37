//! The measurements of the cutover benchmark, and their goals.
use std::time::Duration;

use dm_proto::pb::CutoverEvent;

use super::Options;
use crate::bench::percentile;

/// The goals in milliseconds for the median and for the worst measurement.
type Goals = [Option<u128>; 2];
const PAUSE_GOALS: Goals = [Some(500), Some(1000)];
const FAILURE_GOALS: Goals = [None, Some(1000)];
const KILL_GOALS: Goals = [None, Some(5000)];
const NO_GOALS: Goals = [None, None];

#[derive(Default)]
pub(super) struct Figures {
    pub observed_pauses: Vec<Duration>,
    pub reported_pauses: Vec<Duration>,
    pub commands: Vec<Duration>,
    pub after_failure: Vec<Duration>,
    pub after_kill: Vec<Duration>,
    /// The writes while the commands ran, and the duration of the commands without the pauses.
    pub writes: usize,
    pub writing_time: Duration,
    /// Each entry of the timeline, with the times since the preceding entry.
    steps: Vec<(String, Vec<Duration>)>,
}

impl Figures {
    pub(super) fn add_timeline(&mut self, timeline: &[CutoverEvent]) {
        for (previous, event) in timeline.iter().zip(timeline.iter().skip(1)) {
            let time = Duration::from_millis(event.at_ms.saturating_sub(previous.at_ms));
            // Both directions share a row, and the later sentences contain counts.
            let sentence = event.text.split('.').next().unwrap_or_default();
            let label = sentence.replace("source", "server").replace("target", "server");
            match self.steps.iter_mut().find(|(known, _)| *known == label) {
                Some((_, times)) => times.push(time),
                None => self.steps.push((label, vec![time])),
            }
        }
    }

    pub(super) fn print(&self, Options { tps, tables, triggers, servers, .. }: &Options) {
        println!("\n{} and {}, {tables} tables, {triggers} triggers", servers.source, servers.target);
        if !self.writing_time.is_zero() {
            let rate = self.writes as f64 / self.writing_time.as_secs_f64();
            println!("{rate:.0} of {tps} transactions/s during the switches, excluding the pauses");
        }

        println!("\n| milliseconds | count | median | worst |\n|---|---|---|---|");
        print_row("pause that the application saw", &self.observed_pauses, PAUSE_GOALS);
        print_row("pause that dmctl reported", &self.reported_pauses, PAUSE_GOALS);
        print_row("the whole command", &self.commands, NO_GOALS);
        print_row("from a failed statement to the next write", &self.after_failure, FAILURE_GOALS);
        print_row("from killing the worker to the next write", &self.after_kill, KILL_GOALS);

        println!("\n| milliseconds since the previous step | count | median | worst |\n|---|---|---|---|");
        for (label, times) in &self.steps {
            print_row(label, times, NO_GOALS);
        }
    }
}

/// Prints a row unless `times` is empty. A figure is bold if it misses its goal.
fn print_row(label: &str, times: &[Duration], [median_goal, worst_goal]: Goals) {
    let cell = |percent, goal: Option<u128>| {
        let time = percentile(times, percent)?.as_millis();
        Some(match goal {
            Some(goal) if time > goal => format!("**{time}** (goal {goal})"),
            Some(goal) => format!("{time} (goal {goal})"),
            None => time.to_string(),
        })
    };
    if let Some((median, worst)) = cell(50, median_goal).zip(cell(100, worst_goal)) {
        println!("| {label} | {} | {median} | {worst} |", times.len());
    }
}
