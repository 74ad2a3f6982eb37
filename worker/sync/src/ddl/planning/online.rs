//! Replicates the online schema changes of gh-ost and pt-online-schema-change.
//!
//! Such a tool creates a shadow table, alters it, copies the rows, and swaps the names (the cutover). The
//! shadow table never exists on the target: its ALTER statements are recorded in the checkpoint and replayed
//! on the original table at the cutover. Only the tools' exact statements count as a cutover. Any
//! other rename between their tables and a replicated table stops the task.
//!
//! [`preparation`] covers what the [`replay`] alone would miss: the shadow table's constraints, and the rows that the tool
//! has changed or skipped.
mod checks;
mod copied_rows;
mod differences;
mod foreign_keys;
pub(crate) mod preparation;
pub(crate) mod replay;
pub(crate) mod swap;
pub(crate) mod two_step;

use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_worker_core::{
    checkpoint::StoredOnlineDdl,
    rules::{OnlineDdlRole, Rules},
};
use dm_worker_db::failure::Failure;

/// The meaning of one statement for online schema changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OnlineAction {
    /// The statement is not part of an online schema change.
    Ordinary,
    /// The statement affects only a tool's auxiliary tables.
    Ignore,
    /// The statement creates a shadow table.
    Begin,
    /// The statement alters a shadow table, and is replayed at the cutover.
    Record,
    /// The shadow table is dropped or can no longer be tracked.
    Forget,
    /// The first half of a cutover, which renames the original table to a trash table.
    RetireOriginal,
    /// The first half of a cutover as a separate statement, which drops or renames the original table.
    AwaitRename,
    /// The second half of a cutover, which gives the shadow table this name.
    CutOver(TableName),
    /// The statement is ambiguous and stops the task. The fields are the reason and the workaround.
    Reject(String, String),
}

/// Classifies each part of an event by its role in an online schema change.
pub(crate) fn online_actions(
    parts: &[DdlStatement],
    rules: &Rules,
    in_progress: &[StoredOnlineDdl],
) -> Result<Vec<OnlineAction>, Failure> {
    if let Some(real) = cutover_table(parts, rules)? {
        return Ok(vec![OnlineAction::RetireOriginal, OnlineAction::CutOver(real)]);
    }
    if let Some(action) = two_step_action(parts, rules, in_progress) {
        return Ok(vec![action]);
    }
    parts.iter().map(|part| classify_part(part, rules, in_progress)).collect()
}

/// Returns the action of an event that is one half of a cutover.
pub(crate) fn two_step_action(
    parts: &[DdlStatement],
    rules: &Rules,
    in_progress: &[StoredOnlineDdl],
) -> Option<OnlineAction> {
    if in_progress.iter().any(|change| change.is_drop_swap(parts)) {
        return Some(OnlineAction::AwaitRename);
    }

    let [part] = parts else { return None };
    let old = part.subject()?;
    let new = &part.new_name.as_ref().filter(|new| new.is_only_change)?.name;

    // gh-ost renames with ALTER TABLE, so only that statement counts as the first half of its cutover.
    let retires = part.kind == DdlKind::AlterTable && rules.online_ddl_role(new) == OnlineDdlRole::Trash;
    for change in in_progress.iter().filter(|change| !change.statements.is_empty()) {
        if retires && change.real_table() == *old {
            return Some(OnlineAction::AwaitRename);
        }
        if change.shadow.awaits_rename && change.shadow_table() == *old && change.real_table() == *new {
            return Some(OnlineAction::CutOver(new.clone()));
        }
    }
    None
}

/// Returns `t` if the event is exactly `RENAME TABLE t TO trash, shadow TO t` and `t` is replicated.
pub(crate) fn cutover_table(parts: &[DdlStatement], rules: &Rules) -> Result<Option<TableName>, Failure> {
    let [aside, into] = parts else { return Ok(None) };
    if [aside, into].iter().any(|p| p.kind != DdlKind::RenameTable) {
        return Ok(None);
    }
    let ([real, trash], [shadow, to]) = (aside.tables.as_slice(), into.tables.as_slice()) else {
        return Ok(None);
    };

    let is_swap = real == to
        && rules.online_ddl_role(trash) == OnlineDdlRole::Trash
        && matches!(rules.online_ddl_role(shadow), OnlineDdlRole::Shadow(_))
        && rules.possible_originals(shadow).contains(real)
        && rules.target_of(real)?.is_some();
    if is_swap { Ok(Some(real.clone())) } else { Ok(None) }
}

