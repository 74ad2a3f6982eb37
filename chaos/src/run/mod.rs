//! `dm-chaos run`: faults drawn from a seed, under write load, with checkers and a report.
mod audit;
pub(crate) mod checks;
mod definer;
mod fault;
mod history;
mod inject;
mod leaders;
mod leaks;
pub(crate) mod masters;
pub(crate) mod members;
pub(crate) mod nemesis;
mod options;
mod pace;
pub(crate) mod page;
mod patience;
pub(crate) mod report;
pub(crate) mod samples;
mod shards;
mod switch;
mod system;
pub(crate) mod timeline;
mod watch;

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::within;
use rand::{SeedableRng, rngs::StdRng};

use self::{
    checks::Checks,
    history::Operators,
    nemesis::Nemesis,
    patience::CALM,
    report::{Report, Title},
    system::System,
    timeline::Timeline,
    watch::Watch,
};

pub use fault::{Fault, Scenario};
pub use options::{Options, Sources, Target};

/// Bound on starting everything, and on all checks together.
const SETUP: Duration = Duration::from_secs(300);
const CHECKS: Duration = Duration::from_secs(900);
/// How long is waited for what did not come back after a fault: that has been waited for already.
const STUCK: Duration = Duration::from_secs(10);

/// Runs it; true when nothing was found.
pub async fn run(mut options: Options) -> Result<bool> {
    println!("==> {}", options.command());
    let (mut network, mut left_out) = (None, None);
    if options.target == Target::TidbStandIn {
        options.scenario = options.scenario.behind_stand_in()?;
    }
    if options.scenario.needs_network() || !options.distances.is_empty() {
        match within(SETUP, "start a network", System::network(options.seed)).await {
            Ok(made) => network = Some(made),
            Err(error) if !options.distances.is_empty() => {
                return Err(error.context("--distances needs a network between the masters"));
            }
            Err(error) => {
                options.scenario =
                    options.scenario.without_network().with_context(|| format!("{error:#}"))?;
                left_out =
                    Some(format!("no faults between masters: this machine does not allow it: {error:#}"));
            }
        }
    }
    let mut system = within(SETUP, "start everything", System::start(network, &options)).await?;
    let outcome = Box::pin(chaos(&options, &mut system, left_out)).await;
    if !matches!(outcome, Ok(true)) {
        system.cluster.keep();
        println!("==> logs stay in {}", system.cluster.dir().display());
    }
    let folder = system.cluster.dir().to_owned();
    drop(system);
    let left = leaks::after_the_end(&folder).await;
    for left in &left {
        println!("FOUND: {left}");
    }
    outcome.map(|fine| fine && left.is_empty())
}

async fn chaos(options: &Options, system: &mut System, left_out: Option<String>) -> Result<bool> {
    let timeline = Timeline::start();
    if let Some(left_out) = left_out {
        timeline.note(left_out);
    }
    let load = within(SETUP, "start the writers", system.write()).await?;
    let watch = Watch::start(system, &load, timeline.clone());
    let mut nemesis = Nemesis {
        random: StdRng::seed_from_u64(options.seed),
        timeline: timeline.clone(),
        injected: Vec::new(),
    };
    let operators = Operators::start(system, &mut nemesis.random)?;
    let tasks = system.operate(&mut nemesis.random)?;
    let faults = options.scenario.faults.iter().copied();
    let possible = |fault: &Fault| match fault.part().as_str() {
        "disk" => system.disks,
        "clock" => system.clocks,
        _ => true,
    };
    let faults: Vec<Fault> = faults.filter(possible).collect();
    let begun = tokio::time::Instant::now();
    let (mut findings, mut patience, mut distance) = (Vec::new(), CALM, None);
    while begun.elapsed() < options.time || nemesis.injected.len() < options.faults {
        if let Some(now) =
            options.distance_at(begun.elapsed(), nemesis.injected.len()).filter(|now| distance != Some(*now))
        {
            distance = Some(now);
            system.cluster.network()?.set_round_trip(Duration::from_millis(now));
            timeline.note(format!("the masters are {now} ms apart"));
        }
        // What does not come back is found here; more faults would hide it.
        if let Err(error) = nemesis.strike(system, &load, &faults).await {
            findings.push(format!("after {}: {error:#}", nemesis.last()));
            patience = STUCK;
            break;
        }
    }
    let (series, leaders) = watch.stop().await?;
    nemesis.successors(&leaders);
    let checks = Checks { system, timeline: &timeline, patience };
    let mut summary = checks::Summary::default();
    let checking = checks.run(load, operators, tasks, &mut summary);
    if let Err(error) = Box::pin(within(CHECKS, "the checks", checking)).await {
        findings.push(format!("the checks themselves: {error:#}"));
    }
    findings.append(&mut summary.findings);
    let title =
        Title { command: options.command(), scenario: options.scenario.name.clone(), seed: options.seed };
    let report = Report::new(title, &timeline, nemesis.injected, series, summary, findings);
    report.print();
    let written = report
        .write(&options.out, &page::page(&report))
        .with_context(|| format!("write into {}", options.out.display()))?;
    println!("==> {}", written.display());
    Ok(report.findings.is_empty())
}
