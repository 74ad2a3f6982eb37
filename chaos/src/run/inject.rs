//! Injects and heals each kind of fault.
use std::time::Duration;

use anyhow::Result;
use dm_tests::{DataCopy, Link, Network, within};
use mysql_async::prelude::Queryable;
use rand::{RngExt as _, rngs::StdRng};

use super::{fault::Fault, source_crash, source_failover, system::System, timeouts::HEALTHY_TIMEOUT};

/// How long a worker stays partitioned from the masters after it resumes from `worker-asleep`.
const PARTITION_AFTER_THAW: Duration = Duration::from_secs(1);
/// The delay that the `*-slow` faults add in each direction.
const DELAY_MS: std::ops::Range<u64> = 5..80;
/// Ranges from less than a lease to days.
const CLOCK_JUMP_SECONDS: std::ops::Range<i64> = 1..200_000;
/// Share of packets that `masters-lossy` loses.
const LOSS: std::ops::Range<f64> = 0.02..0.3;

/// The action that heals a fault.
pub(super) enum HealAction {
    Restart(String),
    Thaw(String),
    /// Replaces a master that lost its disk with a new member.
    Replace(String),
    StartTarget,
    RestoreTarget(DataCopy),
    ThawTarget,
    HealTarget,
    StartSource(usize),
    ThawSource(usize),
    HealSource(usize),
    HealSession(usize),
    HealNetwork,
    /// Resumes the worker, and only later reconnects it to the masters.
    Wake(usize),
    FreeDisk(String),
    ThawDisk(String),
    ResetClock(String),
    Nothing,
}

/// The process, server or link that a fault affects.
#[derive(Debug)]
pub(super) enum Victim {
    Member(String),
    /// The connection from the masters to a worker.
    Session(usize),
    Target,
    Source(usize),
    /// A source's binlogs before this one.
    Binlogs(usize, String),
    /// One master's links, those between two, or all those between masters.
    Links(Vec<String>),
    EveryMember,
}

impl Victim {
    /// Returns the victim's name for the timeline and the report.
    pub(super) fn name(&self, system: &System) -> String {
        match self {
            Self::Member(name) => name.clone(),
            Self::Session(n) => system.sessions[*n].worker.clone(),
            Self::Target => "the target".to_owned(),
            Self::Source(n) | Self::Binlogs(n, _) => system.sources[*n].id.clone(),
            Self::Links(masters) => masters.join(", "),
            Self::EveryMember => "every member".to_owned(),
        }
    }
}

/// Injects a fault and returns the action that heals it.
pub(super) async fn inject(
    system: &mut System,
    fault: Fault,
    victim: Victim,
    random: &mut StdRng,
) -> Result<HealAction> {
    match victim {
        Victim::Member(name) if matches!(fault, Fault::ClockMaster | Fault::ClockWorker) => {
            let jump = random.random_range(CLOCK_JUMP_SECONDS);
            system.cluster.move_clock(&name, if random.random() { jump } else { -jump })?;
            Ok(HealAction::ResetClock(name))
        }
        Victim::Member(name) => inject_into_member(system, name, fault).await,
        Victim::Session(n) => inject_into_session(system, n, fault),
        Victim::Source(n) => inject_into_source(system, n, fault, random).await,
        Victim::Binlogs(n, first) => {
            let origin = &system.sources[n];
            origin.database.run(&[&format!("PURGE BINARY LOGS TO '{first}'")]).await?;
            origin.proxy.reset_connections();
            Ok(HealAction::Nothing)
        }
        Victim::Target => inject_into_target(system, fault, random).await,
        Victim::Links(masters) if fault == Fault::MastersOneWay => {
            let [from, to] = masters.as_slice() else { anyhow::bail!("{masters:?} are no pair") };
            let port = system.cluster.member(to)?.peer_addr().port();
            system.cluster.network()?.set(
                from,
                to,
                Link { blocked_ports: [port, 0, 0, 0], ..Link::default() },
            )?;
            Ok(HealAction::HealNetwork)
        }
        Victim::Links(masters) => {
            break_links(system.cluster.network()?, fault, &masters, random)?;
            Ok(HealAction::HealNetwork)
        }
        Victim::EveryMember => {
            for name in [system.cluster.names(true), system.cluster.names(false)].concat() {
                system.cluster.stop(&name).await?;
                system.cluster.restart(&name)?;
                within(HEALTHY_TIMEOUT, "the cluster to be ready", system.cluster.wait_ready()).await?;
            }
            Ok(HealAction::Nothing)
        }
    }
}

