//! Terminal support: size and colour detection, text layout, progress indicators and the full-screen mode.

mod format;
mod full_screen;
mod grid;
mod hidden_input;
mod line;
mod progress;
mod screen;
mod text;

pub(crate) use format::{format_age, format_bytes, format_count, format_duration, pluralise, progress_bar};
pub(crate) use full_screen::{FullScreen, Key};
pub(crate) use grid::{Column, Grid};
pub(crate) use hidden_input::read_without_echo;
pub(crate) use line::{Line, Tone};
pub(crate) use progress::Progress;
pub(crate) use screen::{Screen, is_interactive_job};
pub(crate) use text::{display_width, escape_controls, escape_controls_in_json, wrap, wrap_lines};
