//! Clauses of an ALTER TABLE whose translation depends on the target's table.
use std::ops::Range;

use super::{
    checks::{self, CheckConstraint},
    columns::INVISIBLE_COLUMNS,
    defaults::{self, TypeClass, ZERO_TIMESTAMP},
    edits::Edits,
    keys,
    outline::{Clause, Outline},
    servers::{ServerVersion, Servers, Syntax},
};
use crate::{
    alter_table::{AlterTable, Altered, Dropped, Operation, Renamed},
    lex::TokenKind,
    model::same_name,
    quote::quote_identifier,
};

/// The names of a column before and after the statement.
struct ColumnRename {
    old: String,
    new: String,
}

impl ColumnRename {
    /// Reads a clause that ends with `old TO new`.
    fn from_clause(edits: &Edits<'_, '_>, range: &Range<usize>) -> Self {
        Self { old: edits.name(range.end - 3), new: edits.name(range.end - 1) }
    }
}

/// The target's table, as SHOW CREATE TABLE prints it.
pub(super) struct TargetTable<'t, 'a> {
    text: Edits<'t, 'a>,
    outline: Outline,
    checks: Vec<CheckConstraint>,
}

impl<'t, 'a> TargetTable<'t, 'a> {
    pub(super) fn parse(text: Edits<'t, 'a>) -> Option<Self> {
        let outline = Outline::parse(&text)?;
        let checks = checks::find_checks(&text, &outline);
        Some(Self { text, outline, checks })
    }

    fn check_names(&self) -> impl Iterator<Item = &str> {
        self.checks.iter().filter_map(|check| check.name.as_deref())
    }

    /// Returns the target's name for a CHECK constraint of the source. Generated names differ between the
    /// families, and contain the table's name, which a route may change.
    fn check_name(&self, name: &str) -> Option<&str> {
        let suffix = if checks::is_mariadb_generated_name(name) {
            Some(name)
        } else {
            checks::generated_name_suffix(name)
        };
        let same_suffix = || {
            self.check_names().find(|own| suffix.is_some() && checks::generated_name_suffix(own) == suffix)
        };
        self.check_names().find(|own| same_name(own, name)).or_else(same_suffix)
    }

    /// Returns whether DROP CONSTRAINT can mean a unique key or a foreign key by this name.
    fn has_key_constraint(&self, name: &str) -> bool {
        let text = &self.text;
        self.outline.clauses.iter().map(|clause| clause.range.start).any(|at| {
            (text.is_words(at, &["PRIMARY"]) && same_name(name, "PRIMARY"))
                || (text.is_words(at, &["UNIQUE"]) && same_name(name, &text.name(at + 2)))
                || (text.is_words(at + 2, &["FOREIGN"]) && same_name(name, &text.name(at + 1)))
        })
    }
}

/// Translates the clauses of an ALTER TABLE that depend on the target's table. The table-independent rules
/// must already have been applied.
pub(super) fn adapt_alter_table(
    edits: &mut Edits<'_, '_>,
    servers: &Servers,
    outline: &Outline,
    table: &TargetTable<'_, '_>,
) {
    let mut dropped = Vec::new();
    let mut renames = Vec::new();
    for clause in &outline.clauses {
        let range = clause.range.clone();
        match clause.operation {
            Some(
                Operation::Drop(Dropped::Check | Dropped::Constraint)
                | Operation::Alter(Altered::Check | Altered::Constraint),
            ) => {
                dropped.extend(adapt_constraint_clause(edits, servers, table, clause));
            }
            Some(Operation::Alter(Altered::Column)) => {
                adapt_alter_column(edits, servers, outline, table, range)
            }
            Some(Operation::Rename(Renamed::Column)) => {
                renames.push(ColumnRename::from_clause(edits, &range));
                if !servers.target.supports(Syntax::RenameColumn) {
                    rename_as_change(edits, outline, table, range);
                }
            }
            // Any other clause, even an unknown one, stays as it is written.
            _ => {}
        }
    }
    adapt_columns_of_kept_primary_key(edits, servers, outline, table);

    if !servers.source.supports(Syntax::Checks) || !servers.target.supports(Syntax::Checks) {
        return;
    }
    let existing = table.check_names().filter(|name| !dropped.contains(name));
    let existing: Vec<String> = existing.map(str::to_owned).collect();
    checks::adapt_between_families(edits, servers, outline, &existing);
    if servers.is_to_mysql() {
        update_checks_of_changed_columns(edits, outline, table, &existing, renames);
    }
}

