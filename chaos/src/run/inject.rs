//! Injects and heals each kind of fault.
use std::time::Duration;

use anyhow::Result;
use dm_tests::{DataCopy, Link, Network, within};
use mysql_async::prelude::Queryable;
use rand::{RngExt as _, rngs::StdRng};

use super::{fault::Fault, patience::CALM, switch, system::System};

/// How long a worker stays partitioned from the masters after it resumes from `worker-asleep`.
const UNAWARE: Duration = Duration::from_secs(1);
/// The delay that the `*-slow` faults add in each direction.
const DELAY: std::ops::Range<u64> = 5..80;
/// Ranges from less than a lease to days.
const JUMP: std::ops::Range<i64> = 1..200_000;
/// Share of packets that `masters-lossy` loses.
const LOSS: std::ops::Range<f64> = 0.02..0.3;

/// The action that heals a fault.
pub enum Cure {
    Restart(String),
    Thaw(String),
    /// Replaces a master that lost its disk with a new member.
    Replace(String),
    StartTarget,
    PutBack(DataCopy),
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
    SetClock(String),
    Nothing,
}

/// The process, server or link that a fault affects.
#[derive(Debug)]
pub enum Victim {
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
    pub fn name(&self, system: &System) -> String {
        match self {
            Self::Member(name) => name.clone(),
            Self::Session(n) => system.sessions[*n].0.clone(),
            Self::Target => "the target".to_owned(),
            Self::Source(n) | Self::Binlogs(n, _) => system.origins[*n].id.clone(),
            Self::Links(masters) => masters.join(", "),
            Self::EveryMember => "every member".to_owned(),
        }
    }
}

/// Injects a fault and returns the action that heals it.
pub async fn inject(system: &mut System, fault: Fault, victim: Victim, random: &mut StdRng) -> Result<Cure> {
    match victim {
        Victim::Member(name) if matches!(fault, Fault::ClockMaster | Fault::ClockWorker) => {
            let jump = random.random_range(JUMP);
            system.cluster.move_clock(&name, if random.random() { jump } else { -jump })?;
            Ok(Cure::SetClock(name))
        }
        Victim::Member(name) => member(system, name, fault).await,
        Victim::Session(n) => {
            let proxy = &system.sessions[n].1;
            match fault {
                Fault::WorkerAsleep => {
                    proxy.black_hole();
                    system.cluster.freeze(&system.sessions[n].0)?;
                    return Ok(Cure::Wake(n));
                }
                Fault::WorkerMute => proxy.black_hole_to_client(),
                Fault::WorkerDeaf => proxy.black_hole_to_server(),
                _ => proxy.black_hole(),
            }
            Ok(Cure::HealSession(n))
        }
        Victim::Source(n) => {
            let origin = &mut system.origins[n];
            match fault {
                Fault::SourceKill => {
                    origin.database.kill9()?;
                    return Ok(Cure::StartSource(n));
                }
                Fault::SourceStop => {
                    origin.database.stop().await?;
                    return Ok(Cure::StartSource(n));
                }
                Fault::SourceFreeze => {
                    origin.database.freeze()?;
                    return Ok(Cure::ThawSource(n));
                }
                Fault::SourceSwitched => {
                    switch::to_replica(&mut origin.database).await?;
                    return Ok(Cure::Nothing);
                }
                Fault::SourceSlow => origin.way.delay(Duration::from_millis(random.random_range(DELAY))),
                Fault::SourceCut => origin.way.cut(),
                _ => origin.way.black_hole(),
            }
            Ok(Cure::HealSource(n))
        }
        Victim::Binlogs(n, first) => {
            let origin = &system.origins[n];
            origin.database.run(&[&format!("PURGE BINARY LOGS TO '{first}'")]).await?;
            origin.way.reset_connections();
            Ok(Cure::Nothing)
        }
        Victim::Target => {
            let proxy = &system.to_target;
            match fault {
                Fault::TargetKill => {
                    system.target.kill9()?;
                    return Ok(Cure::StartTarget);
                }
                Fault::TargetStop => {
                    system.target.stop().await?;
                    return Ok(Cure::StartTarget);
                }
                Fault::TargetPutBack => {
                    let copy = tokio::task::block_in_place(|| system.target.copy_datadir())?;
                    return Ok(Cure::PutBack(copy));
                }
                Fault::TargetFreeze => {
                    system.target.freeze()?;
                    return Ok(Cure::ThawTarget);
                }
                Fault::ConnectionsKilled => {
                    kill_connections(system).await?;
                    return Ok(Cure::Nothing);
                }
                Fault::TargetCut => proxy.cut(),
                Fault::TargetMute => proxy.black_hole_to_client(),
                Fault::TargetSlow => proxy.delay(Duration::from_millis(random.random_range(DELAY))),
                _ => proxy.black_hole(),
            }
            Ok(Cure::HealTarget)
        }
        Victim::Links(masters) => {
            links(system.cluster.network()?, fault, &masters, random)?;
            Ok(Cure::HealNetwork)
        }
        Victim::EveryMember => {
            for name in [system.cluster.names(true), system.cluster.names(false)].concat() {
                system.cluster.stop(&name).await?;
                system.cluster.restart(&name)?;
                within(CALM, "the cluster to be ready", system.cluster.wait_ready()).await?;
            }
            Ok(Cure::Nothing)
        }
    }
}

