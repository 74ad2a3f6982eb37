//! Executes the actions of the [protocol](super::protocol) on real servers.
mod barriers;
mod close;
mod confirm;
mod definitions;
mod events;
mod forced;
mod idle_side;
mod open;
mod prepare;
mod seal;
mod state;
mod undo;
mod watch;

use std::sync::{Arc, atomic::Ordering};

use dm_proto::{
    error::Code,
    worker::{CutoverRecord, CutoverStep},
};
use dm_worker_db::failure::Failure;
use futures::future::join_all;

use self::confirm::ReadOnlyBySwitch;
pub(crate) use self::state::Steps;
use super::{
    gate::Gate,
    plan::Plan,
    protocol::{Databases, StepResult},
    topology::{Server, Side, Topology},
};

async fn take_gate(topology: &Topology, plan: &Plan, server: &Server) -> Result<Gate, Failure> {
    let gate = Gate::take(server, &topology.cutover.task).await?;
    if plan.leads_to_other_side(topology, server, &gate.info) {
        let message = format!("the address of {server} leads to the other side of the migration now");
        return Err(Failure::new(Code::CutoverFailed, message)
            .workaround("Let the task's addresses lead to their own servers."));
    }
    Ok(gate)
}

#[tonic::async_trait]
impl Databases for Steps {
    fn load(&mut self, record: &CutoverRecord) -> Result<(), Failure> {
        self.topology = Arc::new(Topology::parse(&self.assigned.borrow())?);
        self.plan = Plan::parse(&record.plan)?;
        self.is_decided = !self.topology.cutover.stage().can_undo();
        self.confirmed_digest.clone_from(&record.plan_digest);
        Ok(())
    }

    fn may_have_closed(&self, side: Side) -> bool {
        self.plan.switch_id == self.topology.cutover.id
            && match side {
                Side::Old => self.plan.closed_at_ms.is_some(),
                Side::New => !self.plan.new_side_is_open,
            }
    }

    async fn take_gates(&mut self, side: Side) -> bool {
        let topology = &*self.topology;
        let plan = &self.plan;
        let mut takeovers = Vec::new();
        for server in self.topology.servers_of(side) {
            let is_intact =
                self.gates.get_mut(&server.key).is_some_and(|gate| gate.as_mut().is_ok_and(Gate::is_intact));
            if !is_intact {
                self.gates.remove(&server.key);
                takeovers.push(async move { (server.key.clone(), take_gate(topology, plan, server).await) });
            }
        }

        let taken = join_all(takeovers).await;
        let has_new = taken.iter().any(|(_, gate)| gate.is_ok());
        self.gates.extend(taken);
        has_new
    }

    fn release_gates(&mut self) {
        self.gates.clear();
    }

    async fn prepare(&mut self) -> StepResult {
        prepare::prepare(self).await
    }

    async fn close_new_side(&mut self) -> Result<(), Failure> {
        close::close_new_side(self).await
    }

    async fn binlog_ends(&mut self) -> StepResult {
        close::binlog_ends(self).await
    }

    async fn raise_counters(&mut self) -> Result<(), Failure> {
        confirm::ensure_primaries(self, Side::New, ReadOnlyBySwitch::NotYet).await?;
        prepare::raise_counters(self).await?;
        definitions::store_definitions(self).await
    }

    async fn announce_closing(&mut self) -> StepResult {
        close::announce_closing(self).await
    }

    async fn close_old_side(&mut self) -> StepResult {
        close::close_old_side(self).await
    }

    async fn read_counters(&mut self) -> Result<(), Failure> {
        prepare::read_counters(self).await
    }

    async fn seal(&mut self) -> StepResult {
        seal::seal(self).await
    }

    async fn open_new_side(&mut self) -> StepResult {
        open::open_new_side(self).await
    }

    async fn repoint(&mut self) -> StepResult {
        let mut step = open::repoint(self).await?;
        step.event += &barriers::remove(self, Side::New).await?;
        Ok(step)
    }

    async fn prepare_reverse(&mut self) -> StepResult {
        idle_side::prepare_reverse(self).await
    }

    async fn reopen_old_side(&mut self) -> StepResult {
        undo::reopen_old_side(self).await
    }

    async fn restore_new_side(&mut self) -> StepResult {
        undo::restore_new_side(self).await
    }

    async fn watch_idle_side(&mut self) -> Result<Option<CutoverStep>, Failure> {
        watch::watch(self).await
    }

    fn idle_side_is_open(&self) -> bool {
        self.has_open_idle_tables.load(Ordering::Relaxed)
    }

    async fn close_idle_side(&mut self) -> StepResult {
        self.has_open_idle_tables.store(false, Ordering::Relaxed);
        if self.plan.idle.values().any(|idle| idle.is_abandoned) {
            Box::pin(forced::close_target(self)).await
        } else {
            idle_side::bar_new_tables(self).await
        }
    }

    async fn check_idle_side(&mut self) -> CutoverStep {
        watch::check_once_more(self).await
    }

    async fn clean_up(&mut self) -> StepResult {
        idle_side::clean_up(self).await
    }
}
