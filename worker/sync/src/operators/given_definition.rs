//! Checks a definition from the target or from a file for the differences that row events do not reveal: the order of
//! columns, signedness, character sets and members. Other differences are reconciled at the table's next row.
use std::{sync::Arc, time::Duration};

use dm_proto::error::{Code, shell_word};
use dm_schema::{
    Column, SqlMode, TableModel, TableName,
    ddl::{DdlKind, DdlStatement},
    lex::{Token, tokenize},
    quote_identifier,
};
use dm_target::ExecutedSet;
use dm_worker_core::{
    added::objects_changed_by,
    checkpoint::{scan_unapplied_ddl, stored::StoredTable},
    context::SubtaskContext,
    rules::Rules,
    target_server::TargetCatalog,
};
use dm_worker_db::{failure::Failure, source::SourceCatalog};

/// The limit leaves time for the rest of the request.
const BINLOG_SCAN_TIMEOUT: Duration = Duration::from_secs(8);

/// A definition that is to replace the tracked one.
pub struct GivenDefinition<'a> {
    pub context: &'a SubtaskContext,
    pub executed: &'a ExecutedSet,
    pub tracked: Option<&'a StoredTable>,
    pub given: StoredTable,
    pub is_from_target: bool,
}

impl GivenDefinition<'_> {
    /// Returns the definition to store. If it would misread rows, the target's definition is corrected, and a file is
    /// rejected.
    pub async fn check(self) -> Result<StoredTable, Failure> {
        // A tracked definition that cannot be parsed is a reason to run the command.
        let tracked = self.tracked.and_then(|table| match table.replaced {
            Some(_) => table.replaced_model().ok()?,
            None => table.model().ok(),
        });
        let create = self
            .corrected_model(tracked.as_ref())
            .await?
            .map_or(self.given.create.clone(), |model| model.to_create());
        let replaced = Some(tracked.as_ref().map(TableModel::to_create).unwrap_or_default());
        Ok(StoredTable { create, replaced, ..self.given })
    }

    /// Returns `None` if the given definition needs no correction.
    async fn corrected_model(&self, tracked: Option<&TableModel>) -> Result<Option<TableModel>, Failure> {
        let (name, given) = (self.given.name(), self.given.model()?);
        if !tracked.map_or(self.is_from_target, |tracked| self.conflict(&given, tracked).is_some()) {
            return Ok(None);
        }
        let mut source = SourceCatalog::new(Arc::clone(&self.context.source));
        let Some(definition) = source.read_definition(&name).await? else {
            return self.with_source_types(&given, tracked, |_| None);
        };
        let current = StoredTable::from_create(&name, definition.create).model()?;
        let Some(conflict) = self.conflict(&given, &current) else { return Ok(None) };
        let Some(unapplied) = self.unapplied_ddl(&mut source, &name).await? else {
            return match hidden_conflict(&given, &current).filter(|_| self.is_from_target) {
                Some(_) => {
                    Err(self
                        .rejection(&format!("{conflict}, and the search for unapplied DDL timed out"), false))
                }
                None => Ok(None),
            };
        };
        if !unapplied.is_empty() {
            let unchanged = |name: &str| {
                current.column(name).filter(|_| !unapplied.iter().any(|ddl| may_change(ddl, name)))
            };
            return self.with_source_types(&given, tracked, unchanged);
        }
        // The source's current definition is also that of the task's position.
        match self.is_from_target && has_all_columns(&given, &current) {
            true => Ok(Some(current)),
            false => Err(self.rejection(&conflict, true)),
        }
    }

    /// Describes why `given` cannot decode the rows of `actual`. A file may describe columns that were changed without
    /// logging, so only their order is compared.
    fn conflict(&self, given: &TableModel, actual: &TableModel) -> Option<String> {
        let has_other_columns = self.is_from_target && !has_same_columns(given, actual);
        hidden_conflict(given, actual)
            .or_else(|| has_other_columns.then(|| "the source has other columns".to_owned()))
    }

    /// Corrects the target's columns for a table that the source has changed since. `unchanged` returns the source's
    /// column if no such change affects it. Fails if the result contradicts the tracked definition.
    fn with_source_types<'m>(
        &self,
        given: &TableModel,
        tracked: Option<&'m TableModel>,
        unchanged: impl Fn(&str) -> Option<&'m Column>,
    ) -> Result<Option<TableModel>, Failure> {
        if !self.is_from_target {
            return Ok(None);
        }
        let mut model = given.clone();
        for column in &mut model.columns {
            if let Some(actual) = unchanged(&column.name).filter(|actual| column.misreads(actual)) {
                *column = column.with_type_of(actual);
            }
        }
        // A tracked definition that was read from the source may be newer than the task's position.
        let is_from_binlog =
            self.tracked.is_some_and(|t| t.known_gtids.is_empty() && t.known_file.is_empty());
        match tracked.filter(|_| is_from_binlog).and_then(|tracked| hidden_conflict(&model, tracked)) {
            Some(conflict) => Err(self.rejection(&conflict, false)),
            None => Ok((model != *given).then_some(model)),
        }
    }

    /// Returns the table's DDL statements that the task has not applied, or `None` after a timeout.
    async fn unapplied_ddl(
        &self,
        source: &mut SourceCatalog,
        name: &TableName,
    ) -> Result<Option<Vec<DdlStatement>>, Failure> {
        let (context, until, mut found) = (self.context, source.binlog_end().await?.position, Vec::new());
        let scan =
            scan_unapplied_ddl(&context.source, &context.identity, self.executed, &until, |parts, _| {
                let changes = |part: &&DdlStatement| {
                    part.kind != DdlKind::TruncateTable && objects_changed_by(part).contains(&name)
                };
                found.extend(parts.iter().filter(changes).cloned());
            });
        let scanned = tokio::time::timeout(BINLOG_SCAN_TIMEOUT, scan).await;
        Ok(scanned.ok().transpose()?.map(|()| found))
    }

    /// `is_source_unchanged` means that the source has logged no DDL for the table since the task's position.
    fn rejection(&self, reason: &str, is_source_unchanged: bool) -> Failure {
        let name = self.given.name();
        let [task, source, schema, table] =
            [self.context.task.as_str(), &self.context.source_id, name.schema.as_str(), &name.table]
                .map(shell_word);
        let update = format!("dmctl binlog-schema update {task} {schema} {table}");
        let advice = match is_source_unchanged {
            true => format!(
                "Run `{update} --from-source -s {source}`. If the table was altered without logging, remove the \
                 tracked definition with binlog-schema delete instead, then specify the earlier one in a file."
            ),
            false => format!(
                "Save the source's CREATE TABLE statement as of the task's position in a file, then run \
                 `{update} FILE -s {source}`."
            ),
        };
        Failure::new(
            Code::ColumnCountMismatch,
            format!("cannot use the given definition for table {name}: {reason}"),
        )
        .workaround(advice)
    }
}

