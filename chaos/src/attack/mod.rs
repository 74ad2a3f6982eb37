//! `dm-chaos attack` injects faults into the user's cluster with the user's commands, while it writes and
//! checks a set of test tables (the ledger).
mod attempt;
mod failover;
mod faults;
mod observer;
mod plan;
mod watch;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use dm_proto::{
    CHAOS_DOCUMENT_KIND,
    pb::{DocumentOp, GetOverviewResponse, OperateDocumentRequest},
};
use dm_tests::{Workload, WorkloadOptions, compare, wait_until, within};
use mysql_async::{Conn, prelude::Queryable};
use rand::{SeedableRng, rngs::StdRng};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::{
    attempt::{Attempt, describe_unconfirmed, failover_properties, never_run},
    faults::{Attacker, wait_healthy},
    observer::Observer,
    plan::{Plan, Source},
};
use crate::{
    probe::{Probe, create_table},
    run::{
        checks::{self, Summary},
        history::{OperatorGate, Operators, Register},
        inventory::Inventory,
        masters, members,
        report::{Report, RunIdentity, Verdict},
        samples,
        timeline::Timeline,
    },
    signals::Signals,
};

/// The timeout for a shell command or a database query.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(180);
/// A sample of the file.
pub const SAMPLE_FILE: &str = include_str!("../../../deploy/samples/chaos-systemd.toml");
const LEDGER_TABLES: [&str; 5] = ["accounts", "ledger", "items", "heap", "failover_probe"];

/// The options of `dm-chaos attack`.
#[derive(Debug, Clone)]
pub struct Options {
    /// The file that names the cluster, its databases and the commands.
    pub file: PathBuf,
    pub seed: u64,
    /// How long to inject faults.
    pub time: Duration,
    /// Whether the attack continues past `time` until each fault has run.
    pub each_once: bool,
    /// How long a fault waits for a successor of the leader or of an owner.
    pub failover_timeout: Duration,
    /// Transactions per second on each source.
    pub tps: u32,
    /// The timeout for replication to resume after a fault, and for the tables to match at the end.
    pub recovery_timeout: Duration,
    /// The directory for the report.
    pub out: PathBuf,
}

impl Options {
    /// Returns the command line that repeats the attack.
    fn command(&self) -> String {
        format!(
            "dm-chaos attack {} --seed {} --minutes {}{} --tps {} --failover-timeout {} --patience {}",
            self.file.display(),
            self.seed,
            self.time.as_secs_f64() / 60.0,
            if self.each_once { " --each-once" } else { "" },
            self.tps,
            self.failover_timeout.as_secs(),
            self.recovery_timeout.as_secs()
        )
    }
}

/// The writers and the failover probe of one source.
struct Ledger<'a> {
    source: &'a Source,
    workload: Workload,
    probe: Probe,
}

/// Injects faults, checks the ledger and writes the report. After a signal, the active fault is healed first.
pub async fn run(options: Options) -> Result<Verdict> {
    let plan = Plan::read(&options.file)?;
    let command = options.command();
    println!("==> {command}");
    Report::remove_previous(&options.out)?;

    for source in &plan.sources {
        within(OPERATION_TIMEOUT, &source.id, check_schema_is_dedicated(source)).await?;
    }

    let observer = Observer::new(&plan)?;
    let overview = wait_healthy(&observer, &Default::default(), options.recovery_timeout).await?;
    let inventory = describe_cluster(&plan, &overview).await?;
    println!("==> cluster {}, with the masters at {}", inventory.cluster_id, plan.masters);
    let mut warnings = Observer::spare_warnings(&overview);
    for warning in &warnings {
        println!("==> WARNING: {warning}");
    }

    let timeline = Timeline::start();
    let ledgers = start_ledgers(&plan, options.tps).await?;

    let stop = CancellationToken::new();
    let _signal = cancel_on_signal(stop.clone(), timeline.clone())?;

    let gauges = ledgers.iter().map(|ledger| ledger.probe.gauge()).collect();
    let watched = stop.child_token();
    let samples = samples::samples(gauges, timeline.clone(), watched.clone());
    let samples = AbortOnDropHandle::new(tokio::spawn(samples));
    let members = members::watch(plan.security()?, plan.masters.clone(), timeline.clone(), watched.clone());
    let members = AbortOnDropHandle::new(tokio::spawn(members));

    let mut attempts = Vec::new();
    let mut findings = Vec::new();
    let mut summary = Summary::default();
    let mut random = StdRng::seed_from_u64(options.seed);
    let operators = match start_operators(&plan, overview.failure_tolerance.is_some(), &mut random).await? {
        OperatorStart::Started(operators) => Some(operators),
        OperatorStart::Skipped { reason } => {
            println!("==> NOT TESTED: the masters' responses, because {reason}");
            warnings.push(format!("the masters' responses were not tested, because {reason}"));
            None
        }
    };

    let attacker = Attacker {
        plan: &plan,
        options: &options,
        ledgers: &ledgers,
        observer: &observer,
        timeline: &timeline,
        stop: &stop,
    };
    if let Err(error) = Box::pin(attacker.run(&mut random, &mut attempts, &mut summary.health_checks)).await {
        findings.push(format!("{error:#}"));
    }

    summary.longest_pause = samples::longest_pause(ledgers.iter().map(|ledger| &ledger.probe), &timeline);
    watched.cancel();
    let samples = within(OPERATION_TIMEOUT, "stop the sampler", samples).await?;
    within(OPERATION_TIMEOUT, "stop the member monitor", members).await??;

    if let Some(operators) = operators {
        match operators.stop().await {
            Ok(history) => {
                summary.operations = history.counts();
                findings.extend(history.findings());
            }
            Err(error) => findings.push(format!("cannot check the masters' responses: {error:#}")),
        }
    }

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

    if !attempts.is_empty() && attempts.iter().all(|attempt| attempt.injected.effect.is_none()) {
        findings
            .push("no command in [faults] has had a visible effect, so no failover was tested".to_owned());
    }

    let title = RunIdentity { command, scenario: "attack".to_owned(), seed: options.seed, inventory };
    let injected = attempts.iter().map(|attempt| attempt.injected.clone()).collect();
    let mut report = Report::new(title, &timeline, injected, samples, summary, findings);
    report.warnings = warnings;
    add_attempts(&mut report, &plan, attempts);

    // Write first, because printing fails if the reader of the output has exited.
    let written = report.write(&options.out);
    report.print();
    println!("==> {}", written?.display());
    println!("==> the ledger tables were kept; to remove them, drop their schema on each source");
    Ok(report.verdict())
}

