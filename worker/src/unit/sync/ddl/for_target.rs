//! Statements that the target's table needs in other words than the source's.
use dm_binlog::Flavor;
use dm_schema::TableName;
use dm_target::DdlStep;

use super::facts::{Facts, Stop};

/// Has each ALTER TABLE do at the target's table what it has done at the source's.
pub fn for_target(facts: &Facts<'_>, mut steps: Vec<DdlStep>) -> Result<Vec<DdlStep>, Stop> {
    let before_key = facts.source.flavor == Flavor::MySql && !facts.dialect.is_same();
    for step in &mut steps {
        let sql = String::from_utf8_lossy(&step.sql).into_owned();
        let upper = sql.to_ascii_uppercase();
        let adds_key = ["KEY", "INDEX", "UNIQUE"].iter().any(|word| upper.contains(word));
        let matters = adds_key || (before_key && upper.contains("FIRST"));
        let [object, ..] = step.objects.as_slice() else { continue };
        let Some(table) = object.table.as_ref().filter(|_| matters && upper.starts_with("ALTER")) else {
            continue;
        };
        let Some(model) = facts.target_table(&TableName::new(&object.schema, table))? else { continue };
        if let Some(here) = model.alter_here(&sql, before_key) {
            step.sql = here.into_bytes();
        }
    }
    Ok(steps)
}
