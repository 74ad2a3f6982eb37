//! Leads a switch to the moment of a fault, injects the fault, and heals it.
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_proto::pb::Cutover;
use dm_tests::{wait_until, within};
use tokio::time::sleep;

use super::{
    Run, STEP_TIMEOUT, Side, StaleWorker,
    application::BALLAST_ROWS,
    operator::RunningCommand,
    schedule::{Action, Failover, Fault, Healing, Moment, Victim},
};

/// The last point before the point of no return, from which an undo has the most to do.
const UNDO_FROM: &str = "sealed";

const FULL_MBIT: u32 = 100_000;

impl Run {
    /// Sets the holds that `moment` needs. This must precede the command.
    pub(super) fn arm(&self, moment: Moment) -> Result<()> {
        // A worker may have announced a hold while the last one was being released.
        self.holds.release_all()?;
        match moment {
            Moment::At(point) => self.holds.arm(point),
            Moment::InUndo { point, .. } => {
                self.holds.arm(UNDO_FROM)?;
                self.holds.arm(point)
            }
            Moment::Random { .. } => Ok(()),
        }
    }

    /// Injects and heals `fault`. Returns false if `command` exits before the fault's moment.
    pub(super) async fn inject(
        &mut self,
        fault: Fault,
        command: &RunningCommand,
        timeout: Duration,
    ) -> Result<bool> {
        // Looking these up at the moment itself would delay the fault.
        let (leader, bound) = tokio::try_join!(self.deployment.cluster.leader(), self.deployment.worker())?;

        // Dropping this command would kill its process, so it is kept until the fault is healed.
        let mut _undo = None;
        let coordinator = match fault.moment {
            Moment::At(point) => self.holds.wait(point, command).await?,
            Moment::InUndo { point, after_restart } => {
                let sealed = tokio::select! {
                    biased;
                    // The switch can fail by itself before it is sealed.
                    undoing = self.holds.wait(point, command) => undoing.map(|_| None)?,
                    sealed = self.holds.wait(UNDO_FROM, command) => sealed?,
                };
                match sealed {
                    Some(worker) if after_restart => self.deployment.cluster.restart(&worker)?,
                    Some(_) => _undo = Some(self.operator.start_command(&["--undo"])?),
                    None => {}
                }
                self.holds.wait(point, command).await?
            }
            Moment::Random { events, delay } => {
                let reached =
                    within(STEP_TIMEOUT, "the timeline", self.wait_for_events(events, command)).await?;
                sleep(delay).await;
                reached.then_some(bound)
            }
        };
        let Some(coordinator) = coordinator else {
            self.holds.release_all()?;
            return Ok(false);
        };

        match (self.side_of(fault.victim), fault.action) {
            (Some(side), Action::FailOver(kind)) => {
                self.fail_over(side, kind).await?;
                self.holds.release_all()?;
            }
            (Some(side), _) => self.disrupt_database(side, fault, timeout).await?,
            (None, _) if fault.victim == Victim::Leader => self.disrupt_member(leader, fault).await?,
            (None, _) => self.disrupt_member(coordinator, fault).await?,
        }
        Ok(true)
    }

    pub(super) fn side_of(&self, victim: Victim) -> Option<Side> {
        let old_side = Side::in_charge(&self.settled);
        match victim {
            Victim::OldSide => Some(old_side),
            Victim::NewSide => Some(old_side.other()),
            Victim::Leader | Victim::Worker => None,
        }
    }

    pub(super) async fn fail_over(&mut self, side: Side, kind: Failover) -> Result<()> {
        let replicas = self.replicas.get_mut(&side).context("a failover needs --replicas")?;
        self.totals.failovers += 1;
        Box::pin(replicas.fail_over(side.server_mut(&mut self.deployment), kind)).await
    }

