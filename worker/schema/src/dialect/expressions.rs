//! String literals in the expressions of generated columns, CHECK constraints and defaults.
use super::{
    edits::Edits,
    servers::{Servers, Syntax},
};
use crate::lex::TokenKind;

/// Returns the token indexes of the parenthesised expressions that follow one of `keywords`.
fn tokens_of_expressions(edits: &Edits<'_, '_>, keywords: &[&str]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut at = 0;
    while at < edits.tokens.len() {
        let has_expression = edits.is_any_word(at, keywords);
        at += 1;
        if has_expression {
            let end = edits.after_parens(at);
            found.extend(at..end);
            at = end;
        }
    }
    found
}

/// Removes the character set introducers that a MariaDB target would mishandle.
///
/// MariaDB stores an expression as text and escapes a literal with an introducer incorrectly: `_utf8mb4'é'`
/// becomes `'xC3xA9'`. MySQL 8.0 prints an introducer before every literal.
pub(super) fn remove_introducers(edits: &mut Edits<'_, '_>, servers: &Servers) {
    if !servers.is_to_mariadb() {
        return;
    }

    let tokens = edits.tokens;
    for at in tokens_of_expressions(edits, &["AS", "CHECK", "DEFAULT"])
        .into_iter()
        .filter(|at| tokens[*at].kind == TokenKind::Introducer)
    {
        let Some(literal) = tokens.get(at + 1) else { continue };
        let charset = tokens[at].text.trim_start_matches('_').to_ascii_lowercase();
        let needs_escape = |byte: u8| !matches!(byte, b' '..=b'~') || matches!(byte, b'\'' | b'\\');

        let bytes = match literal.string_value() {
            Some(text) if !text.bytes().any(needs_escape) => continue,
            // The session's character set is utf8mb4, so a UTF-8 literal needs no introducer.
            Some(_) if charset.starts_with("utf8") => {
                edits.remove(at..at + 1);
                continue;
            }
            Some(text) => {
                format!("X'{}'", text.bytes().map(|byte| format!("{byte:02X}")).collect::<String>())
            }
            None => literal.text.to_owned(),
        };
        edits.replace(at..at + 2, format!("CONVERT({bytes} USING {charset})"));
    }
}

/// Adds `_utf8mb4` to the string literals in generated columns for a MySQL 5.7 target.
///
/// MySQL 5.7 parses a generated column again in the character set of the session that opens the table. The
/// sessions that write rows are binary, so `UPPER(CONCAT('a', n))` would return lower-case letters.
pub(super) fn add_introducers(edits: &mut Edits<'_, '_>, servers: &Servers) {
    const NO_INTRODUCER_AFTER: [&str; 7] =
        ["DATE", "TIME", "TIMESTAMP", "COLLATE", "CHARSET", "SET", "USING"];
    if servers.target.supports(Syntax::StoredLiteralCharsets) {
        return;
    }

    let tokens = edits.tokens;
    let is_string = |at: usize| matches!(tokens[at].kind, TokenKind::Str { .. });
    for at in tokens_of_expressions(edits, &["AS"]) {
        let has_charset =
            tokens[at].text.starts_with(['n', 'N']) || tokens[at - 1].kind == TokenKind::Introducer;
        if is_string(at)
            && !has_charset
            && !is_string(at - 1)
            && !edits.is_any_word(at - 1, &NO_INTRODUCER_AFTER)
        {
            edits.insert_before(at, "_utf8mb4");
        }
    }
}
