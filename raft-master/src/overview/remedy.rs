//! The dmctl commands that findings suggest.
use dm_proto::{error::shell_word, pb::Remedy};

/// Builds the remedy `action` as a `dmctl` command line, with `arguments` quoted for a shell.
pub(super) fn remedy(action: &str, arguments: &[&str]) -> Remedy {
    let arguments: Vec<_> = arguments.iter().map(|word| shell_word(word)).collect();
    Remedy { action: action.to_owned(), command: format!("dmctl {}", arguments.join(" ")) }
}