/// Translates the new definitions of columns that stay in the table's primary key.
fn adapt_columns_of_kept_primary_key(
    edits: &mut Edits<'_, '_>,
    servers: &Servers,
    outline: &Outline,
    table: &TargetTable<'_, '_>,
) {
    let drops_key = outline.clauses.iter().any(|clause| {
        matches!(clause.operation, Some(Operation::Drop(_)))
            && clause.range.clone().any(|at| same_name(&edits.name(at), "PRIMARY"))
    });
    if drops_key {
        return;
    }

    let primary_key = keys::primary_key_columns(&table.text, &table.outline);
    for column in &outline.columns {
        if let Some(old) = &column.replaces {
            keys::adapt_primary_key_column(edits, servers, column, old, &primary_key);
        }
    }
}

/// Explains why a statement would change other columns on the target than it has changed on the source.
pub(super) fn rejection_reason(
    edits: &Edits<'_, '_>,
    servers: &Servers,
    table: &TargetTable<'_, '_>,
) -> Option<String> {
    let alter = AlterTable::from_tokens(edits.tokens).ok()?;
    let mut operands = alter.clauses_with(Operation::ConvertCharset).next()?.operands();
    if !operands.eat_word("CHARSET") {
        // The keywords are CHARACTER SET or CHAR SET.
        operands.take();
        operands.eat_word("SET");
    }
    let charset = edits.name(operands.index());
    if !servers.is_to_mariadb() || charset.eq_ignore_ascii_case("utf8mb4") {
        return None;
    }

    let column = table.checks.iter().find_map(|check| check.json_column(&table.text))?;
    Some(format!(
        "MariaDB stores the JSON column {} as text and would convert it to {charset} too, which MySQL does not; use MODIFY \
         for the other columns instead",
        quote_identifier(&column)
    ))
}

/// Translates a clause that drops or alters a constraint. Returns the name of a CHECK constraint that it drops.
fn adapt_constraint_clause<'n>(
    edits: &mut Edits<'_, '_>,
    servers: &Servers,
    table: &'n TargetTable<'_, '_>,
    clause: &Clause,
) -> Option<&'n str> {
    let range = clause.range.clone();
    let drops = matches!(clause.operation, Some(Operation::Drop(_)));
    let at = if drops { range.end - 1 } else { range.start + 2 };
    let name = edits.name(at);
    let enables = edits.is_words(at + 1, &["ENFORCED"]);

    let may_name_key = matches!(
        clause.operation,
        Some(Operation::Drop(Dropped::Constraint) | Operation::Alter(Altered::Constraint))
    );
    if may_name_key && table.has_key_constraint(&name) {
        return None;
    }

    let Some(own) = table.check_name(&name) else {
        // The target has no constraint of this name. Where the translation has left the constraint out, the clause is
        // removed too. Any other clause stays as it is written.
        if !servers.target.supports(Syntax::Checks) || (servers.is_to_mariadb() && !enables) {
            edits.remove(range);
        }
        return None;
    };

    if servers.is_to_mariadb() && enables {
        edits.remove(range);
        return None;
    }
    if servers.is_to_mariadb() {
        if !drops {
            edits.omit(range.clone(), checks::NOT_ENFORCED);
        }
        edits.replace(range, format!("DROP CONSTRAINT {}", quote_identifier(own)));
    } else if own != name {
        edits.replace(at..at + 1, quote_identifier(own));
    }
    drops.then_some(own)
}

