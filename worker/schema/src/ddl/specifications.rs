//! Rewrites the specifications of an ALTER TABLE one by one.

use crate::lex::{Cursor, tokenize};
use crate::sql_mode::SqlMode;

/// The result of rewriting a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rewritten {
    /// The statement stays as it is.
    Unchanged,
    /// This text replaces the statement.
    Text(String),
    /// The statement has no effect and must not be executed.
    Empty,
}

/// Replaces each specification of a canonical ALTER TABLE by the result of `rewrite`; `None` removes it.
/// Any other statement is unchanged.
pub(super) fn rewrite_specifications(
    sql: &str,
    mut rewrite: impl FnMut(&str) -> Option<String>,
) -> Rewritten {
    let Some((head, specifications, partitioning)) = split_alter_table(sql) else {
        return Rewritten::Unchanged;
    };
    let kept: Vec<String> = specifications.iter().filter_map(|text| rewrite(text)).collect();
    if kept == specifications {
        return Rewritten::Unchanged;
    }
    let is_hint = |text: &String| {
        let tokens = tokenize(text, SqlMode::default()).unwrap_or_default();
        Cursor::new(&tokens).is_any_word(&["ALGORITHM", "LOCK"])
    };
    if partitioning.is_empty() && kept.iter().all(is_hint) {
        return Rewritten::Empty;
    }
    Rewritten::Text(format!("{head} {} {partitioning}", kept.join(", ")).trim_end().to_owned())
}

/// Returns `ALTER TABLE name`, the specifications, and the partitioning clause that follows them without a comma.
fn split_alter_table(sql: &str) -> Option<(&str, Vec<&str>, &str)> {
    let tokens = tokenize(sql, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    if !c.eat_word("ALTER") {
        return None;
    }
    c.eat_any_word(&["ONLINE", "OFFLINE"]);
    c.eat_word("IGNORE");
    if !c.eat_word("TABLE") {
        return None;
    }
    c.eat_words(&["IF", "EXISTS"]);
    c.eat_identifier()?;
    if c.eat_punct('.') {
        c.eat_identifier()?;
    }
    super::input::skip_wait(&mut c);
    let head = sql.get(..c.end_of_last())?;
    let mut specifications = Vec::new();
    while !c.at_end() && !is_partitioning(&c) {
        let start = c.offset();
        // These specifications come last, and their commas separate names.
        if c.is_words(&["ORDER", "BY"]) || c.peek_at(1).is_some_and(|t| t.is_word("PARTITION")) {
            c.seek(tokens.len());
        }
        skip_definition(&mut c);
        specifications.push(sql.get(start..c.end_of_last())?);
        if !c.eat_punct(',') {
            break;
        }
    }
    Some((head, specifications, if c.at_end() { "" } else { sql.get(c.offset()..)? }))
}

/// Advances to the comma, closing parenthesis or partitioning clause that ends a definition.
pub(super) fn skip_definition(c: &mut Cursor<'_, '_>) {
    while !c.at_end() && !c.is_punct(',') && !c.is_punct(')') && !is_partitioning(c) {
        if c.is_punct('(') {
            c.skip_parens();
        } else {
            c.take();
        }
    }
}

fn is_partitioning(c: &Cursor<'_, '_>) -> bool {
    c.is_words(&["PARTITION", "BY"]) || c.is_words(&["REMOVE", "PARTITIONING"])
}
