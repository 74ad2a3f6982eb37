//! New foreign keys that would not work on the target, for example because a rule widens only one of their ends.
use dm_proto::{
    config::{TableTransform, TransformConfig},
    error::Code,
};
use dm_schema::TableModel;
use dm_worker_core::{
    checkpoint::reload_command,
    rules::{DROP_PARENT_ADVICE, TEXT_CASCADES_ADVICE},
};
use dm_worker_db::failure::Failure;

use super::failures::restart_steps;
use crate::ddl::{facts::Facts, planning::table_change::TableChange};

/// Rejects a statement that adds such a key. The target would reject ends of different types too, but without naming
/// the cause, and healing would then try to create the same table.
pub(crate) fn check_new_foreign_keys(facts: &Facts<'_>, change: &TableChange<'_>) -> Result<(), Failure> {
    let catalog = facts.catalog;
    let transform = &catalog.rules.transform;
    let Some(after) = &change.after else { return Ok(()) };
    if transform.config().is_empty() {
        return Ok(());
    }

    let mut child = after.clone();
    child.foreign_keys.retain(|key| change.before.as_ref().is_none_or(|old| !old.foreign_keys.contains(key)));
    if child.foreign_keys.is_empty() {
        return Ok(());
    }

    let parents = change.part.tables.iter().filter(|name| **name != child.name);
    let mut models = Vec::new();
    for stored in parents.filter_map(|name| catalog.get(name)) {
        models.push(TableModel { foreign_keys: Vec::new(), ..stored.model()? });
    }
    models.push(child);

    let Some(mismatch) = transform.find_foreign_key_mismatch(&models) else { return Ok(()) };

    let message = format!(
        "the statement adds a foreign key from {} to {} that the task's rules do not allow: {}",
        mismatch.child, mismatch.parent, mismatch.description
    );
    let failure = Failure::new(Code::TransformDdl, message);
    if mismatch.misses_rows {
        return Err(failure.workaround(TEXT_CASCADES_ADVICE));
    }
    let Some((table, clause)) = mismatch.remedy else {
        return Err(
            failure.workaround("Use binlog replace to replace the statement with one that lacks the key.")
        );
    };

    let entry = TableTransform {
        schema: table.schema.clone(),
        table: table.table.clone(),
        alter: vec![clause],
        ..TableTransform::default()
    };
    let flag = TransformConfig { tables: vec![entry], ..TransformConfig::default() }.to_flags();
    let addition =
        format!("add {flag} (in a task file, add the clause to the table's `alter` key in `transform`)");
    let steps = restart_steps(&catalog.rules, &table, &addition);
    Err(failure.workaround(format!(
        "To give both ends of the key the same type, {steps}. If the task then stops because the table is missing, run \
         {}, then `binlog skip`. {DROP_PARENT_ADVICE}",
        reload_command(&table)
    )))
}
