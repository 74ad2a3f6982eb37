//! Shows a spinner or a progress bar on standard error during slow commands.

use super::{Line, screen::is_utf8_locale};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::time::Duration;

/// A command that finishes within this time shows no progress.
const DISPLAY_DELAY: Duration = Duration::from_millis(700);
const TICK_INTERVAL: Duration = Duration::from_millis(100);

const SPINNER_TEMPLATE: &str = "{spinner:.cyan} {elapsed:>3.dim} {wide_msg}";
const PERCENT_TEMPLATE: &str = "{spinner:.cyan} {elapsed:>3.dim} {bar:16.cyan} {pos:>2} % {wide_msg}";
const BAR_TEMPLATE: &str = "{spinner:.cyan} {elapsed:>3.dim} {bar:20.cyan} {pos}/{len} {wide_msg}";

/// The progress of one command; clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Progress(ProgressBar);

/// Clears the progress line even if a signal cancels the command.
struct ClearOnDrop<'a>(&'a Progress);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.clear();
    }
}

impl Progress {
    /// Creates a spinner with `message`, which is hidden at first.
    pub(crate) fn new(message: &str) -> Self {
        let progress = Self(ProgressBar::hidden().with_style(progress_style(SPINNER_TEMPLATE)));
        progress.0.set_message(message.to_owned());
        progress
    }

    /// Awaits `work`. If `visible` is set, draws the progress after a short delay and until the work
    /// finishes.
    pub(crate) async fn show_during<T>(&self, visible: bool, work: impl Future<Output = T>) -> T {
        let draw = async {
            let _clear = ClearOnDrop(self);
            tokio::time::sleep(DISPLAY_DELAY).await;
            self.0.set_draw_target(ProgressDrawTarget::stderr());
            loop {
                self.0.tick();
                tokio::time::sleep(TICK_INTERVAL).await;
            }
        };
        tokio::select! {
            done = work => done,
            never = draw, if visible => never,
        }
    }

    /// Shows a bar with `done` of `steps` completed, and `message` as the description of the current step.
    pub(crate) fn set_step(&self, done: usize, steps: usize, message: &str) {
        self.0.set_style(progress_style(BAR_TEMPLATE));
        self.0.set_length(steps as u64);
        self.0.set_position(done as u64);
        self.0.set_message(Line::plain(message).render(false));
    }

    /// Shows a bar that is `percent` full, followed by `message`.
    pub(crate) fn set_percent(&self, percent: u64, message: &str) {
        self.0.set_style(progress_style(PERCENT_TEMPLATE));
        self.0.update(|state| {
            state.set_len(100);
            state.set_pos(percent);
        });
        self.0.set_message(Line::plain(message).render(false));
    }

    /// Replaces the bar by a spinner with `message`.
    pub(crate) fn set_waiting(&self, message: &str) {
        self.0.set_style(progress_style(SPINNER_TEMPLATE));
        self.0.set_message(Line::plain(message).render(false));
    }

    /// Hides the progress line while `print` runs.
    pub(crate) fn suspend<R>(&self, print: impl FnOnce() -> R) -> R {
        self.0.suspend(print)
    }

    /// Removes the progress line, so that other output can be printed.
    pub(crate) fn clear(&self) {
        self.0.finish_and_clear();
    }
}

/// Builds the style for `template`, with Unicode or ASCII characters depending on the locale.
fn progress_style(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());
    if is_utf8_locale() {
        style.tick_chars("⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏ ").progress_chars("█░")
    } else {
        style.tick_chars("|/-\\ ").progress_chars("#.")
    }
}
