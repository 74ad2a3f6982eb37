//! Asks for a password on the terminal.

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::output::write_stderr;

/// Restores the terminal's mode, even if a signal cancels the prompt.
struct RestoreOnDrop {
    original: Termios,
    is_answered: bool,
}

impl Drop for RestoreOnDrop {
    fn drop(&mut self) {
        // The shell must not receive the beginning of a password.
        let when = if self.is_answered { OptionalActions::Now } else { OptionalActions::Flush };
        // This fails only if the terminal is closed.
        let _ = tcsetattr(std::io::stdin(), when, &self.original);
        if !self.is_answered {
            write_stderr("\n");
        }
    }
}

/// Disables the echo before it prints `prompt`, so that an immediate answer is neither shown nor discarded. The caller
/// must catch the termination signals, and drop the future before it exits.
pub(crate) async fn read_without_echo(prompt: &str) -> std::io::Result<String> {
    let original = tcgetattr(std::io::stdin())?;
    let mut silent = original.clone();
    silent.local_modes = (original.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
    tcsetattr(std::io::stdin(), OptionalActions::Flush, &silent)?;
    let mut guard = RestoreOnDrop { original, is_answered: false };

    write_stderr(prompt);
    // The runtime has one thread, which must stay free to handle signals.
    let reading = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).map(|_| line)
    });
    let line = reading.await.map_err(std::io::Error::other)??;
    guard.is_answered = true;
    drop(guard);

    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}
