//! MariaDB's `EMPTY_STRING_IS_NULL`.

use std::borrow::Cow;

use crate::lex::{TokenKind, tokenize_or_empty};
use crate::sql_mode::SqlMode;

/// Writes NULL for each `''` that the session has evaluated as NULL, so that the statement means the same on a server
/// without that mode. Comments and the members of ENUM and SET are not expressions, and stay.
pub fn empty_strings_as_null(sql: &str, mode: SqlMode) -> Cow<'_, str> {
    const BEFORE_EXPRESSIONS: [&str; 5] = ["DEFAULT", "AS", "CHECK", "IN", "THAN"];
    if !mode.empty_string_is_null() {
        return Cow::Borrowed(sql);
    }
    let tokens = tokenize_or_empty(sql, mode);
    let is_string = |at: usize| tokens.get(at).is_some_and(|t| matches!(t.kind, TokenKind::Str { .. }));
    let starts_expression = |at: usize| BEFORE_EXPRESSIONS.iter().any(|word| tokens[at].is_word(word));

    let mut out = String::new();
    let mut copied = 0;
    let mut depth = 0_u32;
    for (at, token) in tokens.iter().enumerate().skip(1) {
        // MariaDB needs no parentheses around a function call in a default, so the call's own parenthesis starts the
        // expression.
        let in_default_call = at > 1 && tokens[at - 2].is_word("DEFAULT") && token.is_punct('(');
        let in_expression = depth > 0 || starts_expression(at - 1) || in_default_call;
        match token.kind {
            TokenKind::Punct('(') if in_expression => depth += 1,
            TokenKind::Punct(')') => depth = depth.saturating_sub(1),
            // Adjacent strings are one literal, so an empty string next to another string stays.
            TokenKind::Str { .. }
                if in_expression && token.text.len() == 2 && !is_string(at - 1) && !is_string(at + 1) =>
            {
                let previous = &tokens[at - 1];
                let start = if previous.kind == TokenKind::Introducer { previous.start } else { token.start };
                out.extend([&sql[copied..start], " NULL "]);
                copied = token.end;
            }
            _ => {}
        }
    }
    Cow::Owned(out + &sql[copied..])
}
