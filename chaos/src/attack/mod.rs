//! `dm-chaos attack`: the ledger and its checks at a cluster of the user's own, which is broken by the user's own commands.
mod plan;

use std::{
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use dm_proto::pb::QueryStatusListRequest;
use dm_tests::{Workload, WorkloadOptions, compare, wait_until, within};
use mysql_async::{Conn, prelude::Queryable};
use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IteratorRandom};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::plan::{Plan, Source};
use crate::{
    probe::{Probe, create_table},
    run::{
        checks::{self, Summary},
        masters, members,
        nemesis::Injected,
        page::page,
        report::{Report, Title},
        samples,
        timeline::Timeline,
    },
};

/// Bound on a command, and on what a database is asked.
const PATIENCE: Duration = Duration::from_secs(180);
/// How long a fault lasts, and the rest before the next one, in milliseconds.
const HOLD: std::ops::Range<u64> = 200..7000;
const REST: std::ops::Range<u64> = 500..3000;
/// Tables that the ledger consists of.
const TABLES: [&str; 5] = ["accounts", "ledger", "items", "heap", "failover_probe"];

/// What to do.
#[derive(Debug, Clone)]
pub struct Options {
    /// The file that names the cluster, its databases and the commands.
    pub file: PathBuf,
    pub seed: u64,
    /// Time in which faults are injected.
    pub time: Duration,
    /// Transactions per second at each source.
    pub tps: u32,
    /// How long rows may take to flow again after a fault, and tables to be equal at the end.
    pub patience: Duration,
    /// Where the report goes.
    pub out: PathBuf,
}

/// One source's ledger.
struct Ledger<'a> {
    source: &'a Source,
    workload: Workload,
    probe: Probe,
}

/// Runs it; true when nothing was found. What is broken when it is interrupted is mended first.
pub async fn run(options: Options) -> Result<bool> {
    let plan = Plan::read(&options.file)?;
    let command = format!(
        "dm-chaos attack {} --seed {} --minutes {} --tps {} --patience {}",
        options.file.display(),
        options.seed,
        options.time.as_secs_f64() / 60.0,
        options.tps,
        options.patience.as_secs()
    );
    println!("==> {command}");
    for source in &plan.sources {
        within(PATIENCE, &source.id, only_ours(source)).await?;
    }
    let target = within(PATIENCE, "connect to the target", Conn::new(plan.target()?)).await?;
    within(PATIENCE, "close a connection", target.disconnect()).await?;
    running(&plan, options.patience).await?;

    let timeline = Timeline::start();
    let mut ledgers = Vec::new();
    for (seed, source) in (1..).zip(&plan.sources) {
        let load = WorkloadOptions {
            schema: source.schema.clone(),
            tps: options.tps,
            seed,
            heap_in: 10,
            ..WorkloadOptions::default()
        };
        let workload = Workload::start(source.opts()?, load).await?;
        let mut conn = within(PATIENCE, &source.id, Conn::new(source.opts()?)).await?;
        create_table(&mut conn, &source.schema).await?;
        within(PATIENCE, "close a connection", conn.disconnect()).await?;
        let probe = Probe::start(source.opts()?, plan.target()?, &source.schema).await?;
        ledgers.push(Ledger { source, workload, probe });
    }
    let stop = CancellationToken::new();
    let interrupted = stop.clone();
    let _signal = AbortOnDropHandle::new(tokio::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            println!("==> interrupted: what is broken is mended, and the rows are compared");
            interrupted.cancel();
        }
    }));
    let gauges = ledgers.iter().map(|ledger| ledger.probe.gauge()).collect();
    let watched = stop.child_token();
    let samples = samples::samples(gauges, timeline.clone(), watched.clone());
    let samples = AbortOnDropHandle::new(tokio::spawn(samples));
    let members = members::watch(plan.security()?, plan.masters.clone(), timeline.clone(), watched.clone());
    let members = AbortOnDropHandle::new(tokio::spawn(members));

    let mut injected = Vec::new();
    let mut findings = Vec::new();
    if let Err(error) = attack(&plan, &ledgers, &options, &timeline, &stop, &mut injected).await {
        findings.push(format!("{error:#}"));
    }
    watched.cancel();
    let samples = within(PATIENCE, "end the sampling", samples).await?;
    within(PATIENCE, "end the watch of the members", members).await??;
    let mut summary = Summary::default();
    timeline.note("the writers stop".to_owned());
    let stopped = Instant::now();
    for ledger in ledgers {
        let id = &ledger.source.id;
        // Also where a server never came back: that is what the report is for.
        if let Err(error) = settle(&plan, ledger, options.patience, &mut summary).await {
            findings.push(format!("{id}: the checks themselves: {error:#}"));
        }
    }
    summary.converged = stopped.elapsed().as_secs_f64();
    findings.append(&mut summary.findings);
    let title = Title { command, scenario: "attack".to_owned(), seed: options.seed };
    let report = Report::new(title, &timeline, injected, samples, summary, findings);
    report.print();
    println!("==> {}", report.write(&options.out, &page(&report))?.display());
    println!("==> the ledger stays; to remove it, drop its schema at each source");
    Ok(report.findings.is_empty())
}

