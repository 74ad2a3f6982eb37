//! Clauses that the target lacks or ignores, and that can be resolved from its tables: MariaDB's `IF [NOT] EXISTS` and
//! `CREATE OR REPLACE INDEX`, and `DROP CONSTRAINT`.
use std::collections::BTreeMap;

use dm_binlog::Flavor;
use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableName,
    alter_table::{AlterTable, Dropped, Operation},
    ddl::{
        DdlKind, DdlStatement, Rewritten, TableObjects, drop_checks_as_constraints, parse, without_if_exists,
    },
    lex::{Cursor, tokenize, tokenize_or_empty},
};
use dm_target::{DdlStep, Feature};
use dm_worker_db::failure::{Failure, UNPARSEABLE_TARGET_TABLE_WORKAROUND};

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{Plan, PlanNote, step_table},
    tokens::is_any_keyword,
};

/// Resolves `IF [NOT] EXISTS`, `CREATE OR REPLACE INDEX` and `DROP CONSTRAINT` against the target's tables,
/// and removes the steps that have no effect. Also removes MariaDB-only syntax. For a MariaDB target, only
/// rewrites DROP CHECK.
pub(crate) fn resolve_conditional_clauses(facts: &Facts<'_>, plan: &mut Plan) -> Result<(), RuleError> {
    let text = |step: &DdlStep| String::from_utf8_lossy(&step.sql).into_owned();
    if facts.target.mariadb {
        for step in &mut plan.steps {
            if let Rewritten::Text(sql) = drop_checks_as_constraints(&text(step)) {
                step.sql = sql.into_bytes();
            }
        }
        return Ok(());
    }

    if facts.source.flavor == Flavor::MariaDb {
        for step in &mut plan.steps {
            step.sql = to_mysql_syntax(&text(step)).into_bytes();
        }
    }

    if !plan.steps.iter().any(|step| has_conditional_clause(&text(step))) {
        return Ok(());
    }

    // The tables as the earlier steps leave them; `None` if a table does not exist.
    let mut tables: BTreeMap<TableName, Option<TableObjects>> = BTreeMap::new();
    for mut step in std::mem::take(&mut plan.steps) {
        let sql = text(&step);
        let part = parse(&sql, SqlMode::default(), "").ok().and_then(|mut parts| parts.pop());
        let (Some(name), Some(part)) = (step_table(&step), part) else {
            plan.steps.push(step);
            continue;
        };

        let mut table = match tables.remove(&name) {
            Some(table) => table,
            None => target_table_objects(facts, &name)?,
        };
        let Some(resolved) = resolve_statement(facts, &part, sql.clone(), table.as_ref()) else {
            plan.notes.push(PlanNote::info(
                &sql,
                "the statement has no effect on the target's table and is skipped",
            ));
            tables.insert(name, table);
            continue;
        };

        if let Some(table) = &mut table {
            // `apply_alter` fails for any other kind of statement, which leaves the model as it is.
            table.model.apply_alter(&resolved, SqlMode::default()).unwrap_or_default();
        }
        tables.insert(name.clone(), None);
        tables.insert(part.new_name.map_or(name, |new| new.name), table);
        step.sql = resolved.into_bytes();
        plan.steps.push(step);
    }
    Ok(())
}

/// Returns the columns, indexes, constraints and partitions of a target table, or `None` if it does not
/// exist.
fn target_table_objects(facts: &Facts<'_>, name: &TableName) -> Result<Option<TableObjects>, RuleError> {
    let Some(create) = facts.target_create_table(name, None)? else { return Ok(None) };
    let unreadable = || {
        let message = format!("cannot parse the definition of table {name} on the target");
        Failure::new(Code::DdlUnparseable, message)
            .workaround(UNPARSEABLE_TARGET_TABLE_WORKAROUND)
            .without_skip()
            .into()
    };
    TableObjects::from_definition(create).map(Some).ok_or_else(unreadable)
}

/// Returns whether a statement has a clause that can be resolved only with the table's definition.
fn has_conditional_clause(sql: &str) -> bool {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let mut c = Cursor::new(&tokens);
    if c.eat_any_word(&["CREATE", "DROP"]) && c.is_any_word(&["TABLE", "DATABASE", "SCHEMA"]) {
        return false;
    }

    let drops_constraint = AlterTable::from_tokens(&tokens).is_ok_and(|alter| {
        alter.has(Operation::Drop(Dropped::Constraint)) || alter.has(Operation::Drop(Dropped::Check))
    });
    drops_constraint || c.is_words(&["OR", "REPLACE"]) || tokens.iter().any(|token| token.is_word("EXISTS"))
}

