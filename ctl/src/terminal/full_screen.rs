//! The full-screen mode of the live view.

use super::{Line, Screen};
use crate::output::write_stdout;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use std::io::{self, IsTerminal};

/// Switches to the alternate screen, hides the cursor and disables line wrapping.
const ENTER_SEQUENCE: &str = "\u{1b}[?1049h\u{1b}[?25l\u{1b}[?7l";
const LEAVE_SEQUENCE: &str = "\u{1b}[?7h\u{1b}[?25h\u{1b}[?1049l";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Quit,
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
    End,
}

const KEY_BINDINGS: [(Key, &[&str]); 7] = [
    (Key::Quit, &["q", "Q", "\u{3}"]),
    (Key::Up, &["k", "\u{1b}[A", "\u{1b}OA"]),
    (Key::Down, &["j", "\u{1b}[B", "\u{1b}OB"]),
    (Key::PageUp, &["b", "\u{1b}[5~"]),
    (Key::PageDown, &[" ", "\u{1b}[6~"]),
    (Key::Home, &["g", "\u{1b}[H", "\u{1b}[1~", "\u{1b}OH"]),
    (Key::End, &["G", "\u{1b}[F", "\u{1b}[4~", "\u{1b}OF"]),
];

/// A guard that keeps the terminal in full-screen mode and restores it when dropped.
pub(crate) struct FullScreen {
    /// The terminal mode to restore, or `None` if standard input is not a terminal.
    saved_mode: Option<Termios>,
    last_frame: String,
}

impl FullScreen {
    /// Switches to the alternate screen, and makes keyboard input unbuffered and non-blocking.
    pub(crate) fn enter() -> io::Result<Self> {
        let input = io::stdin();
        let saved_mode = if input.is_terminal() { Some(tcgetattr(&input)?) } else { None };
        if let Some(mut mode) = saved_mode.clone() {
            // Without ISIG, Ctrl-C is an ordinary key, and Ctrl-Z cannot leave the shell on the alternate
            // screen.
            mode.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG);
            // Reads must not block: a blocked thread would consume the next line of the interactive mode.
            mode.special_codes[SpecialCodeIndex::VMIN] = 0;
            mode.special_codes[SpecialCodeIndex::VTIME] = 0;
            tcsetattr(&input, OptionalActions::Now, &mode)?;
        }

        write_stdout(ENTER_SEQUENCE);
        Ok(Self { saved_mode, last_frame: String::new() })
    }

    /// Returns the keys that were pressed since the last call, without blocking.
    pub(crate) fn read_keys(&self) -> io::Result<Vec<Key>> {
        let mut bytes = [0; 256];
        let read = match self.saved_mode {
            Some(_) => rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut bytes))?,
            None => 0,
        };

        let key = |at: usize| {
            let begins = |text: &&str| bytes[at..read].starts_with(text.as_bytes());
            KEY_BINDINGS.iter().find(|(_, texts)| texts.iter().any(begins)).map(|(key, _)| *key)
        };
        Ok((0..read).filter_map(key).collect())
    }

    /// Overwrites the previous frame, because clearing the screen would flicker. Returns false if the
    /// terminal is closed.
    pub(crate) fn draw(&mut self, screen: &Screen, lines: &[Line]) -> bool {
        let mut frame = String::new();
        for row in 0..screen.rows {
            let line = screen.fit(lines.get(row).cloned().unwrap_or_default());
            frame.push_str(&format!("\u{1b}[{};1H\u{1b}[K{}", row + 1, line.render(screen.colour)));
        }

        let alive = frame == self.last_frame || write_stdout(&frame);
        self.last_frame = frame;
        alive
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        write_stdout(LEAVE_SEQUENCE);
        if let Some(saved_mode) = &self.saved_mode {
            // This fails only if the terminal is closed.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, saved_mode);
        }
    }
}
