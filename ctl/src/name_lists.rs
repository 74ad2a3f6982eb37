//! Shortens the lists of names in a check's message, which would otherwise push everything else off the screen.
//!
//! This is a matter of layout, like wrapping: the responses of the masters, the JSON output and the report keep the
//! complete message. Advice, commands and SQL never pass through here.

use std::sync::LazyLock;

use regex::{Captures, Regex};

/// A list of at most this many entries is printed completely, because the count would take as much room.
const MAX_COMPLETE_ENTRIES: usize = 5;
const SHOWN_ENTRIES: usize = 3;

const IDENTIFIER: &str = "`(?:[^`]|``)+`";

/// Returns `message` with a few entries and a count in place of each long list of quoted names.
pub(crate) fn shorten_name_lists(message: &str) -> String {
    static PATTERNS: LazyLock<Vec<ListPattern>> = LazyLock::new(|| {
        let name = format!(r"(?:[a-z]+ )?{IDENTIFIER}(?:[.@]{IDENTIFIER})*");
        // The worker separates entries that have an explanation with semicolons, and ends its message with such a list.
        let explained_name = format!("{name}(?:{IDENTIFIER}|[^;`\n])*");
        let name_with_remark = format!(r"{name}(?: \((?:[^()]|\([^()]*\))*\))?");
        [(explained_name, "; "), (name_with_remark, ", ")]
            .iter()
            .filter_map(|(entry, separator)| ListPattern::new(entry, separator))
            .collect()
    });

    let mut text = message.to_owned();
    for pattern in PATTERNS.iter() {
        text = pattern.list.replace_all(&text, |found: &Captures<'_>| pattern.shorten(found)).into_owned();
    }
    text
}

/// Joins `names` with commas, or only the first of them with a count if they are many.
pub(crate) fn join_few_names(names: &[String]) -> String {
    if names.len() <= MAX_COMPLETE_ENTRIES {
        return names.join(", ");
    }
    format!("{} {}", names[..SHOWN_ENTRIES].join(", "), describe_rest(names.len() - SHOWN_ENTRIES))
}

fn describe_rest(count: usize) -> String {
    format!("and {count} more (see --verbose)")
}

/// One form of list.
struct ListPattern {
    list: Regex,
    entry: Regex,
    separator: &'static str,
}

impl ListPattern {
    fn new(entry: &str, separator: &'static str) -> Option<Self> {
        // A list follows a colon or a word of the sentence. The columns of a key follow a parenthesis, and the tables of
        // a quoted statement follow a keyword, so both stay complete.
        let list = format!(
            r"(?<lead>[a-z:] )(?<entries>{entry}(?:{separator}{entry}){{{MAX_COMPLETE_ENTRIES},}})(?:;? and (?<omitted>\d+) more)?"
        );
        Some(Self { list: Regex::new(&list).ok()?, entry: Regex::new(entry).ok()?, separator })
    }

    fn shorten(&self, found: &Captures<'_>) -> String {
        let entries = Vec::from_iter(self.entry.find_iter(&found["entries"]).map(|entry| entry.as_str()));
        let omitted_by_worker = found.name("omitted").and_then(|count| count.as_str().parse::<usize>().ok());

        let shown = &entries[..SHOWN_ENTRIES.min(entries.len())];
        let rest = (entries.len() - shown.len()).saturating_add(omitted_by_worker.unwrap_or(0));
        format!("{}{} {}", &found["lead"], shown.join(self.separator), describe_rest(rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(count: usize, separator: &str, entry: impl Fn(usize) -> String) -> String {
        Vec::from_iter((1..=count).map(entry)).join(separator)
    }

    #[test]
    fn a_long_list_becomes_three_names_and_a_count_that_includes_the_workers() {
        let tables = list(30, ", ", |n| format!("`a, b`.`t``{n}`"));
        assert_eq!(
            shorten_name_lists(&format!("these are not InnoDB: {tables} and 12 more. Convert them")),
            "these are not InnoDB: `a, b`.`t``1`, `a, b`.`t``2`, `a, b`.`t``3` and 39 more (see --verbose). Convert them"
        );

        let columns = list(6, "; ", |n| format!("`a`.`t{n}`: `c;` is DECIMAL(9, 2), not INT"));
        let shortened = shorten_name_lists(&format!("columns differ: {columns}; and 4 more"));
        assert!(shortened.ends_with("`a`.`t3`: `c;` is DECIMAL(9, 2), not INT and 7 more (see --verbose)"));
    }

    #[test]
    fn short_lists_keys_and_statements_stay_complete() {
        let names = |count| list(count, ", ", |n| format!("`c{n}`"));
        for message in [
            format!("reserved words: {}", names(MAX_COMPLETE_ENTRIES)),
            format!("the key ({}) is too long", names(9)),
            format!("cannot run DROP TABLE {}", names(9)),
            "the account lacks SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, ALTER".to_owned(),
        ] {
            assert_eq!(shorten_name_lists(&message), message);
        }
    }
}
