//! Replicates the online schema changes of gh-ost and pt-online-schema-change.
//!
//! Such a tool creates a shadow table, alters it, copies the rows, and swaps the names (the cutover). The
//! shadow table never exists on the target: its ALTER statements are recorded in the checkpoint and replayed
//! on the original table at the cutover. Only the tools' exact form of RENAME TABLE counts as a cutover. Any
//! other rename between their tables and a replicated table stops the task.
use dm_proto::error::Code;
use dm_schema::{
    Dialect, SqlMode, TableName,
    ddl::{DdlKind, DdlStatement, parse},
};
use dm_target::{DdlStep, TxnId};

use super::{catalog_changes::Effects, event_filter::skipped};
use crate::{
    checkpoint::stored::{StoredChange, StoredTable},
    failure::Failure,
    rules::{Online, Rules},
    tables::catalog::Catalog,
    translation::translate,
    unit::sync::ddl::plan::{objects, refused, step},
};

/// The meaning of one statement for online schema changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Handling {
    /// The statement is not part of an online schema change.
    Ordinary,
    /// The statement affects only a tool's auxiliary tables.
    Nothing,
    /// The statement creates a shadow table.
    Begin,
    /// The statement alters a shadow table, and is replayed at the cutover.
    Remember,
    /// The shadow table is dropped or can no longer be tracked.
    Forget,
    /// The first half of a cutover, which renames the original table to a trash table.
    PutAside,
    /// The second half of a cutover, which gives the shadow table this name.
    CutOver(TableName),
    /// The statement is ambiguous and stops the task. The fields are the reason and the workaround.
    Refuse(String, String),
}

/// Classifies each part of an event by its role in an online schema change.
pub fn handlings(
    parts: &[DdlStatement],
    rules: &Rules,
    in_progress: &[StoredChange],
) -> Result<Vec<Handling>, Failure> {
    if let Some(real) = swapped(parts, rules)? {
        return Ok(vec![Handling::PutAside, Handling::CutOver(real)]);
    }
    parts.iter().map(|part| single(part, rules, in_progress)).collect()
}

/// Returns `t` if the event is exactly `RENAME TABLE t TO trash, shadow TO t` and `t` is replicated.
fn swapped(parts: &[DdlStatement], rules: &Rules) -> Result<Option<TableName>, Failure> {
    let [aside, into] = parts else { return Ok(None) };
    if [aside, into].iter().any(|p| p.kind != DdlKind::RenameTable) {
        return Ok(None);
    }
    let ([real, trash], [shadow, to]) = (aside.tables.as_slice(), into.tables.as_slice()) else {
        return Ok(None);
    };
    let swap = real == to
        && rules.online(trash) == Online::Trash
        && rules.online(shadow) == Online::Shadow(real.clone())
        && rules.target_of(real)?.is_some();
    Ok(swap.then(|| real.clone()))
}

/// Returns the role in an online schema change of a statement that is not a cutover.
fn single(part: &DdlStatement, rules: &Rules, in_progress: &[StoredChange]) -> Result<Handling, Failure> {
    let Some(subject) = part.subject().filter(|s| !s.is_schema()) else { return Ok(Handling::Ordinary) };
    let role = rules.online(subject);
    let Some(new) = &part.new_name else {
        return Ok(match role {
            Online::No => match in_progress.iter().find(|c| c.real() == *subject) {
                Some(change) if part.kind == DdlKind::DropTable => dropped(subject, change),
                _ => Handling::Ordinary,
            },
            Online::Trash => Handling::Nothing,
            Online::Shadow(_) => of_shadow(part),
        });
    };
    let into = rules.online(&new.name);
    let is_excluded = |name: &TableName| rules.target_of(name).map(|target| target.is_none());
    Ok(match (&role, &into) {
        (Online::No, Online::No) => Handling::Ordinary,
        (Online::Trash, Online::Trash) => Handling::Nothing,
        (Online::Shadow(_), Online::Trash) => Handling::Forget,
        // Neither the old name nor the new name is replicated.
        (Online::No, Online::Trash) if is_excluded(subject)? => Handling::Nothing,
        (Online::Trash, Online::No) if is_excluded(&new.name)? => Handling::Nothing,
        (Online::Shadow(_), Online::No) if is_excluded(&new.name)? => Handling::Forget,
        _ => renamed(subject, &new.name, in_progress),
    })
}

/// Returns the action for a statement on a shadow table, other than a rename.
fn of_shadow(part: &DdlStatement) -> Handling {
    match part.kind {
        // The table may have existed before. It is not tracked, so the cutover compares definitions instead.
        DdlKind::CreateTable | DdlKind::CreateTableLike if part.if_not_exists => Handling::Nothing,
        DdlKind::CreateTable | DdlKind::CreateTableLike => Handling::Begin,
        DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => Handling::Remember,
        DdlKind::TruncateTable => Handling::Nothing,
        // This covers DROP TABLE and unsupported statements.
        _ => Handling::Forget,
    }
}

