//! Seeded migrations with random servers, settings and statements. The source is the oracle: rows and definitions end
//! equal, or the task refuses or stops before any difference.
//!
//! | variable | effect |
//! |---|---|
//! | `RAFT_DM_DIFFERENTIAL_SEEDS=1000..2000` | runs these seeds instead of the fixed ones |
//! | `RAFT_DM_DIFFERENTIAL_LOAD=1` | makes the changes during the load, which copies two rows per round |
//! | `RAFT_DM_DIFFERENTIAL_HEALING=1` | gives the tasks `auto-repair` |
//! | `RAFT_DM_DIFFERENTIAL_GRAMMAR=FILE` | uses another grammar, without a rebuild |
//! | `RAFT_DM_DIFFERENTIAL_SCRIPTS=FILE` | replays the cases in a file, in the form in which they are printed |
//!
//! A long run exceeds nextest's time limit, so use `cargo test`:
//!
//! ```text
//! RAFT_DM_DIFFERENTIAL_SEEDS=1000..2000 cargo test --test sync -- --nocapture random_migrations
//! ```
mod background;
mod casts;
mod full_row_match;
mod grammar;
mod healing;
mod implicit_values;
mod known_differences;
mod merge;
mod needless_stops;
mod oracle;
mod outcome;
mod printed_definitions;
mod regressions;
mod row_order;
mod script;
mod servers;
mod side_effects;
mod snapshot;
mod transform;

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use dm_tests::{Pair, pairs};
use rand::RngExt as _;

use self::{
    grammar::{Generator, Grammar},
    outcome::Outcome,
    script::Case,
    servers::Servers,
};

const FIXED_SEEDS: [u64; 6] = [0, 1, 3, 10, 12, 61];
const KEY_CHANGE_SEEDS: [u64; 3] = [70, 76, 77];
const SHARED_TARGET_SEEDS: [u64; 6] = [70, 71, 72, 73, 74, 75];
/// Consecutive seeds share their servers, because starting a pair costs more than a case.
const SEEDS_PER_PAIR: u64 = 10;
/// A product that refuses everything never differs from the source, and must not pass.
const MIN_EQUAL_PERCENT: usize = 40;
/// The limit for tasks that heal, without the stops at something that the target cannot store.
const MAX_STOP_PERCENT: usize = 2;
const MIN_CASES_FOR_STOP_RATE: usize = 1000;
/// How often a rule is expanded until the source accepts the result.
const MAX_ATTEMPTS: usize = 5;
const STREAM_ROUNDS: usize = 8;

/// The versions, and whether the source has GTIDs.
type Setup = (Pair, bool);

enum Input {
    Seed(u64),
    /// A case whose changes happen during the load.
    DuringLoad(u64),
    /// A case in which a second client owns parts of the target.
    SharedTarget(u64),
    /// A case whose task has `transform` rules.
    Transformed(u64),
    Script(String),
}

fn all_seeds_heal() -> bool {
    std::env::var_os("RAFT_DM_DIFFERENTIAL_HEALING").is_some()
}

fn setup_for_seed(seed: u64) -> Setup {
    let group = (seed / SEEDS_PER_PAIR) as usize;
    (pairs::ALL[group % pairs::ALL.len()], group % 3 != 1)
}

/// Returns the cases that the environment variables select, or else the fixed seeds.
fn inputs() -> Result<Vec<(Setup, Input)>> {
    if let Some(scripts) = selected_scripts()? {
        return Ok(scripts.into_iter().map(|(setup, script)| (setup, Input::Script(script))).collect());
    }
    let is_during_load = std::env::var_os("RAFT_DM_DIFFERENTIAL_LOAD").is_some();
    Ok(inputs_for_seeds(
        selected_seeds(&FIXED_SEEDS)?,
        if is_during_load { Input::DuringLoad } else { Input::Seed },
    ))
}

fn selected_scripts() -> Result<Option<Vec<(Setup, String)>>> {
    let Some(path) = std::env::var_os("RAFT_DM_DIFFERENTIAL_SCRIPTS") else { return Ok(None) };
    parse_scripts(&std::fs::read_to_string(path)?).map(Some)
}