    /// Fails both sides over while the task's load is slowed down.
    pub(super) async fn fail_over_during_load(&mut self) -> Result<()> {
        self.deployment.target.wait_for_row("SHOW TABLES FROM shop LIKE 'ballast'").await?;
        for side in Side::BOTH {
            self.fail_over(side, Failover::Detach).await?;
        }

        let loaded: Option<u32> = self.deployment.query_target("SELECT COUNT(*) FROM shop.ballast").await?;
        ensure!(loaded < Some(BALLAST_ROWS), "the load has ended before the failovers");

        self.replicas[&Side::Target].address.limit_bandwidth(FULL_MBIT);
        self.deployment.wait_syncing(STEP_TIMEOUT).await?;
        self.compare_sides().await?;
        self.deployment.source.run(&["DROP TABLE shop.ballast"]).await
    }

    /// Waits until the new switch has this many events or has ended. Returns false if it never starts.
    async fn wait_for_events(&self, events: usize, command: &RunningCommand) -> Result<bool> {
        let mut cutover = Cutover::default();
        loop {
            let has_exited = command.has_exited();
            cutover = self.operator.next_status(&cutover).await?;
            let has_started = cutover.id != self.settled.id;
            if has_exited || (has_started && cutover.timeline.len() >= events) {
                return Ok(has_started);
            }
        }
    }

    async fn disrupt_member(&mut self, name: String, fault: Fault) -> Result<()> {
        match fault.action {
            Action::Kill | Action::FailOver(_) => self.deployment.cluster.kill9(&name)?,
            Action::Freeze => self.deployment.cluster.freeze(&name)?,
        }
        self.holds.release_all()?;

        if let Healing::After(time) = fault.healing {
            sleep(time).await;
        } else {
            self.operator.wait_settled(self.recovery_timeout).await?;
            self.wait_for_writes(None).await?;
        }

        match fault.action {
            Action::Kill | Action::FailOver(_) => self.deployment.cluster.restart(&name),
            Action::Freeze if fault.healing == Healing::AfterLaterSwitch && self.stale_worker.is_none() => {
                let switch_id = self.operator.status().await?.id;
                self.stale_worker = Some(StaleWorker { name, switch_id });
                Ok(())
            }
            Action::Freeze => self.deployment.cluster.thaw(&name),
        }
    }

    async fn disrupt_database(&mut self, side: Side, fault: Fault, timeout: Duration) -> Result<()> {
        if fault.action == Action::Kill {
            let hold = async { anyhow::Ok(self.application.hold_xa_statements().await) };
            let _held = within(STEP_TIMEOUT, "a running XA statement", hold).await?;
            side.server_mut(&mut self.deployment).kill9()?;
        } else {
            side.server(&self.deployment).freeze()?;
        }
        self.holds.release_all()?;

        if let Healing::After(time) = fault.healing {
            sleep(time).await;
        } else {
            if fault.action == Action::Freeze {
                // The coordinator notices a freeze only through the timeout of the switch.
                sleep(timeout).await;
            }
            self.wait_for_writes(Some(side)).await?;
        }

        match fault.action {
            Action::Kill | Action::FailOver(_) => side.server_mut(&mut self.deployment).restart().await,
            Action::Freeze => side.server(&self.deployment).thaw(),
        }
    }

    /// Waits until the application writes on the side in charge, unless that side is `unavailable`.
    pub(super) async fn wait_for_writes(&self, unavailable: Option<Side>) -> Result<()> {
        let since = Instant::now();
        wait_until(self.recovery_timeout, "writes on the side in charge", || async {
            let side = Side::in_charge(&self.operator.status().await?);
            if unavailable != Some(side) {
                self.application.ensure_writing(side, since)?;
            }
            Ok(true)
        })
        .await
    }

    /// Thaws the worker that has been frozen since an earlier switch, if there is one.
    pub(super) fn thaw_stale_worker(&mut self) -> Result<()> {
        if let Some(stale) = self.stale_worker.take() {
            self.deployment.cluster.thaw(&stale.name)?;
        }
        Ok(())
    }
}
