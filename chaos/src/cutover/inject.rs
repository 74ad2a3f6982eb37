//! Leads a switch to the moment of a fault, injects the fault, and heals it.
use std::time::{Duration, Instant};

use anyhow::Result;
use dm_proto::pb::Cutover;
use dm_tests::{wait_until, within};
use tokio::time::sleep;

use super::{
    Run, STEP_TIMEOUT, Side,
    operator::RunningCommand,
    schedule::{Action, Fault, Healing, Moment, Victim},
};

/// The last point before the point of no return, from which an undo has the most to do.
const UNDO_FROM: &str = "sealed";

impl Run {
    /// Sets the holds that `moment` needs. This must precede the command.
    pub(super) fn arm(&self, moment: Moment) -> Result<()> {
        // A worker may have announced a hold while the last one was being released.
        self.holds.release_all()?;
        match moment {
            Moment::At(point) => self.holds.arm(point),
            Moment::InUndo { point, .. } => self.holds.arm(UNDO_FROM).and_then(|()| self.holds.arm(point)),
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
        let Some(coordinator) = coordinator else { return self.holds.release_all().map(|()| false) };
        let old_side = Side::in_charge(&self.settled);
        match fault.victim {
            Victim::Leader => self.disrupt_member(leader, fault).await?,
            Victim::Worker => self.disrupt_member(coordinator, fault).await?,
            Victim::OldSide => self.disrupt_database(old_side, fault, timeout).await?,
            Victim::NewSide => self.disrupt_database(old_side.other(), fault, timeout).await?,
        }
        Ok(true)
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
            Action::Kill => self.deployment.cluster.kill9(&name)?,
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
            Action::Kill => self.deployment.cluster.restart(&name),
            Action::Freeze if fault.healing == Healing::AfterLaterSwitch && self.stale_worker.is_none() => {
                self.stale_worker = Some((name, self.operator.status().await?.id));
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
            Action::Kill => side.server_mut(&mut self.deployment).restart().await,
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
        self.stale_worker.take().map_or(Ok(()), |(name, _)| self.deployment.cluster.thaw(&name))
    }
}
