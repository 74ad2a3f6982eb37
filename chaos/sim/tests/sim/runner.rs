//! Runs each seed in its own process, with one concurrent process per core.
use std::{
    ops::Range,
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
};

use parking_lot::Mutex;

use crate::{switch::Switch, world};

/// The prefix of the output line that reports a run's outcome.
const OUTCOME_PREFIX: &str = "SIMULATION ";

/// How a seed ended.
#[derive(Debug, Clone)]
pub struct Outcome {
    pub seed: u64,
    /// The outcome line without its prefix.
    pub text: String,
    pub violation: Option<String>,
}

impl Outcome {
    /// Returns the number before the word `label` in the outcome line, or 0.
    pub fn count(&self, label: &str) -> u64 {
        let words: Vec<&str> = self.text.split([' ', ',']).filter(|w| !w.is_empty()).collect();
        words.windows(2).find(|pair| pair[1] == label).and_then(|pair| pair[0].parse().ok()).unwrap_or(0)
    }
}

/// Returns the shell command that reproduces a run.
pub fn replay_line(seed: u64, switch: Switch) -> String {
    format!(
        "RAFT_DM_SIM_SEED={seed} RAFT_DM_SIM_SWITCH={} RAFT_DM_SIM_LOG=info cargo test --test sim -- replay \
         --exact --ignored --nocapture",
        switch.name()
    )
}

/// Runs a seed in this process and prints its outcome. Exits with status 1 on a violation.
pub fn run_in_process(seed: u64, switch: Switch) {
    if let Ok(level) = std::env::var("RAFT_DM_SIM_LOG") {
        // A per-module filter would change the history, because its hash maps consume seeded randomness.
        let level: tracing::Level = level.parse().expect("a log level");
        tracing_subscriber::fmt().with_max_level(level).with_ansi(false).with_writer(std::io::stderr).init();
    }
    // Use a new thread, whose thread-local random state is not yet initialised.
    let outcome = thread::spawn(move || world::run(seed, switch)).join();
    match outcome.expect("the simulation itself is broken") {
        Ok(summary) => println!("\n{OUTCOME_PREFIX}seed {seed}: {summary}"),
        Err(violation) => {
            println!("\n{OUTCOME_PREFIX}VIOLATION seed {seed}: {violation}");
            // Exit without cleaning up, because a broken cluster may hang.
            std::process::exit(1);
        }
    }
}

/// Runs a seed in a child process.
pub fn run_one(seed: u64, switch: Switch) -> Outcome {
    run_with(seed, switch, None)
}

/// Runs a seed in a child process with logging enabled, and discards the log.
pub fn run_logged(seed: u64, switch: Switch) -> Outcome {
    run_with(seed, switch, Some("info"))
}

fn run_with(seed: u64, switch: Switch, log: Option<&str>) -> Outcome {
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["replay", "--exact", "--ignored", "--nocapture", "--test-threads=1"])
        .env("RAFT_DM_SIM_SEED", seed.to_string())
        .env("RAFT_DM_SIM_SWITCH", switch.name())
        .env_remove("RAFT_DM_SIM_LOG")
        .envs(log.map(|level| ("RAFT_DM_SIM_LOG", level)))
        .stderr(Stdio::piped())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&child.stdout).into_owned();
    let line = stdout.lines().find_map(|line| line.strip_prefix(OUTCOME_PREFIX)).map(ToOwned::to_owned);
    match line {
        Some(text) if child.status.success() && !text.starts_with("VIOLATION") => {
            Outcome { seed, text, violation: None }
        }
        Some(text) => {
            // The message of a failed assertion explains why a simulated process has exited.
            let text = format!("{text}{}", String::from_utf8_lossy(&child.stderr));
            Outcome { seed, violation: Some(text.clone()), text }
        }
        None => {
            let text = format!("seed {seed} crashed: {}", String::from_utf8_lossy(&child.stderr));
            Outcome { seed, violation: Some(text.clone()), text }
        }
    }
}

/// Runs `seeds` concurrently until `should_stop` returns true for an outcome. Returns the outcomes in seed
/// order.
pub fn run_all(
    seeds: Range<u64>,
    switch: Switch,
    should_stop: impl Fn(&Outcome) -> bool + Sync,
) -> Vec<Outcome> {
    let (next, stop, outcomes) =
        (AtomicU64::new(seeds.start), AtomicBool::new(false), Mutex::new(Vec::new()));
    let workers = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let outcome = run_one(seed, switch);
                    if should_stop(&outcome) {
                        stop.store(true, Ordering::Relaxed);
                    }
                    outcomes.lock().push(outcome);
                }
            });
        }
    });
    let mut outcomes = outcomes.into_inner();
    outcomes.sort_by_key(|outcome: &Outcome| outcome.seed);
    outcomes
}
