//! The statement after which a target table accepts the source's rows.
use std::sync::Arc;

use dm_proto::{UnitKind, error::shell_word};
use dm_schema::{
    ALLOW_ZERO_DATES_SQL, Column, LosslessChange, SqlMode, TableModel, TableName, ValueRules, WriteError,
    add_for_one_shard,
    charset::default_collation,
    incompatible_columns,
    lex::{Cursor, TokenKind, tokenize},
    lossless_change, narrower_columns, quote_identifier,
};
use dm_worker_core::{
    checkpoint::StoredTable,
    context::SubtaskContext,
    rules::Rules,
    target_server::{self, TargetCatalog},
    translation::{definition_dialect, preview_target_definition},
    verification,
};
use dm_worker_db::{
    catalog,
    connection::none_if_missing,
    failure::{Failure, TableDefect},
    source::{self, SourceCatalog},
};

use super::{ADVICE_ERROR, ADVICE_TIMEOUT, routed_tables};

/// The table whose rows have failed.
struct FailedTable<'a> {
    context: &'a SubtaskContext,
    rules: Rules,
    source: TableModel,
    /// The result of the task's `transform` for `source`, which has the columns that the target needs.
    ruled: TableModel,
    /// The definition of `source` as SQL.
    create: String,
    target: TableName,
    /// The definition that the source has now, which may be newer than `source`.
    current: Option<TableModel>,
}

/// Returns the advice for the target table with the quoted name `target`, or `None` if its definition does not show the
/// defect. `tracked` is the source's definition at the failed position.
pub(super) async fn advise(
    context: &SubtaskContext,
    target: &str,
    defect: &TableDefect,
    tracked: Option<&TableModel>,
) -> Result<Option<String>, Failure> {
    let Some(table) = FailedTable::read(context, target, tracked).await? else { return Ok(None) };
    let existing = TargetCatalog::new(context).read_model(&table.target).await?;

    let special = match (&existing, defect) {
        (Some(existing), TableDefect::Missing) => table.misspelling_advice(existing),
        (Some(existing), TableDefect::Narrow(column)) if table.is_merged()? => {
            table.merged_type_advice(existing, column.as_deref())?
        }
        _ => None,
    };
    if special.is_some() {
        return Ok(special);
    }

    let lacks_values = *defect == TableDefect::Missing && context.status.unit() == Some(UnitKind::Sync);
    if lacks_values {
        // Without this risk, an earlier diff would vouch for a table that is created empty.
        verification::add_risk(
            &context.status,
            &table.target,
            "the table or a column was missing on the target",
        );
    }

    let sql = match &existing {
        Some(existing) => table.alter_statement(existing, defect)?,
        None => table.create_statements().await?,
    };
    let Some(sql) = sql else { return Ok(None) };

    let sql = format!("{ALLOW_ZERO_DATES_SQL}; {sql}");
    Ok(Some(if lacks_values || existing.is_none() {
        format!(
            "Run \"{sql}\" on the target, then run `resume-task`. Afterwards, `dmctl diff --repair` copies the \
             missing values."
        )
    } else {
        format!("Run \"{sql}\" on the target, then run `resume-task`.")
    }))
}

impl<'a> FailedTable<'a> {
    /// Finds the source's definition. Returns `None` if it is unknown.
    async fn read(
        context: &'a SubtaskContext,
        target: &str,
        tracked: Option<&TableModel>,
    ) -> Result<Option<Self>, Failure> {
        let rules = Rules::for_attempt(context)?;
        let mut catalog = SourceCatalog::new(Arc::clone(&context.source));
        let names = match tracked {
            Some(model) => rules.target_of(&model.name)?.map(|target| (model.name.clone(), target)),
            None => {
                routed_tables(&mut catalog, &rules).await?.into_iter().find(|(_, to)| to.quoted() == target)
            }
        };
        let Some((name, target)) = names else { return Ok(None) };

        let current = match catalog.read_definition(&name).await? {
            Some(found) => {
                Some((StoredTable::from_create(&name, found.create.clone()).model()?, found.create))
            }
            None => None,
        };

        // The server's text is preferred, because a model lacks comments, CHECK constraints and partitions.
        let printed = current
            .clone()
            .filter(|(model, _)| tracked.is_none_or(|tracked| tracked.has_same_column_layout(model)));
        let definition = printed.or_else(|| tracked.map(|model| (model.clone(), model.to_create())));
        let current = current.map(|(model, _)| model);
        let Some((source, create)) = definition else { return Ok(None) };
        let ruled = rules.transform.rule_for(&name).apply(&source);
        Ok(Some(Self { context, rules, source, ruled, create, target, current }))
    }

    /// Returns whether the target table may have the rows of other shards.
    fn is_merged(&self) -> Result<bool, Failure> {
        for other in self.context.other_subtasks.iter() {
            if Rules::new(other)?.may_write_to(&self.target) {
                return Ok(true);
            }
        }
        Ok(self.context.subtask.shard_mode.is_some() && self.rules.routes_to(&self.target))
    }

