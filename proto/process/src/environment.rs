//! Sets environment variables that libraries read before `main`, or that are unsafe to set in a running process.
use std::{env, io, os::unix::process::CommandExt, process::Command};

/// Holds the ID of the process that has replaced itself. A child inherits the variable, but has another ID.
const REPLACED_PID_VARIABLE: &str = "RAFT_DM_REPLACED_PID";

/// Replaces this process by the same command with the missing `variables` added. Returns only if the environment already has
/// all of them, or if they cannot be set.
pub fn ensure_environment(variables: &[(&str, &str)]) -> io::Result<()> {
    let missing = Vec::from_iter(variables.iter().copied().filter(|(name, _)| env::var_os(name).is_none()));
    if missing.is_empty() {
        return Ok(());
    }

    // glibc removes its own variables when it starts a program with file capabilities, so another attempt would loop.
    let pid = std::process::id().to_string();
    if env::var(REPLACED_PID_VARIABLE).is_ok_and(|replaced| replaced == pid) {
        return Err(io::Error::other("the system has removed the setting from the environment"));
    }

    let mut arguments = env::args_os();
    let mut command = Command::new(env::current_exe()?);
    if let Some(name) = arguments.next() {
        command.arg0(name);
    }
    Err(command.args(arguments).envs(missing).env(REPLACED_PID_VARIABLE, pid).exec())
}
