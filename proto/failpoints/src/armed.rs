//! Lets a test arm the failpoints of another process by creating files.
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use crate::Failpoint;

/// The file content that blocks every thread instead of only the first.
const BLOCK_ALL_THREADS: &str = "everybody";
/// The file content that keeps the runtime working, whose I/O a blocked thread can otherwise stall.
const BLOCK_ONE_TASK: &str = "task";

/// Lets files in `dir` arm the failpoints.
///
/// The first thread that reaches a failpoint while `dir/NAME` exists renames the file to `NAME.held` and
/// blocks until that file is removed. If the file contains `everybody`, later threads block too.
pub fn arm_from_directory(dir: &Path) -> Result<(), String> {
    for &failpoint in Failpoint::ALL {
        let place = failpoint.short_name();
        let (armed, held): (PathBuf, PathBuf) = (dir.join(place), dir.join(format!("{place}.held")));
        fail::cfg_callback(failpoint.name(), move || block_if_armed(&armed, &held))
            .map_err(|error| format!("{}: {error}", failpoint.name()))?;
    }
    Ok(())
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
