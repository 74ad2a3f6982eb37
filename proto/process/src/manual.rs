//! Shell completion and manual pages of a master or worker.
use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::{Command, Subcommand};
use clap_complete::Shell;

/// The `completion` and `man` subcommands. dmctl has the same ones.
#[derive(Subcommand, Debug)]
pub enum Manual {
    /// Print a shell completion script
    Completion {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Write manual pages
    Man {
        /// Output directory, created if necessary
        #[arg(default_value = "man1")]
        dir: PathBuf,
    },
}

impl Manual {
    /// Prints the completion script or writes the manual pages of `program`.
    pub fn write(&self, mut program: Command) -> io::Result<()> {
        match self {
            Self::Completion { shell } => {
                let name = program.get_name().to_owned();
                // Generate into a buffer, because clap panics on a write error.
                let mut script = Vec::new();
                clap_complete::generate(*shell, &mut program, name, &mut script);
                io::stdout().write_all(&script)
            }
            Self::Man { dir } => {
                let written =
                    std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(program, dir));
                written.map_err(|e| {
                    io::Error::other(format!("cannot write manual pages to {}: {e}", dir.display()))
                })
            }
        }
    }
}
