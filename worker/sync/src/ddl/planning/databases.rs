//! CREATE, ALTER and DROP DATABASE. These statements are routed like the database's tables. They must affect
//! only what the task has migrated, because a target database can hold other objects too.
use std::collections::HashMap;

use dm_proto::error::Code;
use dm_schema::{
    Dialect, SqlMode, TableName, charset,
    ddl::{DdlKind, DdlStatement, SkipReason, parse},
    lex::{Cursor, tokenize},
};
use dm_target::{DdlClass, DdlObject, DdlStep, TxnId};
use dm_worker_core::{
    rules::Rules,
    tables::SchemaTracker,
    target_server::DatabaseContents,
    transaction::{Statement, abbreviate_sql},
    translation::translate,
};
use dm_worker_db::failure::Failure;

use super::event_filter::is_skipped_by_filter;
use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{Plan, PlanNote, ddl_rejection, new_step, second_step},
    planning::other_writers::{find_other_writer, shared_rows_rejection, skips_shard_removal},
};

/// Returns one step for each target database to which the source `database` is routed.
pub(crate) fn route_database_ddl(
    part: &DdlStatement,
    database: &TableName,
    catalog: &SchemaTracker,
    txn: &TxnId,
    dialect: &Dialect,
    session: &[String],
) -> Result<Vec<DdlStep>, Failure> {
    let targets = catalog.rules.target_databases(database)?;
    let steps = targets.into_iter().enumerate().map(|(ordinal, target)| {
        let sql = translate(dialect, &part.rewrite(|_| target.clone()));
        let object = DdlObject { schema: target.schema, table: None };
        new_step(txn, ordinal, part, sql, vec![object], session.to_vec())
    });
    Ok(steps.collect())
}

/// Removes the `READ ONLY` option from an ALTER DATABASE, and skips the statement if it has no other option.
/// Returns a warning if the option was present. The option controls access to one server, as a grant does, and would
/// block every write to that database of the target.
pub(crate) fn remove_read_only(statement: &mut Statement) -> Option<PlanNote> {
    let part = statement.statements.iter_mut().find(|part| part.kind == DdlKind::AlterDatabase)?;
    let sql = part.canonical().to_owned();
    let tokens = tokenize(&sql, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);

    let mut options = Vec::new();
    let mut other_tokens = 0;
    while !c.at_end() {
        let start = c.offset();
        if c.eat_words(&["READ", "ONLY"]) {
            c.eat_punct('=');
            c.take();
            options.push(start..c.end_of_last());
        } else {
            c.take();
            other_tokens += 1;
        }
    }

    if options.is_empty() {
        return None;
    }
    // If only ALTER, DATABASE and the name remain, the statement has no other option.
    if other_tokens == 3 {
        part.skip(SkipReason::Other("READ ONLY option"));
    } else {
        for option in options.into_iter().rev() {
            part.remove_text(option);
        }
    }
    Some(PlanNote::warning(&sql, "the READ ONLY option of a database is not replicated"))
}

/// A statement on a source database, routed to one target database.
struct DatabaseDdl<'a> {
    part: &'a DdlStatement,
    source: &'a TableName,
    target: TableName,
    statement: &'a Statement,
}

