//! Helpers for formatting and checking the reference pages.

use std::fs;

/// Asserts that `page` in docs/reference equals `text`. If `RAFT_DM_WRITE_REFERENCE` is set, writes the page
/// instead.
pub(super) fn assert_page_up_to_date(page: &str, text: &str) {
    let file = crate::workspace().join("docs/reference").join(page);
    if std::env::var_os("RAFT_DM_WRITE_REFERENCE").is_some() {
        return fs::write(file, text).unwrap();
    }
    let found = fs::read_to_string(&file).unwrap_or_default();
    let differs = found.lines().zip(text.lines()).find(|(found, generated)| found != generated);
    assert!(
        found == text,
        "docs/reference/{page} is out of date: {differs:?}\nRegenerate it, and review the diff:\n    \
         RAFT_DM_WRITE_REFERENCE=1 ./tests/run.sh --test repository"
    );
}

/// Formats a Markdown table with the column titles `head`.
pub(super) fn markdown_table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let line = |cells: Vec<String>| {
        let cells: Vec<String> = cells.iter().map(|cell| cell.trim().replace('|', "\\|")).collect();
        format!("| {} |\n", cells.join(" | "))
    };
    let mut text = line(head.iter().map(|h| (*h).to_owned()).collect());
    text += &format!("|{}\n", "---|".repeat(head.len()));
    rows.into_iter().for_each(|row| text += &line(row));
    text
}

pub(super) fn inline_code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

pub(super) fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or(String::new(), |first| first.to_uppercase().chain(chars).collect())
}

/// The parsed help text of a key or flag: `Meaning. Default: value.` or `Meaning. Required.`
pub(super) struct HelpText {
    pub meaning: String,
    pub default: String,
}

impl HelpText {
    pub(super) fn new(text: &str) -> Self {
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let text = text.strip_suffix('.').unwrap_or(&text);
        let (meaning, default) = match (text.rsplit_once(" Default: "), text.strip_suffix(" Required")) {
            (Some((meaning, default)), _) => (meaning, default),
            (None, Some(meaning)) => (meaning, "required"),
            (None, None) => (text, ""),
        };
        let end = if meaning.is_empty() || meaning.ends_with('.') { "" } else { "." };
        Self { meaning: format!("{meaning}{end}"), default: default.to_owned() }
    }
}
