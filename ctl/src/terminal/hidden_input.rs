//! Asks for a password on the terminal.

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::output::write_stderr;

/// Disables the echo before it prints `prompt`, so that an immediate answer is neither shown nor discarded.
pub(crate) fn read_without_echo(prompt: &str) -> std::io::Result<String> {
    let input = std::io::stdin();
    let original = tcgetattr(&input)?;
    let mut silent = original.clone();
    silent.local_modes = (original.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
    tcsetattr(&input, OptionalActions::Flush, &silent)?;

    write_stderr(prompt);
    let mut line = String::new();
    let read = input.read_line(&mut line);
    tcsetattr(&input, OptionalActions::Now, &original)?;
    read.map(|_| line.trim_end_matches(['\r', '\n']).to_owned())
}
