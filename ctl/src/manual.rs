//! Shell completion and manual pages.

use crate::args::Root;
use crate::failure::Failure;
use clap::CommandFactory;
use clap_complete::Shell;
use std::path::Path;

/// The script that completes commands, flags and their values.
pub fn completion(shell: Shell) -> Result<String, Failure> {
    let mut out = Vec::new();
    clap_complete::generate(shell, &mut Root::command(), "dmctl", &mut out);
    String::from_utf8(out).map_err(Failure::message)
}

/// Writes a page for dmctl and one for each command.
pub fn pages(dir: &Path) -> Result<String, Failure> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Root::command(), dir))
        .map_err(|error| Failure::message(format!("write manual pages into {}: {error}", dir.display())))?;
    Ok(format!(
        "written into {}; `man -l {}` shows the first\n",
        dir.display(),
        dir.join("dmctl.1").display()
    ))
}
