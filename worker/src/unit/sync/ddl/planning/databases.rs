//! Statements on whole databases. They go where the tables of the database go, and at the target they touch only what the task has
//! brought there: others may have tables beside them.
use std::collections::HashMap;

use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_schema::{
    Dialect, SqlMode, TableName, charset,
    ddl::{DdlKind, DdlStatement, parse},
    lex::{Cursor, tokenize},
};
use dm_target::{DdlClass, DdlObject, DdlStep, TxnId};

use super::event_filter::skipped;
use crate::{
    failure::Failure,
    target::Contents,
    transaction::assembler::{Statement, short},
    unit::{
        load::translate,
        sync::{
            ddl::{
                facts::{Facts, Stop},
                plan::{Note, Plan, refused, refused_as, second_step, step},
                planning::other_writers::{keeps_rows, other_writer_to, would_remove},
            },
            tables::catalog::Catalog,
        },
    },
};

/// The statement for each database of the target that it is about.
pub fn for_each_target(
    part: &DdlStatement,
    database: &TableName,
    catalog: &Catalog,
    txn: &TxnId,
    dialect: &Dialect,
    session: &[String],
) -> Result<Vec<DdlStep>, Failure> {
    let targets = catalog.rules.databases(database)?;
    let steps = targets.into_iter().enumerate().map(|(ordinal, target)| {
        let sql = translate(dialect, &part.rewrite(|_| target.clone()));
        let object = DdlObject { schema: target.schema, table: None };
        step(txn, ordinal, part, sql, vec![object], session.to_vec())
    });
    Ok(steps.collect())
}

/// Removes the `READ ONLY` option from an ALTER DATABASE. It controls access to one server, as a grant does, and would
/// block every write to that database of the target.
pub fn remove_read_only(statement: &mut Statement) -> Option<Note> {
    let part = statement.statements.iter_mut().find(|part| part.kind == DdlKind::AlterDatabase)?;
    let sql = part.canonical().to_owned();
    let tokens = tokenize(&sql, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    let (mut options, mut other_tokens) = (Vec::new(), 0);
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
    // ALTER, DATABASE and the name.
    if other_tokens == 3 {
        part.skip("READ ONLY option");
    } else {
        options.into_iter().rev().for_each(|option| part.cut(option));
    }
    Some(Note::warning(&sql, "the READ ONLY option of a database is not replicated"))
}

/// One statement on a database, and one database of the target that it is about.
struct OfDatabase<'a> {
    part: &'a DdlStatement,
    source: &'a TableName,
    target: TableName,
    statement: &'a Statement,
    end: &'a BinlogPosition,
}

/// Leaves of a statement on a database what may be executed.
pub fn limit(
    facts: &Facts<'_>,
    plan: &mut Plan,
    statement: &Statement,
    end: &BinlogPosition,
) -> Result<(), Stop> {
    let [part] = statement.statements.as_slice() else { return Ok(()) };
    let Some(source) = part.subject().filter(|s| s.is_schema() && part.kind.is_ddl()) else {
        return Ok(());
    };
    for mut step in std::mem::take(&mut plan.steps) {
        let Some(object) = step.objects.first() else { continue };
        let target = TableName::schema_only(&object.schema);
        let asked = OfDatabase { part, source, target, statement, end };
        let sql = String::from_utf8_lossy(&step.sql).into_owned();
        // TiDB has no routines and events.
        let uncertain = facts
            .target_database(&asked.target.schema)?
            .filter(|db| db.hides_objects && !facts.target_is_tidb());
        let creates = part.kind == DdlKind::CreateDatabase && !part.replaces();
        if creates
            && (!part.if_not_exists || statement.effective)
            && uncertain.is_some_and(|there| there.is_empty() && !makes(&sql, there))
            && !is_shared(facts.catalog, source, &asked.target)?
        {
            // An earlier DROP DATABASE has left it.
            plan.steps.extend(as_alter(&step, &sql));
            continue;
        }
        match keeps_out(facts, &asked, &sql, &mut plan.notes)? {
            Some(why) => {
                let text = format!("a statement on a database is not executed at the target: {why}");
                plan.notes.push(Note::warning(&sql, text));
            }
            None => {
                if is_shared(facts.catalog, source, &asked.target)? {
                    // Another source may be making it now.
                    step.sql = if_absent(&step.sql);
                }
                if part.kind == DdlKind::DropDatabase && facts.catalog.others_write_to(&asked.target) {
                    plan.pending.removes.push((asked.target.schema.clone(), String::new()));
                }
                match uncertain.filter(|_| part.kind == DdlKind::DropDatabase || part.replaces()) {
                    Some(there) => drop_tables_only(plan, step, &sql, there),
                    None => plan.steps.push(step),
                }
            }
        }
    }
    Ok(())
}

