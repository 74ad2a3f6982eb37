//! New foreign keys that would not work on the target, for example because a rule widens only one of their ends.
use dm_proto::error::Code;
use dm_schema::{TableModel, reshape::foreign_key_mismatches};
use dm_worker_core::checkpoint::reload_command;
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

    let tables = Vec::from_iter(models.iter().map(|model| (model, transform.rule_for(&model.name))));
    let Some(mismatch) = foreign_key_mismatches(&tables).into_iter().next() else { return Ok(()) };

    let message = format!(
        "the statement adds a foreign key from {} to {} that the task's rules do not allow: {}",
        mismatch.child, mismatch.parent, mismatch.description
    );
    let failure = Failure::new(Code::TransformDdl, message);
    if mismatch.misses_rows {
        // Without the key, the target would miss every row that the action changes.
        let advice = "Copy the tables again with a case-insensitive collation. Alternatively, drop the key on the source, \
                      use binlog replace to replace both statements with ones that lack the key, then run `dmctl diff --repair`.";
        return Err(failure.workaround(advice));
    }
    let Some((table, clause)) = mismatch.remedy else {
        return Err(
            failure.workaround("Use binlog replace to replace the statement with one that lacks the key.")
        );
    };

    let steps = restart_steps(
        &catalog.rules,
        &table,
        &format!("add [{clause}] for {table} to `transform.tables.alter`"),
    );
    Err(failure.workaround(format!(
        "To give both ends of the key the same type, {steps}. If the task then stops because the table is missing, run \
         {}, then `binlog skip`.",
        reload_command(&table)
    )))
}
