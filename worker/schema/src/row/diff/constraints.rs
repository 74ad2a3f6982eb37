//! Compares the indexes, foreign keys, CHECK constraints and partitioning of two table definitions.

use std::collections::BTreeSet;

use super::{DefinitionPair, DefinitionReport};
use crate::{
    ForeignKey, Key, KeyPart, SqlMode, TableModel,
    lex::{Cursor, Token, TokenKind, tokenize, tokenize_or_empty},
    model::{format_foreign_key, format_key, same_name},
};

pub(super) fn compare_constraints(pair: &DefinitionPair<'_>, report: &mut DefinitionReport) {
    compare_indexes(pair, report);

    // Depending on its version and settings, TiDB (`utf8_only`) discards foreign keys and CHECK constraints. A missing
    // constraint is therefore only a note there, as it is in a table that holds the rows of several tables.
    let keeps_constraints = !pair.is_shared() && !pair.actual.utf8_only;
    for key in unmatched_foreign_keys(pair.expected, pair.actual) {
        report.add(keeps_constraints, format!("The target lacks {}.", format_foreign_key(key)));
    }
    for key in unmatched_foreign_keys(pair.actual, pair.expected) {
        // With a cascading action, a change of the parent would delete or update rows that the source keeps, so such
        // a key is a difference. Any other key is a note.
        let changes_rows = !cascading_actions(key).is_empty();
        report.add(changes_rows, format!("Only the target has {}.", format_foreign_key(key)));
    }

    match [pair.expected_sql, pair.actual_sql].map(|sql| tokenize(sql, SqlMode::default())) {
        [Ok(expected), Ok(actual)] => {
            compare_checks(&expected, &actual, keeps_constraints, report);
            let from = describe_partitioning(&expected);
            let to = describe_partitioning(&actual);
            if from != to {
                report.notes.push(format!("The table has {from} on the source, but {to} on the target."));
            }
        }
        [Err(error), _] | [_, Err(error)] => {
            report.notes.push(format!("CHECK constraints and partitioning were not compared: {error}."));
        }
    }
}

fn compare_indexes(pair: &DefinitionPair<'_>, report: &mut DefinitionReport) {
    let expected = &pair.expected.keys;
    let actual = &pair.actual.keys;

    let mut substitutes = Vec::new();
    for key in expected.iter().filter(|key| !actual.iter().any(|other| is_same_index(key, other))) {
        if let Some(other) = actual.iter().find(|other| can_replace(other, key)) {
            report.notes.push(format!(
                "The target has {} instead of {}.",
                format_key(other),
                format_key(key)
            ));
            substitutes.push(other);
        } else {
            // TiDB ignores FULLTEXT indexes, so a missing one is only a note there.
            let is_optional = pair.is_shared() || (key.special && pair.actual.utf8_only);
            report.add(!is_optional, format!("The target lacks {}.", format_key(key)));
        }
    }

    for key in actual.iter().filter(|key| !substitutes.contains(key)) {
        if !expected.iter().any(|other| is_same_index(key, other)) {
            report.notes.push(format!("Only the target has {}.", format_key(key)));
        }
    }
}

/// Compares two indexes without their names, and without DESC, which some servers ignore.
fn is_same_index(one: &Key, other: &Key) -> bool {
    one.primary == other.primary
        && one.unique == other.unique
        && one.parts.len() == other.parts.len()
        && can_replace(one, other)
        && (one.special || one.parts.iter().zip(&other.parts).all(|(a, b)| a.prefix == b.prefix))
}

/// Returns whether `index` starts with the columns of `wanted`, and enforces their uniqueness if `wanted` does.
fn can_replace(index: &Key, wanted: &Key) -> bool {
    let is_same_column = |(a, b): (&KeyPart, &KeyPart)| {
        same_name(a.column.as_deref().unwrap_or_default(), b.column.as_deref().unwrap_or_default())
    };
    let may_be_longer = !wanted.unique && !wanted.special;
    index.special == wanted.special
        && (index.unique || !wanted.unique)
        && (index.parts.len() == wanted.parts.len()
            || (may_be_longer && index.parts.len() > wanted.parts.len()))
        && index.parts.iter().zip(&wanted.parts).all(is_same_column)
}

/// Returns the foreign keys of `table` that `other` does not have under any name.
pub(super) fn unmatched_foreign_keys<'a>(
    table: &'a TableModel,
    other: &TableModel,
) -> impl Iterator<Item = &'a ForeignKey> {
    let others: Vec<_> = other.foreign_keys.iter().map(|key| foreign_key_words(other, key)).collect();
    table.foreign_keys.iter().filter(move |key| !others.contains(&foreign_key_words(table, key)))
}