/// Creates the test tables on each source, and starts their writers and probes.
async fn start_ledgers(plan: &Plan, tps: u32) -> Result<Vec<Ledger<'_>>> {
    let mut ledgers = Vec::new();
    for (seed, source) in (1..).zip(&plan.sources) {
        let load = WorkloadOptions {
            schema: source.schema.clone(),
            tps,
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
    Ok(ledgers)
}

/// Cancels `stop` at the first signal, for as long as the returned handle exists.
fn cancel_on_signal(stop: CancellationToken, timeline: Timeline) -> Result<AbortOnDropHandle<()>> {
    let mut signals = Signals::listen()?;
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        let name = signals.next().await;
        timeline.record(format!("{name}: healing the active fault, then comparing the rows"));
        stop.cancel();
    })))
}

/// Adds what the faults have confirmed, and what they have not.
fn add_attempts(report: &mut Report, plan: &Plan, attempts: Vec<Attempt>) {
    report.add_properties(failover_properties(&attempts));
    report.unconfirmed = describe_unconfirmed(plan, &attempts);
    report.never_run = never_run(plan, &attempts);
    if !report.never_run.is_empty() {
        let reason = if report.findings.is_empty() {
            "To run every fault, add --each-once or raise --minutes"
        } else {
            "An attack stops at its first failure"
        };
        report.unconfirmed.push(format!("{} never ran. {reason}", report.never_run.join(", ")));
    }
    report.outcomes = attempts.into_iter().map(|attempt| attempt.outcome).collect();
}

/// Lists the members and the database servers for the report.
async fn describe_cluster(plan: &Plan, overview: &GetOverviewResponse) -> Result<Inventory> {
    let mut inventory = Inventory::of_cluster(&plan.security()?, overview).await;
    for source in &plan.sources {
        inventory.add_server("source", &source.id, source.opts()?).await?;
    }
    inventory.add_server("target", "", plan.target()?).await?;
    Ok(inventory)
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

enum OperatorStart {
    Started(Operators),
    /// The user's role or the masters' version prevents the check.
    Skipped {
        reason: String,
    },
}

/// Starts the clients that check the masters' responses.
async fn start_operators(plan: &Plan, is_supported: bool, random: &mut StdRng) -> Result<OperatorStart> {
    if !is_supported {
        let reason = "the requests would fill the audit log of this version".to_owned();
        return Ok(OperatorStart::Skipped { reason });
    }

    let security = plan.security()?;
    // The documents of an interrupted or concurrent attack must not look like this one's.
    let prefix = format!("{:08x}", rand::random::<u32>());
    let request = OperateDocumentRequest {
        op: DocumentOp::RemoveDocument.into(),
        kind: CHAOS_DOCUMENT_KIND.to_owned(),
        name: prefix.clone(),
        ..Default::default()
    };

    let mut rejection = String::new();
    for mut master in masters::clients(&security, &plan.masters, OPERATION_TIMEOUT)? {
        match master.operate_document(request.clone()).await {
            Ok(_) => {
                return Operators::start(
                    &security,
                    &plan.masters,
                    &Register::Document(prefix),
                    &OperatorGate::default(),
                    random,
                )
                .map(OperatorStart::Started);
            }
            Err(status) => status.message().clone_into(&mut rejection),
        }
    }
    Ok(OperatorStart::Skipped { reason: format!("they reject changes: {rejection}") })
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
    let source_opts = source.opts()?;
    let target_opts = plan.target()?;
    let schemas = [source.schema.as_str()];
    let is_equal =
        || async { Ok(compare(source_opts.clone(), target_opts.clone(), &schemas).await?.is_equal()) };
    // After a timeout, the comparison below reports the differences.
    let _ = wait_until(timeout, "the ledger to be equal", is_equal).await;

    checks::check_ledger(&source.id, (source_opts, target_opts), &schemas, summary).await
}
