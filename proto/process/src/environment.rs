//! Sets environment variables that libraries read before `main`, or that are unsafe to set in a running process.
use std::{env, io, os::unix::process::CommandExt, process::Command};

/// Replaces this process by the same command with the missing `variables` added. Returns only if the environment already has
/// all of them, or if the program cannot be executed.
pub fn ensure_environment(variables: &[(&str, &str)]) -> io::Result<()> {
    let missing = Vec::from_iter(variables.iter().copied().filter(|(name, _)| env::var_os(name).is_none()));
    if missing.is_empty() {
        return Ok(());
    }

    let mut arguments = env::args_os();
    let mut command = Command::new(env::current_exe()?);
    if let Some(name) = arguments.next() {
        command.arg0(name);
    }
    Err(command.args(arguments).envs(missing).exec())
}
