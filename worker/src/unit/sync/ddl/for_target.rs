//! Statements that the target's table needs in other words than the source's.
use dm_binlog::Flavor;
use dm_schema::{
    SqlMode, TableName,
    lex::{Cursor, tokenize},
    quote_identifier,
};
use dm_target::{DdlClass, DdlObject, DdlStep};

use super::{
    facts::{Facts, Stop},
    json_columns, rename_clause, side_effects,
    steps::second_step,
};
use crate::transaction::assembler::Statement;

/// Has each ALTER TABLE do at the target's table what it has done at the source's.
pub fn for_target(
    facts: &Facts<'_>,
    mut steps: Vec<DdlStep>,
    statement: &Statement,
) -> Result<Vec<DdlStep>, Stop> {
    steps = super::translation::adapt(facts, steps)?;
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
    if let [step] = steps.as_mut_slice() {
        side_effects::write_out(facts, step, statement)?;
    }
    steps = steps.into_iter().flat_map(|step| rename_clause::split(facts, step)).collect();
    if facts.dialect.is_to_mariadb() {
        let adapted = steps.into_iter().map(|step| json_columns::adapt(facts, step));
        steps = adapted.collect::<Result<Vec<_>, _>>()?.concat();
    }
    Ok(if facts.target.mariadb { steps } else { steps.into_iter().flat_map(drop_and_create).collect() })
}

/// Splits MariaDB's `CREATE OR REPLACE` of a table or database into the two statements that it stands for.
fn drop_and_create(step: DdlStep) -> Vec<DdlStep> {
    let sql = String::from_utf8_lossy(&step.sql).into_owned();
    let tokens = tokenize(&sql, SqlMode::default()).unwrap_or_default();
    let mut c = Cursor::new(&tokens);
    let replaces =
        c.eat_words(&["CREATE", "OR", "REPLACE"]) && c.is_any_word(&["TABLE", "DATABASE", "SCHEMA"]);
    let drop = match step.objects.first().filter(|_| replaces) {
        None => return vec![step],
        Some(DdlObject { schema, table: Some(table) }) => {
            format!("DROP TABLE IF EXISTS {}", TableName::new(schema, table).quoted())
        }
        Some(database) => format!("DROP DATABASE IF EXISTS {}", quote_identifier(&database.schema)),
    };
    let create = second_step(&step, format!("CREATE {}", &sql[c.offset()..]), DdlClass::Decidable);
    vec![DdlStep { sql: drop.into_bytes(), ..step }, create]
}