/// Breaks the connection from the masters to the worker with the index `n`.
fn inject_into_session(system: &System, n: usize, fault: Fault) -> Result<HealAction> {
    let session = &system.sessions[n];
    match fault {
        Fault::WorkerAsleep => {
            session.proxy.black_hole();
            system.cluster.freeze(&session.worker)?;
            return Ok(HealAction::Wake(n));
        }
        Fault::WorkerMute => session.proxy.black_hole_to_client(),
        Fault::WorkerDeaf => session.proxy.black_hole_to_server(),
        _ => session.proxy.black_hole(),
    }
    Ok(HealAction::HealSession(n))
}

/// Disturbs the server of the source with the index `n`, or the workers' connections to that server.
async fn inject_into_source(
    system: &mut System,
    n: usize,
    fault: Fault,
    random: &mut StdRng,
) -> Result<HealAction> {
    let origin = &mut system.sources[n];
    match fault {
        Fault::SourceKill => {
            source_crash::kill_source(&mut origin.database)?;
            return Ok(HealAction::StartSource(n));
        }
        Fault::SourceStop => {
            origin.database.stop().await?;
            return Ok(HealAction::StartSource(n));
        }
        Fault::SourceFreeze => {
            origin.database.freeze()?;
            return Ok(HealAction::ThawSource(n));
        }
        Fault::SourceSwitched => {
            source_failover::promote_replica(origin).await?;
            return Ok(HealAction::Nothing);
        }
        Fault::SourceSlow => origin.proxy.delay(Duration::from_millis(random.random_range(DELAY_MS))),
        Fault::SourceCut => origin.proxy.cut(),
        _ => origin.proxy.black_hole(),
    }
    Ok(HealAction::HealSource(n))
}

/// Disturbs the target's server, or the workers' connections to that server.
async fn inject_into_target(system: &mut System, fault: Fault, random: &mut StdRng) -> Result<HealAction> {
    let proxy = &system.to_target;
    match fault {
        Fault::TargetKill => {
            system.target.kill9()?;
            return Ok(HealAction::StartTarget);
        }
        Fault::TargetStop => {
            system.target.stop().await?;
            return Ok(HealAction::StartTarget);
        }
        Fault::TargetPutBack => {
            let copy = tokio::task::block_in_place(|| system.target.copy_datadir())?;
            return Ok(HealAction::RestoreTarget(copy));
        }
        Fault::TargetFreeze => {
            system.target.freeze()?;
            return Ok(HealAction::ThawTarget);
        }
        Fault::ConnectionsKilled => {
            kill_connections(system).await?;
            return Ok(HealAction::Nothing);
        }
        Fault::TargetCut => proxy.cut(),
        Fault::TargetMute => proxy.black_hole_to_client(),
        Fault::TargetSlow => proxy.delay(Duration::from_millis(random.random_range(DELAY_MS))),
        _ => proxy.black_hole(),
    }
    Ok(HealAction::HealTarget)
}

/// Breaks the links of one master, or those between several.
fn break_links(network: &Network, fault: Fault, masters: &[String], random: &mut StdRng) -> Result<()> {
    use Fault::{MastersHalfOpen, MastersLeaderDeaf, MastersLeaderMute, MastersLossy, MastersSlow};
    if let [one] = masters {
        for other in network.others(one) {
            if fault != MastersLeaderDeaf {
                network.set(one, other, Link::CUT)?;
            }
            if fault != MastersLeaderMute {
                network.set(other, one, Link::CUT)?;
            }
        }
        return Ok(());
    }

    let link = match fault {
        MastersSlow => {
            Link { delay: Duration::from_millis(random.random_range(DELAY_MS)), ..Link::default() }
        }
        MastersLossy => Link { loss: random.random_range(LOSS), ..Link::default() },
        MastersHalfOpen => Link { drops_established: true, ..Link::default() },
        _ => Link::CUT,
    };
    for (n, one) in masters.iter().enumerate() {
        for other in &masters[n + 1..] {
            network.set_both(one, other, link)?;
        }
    }
    Ok(())
}

