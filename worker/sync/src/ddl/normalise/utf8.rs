//! Resolves the character set alias `utf8` of a MariaDB source. Its meaning depends on the session's
//! `old_mode`, which the binlog does not record and which can differ on the target.
use dm_schema::{
    DefaultCollations, SqlMode, TableDefaults, TableModel, TableName,
    charset::default_collation,
    ddl::{DdlKind, DdlStatement, defined_columns},
    normalise_charset, utf8_alias_offsets,
};
use dm_worker_core::{checkpoint::StoredTable, transaction::Statement};

use crate::ddl::facts::{Facts, RuleError};

const UTF8MB3: &str = "utf8mb3";
const UTF8MB4: &str = "utf8mb4";

/// Replaces `utf8` by `utf8mb4` in a statement if the source has interpreted it that way.
pub(crate) fn resolve_utf8_alias(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), RuleError> {
    let Some(by_default) = facts.source.utf8_is_utf8mb4() else { return Ok(()) };
    for part in statement.statements.iter_mut().filter(|part| part.kind.is_ddl()) {
        let offsets = utf8_alias_offsets(part.canonical());
        if offsets.is_empty() || !source_used_utf8mb4(facts, part, by_default)? {
            continue;
        }

        let suffixes: Vec<_> = offsets.into_iter().map(|at| (at, "mb4".to_owned())).collect();
        part.insert_text(&suffixes);
        let defaults = DefaultCollations { utf8mb4: default_collation(UTF8MB4), database: None };
        part.insert_text(&defaults.insertions(part.canonical(), SqlMode::default()));
    }
    Ok(())
}

/// Returns whether `utf8` meant utf8mb4 in a statement. `by_default` is its meaning under the global `old_mode`.
fn source_used_utf8mb4(facts: &Facts<'_>, part: &DdlStatement, by_default: bool) -> Result<bool, RuleError> {
    let Some(subject) = part.subject() else { return Ok(by_default) };
    let name = part.new_name.as_ref().map_or(subject, |new| &new.name);
    let rules = &facts.catalog.rules;
    if rules.target_of(subject)?.is_none() || rules.target_of(name)?.is_none() {
        return Ok(by_default);
    }

    if is_utf8mb4_now(facts, part, name, &[])? != Some(!by_default) {
        return Ok(by_default);
    }

    // The current table contradicts the global `old_mode`. Either the session had its own `old_mode`, or a later
    // statement has changed the character set, so the check is repeated without what later statements redefine.
    let Some(later) = facts.later_ddl(name)? else { return Ok(by_default) };
    Ok(is_utf8mb4_now(facts, part, name, later)?.unwrap_or(by_default))
}

/// Returns whether the source's current table or database `name` shows that `utf8` meant utf8mb4, or `None` if there
/// is no evidence. What the `later` statements redefine is no evidence.
fn is_utf8mb4_now(
    facts: &Facts<'_>,
    part: &DdlStatement,
    name: &TableName,
    later: &[DdlStatement],
) -> Result<Option<bool>, RuleError> {
    if later.iter().any(may_change_all_charsets) {
        return Ok(None);
    }
    if name.is_schema() {
        let own = facts.source_charsets()?.iter().find(|(schema, _)| *schema == name.schema);
        return Ok(own.and_then(|(_, charset)| is_utf8mb4(&normalise_charset(charset))));
    }

    let Some(mut current) = facts.source_table(name)?.cloned() else { return Ok(None) };
    for redefined in later.iter().flat_map(|part| defined_columns(part.canonical())) {
        current.columns.retain(|column| !column.is_named(&redefined.column.name));
    }
    let before = match part.subject() {
        Some(subject) if part.kind == DdlKind::AlterTable => facts.catalog.get(subject),
        _ => None,
    };
    let before = before.map(StoredTable::model).transpose()?;
    Ok(columns_became_utf8mb4(part, before.as_ref(), &current, name))
}

/// Returns whether a statement may convert or replace its table or database as a whole.
fn may_change_all_charsets(part: &DdlStatement) -> bool {
    match part.kind {
        DdlKind::CreateIndex | DdlKind::DropIndex | DdlKind::TruncateTable => false,
        DdlKind::AlterTable => {
            // This also finds the function CONVERT, which only makes the caller ignore some evidence.
            let converts = part
                .alter_table()
                .is_some_and(|alter| alter.clauses.iter().any(|clause| clause.mentions_any(&["CONVERT"])));
            part.new_name.is_some() || converts
        }
        _ => true,
    }
}

/// Returns whether the columns that a statement declares as `utf8` are utf8mb4 in the `current` definition.
/// Returns `None` if they disagree or none can be compared.
fn columns_became_utf8mb4(
    part: &DdlStatement,
    before: Option<&TableModel>,
    current: &TableModel,
    name: &TableName,
) -> Option<bool> {
    let sql = part.canonical();
    let mode = SqlMode::default().with_mariadb(true);
    let after = match before {
        Some(before) => {
            let mut after = before.clone();
            after.apply_alter(sql, mode).ok()?;
            after
        }
        None => TableModel::parse_create(sql, mode, &name.schema, &TableDefaults::default()).ok()?,
    };

    let had = |column: &str| {
        before.and_then(|b| b.column(column)).is_some_and(|c| c.charset.as_deref() == Some(UTF8MB3))
    };
    let given = after.columns.iter().filter(|c| c.charset.as_deref() == Some(UTF8MB3) && !had(&c.name));
    // A column with another type has been converted since, so its present character set is no evidence.
    let unchanged =
        given.filter_map(|c| current.column(&c.name).filter(|present| present.ty.kind == c.ty.kind));
    let mut evidence = unchanged.filter_map(|c| is_utf8mb4(c.charset.as_deref()?));
    let first = evidence.next()?;
    if evidence.all(|other| other == first) { Some(first) } else { None }
}

/// Returns `true` for utf8mb4, `false` for utf8mb3, and `None` for other character sets.
fn is_utf8mb4(charset: &str) -> Option<bool> {
    match charset {
        UTF8MB4 => Some(true),
        UTF8MB3 => Some(false),
        _ => None,
    }
}
