//! Shell completion and manual pages of a master or worker.
use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::{Command, Subcommand};
use clap_complete::Shell;

/// The commands with which a program describes itself; dmctl has the same.
#[derive(Subcommand, Debug)]
pub enum Manual {
    /// Print a script with which a shell completes flags
    Completion {
        /// The shell
        shell: Shell,
    },
    /// Write manual pages
    Man {
        /// Folder of the pages; it is created if necessary
        #[arg(default_value = "man1")]
        dir: PathBuf,
    },
}

impl Manual {
    /// Prints or writes what is asked for about `program`.
    pub fn write(&self, mut program: Command) -> io::Result<()> {
        match self {
            Self::Completion { shell } => {
                // clap panics where it can't write.
                let (name, mut script) = (program.get_name().to_owned(), Vec::new());
                clap_complete::generate(*shell, &mut program, name, &mut script);
                io::stdout().write_all(&script)
            }
            Self::Man { dir } => std::fs::create_dir_all(dir)
                .and_then(|()| clap_mangen::generate_to(program, dir))
                .map_err(|e| io::Error::other(format!("write manual pages into {}: {e}", dir.display()))),
        }
    }
}