/// Returns the statement with its conditions resolved against `table`, or `None` if it has no effect.
fn resolve_statement(
    facts: &Facts<'_>,
    part: &DdlStatement,
    mut sql: String,
    table: Option<&TableObjects>,
) -> Option<String> {
    let after = |rewritten: Rewritten, sql: String| match rewritten {
        Rewritten::Unchanged => Some(sql),
        Rewritten::Text(text) => Some(text),
        Rewritten::Empty => None,
    };

    match (part.kind, table) {
        (DdlKind::AlterTable | DdlKind::RenameTable, None) if part.if_exists => None,
        (DdlKind::AlterTable | DdlKind::RenameTable, Some(table)) => {
            if part.if_exists {
                sql = without_if_exists(&sql).unwrap_or(sql);
            }
            let sql = after(table.resolve_conditions(&sql), sql)?;
            let keeps_checks = !facts.target_is_mysql_57() && !facts.target.lacks.contains(&Feature::Checks);
            after(table.name_dropped_constraints(&sql, keeps_checks), sql)
        }
        (DdlKind::CreateIndex | DdlKind::DropIndex, Some(table)) => {
            let plain = without_if_exists(&sql).unwrap_or(sql);
            let Some((name, replacement)) = parse_index_statement(&plain, table) else { return Some(plain) };
            let is_void = if table.has_index(&name) { part.if_not_exists } else { part.if_exists };
            if is_void { None } else { Some(replacement.unwrap_or(plain)) }
        }
        _ => Some(sql),
    }
}

/// Reads CREATE INDEX or DROP INDEX. Returns the index name and, for `CREATE OR REPLACE`, the equivalent ALTER TABLE.
fn parse_index_statement(sql: &str, table: &TableObjects) -> Option<(String, Option<String>)> {
    let tokens = tokenize(sql, SqlMode::default()).ok()?;
    let index = tokens.iter().position(|token| token.is_word("INDEX"))?;
    let name_token = tokens.get(index + 1)?;
    let name = name_token.identifier()?.into_owned();

    let mut c = Cursor::new(&tokens);
    if !c.eat_words(&["CREATE", "OR", "REPLACE"]) {
        return Some((name, None));
    }

    let on = tokens.iter().position(|token| token.is_word("ON"))?;
    let columns = tokens.iter().position(|token| token.is_punct('('))?;
    // ALTER TABLE would need commas before ALGORITHM and LOCK. They are omitted instead, so the target chooses its own.
    let end = tokens
        .iter()
        .skip(columns)
        .position(|t| is_any_keyword(t, &["ALGORITHM", "LOCK"]))
        .map(|n| columns + n);

    let drop =
        if table.has_index(&name) { format!("DROP INDEX {}, ", name_token.text) } else { String::new() };
    let head = c.text(c.index(), on);
    let parts = c.text(columns, end.unwrap_or(tokens.len()));
    Some((name, Some(format!("ALTER TABLE {} {drop}ADD {head} {parts}", c.text(on + 1, columns)))))
}

/// Removes MariaDB's locking clauses and IGNORE; the target then rejects the rows that the source has deleted, if any.
/// Also rewrites `FOREIGN KEY name` as `CONSTRAINT name FOREIGN KEY name`. MySQL would take the name only for the
/// index, so that a later DROP FOREIGN KEY would not find the key.
fn to_mysql_syntax(sql: &str) -> String {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let header = AlterTable::from_tokens(&tokens).ok().map(|alter| alter.header);
    let is_modifier =
        |at| header.as_ref().is_some_and(|header| header.online == Some(at) || header.ignore == Some(at));

    // The text is edited from its end, so that the earlier offsets stay valid.
    let mut out = sql.to_owned();
    for (at, token) in tokens.iter().enumerate().rev() {
        let mut c = Cursor::at(&tokens, at);
        let follows_table = at >= 2 && tokens[at - 2].is_punct('.');
        let waits =
            follows_table && (c.eat_word("NOWAIT") || (c.eat_word("WAIT") && c.eat_number().is_some()));

        if waits {
            out.replace_range(token.start..c.end_of_last(), "");
        } else if is_modifier(at) {
            out.replace_range(token.start..token.end, "");
        } else if c.eat_words(&["FOREIGN", "KEY"]) {
            c.eat_words(&["IF", "NOT", "EXISTS"]);
            let starts_item =
                tokens[..at].last().is_some_and(|t| t.is_word("ADD") || t.identifier().is_none());
            if let Some(name) = c.peek().filter(|name| starts_item && name.identifier().is_some()) {
                out.insert_str(token.start, &format!("CONSTRAINT {} ", name.text));
            }
        }
    }
    out
}
