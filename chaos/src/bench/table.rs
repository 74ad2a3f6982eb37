//! A table of results and their goals.
use std::time::Duration;

/// The bound that a result should meet.
#[derive(Clone, Copy)]
pub(super) enum Goal {
    None,
    AtLeast(f64),
    AtMost(f64),
}

/// The rows of a Markdown table.
#[derive(Default)]
pub(super) struct Table(Vec<String>);

impl Table {
    /// Prints the table with its header.
    pub(super) fn print(&self) {
        println!("\n| | raft-dm | baseline | result | goal |\n|---|---|---|---|---|\n{}", self.0.join("\n"));
    }

    /// Adds a row. The figure is bold if it misses its goal.
    pub(super) fn add(&mut self, label: &str, [ours, baseline]: [String; 2], figure: f64, goal: Goal) {
        let (missed, goal) = match goal {
            Goal::None => (false, String::new()),
            Goal::AtLeast(goal) => (figure < goal, goal.to_string()),
            Goal::AtMost(goal) => (figure > goal, format!("at most {goal}")),
        };
        let bold = if missed { "**" } else { "" };
        self.0.push(format!("| {label} | {ours} | {baseline} | {bold}{figure:.2}{bold} | {goal} |"));
    }

    /// Adds a row with raft-dm's time, a baseline's time and the speed ratio.
    pub(super) fn add_speed_ratio(
        &mut self,
        what: &str,
        ours: Duration,
        (name, other): (&str, Duration),
        goal: Goal,
    ) {
        self.add(
            what,
            [format_seconds(ours), format!("{name} {}", format_seconds(other))],
            other.div_duration_f64(ours),
            goal,
        );
    }
}

pub(super) fn format_seconds(time: Duration) -> String {
    let digits = if time.as_secs() < 10 { 2 } else { 1 };
    format!("{:.digits$} s", time.as_secs_f64())
}