/// Breaks the links of one master, or those between several.
fn links(network: &Network, fault: Fault, masters: &[String], random: &mut StdRng) -> Result<()> {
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
        MastersSlow => Link { delay: Duration::from_millis(random.random_range(DELAY)), ..Link::default() },
        MastersLossy => Link { loss: random.random_range(LOSS), ..Link::default() },
        MastersHalfOpen => Link { forgets: true, ..Link::default() },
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
async fn member(system: &mut System, name: String, fault: Fault) -> Result<Cure> {
    use Fault::{
        DiskFullMaster, DiskFullWorker, DiskHungMaster, DiskHungWorker, FollowerFreeze, FollowerKill,
        FollowerReplaced, LeaderFreeze, LeaderKill, WorkerFreeze, WorkerKill,
    };
    match fault {
        DiskFullMaster | DiskFullWorker => {
            system.may_end.insert(name.clone());
            system.cluster.disk(&name)?.fill()?;
            return Ok(Cure::FreeDisk(name));
        }
        DiskHungMaster | DiskHungWorker => {
            system.may_end.insert(name.clone());
            system.cluster.disk(&name)?.freeze()?;
            return Ok(Cure::ThawDisk(name));
        }
        FollowerReplaced => {
            system.cluster.lose_disk(&name)?;
            return Ok(Cure::Replace(name));
        }
        LeaderKill | FollowerKill | WorkerKill => system.cluster.kill9(&name)?,
        LeaderFreeze | FollowerFreeze | WorkerFreeze => {
            system.cluster.freeze(&name)?;
            return Ok(Cure::Thaw(name));
        }
        _ => system.cluster.stop(&name).await?,
    }
    Ok(Cure::Restart(name))
}

/// Ends a fault.
pub async fn heal(system: &mut System, action: Cure) -> Result<()> {
    match action {
        Cure::Restart(name) => system.cluster.restart(&name),
        Cure::Replace(name) => system.cluster.replace_master(&name).await,
        Cure::Thaw(name) => system.cluster.thaw(&name),
        Cure::StartTarget => system.target.restart().await,
        Cure::PutBack(copy) => {
            system.target.kill9()?;
            tokio::task::block_in_place(|| system.target.restore_datadir(&copy))?;
            system.target.restart().await
        }
        Cure::ThawTarget => system.target.thaw(),
        Cure::HealTarget => {
            system.to_target.heal();
            Ok(())
        }
        Cure::StartSource(n) => system.origins[n].database.restart().await,
        Cure::ThawSource(n) => system.origins[n].database.thaw(),
        Cure::HealSource(n) => {
            system.origins[n].way.heal();
            Ok(())
        }
        Cure::HealSession(n) => {
            system.sessions[n].1.heal();
            Ok(())
        }
        Cure::HealNetwork => {
            system.cluster.network()?.heal();
            Ok(())
        }
        Cure::Wake(n) => {
            let (name, proxy) = &system.sessions[n];
            system.cluster.thaw(name)?;
            // During this time, the worker does not know that it has lost its source.
            tokio::time::sleep(UNAWARE).await;
            proxy.heal();
            Ok(())
        }
        Cure::SetClock(name) => system.cluster.move_clock(&name, 0),
        Cure::FreeDisk(name) => system.cluster.disk(&name)?.free(),
        Cure::ThawDisk(name) => system.cluster.disk(&name)?.thaw(),
        Cure::Nothing => Ok(()),
    }
}

/// Kills every other client connection on the target, including those that hold the workers' named locks.
async fn kill_connections(system: &System) -> Result<()> {
    let mut conn = system.target.conn().await?;
    let own_id: Option<u64> =
        within(CALM, "read the connection id", conn.query_first("SELECT CONNECTION_ID()")).await?;
    let all: Vec<(u64, String)> = within(
        CALM,
        "the target's connections",
        conn.query("SELECT id, command FROM information_schema.processlist"),
    )
    .await?;
    for (id, command) in all {
        if Some(id) == own_id || command == "Daemon" {
            continue;
        }
        match within(CALM, "KILL", conn.query_drop(format!("KILL CONNECTION {id}"))).await {
            Ok(()) => {}
            // The connection has already closed.
            Err(e) if format!("{e:#}").contains("1094") => {}
            Err(e) => return Err(e),
        }
    }
    within(CALM, "close a connection", conn.disconnect()).await
}
