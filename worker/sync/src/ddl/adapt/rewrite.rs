//! Rewrites steps whose text would fail or have a different result on the target.
use std::collections::HashSet;

use dm_binlog::Flavor;
use dm_proto::error::{Code, Scope};
use dm_schema::{
    AlterClauses, SqlMode, TableName,
    ddl::parse,
    lex::{Cursor, tokenize_or_empty},
    quote_identifier,
};
use dm_target::{DdlClass, DdlObject, DdlStep};
use dm_worker_core::{
    transaction::{Statement, abbreviate_sql},
    translation::log_omission,
};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    adapt::{implicit_changes, json_columns, suspended_checks},
    facts::{Facts, RuleError},
    plan::{recovery_class, second_step, step_table},
    session::source::SessionVariable,
};

/// Rewrites and splits the steps so that they have the same result on the target's tables as the statement
/// had on the source's.
pub(crate) fn rewrite_for_target(
    facts: &Facts<'_>,
    mut steps: Vec<DdlStep>,
    statement: &Statement,
) -> Result<Vec<DdlStep>, RuleError> {
    steps = complete_translation(facts, steps)?;
    for step in &mut steps {
        adapt_keys_and_positions(facts, step)?;
    }

    if let [step] = steps.as_mut_slice() {
        implicit_changes::add_implicit_changes(facts, step, statement)?;
        let enforce = suspended_checks::suspend_checks_for_rename(facts, step)?;
        steps.extend(enforce);
    }

    steps = steps.into_iter().flat_map(|step| split_rename_clause(facts, step)).collect();
    if facts.dialect.is_to_mariadb() {
        let adapted = steps.into_iter().map(|step| json_columns::adapt_json_columns(facts, step));
        steps = adapted.collect::<Result<Vec<_>, _>>()?.concat();
    }
    if !facts.target.mariadb {
        steps = steps.into_iter().flat_map(split_create_or_replace).collect();
    }
    Ok(steps)
}

/// Lets the target table's definition rewrite an ALTER TABLE that may add a key, or put a column first.
fn adapt_keys_and_positions(facts: &Facts<'_>, step: &mut DdlStep) -> Result<(), RuleError> {
    let keep_key_first = facts.source.flavor == Flavor::MySql && !facts.dialect.is_same_family();
    let sql = String::from_utf8_lossy(&step.sql).into_owned();

    // The text is checked first, so that most statements need no query.
    let upper = sql.to_ascii_uppercase();
    let may_add_key = ["KEY", "INDEX", "UNIQUE"].iter().any(|word| upper.contains(word));
    let may_need_rewrite = may_add_key || (keep_key_first && upper.contains("FIRST"));
    if !may_need_rewrite || !upper.starts_with("ALTER") {
        return Ok(());
    }

    let Some(table) = step_table(step) else { return Ok(()) };
    let Some(model) = facts.target_table(&table)? else { return Ok(()) };
    if let Some(rewritten) = model.adapt_alter_for_target(&sql, keep_key_first) {
        step.sql = rewritten.into_bytes();
    }
    Ok(())
}

/// Splits MariaDB's `CREATE OR REPLACE` of a table or database into the two statements that it stands for.
fn split_create_or_replace(step: DdlStep) -> Vec<DdlStep> {
    let sql = String::from_utf8_lossy(&step.sql).into_owned();
    let tokens = tokenize_or_empty(&sql, SqlMode::default());
    let mut c = Cursor::new(&tokens);
    let replaces =
        c.eat_words(&["CREATE", "OR", "REPLACE"]) && c.is_any_word(&["TABLE", "DATABASE", "SCHEMA"]);
    if !replaces {
        return vec![step];
    }

    let drop = match step.objects.first() {
        None => return vec![step],
        Some(DdlObject { schema, table: Some(table) }) => {
            format!("DROP TABLE IF EXISTS {}", TableName::new(schema, table).quoted())
        }
        Some(database) => format!("DROP DATABASE IF EXISTS {}", quote_identifier(&database.schema)),
    };

    let create = second_step(&step, format!("CREATE {}", &sql[c.offset()..]), DdlClass::Decidable);
    vec![DdlStep { sql: drop.into_bytes(), ..step }, create]
}

