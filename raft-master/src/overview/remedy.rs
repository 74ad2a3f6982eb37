//! Ways out, as commands of dmctl.
use dm_proto::{error::shell_word, pb::Remedy};

/// `dmctl` with these words, each as a shell has to see it.
pub fn remedy(action: &str, words: &[&str]) -> Remedy {
    let words: Vec<_> = words.iter().map(|word| shell_word(word)).collect();
    Remedy { action: action.to_owned(), command: format!("dmctl {}", words.join(" ")) }
}