/// Returns a warning if `given` has columns that neither the target nor the source has. Row events usually lack column
/// names, so nothing else reveals a misspelt one. It is no error, because the source may have dropped the column since.
pub async fn unknown_columns_warning(
    context: &SubtaskContext,
    given: &StoredTable,
) -> Result<Option<String>, Failure> {
    let name = given.name();
    let Some(target) = Rules::for_attempt(context)?.target_of(&name)? else { return Ok(None) };
    let Some(on_target) = TargetCatalog::new(context).read_model(&target).await? else { return Ok(None) };
    let mut unknown = given.model_with_target_names()?.columns;
    unknown.retain(|column| on_target.column(&column.name).is_none());
    if unknown.is_empty() {
        return Ok(None);
    }

    let mut source = SourceCatalog::new(Arc::clone(&context.source));
    let Some(definition) = source.read_definition(&name).await? else { return Ok(None) };
    let on_source = StoredTable::from_create(&name, definition.create).model()?;
    unknown.retain(|column| on_source.column(&column.name).is_none());
    if unknown.is_empty() {
        return Ok(None);
    }

    let columns = Vec::from_iter(unknown.iter().map(|column| quote_identifier(&column.name))).join(", ");
    let [task, source, schema, table] =
        [context.task.as_str(), &context.source_id, name.schema.as_str(), &name.table].map(shell_word);
    Ok(Some(format!(
        "Warning: neither {name} on the source nor {target} on the target has column {columns}. If the name is \
         misspelt, correct the file and repeat the command, or run `dmctl binlog-schema update {task} {schema} {table} \
         --from-source -s {source}`."
    )))
}

/// Describes a difference with which `given` would accept the rows of `actual`, but decode wrong values.
fn hidden_conflict(given: &TableModel, actual: &TableModel) -> Option<String> {
    let is_aligned = given.columns.iter().zip(&actual.columns).all(|(a, b)| a.is_named(&b.name));
    if !is_aligned && has_same_columns(given, actual) {
        return Some("the source has the columns in another order".to_owned());
    }
    let column =
        given.columns.iter().find(|c| actual.column(&c.name).is_some_and(|other| c.misreads(other)))?;
    Some(format!(
        "column `{}` differs from the source's in signedness, character set or members",
        column.name
    ))
}

fn has_same_columns(given: &TableModel, actual: &TableModel) -> bool {
    given.columns.len() == actual.columns.len() && has_all_columns(given, actual)
}

fn has_all_columns(given: &TableModel, actual: &TableModel) -> bool {
    actual.columns.iter().all(|column| given.column(&column.name).is_some())
}

/// Returns whether a statement on a table can change the type of `column`.
fn may_change(ddl: &DdlStatement, column: &str) -> bool {
    let is_named = |token: &Token<'_>| {
        token.is_word("CONVERT")
            || token.identifier().is_some_and(|name| name.to_lowercase() == column.to_lowercase())
    };
    match ddl.kind {
        DdlKind::CreateIndex | DdlKind::DropIndex => false,
        DdlKind::AlterTable if ddl.new_name.is_none() => {
            tokenize(ddl.canonical(), SqlMode::default()).map_or(true, |tokens| tokens.iter().any(is_named))
        }
        _ => true,
    }
}
