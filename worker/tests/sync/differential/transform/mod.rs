//! Seeded migrations with `transform` rules. The source server itself applies the rules to a copy of each table, and the
//! target must end equal to these copies.
//!
//! Most cases have only statements that give a plain task no reason to stop. Such a task may stop only for a cause
//! that the test has predicted, with the code for that cause, and must stop if no table would be correct. The other cases
//! have the statements of all other seeds, and may stop before any difference.
//!
//! ```text
//! RAFT_DM_DIFFERENTIAL_SEEDS=1000..2000 cargo test --test sync -- --nocapture random_rules
//! ```
mod columns;
mod expectation;
mod leaks;
mod negative_controls;
mod predictions;
mod regressions;
mod rules;
mod scratch_copy;

use anyhow::Result;
use rand::RngExt as _;

pub(super) use self::{expectation::Expectation, scratch_copy::SCRATCH_DATABASE};
use super::{
    Input, apply_rule,
    grammar::{Generator, Grammar},
    inputs_for_seeds, run_inputs,
    script::Case,
    selected_seeds,
};

pub(super) const GRAMMAR: &str = include_str!("grammar.txt");

const FIXED_SEEDS: [u64; 8] = [20, 21, 22, 23, 70, 71, 72, 73];
const ROUNDS: usize = 6;
/// One of this many seeds has the statements of the plain cases.
const UNUSUAL_SEED_INTERVAL: u64 = 5;

pub(super) async fn run_steps_with_rules(case: &mut Case<'_>, grammar: &Grammar, seed: u64) -> Result<()> {
    let mut generator = Generator::new(grammar, seed);
    let is_unusual = (seed + 1).is_multiple_of(UNUSUAL_SEED_INTERVAL);
    let (setup, change) =
        if is_unusual { ("unusual_rule_setup", "change") } else { ("rule_setup", "rule_change") };

    run_once(case, &mut generator, setup).await?;
    for rule in ["ruled_tables", "rule_table", change] {
        apply_rule(case, &mut generator, rule).await?;
    }
    run_once(case, &mut generator, "rules").await?;

    if generator.random.random_ratio(1, 4) {
        case.run_step("start-slowly").await?;
        for _ in 0..ROUNDS {
            case.run_step("round").await?;
            apply_rule(case, &mut generator, change).await?;
        }
        run_once(case, &mut generator, "load_end").await?;
    } else {
        case.run_step("start").await?;
    }

    for _ in 0..ROUNDS {
        if generator.random.random_ratio(1, 4) {
            case.run_step("pause").await?;
        }
        for _ in 0..generator.random.random_range(2..=5) {
            apply_rule(case, &mut generator, change).await?;
            run_once(case, &mut generator, "interruption").await?;
        }
        case.run_step("compare").await?;
    }

    run_once(case, &mut generator, "last_change").await
}

/// Runs one expansion of a rule, whether or not the source accepts its statements.
async fn run_once(case: &mut Case<'_>, generator: &mut Generator<'_>, rule: &str) -> Result<()> {
    for line in generator.lines(rule, case.source())? {
        case.run_step(&line).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn random_rules_give_the_tables_that_the_server_derives() -> Result<()> {
    run_inputs(&inputs_for_seeds(selected_seeds(&FIXED_SEEDS)?, Input::Transformed), false).await
}