/// Splits cases in their printed form into the servers and the script of each.
fn parse_scripts(text: &str) -> Result<Vec<(Setup, String)>> {
    let parse = |case: &str| {
        let (header, script) = case.split_once('\n').context("a case has no steps")?;
        let [source, target, gtid] = header.split_whitespace().collect::<Vec<_>>()[..] else {
            bail!("expected `servers SOURCE TARGET gtid=BOOLEAN`: {header}")
        };
        Ok((((source.parse()?, target.parse()?), gtid == "gtid=true"), script.to_owned()))
    };
    format!("\n{text}").split("\nservers ").skip(1).map(parse).collect()
}

fn selected_seeds(fixed: &[u64]) -> Result<Vec<u64>> {
    Ok(match std::env::var("RAFT_DM_DIFFERENTIAL_SEEDS") {
        Ok(range) => {
            let (first, end) = range.split_once("..").context("expected seeds as FIRST..END")?;
            (first.parse::<u64>()?..end.parse()?).collect()
        }
        Err(_) => fixed.to_vec(),
    })
}

/// Returns the cases in an order in which those with the same servers are adjacent.
fn inputs_for_seeds(mut seeds: Vec<u64>, input: fn(u64) -> Input) -> Vec<(Setup, Input)> {
    seeds.sort_by_cached_key(|seed| format!("{:?}", setup_for_seed(*seed)));
    seeds.into_iter().map(|seed| (setup_for_seed(seed), input(seed))).collect()
}

/// Runs one expansion of a rule, and another one if the source rejects it.
async fn apply_rule(case: &mut Case<'_>, generator: &mut Generator<'_>, rule: &str) -> Result<()> {
    for _ in 0..MAX_ATTEMPTS {
        let before = (case.script.len(), case.accepted);
        for line in generator.lines(rule, case.source())? {
            case.run_step(&line).await?;
        }
        if case.script.len() == before.0 || case.accepted > before.1 {
            break;
        }
    }
    Ok(())
}

/// Chooses the settings, and creates the first tables.
async fn prepare_source(case: &mut Case<'_>, generator: &mut Generator<'_>, heals: bool) -> Result<()> {
    if heals {
        case.run_step("heal").await?;
    }
    for line in generator.lines("setup", case.source())? {
        case.run_step(&line).await?;
    }
    for _ in 0..generator.random.random_range(1..=3) {
        apply_rule(case, generator, "populated_table").await?;
        apply_rule(case, generator, "change").await?;
    }
    Ok(())
}

async fn run_steps_during_load(case: &mut Case<'_>, grammar: &Grammar, seed: u64, heals: bool) -> Result<()> {
    let mut generator = Generator::new(grammar, seed);
    case.run_step("verify").await?;
    prepare_source(case, &mut generator, heals).await?;
    apply_rule(case, &mut generator, "ranged_table").await?;
    case.run_steps("start-slowly\ncopying ranged").await?;
    // A second change of the key would often restart the table, and so hide the result of the first.
    apply_rule(case, &mut generator, "key_change").await?;
    for _ in 0..STREAM_ROUNDS {
        apply_rule(case, &mut generator, "change").await?;
        apply_rule(case, &mut generator, "change").await?;
        case.run_step("round").await?;
    }
    Ok(())
}

async fn run_random_steps(case: &mut Case<'_>, grammar: &Grammar, seed: u64, heals: bool) -> Result<()> {
    let mut generator = Generator::new(grammar, seed);
    case.run_step("verify").await?;
    prepare_source(case, &mut generator, heals).await?;
    case.run_step("start").await?;
    for _ in 0..STREAM_ROUNDS {
        if generator.random.random_ratio(1, 5) {
            case.run_step("pause").await?;
        }
        for _ in 0..generator.random.random_range(1..=4) {
            apply_rule(case, &mut generator, "change").await?;
        }
        case.run_step("compare").await?;
    }
    Ok(())
}

async fn run_steps_on_shared_target(case: &mut Case<'_>, grammar: &Grammar, seed: u64) -> Result<()> {
    let mut generator = Generator::new(grammar, seed);
    for line in generator.lines("shared_target", case.source())? {
        case.run_step(&line).await?;
    }
    Ok(())
}

