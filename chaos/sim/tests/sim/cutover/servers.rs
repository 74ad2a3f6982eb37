//! The database servers, the application that writes to them, and the safety invariants.
//!
//! Each source has one shard, whose writes are numbered consecutively. The target has all shards. As on a managed
//! service, only account locks close a server.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::error::Code;
use dm_worker_db::failure::Failure;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::world::{SharedWorld, World};

/// The name of the target, as in the cutover's messages. The name of a source and of its shard is the source ID.
pub const TARGET: &str = "";
pub const SOURCES: [&str; 2] = ["source-1", "source-2"];

pub type Name = &'static str;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Violation {
    TwoWritableSides,
    /// A writable server lacks an acknowledged write, or replication has skipped a row.
    LostWrite,
    RowAppliedTwice,
    TriggerOnReplicatedRow,
    MissingTriggers,
    /// The remaining violations are states that persist after the last fault.
    NoWritableSide,
    CutoverStalled,
    ReplicationStalled,
}

#[derive(Clone, Copy)]
pub struct Row {
    pub shard: Name,
    number: usize,
}

/// The meta rows of the subtask that writes one shard to a server.
#[derive(Clone, Copy, Default)]
pub struct Checkpoint {
    pub epoch: u64,
    pub revision: u64,
    pub position: usize,
    pub is_sealed: bool,
}

#[derive(Default)]
pub struct Server {
    down_until: Option<Instant>,
    /// A crash or a fence raises this number, which invalidates the takeovers of subtasks.
    pub generation: u64,
    /// The open connections of coordinators.
    pub gates: BTreeSet<u64>,
    pub last_connection_id: u64,
    pub accounts_locked: bool,
    /// The application has a session, which an account lock does not close.
    pub has_session: bool,
    pub has_triggers: bool,
    pub has_saved_triggers: bool,
    pub meta_tables_dropped: bool,
    pub binlog: Vec<Row>,
    pub checkpoints: BTreeMap<Name, Checkpoint>,
    /// The binlog's length and the checkpoints after a crash. `None` if every commit is durable.
    crash_state: Option<(usize, BTreeMap<Name, Checkpoint>)>,
}

impl Server {
    pub fn is_up(&self) -> bool {
        self.down_until.is_none_or(|until| until <= Instant::now())
    }

    pub fn is_writable(&self) -> bool {
        !self.accounts_locked || self.has_session
    }

    fn row_count(&self, shard: Name) -> usize {
        self.binlog.iter().rfind(|row| row.shard == shard).map_or(0, |row| row.number + 1)
    }

    /// Makes all commits so far survive a crash.
    pub fn flush(&mut self) {
        self.crash_state = None;
    }

    pub fn set_sealed(&mut self, is_sealed: bool) {
        self.checkpoints.values_mut().for_each(|checkpoint| checkpoint.is_sealed = is_sealed);
        self.flush();
    }

    /// Closes all connections, and loses the replicated rows since the last durable commit.
    pub fn crash(&mut self, down_until: Instant) {
        (self.down_until, self.has_session) = (Some(down_until), false);
        self.generation += 1;
        self.gates.clear();
        if let Some((length, checkpoints)) = self.crash_state.take() {
            self.binlog.truncate(length);
            self.checkpoints = checkpoints;
        }
    }

    /// Commits replicated rows together with their position.
    pub fn apply(&mut self, shard: Name, rows: &[Row], position: usize) -> Result<(), Violation> {
        self.crash_state.get_or_insert_with(|| (self.binlog.len(), self.checkpoints.clone()));
        self.checkpoints.entry(shard).or_default().position = position;
        for row in rows.iter().filter(|row| row.shard == shard) {
            require(!self.has_triggers, Violation::TriggerOnReplicatedRow)?;
            require(row.number >= self.row_count(shard), Violation::RowAppliedTwice)?;
            require(row.number == self.row_count(shard), Violation::LostWrite)?;
            self.binlog.push(*row);
        }
        Ok(())
    }
}

pub fn require(holds: bool, violation: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(violation) }
}

pub struct Servers {
    pub by_name: BTreeMap<Name, Server>,
    /// The number of acknowledged writes of each shard.
    acknowledged: BTreeMap<Name, usize>,
}

impl Servers {
    pub fn new(source_count: usize) -> Self {
        let names = SOURCES.into_iter().take(source_count);
        let sources = names.clone().map(|name| (name, Server { has_triggers: true, ..Server::default() }));
        let target = (TARGET, Server { accounts_locked: true, ..Server::default() });
        Self {
            by_name: sources.chain([target]).collect(),
            acknowledged: names.map(|name| (name, 0)).collect(),
        }
    }

    pub fn sources(&self) -> &'static [Name] {
        &SOURCES[..self.acknowledged.len()]
    }

    /// Returns either the target or the sources.
    pub fn side(&self, is_target: bool) -> &'static [Name] {
        if is_target { &[TARGET] } else { self.sources() }
    }

    pub fn get(&mut self, name: Name) -> &mut Server {
        self.by_name.get_mut(name).unwrap()
    }

    /// Returns whether a server has every acknowledged write of its shards.
    pub fn is_complete(&self, name: Name) -> bool {
        let mut shards = self.acknowledged.iter().filter(|(shard, _)| name == TARGET || name == **shard);
        shards.all(|(shard, count)| self.by_name[name].row_count(shard) == *count)
    }

    /// Checks the invariants, and writes one row of each shard to every server that accepts it.
    pub fn write_everywhere(&mut self) -> Result<(), Violation> {
        let writable: Vec<Name> =
            self.by_name.iter().filter(|(_, server)| server.is_writable()).map(|(name, _)| *name).collect();
        require(writable.len() == 1 || !writable.contains(&TARGET), Violation::TwoWritableSides)?;
        for name in writable {
            require(self.is_complete(name), Violation::LostWrite)?;
            require(self.get(name).has_triggers, Violation::MissingTriggers)?;
            let Some(server) = self.by_name.get_mut(name).filter(|server| server.is_up()) else { continue };
            for (shard, count) in
                self.acknowledged.iter_mut().filter(|(shard, _)| name == TARGET || name == **shard)
            {
                server.binlog.push(Row { shard, number: *count });
                *count += 1;
            }
            server.has_session = true;
            server.flush();
        }
        Ok(())
    }
}

/// Sends a statement to a server. It runs even if the caller is cancelled meanwhile, and its response can be lost.
/// The statement returns `None` if the server rejects it.
pub async fn send_statement<T: Send + 'static>(
    world: &SharedWorld,
    server: Name,
    statement: impl FnOnce(&mut World) -> Option<T> + Send + 'static,
) -> Result<T, Failure> {
    let (respond, response) = oneshot::channel();
    let (request_delay, response_delay) = {
        let mut world = world.lock();
        (world.latency(), world.latency())
    };
    world.lock().schedule(request_delay, move |world| {
        let result = if world.servers.get(server).is_up() { statement(world) } else { None };
        if let Some(result) = result.filter(|_| !world.is_message_fault()) {
            // A cancelled caller no longer listens.
            drop(respond.send(result));
        }
    });
    let result = response.await;
    sleep(response_delay).await;
    result.map_err(|_| connection_lost(server))
}

pub fn connection_lost(server: Name) -> Failure {
    Failure::new(Code::CutoverFailed, format!("the connection to {server:?} was lost"))
}
