//! `dm-chaos run` injects seeded random faults under write load, checks the data and writes a report.
mod accounts;
mod address;
mod altered_table;
mod audit;
mod background;
mod binlogs;
pub(crate) mod checks;
mod ddl_writer;
mod diffs;
mod excluded_worker;
mod fault;
mod forced_duplicate;
pub(crate) mod history;
mod inject;
pub(crate) mod inventory;
mod leaders;
mod leaks;
mod maintenance;
pub(crate) mod masters;
pub(crate) mod members;
pub(crate) mod nemesis;
mod options;
mod page;
mod promises;
pub(crate) mod properties;
pub(crate) mod report;
mod report_files;
pub(crate) mod samples;
mod shards;
mod source_crash;
mod source_failover;
mod source_server;
mod system;
mod throttle;
pub(crate) mod timeline;
mod timeouts;
mod watch;

use std::time::Duration;

use anyhow::{Context, Result};
use dm_net::Security;
use dm_proto::pb::GetOverviewRequest;
use dm_tests::{Network, SourceFile, within};
use rand::{SeedableRng, rngs::StdRng, seq::SliceRandom};

use self::{
    checks::Checks,
    diffs::DiffMonitor,
    history::{Operators, Register},
    inventory::Inventory,
    nemesis::Nemesis,
    promises::Promises,
    report::{Report, RunIdentity},
    system::System,
    timeline::Timeline,
    timeouts::HEALTHY_TIMEOUT,
    watch::Monitors,
};

pub use fault::{Fault, Scenario};
pub use options::{Options, Sources, Target};
pub use report::Verdict;

const SETUP_TIMEOUT: Duration = Duration::from_secs(300);
const CHECKS_TIMEOUT: Duration = Duration::from_secs(1500);
/// The checks' shorter timeout when the cluster has already failed to recover from a fault.
const STUCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts a cluster, injects faults, runs the checks and writes the report. Returns true if there are no
/// findings.
pub async fn run(mut options: Options) -> Result<bool> {
    println!("==> {}", options.command());
    options.check_servers_are_installed()?;
    Report::remove_previous(&options.out)?;

    let mut warnings = Vec::from_iter(options.skip_faults_without_tools());

    if options.target == Target::TidbStandIn {
        options.scenario = options.scenario.behind_stand_in()?;
    }
    let network = start_network(&mut options, &mut warnings).await?;

    let mut system = within(SETUP_TIMEOUT, "start everything", System::start(network, &options)).await?;
    let outcome = Box::pin(inject_and_check(&options, &mut system, warnings)).await;
    if !outcome.as_ref().is_ok_and(|report| report.verdict() == Verdict::Ok) {
        system.cluster.keep();
        // Only the binlogs and error logs show whether a server itself has lost a transaction.
        for source in &system.sources {
            source.database.keep();
        }
        system.target.keep();
        println!("==> the logs are kept in {}", system.cluster.dir().display());
    }

    let dir = system.cluster.dir().to_owned();
    drop(system);
    let leaked = leaks::find_after_shutdown(&dir).await;

    if outcome.is_err() {
        // There will be no report that lists the leaks.
        for leak in &leaked {
            println!("FOUND: {leak}");
        }
    }
    let mut report = outcome?;
    report.findings.extend(leaked);
    report.print();
    println!("==> {}", report.write(&options.out)?.display());
    Ok(report.verdict() == Verdict::Ok)
}

/// Creates the virtual network between the masters, if the run needs one. On a machine that cannot create it, removes
/// the faults between masters from the scenario.
async fn start_network(options: &mut Options, warnings: &mut Vec<String>) -> Result<Option<Network>> {
    if !options.scenario.needs_network() && options.distances.is_empty() {
        return Ok(None);
    }

    let error = match within(SETUP_TIMEOUT, "start a network", System::network(options.seed)).await {
        Ok(network) => return Ok(Some(network)),
        Err(error) => error,
    };
    if !options.distances.is_empty() {
        return Err(error.context("--distances needs network namespaces for the masters"));
    }

    options.scenario = options.scenario.clone().without_network().with_context(|| format!("{error:#}"))?;
    warnings.push(format!("skipping faults between masters: cannot create network namespaces: {error:#}"));
    Ok(None)
}

/// Returns the faults of the scenario that this machine and these programs support, and warns about the others.
fn supported_faults(scenario: &Scenario, system: &System, warnings: &mut Vec<String>) -> Vec<Fault> {
    let is_supported = |fault: &Fault| match fault.component().as_str() {
        "disk" => system.disks,
        "clock" => system.clocks,
        "ops" => system.reports_digests && (system.disks || *fault != Fault::OpsWorkerReadOnly),
        "maintenance" => system.accounts.is_some() || *fault != Fault::MaintenancePasswords,
        _ => true,
    };
    let (supported, unsupported): (Vec<Fault>, Vec<Fault>) =
        scenario.faults.iter().copied().partition(is_supported);

    if !unsupported.is_empty() {
        let names = Vec::from_iter(unsupported.iter().map(|fault| fault.name()));
        warnings.push(format!("skipping faults that this machine or release lacks: {}", names.join(", ")));
    }
    supported
}

