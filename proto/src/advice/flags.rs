//! The ways in which advice refers to the task file, and what a user of `dmctl migrate` reads instead.
//!
//! Advice reaches dmctl as text, so these spellings are a wire format: released masters and workers send them. Add
//! spellings, but change none. `golden/flag-advice.txt` shows the result for every sentence in the sources.

/// The spellings of the settings, and their flags. Longer spellings come first.
const SETTINGS: [(&str, &str); 21] = [
    ("block-allow-list: do-dbs", "database"),
    ("block-allow-list: do-tables", "--tables"),
    ("block-allow-list: ignore-tables", "--exclude"),
    ("`ignore-tables` in the task's block-allow-list", "--exclude"),
    ("`ignore-tables` in the block-allow-list", "--exclude"),
    ("with block-allow-list", "with --exclude"),
    ("`block-allow-list`", "--tables or --exclude"),
    ("block-allow-list", "selection of tables"),
    ("`ignore-checking-items`", "--ignore-checks"),
    ("`do-tables`", "--tables"),
    ("`objects`", "--objects"),
    ("`exclude-objects`", "--exclude-objects"),
    ("`max-history-length`", "--max-history-length"),
    ("`no-target-binlog`", "--no-target-binlog"),
    ("`transform.tables.exclude-columns`", "--exclude-columns"),
    ("`transform.tables.latin1`", "--latin1"),
    ("`transform.tables.alter`", "--alter"),
    ("`transform.tables.where`", "--where"),
    ("`transform.collation`", "--charset utf8mb4:COLLATION"),
    ("`transform.charset`", "--charset"),
    ("`transform.latin1`", "--latin1"),
];

/// These words belong to the setting if a key in backticks follows them.
const OWNER: &str = "the task's ";

/// Begins the sentence that offers a repair instead of a reload. Only a task file allows that.
pub const REPAIR_ALTERNATIVE: &str = "A repair is cheaper than that reload";
/// Begins the sentence that offers to continue from a binlog position. Only a task file allows that.
pub const SAME_SERVER_ALTERNATIVE: &str = "If the same server has only started";

/// Steps that start a task again from its file.
struct Restart {
    /// The text up to the arguments of the first command.
    opening: &'static str,
    /// The number of commands.
    commands: usize,
    instead: &'static str,
}

const RESTARTS: [Restart; 2] = [
    Restart {
        opening: ", then run `dmctl start-task --remove-meta",
        commands: 1,
        instead: ", then run `dmctl migrate` again with --overwrite",
    },
    Restart {
        opening: " in the task file, then run `dmctl stop-task",
        commands: 2,
        instead: ", then run `dmctl migrate` again",
    },
];

/// Returns the setting with which `text` begins, and its flag.
pub(super) fn setting_at(text: &str) -> Option<(&str, &'static str)> {
    let key = match text.strip_prefix(OWNER) {
        Some(key) if key.starts_with('`') => key,
        _ => text,
    };
    let (spelling, flag) = SETTINGS.into_iter().find(|(spelling, _)| key.starts_with(spelling))?;

    let owner_length = text.len() - key.len();
    Some((&text[..owner_length + spelling.len()], flag))
}

/// Returns the passage with which `text` begins and its replacement, if that passage needs a task file.
pub(super) fn passage_at(text: &str) -> Option<(&str, &'static str)> {
    if text.starts_with(REPAIR_ALTERNATIVE) || text.starts_with(SAME_SERVER_ALTERNATIVE) {
        let sentence = text.split_inclusive(". ").next()?;
        return Some((sentence, ""));
    }

    let restart = RESTARTS.iter().find(|restart| text.starts_with(restart.opening))?;
    let (last_backtick, _) = text.match_indices('`').nth(2 * restart.commands - 1)?;
    Some((&text[..=last_backtick], restart.instead))
}
