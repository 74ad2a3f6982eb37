//! CHECK constraints.
//!
//! | | MySQL 8.0 | MariaDB |
//! |---|---|---|
//! | a name is unique in | the database | the table |
//! | an unnamed constraint becomes | `t_chk_1` | `CONSTRAINT_1` |
//! | a constraint in a column definition | belongs to the table, and names only that column | belongs to the column |
//! | renaming a column that a constraint names | fails | changes the constraint |
//!
//! On MySQL, a constraint that MariaDB knows by the implicit name `x` is called `t_chk_x`. MySQL updates that prefix when
//! the table is renamed.
use std::ops::Range;

use super::{
    edits::Edits,
    outline::{Clause, ColumnClause, Outline},
    servers::{Servers, Syntax},
};
use crate::{lex::TokenKind, model::same_name, quote::quote_identifier};

const MAX_NAME_CHARS: usize = 64;
const GENERATED_NAME_INFIX: &str = "_chk_";
pub(super) const NOT_ENFORCED: &str = "CHECK constraints that are not enforced";

/// A constraint that a statement defines.
#[derive(Debug, Clone)]
pub(super) struct CheckConstraint {
    /// The tokens from CONSTRAINT or CHECK to the end of the constraint.
    range: Range<usize>,
    pub name: Option<String>,
    /// The tokens of the expression, including its parentheses.
    pub expression: Range<usize>,
    pub enforced: bool,
    clause: Clause,
    /// The column in whose definition the constraint is written.
    column: Option<ColumnClause>,
}

impl CheckConstraint {
    /// Returns the tokens to remove in order to drop the constraint from the statement.
    fn removal_range(&self) -> Range<usize> {
        if self.column.is_some() { self.range.clone() } else { self.clause.range.clone() }
    }

    /// Returns the indexes of the tokens in the expression that name a column.
    pub(super) fn column_names(&self, edits: &Edits<'_, '_>) -> Vec<usize> {
        self.expression.clone().filter(|at| edits.tokens[*at].kind == TokenKind::QuotedIdent).collect()
    }

    /// Returns the column if the constraint is exactly `json_valid(column)`, which MariaDB adds to every JSON
    /// column.
    pub(super) fn json_column(&self, edits: &Edits<'_, '_>) -> Option<String> {
        let at = self.expression.start;
        (self.expression.len() == 6 && edits.is_words(at + 1, &["json_valid"])).then(|| edits.name(at + 3))
    }

    /// Returns whether a MySQL table has this constraint in place of the one in the definition of a MariaDB column.
    pub(super) fn belongs_to(&self, edits: &Edits<'_, '_>, column: &str) -> bool {
        let Some(suffix) = self.name.as_deref().and_then(generated_name_suffix) else { return false };
        // CREATE TABLE ... LIKE numbers the constraints, and so did earlier releases, so the `json_valid` constraint of
        // a column may have a number in place of the column's name.
        let is_json = self.json_column(edits).is_some_and(|json| same_name(&json, column));
        same_name(suffix, column) || (is_json && suffix.parse::<u32>().is_ok())
    }
}

/// Finds the CHECK constraints that a statement defines.
pub(super) fn find_checks(edits: &Edits<'_, '_>, outline: &Outline) -> Vec<CheckConstraint> {
    let mut checks = Vec::new();
    for clause in &outline.clauses {
        for at in edits.top_level(clause.range.clone()) {
            if !edits.is_words(at, &["CHECK"]) || !edits.is_punct(at + 1, '(') {
                continue;
            }

            let keyword = (at.saturating_sub(2).max(clause.range.start)..at)
                .find(|at| edits.is_words(*at, &["CONSTRAINT"]));
            let is_named = keyword == Some(at - 2) || edits.is_words(at - 2, &["EXISTS"]);

            let expression = at + 1..edits.after_parens(at + 1);
            let mut c = edits.cursor(expression.end);
            let enforced = c.eat_word("ENFORCED") || !c.eat_words(&["NOT", "ENFORCED"]);
            checks.push(CheckConstraint {
                range: keyword.unwrap_or(at)..c.index(),
                name: is_named.then(|| edits.name(at - 1)),
                expression,
                enforced,
                clause: clause.clone(),
                column: outline.column_defined_by(clause).cloned(),
            });
        }
    }
    checks.sort_by_key(|check| check.range.start);
    checks
}

/// Removes the constraints if the source or the target discards them. Returns whether both servers keep constraints.
pub(super) fn remove_unsupported(edits: &mut Edits<'_, '_>, servers: &Servers, outline: &Outline) -> bool {
    let on_source = servers.source.supports(Syntax::Checks);
    let on_target = servers.target.supports(Syntax::Checks);
    if on_source && on_target {
        return true;
    }

    for check in find_checks(edits, outline) {
        if on_source {
            edits.omit(check.removal_range(), "CHECK constraints");
        } else {
            // The source does not enforce the constraint, so its rows may violate it.
            edits.remove(check.removal_range());
        }
    }
    false
}

/// Translates new constraints between the families. `existing` names the constraints of the target's table.
pub(super) fn adapt_between_families(
    edits: &mut Edits<'_, '_>,
    servers: &Servers,
    outline: &Outline,
    existing: &[String],
) {
    if servers.is_to_mariadb() {
        adapt_for_mariadb(edits, outline, existing);
    } else if servers.is_to_mysql() {
        adapt_for_mysql(edits, outline, existing);
    }
}

