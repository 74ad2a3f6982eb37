//! Turns the statements that were recorded for a shadow table into steps on the original table.
use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableName,
    ddl::{DdlStatement, parse},
};
use dm_target::{DdlStep, TxnId};
use dm_worker_core::{
    checkpoint::{StoredOnlineDdl, StoredTable},
    tables::SchemaTracker,
};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    facts::RuleError,
    plan::{changed_objects, ddl_rejection, new_step},
    planning::{
        catalog_changes::CatalogChanges,
        event_filter::is_skipped_by_filter,
        table_change::{TableChange, model_before_swap},
        target_statement::TargetStatements,
    },
};

/// Returns the recorded statements of an online schema change, rewritten for the original table, each with
/// its `sql_mode`.
pub(crate) fn statements_for_original(change: &StoredOnlineDdl) -> Result<Vec<(DdlStatement, u64)>, Failure> {
    let shadow = change.shadow_table();
    let real = change.real_table();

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
/// statements do not explain the shadow table's definition. `included` returns whether a stored definition was read after
/// the cutover.
pub(crate) fn cutover_steps(
    change: &StoredOnlineDdl,
    real: &TableName,
    effects: &CatalogChanges<'_>,
    catalog: &SchemaTracker,
    txn: &TxnId,
    included: impl Fn(&StoredTable) -> bool,
    builder: &mut TargetStatements<'_>,
) -> Result<Vec<DdlStep>, RuleError> {
    if change.statements.is_empty() {
        return Err(ddl_rejection(&format!(
            "cannot replicate the table swap: shadow table {} was never altered, so this is not a schema \
             change and the rows may differ",
            change.shadow_table()
        ))
        .workaround("If both tables have the same rows, skip the statement with `binlog skip`.")
        .into());
    }

    let statements = statements_for_original(change)?;

    // Compare only definitions built from the binlog. One that was read from the source may date from after
    // the cutover.
    let is_from_binlog = |t: &StoredTable| t.known_gtids.is_empty() && t.known_file.is_empty();
    let before = catalog.get(real).filter(|t| is_from_binlog(t));
    let after = effects.definition(&change.shadow_table()).filter(is_from_binlog);
    if let (Some(before), Some(after)) = (before, after) {
        let mut expected = before.model()?;
        let mut fits = true;
        for (part, mode) in &statements {
            fits &= expected.apply_alter(part.canonical(), SqlMode::from_bits(*mode)).is_ok();
        }
        if !fits || !expected.has_same_column_layout(&after.model()?) {
            return Err(ddl_rejection(&format!(
                "cannot complete the online schema change: the statements recorded for shadow table {} \
                 would not give {real} the same columns; the tables differed initially, or one was \
                 altered separately",
                change.shadow_table()
            ))
            .workaround(
                "Use binlog replace to replace the statement with an ALTER TABLE that gives the table its \
             new columns.",
            )
            .into());
        }
    }

    let replayed =
        TableChange::of_replay(&statements, model_before_swap(catalog, real, Some(change), included));
    let mut steps = Vec::new();
    for (ordinal, (replay, stored)) in replayed.iter().zip(&change.statements).enumerate() {
        let part = replay.part;
        if is_skipped_by_filter(part, None, &catalog.rules, catalog.get(real))? {
            continue;
        }
        let objects = changed_objects(part, catalog)?;
        let sql = match (builder.build(replay)?, catalog.rules.target_of(real)?) {
            (Some(sql), _) => sql,
            // The statement changes only excluded columns. The swap still renames constraints, and its preparations
            // need a step to precede, so an ALTER TABLE without clauses takes the place of the statement.
            (None, Some(target)) => format!("ALTER TABLE {}", target.quoted()),
            (None, None) => continue,
        };
        steps.push(new_step(txn, ordinal, part, sql, objects, stored.session.clone()));
    }
    Ok(steps)
}
