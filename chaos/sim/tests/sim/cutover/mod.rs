//! A seeded model of `dmctl cutover`.
//!
//! The coordinator, its journal, the masters' state machine and the leader's decisions are the product's own code.
//! Raft, the sessions, the subtasks, the database servers and the application are modelled. `servers.rs` checks the
//! safety invariants after every statement, and `operator.rs` checks that every run ends with a writable side.
//!
//! `RAFT_DM_SIM_CUTOVER_SEEDS` sets the number of seeds, and `RAFT_DM_SIM_FROM` the first seed.
mod faults;
mod masters;
mod operator;
mod servers;
mod steps;
mod workers;
mod world;

use std::collections::BTreeSet;

use dm_proto::pb::CutoverStage::{self, *};

use crate::env_number;
use operator::run_seed;
use servers::Violation;
use world::Defect;

const DEFAULT_SEEDS: u64 = 400;
const EXTENDED_SEEDS: u64 = 2000;

/// Each stage, and the stages that can follow it without `--force`.
const TRANSITIONS: [(CutoverStage, &[CutoverStage]); 11] = [
    (CutoverNone, &[CutoverPreparing]),
    (CutoverPreparing, &[CutoverClosing, CutoverUndoing]),
    (CutoverClosing, &[CutoverDraining, CutoverUndoing]),
    (CutoverDraining, &[CutoverSealing, CutoverUndoing]),
    (CutoverSealing, &[CutoverOpening, CutoverUndoing]),
    (CutoverOpening, &[CutoverReversing, CutoverSwitched]),
    (CutoverReversing, &[CutoverSwitched, CutoverFinishing]),
    (CutoverSwitched, &[CutoverPreparing, CutoverFinishing]),
    (CutoverUndoing, &[CutoverUndone]),
    (CutoverUndone, &[CutoverPreparing, CutoverFinishing]),
    (CutoverFinishing, &[CutoverFinished]),
];

#[test]
fn invariants_hold_through_every_transition() {
    let from = env_number("RAFT_DM_SIM_FROM", 1);
    let count = env_number("RAFT_DM_SIM_CUTOVER_SEEDS", DEFAULT_SEEDS);
    assert_invariants_hold(from, count);
}

fn assert_invariants_hold(from: u64, count: u64) {
    let (mut transitions, mut takeovers) = (Vec::new(), BTreeSet::new());
    for seed in from..from + count {
        let history = run_seed(seed, None);
        assert_eq!(
            history.violation,
            None,
            "\n{}\nreplay with RAFT_DM_SIM_FROM={seed} RAFT_DM_SIM_CUTOVER_SEEDS=1",
            history.lines.join("\n")
        );
        transitions.extend(history.transitions);
        takeovers.extend(history.takeovers);
    }
    let entries = |stage| transitions.iter().filter(|(_, to)| *to == stage).count();
    println!("{count} seeds: {} switches, {} undone", entries(CutoverOpening), entries(CutoverUndone));
    if count >= DEFAULT_SEEDS {
        let expected = TRANSITIONS.iter().flat_map(|(from, next)| next.iter().map(|to| (*from, *to)));
        assert_eq!(BTreeSet::from_iter(transitions), BTreeSet::from_iter(expected));
        for (stage, _) in TRANSITIONS {
            assert!(takeovers.contains(&stage), "no coordinator was replaced in {stage:?}");
        }
    }
}

#[test]
fn a_seed_always_produces_the_same_history() {
    for seed in 1..50 {
        assert_eq!(run_seed(seed, None).lines, run_seed(seed, None).lines, "seed {seed}");
    }
    assert_ne!(run_seed(1, None).lines, run_seed(2, None).lines);
}

fn assert_caught(defect: Defect, violation: Violation) {
    let seed = (1..=EXTENDED_SEEDS).find(|seed| run_seed(*seed, Some(defect)).violation == Some(violation));
    println!("{defect:?}: {violation:?} with seed {}", seed.expect("the defect was not noticed"));
}

#[test]
fn a_gate_that_does_not_kill_is_caught() {
    assert_caught(Defect::GateDoesNotKill, Violation::TwoWritableSides);
}

#[test]
fn a_gate_that_raft_does_not_confirm_is_caught() {
    assert_caught(Defect::GateNotConfirmed, Violation::TwoWritableSides);
}

#[test]
fn sessions_that_outlive_the_account_lock_are_caught() {
    assert_caught(Defect::SessionsSurvive, Violation::TwoWritableSides);
}

#[test]
fn a_drain_that_is_reported_early_is_caught() {
    assert_caught(Defect::DrainReportedEarly, Violation::LostWrite);
}

#[test]
fn triggers_left_on_the_idle_side_are_caught() {
    assert_caught(Defect::IdleSideKeepsTriggers, Violation::TriggerOnReplicatedRow);
}

#[test]
fn a_seal_that_does_not_fence_is_caught() {
    assert_caught(Defect::SealDoesNotFence, Violation::TriggerOnReplicatedRow);
}

#[test]
fn closing_without_a_committed_intent_is_caught() {
    assert_caught(Defect::IntentNotStored, Violation::NoWritableSide);
}

mod extended {
    use super::*;

    #[test]
    fn further_seeds_keep_the_invariants() {
        assert_invariants_hold(1, EXTENDED_SEEDS);
    }
}