/// Lists the members and the database servers for the report.
async fn describe_cluster(system: &System) -> Result<Inventory> {
    let security = Security::default();
    let leader = system.cluster.member(&system.cluster.leader().await?)?.addr();
    let mut master = masters::clients(&security, &leader, HEALTHY_TIMEOUT)?.pop().context("no leader")?;
    let overview = master.get_overview(GetOverviewRequest::default()).await?.into_inner();

    let mut inventory = Inventory::of_cluster(&security, &overview).await;
    for source in &system.sources {
        inventory.add_server("source", &source.id, source.database.opts()).await?;
    }
    inventory.add_server("target", "", system.target.opts()).await?;
    Ok(inventory)
}

async fn inject_and_check(
    options: &Options,
    system: &mut System,
    mut warnings: Vec<String>,
) -> Result<Report> {
    let faults = supported_faults(&options.scenario, system, &mut warnings);
    let inventory = describe_cluster(system).await?;
    let timeline = Timeline::start();
    for warning in &warnings {
        timeline.record(warning.clone());
    }

    if options.force_duplicate {
        forced_duplicate::force_duplicate(system).await?;
        system.wait_healthy(HEALTHY_TIMEOUT).await?;
    }

    let load = within(SETUP_TIMEOUT, "start the writers", system.start_writers()).await?;
    let monitors = Monitors::start(system, &load, timeline.clone());
    let diffs = DiffMonitor::start(system, timeline.clone()).await?;

    let mut nemesis = Nemesis {
        random: StdRng::seed_from_u64(options.seed),
        timeline: timeline.clone(),
        injected: Vec::new(),
        scheduled: Vec::new(),
        health_checks: Default::default(),
        promises: Promises::start(system, &options.scenario.faults, options.seed, timeline.clone())?,
    };

    let first = &system.sources[0];
    let register =
        Register::Source(SourceFile { port: first.proxy.port(), ..SourceFile::new("", &first.database) });
    let addresses = system.cluster.master_addrs();
    let operators = Operators::start(
        &Security::default(),
        &addresses,
        &register,
        &system.operator_gate,
        &mut nemesis.random,
    )?;
    let tasks = system.start_operators(&mut nemesis.random)?;

    if options.each_once {
        nemesis.scheduled.clone_from(&faults);
        nemesis.scheduled.shuffle(&mut nemesis.random);
    }

    let begun = tokio::time::Instant::now();
    let mut findings = Vec::new();
    let mut timeout = HEALTHY_TIMEOUT;
    let mut current_distance = None;
    while begun.elapsed() < options.time
        || nemesis.injected.len() < options.faults
        || !nemesis.scheduled.is_empty()
    {
        if let Some(distance) = options.distance_at(begun.elapsed(), nemesis.injected.len())
            && current_distance != Some(distance)
        {
            current_distance = Some(distance);
            system.cluster.network()?.set_round_trip(Duration::from_millis(distance));
            timeline.record(format!("the masters are {distance} ms apart"));
        }

        // Stop at the first failure to recover, because further faults would hide it.
        if let Err(error) = nemesis.run_fault_cycle(system, &load, &faults).await {
            findings.push(format!("after {}: {error:#}", nemesis.describe_last_fault()));
            timeout = STUCK_TIMEOUT;
            break;
        }
    }

    let longest_pause = samples::longest_pause(load.probes.iter(), &timeline);
    let (series, leaders) = monitors.stop().await?;
    nemesis.record_successors(&leaders);
    nemesis.health_checks.spare_masters_tested = nemesis.promises.kept_by_masters;
    nemesis.health_checks.standby_workers_tested = nemesis.promises.kept_by_workers;
    drop(nemesis.promises);
    let diffs = match diffs {
        Some(monitor) => Some(monitor.stop().await?),
        None => None,
    };

    let checks = Checks { system, timeline: &timeline, timeout, diffs };
    let mut summary =
        checks::Summary { health_checks: nemesis.health_checks, longest_pause, ..Default::default() };
    let checking = checks.run(load, operators, tasks, &mut summary);
    if let Err(error) = Box::pin(within(CHECKS_TIMEOUT, "the checks", checking)).await {
        findings.push(format!("cannot complete the checks: {error:#}"));
    }
    findings.append(&mut summary.findings);

    let title = RunIdentity {
        command: options.command(),
        scenario: options.scenario.name.clone(),
        seed: options.seed,
        inventory,
    };
    Ok(Report { warnings, ..Report::new(title, &timeline, nemesis.injected, series, summary, findings) })
}