/// Translates `ALTER [COLUMN] name {SET DEFAULT | DROP DEFAULT | SET VISIBLE | SET INVISIBLE}`.
fn adapt_alter_column(
    edits: &mut Edits<'_, '_>,
    servers: &Servers,
    outline: &Outline,
    table: &TargetTable<'_, '_>,
    range: Range<usize>,
) {
    let Some(verb) = range.clone().find(|at| edits.is_any_word(*at, &["SET", "DROP"])) else { return };
    if edits.is_any_word(verb + 1, &["VISIBLE", "INVISIBLE"]) {
        if servers.is_to_mariadb() || !servers.target.supports(Syntax::InvisibleColumns) {
            edits.omit(range, INVISIBLE_COLUMNS);
        }
        return;
    }

    let Some(column) = table.outline.column(&table.text, &edits.name(verb - 1)) else { return };
    let class = TypeClass::for_column(&table.text, column);
    let is_timestamp = table.text.is_words(column.name + 1, &["TIMESTAMP"]);
    let redefined = outline.column(edits, &edits.name(verb - 1));
    let is_generated =
        redefined.map_or_else(|| column.is_generated(&table.text), |new| new.is_generated(edits));

    if is_generated && !matches!(servers.target, ServerVersion::MariaDb(..)) {
        // MariaDB and MySQL 5.7 ignore the clause for a generated column, and MySQL 8 rejects it, so it is removed.
        edits.remove(range);
    } else if redefined.is_none()
        && let Some(definition) =
            defaults::redefine_auto_updated_column(edits, servers, &table.text, column, verb + 2..range.end)
    {
        edits.replace(range, format!("MODIFY COLUMN {definition}"));
    } else if edits.is_words(verb, &["SET", "DEFAULT"]) && verb + 2 < range.end {
        defaults::adapt_set_default(edits, servers, class, verb + 2..range.end);
    } else if servers.implicit_timestamps && is_timestamp && column.is_not_null(&table.text) {
        // Without a default, the target would add ON UPDATE CURRENT_TIMESTAMP, so DROP DEFAULT sets the zero date.
        edits.replace(verb..range.end, format!("SET DEFAULT {ZERO_TIMESTAMP}"));
    } else if class == TypeClass::LargeObject
        && servers.target != ServerVersion::TiDb
        && !servers.target.supports(Syntax::ExpressionDefaults)
    {
        // The column cannot have a default, and MySQL 5.7 rejects the clause.
        edits.remove(range);
    }
}

/// Replaces RENAME COLUMN with a CHANGE that repeats the column's definition. Where that could change values, the clause
/// stays and the target rejects it.
fn rename_as_change(
    edits: &mut Edits<'_, '_>,
    outline: &Outline,
    table: &TargetTable<'_, '_>,
    range: Range<usize>,
) {
    let ColumnRename { old, new } = ColumnRename::from_clause(edits, &range);
    let text = &table.text;
    let Some(column) = table.outline.column(text, &old) else { return };
    let start = column.name + 1;
    let end = column.clause.range.end;

    // Servers print characters outside the Basic Multilingual Plane as `?`, so repeating a string that contains `?`
    // could change it. A COMMENT does not count.
    let is_lossy = (start..end).any(|at| {
        matches!(text.tokens[at].kind, TokenKind::Str { .. })
            && text.tokens[at].text.contains(['?', char::REPLACEMENT_CHARACTER])
            && !text.is_words(at - 1, &["COMMENT"])
    });

    // The printed definition leaves out a character set that is the table's default, so the column would take the new
    // default if the statement changes it.
    let changes_charset = outline
        .options(edits)
        .into_iter()
        .any(|at| edits.is_any_word(at, &["CHARSET", "CHARACTER", "COLLATE"]));

    let (Some(first), Some(separator)) = (text.tokens.get(start), text.tokens.get(end)) else { return };
    if !is_lossy && !changes_charset {
        let definition = text.sql[first.start..separator.start].trim_end();
        let old = quote_identifier(&old);
        let new = quote_identifier(&new);
        edits.replace(range, format!("CHANGE COLUMN {old} {new} {definition}"));
    }
}

