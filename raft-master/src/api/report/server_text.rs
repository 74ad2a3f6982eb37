//! Removes the error texts of servers from messages, because those texts can quote the values of rows.
//!
//! A value can contain any character, so nothing marks the end of such a text. The rest of the message is removed too.
use std::sync::LazyLock;

use regex::Regex;

/// The server errors that quote a value: duplicate keys, syntax errors, values that do not fit a column or a character
/// set, invalid JSON, a row without a partition, and the message of SIGNAL.
const ERRORS_WITH_VALUES: [u16; 18] = [
    1062, 1064, 1292, 1300, 1366, 1367, 1411, 1525, 1526, 1557, 1586, 1644, 1690, 1761, 1762, 1977, 3140,
    3854,
];

/// Matches `Error 1062 (23000):` and `Error 1062:`.
static SERVER_ERROR: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"(?:Error|ERROR) ([0-9]{4,5})(?: \([0-9A-Z]{5}\))?:").ok());

/// Ends `text` at the number of the first server error. It suits the errors of statements that have read or written rows.
pub(super) fn without_server_errors(text: &str) -> String {
    cut_at_error(text, |_| true)
}

/// Ends `text` at the number of the first server error that quotes a value. It suits checks, whose other errors
/// explain why a definition or a privilege is rejected.
pub(super) fn without_quoted_values(text: &str) -> String {
    cut_at_error(text, |number| ERRORS_WITH_VALUES.contains(&number))
}

fn cut_at_error(text: &str, is_removed: impl Fn(u16) -> bool) -> String {
    let Some(pattern) = &*SERVER_ERROR else { return String::new() };
    for found in pattern.captures_iter(text) {
        let number = &found[1];
        if number.parse().map_or(true, &is_removed) {
            let before = &text[..found.get_match().start()];
            return format!("{before}error {number} (the server's text is omitted)");
        }
    }
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_removed_whatever_follows_it() {
        let text = "cannot write `t`: Error 1062 (23000): Duplicate entry 'a')\nb' for key 'PRIMARY'";
        let expected = "cannot write `t`: error 1062 (the server's text is omitted)";
        assert_eq!(without_server_errors(text), expected);
        assert_eq!(without_quoted_values(text), expected);
    }

    #[test]
    fn a_check_keeps_the_errors_about_definitions() {
        let text =
            "`a` (Error 1273 (HY000): Unknown collation: 'x'), `b` (Error 1366: Incorrect string value: 'y')";
        let expected = "`a` (Error 1273 (HY000): Unknown collation: 'x'), `b` (error 1366 (the server's text is omitted)";
        assert_eq!(without_quoted_values(text), expected);
        assert_eq!(without_server_errors(text), "`a` (error 1273 (the server's text is omitted)");
    }
}
