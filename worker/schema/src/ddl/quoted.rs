//! Names in back quotes: a word that is a plain name at the source may be reserved at the target.

use std::borrow::Cow;

use super::name_walker::NameWalker;
use crate::lex::{append, tokenize};
use crate::quote::quote_identifier;
use crate::sql_mode::SqlMode;

/// The definition, or its change, with each of its names in back quotes: of columns, keys, constraints and partitions, also in
/// expressions. Names of tables are in quotes already in a canonical text. What can't be read stays as it is.
pub fn quote_names(sql: &str) -> Cow<'_, str> {
    let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return Cow::Borrowed(sql) };
    let mut names = NameWalker::new(&tokens);
    names.statement();
    if names.found.is_empty() {
        return Cow::Borrowed(sql);
    }
    let mut out = String::with_capacity(sql.len() + 2 * names.found.len());
    let mut at = 0;
    for index in names.found {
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