const NOT_A_TOOLS: &str = "If these tables do not belong to gh-ost or pt-online-schema-change, narrow `shadow-table-rules` and \
 `trash-table-rules` or set `online-ddl: false` in the task file, and load the tables again.";

/// Builds the rejection of a rename that involves a shadow or trash table but is not a cutover.
fn renamed(subject: &TableName, new: &TableName, in_progress: &[StoredChange]) -> Handling {
    let reason = format!(
        "cannot replicate the rename of {subject} to {new}: the names belong to an online schema change, \
         but the statement is not its cutover (RENAME TABLE t TO _t_old, _t_new TO t)"
    );
    Handling::Refuse(reason, format!("{}{NOT_A_TOOLS}", known(in_progress, subject)))
}

/// Builds the rejection of a DROP TABLE during an online schema change of that table.
fn dropped(subject: &TableName, change: &StoredChange) -> Handling {
    let reason = format!(
        "cannot drop table {subject} during its online schema change: the target has no shadow table {}, \
         so the rows would be lost",
        change.shadow()
    );
    let workaround = format!(
        "If the shadow table replaces the table next, skip this statement and replace the rename that \
         follows. {}",
        known(std::slice::from_ref(change), &change.shadow())
    );
    Handling::Refuse(reason, workaround)
}

/// Returns a sentence for a workaround that lists the statements recorded for a shadow table, or an empty
/// string if the table is not tracked.
fn known(in_progress: &[StoredChange], shadow: &TableName) -> String {
    let Some(change) = in_progress.iter().find(|c| c.shadow() == *shadow) else { return String::new() };
    let statements: Vec<&str> = change.statements.iter().map(|s| s.sql.as_str()).collect();
    format!("The statements recorded for {} are [{}]. ", change.real(), statements.join("; "))
}

/// Returns the recorded statements of an online schema change, rewritten for the original table, each with
/// its `sql_mode`.
pub fn on_real(change: &StoredChange) -> Result<Vec<(DdlStatement, u64)>, Failure> {
    let (shadow, real) = (change.shadow(), change.real());
    let mut statements = Vec::new();
    for stored in &change.statements {
        let broken = |cause: &dyn std::fmt::Display| {
            let message = format!(
                "cannot parse a statement in the checkpoint for the online schema change of table {real}: [{}]",
                stored.sql
            );
            Failure::new(Code::CheckpointBroken, message).cause(cause)
        };
        let parse_one = |sql: &str| match parse(sql, SqlMode::default(), &real.schema) {
            Ok(parts) => parts.into_iter().next().ok_or_else(|| broken(&"no statement")),
            Err(error) => Err(broken(&error)),
        };
        let sql =
            parse_one(&stored.sql)?.rewrite(|name| if *name == shadow { real.clone() } else { name.clone() });
        statements.push((parse_one(&sql)?, stored.mode));
    }
    Ok(statements)
}

/// Returns the steps that replay an online schema change on the original table `real`. Fails if the recorded
/// statements do not explain the shadow table's definition.
pub fn swap(
    change: &StoredChange,
    real: &TableName,
    effects: &Effects<'_>,
    catalog: &Catalog,
    txn: &TxnId,
    dialect: &Dialect,
) -> Result<Vec<DdlStep>, Failure> {
    if change.statements.is_empty() {
        return Err(refused(&format!(
            "cannot replicate the table swap: shadow table {} was never altered, so this is not a schema \
             change and the rows may differ",
            change.shadow()
        ))
        .workaround("If both tables have the same rows, skip the statement."));
    }
    let statements = on_real(change)?;
    // Compare only definitions built from the binlog. One that was read from the source may date from after
    // the cutover.
    let is_from_binlog = |t: &StoredTable| t.known_gtids.is_empty() && t.known_file.is_empty();
    let before = catalog.get(real).filter(|t| is_from_binlog(t));
    if let (Some(before), Some(after)) = (before, effects.get(&change.shadow()).filter(is_from_binlog)) {
        let mut expected = before.model()?;
        let mut fits = true;
        for (part, mode) in &statements {
            fits &= expected.apply_alter(part.canonical(), SqlMode::from_bits(*mode)).is_ok();
        }
        if !fits || !expected.has_same_column_layout(&after.model()?) {
            return Err(refused(&format!(
                "cannot complete the online schema change: the statements recorded for shadow table {} \
                 would not give {real} the same columns; the tables differed initially, or one was \
                 altered separately",
                change.shadow()
            ))
            .workaround("Replace the statement with an ALTER TABLE that gives the table its new columns."));
        }
    }
    let mut steps = Vec::new();
    for (ordinal, ((part, _), stored)) in statements.iter().zip(&change.statements).enumerate() {
        if skipped(part, None, &catalog.rules, catalog.get(real))? {
            continue;
        }
        let sql = translate(dialect, &catalog.rules.rewritten(part)?);
        steps.push(step(txn, ordinal, part, sql, objects(part, catalog)?, stored.session.clone()));
    }
    Ok(steps)
}

#[cfg(test)]
mod tests;
