//! Two to four shards on one or two sources run random DDL in random interleavings, under a real master. Once they have
//! the same definition, the target has that definition and the union of their rows, or the task has stopped or named
//! the columns that differ. At a conflict, the test follows the printed advice, and the rows must end equal.
//! The variables for seeds, grammar and scripts apply as in the parent module.
mod advice;
mod case;
mod cluster;
mod oracle;
mod regressions;

use std::{collections::VecDeque, sync::Arc};

use anyhow::{Context, Result, ensure};
use rand::{RngExt as _, seq::IteratorRandom as _};

use self::{case::MergeCase, cluster::MergeCluster};
use super::{
    CaseResult, MAX_ATTEMPTS, Setup, check_shares,
    grammar::{Generator, Grammar},
    outcome::Outcome,
    read_grammar, selected_scripts, selected_seeds, setup_for_seed,
    snapshot::Snapshot,
};

const DDL_SEEDS: [u64; 6] = [70, 71, 73, 74, 77, 78];
const SETTINGS_SEEDS: [u64; 5] = [70, 73, 75, 77, 78];
const CONFLICT_SEEDS: [u64; 2] = [70, 74];
const ROUNDS: usize = 4;
/// An empty table outside the task, on which statements are drawn before the shards run them.
const MODEL: (&str, &str) = ("d2", "shard");
/// A merge has no use for these parts of the grammar.
const EXCLUDED: [&str; 5] = ["RENAME TO", "TO TABLE", "REFERENCES", "VERSIONING", "ENGINE ="];

enum Input {
    Ddl(u64),
    /// Works like `Ddl` with the statements of `conflicts.txt`.
    Conflicts(u64),
    Settings(u64),
    Script(String),
}

/// Expands a rule for one table of a source, and writes `{t}` for its name. `hidden` are columns that the rule must not
/// choose.
async fn draw(
    case: &mut MergeCase<'_>,
    generator: &mut Generator<'_>,
    rule: &str,
    (source, name): (usize, (&str, &str)),
    hidden: &[&str],
) -> Result<Vec<String>> {
    let mut snapshot = Snapshot::default();
    if let Some(mut table) = case.table(source, name).await? {
        Arc::make_mut(&mut table.definition).columns.retain(|column| !hidden.contains(&column.name.as_str()));
        snapshot.tables.insert((MODEL.0.to_owned(), MODEL.1.to_owned()), table);
    }
    let lines = generator.lines(rule, &snapshot)?;
    Ok(lines.iter().map(|line| line.replace("d2.`shard`", "{t}").replace("d2.shard", "{t}")).collect())
}

/// Returns whether two shards may get the same value in a unique key after a statement. No table can hold their union
/// then, and safe mode overwrites a row instead of stopping.
fn may_collide(statement: &str) -> bool {
    let has_any = |words: &[&str]| words.iter().any(|word| statement.contains(word));
    (has_any(&["UNIQUE", "ADD PRIMARY", "SERIAL"]) && !has_any(&["CREATE TABLE", "(id,", ", id)"]))
        || (statement.contains("uid") && has_any(&["MODIFY", "CHANGE", "RENAME COLUMN", "SET DEFAULT"]))
}

/// Returns statements of a rule that the model has accepted.
async fn draw_ddl(
    case: &mut MergeCase<'_>,
    generator: &mut Generator<'_>,
    rule: &str,
) -> Result<Vec<String>> {
    let mut accepted = Vec::new();
    for _ in 0..MAX_ATTEMPTS * 2 {
        for line in draw(case, generator, rule, (0, MODEL), &["id"]).await? {
            let usual = line.split(" <or> ").next().context("no statement")?.replace("{t}", "d2.shard");
            if EXCLUDED.iter().any(|words| line.contains(words))
                || (case.is_in_safe_mode() && may_collide(&line))
                || case.try_on_source(0, &usual).await?.is_some()
            {
                break;
            }
            accepted.push(line);
        }
        if !accepted.is_empty() {
            break;
        }
    }
    Ok(accepted)
}

async fn change_rows(
    case: &mut MergeCase<'_>,
    generator: &mut Generator<'_>,
    rule: &str,
    shard: usize,
) -> Result<()> {
    let name = format!("t_{}", shard + 1);
    for line in draw(case, generator, rule, (case.shards[shard], ("d1", &name)), &["id", "uid"]).await? {
        case.run_steps(&format!("on {} {line}", shard + 1)).await?;
    }
    Ok(())
}

async fn run_random_ddl(case: &mut MergeCase<'_>, generator: &mut Generator<'_>, rule: &str) -> Result<()> {
    case.run_steps(&generator.lines("merge_setup", &Snapshot::default())?.join("\n")).await?;
    let (before, after) = if case.is_incremental() { ("start", "compare") } else { ("", "start") };
    let create = draw_ddl(case, generator, "shard_table").await?.concat();
    case.run_steps(&format!("{before}\non all {create}")).await?;
    for shard in 0..case.shards.len() {
        change_rows(case, generator, "shard_rows", shard).await?;
    }
    case.run_steps(after).await?;
    for _ in 0..ROUNDS {
        if case.outcome.is_none() {
            run_round(case, generator, rule).await?;
        }
    }
    Ok(())
}

