//! A spinner, or a bar of steps, on standard error while a command takes long.

use super::{Line, screen::is_unicode};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::time::Duration;

/// What ends sooner shows nothing.
const AFTER: Duration = Duration::from_millis(700);
const TICK: Duration = Duration::from_millis(100);

const SPINNER: &str = "{spinner:.cyan} {elapsed:>3.dim} {wide_msg}";
const BAR: &str = "{spinner:.cyan} {elapsed:>3.dim} {bar:20.cyan} {pos}/{len} {wide_msg}";

/// The progress of one command; clones share it.
#[derive(Clone, Debug)]
pub struct Progress(ProgressBar);

/// Clears the line also when a signal ends the command.
struct Shown<'a>(&'a Progress);

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        self.0.clear();
    }
}

impl Progress {
    /// Nothing is drawn yet.
    pub fn new(doing: &str) -> Self {
        let progress = Self(ProgressBar::hidden().with_style(style(SPINNER)));
        progress.0.set_message(doing.to_owned());
        progress
    }

    /// Awaits the work; where it is `wanted`, the progress is drawn meanwhile.
    pub async fn during<T>(&self, wanted: bool, work: impl Future<Output = T>) -> T {
        let draw = async {
            let _shown = Shown(self);
            tokio::time::sleep(AFTER).await;
            self.0.set_draw_target(ProgressDrawTarget::stderr());
            loop {
                self.0.tick();
                tokio::time::sleep(TICK).await;
            }
        };
        tokio::select! {
            done = work => done,
            never = draw, if wanted => never,
        }
    }

    /// So many of the steps are `done`; the next one begins.
    pub fn step(&self, done: usize, steps: usize, doing: &str) {
        self.0.set_style(style(BAR));
        self.0.set_length(steps as u64);
        self.0.set_position(done as u64);
        self.0.set_message(Line::plain(doing).text(false));
    }

    /// Ends it, so that something else can be printed.
    pub fn clear(&self) {
        self.0.finish_and_clear();
    }
}

fn style(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());
    match is_unicode() {
        true => style.tick_chars("⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏ ").progress_chars("█░"),
        false => style.tick_chars("|/-\\ ").progress_chars("#."),
    }
}
