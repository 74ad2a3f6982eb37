//! Removes the row values from a logged statement, for a task that excludes columns.
//!
//! Errors and the log quote a change that was logged as a statement. A trigger or a view can take any of its literals
//! to an excluded column, so all of them are removed before the statement is parsed. Such a statement never runs on
//! the target.
use std::borrow::Cow;

use dm_schema::{
    SqlMode,
    ddl::{DdlKind, parse},
    lex::{TokenKind, tokenize},
};

/// Returns a statement that changes rows without its literals and comments, and any other statement unchanged.
pub(super) fn without_row_values(sql: Cow<'_, str>, mode: SqlMode) -> Cow<'_, str> {
    let Ok(tokens) = tokenize(&sql, mode) else {
        // The open quote keeps the statement unparseable, so that it still stops the task.
        let start = sql.split(|c: char| c.is_ascii_digit() || "'\"/#-(".contains(c)).next();
        return format!("{}'...", start.unwrap_or_default()).into();
    };

    let kind = parse(&sql, mode, "d").ok().and_then(|parts| Some(parts.first()?.kind));
    let query = tokens.iter().position(|token| token.is_word("SELECT") || token.is_word("VALUES"));
    let is_temporary = tokens.iter().take(4).any(|token| token.is_word("TEMPORARY"));
    let first_hidden = match (kind, query) {
        (Some(DdlKind::StatementDml), _) => 0,
        // The definition before the query needs its numbers to be parsed.
        (Some(DdlKind::CreateTableSelect), _) => query.unwrap_or(0),
        (Some(DdlKind::Skip(_)), Some(query)) if is_temporary => query,
        _ => return sql,
    };

    let mut masked = String::new();
    let mut previous_end = 0;
    for (position, token) in tokens.iter().enumerate() {
        if position > 0 && token.start > previous_end {
            masked.push(' ');
        }
        let is_literal =
            matches!(token.kind, TokenKind::Str { .. } | TokenKind::Number | TokenKind::Hex | TokenKind::Bit);
        masked.push_str(if is_literal && position >= first_hidden { "?" } else { token.text });
        previous_end = token.end;
    }
    masked.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_that_change_rows_lose_their_literals() {
        for (sql, expected) in [
            (
                "INSERT INTO d.t1 VALUES (41, 'a''b', \"c\", 0x41) /* 41 */",
                "INSERT INTO d.t1 VALUES (?, ?, ?, ?)",
            ),
            ("UPDATE t SET c = f(-4.1e1) -- 41", "UPDATE t SET c = f(-?)"),
            ("CREATE TABLE t (c CHAR(9)) SELECT '41' c", "CREATE TABLE t (c CHAR(9)) SELECT ? c"),
            ("CREATE TEMPORARY TABLE t SELECT '41' c", "CREATE TEMPORARY TABLE t SELECT ? c"),
            ("INSERT INTO t VALUES (41, 'open", "INSERT INTO t VALUES '..."),
            ("ALTER TABLE t ADD c CHAR(9) DEFAULT 'x'", "ALTER TABLE t ADD c CHAR(9) DEFAULT 'x'"),
        ] {
            assert_eq!(without_row_values(sql.into(), SqlMode::default()), expected);
        }
    }
}