/// Runs a few statements on every shard, each shard at its own pace, and compares.
async fn run_round(case: &mut MergeCase<'_>, generator: &mut Generator<'_>, rule: &str) -> Result<()> {
    let count = case.shards.len();
    let mut pending = vec![VecDeque::new(); count];
    for _ in 0..generator.random.random_range(1..=2) {
        for line in draw_ddl(case, generator, rule).await? {
            let (usual, other) = line.split_once(" <or> ").unwrap_or((&line, &line));
            let dissenter = generator.random.random_range(0..count);
            for (shard, statements) in pending.iter_mut().enumerate() {
                statements.push_back(if shard == dissenter { other } else { usual }.to_owned());
            }
        }
    }
    while let Some(shard) =
        (0..count).filter(|shard| !pending[*shard].is_empty()).choose(&mut generator.random)
    {
        let statement = pending[shard].pop_front().context("no statement")?;
        case.run_steps(&format!("on {} {statement}", shard + 1)).await?;
        for writer in [shard, generator.random.random_range(0..count)] {
            change_rows(case, generator, "shard_dml", writer).await?;
        }
        match generator.random.random_range(0..40) {
            0 => case.run_steps("kill").await?,
            1..20 => case.run_steps("settle").await?,
            _ => {}
        }
    }
    case.run_steps("compare").await
}

/// Runs one case. Returns the executed steps and the outcome, even if the case could not be completed.
async fn run_case(cluster: &mut MergeCluster, input: &Input) -> Result<(Vec<String>, Result<Outcome>)> {
    let rules = format!("{}\n{}", read_grammar()?, include_str!("conflicts.txt"));
    let grammar = Grammar::parse(&rules, cluster.oracle.pair.0)?;
    let mut case = MergeCase::new(cluster).await?;
    let result = match input {
        Input::Ddl(seed) => {
            run_random_ddl(&mut case, &mut Generator::new(&grammar, *seed), "shard_ddl").await
        }
        Input::Conflicts(seed) => {
            run_random_ddl(&mut case, &mut Generator::new(&grammar, *seed), "shard_conflict").await
        }
        Input::Settings(seed) => {
            let lines = Generator::new(&grammar, *seed).lines("any_settings", &Snapshot::default())?;
            case.run_steps(&lines.join("\n")).await
        }
        Input::Script(script) => case.run_steps(script).await,
    };
    let MergeCase { script, outcome, .. } = case;
    let result = result.and(cluster.clean_up().await);
    Ok((script, cluster.fixture.cluster.attach_logs(result).map(|()| outcome.unwrap_or(Outcome::Equal))))
}

/// Runs the cases that the environment selects, or else the `fixed` seeds, and prints their scripts.
async fn run_cases(fixed: &[u64], input: fn(u64) -> Input) -> Result<Vec<CaseResult>> {
    let inputs: Vec<(Setup, Input)> = match selected_scripts()? {
        Some(scripts) => scripts.into_iter().map(|(setup, script)| (setup, Input::Script(script))).collect(),
        None => selected_seeds(fixed)?.into_iter().map(|seed| (setup_for_seed(seed), input(seed))).collect(),
    };
    let mut running: Option<(Setup, MergeCluster)> = None;
    let mut results = Vec::new();
    for (number, (setup, input)) in inputs.into_iter().enumerate() {
        let mut cluster = match running.take().filter(|(previous, _)| *previous == setup) {
            Some((_, cluster)) => cluster,
            None => MergeCluster::start(setup).await?,
        };
        let (script, outcome) = Box::pin(run_case(&mut cluster, &input)).await?;
        let name = match input {
            Input::Ddl(seed) | Input::Conflicts(seed) | Input::Settings(seed) => format!("seed {seed}"),
            Input::Script(_) => format!("script {}", number + 1),
        };
        results.push(CaseResult::print(name, setup, &script, &outcome, false));
        running = outcome.is_ok().then_some((setup, cluster));
    }
    Ok(results)
}

#[tokio::test(flavor = "multi_thread")]
async fn random_merges_end_equal_or_name_the_difference() -> Result<()> {
    let results = run_cases(&DDL_SEEDS, Input::Ddl).await?;
    let failed = check_shares(&results, false)?;
    ensure!(failed.is_empty(), "these cases failed; their scripts are printed above: {failed:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn random_conflicts_end_equal_after_the_advice() -> Result<()> {
    require_equal(&run_cases(&CONFLICT_SEEDS, Input::Conflicts).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_setting_stops_an_ordinary_task() -> Result<()> {
    require_equal(&run_cases(&SETTINGS_SEEDS, Input::Settings).await?)
}

fn require_equal(results: &[CaseResult]) -> Result<()> {
    let failed = Vec::from_iter(
        results.iter().filter(|result| result.label != Outcome::Equal.label()).map(|r| &r.name),
    );
    ensure!(failed.is_empty(), "these cases did not end equal; their scripts are printed above: {failed:?}");
    Ok(())
}