/// Removes or rewrites the steps of a database statement that are unnecessary or would affect objects that
/// the task has not migrated. Rejects the statement if the user has to decide.
pub(crate) fn restrict_database_steps(
    facts: &Facts<'_>,
    plan: &mut Plan,
    statement: &Statement,
) -> Result<(), RuleError> {
    let [part] = statement.statements.as_slice() else { return Ok(()) };
    let Some(source) = part.subject().filter(|s| s.is_schema() && part.kind.is_ddl()) else {
        return Ok(());
    };

    for mut step in std::mem::take(&mut plan.steps) {
        let Some(object) = step.objects.first() else { continue };
        let target = TableName::schema_only(&object.schema);
        let ddl = DatabaseDdl { part, source, target, statement };
        let sql = String::from_utf8_lossy(&step.sql).into_owned();

        // The account may be unable to see a database's routines and events. TiDB has neither, so it hides nothing.
        let with_hidden_objects = facts
            .target_database(&ddl.target.schema)?
            .filter(|db| db.hides_objects && !facts.target_is_tidb());
        let creates = part.kind == DdlKind::CreateDatabase && !part.is_create_or_replace();
        let has_created_on_source = creates && (!part.if_not_exists || statement.effective);
        if has_created_on_source
            && with_hidden_objects
                .is_some_and(|existing| existing.is_empty() && !database_options_match(&sql, existing))
            && !is_shared_database(facts.catalog, source, &ddl.target)?
        {
            // An earlier DROP DATABASE has dropped only the tables, so the database still has its old
            // options. ALTER DATABASE gives it the new options instead.
            plan.steps.extend(alter_database_step(&step, &sql));
            continue;
        }

        if let Some(reason) = skip_reason(facts, &ddl, &sql, &mut plan.notes)? {
            let text = format!("skipping a database statement on the target: {reason}");
            plan.notes.push(PlanNote::warning(&sql, text));
            continue;
        }

        if is_shared_database(facts.catalog, source, &ddl.target)? {
            // Another source may be creating the database concurrently, so the step must tolerate an existing one.
            step.sql = create_database_if_not_exists(&step.sql);
        }
        if part.kind == DdlKind::DropDatabase && facts.catalog.others_write_to(&ddl.target) {
            plan.pending.removes.push((ddl.target.schema.clone(), String::new()));
        }
        let drops = part.kind == DdlKind::DropDatabase || part.is_create_or_replace();
        match with_hidden_objects {
            Some(existing) if drops => drop_tables_only(plan, step, &sql, existing),
            _ => plan.steps.push(step),
        }
    }
    Ok(())
}

/// Replaces a statement that drops a database by one that drops its tables, which all belong to the task. The server
/// would also drop the routines and events that the account cannot see.
fn drop_tables_only(plan: &mut Plan, step: DdlStep, sql: &str, existing: &DatabaseContents) {
    let schema = step.objects.first().map(|object| object.schema.as_str()).unwrap_or_default();
    let text = "the tables are dropped, but the database is kept on the target: without the privileges EXECUTE and \
                EVENT the account cannot see whether the database holds routines or events";
    plan.notes.push(PlanNote::warning(sql, text));

    let tables: Vec<String> =
        existing.tables.iter().map(|table| TableName::new(schema, table).quoted()).collect();
    let alter = alter_database_step(&step, sql);
    if !tables.is_empty() {
        let drop = format!("DROP TABLE IF EXISTS {}", tables.join(", "));
        plan.steps.push(DdlStep { sql: drop.into_bytes(), class: DdlClass::Repeatable, ..step });
    }
    plan.steps.extend(alter);
}

