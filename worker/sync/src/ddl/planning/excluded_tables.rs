//! Rejects the statements that move rows between a migrated table and an excluded one.
//!
//! The binlog has none of these rows, and the target lacks the excluded table, so the statement has no equivalent there.
//! A task that heals copies the migrated tables again. Otherwise the advice depends on what enters and leaves the task.
use dm_schema::{TableName, alter_table::PartitionOperation, ddl::DdlStatement};
use dm_worker_core::{
    added::moves_partition, checkpoint::reload_command, rules::Rules, transaction::abbreviate_sql,
};
use dm_worker_db::failure::Failure;

use crate::ddl::plan::ddl_rejection;

/// Rejects an EXCHANGE PARTITION, or a conversion between a partition and a table, that changes a migrated table
/// together with an excluded one.
pub(super) fn check_partition_move(part: &DdlStatement, rules: &Rules) -> Result<(), Failure> {
    let [partitioned, plain] = part.tables.as_slice() else { return Ok(()) };
    if !moves_partition(part) {
        return Ok(());
    }
    let migrates_partitioned = rules.target_of(partitioned)?.is_some();
    if migrates_partitioned == rules.target_of(plain)?.is_some() {
        return Ok(());
    }

    let (migrated, excluded) = if migrates_partitioned { (partitioned, plain) } else { (plain, partitioned) };
    let sql = part.canonical();
    let operation = part.partition_operation();
    let advice = if operation == Some(PartitionOperation::Exchange) {
        let shortcut = if migrates_partitioned {
            format!(
                "If {excluded} was empty, use binlog replace to replace the statement with a TRUNCATE PARTITION of {migrated}."
            )
        } else {
            format!(
                "If the partition was empty, use binlog replace to replace the statement with TRUNCATE TABLE {migrated}."
            )
        };
        format!(
            "{shortcut} Otherwise skip the statement with `binlog skip`, then run `dmctl diff --repair`, which gives \
             {migrated} the source's rows."
        )
    } else if operation == Some(PartitionOperation::ConvertToTable) {
        if migrates_partitioned {
            // The partition's rows only leave the task, and the target has them, so it can execute the statement.
            return Ok(());
        }
        format!("The target lacks {migrated}: run {}, then `binlog skip`.", reload_command(migrated))
    } else if migrates_partitioned {
        format!(
            "Use binlog replace to replace the statement with an ADD PARTITION of {migrated}, then run \
             `dmctl diff --repair` to copy the rows."
        )
    } else {
        format!(
            "The source no longer has {migrated}. Use binlog replace to replace the statement with DROP TABLE \
             {migrated}, or keep the table on the target with `binlog skip`."
        )
    };
    let reason = format!(
        "cannot replicate a statement that moves rows between {migrated} and {excluded}, which is not migrated: {}",
        abbreviate_sql(sql)
    );
    Err(ddl_rejection(&reason).workaround(advice))
}

/// The names of a table before and after all renames of one event.
struct TableMove<'a> {
    from: &'a TableName,
    to: &'a TableName,
}

/// Rejects `part` if it renames a table between an included and an excluded name. `parts` is its whole event, which
/// the user can only skip completely.
pub(super) fn check_rename(
    part: &DdlStatement,
    parts: &[DdlStatement],
    rules: &Rules,
) -> Result<(), Failure> {
    let (Some(old), Some(new)) = (part.subject(), &part.new_name) else { return Ok(()) };
    if rules.target_of(old)?.is_some() == rules.target_of(&new.name)?.is_some() {
        return Ok(());
    }

    let reason = format!(
        "cannot replicate a rename that crosses the block-allow-list, which includes only one of the two names: {}",
        abbreviate_sql(part.canonical())
    );
    Err(ddl_rejection(&reason).workaround(rename_advice(&table_moves(parts), rules)?))
}

/// Follows each table through the renames of an event, so that a temporary name does not appear in the result.
fn table_moves(parts: &[DdlStatement]) -> Vec<TableMove<'_>> {
    let mut moves: Vec<TableMove<'_>> = Vec::new();
    for part in parts {
        let (Some(old), Some(new)) = (part.subject(), &part.new_name) else { continue };
        match moves.iter_mut().find(|earlier| earlier.to == old) {
            Some(earlier) => earlier.to = &new.name,
            None => moves.push(TableMove { from: old, to: &new.name }),
        }
    }
    moves
}

/// Returns the steps that give the target the result of `moves`.
fn rename_advice(moves: &[TableMove<'_>], rules: &Rules) -> Result<String, Failure> {
    let mut sentences = Vec::new();
    let mut reloads = Vec::new();
    for TableMove { from, to } in moves {
        match (rules.target_of(from)?, rules.target_of(to)?) {
            (Some(old), Some(new)) if old != new => {
                sentences.push(format!("On the target, rename {old} to {new}."));
            }
            (Some(old), None) if moves.iter().any(|other| other.to == *from) => sentences.push(format!(
                "Another table replaces {from}. Drop or rename {old} on the target first, unless both tables have the \
                 same definition and you do not need the previous rows."
            )),
            (Some(old), None) => {
                sentences.push(format!("{from} leaves the task, so rename or drop {old} on the target as needed."));
            }
            (None, Some(_)) => reloads.push(reload_command(to)),
            _ => {}
        }
    }

    sentences.push(if reloads.is_empty() {
        "Then skip the statement with `binlog skip`.".to_owned()
    } else {
        format!(
            "The target lacks the rows that enter the task: run {}, then `binlog skip`.",
            reloads.join(" and ")
        )
    });
    Ok(sentences.join(" "))
}
