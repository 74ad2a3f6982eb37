//! Indexes, in a table's definition and in CREATE INDEX and DROP INDEX.
use std::ops::Range;

use super::{
    edits::Edits,
    outline::Outline,
    servers::{ServerVersion, Servers, Syntax},
};

/// Translates the indexes that a CREATE TABLE or ALTER TABLE defines or alters.
pub(super) fn in_table(edits: &mut Edits<'_, '_>, servers: &Servers, outline: &Outline) {
    for clause in outline.clauses.iter().filter(|clause| outline.column_of(clause).is_none()) {
        let range = clause.range.clone();
        if clause.listed || edits.is(range.start, &["ADD"]) {
            definition(edits, servers, range);
        } else if edits.is(range.start, &["ALTER"]) && edits.is_any(range.start + 1, &["INDEX", "KEY"]) {
            match servers.target.has(Syntax::InvisibleIndexes) {
                true => definition(edits, servers, range),
                false => edits.remove(range),
            }
        }
    }
}

/// Translates a CREATE INDEX or DROP INDEX, and leaves any other statement unchanged.
pub(super) fn in_statement(edits: &mut Edits<'_, '_>, servers: &Servers) {
    let mut c = edits.cursor(0);
    if !c.eat_any_word(&["CREATE", "DROP"]) {
        return;
    }
    while c.eat_any_word(&["OR", "REPLACE", "ONLINE", "OFFLINE", "UNIQUE", "FULLTEXT", "SPATIAL"]) {}
    if !c.eat_word("INDEX") {
        return;
    }
    let all = 0..edits.tokens.len();
    definition(edits, servers, all.clone());
    let words = edits.top_level(all);
    for &at in words.iter().filter(|_| servers.source != servers.target) {
        if edits.is_any(at, &["ALGORITHM", "LOCK"]) {
            edits.remove(at..edits.value_of(at) + 1);
        }
    }
    // TiDB rejects this statement, but accepts and ignores the same index in an ALTER TABLE.
    if servers.target == ServerVersion::TiDb
        && edits.is(0, &["CREATE", "FULLTEXT", "INDEX"])
        && let Some(on) = words.into_iter().find(|at| edits.is(*at, &["ON"]))
        && let Some(parts) = (on..edits.tokens.len()).find(|at| edits.is_punct(*at, '('))
    {
        let (index, table) = (edits.text(3..on), edits.text(on + 1..parts));
        edits.replace(0..parts, format!("ALTER TABLE {table} ADD FULLTEXT INDEX {index}"));
    }
}

/// Translates DESC and the visibility of one index.
fn definition(edits: &mut Edits<'_, '_>, servers: &Servers, range: Range<usize>) {
    // A source without descending indexes ignored DESC and built an ascending index.
    for at in range.clone().filter(|_| !servers.source.has(Syntax::DescendingIndexes)) {
        if edits.is(at, &["DESC"]) {
            edits.remove(at..at + 1);
        }
    }
    for at in edits.top_level(range) {
        let negated = edits.is(at, &["IGNORED"]) && edits.is(at - 1, &["NOT"]);
        if !edits.is_any(at, &["VISIBLE", "INVISIBLE", "IGNORED"]) {
            continue;
        }
        let words = at - usize::from(negated)..at + 1;
        let hidden = !negated && !edits.is(at, &["VISIBLE"]);
        match (servers.target.has(Syntax::InvisibleIndexes), hidden) {
            (false, true) => edits.omit(words, "the invisibility of indexes"),
            (false, false) => edits.remove(words),
            _ if servers.is_to_mariadb() => {
                edits.replace(words, if hidden { "IGNORED" } else { "NOT IGNORED" })
            }
            _ if servers.is_to_mysql() => edits.replace(words, if hidden { "INVISIBLE" } else { "VISIBLE" }),
            _ => {}
        }
    }
}