/// Returns the step that gives an existing database the options of a CREATE DATABASE. Returns `None` for other
/// statements, and for a CREATE DATABASE without options.
fn alter_database_step(step: &DdlStep, sql: &str) -> Option<DdlStep> {
    let tokens = tokenize(sql, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    let creates = c.eat_word("CREATE");
    c.eat_words(&["OR", "REPLACE"]);
    c.take();
    c.eat_words(&["IF", "NOT", "EXISTS"]);
    let has_options = creates && c.peek_at(1).is_some();
    if !has_options {
        return None;
    }
    Some(second_step(step, format!("ALTER DATABASE {}", &sql[c.offset()..]), DdlClass::Repeatable))
}

/// Returns why a statement is skipped for one target database, or `None` if it must be executed. Fails if the
/// user has to decide.
fn skip_reason(
    facts: &Facts<'_>,
    ddl: &DatabaseDdl<'_>,
    sql: &str,
    notes: &mut Vec<PlanNote>,
) -> Result<Option<String>, RuleError> {
    let contents = facts.target_database(&ddl.target.schema)?;
    let replaces = ddl.part.is_create_or_replace();
    match (ddl.part.kind, contents) {
        (DdlKind::CreateDatabase, None) => Ok(None),
        (DdlKind::CreateDatabase, Some(existing)) if !replaces => {
            Ok(create_skip_reason(facts, ddl, sql, existing)?)
        }
        (_, None) => Ok(Some("the target has no such database".to_owned())),
        (DdlKind::AlterDatabase, Some(existing)) => {
            let objects = classify_database_objects(facts.catalog, ddl.source, &ddl.target, existing)?;
            if objects.migrated.is_empty() && !existing.is_empty() {
                return Ok(Some("the database holds no table that this task has migrated".to_owned()));
            }
            Ok(None)
        }
        (_, Some(existing)) => drop_skip_reason(facts, ddl, existing, notes),
    }
}

/// Returns why CREATE DATABASE is skipped for a database that exists on the target. Fails if the character
/// set or collation conflicts.
fn create_skip_reason(
    facts: &Facts<'_>,
    ddl: &DatabaseDdl<'_>,
    sql: &str,
    existing: &DatabaseContents,
) -> Result<Option<String>, Failure> {
    let target = &ddl.target;
    // MySQL and MariaDB have different defaults, so between them only the explicit options are compared.
    // A conversion has replaced those options, so the step's own options count then.
    let is_converted = facts.catalog.rules.transform.rule_for(ddl.source).charset().is_some();
    let text = if facts.dialect.is_same_family() || is_converted { sql } else { ddl.statement.sql.as_str() };
    // If several databases are merged, the first of them has determined the options, so they are not compared.
    let shared = is_shared_database(facts.catalog, ddl.source, target)?;
    if ddl.part.if_not_exists || shared || database_options_match(text, existing) {
        return Ok(Some("the database already exists on the target".to_owned()));
    }

    let reason = format!(
        "database {target} already exists on the target with a different character set or collation; the \
         statement is [{sql}], but the target has [{}]",
        existing.create
    );
    Err(Failure::new(Code::DatabaseExecute, reason).workaround(format!(
        "Use ALTER DATABASE to give {target} on the target the source's character set and collation, then \
         run `resume-task`. To leave {target} unchanged, skip the statement with `binlog skip`."
    )))
}

/// Returns why DROP DATABASE is skipped, or `None` if it drops only tables migrated from this source
/// database. Fails if other data would be lost.
fn drop_skip_reason(
    facts: &Facts<'_>,
    ddl: &DatabaseDdl<'_>,
    existing: &DatabaseContents,
    notes: &mut Vec<PlanNote>,
) -> Result<Option<String>, RuleError> {
    let DatabaseDdl { part, source, target, .. } = ddl;
    if let Some(other) = find_other_writer(facts, source, target)? {
        if skips_shard_removal(facts.catalog, part, &other, notes) {
            return Ok(Some("the database also holds the rows of other shards".to_owned()));
        }
        return Err(shared_rows_rejection(&other).into());
    }

    let DatabaseObjects { migrated, other_objects } =
        classify_database_objects(facts.catalog, source, target, existing)?;
    for name in &migrated {
        if is_kept_by_filter(name, &facts.catalog.rules)? {
            return Ok(Some(format!("an event filter prevents dropping table {name}")));
        }
    }

    if other_objects.is_empty() {
        return Ok(None);
    }

    let tables = migrated.iter().map(TableName::quoted).collect::<Vec<_>>().join(", ");
    let rest = if migrated.is_empty() {
        "To keep the database, skip the statement with `binlog skip`.".to_owned()
    } else {
        format!(
            "To drop only the migrated tables, use binlog replace to replace the statement with [DROP \
             TABLE {tables}]."
        )
    };
    let reason = format!(
        "dropping database {target} on the target would also drop objects that this task has not migrated \
         from {source}: {}",
        abbreviate_sql(&other_objects.join(", "))
    );
    Err(ddl_rejection(&reason)
        .workaround(format!(
            "{rest} To drop everything, use binlog replace to replace the statement with itself."
        ))
        .into())
}

/// Returns whether an event filter would skip the DROP TABLE of a source table.
fn is_kept_by_filter(table: &TableName, rules: &Rules) -> Result<bool, Failure> {
    if rules.events.is_empty() {
        return Ok(false);
    }

    let mut is_kept = false;
    for drop in parse(&format!("DROP TABLE {}", table.quoted()), SqlMode::default(), "").unwrap_or_default() {
        is_kept |= is_skipped_by_filter(&drop, None, rules, None)?;
    }
    Ok(is_kept)
}

/// Returns whether the target database may receive tables of several databases, or the source database is
/// routed to several targets.
fn is_shared_database(
    catalog: &SchemaTracker,
    source: &TableName,
    target: &TableName,
) -> Result<bool, Failure> {
    Ok(catalog.rules.target_databases(source)?.len() > 1
        || catalog.rules.routes_to(target)
        || catalog.others_write_to(target))
}

/// The objects of a target database.
struct DatabaseObjects {
    /// The source names of the tables that were migrated from one source database.
    migrated: Vec<TableName>,
    /// Descriptions of all other objects.
    other_objects: Vec<String>,
}

/// Splits the objects of a target database into those that come from the `source` database, and the others.
fn classify_database_objects(
    catalog: &SchemaTracker,
    source: &TableName,
    target: &TableName,
    existing: &DatabaseContents,
) -> Result<DatabaseObjects, Failure> {
    let mut known = HashMap::new();
    for name in catalog.tables_of(&source.schema) {
        if let Some(to) = catalog.rules.target_of(name)?.filter(|to| to.schema == target.schema) {
            known.insert(existing.comparable_name(&to.table), name);
        }
    }

    let mut migrated = Vec::new();
    let mut other_objects = Vec::new();
    for table in &existing.tables {
        match known.get(&existing.comparable_name(table)) {
            Some(name) => migrated.push(TableName::clone(name)),
            None => other_objects.push(format!("table {}", dm_schema::quote_identifier(table))),
        }
    }
    other_objects.extend(existing.other_objects.iter().cloned());
    Ok(DatabaseObjects { migrated, other_objects })
}

/// Adds IF NOT EXISTS to a CREATE DATABASE statement, because another source may have created the database.
/// Returns other statements unchanged.
pub(crate) fn create_database_if_not_exists(sql: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(sql);
    let mut words = text.splitn(3, ' ');
    let (Some(create), Some(database), Some(rest)) = (words.next(), words.next(), words.next()) else {
        return sql.to_vec();
    };

    let creates = create.eq_ignore_ascii_case("CREATE")
        && ["DATABASE", "SCHEMA"].iter().any(|word| database.eq_ignore_ascii_case(word));
    if !creates || rest.trim_start().to_ascii_uppercase().starts_with("IF ") {
        return sql.to_vec();
    }
    format!("{create} {database} IF NOT EXISTS {rest}").into_bytes()
}

/// Returns whether an existing database has the character set and collation that a CREATE DATABASE statement
/// specifies.
fn database_options_match(sql: &str, existing: &DatabaseContents) -> bool {
    let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return false };
    let mut c = Cursor::new(&tokens);
    let mut same = true;
    while !c.at_end() {
        let collation = c.eat_word("COLLATE");
        let charset = !collation && (c.eat_words(&["CHARACTER", "SET"]) || c.eat_word("CHARSET"));
        if !collation && !charset {
            c.take();
            continue;
        }

        c.eat_punct('=');
        let Some(token) = c.take() else { break };
        let Some(name) = token.string_value().or_else(|| token.identifier()) else { continue };
        same &= if collation {
            let name = charset::normalise_collation(&name);
            let existing = charset::normalise_collation(&existing.collation);
            // MariaDB's short collation names apply to any character set, so only the end of the name must match.
            existing == name || (name.starts_with("uca") && existing.ends_with(&name))
        } else {
            charset::normalise_charset(&name) == charset::normalise_charset(&existing.charset)
        };
    }
    same
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_explicit_database_options_are_compared() {
        let existing = DatabaseContents {
            charset: "utf8".to_owned(),
            collation: "utf8_bin".to_owned(),
            ..DatabaseContents::default()
        };
        for (sql, same) in [
            ("CREATE DATABASE `d`", true),
            ("CREATE DATABASE `d` CHARSET utf8mb3", true),
            ("CREATE DATABASE `d` /*!40100 DEFAULT CHARACTER SET utf8 COLLATE 'utf8mb3_bin' */", true),
            ("CREATE DATABASE `d` CHARACTER SET = latin1", false),
            ("CREATE DATABASE `d` COLLATE utf8_general_ci", false),
        ] {
            assert_eq!(database_options_match(sql, &existing), same, "{sql}");
        }
    }
}