/// Kills, stops or freezes a master or a worker, or breaks its disk.
async fn inject_into_member(system: &mut System, name: String, fault: Fault) -> Result<HealAction> {
    use Fault::{
        DiskFullMaster, DiskFullWorker, DiskHungMaster, DiskHungWorker, FollowerFreeze, FollowerKill,
        FollowerReplaced, LeaderFreeze, LeaderKill, WorkerFreeze, WorkerKill,
    };
    match fault {
        DiskFullMaster | DiskFullWorker => {
            system.may_exit.insert(name.clone());
            system.cluster.disk(&name)?.fill()?;
            return Ok(HealAction::FreeDisk(name));
        }
        DiskHungMaster | DiskHungWorker => {
            system.may_exit.insert(name.clone());
            system.cluster.disk(&name)?.freeze()?;
            return Ok(HealAction::ThawDisk(name));
        }
        FollowerReplaced => {
            system.cluster.lose_disk(&name)?;
            return Ok(HealAction::Replace(name));
        }
        LeaderKill | FollowerKill | WorkerKill => system.cluster.kill9(&name)?,
        LeaderFreeze | FollowerFreeze | WorkerFreeze => {
            system.cluster.freeze(&name)?;
            return Ok(HealAction::Thaw(name));
        }
        _ => system.cluster.stop(&name).await?,
    }
    Ok(HealAction::Restart(name))
}

/// Ends a fault.
pub(super) async fn heal(system: &mut System, action: HealAction) -> Result<()> {
    match action {
        HealAction::Restart(name) => system.cluster.restart(&name),
        HealAction::Replace(name) => system.cluster.replace_master(&name).await,
        HealAction::Thaw(name) => system.cluster.thaw(&name),
        HealAction::StartTarget => system.target.restart().await,
        HealAction::RestoreTarget(copy) => {
            system.target.kill9()?;
            tokio::task::block_in_place(|| system.target.restore_datadir(&copy))?;
            system.target.restart().await
        }
        HealAction::ThawTarget => system.target.thaw(),
        HealAction::HealTarget => {
            system.to_target.heal();
            Ok(())
        }
        HealAction::StartSource(n) => system.sources[n].database.restart().await,
        HealAction::ThawSource(n) => system.sources[n].database.thaw(),
        HealAction::HealSource(n) => {
            system.sources[n].proxy.heal();
            Ok(())
        }
        HealAction::HealSession(n) => {
            system.sessions[n].proxy.heal();
            Ok(())
        }
        HealAction::HealNetwork => {
            system.cluster.network()?.heal();
            Ok(())
        }
        HealAction::Wake(n) => {
            let session = &system.sessions[n];
            system.cluster.thaw(&session.worker)?;
            // During this time, the worker does not know that it has lost its source.
            tokio::time::sleep(PARTITION_AFTER_THAW).await;
            session.proxy.heal();
            Ok(())
        }
        HealAction::ResetClock(name) => system.cluster.move_clock(&name, 0),
        HealAction::FreeDisk(name) => system.cluster.disk(&name)?.free(),
        HealAction::ThawDisk(name) => system.cluster.disk(&name)?.thaw(),
        HealAction::Nothing => Ok(()),
    }
}

/// Kills every other client connection on the target, including those that hold the workers' named locks.
async fn kill_connections(system: &System) -> Result<()> {
    let mut conn = system.target.conn().await?;
    let own_id: Option<u64> =
        within(HEALTHY_TIMEOUT, "read the connection id", conn.query_first("SELECT CONNECTION_ID()")).await?;
    let all: Vec<(u64, String)> = within(
        HEALTHY_TIMEOUT,
        "the target's connections",
        conn.query("SELECT id, command FROM information_schema.processlist"),
    )
    .await?;

    for (id, command) in all {
        if Some(id) == own_id || command == "Daemon" {
            continue;
        }
        match within(HEALTHY_TIMEOUT, "KILL", conn.query_drop(format!("KILL CONNECTION {id}"))).await {
            Ok(()) => {}
            // The connection has already closed.
            Err(e) if format!("{e:#}").contains("1094") => {}
            Err(e) => return Err(e),
        }
    }

    within(HEALTHY_TIMEOUT, "close a connection", conn.disconnect()).await
}
