//! Splits and formats SQL text that a user types or reads.

use super::{
    lexer::{LexError, resolve_executable_comments, tokenize},
    token::{Token, TokenKind},
};
use crate::{
    quote::{quote_identifier, quote_string},
    sql_mode::SqlMode,
};

/// Splits `sql` at its semicolons, and omits the parts that have only comments.
pub fn split_statements(sql: &str) -> Result<Vec<&str>, LexError> {
    let tokens = tokenize(sql, SqlMode::default())?;

    let mut statements = Vec::new();
    let mut start = 0;
    for part in tokens.split_inclusive(|token| token.is_punct(';')) {
        let end = part.last().filter(|token| token.is_punct(';')).map_or(sql.len(), |token| token.start);
        if part.iter().any(|token| !token.is_punct(';')) {
            statements.push(sql[start..end].trim());
        }
        start = end + 1;
    }
    Ok(statements)
}

/// Rewrites a statement that was written in `mode` on one line, without comments, and with the quoting of the
/// default `sql_mode`. The result is unchanged by a terminal, a shell or a text field.
pub fn editable_statement(sql: &str, mode: SqlMode) -> Result<String, LexError> {
    let sql = resolve_executable_comments(sql, mode, mode.is_mariadb())?;
    let text =
        join_tokens(&tokenize(&sql, mode)?, |token| match (token.string_value(), token.identifier()) {
            (Some(value), _) if mode.no_backslash_escapes() || token.text.contains(char::is_control) => {
                let national = if token.text.starts_with(['n', 'N']) { "N" } else { "" };
                format!("{national}{}", quote_string(&value).replace('\t', "\\t"))
            }
            (_, Some(name)) if token.kind == TokenKind::QuotedIdent => quote_identifier(&name),
            _ => token.text.to_owned(),
        });
    Ok(text.trim_end_matches([';', ' ']).to_owned())
}

/// Joins the formatted tokens, with one space wherever the original text has a gap.
fn join_tokens(tokens: &[Token<'_>], format: impl Fn(&Token<'_>) -> String) -> String {
    let mut text = String::new();
    for (index, token) in tokens.iter().enumerate() {
        if index > 0 && tokens[index - 1].end < token.start {
            text.push(' ');
        }
        text.push_str(&format(token));
    }
    text
}