/// Gives new CHECK constraints MySQL's names, moves them out of column definitions, and removes those that
/// are not enforced.
fn adapt_for_mariadb(edits: &mut Edits<'_, '_>, outline: &Outline, existing: &[String]) {
    let mut number = existing
        .iter()
        .filter_map(|name| generated_name_suffix(name)?.parse::<u32>().ok())
        .max()
        .unwrap_or(0);

    for check in find_checks(edits, outline) {
        // Use the name that MySQL generates, because a later statement may drop the constraint by that name.
        let name = check.name.clone().or_else(|| {
            number = number.saturating_add(1);
            mysql_generated_name(&outline.table, &number.to_string())
        });
        if check.enforced {
            regexp_as_operator(edits, &check.expression);
            rewrite_check(edits, &check, name.as_deref(), check.column.is_some());
        } else {
            edits.omit(check.removal_range(), NOT_ENFORCED);
        }
    }
}

/// Prefixes MariaDB's implicit constraint names with the table name, and moves constraints that use other
/// columns out of column definitions.
fn adapt_for_mysql(edits: &mut Edits<'_, '_>, outline: &Outline, existing: &[String]) {
    let checks = find_checks(edits, outline);
    let mut taken: Vec<String> =
        existing.iter().map(|name| generated_name_suffix(name).unwrap_or(name).to_owned()).collect();
    taken.extend(checks.iter().filter_map(|check| check.name.clone()));

    for check in checks {
        let column = check.column.as_ref().map(|column| edits.name(column.name));
        let implicit = match (&column, &check.name) {
            (Some(column), _) => column.clone(),
            (None, Some(name)) if is_mariadb_generated_name(name) => name.clone(),
            (None, Some(_)) => continue,
            (None, None) => {
                let mut names = (1..=taken.len() + 1).map(|number| format!("CONSTRAINT_{number}"));
                names.find(|name| !taken.contains(name)).unwrap_or_default()
            }
        };

        let names_others = column.is_some_and(|column| {
            check.column_names(edits).into_iter().any(|at| !same_name(&edits.name(at), &column))
        });
        rewrite_check(
            edits,
            &check,
            mysql_generated_name(&outline.table, &implicit).as_deref(),
            names_others,
        );
        taken.push(implicit);
    }
}

/// Sets the name of a CHECK constraint. With `moves`, the column constraint becomes a table constraint.
fn rewrite_check(edits: &mut Edits<'_, '_>, check: &CheckConstraint, name: Option<&str>, moves: bool) {
    let head = name
        .map_or_else(|| "CHECK".to_owned(), |name| format!("CONSTRAINT {} CHECK", quote_identifier(name)));
    if moves {
        let add = if check.clause.is_listed() { "" } else { "ADD " };
        let text = format!(", {add}{head} {}", edits.text(check.expression.clone()));
        edits.remove(check.range.clone());
        edits.insert_after(check.clause.range.end - 1, &text);
        return;
    }

    if name != check.name.as_deref() {
        match (&check.name, name) {
            (Some(_), Some(name)) => {
                let at = check.expression.start - 2;
                edits.replace(at..at + 1, quote_identifier(name));
            }
            _ => edits.replace(check.range.start..check.expression.start, head),
        }
    }
    edits.remove(check.expression.end..check.range.end);
}

/// Rewrites `regexp_like(a,b)` as `a REGEXP b`. MySQL 8.0 prints the operator as that function, which MariaDB
/// lacks.
fn regexp_as_operator(edits: &mut Edits<'_, '_>, expression: &Range<usize>) {
    for at in expression.clone() {
        if !edits.is_words(at, &["regexp_like"]) {
            continue;
        }

        let close = edits.after_parens(at + 1) - 1;
        let commas: Vec<usize> =
            edits.top_level(at + 2..close).into_iter().filter(|at| edits.is_punct(*at, ',')).collect();
        if let [comma] = commas[..] {
            edits.replace(at..at + 1, "(");
            edits.replace(comma..comma + 1, ") REGEXP (");
            edits.replace(close..close + 1, "))");
        }
    }
}

/// Returns whether a name has the form `CONSTRAINT_<number>`, which MariaDB generates.
pub(super) fn is_mariadb_generated_name(name: &str) -> bool {
    // pt-online-schema-change prepends underscores to the name, so they are ignored.
    name.trim_start_matches('_')
        .strip_prefix("CONSTRAINT_")
        .is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Returns the constraint name `<table>_chk_<suffix>`, or `None` if it would be too long.
pub(super) fn mysql_generated_name(table: &str, suffix: &str) -> Option<String> {
    Some(format!("{table}{GENERATED_NAME_INFIX}{suffix}"))
        .filter(|name| name.chars().count() <= MAX_NAME_CHARS)
}

/// Returns the part of a generated constraint name after `_chk_`, which does not depend on the table's name.
pub(super) fn generated_name_suffix(name: &str) -> Option<&str> {
    name.rsplit_once(GENERATED_NAME_INFIX).map(|(_, suffix)| suffix)
}
