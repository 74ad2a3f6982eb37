//! The whole terminal for a live view. Dropping it gives the terminal back as it was.

use super::{Line, Screen};
use crate::output::say;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use std::io::{self, IsTerminal};

/// The alternate screen, no cursor, no wrapping.
const ENTER: &str = "\u{1b}[?1049h\u{1b}[?25l\u{1b}[?7l";
const LEAVE: &str = "\u{1b}[?7h\u{1b}[?25h\u{1b}[?1049l";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    Quit,
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
    End,
}

const KEYS: [(Key, &[&str]); 7] = [
    (Key::Quit, &["q", "Q", "\u{3}"]),
    (Key::Up, &["k", "\u{1b}[A", "\u{1b}OA"]),
    (Key::Down, &["j", "\u{1b}[B", "\u{1b}OB"]),
    (Key::PageUp, &["b", "\u{1b}[5~"]),
    (Key::PageDown, &[" ", "\u{1b}[6~"]),
    (Key::Home, &["g", "\u{1b}[H", "\u{1b}[1~", "\u{1b}OH"]),
    (Key::End, &["G", "\u{1b}[F", "\u{1b}[4~", "\u{1b}OF"]),
];

pub struct FullScreen {
    /// The keyboard's former mode; `None` where standard input is no terminal.
    former: Option<Termios>,
    drawn: String,
}

impl FullScreen {
    pub fn enter() -> io::Result<Self> {
        let input = io::stdin();
        let former = input.is_terminal().then(|| tcgetattr(&input)).transpose()?;
        if let Some(mut mode) = former.clone() {
            // Without ISIG Ctrl-C is a key, and Ctrl-Z can't leave the shell on this screen.
            mode.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG);
            // A read never waits: a thread that did would take the next line of the interactive mode.
            mode.special_codes[SpecialCodeIndex::VMIN] = 0;
            mode.special_codes[SpecialCodeIndex::VTIME] = 0;
            tcsetattr(&input, OptionalActions::Now, &mode)?;
        }
        say(ENTER);
        Ok(Self { former, drawn: String::new() })
    }

    /// The keys that were pressed since the last call.
    pub fn keys(&self) -> io::Result<Vec<Key>> {
        let mut bytes = [0; 256];
        let read = match self.former {
            Some(_) => rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut bytes))?,
            None => 0,
        };
        let key = |at: usize| {
            let begins = |text: &&str| bytes[at..read].starts_with(text.as_bytes());
            KEYS.iter().find(|(_, texts)| texts.iter().any(begins)).map(|(key, _)| *key)
        };
        Ok((0..read).filter_map(key).collect())
    }

    /// Writes over the former picture, which does not flicker as clearing would. False when the terminal is gone.
    pub fn draw(&mut self, screen: &Screen, lines: &[Line]) -> bool {
        let mut picture = String::new();
        for row in 0..screen.rows {
            let line = screen.fit(lines.get(row).cloned().unwrap_or_default());
            picture.push_str(&format!("\u{1b}[{};1H\u{1b}[K{}", row + 1, line.text(screen.colour)));
        }
        let alive = picture == self.drawn || say(&picture);
        self.drawn = picture;
        alive
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        say(LEAVE);
        if let Some(former) = &self.former {
            // It fails only where the terminal is gone.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, former);
        }
    }
}
