//! Splits a dump file into statements, and parses its `INSERT` statements.
use std::path::{Path, PathBuf};

use dm_proto::error::Code;
use dm_schema::TableName;
use dm_worker_db::failure::{Failure, RetryPolicy};
use tokio::{fs::File, io::AsyncReadExt};

const READ_BYTES: usize = 256 << 10;

/// Whether a byte of SQL text is inside quotes or a comment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum LexerState {
    #[default]
    Plain,
    /// Inside quotes of this kind.
    Quoted(u8),
    /// After a backslash inside quotes of this kind.
    Escaped(u8),
    LineComment,
}

impl LexerState {
    /// Returns the state after `byte`. `last` is the byte before it.
    pub(super) fn step(self, byte: u8, last: u8) -> Self {
        match (self, byte) {
            (Self::Plain, b'\'' | b'"' | b'`') => Self::Quoted(byte),
            (Self::Plain, b'#') => Self::LineComment,
            (Self::Plain, b'-') if last == b'-' => Self::LineComment,
            (Self::Quoted(quote), b'\\') if quote != b'`' => Self::Escaped(quote),
            // A doubled quote closes the string and immediately reopens it.
            (Self::Quoted(quote), _) if byte == quote => Self::Plain,
            (Self::Escaped(quote), _) => Self::Quoted(quote),
            (Self::LineComment, b'\n') => Self::Plain,
            (state, _) => state,
        }
    }
}

/// Reads a file one statement at a time.
pub(super) struct StatementReader {
    path: PathBuf,
    file: File,
    buffer: Vec<u8>,
    /// The number of bytes of `buffer` that have been scanned. `state` applies at that point.
    scanned: usize,
    state: LexerState,
    /// The file offset at which `buffer` starts.
    buffer_offset: u64,
}

impl StatementReader {
    pub(super) async fn open(path: PathBuf) -> Result<Self, Failure> {
        let file = File::open(&path).await.map_err(|e| read_error(&path, &e))?;
        Ok(Self {
            path,
            file,
            buffer: Vec::new(),
            scanned: 0,
            state: LexerState::default(),
            buffer_offset: 0,
        })
    }

    /// Returns the file offset of the next statement.
    pub(super) fn offset(&self) -> u64 {
        self.buffer_offset
    }

    /// Returns the next statement without its semicolon, or `None` at the end of the file.
    pub(super) async fn next_statement(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        loop {
            while let Some(&byte) = self.buffer.get(self.scanned) {
                let last = self.scanned.checked_sub(1).map_or(0, |at| self.buffer[at]);
                if self.state == LexerState::Plain && byte == b';' {
                    let rest = self.buffer.split_off(self.scanned + 1);
                    let mut statement = std::mem::replace(&mut self.buffer, rest);
                    self.buffer_offset += statement.len() as u64;
                    statement.pop();
                    self.scanned = 0;
                    return Ok(Some(statement));
                }
                self.state = self.state.step(byte, last);
                self.scanned += 1;
            }

            self.buffer.reserve(READ_BYTES);
            let read = self.file.read_buf(&mut self.buffer).await.map_err(|e| read_error(&self.path, &e))?;
            if read == 0 {
                return self.end_of_file();
            }
        }
    }

    /// Returns `None` at a clean end of the file. Fails if text without a semicolon remains, because the file
    /// may be truncated.
    fn end_of_file(&self) -> Result<Option<Vec<u8>>, Failure> {
        if self.buffer.iter().all(u8::is_ascii_whitespace) {
            return Ok(None);
        }
        let message = format!("dump file {} ends in the middle of a statement", self.path.display());
        Err(Failure::new(Code::LoadFailed, message)
            .retry_policy(RetryPolicy::Manual)
            .workaround("Copy the file again, or dump the table again."))
    }
}

/// Returns the retryable failure for an I/O error on a dump file.
fn read_error(path: &Path, error: &std::io::Error) -> Failure {
    Failure::new(Code::LoadFailed, format!("cannot read dump file {}", path.display()))
        .cause(error)
        .retry_policy(RetryPolicy::Retry)
}

/// Skips leading whitespace and comments. Keeps `/*!` comments, which a server executes.
fn skip_leading_comments(text: &[u8]) -> &[u8] {
    let mut text = text.trim_ascii();
    loop {
        let end = if text.starts_with(b"/*") && !text.starts_with(b"/*!") {
            text.windows(2).skip(2).position(|pair| pair == b"*/").map(|at| at + 4)
        } else if text.starts_with(b"-- ") || text.starts_with(b"#") {
            Some(text.iter().position(|b| *b == b'\n').unwrap_or(text.len()))
        } else {
            None
        };
        match end {
            Some(end) => text = text[end..].trim_ascii(),
            None => return text,
        }
    }
}