/// Makes MySQL's constraints follow the columns as MariaDB's do: a new definition of a column replaces the column's
/// constraint, and a new name is written into every constraint.
fn update_checks_of_changed_columns(
    edits: &mut Edits<'_, '_>,
    outline: &Outline,
    table: &TargetTable<'_, '_>,
    existing: &[String],
    mut renames: Vec<ColumnRename>,
) {
    let mut redefined = Vec::new();
    for column in &outline.columns {
        let Some(old) = &column.replaces else { continue };
        redefined.push(old.as_str());
        renames.push(ColumnRename { old: old.clone(), new: edits.name(column.name) });
    }
    renames.retain(|rename| !same_name(&rename.old, &rename.new));

    let text = &table.text;
    for check in &table.checks {
        let Some(name) = check.name.as_ref().filter(|name| existing.contains(name)) else { continue };
        let drop = format!("DROP CHECK {}, ", quote_identifier(name));
        if redefined.iter().any(|column| check.belongs_to(text, column)) {
            edits.insert_before(outline.tail, &drop);
            continue;
        }

        let mut renamed = Edits::new(text.sql, text.tokens);
        for at in check.column_names(text) {
            if let Some(rename) = renames.iter().find(|rename| same_name(&rename.old, &text.name(at))) {
                renamed.replace(at..at + 1, quote_identifier(&rename.new));
            }
        }

        let expression = renamed.text(check.expression.clone());
        // MySQL prints a four-byte character in an expression as `????`. Such a constraint stays, and blocks the rename.
        if expression != text.text(check.expression.clone()) && !expression.contains("????") {
            let owner = renames.iter().find(|rename| check.belongs_to(text, &rename.old));
            let new_name = owner.and_then(|rename| checks::mysql_generated_name(&outline.table, &rename.new));
            let new_name = quote_identifier(new_name.as_ref().unwrap_or(name));
            edits.insert_before(
                outline.tail,
                &format!("{drop}ADD CONSTRAINT {new_name} CHECK {expression}, "),
            );
        }
    }
}

/// Makes a statement leave all CHECK constraints of its table NOT ENFORCED, and returns the names of those that have
/// to be enforced afterwards. `may_have_run` means that the table already has the statement's column names.
pub(super) fn suspend_checks(
    edits: &mut Edits<'_, '_>,
    outline: &Outline,
    table: &TargetTable<'_, '_>,
    may_have_run: bool,
) -> Vec<String> {
    if may_have_run && table.checks.iter().all(|check| !check.enforced) {
        // The worker has restarted between the two statements, so the constraints are suspended already and only have
        // to be enforced.
        return table.check_names().map(str::to_owned).collect();
    }

    let mut suspended = Vec::new();
    for name in table.checks.iter().filter(|check| check.enforced).filter_map(|check| check.name.as_ref()) {
        let is_dropped = outline.clauses.iter().any(|clause| {
            matches!(clause.operation, Some(Operation::Drop(Dropped::Check | Dropped::Constraint)))
                && same_name(&edits.name(clause.range.end - 1), name)
        });
        if !is_dropped {
            edits.insert_before(
                outline.tail,
                &format!("ALTER CHECK {} NOT ENFORCED, ", quote_identifier(name)),
            );
            suspended.push(name.clone());
        }
    }

    for check in checks::find_checks(edits, outline) {
        if let Some(name) = check.name {
            edits.insert_after(check.expression.end - 1, " NOT ENFORCED");
            suspended.push(name);
        }
    }
    suspended
}
