//! Turns the statements that were recorded for a shadow table into steps on the original table.
use dm_proto::error::Code;
use dm_schema::{
    Dialect, SqlMode, TableName,
    ddl::{DdlStatement, parse},
};
use dm_target::{DdlStep, TxnId};
use dm_worker_core::{
    checkpoint::{StoredOnlineDdl, StoredTable},
    tables::SchemaTracker,
    translation::translate,
};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    plan::{changed_objects, ddl_rejection, new_step},
    planning::{catalog_changes::CatalogChanges, event_filter::is_skipped_by_filter},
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
/// statements do not explain the shadow table's definition.
pub(crate) fn cutover_steps(
    change: &StoredOnlineDdl,
    real: &TableName,
    effects: &CatalogChanges<'_>,
    catalog: &SchemaTracker,
    txn: &TxnId,
    dialect: &Dialect,
) -> Result<Vec<DdlStep>, Failure> {
    if change.statements.is_empty() {
        return Err(ddl_rejection(&format!(
            "cannot replicate the table swap: shadow table {} was never altered, so this is not a schema \
             change and the rows may differ",
            change.shadow_table()
        ))
        .workaround("If both tables have the same rows, skip the statement with `binlog skip`."));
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
            ));
        }
    }

    let mut steps = Vec::new();
    for (ordinal, ((part, _), stored)) in statements.iter().zip(&change.statements).enumerate() {
        if is_skipped_by_filter(part, None, &catalog.rules, catalog.get(real))? {
            continue;
        }
        let sql = translate(dialect, &catalog.rules.rewrite_for_target(part)?);
        let objects = changed_objects(part, catalog)?;
        steps.push(new_step(txn, ordinal, part, sql, objects, stored.session.clone()));
    }
    Ok(steps)
}
