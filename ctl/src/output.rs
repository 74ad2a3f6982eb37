//! Standard output.

use std::io::Write;

/// Prints at once. False when nobody reads the output any more (`| head -1`), which is no failure of the command.
pub fn say(text: &str) -> bool {
    let mut out = std::io::stdout();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_ok()
}
