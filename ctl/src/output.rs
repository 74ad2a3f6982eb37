//! Standard output.

use std::io::Write;

/// Writes to standard output and flushes it. Returns false instead of panicking if the output is closed, as
/// with `| head -1`.
pub fn write_stdout(text: &str) -> bool {
    let mut out = std::io::stdout();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_ok()
}
