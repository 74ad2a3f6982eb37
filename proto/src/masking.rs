//! Finds and masks the passwords in free text: SQL statements, URLs, and the errors that quote them.
//!
//! The text may be truncated, invalid as SQL, or escaped once more, so this module matches patterns and uses no SQL lexer.
//! Masking too much of a message is better than masking too little.
use std::{borrow::Cow, ops::Range, sync::LazyLock};

use regex::bytes::Regex;

use crate::config::REDACTED;

/// Advice has this literal where the user must fill in a password.
const PLACEHOLDER: &[u8] = b"<password>";
/// Ends a statement that an error message has truncated.
const TRUNCATION: &[u8] = b"...]";

/// Every pattern below needs one of these words in the text.
static KEYWORDS: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new("(?i-u)password|pwd=|identified|connection|option_list|://").ok());

/// Matches the words before a secret string literal, and captures the literal's opening quote with its backslashes.
static LITERAL_OPENING: LazyLock<Option<Regex>> = LazyLock::new(|| {
    // A space in these patterns matches white space, an escaped line break or a comment.
    let clauses = [
        r"(?:PASSWORD|OPTION_LIST|(?:\b|\\[nrt])CONNECTION(?: string)?)`?(?: +| *[=(] *)",
        r"SET +PASSWORD +FOR[^=]*= *",
        r"IDENTIFIED +(?:(?:WITH|VIA) +\S+ +)?(?:BY|AS|USING) *",
        r"\bOR +\w+ +(?:AS|USING) *",
        r#"['"] +REPLACE +"#,
    ];
    let clauses = clauses.join("|").replace(' ', r"(?:\s|\\+[nrt]|/\*[^*]*\*/)");
    Regex::new(&format!(r#"(?i-u)(?:{clauses})(?:_\w+\s*|N)?(\\*['"])"#)).ok()
});

/// Captures the password of a URL, or of a list of parameters such as an ODBC connection string.
static UNQUOTED: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let url = r#"://[^\s:/'"]*:([^\s'"]+)@"#;
    let parameter = r#"(?:^|[^\w-])(?:password|pwd)=(\{[^}]*\}|[^\s;&'"`\\(][^\s;&'"`]*[^\s;&'"`\\]|\w)"#;
    Regex::new(&format!("(?i-u){url}|{parameter}")).ok()
});

/// Returns false if [`mask_passwords`] would change no text within `bytes`. This check is much faster.
pub fn may_have_password(bytes: &[u8]) -> bool {
    KEYWORDS.as_ref().is_none_or(|keywords| keywords.is_match(bytes))
}

/// Returns `text` with `******` in place of each password. The rest of the text is unchanged.
pub fn mask_passwords(text: &str) -> Cow<'_, str> {
    if !may_have_password(text.as_bytes()) {
        return text.into();
    }

    let mut secrets = find_secrets(text.as_bytes());
    if secrets.is_empty() {
        return text.into();
    }
    secrets.sort_by_key(|secret| secret.start);

    let mut masked = String::new();
    let mut copied = 0;
    for secret in secrets {
        // A secret can lie within another one, such as the password of a URL in a CONNECTION option.
        if secret.start >= copied {
            masked.push_str(text.get(copied..secret.start).unwrap_or_default());
            masked.push_str(REDACTED);
        }
        copied = copied.max(secret.end);
    }
    masked.push_str(text.get(copied..).unwrap_or_default());
    masked.into()
}

fn find_secrets(text: &[u8]) -> Vec<Range<usize>> {
    let mut secrets = Vec::new();
    let (Some(literal_opening), Some(unquoted)) = (&*LITERAL_OPENING, &*UNQUOTED) else {
        secrets.push(0..text.len());
        return secrets;
    };

    for opening in literal_opening.captures_iter(text).filter_map(|found| found.get(1)) {
        let length = literal_length(&text[opening.end()..], opening.as_bytes());
        secrets.push(opening.end()..opening.end() + length);
    }
    for found in unquoted.captures_iter(text) {
        secrets.extend(found.get(1).or_else(|| found.get(2)).map(|secret| secret.range()));
    }

    secrets.retain(|secret| !secret.is_empty() && text[secret.clone()] != *PLACEHOLDER);
    secrets
}

