//! The part of the translation that depends on the target's table or session.
use std::collections::HashSet;

use dm_proto::error::{Code, Scope};
use dm_schema::{SqlMode, TableName, lex::tokenize};
use dm_target::DdlStep;

use super::facts::{Facts, Stop};
use crate::{failure::Failure, transaction::assembler::short, unit::load::dialect::log_omission};

/// Completes the translation of the statements of one event.
pub fn adapt(facts: &Facts<'_>, mut steps: Vec<DdlStep>) -> Result<Vec<DdlStep>, Stop> {
    steps.retain(|step| !is_alter_database_without_options(&String::from_utf8_lossy(&step.sql)));
    let (dialect, mut altered) = (facts.dialect, HashSet::new());
    for step in &mut steps {
        let sql = String::from_utf8_lossy(&step.sql).into_owned();
        refuse(&sql, dialect.refusal(&sql))?;
        step.session.extend(dialect.session_setting().map(str::to_owned));
        let Some(object) = step.objects.first() else { continue };
        let Some(table) = object.table.as_ref().map(|table| TableName::new(&object.schema, table)) else {
            continue;
        };
        // The target's definition is out of date after the first statement on a table.
        if !altered.insert(table.clone()) || !dialect.depends_on_table(&sql) {
            continue;
        }
        let zone = step.session.iter().find(|set| set.starts_with("SET time_zone")).map(String::as_str);
        let Some(create) = facts.target_text(&table, zone)? else { continue };
        refuse(&sql, dialect.refusal_for_table(&sql, create))?;
        if let Some(adapted) = dialect.adapt_to_table(&sql, create, |what| log_omission(what, &sql)) {
            step.sql = adapted.into_bytes();
        }
    }
    Ok(steps)
}

fn refuse(sql: &str, why: Option<String>) -> Result<(), Failure> {
    let Some(why) = why else { return Ok(()) };
    Err(Failure::new(Code::DefinitionRejected, format!("[{}] was not executed: {why}", short(sql)))
        .scope(Scope::Downstream)
        .workaround("Please replace the statement with one that has the source's result on the target."))
}

/// The translation has removed the statement's only option, and no server accepts what is left.
fn is_alter_database_without_options(sql: &str) -> bool {
    let tokens = tokenize(sql, SqlMode::default()).unwrap_or_default();
    matches!(tokens.as_slice(), [alter, kind, _] if alter.is_word("ALTER") && (kind.is_word("DATABASE") || kind.is_word("SCHEMA")))
}