    /// Returns the advice for a tracked column that both servers have under another name. Adding the column would split
    /// its values over the two names.
    fn misspelling_advice(&self, existing: &TableModel) -> Option<String> {
        let current = self.current.as_ref()?;
        let is_misspelt = |(tracked, actual): &(&Column, &Column)| {
            self.ruled.column(&tracked.name).is_some()
                && existing.column(&tracked.name).is_none()
                && current.column(&tracked.name).is_none()
                && existing.column(&actual.name).is_some()
                && self.source.column(&actual.name).is_none()
        };
        let (tracked, actual) = self.source.columns.iter().zip(&current.columns).find(is_misspelt)?;

        let [tracked, actual] = [tracked, actual].map(|column| quote_identifier(&column.name));
        let name = &self.source.name;
        let [task, source, schema, table] =
            [self.context.task.as_str(), &self.context.source_id, name.schema.as_str(), &name.table]
                .map(shell_word);
        let update = format!("dmctl binlog-schema update {task} {schema} {table}");
        Some(format!(
            "The tracked definition has column {tracked} where the source and the target have {actual}. Run `{update} \
             --from-source -s {source}`, then `resume-task`. If the source has altered the table since this position, \
             save the earlier CREATE TABLE statement in a file, and run `{update} FILE -s {source}` instead."
        ))
    }

    /// Returns the advice for a column of a merged table that does not hold the shard's values. Returns `None` if the
    /// shard's own type holds the values of the other shards too.
    fn merged_type_advice(
        &self,
        existing: &TableModel,
        column: Option<&str>,
    ) -> Result<Option<String>, Failure> {
        let create = self.translate(&self.create, (&self.source.name, &self.target))?;
        let wanted = StoredTable::from_create(&self.target, create).model()?;
        let names = match column {
            Some(name) => vec![name.to_owned()],
            None => narrow_columns(&self.ruled, existing, &self.rules.value_rules(&self.source.name)?),
        };
        let change =
            names.iter().find_map(|name| lossless_change(existing.column(name)?, wanted.column(name)?));

        let alter = format!("{ALLOW_ZERO_DATES_SQL}; ALTER TABLE {}", self.target);
        Ok(change.map(|change| match change {
            LosslessChange::Widen(clause) => format!(
                "Run \"{alter} {clause};\" on the target, so that the column holds the values of all shards, then run \
                 `resume-task`."
            ),
            LosslessChange::SetAside(clauses) => format!(
                "No type holds both this shard's values and those on the target. Once all shards have the new type, \
                 run \"{alter} {clauses};\" on the target, which keeps the old values, then run `resume-task` and \
                 `dmctl diff --repair`."
            ),
        }))
    }

    /// Converts a definition of the source into one line of the target's dialect.
    fn translate(&self, create: &str, names: (&TableName, &TableName)) -> Result<String, Failure> {
        let dialect = definition_dialect(self.context.identity.flavor, &self.context.profile);
        let sql = preview_target_definition(create, names, &self.rules, &dialect, |_| {})?;
        // The server prints a line break within a string as an escape sequence, so joining the lines changes no value.
        Ok(sql.lines().map(str::trim).collect::<Vec<_>>().join(" "))
    }

    /// Returns the statements that create the table and, if necessary, its database. Returns `None` if a route adds
    /// columns, because the user then has to choose the keys.
    async fn create_statements(&self) -> Result<Option<String>, Failure> {
        if !self.rules.extracted_columns(&self.source.name)?.is_empty() {
            return Ok(None);
        }

        let mut sql = self.translate(&self.create, (&self.source.name, &self.target))? + ";";
        if !self.source.foreign_keys.is_empty() {
            // The parent table may be missing too, so the table is created without foreign key checks.
            sql = format!("SET foreign_key_checks = 0; {sql} SET foreign_key_checks = 1;");
        }
        Ok(Some(match self.create_database_statement().await? {
            Some(database) => format!("{database}; {sql}"),
            None => sql,
        }))
    }

    async fn create_database_statement(&self) -> Result<Option<String>, Failure> {
        let from = TableName::schema_only(&self.source.name.schema);
        let to = TableName::schema_only(&self.target.schema);
        if database_definition(target_server::connect(&self.context.subtask).await?, &to).await?.is_some() {
            return Ok(None);
        }

        match database_definition(source::connect(&self.context.source).await?, &from).await? {
            Some(create) => self.translate(&create, (&from, &to)).map(Some),
            None => Ok(Some(format!("CREATE DATABASE {to}"))),
        }
    }

