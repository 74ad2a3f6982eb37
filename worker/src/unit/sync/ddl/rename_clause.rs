//! An ALTER TABLE that both copies and renames a table is safe only on MySQL 8. MySQL 5.7 and MariaDB lose the table's
//! foreign keys and leave those of its children with the old name. MariaDB can also leave the old table behind.
use dm_schema::{AlterClauses, SqlMode, TableName, ddl::parse};
use dm_target::{DdlClass, DdlObject, DdlStep};

use super::{
    facts::Facts,
    steps::{class_of, table_of},
};

/// Keeps the ordinal of the RENAME apart from that of a `second_step` of the ALTER TABLE.
const RENAME_ORDINAL: u32 = 1 << 21;

/// Moves the RENAME clause of a MySQL 8 source into a statement of its own if the target has that defect.
pub fn split(facts: &Facts<'_>, step: DdlStep) -> Vec<DdlStep> {
    let is_needed = facts.source_is_mysql_8() && (facts.target.mariadb || facts.target_is_mysql_57());
    is_needed.then(|| alter_then_rename(&step)).flatten().unwrap_or_else(|| vec![step])
}

fn alter_then_rename(step: &DdlStep) -> Option<Vec<DdlStep>> {
    let [old, DdlObject { schema, table: Some(table) }] = step.objects.as_slice() else { return None };
    let new_name = TableName::new(schema, table);
    let old_name = table_of(step).filter(|name| *name != new_name)?;
    let alter = AlterClauses::parse(&String::from_utf8_lossy(&step.sql))?.without_rename()?.to_string();
    let class = class_of(parse(&alter, SqlMode::default(), &old.schema).ok()?.first()?);
    let rename = format!("RENAME TABLE {} TO {}", old_name.quoted(), new_name.quoted());
    Some(vec![
        DdlStep { sql: alter.into_bytes(), class, objects: vec![old.clone()], ..step.clone() },
        DdlStep {
            ordinal: step.ordinal | RENAME_ORDINAL,
            sql: rename.into_bytes(),
            class: DdlClass::Decidable,
            ..step.clone()
        },
    ])
}
