//! Terminal support: size and colour detection, text layout, progress indicators and the full-screen mode.

mod format;
mod full_screen;
mod grid;
mod line;
mod progress;
mod screen;
mod text;

pub use format::{format_age, format_bytes, format_count, format_duration, pluralise, progress_bar};
pub use full_screen::{FullScreen, Key};
pub use grid::{Column, Grid};
pub use line::{Line, Tone};
pub use progress::Progress;
pub use screen::{Screen, is_interactive_job};
pub use text::{display_width, escape_controls, escape_controls_in_json, wrap, wrap_lines};
