//! Shell completion and manual pages.

use crate::args::Root;
use crate::failure::Failure;
use clap::CommandFactory;
use clap_complete::Shell;
use std::path::Path;

/// Returns the script with which `shell` completes commands, flags and their values.
pub(crate) fn completion_script(shell: Shell) -> Result<String, Failure> {
    let mut out = Vec::new();
    clap_complete::generate(shell, &mut Root::command(), "dmctl", &mut out);
    String::from_utf8(out).map_err(Failure::message)
}

/// Writes a manual page for dmctl and for each command into `dir`, and returns the message to print.
pub(crate) fn write_man_pages(dir: &Path) -> Result<String, Failure> {
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Root::command(), dir));
    written.map_err(|error| {
        Failure::message(format!("cannot write the manual pages to {}: {error}", dir.display()))
    })?;

    Ok(format!(
        "wrote the manual pages to {}; read them with `man -l {}`",
        dir.display(),
        dir.join("dmctl.1").display()
    ))
}
