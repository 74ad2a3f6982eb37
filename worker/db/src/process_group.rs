//! Ends a program of the operator that is interrupted, together with its children.
use rustix::process::{Pid, Signal, kill_process_group};
use tracing::warn;

/// Kills a process group when it is dropped, unless it was released.
pub struct ProcessGroup {
    /// `None` if there is nothing to kill.
    leader: Option<Pid>,
}

impl ProcessGroup {
    /// Guards the group of a child that was started with `process_group(0)`.
    pub fn led_by(process_id: Option<u32>) -> Self {
        Self { leader: process_id.and_then(|id| Pid::from_raw(id.try_into().ok()?)) }
    }

    /// Spares the group. Call it when the program has ended by itself, so that a daemon that it has started may live on.
    pub fn release(&mut self) {
        self.leader = None;
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.leader
            && let Err(error) = kill_process_group(leader, Signal::KILL)
        {
            warn!(%error, "cannot kill an interrupted program");
        }
    }
}