/// Returns the role in an online schema change of a statement that is not a cutover.
fn classify_part(
    part: &DdlStatement,
    rules: &Rules,
    in_progress: &[StoredOnlineDdl],
) -> Result<OnlineAction, Failure> {
    let Some(subject) = part.subject().filter(|s| !s.is_schema()) else { return Ok(OnlineAction::Ordinary) };
    let role = rules.online_ddl_role(subject);
    let Some(new) = &part.new_name else {
        return Ok(match role {
            OnlineDdlRole::Ordinary => match in_progress.iter().find(|c| c.real_table() == *subject) {
                Some(change) if part.kind == DdlKind::DropTable => reject_drop(subject, change),
                _ => OnlineAction::Ordinary,
            },
            OnlineDdlRole::Trash => OnlineAction::Ignore,
            OnlineDdlRole::Shadow(_) => classify_shadow_ddl(part),
        });
    };

    let into = rules.online_ddl_role(&new.name);
    let is_excluded = |name: &TableName| rules.target_of(name).map(|target| target.is_none());
    Ok(match (&role, &into) {
        (OnlineDdlRole::Ordinary, OnlineDdlRole::Ordinary) => OnlineAction::Ordinary,
        (OnlineDdlRole::Trash, OnlineDdlRole::Trash) => OnlineAction::Ignore,
        (OnlineDdlRole::Shadow(_), OnlineDdlRole::Trash) => OnlineAction::Forget,
        // Neither the old name nor the new name is replicated.
        (OnlineDdlRole::Ordinary, OnlineDdlRole::Trash) if is_excluded(subject)? => OnlineAction::Ignore,
        (OnlineDdlRole::Trash, OnlineDdlRole::Ordinary) if is_excluded(&new.name)? => OnlineAction::Ignore,
        (OnlineDdlRole::Shadow(_), OnlineDdlRole::Ordinary) if is_excluded(&new.name)? => {
            OnlineAction::Forget
        }
        _ => reject_rename(subject, &new.name, in_progress),
    })
}

/// Returns the action for a statement on a shadow table, other than a rename.
fn classify_shadow_ddl(part: &DdlStatement) -> OnlineAction {
    match part.kind {
        // The table may have existed before. It is not tracked, so the cutover compares definitions instead.
        DdlKind::CreateTable | DdlKind::CreateTableLike if part.if_not_exists => OnlineAction::Ignore,
        DdlKind::CreateTable | DdlKind::CreateTableLike => OnlineAction::Begin,
        DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => OnlineAction::Record,
        DdlKind::TruncateTable => OnlineAction::Ignore,
        // This covers DROP TABLE and unsupported statements.
        _ => OnlineAction::Forget,
    }
}

const ORDINARY_TABLES_ADVICE: &str = "If these tables do not belong to gh-ost or pt-online-schema-change, narrow `shadow-table-rules` and \
 `trash-table-rules` or set `online-ddl: false` in the task file, and load the tables again.";

/// Builds the rejection of a rename that involves a shadow or trash table but is not a cutover.
fn reject_rename(subject: &TableName, new: &TableName, in_progress: &[StoredOnlineDdl]) -> OnlineAction {
    let reason = format!(
        "cannot replicate the rename of {subject} to {new}: the names belong to an online schema change, \
         but the statement is not its cutover (RENAME TABLE t TO _t_old, _t_new TO t)"
    );
    OnlineAction::Reject(
        reason,
        format!("{}{ORDINARY_TABLES_ADVICE}", describe_recorded_statements(in_progress, subject)),
    )
}

/// Builds the rejection of a DROP TABLE during an online schema change of that table.
fn reject_drop(subject: &TableName, change: &StoredOnlineDdl) -> OnlineAction {
    let reason = format!(
        "cannot drop table {subject} during its online schema change: the target has no shadow table {}, \
         so the rows would be lost",
        change.shadow_table()
    );
    let workaround = format!(
        "If the shadow table replaces the table next, skip this statement with `binlog skip` and use \
         binlog replace to replace the rename that follows. If the shadow table is abandoned, drop the \
         statement's tables on the target before you skip it. {}",
        describe_recorded_statements(std::slice::from_ref(change), &change.shadow_table())
    );
    OnlineAction::Reject(reason, workaround)
}

/// Returns a sentence for a workaround that lists the statements recorded for a shadow table, or an empty
/// string if the table is not tracked.
fn describe_recorded_statements(in_progress: &[StoredOnlineDdl], shadow: &TableName) -> String {
    let Some(change) = in_progress.iter().find(|c| c.shadow_table() == *shadow) else { return String::new() };
    let statements: Vec<&str> = change.statements.iter().map(|s| s.sql.as_str()).collect();
    format!("The statements recorded for {} are [{}]. ", change.real_table(), statements.join("; "))
}

#[cfg(test)]
mod tests;
