//! The properties that a run has checked, for its verdict.

use serde::Serialize;

use super::{checks::Summary, nemesis::Injected};

/// A property, and on how many objects or occasions it was checked. The findings list its violations.
#[derive(Debug, Serialize)]
pub(crate) struct Property {
    pub name: &'static str,
    pub count: u64,
    pub unit: &'static str,
}

/// Returns all properties. Those that were not checked have the count 0.
pub(crate) fn count_properties(summary: &Summary, injected: &[Injected]) -> Vec<Property> {
    let health = summary.health_checks;
    let faults = |holds: fn(&Injected) -> bool| injected.iter().filter(|fault| holds(fault)).count() as u64;
    let all = [
        ("source and target are equal", summary.rows, "rows"),
        ("each acknowledged transaction is applied once", summary.transactions, "transactions"),
        ("epochs never decrease, and lanes have no gaps", summary.lane_writes, "lane writes"),
        ("the masters' responses are linearizable", summary.operations.0 as u64, "responses"),
        ("a paused or stopped task writes nothing", summary.silences, "checks"),
        (
            "`dmctl diff` agrees with the checker",
            summary.diffs.as_ref().map_or(0, |diffs| diffs.final_tables as u64),
            "tables",
        ),
        (
            "the background verification raises no false alarm",
            summary.diffs.as_ref().map_or(0, |diffs| diffs.background_passes as u64),
            "passes",
        ),
        ("a stopped task leaks nothing", summary.leak_checks, "checks"),
        ("the command has caused a fault", faults(|fault| fault.effect.is_some()), "faults"),
        ("replication resumes", faults(|fault| fault.first_row.is_some()), "faults"),
        ("all members return", health.members_returned, "checks"),
        ("the masters' states are equal", health.states_equal, "checks"),
        ("no false alarm is raised", health.no_false_alarm, "checks"),
        ("`dmctl doctor` names a lasting fault", health.doctor_named_fault, "faults"),
        ("`dmctl doctor` is quiet afterwards", health.doctor_quiet, "checks"),
        ("the masters survive what the status promises", health.spare_masters_tested, "failures"),
        ("a promised standby worker takes over", health.standby_workers_tested, "failures"),
        ("an incident ends as documented", health.incidents_survived, "incidents"),
        ("maintenance needs no user", health.maintenance_survived, "procedures"),
    ];
    all.into_iter().map(|(name, count, unit)| Property { name, count, unit }).collect()
}
