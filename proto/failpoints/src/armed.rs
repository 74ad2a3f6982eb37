//! Lets a test arm the failpoints of another process by creating files.
use std::{
    path::{Path, PathBuf},
    sync::OnceLock,
    time::Duration,
};

use crate::Failpoint;

/// The file content that blocks every thread instead of only the first.
const BLOCK_ALL_THREADS: &str = "everybody";
/// The file content that keeps the runtime working, whose I/O a blocked thread can otherwise stall.
const BLOCK_ONE_TASK: &str = "task";
const TASK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The directory with the files of this process.
static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

/// Lets files in `dir` arm the failpoints, as the crate's documentation describes. A process calls this once.
pub fn arm_from_directory(dir: &Path) -> Result<(), String> {
    DIRECTORY.set(dir.to_owned()).map_err(|_| "the failpoints already have a directory")?;

    for &failpoint in Failpoint::ALL {
        let name = failpoint.short_name();
        let armed = dir.join(name);
        let held = armed.with_extension("held");
        fail::cfg_callback(failpoint.name(), move || block_if_armed(&armed, &held))
            .map_err(|error| format!("{}: {error}", failpoint.name()))?;
    }
    Ok(())
}

/// Returns whether the file that arms a failpoint exists.
pub fn is_armed(failpoint: Failpoint) -> bool {
    DIRECTORY.get().is_some_and(|dir| dir.join(failpoint.short_name()).exists())
}

/// Returns whether the file `fault` asks for a fault, and removes the file, so that the fault occurs once.
pub fn take_fault(fault: &str) -> bool {
    DIRECTORY.get().is_some_and(|dir| std::fs::remove_file(dir.join(fault)).is_ok())
}

/// Suspends the task until the test removes the failpoint's file, or the file that announces the hold.
pub(crate) async fn suspend_if_armed(failpoint: Failpoint) {
    let Some(dir) = DIRECTORY.get() else { return };
    let armed = dir.join(failpoint.short_name());
    let held = armed.with_extension("held");

    if armed.exists()
        && let Err(error) = std::fs::write(&held, "")
    {
        tracing::warn!(%error, point = failpoint.short_name(), "cannot announce that the worker is held");
    }
    while armed.exists() && held.exists() {
        tokio::time::sleep(TASK_POLL_INTERVAL).await;
    }
}

/// Blocks the thread while the failpoint's file exists, to simulate a stalled process.
fn block_if_armed(armed: &Path, held: &Path) {
    // Only one of several threads can rename the file.
    let first = armed.exists() && std::fs::rename(armed, held).is_ok();
    let has_content = |wanted| std::fs::read_to_string(held).is_ok_and(|content| content == wanted);
    if first || has_content(BLOCK_ALL_THREADS) {
        tracing::warn!(at = %held.display(), "held by a test");
        let wait = || {
            while held.exists() {
                std::thread::sleep(Duration::from_micros(200));
            }
        };
        if has_content(BLOCK_ONE_TASK) {
            tokio::task::block_in_place(wait);
        } else {
            wait();
        }
        tracing::warn!(at = %held.display(), "released by a test");
    }
}
