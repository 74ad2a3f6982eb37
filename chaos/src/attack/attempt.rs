//! The outcome of each injected fault, and what the attempts together leave unconfirmed.

use super::{failover::Failover, plan::Plan, watch::Observed};
use crate::run::{
    nemesis::Injected,
    properties::Property,
    report::{Outcome, Verdict},
};

/// One injection of a fault.
pub(super) struct Attempt {
    pub injected: Injected,
    pub outcome: Outcome,
    /// The failovers that have succeeded or failed. An unconfirmed one has checked nothing.
    leader_failovers: u64,
    owner_failovers: u64,
}

impl Attempt {
    /// Judges a fault by its worst failover. `is_outage` says that the user expects none.
    pub(super) fn new(injected: Injected, observed: Observed, is_outage: bool) -> Self {
        let is_decided =
            |failover: &Failover| matches!(failover, Failover::Succeeded(_) | Failover::Failed(_));
        let leader_failovers = u64::from(is_decided(&observed.leader));
        let owner_failovers = observed.owners.iter().filter(|owner| is_decided(owner)).count() as u64;

        let has_no_majority = matches!(observed.leader, Failover::Outage(_));
        let mut results = Vec::new();
        if is_outage && observed.effect.is_some() {
            results.push((
                Verdict::Ok,
                "the fault is listed in `outages`, so no failover was expected".to_owned(),
            ));
        } else {
            results.extend(judge(observed.leader));
            if !has_no_majority {
                results.extend(observed.owners.into_iter().filter_map(judge));
            }
        }
        if results.is_empty() {
            results.push(match &observed.effect {
                Some(effect) => (Verdict::Ok, format!("{effect}; no failover was needed")),
                None => (Verdict::Unconfirmed, "the command had no visible effect".to_owned()),
            });
        }

        let verdict = results.iter().map(|(verdict, _)| *verdict).max().unwrap_or(Verdict::Unconfirmed);
        results.retain(|(own_verdict, _)| *own_verdict == verdict);
        results.dedup();
        let text = Vec::from_iter(results.into_iter().map(|(_, text)| text)).join("; ");

        let injected = Injected {
            effect: observed.effect,
            successor: observed.new_leader_after.map(|time| time.as_secs_f64()),
            counted_from: "injection",
            ..injected
        };
        Self { injected, outcome: Outcome { verdict, text }, leader_failovers, owner_failovers }
    }

    /// Records that a command has failed, or that the cluster has not recovered.
    pub(super) fn fail(&mut self, error: &anyhow::Error) {
        let text = match self.outcome.verdict {
            Verdict::Failed => format!("{}. Afterwards: {error:#}", self.outcome.text),
            Verdict::Ok | Verdict::Unconfirmed => format!("{error:#}"),
        };
        self.outcome = Outcome { verdict: Verdict::Failed, text };
    }

    /// Returns the outcome as an event of the timeline.
    pub(super) fn describe(&self) -> String {
        let word = match self.outcome.verdict {
            Verdict::Ok => "confirmed",
            Verdict::Unconfirmed => "unconfirmed",
            Verdict::Failed => "failed",
        };
        format!("{word}: {}", self.outcome.text)
    }
}

fn judge(failover: Failover) -> Option<(Verdict, String)> {
    match failover {
        Failover::NotNeeded => None,
        Failover::Outage(text) => Some((Verdict::Ok, format!("{text}, so no failover was expected"))),
        Failover::Succeeded(text) => Some((Verdict::Ok, text)),
        Failover::Unconfirmed(text) => Some((Verdict::Unconfirmed, text)),
        Failover::Failed(text) => Some((Verdict::Failed, text)),
    }
}

/// Returns the properties that only an attack checks.
pub(super) fn failover_properties(attempts: &[Attempt]) -> [Property; 2] {
    [
        Property {
            name: "a successor leads while the leader is down",
            count: attempts.iter().map(|attempt| attempt.leader_failovers).sum(),
            unit: "checks",
        },
        Property {
            name: "a successor delivers rows while a worker is down",
            count: attempts.iter().map(|attempt| attempt.owner_failovers).sum(),
            unit: "checks",
        },
    ]
}

/// Returns the faults of `plan` that were never injected.
pub(super) fn never_run(plan: &Plan, attempts: &[Attempt]) -> Vec<String> {
    let has_run = |name: &String| attempts.iter().any(|attempt| attempt.injected.fault == *name);
    plan.faults.keys().filter(|name| !has_run(name)).cloned().collect()
}

/// Returns a line for each fault with an unconfirmed attempt.
pub(super) fn describe_unconfirmed(plan: &Plan, attempts: &[Attempt]) -> Vec<String> {
    let mut lines = Vec::new();
    for name in plan.faults.keys() {
        let own = Vec::from_iter(attempts.iter().filter(|attempt| attempt.injected.fault == *name));
        let unconfirmed =
            Vec::from_iter(own.iter().filter(|attempt| attempt.outcome.verdict == Verdict::Unconfirmed));
        if let Some(last) = unconfirmed.last() {
            lines.push(format!(
                "{name}, in {} of {} attempts: {}",
                unconfirmed.len(),
                own.len(),
                last.outcome.text
            ));
        }
    }
    lines
}
