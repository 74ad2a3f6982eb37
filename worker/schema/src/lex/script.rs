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
        join_tokens(&tokenize(&sql, mode)?, |_, token| match (token.string_value(), token.identifier()) {
            (Some(value), _) if mode.no_backslash_escapes() || token.text.contains(char::is_control) => {
                let national = if token.text.starts_with(['n', 'N']) { "N" } else { "" };
                format!("{national}{}", quote_string(&value).replace('\t', "\\t"))
            }
            (_, Some(name)) if token.kind == TokenKind::QuotedIdent => quote_identifier(&name),
            _ => token.text.to_owned(),
        });
    Ok(text.trim_end_matches([';', ' ']).to_owned())
}

/// Returns the statement without its comments, and with `'******'` for each string that may contain a password.
pub fn mask_passwords(sql: &str) -> Result<String, LexError> {
    const OPTIONS: [&str; 4] = ["PASSWORD", "REMOTE_PASSWORD", "CONNECTION", "OPTION_LIST"];
    const MARKERS: [&str; 4] = ["password=", "pwd=", "password \"", "password '"];

    let tokens = tokenize(sql, SqlMode::default())?;
    let identified = tokens.iter().position(|token| token.is_word("IDENTIFIED"));
    Ok(join_tokens(&tokens, |index, token| {
        let Some(value) = token.string_value().map(|value| value.to_ascii_lowercase()) else {
            return token.text.to_owned();
        };

        let option = tokens[..index].iter().rfind(|token| !token.is_punct('=')).and_then(Token::identifier);
        let is_secret = identified.is_some_and(|at| at < index)
            || option.is_some_and(|name| OPTIONS.iter().any(|option| name.eq_ignore_ascii_case(option)))
            || MARKERS.iter().any(|marker| value.contains(marker))
            || value.split_once("://").is_some_and(|(_, rest)| rest.contains('@'));
        if is_secret { "'******'" } else { token.text }.to_owned()
    }))
}

/// Joins the formatted tokens, with one space wherever the original text has a gap.
fn join_tokens(tokens: &[Token<'_>], format: impl Fn(usize, &Token<'_>) -> String) -> String {
    let mut text = String::new();
    for (index, token) in tokens.iter().enumerate() {
        if index > 0 && tokens[index - 1].end < token.start {
            text.push(' ');
        }
        text.push_str(&format(index, token));
    }
    text
}