/// Returns the length of the literal with which `text` begins, up to its closing `quote` or to where it is truncated.
fn literal_length(text: &[u8], quote: &[u8]) -> usize {
    // In `COMMENT 'password ''x'''`, the literal is within another one, so its quotes are doubled.
    let is_nested = text.strip_prefix(quote).and_then(<[u8]>::first).is_some_and(u8::is_ascii_alphanumeric);
    let mut length = if is_nested { quote.len() } else { 0 };

    while length < text.len() && !text[length..].starts_with(TRUNCATION) {
        // A backslash may itself be escaped, but the text does not show how often. So any backslash escapes the quote.
        let is_escaped = length > 0 && text[length - 1] == b'\\';
        match text[length..].strip_prefix(quote) {
            Some(_) if is_escaped => length += quote.len(),
            Some(rest) if rest.starts_with(quote) => length += 2 * quote.len(),
            Some(_) => break,
            None => length += 1,
        }
    }
    length
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each secret is between `<<` and `>>`.
    const SECRETS: [&str; 19] = [
        "CREATE TABLE t (a INT) ENGINE=FEDERATED CONNECTION='<<mysql://u:p w@h/d/t>>' COMMENT 'é'",
        "alter table t\nconnection /* new */ \"<<mysql://u:é@h>>\"",
        r#"["ALTER TABLE t\nCONNECTION = \"<<mysql://u:pw@h>>\"", "DROP TABLE u"]"#,
        "origin SQL: [CREATE TABLE t CONNECTION='<<mysql://u:p>>...], RawCause: Unknown table 't'",
        "near 'CONNECTION='<<mysql://u:p>>",
        "The data source connection string '<<mysql://u:pw>>' is not in the correct format",
        r"ALTER TABLE t PASSWORD '<<it''s \' so>>', REMOTE_PASSWORD=_utf8mb4'<<x>>'",
        r"PASSWORD='<<a\\', REMOTE_PASSWORD=>>'<<b>>'",
        "ENGINE=CONNECT `OPTION_LIST`='<<user=u,password=pw>>'",
        "ENGINE=SPIDER COMMENT='user \"u\", password \"<<pw>>\", port \"1\"'",
        r"COMMENT='password \'<<pw>>\''",
        "COMMENT='password '<<'pw''>>'",
        "CREATE SERVER s FOREIGN DATA WRAPPER mysql OPTIONS (USER 'u', PASSWORD '<<pw>>')",
        "ALTER USER 'u'@'h' IDENTIFIED WITH 'sha256_password' BY '<<new>>' REPLACE '<<old>>'",
        "CREATE USER u IDENTIFIED VIA ed25519 USING PASSWORD('<<a>>') OR pam USING '<<b>>'",
        "SET PASSWORD FOR 'u'@'h' = '<<pw>>'",
        "COMMENT 'DSN=d;PWD=<<{a;b}>>;UID=u' COMMENT 'x?password=<<pw>>&y=1'",
        "cannot reach mysql://u:<<p@w/x>>@h:3306/d",
        "CREATE USER u IDENTIFIED BY '<<hunter2>>'",
    ];

    #[test]
    fn secrets_are_masked_and_nothing_else() {
        let markup = regex::Regex::new("<<.*?>>").unwrap();
        for case in SECRETS {
            let expected = markup.replace_all(case, REDACTED);
            assert_eq!(mask_passwords(&case.replace("<<", "").replace(">>", "")), expected);
            assert_eq!(mask_passwords(&expected), expected);
        }
    }

    #[test]
    fn text_about_passwords_is_unchanged() {
        for text in [
            "Unknown column 'password' in 'field list'",
            "Access denied for user 'u'@'h' (using password: YES)",
            "ALTER TABLE t ADD `password` CHAR(9) DEFAULT 'x' COMMENT 'the password', ADD connection INT",
            "SET collation_connection = 'utf8mb4_bin'",
            "start the server with mysql_native_password=ON or --mysql-native-password=ON",
            "CREATE USER u IDENTIFIED BY '<password>'",
            "CONNECTION='' COMMENT='http://h:8261/x'",
        ] {
            assert_eq!(mask_passwords(text), text);
        }
    }
}