/// Runs one case. Returns the executed steps and the outcome, even if the case could not be completed.
async fn run_case(
    servers: &mut Servers,
    grammar: &Grammar,
    input: &Input,
    heals: bool,
) -> (Vec<String>, Result<Outcome>) {
    let mut case = Case::new(servers);
    let outcome = async {
        match input {
            Input::Seed(seed) => run_random_steps(&mut case, grammar, *seed, heals).await?,
            Input::DuringLoad(seed) => run_steps_during_load(&mut case, grammar, *seed, heals).await?,
            Input::SharedTarget(seed) => run_steps_on_shared_target(&mut case, grammar, *seed).await?,
            Input::Transformed(seed) => transform::run_steps_with_rules(&mut case, grammar, *seed).await?,
            Input::Script(script) => case.run_steps(script).await?,
        }
        case.finish().await
    }
    .await;
    (case.script, outcome)
}

#[tokio::test(flavor = "multi_thread")]
async fn random_migrations_end_equal_or_stop_in_time() -> Result<()> {
    run_inputs(&inputs()?, all_seeds_heal()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_migrations_with_healing() -> Result<()> {
    run_inputs(&inputs()?, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_changes_during_the_load_loses_no_row() -> Result<()> {
    run_inputs(&inputs_for_seeds(KEY_CHANGE_SEEDS.to_vec(), Input::DuringLoad), false).await
}

/// Healing may leave a protected table to the user, so the share of stops does not matter.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_second_client_owns_survives() -> Result<()> {
    let results =
        run_cases(&inputs_for_seeds(selected_seeds(&SHARED_TARGET_SEEDS)?, Input::SharedTarget), true)
            .await?;
    let failed = Vec::from_iter(results.iter().filter(|result| result.has_failed).map(|result| &result.name));
    ensure!(failed.is_empty(), "these cases failed; their scripts are printed above: {failed:?}");
    ensure!(results.iter().any(|result| result.label == Outcome::Equal.label()), "every case has stopped");
    Ok(())
}

async fn run_inputs(inputs: &[(Setup, Input)], heals: bool) -> Result<()> {
    let results = run_cases(inputs, heals).await?;
    let failed = check_shares(&results, heals)?;
    ensure!(failed.is_empty(), "these cases failed; their scripts are printed above: {failed:?}");
    Ok(())
}

/// How one case has ended.
struct CaseResult {
    name: String,
    /// The name under which the outcome is counted.
    label: String,
    /// Whether the case has found a difference or is incomplete.
    has_failed: bool,
}

impl CaseResult {
    /// Prints a case in the form in which it can be replayed, and classifies its outcome.
    fn print(
        name: String,
        ((source, target), gtid): Setup,
        script: &[String],
        outcome: &Result<Outcome>,
        heals: bool,
    ) -> Self {
        println!("servers {source} {target} gtid={gtid}\n{}", script.join("\n"));
        let (label, details) = match outcome {
            Ok(outcome @ Outcome::Stopped(error)) if heals && healing::is_unstorable(error, script) => {
                (format!("unstorable {}", error.code), format!("unstorable, {outcome}"))
            }
            Ok(outcome) => (outcome.label(), outcome.to_string()),
            Err(error) => ("INCOMPLETE".to_owned(), format!("INCOMPLETE: {error:#}")),
        };
        println!("-- {name}, {source} to {target}: {}\n", details.replace('\n', "\n-- "));
        Self { name, label, has_failed: matches!(outcome, Ok(Outcome::Different(_)) | Err(_)) }
    }
}

fn read_grammar() -> Result<String> {
    Ok(match std::env::var_os("RAFT_DM_DIFFERENTIAL_GRAMMAR") {
        Some(path) => std::fs::read_to_string(path)?,
        None => [include_str!("differential/grammar.txt"), transform::GRAMMAR].concat(),
    })
}

/// Runs the cases one after the other, and prints their scripts.
async fn run_cases(inputs: &[(Setup, Input)], heals: bool) -> Result<Vec<CaseResult>> {
    let grammar = read_grammar()?;
    let mut running: Option<(Setup, Servers)> = None;
    let mut results = Vec::new();
    for (number, (setup, input)) in inputs.iter().enumerate() {
        let &((source, target), gtid) = setup;
        let mut servers = match running.take().filter(|(previous, _)| previous == setup) {
            Some((_, servers)) => servers,
            None => Servers::start((source, target), gtid).await?,
        };
        let (script, outcome) =
            Box::pin(run_case(&mut servers, &Grammar::parse(&grammar, source)?, input, heals)).await;
        let name = match input {
            Input::Seed(seed)
            | Input::DuringLoad(seed)
            | Input::SharedTarget(seed)
            | Input::Transformed(seed) => format!("seed {seed}"),
            Input::Script(_) => format!("script {}", number + 1),
        };
        results.push(CaseResult::print(name, *setup, &script, &outcome, heals));
        // An incomplete case has not restored its servers.
        running = outcome.is_ok().then_some((*setup, servers));
    }
    Ok(results)
}

/// Checks the shares of stopped and of equal cases, and returns the names of the failed cases.
fn check_shares(results: &[CaseResult], heals: bool) -> Result<Vec<&str>> {
    let mut counts = BTreeMap::<String, usize>::new();
    for result in results {
        *counts.entry(result.label.clone()).or_default() += 1;
    }
    println!("-- {} cases: {counts:?}", results.len());
    let stops: usize =
        counts.iter().filter(|(label, _)| label.starts_with("stopped")).map(|(_, count)| count).sum();
    let is_significant = heals && results.len() >= MIN_CASES_FOR_STOP_RATE;
    ensure!(!is_significant || stops * 100 < results.len() * MAX_STOP_PERCENT, "too many stops: {counts:?}");
    let equal = counts.get(&Outcome::Equal.label()).copied().unwrap_or(0);
    ensure!(
        equal > 0 && equal * 100 >= results.len() * MIN_EQUAL_PERCENT,
        "too few cases ended equal: {counts:?}"
    );
    Ok(results.iter().filter(|result| result.has_failed).map(|result| result.name.as_str()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oracle_sees_a_damaged_row_and_a_damaged_definition() -> Result<()> {
    let mut servers = Servers::start(pairs::MARIADB_TO_MARIADB, true).await?;
    let migration = "CREATE DATABASE d1
        CREATE TABLE d1.t (id INT PRIMARY KEY, f FLOAT, s VARCHAR(5) DEFAULT 'a', KEY k (s))
        INSERT INTO d1.t VALUES (1, 1.0000001, 'x')
        start";
    let stop = "on-target INSERT INTO d1.t (id) VALUES (2)\nINSERT INTO d1.t (id) VALUES (2)";
    assert!(matches!(servers.replay(migration).await?, Outcome::Equal));
    assert!(matches!(servers.replay(&format!("{migration}\n{stop}")).await?, Outcome::Stopped(_)));
    for (damage, then, expected) in [
        ("UPDATE d1.t SET f = 1", "", "d1.t: rows"),
        ("ALTER TABLE d1.t ALTER s SET DEFAULT 'A'", "", "d1.t: definition: Default of 's'"),
        ("ALTER TABLE d1.t DROP KEY k", stop, "d1.t: definition: Index of 'index k'"),
        ("UPDATE d1.t SET s = 'x '", stop, "d1.t: rows"),
    ] {
        let outcome = servers.replay(&format!("{migration}\non-target {damage}\n{then}")).await?;
        assert!(
            matches!(&outcome, Outcome::Different(found) if found[0].starts_with(expected)),
            "{damage}: {outcome}"
        );
    }
    Ok(())
}

mod extended {
    use super::*;

    /// A long run also finds the differences that `docs/reference/values.md` lists, and statements that crash a server.
    const MAX_FAILED_PERCENT: usize = 1;

    #[tokio::test(flavor = "multi_thread")]
    async fn few_migrations_with_healing_stop() -> Result<()> {
        let seeds = (40_000..).take(MIN_CASES_FOR_STOP_RATE).collect();
        run_concurrently(&inputs_for_seeds(seeds, Input::Seed), true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn many_migrations_with_rules() -> Result<()> {
        let seeds = selected_seeds(&Vec::from_iter(50_000..50_240))?;
        run_concurrently(&inputs_for_seeds(seeds, Input::Transformed), false).await
    }

    async fn run_concurrently(inputs: &[(Setup, Input)], heals: bool) -> Result<()> {
        let parts = inputs.chunks(inputs.len().div_ceil(6)).map(|part| Box::pin(run_cases(part, heals)));
        let results: Vec<CaseResult> =
            futures::future::try_join_all(parts).await?.into_iter().flatten().collect();
        let failed = check_shares(&results, heals)?;
        ensure!(failed.len() * 100 < results.len() * MAX_FAILED_PERCENT, "too many cases failed: {failed:?}");
        Ok(())
    }
}
