//! The coordinator's actions on the modelled servers, in the order of the statements of `worker/cutover/src/steps`.
use std::collections::BTreeMap;

use dm_proto::{
    error::Code,
    pb::{self, CutoverPosition, CutoverServer},
    worker::{CutoverRecord, CutoverStep, SubtaskFiles},
};
use dm_worker_cutover::{
    Side,
    protocol::{Databases, StepResult},
};
use dm_worker_db::failure::Failure;
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::{
    servers::{Name, Server, TARGET, send_statement},
    world::{Defect, SharedWorld},
};

/// The end of each server's binlog.
type BinlogEnds = BTreeMap<Name, usize>;

#[derive(Default, Serialize, Deserialize)]
struct Plan {
    switch_id: u64,
    closes_old_side: bool,
    new_side_is_open: bool,
}

pub struct Steps {
    world: SharedWorld,
    epoch: u64,
    cutover: pb::Cutover,
    plan: Plan,
    /// The connection ID of each gate that is not known to be lost.
    gates: BTreeMap<Name, u64>,
    closed_at: BinlogEnds,
    has_reopened: bool,
}

impl Steps {
    pub fn new(world: SharedWorld, epoch: u64) -> Self {
        let (cutover, plan, gates, closed_at) = Default::default();
        Self { world, epoch, cutover, plan, gates, closed_at, has_reopened: false }
    }

    fn has_defect(&self, defect: Defect) -> bool {
        self.world.lock().defect == Some(defect)
    }

    fn servers(&self, side: Side) -> &'static [Name] {
        self.world.lock().servers.side((side == Side::Old) == self.cutover.is_back())
    }

    /// Runs a statement through each gate of `side`. A failed or cancelled statement loses its gate.
    async fn execute(
        &mut self,
        side: Side,
        action: &'static str,
        statement: fn(&mut Server),
    ) -> Result<BinlogEnds, Failure> {
        let (names, epoch, mut runs) = (self.servers(side), self.epoch, Vec::new());
        for &name in names {
            let gate = self.gates.remove(name);
            runs.push(send_statement(&self.world, name, move |world| {
                let server = world.servers.get(name);
                let gate = gate.filter(|id| server.gates.contains(id))?;
                statement(server);
                let end = server.binlog.len();
                world.log(format_args!("worker {epoch} on {name:?}: {action}"));
                world.run_application();
                world.maybe_inject_fault();
                Some((name, gate, end))
            }));
        }
        let results = join_all(runs).await;
        self.gates.extend(results.iter().flatten().map(|(name, gate, _)| (*name, *gate)));
        results.into_iter().map(|result| result.map(|(name, _, end)| (name, end))).collect()
    }

    async fn lock_out_writers(&mut self, side: Side) -> Result<BinlogEnds, Failure> {
        self.execute(side, "lock the accounts", |server| server.accounts_locked = true).await?;
        if self.has_defect(Defect::SessionsSurvive) {
            return self.execute(side, "read the position", |_| {}).await;
        }
        self.execute(side, "kill the sessions", |server| server.has_session = false).await
    }

    fn step_with_plan(&self) -> CutoverStep {
        CutoverStep { plan: Some(serde_json::to_string(&self.plan).unwrap()), ..CutoverStep::default() }
    }

    fn drain_step(&self, ends: &BinlogEnds) -> CutoverStep {
        let shards = self.world.lock().servers.sources().iter();
        let end_of =
            |shard: &Name| Some(((*shard).to_owned(), position(*ends.get(shard).or(ends.get(TARGET))?)));
        CutoverStep { drain_to: shards.filter_map(end_of).collect(), ..CutoverStep::default() }
    }
}

fn position(end: usize) -> CutoverPosition {
    CutoverPosition { pos: end as u64, ..CutoverPosition::default() }
}

#[tonic::async_trait]
impl Databases for Steps {
    fn load(&mut self, record: &CutoverRecord) -> Result<(), Failure> {
        self.cutover = record.cutover.clone().unwrap();
        self.plan = if record.plan.is_empty() {
            Plan::default()
        } else {
            serde_json::from_str(&record.plan).unwrap()
        };
        Ok(())
    }

    fn may_have_closed(&self, side: Side) -> bool {
        self.plan.switch_id == self.cutover.id
            && match side {
                Side::Old => self.plan.closes_old_side,
                Side::New => !self.plan.new_side_is_open,
            }
    }

    async fn take_gates(&mut self, side: Side) -> bool {
        let stall = self.world.lock().maybe_depose_coordinator(self.epoch);
        tokio::time::sleep(stall).await;
        let (kills, epoch, mut runs) = (!self.has_defect(Defect::GateDoesNotKill), self.epoch, Vec::new());
        for &name in self.servers(side).iter().filter(|name| !self.gates.contains_key(*name)) {
            runs.push(send_statement(&self.world, name, move |world| {
                world.log(format_args!("worker {epoch} on {name:?}: take the gate"));
                world.maybe_inject_fault();
                let server = world.servers.get(name);
                if kills {
                    server.gates.clear();
                }
                server.last_connection_id += 1;
                server.gates.insert(server.last_connection_id);
                Some((name, server.last_connection_id))
            }));
        }
        let held = self.gates.len();
        self.gates.extend(join_all(runs).await.into_iter().flatten());
        self.gates.len() > held && !self.has_defect(Defect::GateNotConfirmed)
    }