/// Returns the columns, the parent and the actions of a foreign key.
fn foreign_key_words(table: &TableModel, key: &ForeignKey) -> Vec<String> {
    let tokens = tokenize_or_empty(&key.reference_tail.0, SqlMode::default());
    let parent = [key.parent_schema.as_ref().unwrap_or(&table.name.schema), &key.parent_table];

    let mut words: Vec<_> = key.columns.iter().chain(parent).map(|name| name.to_lowercase()).collect();
    let referenced = tokens.iter().take_while(|token| !token.is_punct(')'));
    words.extend(referenced.filter_map(|token| Some(token.identifier()?.to_lowercase())));
    words.extend(cascading_actions(key));
    words
}

/// Returns the actions of a foreign key that change child rows. InnoDB treats all other actions as RESTRICT.
fn cascading_actions(key: &ForeignKey) -> Vec<String> {
    let tokens = tokenize_or_empty(&key.reference_tail.0, SqlMode::default());
    let actions: [&[&str]; 4] = [
        &["DELETE", "CASCADE"],
        &["DELETE", "SET", "NULL"],
        &["UPDATE", "CASCADE"],
        &["UPDATE", "SET", "NULL"],
    ];
    actions
        .into_iter()
        .filter(|action| occurrences(&tokens, action).next().is_some())
        .map(|action| action.join(" "))
        .collect()
}

/// Returns a cursor after each occurrence of a sequence of keywords.
pub(super) fn occurrences<'t, 'a>(
    tokens: &'t [Token<'a>],
    words: &[&str],
) -> impl Iterator<Item = Cursor<'t, 'a>> {
    (0..tokens.len()).filter_map(move |at| {
        let mut cursor = Cursor::new(tokens);
        cursor.seek(at);
        cursor.eat_words(words).then_some(cursor)
    })
}

/// An enforced CHECK constraint. Servers rewrite its name and its expression, so its columns identify it.
pub(super) struct Check {
    pub expression: String,
    columns: BTreeSet<String>,
}

pub(super) fn find_checks(tokens: &[Token<'_>]) -> Vec<Check> {
    let parse = |mut cursor: Cursor<'_, '_>| {
        let start = cursor.index();
        cursor.skip_parens();
        let expression = &tokens[start..cursor.index()];
        // MariaDB adds `CHECK (json_valid(column))` to every JSON column, so that constraint is ignored.
        let is_json = matches!(expression, [_, function, _, _, _, _] if function.is_word("json_valid"));
        if expression.is_empty() || is_json || cursor.is_words(&["NOT", "ENFORCED"]) {
            return None;
        }

        let names = expression.iter().filter(|token| token.kind == TokenKind::QuotedIdent);
        Some(Check {
            expression: cursor.text(start, cursor.index()),
            columns: names.map(|token| token.text.to_lowercase()).collect(),
        })
    };
    occurrences(tokens, &["CHECK"]).filter_map(parse).collect()
}

/// The CHECK constraints of two tables.
pub(super) struct CheckPairing {
    /// Each constraint of the source that the target has too, with the target's version.
    pub paired: Vec<(Check, Check)>,
    pub missing: Vec<Check>,
    pub extra: Vec<Check>,
}

pub(super) fn pair_checks(expected: Vec<Check>, actual: Vec<Check>) -> CheckPairing {
    let mut checks = CheckPairing { paired: Vec::new(), missing: expected, extra: actual };
    // Equal texts are paired first, so that the report names the right one of two constraints on a column.
    let criteria: [fn(&Check, &Check) -> bool; 2] =
        [|a, b| a.expression == b.expression, |a, b| a.columns == b.columns];
    for is_same in criteria {
        for check in std::mem::take(&mut checks.missing) {
            match checks.extra.iter().position(|other| is_same(&check, other)) {
                Some(at) => checks.paired.push((check, checks.extra.remove(at))),
                None => checks.missing.push(check),
            }
        }
    }
    checks
}

fn compare_checks(
    expected: &[Token<'_>],
    actual: &[Token<'_>],
    is_required: bool,
    report: &mut DefinitionReport,
) {
    let CheckPairing { missing, extra, .. } = pair_checks(find_checks(expected), find_checks(actual));
    for check in missing {
        report.add(is_required, format!("The target lacks CHECK {}.", check.expression));
    }
    for check in extra {
        report.notes.push(format!("Only the target has CHECK {}.", check.expression));
    }
}

/// Describes the method and the number of a table's partitions.
fn describe_partitioning(tokens: &[Token<'_>]) -> String {
    let Some(mut cursor) = occurrences(tokens, &["PARTITION", "BY"]).next() else {
        return "no partitions".to_owned();
    };

    cursor.eat_word("LINEAR");
    let method = cursor.peek().map(|token| token.text.to_uppercase()).unwrap_or_default();
    let listed = occurrences(tokens, &["PARTITION"]).skip(1).count() as u64;
    match occurrences(tokens, &["PARTITIONS"]).find_map(|mut cursor| cursor.eat_number()).unwrap_or(listed) {
        0 | 1 => format!("1 {method} partition"),
        count => format!("{count} {method} partitions"),
    }
}