/// A schema with anything else in it is not ours to write to.
async fn only_ours(source: &Source) -> Result<()> {
    let mut conn = Conn::new(source.opts()?).await?;
    let tables: Vec<String> = conn
        .exec(
            "SELECT CAST(table_name AS CHAR) FROM information_schema.tables WHERE table_schema = ?",
            (&source.schema,),
        )
        .await?;
    conn.disconnect().await?;
    let foreign = tables.iter().find(|table| !TABLES.contains(&table.as_str()));
    if let Some(table) = foreign {
        bail!(
            "schema `{}` has a table `{table}`, which is none of the ledger: name another schema",
            source.schema
        );
    }
    Ok(())
}

/// Waits until every subtask runs in sync, as any master says it.
async fn running(plan: &Plan, patience: Duration) -> Result<()> {
    let masters = masters::clients(&plan.security()?, &plan.masters, Duration::from_secs(10))?;
    wait_until(patience, &format!("task {} to run on every source", plan.task), async || {
        let mut last = anyhow::anyhow!("no master is named");
        for mut master in masters.clone() {
            let request = QueryStatusListRequest { name: plan.task.clone(), ..Default::default() };
            match master.query_status(request).await {
                Ok(answer) => {
                    let answer = answer.into_inner();
                    for source in &plan.sources {
                        let of = answer.sources.iter().find(|s| {
                            s.source_status.as_ref().is_some_and(|status| status.source == source.id)
                        });
                        let stages: Vec<_> = of
                            .iter()
                            .flat_map(|s| &s.sub_task_status)
                            .map(|s| s.stage().as_str_name())
                            .collect();
                        ensure!(stages == ["Running"], "{}: {stages:?} {}", source.id, answer.msg);
                    }
                    return Ok(true);
                }
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    })
    .await
}

/// Breaks and mends, until the time is over or a person says so.
async fn attack(
    plan: &Plan,
    ledgers: &[Ledger<'_>],
    options: &Options,
    timeline: &Timeline,
    stop: &CancellationToken,
    injected: &mut Vec<Injected>,
) -> Result<()> {
    let mut random = StdRng::seed_from_u64(options.seed);
    flow(ledgers, Instant::now(), options.patience)
        .await
        .context("before any fault; does the task migrate the ledger's schema?")?;
    let end = Instant::now() + options.time;
    while Instant::now() < end && !stop.is_cancelled() {
        let (fault, command) = plan.faults.iter().choose(&mut random).context("no fault")?;
        let hold = Duration::from_millis(random.random_range(HOLD));
        let rest = Duration::from_millis(random.random_range(REST));
        timeline.note(fault.clone());
        let begun = Instant::now();
        let broken = shell(fault, command).await;
        if broken.is_ok() {
            stop.run_until_cancelled(tokio::time::sleep(hold)).await;
        }
        // Also when it was broken by half.
        if let Some(command) = plan.heal.get(fault) {
            shell(&format!("heal {fault}"), command).await?;
        }
        broken?;
        let healed = Instant::now();
        timeline.note(format!("healed: {fault}"));
        let mut entry = Injected::of_command(fault, timeline.seconds(begun), timeline.seconds(healed));
        let first_row = flow(ledgers, healed, options.patience).await;
        entry.first_row = first_row.as_ref().ok().map(Duration::as_secs_f64);
        injected.push(entry);
        first_row.with_context(|| format!("after {fault}"))?;
        running(plan, options.patience).await.with_context(|| format!("after {fault}"))?;
        timeline.note("whole again".to_owned());
        stop.run_until_cancelled(tokio::time::sleep(rest)).await;
    }
    Ok(())
}

/// Time until each source has a row at the target that was begun after `from`.
async fn flow(ledgers: &[Ledger<'_>], from: Instant, patience: Duration) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    for ledger in ledgers {
        let time = ledger.probe.failover(from, patience).await;
        longest = longest.max(time.with_context(|| ledger.source.id.clone())?);
    }
    Ok(longest)
}

/// Runs a command of the user's; its output is the user's to see.
async fn shell(name: &str, command: &str) -> Result<()> {
    let mut shell = tokio::process::Command::new("sh");
    // In a group of its own: Ctrl-C is for us, and must not end the command that mends.
    shell.args(["-c", command]).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    let status = within(PATIENCE, format!("the command of `{name}`"), shell.status()).await?;
    ensure!(status.success(), "the command of `{name}` ended with {status}");
    Ok(())
}

/// Ends a source's writers, and looks whether its ledger is whole and the same at both ends.
async fn settle(plan: &Plan, ledger: Ledger<'_>, patience: Duration, summary: &mut Summary) -> Result<()> {
    ledger.probe.stop().await?;
    summary.transactions += ledger.workload.stop().await?.transactions;
    let source = ledger.source;
    let ends = (source.opts()?, plan.target()?);
    let schemas = [source.schema.as_str()];
    let is_equal = || async { Ok(compare(ends.0.clone(), ends.1.clone(), &schemas).await?.is_equal()) };
    // After a timeout, the comparison below reports the differences.
    let _ = wait_until(patience, "the ledger to be equal", is_equal).await;
    checks::ledger(&source.id, ends, &schemas, summary).await
}