    fn release_gates(&mut self) {
        self.gates.clear();
    }

    async fn prepare(&mut self) -> StepResult {
        self.execute(Side::Old, "read the counters", |_| {}).await?;
        self.plan = Plan { switch_id: self.cutover.id, ..Plan::default() };
        Ok(self.step_with_plan())
    }

    async fn close_new_side(&mut self) -> Result<(), Failure> {
        self.lock_out_writers(Side::New).await.map(drop)
    }

    async fn binlog_ends(&mut self) -> StepResult {
        let names = match self.cutover.has_switched() {
            false => self.servers(Side::Old),
            true if self.cutover.options.as_ref().is_some_and(|options| options.reverse) => {
                self.servers(Side::New)
            }
            true => &[],
        };
        let mut ends = BinlogEnds::new();
        for &name in names {
            let end =
                send_statement(&self.world, name, move |world| Some(world.servers.get(name).binlog.len()));
            ends.insert(name, end.await?);
        }
        Ok(self.drain_step(&ends))
    }

    async fn announce_closing(&mut self) -> StepResult {
        self.plan.closes_old_side = !self.has_defect(Defect::IntentNotStored);
        Ok(self.step_with_plan())
    }

    async fn close_old_side(&mut self) -> StepResult {
        self.closed_at = self.lock_out_writers(Side::Old).await?;
        Ok(self.drain_step(&self.closed_at))
    }

    async fn raise_counters(&mut self) -> Result<(), Failure> {
        self.execute(Side::New, "raise the counters", |_| {}).await.map(drop)
    }

    async fn read_counters(&mut self) -> Result<(), Failure> {
        self.execute(Side::Old, "read the counters", |_| {}).await.map(drop)
    }

    async fn seal(&mut self) -> StepResult {
        if !self.has_defect(Defect::SealDoesNotFence) {
            self.execute(Side::New, "begin the seal", |server| server.set_sealed(true)).await?;
            self.execute(Side::New, "fence the subtasks", |server| server.generation += 1).await?;
        }
        self.execute(Side::New, "create the triggers", |server| server.has_triggers = true).await?;
        let ends = self.execute(Side::New, "seal", |server| server.set_sealed(true)).await?;
        // The modelled application never idles. A real session that has survived may be idle during this check.
        if self.execute(Side::Old, "read the position", |_| {}).await? != self.closed_at
            && !self.has_defect(Defect::SessionsSurvive)
        {
            return Err(Failure::new(Code::CutoverFailed, "writes have not stopped"));
        }
        let describe = |(name, end): (Name, usize)| CutoverServer {
            source: name.to_owned(),
            position: Some(position(end)),
            ..CutoverServer::default()
        };
        Ok(CutoverStep { servers: ends.into_iter().map(describe).collect(), ..self.step_with_plan() })
    }

    async fn open_new_side(&mut self) -> StepResult {
        self.execute(Side::New, "open", |server| server.accounts_locked = false).await?;
        self.plan.new_side_is_open = true;
        Ok(self.step_with_plan())
    }

    async fn repoint(&mut self) -> StepResult {
        Ok(CutoverStep::default())
    }

    async fn prepare_reverse(&mut self) -> StepResult {
        self.execute(Side::Old, "save the triggers", |server| {
            server.has_saved_triggers |= server.has_triggers
        })
        .await?;
        if !self.has_defect(Defect::IdleSideKeepsTriggers) {
            self.execute(Side::Old, "drop the triggers", |server| server.has_triggers = false).await?;
        }
        let shards = self.world.lock().servers.sources().iter();
        let reverse = shards.map(|shard| ((*shard).to_owned(), SubtaskFiles::default())).collect();
        Ok(CutoverStep { reverse, ..CutoverStep::default() })
    }

    async fn reopen_old_side(&mut self) -> StepResult {
        if !self.has_reopened {
            self.execute(Side::Old, "reopen", |server| server.accounts_locked = false).await?;
        }
        (self.has_reopened, self.plan.closes_old_side) = (true, false);
        Ok(self.step_with_plan())
    }

    async fn restore_new_side(&mut self) -> StepResult {
        self.execute(Side::New, "drop the triggers", |server| server.has_triggers = false).await?;
        self.execute(Side::New, "unseal", |server| server.set_sealed(false)).await?;
        Ok(CutoverStep::default())
    }

    async fn watch_idle_side(&mut self) -> Result<Option<CutoverStep>, Failure> {
        std::future::pending().await
    }

    async fn clean_up(&mut self) -> StepResult {
        let drop_meta_tables = |server: &mut Server| {
            server.meta_tables_dropped = true;
            server.checkpoints.clear();
            server.flush();
        };
        for side in [Side::Old, Side::New] {
            self.execute(side, "drop the meta tables", drop_meta_tables).await?;
            self.execute(side, "restore the triggers", |server| {
                server.has_triggers |= server.has_saved_triggers
            })
            .await?;
        }
        Ok(CutoverStep::default())
    }
}
