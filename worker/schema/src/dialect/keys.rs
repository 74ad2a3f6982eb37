//! Indexes, in a table's definition and in CREATE INDEX and DROP INDEX.
use std::ops::Range;

use super::{
    defaults,
    edits::Edits,
    outline::{ColumnClause, Outline},
    servers::{ServerVersion, Servers, Syntax},
};
use crate::{
    alter_table::{Altered, Operation},
    lex::TokenKind,
    model::same_name,
};

/// Translates the indexes that a CREATE TABLE or ALTER TABLE defines or alters.
pub(super) fn adapt_table_indexes(edits: &mut Edits<'_, '_>, servers: &Servers, outline: &Outline) {
    let primary_key = primary_key_columns(edits, outline);
    for column in &outline.columns {
        let name = edits.name(column.name);
        adapt_primary_key_column(edits, servers, column, &name, &primary_key);
    }

    for clause in outline.clauses.iter().filter(|clause| outline.column_defined_by(clause).is_none()) {
        let range = clause.range.clone();
        match clause.operation {
            None | Some(Operation::Add(_) | Operation::AddList) => {
                adapt_index_definition(edits, servers, range)
            }
            Some(Operation::Alter(Altered::Index)) if servers.target.supports(Syntax::InvisibleIndexes) => {
                adapt_index_definition(edits, servers, range)
            }
            Some(Operation::Alter(Altered::Index)) => edits.remove(range),
            Some(_) => {}
        }
    }
}

/// Returns the names of the columns in the primary key that a statement defines.
pub(super) fn primary_key_columns(edits: &Edits<'_, '_>, outline: &Outline) -> Vec<String> {
    for clause in
        outline.clauses.iter().filter(|clause| !matches!(clause.operation, Some(Operation::Drop(_))))
    {
        if let Some(column) = outline.column_defined_by(clause) {
            // In a column definition, KEY alone means PRIMARY KEY.
            let is_primary =
                |at: &usize| edits.is_words(*at, &["KEY"]) && !edits.is_words(at - 1, &["UNIQUE"]);
            if column.attributes.iter().any(is_primary) {
                return vec![edits.name(column.name)];
            }
        } else if edits
            .top_level(clause.range.clone())
            .into_iter()
            .any(|at| edits.is_words(at, &["PRIMARY", "KEY"]))
        {
            let parts = clause.range.clone().skip_while(|at| !edits.is_punct(*at, '('));
            let names = parts.filter(|at| edits.tokens[*at].kind == TokenKind::QuotedIdent);
            return names.map(|at| edits.name(at)).collect();
        }
    }
    Vec::new()
}

/// Removes NULL and DEFAULT NULL from the definition of a column if `name` is in `primary_key`. MariaDB ignores both
/// attributes there, and MySQL rejects them.
pub(super) fn adapt_primary_key_column(
    edits: &mut Edits<'_, '_>,
    servers: &Servers,
    column: &ColumnClause,
    name: &str,
    primary_key: &[String],
) {
    // A target with `explicit_defaults_for_timestamp=OFF` would add ON UPDATE CURRENT_TIMESTAMP to a TIMESTAMP column
    // without the attributes, so they stay there.
    let would_auto_update = servers.implicit_timestamps && edits.is_words(column.name + 1, &["TIMESTAMP"]);
    if !servers.is_to_mysql() || would_auto_update || !primary_key.iter().any(|part| same_name(part, name)) {
        return;
    }

    if !column.is_not_null(edits)
        && let Some(null) = column.nullability(edits)
    {
        edits.remove(null);
    }
    if let Some(value) =
        defaults::default_value_range(edits, column).filter(|value| defaults::is_null(edits, value))
    {
        edits.remove(value.start - 1..value.end);
    }
}

/// Translates a CREATE INDEX or DROP INDEX, and leaves any other statement unchanged.
pub(super) fn adapt_index_statement(edits: &mut Edits<'_, '_>, servers: &Servers) {
    let mut c = edits.cursor(0);
    if !c.eat_any_word(&["CREATE", "DROP"]) {
        return;
    }
    while c.eat_any_word(&["OR", "REPLACE", "ONLINE", "OFFLINE", "UNIQUE", "FULLTEXT", "SPATIAL"]) {}
    if !c.eat_word("INDEX") {
        return;
    }

    let all = 0..edits.tokens.len();
    adapt_index_definition(edits, servers, all.clone());
    let words = edits.top_level(all);
    if servers.source != servers.target {
        for &at in &words {
            if edits.is_any_word(at, &["ALGORITHM", "LOCK"]) {
                edits.remove(at..edits.option_value_index(at) + 1);
            }
        }
    }

    // TiDB rejects CREATE FULLTEXT INDEX, but accepts and ignores the same index in an ALTER TABLE, so the statement
    // is rewritten as one.
    if servers.target == ServerVersion::TiDb
        && edits.is_words(0, &["CREATE", "FULLTEXT", "INDEX"])
        && let Some(on) = words.into_iter().find(|at| edits.is_words(*at, &["ON"]))
        && let Some(parts) = (on..edits.tokens.len()).find(|at| edits.is_punct(*at, '('))
    {
        let index = edits.text(3..on);
        let table = edits.text(on + 1..parts);
        edits.replace(0..parts, format!("ALTER TABLE {table} ADD FULLTEXT INDEX {index}"));
    }
}

/// Translates DESC and the visibility of one index.
fn adapt_index_definition(edits: &mut Edits<'_, '_>, servers: &Servers, range: Range<usize>) {
    // A source without descending indexes ignored DESC and built an ascending index, so DESC is removed to give the
    // target the same index.
    if !servers.source.supports(Syntax::DescendingIndexes) {
        for at in range.clone() {
            if edits.is_words(at, &["DESC"]) {
                edits.remove(at..at + 1);
            }
        }
    }

    for at in edits.top_level(range) {
        if !edits.is_any_word(at, &["VISIBLE", "INVISIBLE", "IGNORED"]) {
            continue;
        }
        let negated = edits.is_words(at, &["IGNORED"]) && edits.is_words(at - 1, &["NOT"]);
        let words = at - usize::from(negated)..at + 1;
        let hidden = !negated && !edits.is_words(at, &["VISIBLE"]);

        if !servers.target.supports(Syntax::InvisibleIndexes) {
            if hidden {
                edits.omit(words, "the invisibility of indexes");
            } else {
                edits.remove(words);
            }
        } else if servers.is_to_mariadb() {
            edits.replace(words, if hidden { "IGNORED" } else { "NOT IGNORED" });
        } else if servers.is_to_mysql() {
            edits.replace(words, if hidden { "INVISIBLE" } else { "VISIBLE" });
        }
    }
}