/// Applies the part of the dialect translation that depends on the target's table or session. Removes an
/// ALTER DATABASE that has no options left, and rejects a statement that cannot be translated.
fn complete_translation(facts: &Facts<'_>, mut steps: Vec<DdlStep>) -> Result<Vec<DdlStep>, RuleError> {
    steps.retain(|step| !is_alter_database_without_options(&String::from_utf8_lossy(&step.sql)));

    let dialect = facts.dialect;
    let mut altered = HashSet::new();
    for step in &mut steps {
        let sql = String::from_utf8_lossy(&step.sql).into_owned();
        reject_untranslatable(&sql, dialect.rejection_reason(&sql))?;
        step.session.extend(dialect.session_setting().map(str::to_owned));

        let Some(table) = step_table(step) else { continue };
        // The target's definition is out of date after the first statement on a table, so later steps are not adapted.
        if !altered.insert(table.clone()) || !dialect.depends_on_table(&sql) {
            continue;
        }
        let zone = SessionVariable::TimeZone.find_statement(&step.session);
        let Some(create) = facts.target_create_table(&table, zone)? else { continue };
        reject_untranslatable(&sql, dialect.rejection_reason_for_table(&sql, create))?;
        if let Some(adapted) = dialect.adapt_to_table(&sql, create, |what| log_omission(what, &sql)) {
            step.sql = adapted.into_bytes();
        }
    }
    Ok(steps)
}

/// Fails if there is a `reason` why the statement cannot be translated for the target.
fn reject_untranslatable(sql: &str, reason: Option<String>) -> Result<(), Failure> {
    let Some(reason) = reason else { return Ok(()) };
    Err(Failure::new(
        Code::DefinitionRejected,
        format!("cannot translate [{}] for the target: {reason}", abbreviate_sql(sql)),
    )
    .scope(Scope::Downstream)
    .workaround(
        "Use binlog replace to replace the statement with one that has the same result on the target.",
    ))
}

/// Returns whether the translation has removed the only option of an ALTER DATABASE. No server accepts what
/// is left.
fn is_alter_database_without_options(sql: &str) -> bool {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let [alter, kind, _name] = tokens.as_slice() else { return false };
    alter.is_word("ALTER") && (kind.is_word("DATABASE") || kind.is_word("SCHEMA"))
}

/// Keeps the ordinal of the RENAME apart from that of a `second_step` of the ALTER TABLE.
const RENAME_ORDINAL: u32 = 1 << 21;

/// Moves the RENAME clause of a MySQL 8 source's ALTER TABLE into a separate step for MySQL 5.7 and MariaDB.
///
/// When one statement both copies and renames a table, these servers lose the table's foreign keys and leave
/// those of its children with the old name. MariaDB can also leave the old table behind.
fn split_rename_clause(facts: &Facts<'_>, step: DdlStep) -> Vec<DdlStep> {
    let is_needed = facts.source_is_mysql_8() && (facts.target.mariadb || facts.target_is_mysql_57());
    if is_needed && let Some(steps) = alter_then_rename(&step) {
        return steps;
    }
    vec![step]
}

/// Splits a step into an ALTER TABLE and a RENAME TABLE. Returns `None` unless the step does both.
fn alter_then_rename(step: &DdlStep) -> Option<Vec<DdlStep>> {
    let [old, DdlObject { schema, table: Some(table) }] = step.objects.as_slice() else { return None };
    let new_name = TableName::new(schema, table);
    let old_name = step_table(step).filter(|name| *name != new_name)?;

    let alter = AlterClauses::parse(&String::from_utf8_lossy(&step.sql))?.without_rename()?.to_string();
    let class = recovery_class(parse(&alter, SqlMode::default(), &old.schema).ok()?.first()?);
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
