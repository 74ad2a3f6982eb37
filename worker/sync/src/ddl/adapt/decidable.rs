//! Finds the steps for which the table's definition shows, after a crash, whether they were executed.
use std::collections::HashMap;

use dm_schema::{Difference, SqlMode, TableModel, TableName};
use dm_target::{DdlClass, DdlStep};

use crate::ddl::facts::{Facts, RuleError};

/// Marks the steps that visibly change the target's definition as decidable, so that crash recovery can tell
/// whether they ran.
///
/// The text alone does not show this for `ADD INDEX (a)` or `CHANGE a b .., CHANGE b a ..`. An index can
/// replace the implicit index of a foreign key under the same name, and swapped columns can be moved back to
/// their positions. `DROP a, CHANGE b a .., ADD b ..` can leave the same columns in the same order.
pub(crate) fn mark_decidable_steps(facts: &Facts<'_>, steps: &mut [DdlStep]) -> Result<(), RuleError> {
    if steps.iter().all(|step| step.class != DdlClass::Neither) {
        return Ok(());
    }

    let mut models: HashMap<TableName, TableModel> = HashMap::new();
    for step in steps {
        // Stop at a step that cannot be modelled, because the definitions before the later steps are then
        // unknown.
        let [object] = step.objects.as_slice() else { return Ok(()) };
        let Some(table) = &object.table else { return Ok(()) };
        let name = TableName::new(&object.schema, table);

        let model = match models.remove(&name) {
            Some(model) => Some(model),
            None => facts.target_table(&name)?.cloned(),
        };
        let Some(before) = model else { return Ok(()) };

        let mut after = before.clone();
        if after.apply_alter(&String::from_utf8_lossy(&step.sql), SqlMode::default()).is_err() {
            return Ok(());
        }
        if step.class == DdlClass::Neither && differs_visibly(&before, &after) {
            step.class = DdlClass::Decidable;
        }
        models.insert(name, after);
    }
    Ok(())
}

/// Returns whether the names or order of the columns, the names of the keys, or the number of foreign keys
/// differ. Keys count only in tables without foreign keys, because the server manages their implicit indexes
/// itself.
fn differs_visibly(before: &TableModel, after: &TableModel) -> bool {
    let columns_differ = before.diff(after).iter().any(|difference| {
        matches!(
            difference,
            Difference::ColumnAdded(_) | Difference::ColumnRemoved(_) | Difference::ColumnMoved(_)
        )
    });
    let keys = |m: &TableModel| {
        let mut names: Vec<_> = m.keys.iter().map(|k| k.name.to_lowercase()).collect();
        names.sort();
        names
    };
    columns_differ
        || (after.foreign_keys.is_empty() && keys(before) != keys(after))
        || before.foreign_keys.len() != after.foreign_keys.len()
}

#[cfg(test)]
mod tests {
    use dm_schema::TableDefaults;

    use super::*;

    fn is_change_visible(create: &str, alter: &str) -> bool {
        let mode = SqlMode::default();
        let before = TableModel::parse_create(create, mode, "d", &TableDefaults::default()).unwrap();
        let mut after = before.clone();
        after.apply_alter(alter, mode).unwrap();
        differs_visibly(&before, &after)
    }

    #[test]
    fn detects_changes_that_the_definition_shows() {
        let plain = "CREATE TABLE t (a INT, b INT, KEY a (a))";
        assert!(is_change_visible(plain, "ALTER TABLE `d`.`t` ADD INDEX (a)"), "a_2");
        assert!(is_change_visible(plain, "ALTER TABLE `d`.`t` ADD FOREIGN KEY (a) REFERENCES q (id)"));
        assert!(is_change_visible(plain, "ALTER TABLE `d`.`t` ADD INDEX (a), ADD INDEX (a), DROP INDEX a"));
        assert!(is_change_visible(plain, "ALTER TABLE `d`.`t` CHANGE a b INT, CHANGE b a INT"));
        assert!(!is_change_visible(plain, "ALTER TABLE `d`.`t` CHANGE a b INT, CHANGE b a INT FIRST"));
        assert!(!is_change_visible(
            plain,
            "ALTER TABLE `d`.`t` DROP b, CHANGE a b INT, ADD a INT FIRST, ADD KEY a (a), DROP KEY a"
        ));
        assert!(is_change_visible(plain, "ALTER TABLE `d`.`t` DROP b, CHANGE a b INT"));
        let child = "CREATE TABLE t (a INT, KEY a (a), CONSTRAINT f FOREIGN KEY (a) REFERENCES p (id))";
        assert!(
            !is_change_visible(child, "ALTER TABLE `d`.`t` ADD INDEX (a)"),
            "the index may replace the implicit index of the foreign key"
        );
    }
}
