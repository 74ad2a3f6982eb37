//! `dm-chaos attack` injects faults into the user's cluster with the user's commands, while it writes and
//! checks a set of test tables (the ledger).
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
        report::{Report, RunIdentity},
        samples,
        timeline::Timeline,
    },
};

/// The timeout for a shell command or a database query.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(180);
const FAULT_DURATION_MS: std::ops::Range<u64> = 200..7000;
const FAULT_INTERVAL_MS: std::ops::Range<u64> = 500..3000;
const LEDGER_TABLES: [&str; 5] = ["accounts", "ledger", "items", "heap", "failover_probe"];

/// The options of `dm-chaos attack`.
#[derive(Debug, Clone)]
pub struct Options {
    /// The file that names the cluster, its databases and the commands.
    pub file: PathBuf,
    pub seed: u64,
    /// How long to inject faults.
    pub time: Duration,
    /// Transactions per second on each source.
    pub tps: u32,
    /// The timeout for replication to resume after a fault, and for the tables to match at the end.
    pub recovery_timeout: Duration,
    /// The directory for the report.
    pub out: PathBuf,
}

/// The writers and the failover probe of one source.
struct Ledger<'a> {
    source: &'a Source,
    workload: Workload,
    probe: Probe,
}

/// Injects faults, checks the ledger and writes the report. Returns true if there are no findings. After
/// Ctrl-C, the active fault is healed first.
pub async fn run(options: Options) -> Result<bool> {
    let plan = Plan::read(&options.file)?;
    let command = format!(
        "dm-chaos attack {} --seed {} --minutes {} --tps {} --patience {}",
        options.file.display(),
        options.seed,
        options.time.as_secs_f64() / 60.0,
        options.tps,
        options.recovery_timeout.as_secs()
    );
    println!("==> {command}");
    for source in &plan.sources {
        within(OPERATION_TIMEOUT, &source.id, check_schema_is_dedicated(source)).await?;
    }
    let target = within(OPERATION_TIMEOUT, "connect to the target", Conn::new(plan.target()?)).await?;
    within(OPERATION_TIMEOUT, "close a connection", target.disconnect()).await?;
    wait_task_running(&plan, options.recovery_timeout).await?;

    let timeline = Timeline::start();
    let mut ledgers = Vec::new();
    for (seed, source) in (1..).zip(&plan.sources) {
        let load = WorkloadOptions {
            schema: source.schema.clone(),
            tps: options.tps,
            seed,
            heap_one_in: 10,
            ..WorkloadOptions::default()
        };
        let workload = Workload::start(source.opts()?, load).await?;
        let mut conn = within(OPERATION_TIMEOUT, &source.id, Conn::new(source.opts()?)).await?;
        create_table(&mut conn, &source.schema).await?;
        within(OPERATION_TIMEOUT, "close a connection", conn.disconnect()).await?;
        let probe = Probe::start(source.opts()?, plan.target()?, &source.schema).await?;
        ledgers.push(Ledger { source, workload, probe });
    }
    let stop = CancellationToken::new();
    let interrupted = stop.clone();
    let _signal = AbortOnDropHandle::new(tokio::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            println!("==> interrupted: healing the active fault, then comparing the rows");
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
    if let Err(error) = inject_faults(&plan, &ledgers, &options, &timeline, &stop, &mut injected).await {
        findings.push(format!("{error:#}"));
    }
    watched.cancel();
    let samples = within(OPERATION_TIMEOUT, "stop the sampler", samples).await?;
    within(OPERATION_TIMEOUT, "stop the member monitor", members).await??;
    let mut summary = Summary::default();
    timeline.record("stopping the writers".to_owned());
    let stopped = Instant::now();
    for ledger in ledgers {
        let id = &ledger.source.id;
        // Write the report even if a server never recovered.
        if let Err(error) = stop_and_check_ledger(&plan, ledger, options.recovery_timeout, &mut summary).await
        {
            findings.push(format!("{id}: cannot complete the checks: {error:#}"));
        }
    }
    summary.converged = stopped.elapsed().as_secs_f64();
    findings.append(&mut summary.findings);
    let title = RunIdentity { command, scenario: "attack".to_owned(), seed: options.seed };
    let report = Report::new(title, &timeline, injected, samples, summary, findings);
    report.print();
    println!("==> {}", report.write(&options.out, &page(&report))?.display());
    println!("==> the ledger tables were kept; to remove them, drop their schema on each source");
    Ok(report.findings.is_empty())
}

/// Fails if the source's schema contains a table that is not part of the ledger, to avoid writing into real
/// data.
async fn check_schema_is_dedicated(source: &Source) -> Result<()> {
    let mut conn = Conn::new(source.opts()?).await?;
    let tables: Vec<String> = conn
        .exec(
            "SELECT CAST(table_name AS CHAR) FROM information_schema.tables WHERE table_schema = ?",
            (&source.schema,),
        )
        .await?;
    conn.disconnect().await?;
    let foreign = tables.iter().find(|table| !LEDGER_TABLES.contains(&table.as_str()));
    if let Some(table) = foreign {
        bail!(
            "schema `{}` contains table `{table}`, which is not a dm-chaos test table; set `schema` to an \
             unused schema",
            source.schema
        );
    }
    Ok(())
}

/// Waits until a master reports the task as running on every source.
async fn wait_task_running(plan: &Plan, timeout: Duration) -> Result<()> {
    let masters = masters::clients(&plan.security()?, &plan.masters, Duration::from_secs(10))?;
    wait_until(timeout, &format!("task {} to run on every source", plan.task), async || {
        let mut last = anyhow::anyhow!("`masters` contains no address");
        for mut master in masters.clone() {
            let request = QueryStatusListRequest { name: plan.task.clone(), ..Default::default() };
            match master.query_status(request).await {
                Ok(response) => {
                    let response = response.into_inner();
                    for source in &plan.sources {
                        let source_response = response.sources.iter().find(|s| {
                            s.source_status.as_ref().is_some_and(|status| status.source == source.id)
                        });
                        let stages: Vec<_> = source_response
                            .iter()
                            .flat_map(|s| &s.sub_task_status)
                            .map(|s| s.stage().as_str_name())
                            .collect();
                        ensure!(stages == ["Running"], "{}: {stages:?} {}", source.id, response.msg);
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

/// Injects and heals one fault at a time, until the time is up or `stop` is cancelled.
async fn inject_faults(
    plan: &Plan,
    ledgers: &[Ledger<'_>],
    options: &Options,
    timeline: &Timeline,
    stop: &CancellationToken,
    injected: &mut Vec<Injected>,
) -> Result<()> {
    let mut random = StdRng::seed_from_u64(options.seed);
    wait_for_replication(ledgers, Instant::now(), options.recovery_timeout).await.context(
        "no rows reached the target before the first fault; check that the task migrates the schemas \
         listed in [[sources]]",
    )?;
    let end = Instant::now() + options.time;
    while Instant::now() < end && !stop.is_cancelled() {
        let (fault, command) =
            plan.faults.iter().choose(&mut random).context("the [faults] section is empty")?;
        let hold = Duration::from_millis(random.random_range(FAULT_DURATION_MS));
        let rest = Duration::from_millis(random.random_range(FAULT_INTERVAL_MS));
        timeline.record(fault.clone());
        let begun = Instant::now();
        let broken = run_shell_command(fault, command).await;
        if broken.is_ok() {
            stop.run_until_cancelled(tokio::time::sleep(hold)).await;
        }
        // Heal even if the command failed, because it may have taken partial effect.
        if let Some(command) = plan.heal.get(fault) {
            run_shell_command(&format!("heal {fault}"), command).await?;
        }
        broken?;
        let healed = Instant::now();
        timeline.record(format!("healed: {fault}"));
        let mut entry = Injected::from_command(fault, timeline.seconds(begun), timeline.seconds(healed));
        let first_row = wait_for_replication(ledgers, healed, options.recovery_timeout).await;
        entry.first_row = first_row.as_ref().ok().map(Duration::as_secs_f64);
        injected.push(entry);
        first_row.with_context(|| format!("after {fault}"))?;
        wait_task_running(plan, options.recovery_timeout).await.with_context(|| format!("after {fault}"))?;
        timeline.record("recovered".to_owned());
        stop.run_until_cancelled(tokio::time::sleep(rest)).await;
    }
    Ok(())
}

/// Waits until a row inserted after `from` has reached the target from every source, and returns the longest
/// delay.
async fn wait_for_replication(ledgers: &[Ledger<'_>], from: Instant, timeout: Duration) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    for ledger in ledgers {
        let time = ledger.probe.measure_failover(from, timeout).await;
        longest = longest.max(time.with_context(|| ledger.source.id.clone())?);
    }
    Ok(longest)
}

/// Runs one of the user's commands in `sh`, with its output on the terminal.
async fn run_shell_command(name: &str, command: &str) -> Result<()> {
    let mut shell = tokio::process::Command::new("sh");
    // Use a separate process group, so that Ctrl-C does not kill a command that is healing a fault.
    shell.args(["-c", command]).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    let status = within(OPERATION_TIMEOUT, format!("the command of `{name}`"), shell.status()).await?;
    ensure!(status.success(), "the command for `{name}` failed with {status}");
    Ok(())
}

/// Stops a source's writers, then checks that its ledger is complete and identical on the source and the
/// target.
async fn stop_and_check_ledger(
    plan: &Plan,
    ledger: Ledger<'_>,
    timeout: Duration,
    summary: &mut Summary,
) -> Result<()> {
    ledger.probe.stop().await?;
    summary.transactions += ledger.workload.stop().await?.transactions;
    let source = ledger.source;
    let servers = (source.opts()?, plan.target()?);
    let schemas = [source.schema.as_str()];
    let is_equal = || async { Ok(compare(servers.0.clone(), servers.1.clone(), &schemas).await?.is_equal()) };
    // After a timeout, the comparison below reports the differences.
    let _ = wait_until(timeout, "the ledger to be equal", is_equal).await;
    checks::check_ledger(&source.id, servers, &schemas, summary).await
}
