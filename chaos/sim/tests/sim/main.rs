//! Seeded simulation of a whole cluster on one thread.
//!
//! These parts are the product's own code: the masters' state machine, scheduler, leader duties, sessions,
//! API server and openraft integration; the workers' sessions, authority, source manager, subtask actors and
//! retries; the target protocol, including its SQL; and gRPC and HTTP/2.
//!
//! These parts are simulated: the network (`net/`), clocks and randomness (`machine.rs`, `hosts.rs`), the
//! Raft log's disk (`dm_consensus::MemoryLog` instead of sled), the target server (`target_server/`), and the source
//! with the sync unit that reads it (`source.rs`). The members' small files (snapshots, stamp, authority) are
//! real. The product syncs them before it continues, so a crash cannot lose them.
//!
//! Each seed runs in its own process, so that global state cannot make two runs differ. `RAFT_DM_SIM_SEEDS`
//! sets the number of seeds (13 by default), and `RAFT_DM_SIM_FROM` the first seed. `replay` reads
//! `RAFT_DM_SIM_SEED`, `RAFT_DM_SIM_SWITCH` and `RAFT_DM_SIM_LOG` (a level such as `info`).
mod cutover;
mod ddl;
mod extra_connections;
mod hosts;
mod load_rounds;
mod machine;
mod net;
mod oracle;
mod processes;
mod runner;
mod source;
mod switch;
mod target_server;
mod world;

use dm_failpoints::Safeguard;
use runner::{Outcome, replay_line, run_all, run_one};
use switch::Switch;

/// One seed for each incident.
const DEFAULT_SEEDS: u64 = 13;

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| text.parse().unwrap())
}

/// Runs one seed in this process. The other tests spawn this test, and a developer runs it to reproduce a
/// failure.
#[test]
#[ignore = "runs the seed that RAFT_DM_SIM_SEED names"]
fn replay() {
    let switch = std::env::var("RAFT_DM_SIM_SWITCH").unwrap_or_else(|_| "none".to_owned());
    runner::run_in_process(
        env_number("RAFT_DM_SIM_SEED", 1),
        Switch::parse(&switch).expect("a known switch"),
    );
}

#[test]
fn invariants_hold_under_every_seed() {
    assert_invariants_hold(env_number("RAFT_DM_SIM_FROM", 1), env_number("RAFT_DM_SIM_SEEDS", DEFAULT_SEEDS));
}

fn assert_invariants_hold(from: u64, count: u64) {
    let begun = std::time::Instant::now();
    let outcomes = run_all(from..from + count, Switch::None, |_| false);
    let failed: Vec<&Outcome> = outcomes.iter().filter(|o| o.violation.is_some()).collect();
    for outcome in &failed {
        println!("{}\n    {}", outcome.text, replay_line(outcome.seed, Switch::None));
    }
    println!("{count} seeds in {:.1} s", begun.elapsed().as_secs_f64());
    for what in ["terms", "epochs", "commits", "transactions", "builds", "reads", "promises"] {
        println!("total {what}: {}", outcomes.iter().map(|o| o.count(what)).sum::<u64>());
    }
    // The runs are meaningful only if the faults cause elections and takeovers.
    let terms: u64 = outcomes.iter().map(|o| o.count("terms")).sum();
    let epochs: u64 = outcomes.iter().map(|o| o.count("epochs")).sum();
    assert!(terms >= 3 * count && epochs >= 5 * count, "{terms} terms and {epochs} epochs in {count} seeds");
    for what in ["builds", "reads"] {
        assert!(outcomes.iter().map(|o| o.count(what)).sum::<u64>() >= count, "too few {what}");
    }
    assert!(
        outcomes.iter().map(|o| o.count("promises")).sum::<u64>() >= count / 10,
        "too few promises tested"
    );
    assert!(
        failed.is_empty(),
        "{} of {count} seeds failed: {}",
        failed.len(),
        replay_line(failed[0].seed, Switch::None)
    );
}

#[test]
fn a_seed_always_produces_the_same_history() {
    let first: Vec<Outcome> = [3, 4, 5].map(|seed| run_one(seed, Switch::None)).into();
    for outcome in &first {
        let again = run_one(outcome.seed, Switch::None);
        assert_eq!(outcome.text, again.text, "seed {}", outcome.seed);
    }
    // Logging must not change the history.
    assert_eq!(runner::run_logged(3, Switch::None).text, first[0].text);
    assert_ne!(first[0].text, first[2].text, "different seeds produced the same history");
}