/// Replaces a statement that drops a database by one that drops its tables, which all belong to the task. The server
/// would also drop the routines and events that the account cannot see.
fn drop_tables_only(plan: &mut Plan, step: DdlStep, sql: &str, there: &Contents) {
    let schema = step.objects.first().map(|object| object.schema.as_str()).unwrap_or_default();
    let text = "the tables are dropped, but the database is kept on the target: without the privileges EXECUTE and \
                EVENT the account cannot see whether the database holds routines or events";
    plan.notes.push(Note::warning(sql, text));
    let tables: Vec<String> =
        there.tables.iter().map(|table| TableName::new(schema, table).quoted()).collect();
    let alter = as_alter(&step, sql);
    if !tables.is_empty() {
        let drop = format!("DROP TABLE IF EXISTS {}", tables.join(", "));
        plan.steps.push(DdlStep { sql: drop.into_bytes(), class: DdlClass::Repeatable, ..step });
    }
    plan.steps.extend(alter);
}

/// Returns the step that gives an existing database the options of a CREATE DATABASE; `None` for other statements.
fn as_alter(step: &DdlStep, sql: &str) -> Option<DdlStep> {
    let tokens = tokenize(sql, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    let creates = c.eat_word("CREATE");
    c.eat_words(&["OR", "REPLACE"]);
    c.take();
    c.eat_words(&["IF", "NOT", "EXISTS"]);
    let has_options = creates && c.peek_at(1).is_some();
    has_options
        .then(|| second_step(step, format!("ALTER DATABASE {}", &sql[c.offset()..]), DdlClass::Repeatable))
}

/// Why there is nothing to do at this database of the target; `None`: the statement is to be executed. An error where only a person can
/// decide.
fn keeps_out(
    facts: &Facts<'_>,
    asked: &OfDatabase<'_>,
    sql: &str,
    notes: &mut Vec<Note>,
) -> Result<Option<String>, Stop> {
    let contents = facts.target_database(&asked.target.schema)?;
    let replaces = asked.part.replaces();
    match (asked.part.kind, contents) {
        (DdlKind::CreateDatabase, None) => Ok(None),
        (DdlKind::CreateDatabase, Some(there)) if !replaces => Ok(is_there(facts, asked, sql, there)?),
        (_, None) => Ok(Some("the target has no such database".to_owned())),
        (DdlKind::AlterDatabase, Some(there)) => {
            let (own, _) = brought(facts.catalog, asked.source, &asked.target, there)?;
            let strange = own.is_empty() && !there.is_empty();
            Ok(strange.then(|| "the task has brought nothing of what is there".to_owned()))
        }
        (_, Some(there)) => may_go(facts, asked, there, notes),
    }
}

/// The target has the database that a statement makes.
fn is_there(
    facts: &Facts<'_>,
    asked: &OfDatabase<'_>,
    sql: &str,
    there: &Contents,
) -> Result<Option<String>, Failure> {
    let target = &asked.target;
    // Families have other defaults: there only what the statement itself names counts.
    let text = if facts.dialect.is_same() { sql } else { asked.statement.sql.as_str() };
    // Where several databases become one the first of them has made it.
    let shared = is_shared(facts.catalog, asked.source, target)?;
    if asked.part.if_not_exists || shared || makes(text, there) {
        return Ok(Some("the target has the database already".to_owned()));
    }
    let why = format!(
        "the target has a database {target} with another character set or collation: the statement makes [{sql}], and the target has [{}]",
        there.create
    );
    Err(refused_as(Code::DatabaseExecute, asked.statement, asked.end, &why)
    .workaround(format!(
        "Please give {target} at the target the character set and collation of the source's (ALTER DATABASE) and execute `resume-task`, or \
         skip the statement to leave {target} as it is."
    )))
}

/// Whether a database may be dropped at the target: only if that takes nothing else than what the task has brought from this
/// database of the source.
fn may_go(
    facts: &Facts<'_>,
    asked: &OfDatabase<'_>,
    there: &Contents,
    notes: &mut Vec<Note>,
) -> Result<Option<String>, Stop> {
    let OfDatabase { part, source, target, statement, end } = asked;
    if let Some(other) = other_writer_to(facts, source, target)? {
        if keeps_rows(facts.catalog, part, &other, notes) {
            return Ok(Some("other shards have their rows there".to_owned()));
        }
        return Err(would_remove(&other, statement, end).into());
    }
    let (own, beyond) = brought(facts.catalog, source, target, there)?;
    for name in own.iter().filter(|_| !facts.catalog.rules.events.is_empty()) {
        let drop = parse(&format!("DROP TABLE {}", name.quoted()), SqlMode::default(), "");
        let kept = drop.unwrap_or_default().iter().try_fold(false, |kept, drop| {
            skipped(drop, None, &facts.catalog.rules, None).map(|skips| kept || skips)
        })?;
        if kept {
            return Ok(Some(format!("a filter keeps {name} there")));
        }
    }
    if beyond.is_empty() {
        return Ok(None);
    }
    let tables = own.iter().map(TableName::quoted).collect::<Vec<_>>().join(", ");
    let rest = match own.is_empty() {
        true => "To keep it, skip the statement.".to_owned(),
        false => format!(
            "To remove only what the task has brought, replace the statement with [DROP TABLE {tables}]."
        ),
    };
    let why = format!(
        "with {target} the target would also lose what this task has not brought there from {source}: {}",
        short(&beyond.join(", "))
    );
    Err(refused(statement, end, &why)
        .workaround(format!("{rest} If all of it may go, replace the statement with itself."))
        .into())
}

/// Tables of several databases may go to this one of the target, or those of the source's to several.
fn is_shared(catalog: &Catalog, source: &TableName, target: &TableName) -> Result<bool, Failure> {
    Ok(catalog.rules.databases(source)?.len() > 1
        || catalog.rules.routes_to(target)
        || catalog.others_write_to(target))
}

/// What of a database of the target comes from the tables of this one of the source, by their names at the source; and what
/// else there is, for people.
fn brought(
    catalog: &Catalog,
    source: &TableName,
    target: &TableName,
    there: &Contents,
) -> Result<(Vec<TableName>, Vec<String>), Failure> {
    let mut known = HashMap::new();
    for name in catalog.tables_of(&source.schema) {
        if let Some(to) = catalog.rules.target_of(name)?.filter(|to| to.schema == target.schema) {
            known.insert(there.folded(&to.table), name);
        }
    }
    let (mut own, mut beyond) = (Vec::new(), Vec::new());
    for table in &there.tables {
        match known.get(&there.folded(table)) {
            Some(name) => own.push(TableName::clone(name)),
            None => beyond.push(format!("table {}", dm_schema::quote_identifier(table))),
        }
    }
    beyond.extend(there.others.iter().cloned());
    Ok((own, beyond))
}

/// `CREATE DATABASE`, where another source may have made it.
pub fn if_absent(sql: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(sql);
    let mut words = text.splitn(3, ' ');
    let (Some(create), Some(database), Some(rest)) = (words.next(), words.next(), words.next()) else {
        return sql.to_vec();
    };
    let makes = create.eq_ignore_ascii_case("CREATE")
        && ["DATABASE", "SCHEMA"].iter().any(|word| database.eq_ignore_ascii_case(word));
    if !makes || rest.trim_start().to_ascii_uppercase().starts_with("IF ") {
        return sql.to_vec();
    }
    format!("{create} {database} IF NOT EXISTS {rest}").into_bytes()
}

/// Whether a `CREATE DATABASE` makes what is there, as far as it says.
fn makes(sql: &str, there: &Contents) -> bool {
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
        same &= match collation {
            true => {
                let name = charset::normalise_collation(&name);
                let there = charset::normalise_collation(&there.collation);
                // MariaDB's short names go with any character set.
                there == name || (name.starts_with("uca") && there.ends_with(&name))
            }
            false => charset::normalise_charset(&name) == charset::normalise_charset(&there.charset),
        };
    }
    same
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_is_what_the_statement_makes_as_far_as_it_says() {
        let there =
            Contents { charset: "utf8".to_owned(), collation: "utf8_bin".to_owned(), ..Contents::default() };
        for (sql, same) in [
            ("CREATE DATABASE `d`", true),
            ("CREATE DATABASE `d` CHARSET utf8mb3", true),
            ("CREATE DATABASE `d` /*!40100 DEFAULT CHARACTER SET utf8 COLLATE 'utf8mb3_bin' */", true),
            ("CREATE DATABASE `d` CHARACTER SET = latin1", false),
            ("CREATE DATABASE `d` COLLATE utf8_general_ci", false),
        ] {
            assert_eq!(makes(sql, &there), same, "{sql}");
        }
    }
}