/// An `INSERT` statement from a dump.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Insert<'t> {
    /// The text after the table name.
    pub(super) rest: &'t [u8],
    pub rows: u64,
}

impl<'t> Insert<'t> {
    /// Parses a statement from a data file. Returns `None` for a comment, a table lock or a compatible
    /// session setting, and an error with the reason for anything else that is not an `INSERT`.
    pub(super) fn parse(text: &'t [u8]) -> Result<Option<Self>, String> {
        let text = skip_leading_comments(text);
        let excerpt = || String::from_utf8_lossy(&text[..text.len().min(60)]).into_owned();
        if text.is_empty()
            || (text.starts_with(b"/*") && text.ends_with(b"*/"))
            || starts_with_keyword(text, b"SET ")
        {
            return match incompatible_setting(text) {
                Some(other) => Err(format!("the file requires the unsupported session setting {other}")),
                None => Ok(None),
            };
        }
        if starts_with_keyword(text, b"LOCK ") || starts_with_keyword(text, b"UNLOCK ") {
            return Ok(None);
        }

        let rest = strip_keyword(text, b"INSERT").and_then(|rest| strip_keyword(rest, b"INTO"));
        let rest = rest.ok_or_else(|| format!("{:?} is not an INSERT", excerpt()))?;
        let rest = strip_identifier(rest).ok_or_else(|| format!("{:?} has no table name", excerpt()))?;
        // The name may be qualified with a database.
        let rest = rest.strip_prefix(b".").and_then(strip_identifier).unwrap_or(rest);
        Ok(Some(Self { rest, rows: Self::count_rows(rest) }))
    }

    /// Counts the rows in the `VALUES` lists of `text`, which may be truncated anywhere.
    pub(super) fn count_rows(text: &[u8]) -> u64 {
        let mut state = LexerState::default();
        let mut last = 0;
        let mut depth = 0_u32;
        let mut is_in_values = false;
        let mut rows = 0;

        for (at, &byte) in text.iter().enumerate() {
            if state == LexerState::Plain {
                match byte {
                    b'(' => {
                        if depth == 0 && is_in_values {
                            rows += 1;
                        }
                        depth += 1;
                    }
                    b')' => depth = depth.saturating_sub(1),
                    b';' => is_in_values = false,
                    b'V' | b'v' if depth == 0 && !is_in_values => {
                        is_in_values = starts_with_keyword(&text[at..], b"VALUES");
                    }
                    _ => {}
                }
            }
            state = state.step(byte, last);
            last = byte;
        }
        rows
    }

    /// Rewrites the statement to write to `table`, as `REPLACE` if `replace` is set.
    pub(super) fn for_table(&self, table: &TableName, replace: bool) -> Vec<u8> {
        let verb: &[u8] = if replace { b"REPLACE INTO " } else { b"INSERT INTO " };
        [verb, table.quoted().as_bytes(), self.rest].concat()
    }
}

/// Returns the setting if a statement selects a character set other than binary or a time zone other than
/// UTC.
fn incompatible_setting(text: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(text).to_ascii_uppercase();
    let value = |name: &str| {
        let (_, rest) = text.split_once(name)?;
        let value = rest.trim_start_matches([' ', '=']).split([' ', '*', ',', ';']).next()?;
        Some(value.trim_matches(['\'', '"']).to_owned())
    };

    if let Some(charset) = value("SET NAMES")
        && charset != "BINARY"
    {
        return Some(format!("SET NAMES {charset}"));
    }
    let compatible_zones = ["+00:00", "@OLD_TIME_ZONE", "UTC"];
    if let Some(zone) = value("SET TIME_ZONE")
        && !compatible_zones.contains(&zone.as_str())
    {
        return Some(format!("SET TIME_ZONE = {zone}"));
    }
    None
}

/// Returns whether `text` starts with `word`, ignoring case.
pub(super) fn starts_with_keyword(text: &[u8], word: &[u8]) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
}

/// Returns the text after a leading keyword and its whitespace, or `None` if the keyword is absent.
fn strip_keyword<'t>(text: &'t [u8], word: &[u8]) -> Option<&'t [u8]> {
    starts_with_keyword(text, word).then(|| text[word.len()..].trim_ascii_start())
}

