//! The file that keeps the commands of the prompt between runs.

use crate::args::Command;
use crate::passwords::mask_password;
use rustyline::Config;
use rustyline::history::{FileHistory, History};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// These fragments indicate a URL or an SQL statement that can contain a password.
const SECRET_MARKERS: [&str; 3] = ["://", "password", "identified"];

/// Returns the path of the history file, or `None` if the history is not saved.
pub(super) fn history_path() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os("DMCTL_HISTORY") {
        let path = PathBuf::from(path);
        // rustyline changes the mode of the file, which must not happen to `/dev/null`.
        let is_usable = !path.as_os_str().is_empty() && (path.is_file() || !path.exists());
        return is_usable.then_some(path);
    }

    let directory = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = directory("XDG_STATE_HOME").or_else(|| Some(directory("HOME")?.join(".local/state")))?;
    Some(state.join("raft-dm/dmctl.history"))
}

/// Returns true if `line`, which was split into `words` and parsed as `command`, must not be saved.
pub(super) fn may_contain_secret(line: &str, words: &[String], command: &Command) -> bool {
    let line = line.to_ascii_lowercase();
    matches!(command, Command::Encrypt(_) | Command::Decrypt(_))
        || line.starts_with(' ')
        || SECRET_MARKERS.iter().any(|marker| line.contains(marker))
        || words.iter().any(|word| mask_password(word) != *word)
}

/// Appends `line` to the file, which only its owner can read.
pub(super) fn append_line(path: &Path, config: &Config, line: &str) -> rustyline::Result<()> {
    if let Some(directory) = path.parent() {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    // The editor's own history also has the lines that must not be saved.
    let mut history = FileHistory::with_config(config);
    history.add(line)?;
    history.append(path)
}
