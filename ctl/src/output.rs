//! Standard output and standard error.

use std::io::Write;

/// Writes to standard output and flushes it. Returns false instead of panicking if the output is closed, as
/// with `| head -1`.
pub(crate) fn write_stdout(text: &str) -> bool {
    let mut out = std::io::stdout();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_ok()
}

/// Writes to standard error.
pub(crate) fn write_stderr(text: &str) {
    // A closed standard error must not fail the command.
    let _ = std::io::stderr().write_all(text.as_bytes());
}

/// Awaits `work`, and prints `notice` on standard error if a signal such as Ctrl-C cancels it.
pub(crate) async fn with_interrupt_notice<T>(notice: &str, work: impl Future<Output = T>) -> T {
    let mut guard = NoticeOnDrop(Some(notice));
    let result = work.await;
    guard.0.take();
    result
}

struct NoticeOnDrop<'a>(Option<&'a str>);

impl Drop for NoticeOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(notice) = self.0 {
            write_stderr(&format!("\n{}\n", crate::terminal::escape_controls(notice)));
        }
    }
}