    fn alter_statement(
        &self,
        existing: &TableModel,
        defect: &TableDefect,
    ) -> Result<Option<String>, Failure> {
        let names = (&self.source.name, &self.target);
        let mut create = self.translate(&self.create, names)?;
        let wanted = StoredTable::from_create(&self.target, create.clone()).model()?;
        if text_defaults(&wanted) != text_defaults(existing) {
            // The server's text omits a character set that a column inherits from its table. The target table has other
            // defaults, so the column definitions come from the model instead.
            create = self.translate(&self.source.to_create(), names)?;
        }

        let clauses = match defect {
            TableDefect::Missing if self.is_merged()? => {
                let missing = wanted.columns.iter().filter(|column| existing.column(&column.name).is_none());
                missing.map(add_for_one_shard).collect()
            }
            TableDefect::Missing => add_clauses(&self.ruled, existing, &create),
            TableDefect::Narrow(Some(column)) => modify_clauses(std::slice::from_ref(column), &create),
            TableDefect::Narrow(None) => modify_clauses(
                &narrow_columns(&self.ruled, existing, &self.rules.value_rules(&self.source.name)?),
                &create,
            ),
            TableDefect::RequiredColumn => nullable_clauses(&self.ruled, existing),
        };
        if clauses.is_empty() {
            return Ok(None);
        }
        Ok(Some(format!("ALTER TABLE {} {};", self.target, clauses.join(", "))))
    }
}

fn text_defaults(table: &TableModel) -> [Option<&str>; 2] {
    let charset = table.charset.as_deref();
    [charset, table.collation.as_deref().or_else(|| default_collation(charset?))]
}

async fn database_definition(
    mut conn: mysql_async::Conn,
    database: &TableName,
) -> Result<Option<String>, Failure> {
    let query =
        async { none_if_missing(catalog::show_create(&mut conn, "DATABASE", &database.quoted()).await) };
    Ok(ADVICE_TIMEOUT.query(ADVICE_ERROR, query).await?.flatten())
}

/// Returns the clauses that add the missing columns at their positions. `create` defines the columns.
fn add_clauses(source: &TableModel, existing: &TableModel, create: &str) -> Vec<String> {
    let missing =
        source.columns.iter().enumerate().filter(|(_, column)| existing.column(&column.name).is_none());
    let clause = |(index, column): (usize, &Column)| {
        let position = match source.columns[..index].last() {
            Some(previous) => format!("AFTER {}", quote_identifier(&previous.name)),
            None => "FIRST".to_owned(),
        };
        let mut text = format!("ADD COLUMN {} {position}", column_definition(create, &column.name)?);
        if column.auto_increment {
            // The server rejects an AUTO_INCREMENT column without an index.
            text += &format!(", ADD KEY ({})", quote_identifier(&column.name));
        }
        Some(text)
    };
    missing.filter_map(clause).collect()
}

fn modify_clauses(columns: &[String], create: &str) -> Vec<String> {
    columns
        .iter()
        .filter_map(|name| Some(format!("MODIFY COLUMN {}", column_definition(create, name)?)))
        .collect()
}

/// Returns the columns that cannot hold every value of the source.
fn narrow_columns(source: &TableModel, existing: &TableModel, values: &ValueRules) -> Vec<String> {
    let incompatible =
        incompatible_columns(source, existing, values).into_iter().filter_map(|error| match error {
            WriteError::DoesNotFit(misfit) => Some(*misfit),
            _ => None,
        });
    incompatible.chain(narrower_columns(source, existing, values)).map(|misfit| misfit.column).collect()
}

/// Returns the clauses that allow NULL in the columns for which neither the source nor the target has a value.
fn nullable_clauses(source: &TableModel, existing: &TableModel) -> Vec<String> {
    let in_key = |c: &Column| {
        existing.primary_key().is_some_and(|key| {
            key.parts.iter().filter_map(|part| part.column.as_deref()).any(|name| c.is_named(name))
        })
    };
    let has_value = |c: &Column| c.nullable || c.default.is_some() || c.auto_increment || c.is_generated();

    let mut relaxed = existing.clone();
    relaxed.columns.retain(|c| source.column(&c.name).is_none() && !has_value(c) && !in_key(c));
    for column in &mut relaxed.columns {
        column.nullable = true;
    }
    let names: Vec<String> = relaxed.columns.iter().map(|column| column.name.clone()).collect();
    modify_clauses(&names, &relaxed.to_create())
}

/// Returns the definition of a column in a CREATE TABLE statement with quoted names.
fn column_definition(create: &str, name: &str) -> Option<String> {
    let tokens = tokenize(create, SqlMode::default()).ok()?;
    let mut cursor = Cursor::new(&tokens);
    cursor.seek(tokens.iter().position(|token| token.is_punct('('))?);
    while cursor.eat_punct('(') || cursor.eat_punct(',') {
        let first = cursor.peek()?;
        cursor.skip_item();
        if first.kind == TokenKind::QuotedIdent && first.identifier()? == name {
            return Some(create[first.start..cursor.offset()].trim_end().to_owned());
        }
    }
    None
}