/// Asserts that `switch` causes a violation that contains one of `fragments`, within `max_seeds` seeds.
fn assert_caught(switch: Switch, max_seeds: u64, fragments: &[&str]) {
    let is_expected = |o: &Outcome| {
        o.violation.as_ref().is_some_and(|text| fragments.iter().any(|fragment| text.contains(fragment)))
    };
    let outcomes = run_all(1..max_seeds + 1, switch, is_expected);
    let others: Vec<&str> = outcomes.iter().filter_map(|o| o.violation.as_deref()).take(5).collect();
    let caught = outcomes.iter().find(|o| is_expected(o));
    let caught = caught
        .unwrap_or_else(|| panic!("{} was not noticed in {max_seeds} seeds; {others:?}", switch.name()));
    println!("{}: {} seeds: {}", switch.name(), outcomes.len(), caught.text);
}

#[test]
fn no_epoch_check_is_caught() {
    assert_caught(Switch::NoEpoch, 150, &["epoch of lane", "applied twice", "has no row"]);
}

#[test]
fn no_seq_check_is_caught() {
    assert_caught(Switch::NoSeq, 150, &["seq of lane", "applied twice", "has no row"]);
}

#[test]
fn ignoring_the_lost_commits_of_other_lanes_is_caught() {
    assert_caught(Switch::NoOtherLanes, 150, &["has no row"]);
}

#[test]
fn a_vote_that_is_not_flushed_is_caught() {
    // An assertion in openraft stops the second leader of a term before the simulation's own checks can see it.
    let assertion = "must be greater than the leader id of last_log_id";
    assert_caught(
        Switch::VoteNotFlushed,
        30,
        &[assertion, "lead in term", "two logs differ", "different states"],
    );
}

#[test]
fn a_stale_leader_that_is_obeyed_is_caught() {
    assert_caught(Switch::StaleLeaderObeyed, 60, &["and then"]);
}

#[test]
fn a_snapshot_that_loses_a_field_is_caught() {
    assert_caught(Switch::SnapshotLosesField, 20, &["different states"]);
}

#[test]
fn a_position_committed_before_its_rows_is_caught() {
    assert_caught(Switch::PositionFirst, 20, &["has no row"]);
}

#[test]
fn rows_that_overtake_a_postponed_done_record_are_caught() {
    assert_caught(Switch::RowsBeforeDone, 20, &["still has its intent"]);
}

#[test]
fn an_index_build_that_a_takeover_ignores_is_caught() {
    assert_caught(Switch::BuildsIgnored, 20, &["has outlived the takeover"]);
}

#[test]
fn a_tolerance_that_only_counts_the_masters_is_caught() {
    assert_caught(Switch::Without(Safeguard::AllPairs), 2, &["the status promised to tolerate"]);
}

#[test]
fn each_incident_needs_its_safeguard() {
    for (safeguard, fragment) in [
        (Safeguard::Reconnect, "a leader after DNS"),
        (Safeguard::Handover, "the leader to hand over"),
        (Safeguard::TargetCheck, "a planned move was allowed"),
        (Safeguard::Relocation, "to leave the worker without access"),
        (Safeguard::StandbyLogins, "the status promised a standby worker"),
        (Safeguard::LearnMasters, "to find the masters"),
        (Safeguard::AuthorityInMemory, "to report its disk"),
        (Safeguard::CatchUp, "follower log reversion"),
        (Safeguard::Witness, "the alarm for the lost entry"),
        (Safeguard::CompareStates, "to be in the minority"),
        (Safeguard::RejectClones, "the copy to exit"),
        (Safeguard::SuccessorConsent, "follows the drill"),
        (Safeguard::Retirement, "to retire"),
        (Safeguard::ConfirmRestored, "has written after the restore"),
    ] {
        assert_caught(Switch::Without(safeguard), 1, &[fragment]);
    }
}

/// Asserts that `switch` causes no violation in the first `seeds` seeds.
fn assert_harmless(switch: Switch, seeds: u64) {
    let outcomes = run_all(1..seeds + 1, switch, |outcome| outcome.violation.is_some());
    if let Some(failed) = outcomes.iter().find(|o| o.violation.is_some()) {
        panic!("{}\n    {}", failed.text, replay_line(failed.seed, switch));
    }
}

mod extended {
    use super::*;

    #[test]
    fn wrong_clocks_break_nothing() {
        assert_harmless(Switch::ClocksWrong, 15);
    }

    #[test]
    fn further_seeds_keep_the_invariants() {
        assert_invariants_hold(DEFAULT_SEEDS + 1, 200 - DEFAULT_SEEDS);
    }

    #[test]
    fn a_lease_that_is_ignored_breaks_nothing() {
        assert_harmless(Switch::LeaseIgnored, 6);
    }
}
