//! Ties a server's lifetime to the `dmctl migrate` that has started it.
use std::io;

use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

/// The environment variable in which a parent passes its process ID.
pub const PARENT_PID_VARIABLE: &str = "RAFT_DM_PARENT_PID";

/// If [`PARENT_PID_VARIABLE`] is set, makes the kernel kill this process when its parent exits. Must be called on the
/// main thread.
pub fn exit_with_parent() -> io::Result<()> {
    let Ok(parent) = std::env::var(PARENT_PID_VARIABLE) else { return Ok(()) };
    set_parent_process_death_signal(Some(Signal::KILL))?;

    // A parent that has exited before the call causes no signal.
    if parent.parse() != Ok(Pid::as_raw(getppid())) {
        return Err(io::Error::other(format!("the parent process {parent} has exited")));
    }
    Ok(())
}