/// Returns the text after a leading identifier, which may be quoted.
fn strip_identifier(text: &[u8]) -> Option<&[u8]> {
    let Some(quoted) = text.strip_prefix(b"`") else {
        let end = text.iter().position(|b| matches!(b, b'.' | b'(' | b' ' | b'\n'))?;
        return (end > 0).then(|| &text[end..]);
    };

    // A doubled backtick is part of the name.
    let mut at = 0;
    loop {
        at += quoted.get(at..)?.iter().position(|b| *b == b'`')? + 1;
        match quoted.get(at) {
            Some(b'`') => at += 1,
            _ => return Some(&quoted[at..]),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn an_insert_is_rerouted_and_its_rows_are_counted() {
        let table = TableName::new("e", "u");
        for (text, rows, written) in [
            (
                "INSERT INTO `t` VALUES (1,'a;),(b\\''),\n(2,'')",
                2,
                "INSERT INTO `e`.`u` VALUES (1,'a;),(b\\''),\n(2,'')",
            ),
            (
                "\ninsert into `d`.`a``b` (`x`,`(`) VALUES(1,2)",
                1,
                "INSERT INTO `e`.`u` (`x`,`(`) VALUES(1,2)",
            ),
            (
                "INSERT INTO t(x) VALUES (')'),(\"(\"),('it''s')",
                3,
                "INSERT INTO `e`.`u`(x) VALUES (')'),(\"(\"),('it''s')",
            ),
        ] {
            let insert = Insert::parse(text.as_bytes()).unwrap().unwrap();
            assert_eq!(insert.rows, rows, "{text}");
            assert_eq!(String::from_utf8(insert.for_table(&table, false)).unwrap(), written);
        }
    }

    #[test]
    fn an_insert_after_a_comment_is_loaded() {
        for comment in ["/* part 1 */\n", "-- part 1\n# of 2\n", "/**/ /* a */"] {
            let text = format!("{comment}INSERT INTO t VALUES (1),(2)");
            assert_eq!(Insert::parse(text.as_bytes()).unwrap().map(|i| i.rows), Some(2), "{text}");
            assert_eq!(Insert::parse(comment.as_bytes()), Ok(None), "{comment}");
        }
        // An executable comment must not hide an INSERT either.
        assert!(Insert::parse(b"/*!40101 SET NAMES binary*/ INSERT INTO t VALUES (1)").is_err());
    }

    #[test]
    fn incompatible_session_settings_are_rejected() {
        for compatible in [
            "/*!40101 SET NAMES binary*/",
            "/*!40103 SET TIME_ZONE='+00:00' */",
            "SET FOREIGN_KEY_CHECKS=0",
            "LOCK TABLES t WRITE",
            " ",
        ] {
            assert_eq!(Insert::parse(compatible.as_bytes()), Ok(None), "{compatible}");
        }
        for others in
            ["/*!40101 SET NAMES utf8mb4 */", "SET TIME_ZONE='+02:00'", "DELETE FROM t", "INSERT INTO"]
        {
            assert!(Insert::parse(others.as_bytes()).is_err(), "{others}");
        }
    }

    #[tokio::test]
    async fn statements_end_outside_quotes_and_truncation_is_detected() {
        let scratch = dm_tests::Scratch::new("statements").unwrap();
        let path = scratch.path().join("t.sql");
        let read = async |text: &str| {
            std::fs::write(&path, text).unwrap();
            let mut statements = StatementReader::open(path.clone()).await.unwrap();
            let mut found = Vec::new();
            loop {
                match statements.next_statement().await {
                    Ok(Some(text)) => found.push(String::from_utf8(text).unwrap()),
                    Ok(None) => return (found, false),
                    Err(_) => return (found, true),
                }
            }
        };
        let long = format!("INSERT INTO t VALUES ('{}')", "x;".repeat(READ_BYTES));
        let text = format!("-- it's; a note\nSET a='\\';';{long};\nINSERT INTO `a;b` VALUES ('it''s;');\n");
        let (found, truncated) = read(&text).await;
        assert!(!truncated);
        assert_eq!(found, ["-- it's; a note\nSET a='\\';'", &long, "\nINSERT INTO `a;b` VALUES ('it''s;')"]);
        assert_eq!(
            read("INSERT INTO t VALUES (1);\nINSERT INTO t VAL").await,
            (vec!["INSERT INTO t VALUES (1)".to_owned()], true)
        );
    }
}
