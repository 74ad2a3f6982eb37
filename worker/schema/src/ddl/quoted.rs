//! Quotes identifiers, because a valid identifier on the source may be a reserved word on the target.

use std::borrow::Cow;

use super::name_walker::NameWalker;
use crate::lex::{append, tokenize};
use crate::quote::quote_identifier;
use crate::sql_mode::SqlMode;

/// Puts backticks around the names of columns, keys, constraints and partitions in canonical DDL, including
/// those in expressions. Table names are already quoted. Text that cannot be parsed is returned unchanged.
pub fn quote_names(sql: &str) -> Cow<'_, str> {
    let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return Cow::Borrowed(sql) };
    let names = NameWalker::walk(&tokens);
    if names.unquoted_names.is_empty() {
        return Cow::Borrowed(sql);
    }

    let mut out = String::with_capacity(sql.len() + 2 * names.unquoted_names.len());
    let mut at = 0;
    for index in names.unquoted_names {
        let Some(token) = tokens.get(index) else { continue };
        append(&mut out, &sql[at..token.start]);
        append(&mut out, &quote_identifier(token.text));
        at = token.end;
    }
    append(&mut out, &sql[at..]);
    Cow::Owned(out)
}

#[cfg(test)]
mod tests;
