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
    checkpoint::{StoredTable, scan_unapplied_ddl},
    context::SubtaskContext,
    rules::Rules,
    target_server::TargetCatalog,
};
use dm_worker_db::{failure::Failure, source::SourceCatalog};

/// Limits the search for unapplied DDL, so that time remains for the rest of the request.
const BINLOG_SCAN_TIMEOUT: Duration = Duration::from_secs(8);

/// Whether the source has logged DDL for the table since the task's position.
enum SourceTable {
    Unchanged,
    MayHaveChanged,
}

/// A definition that is to replace the tracked one.
pub(super) struct GivenDefinition<'a> {
    pub context: &'a SubtaskContext,
    pub executed: &'a ExecutedSet,
    pub tracked: Option<&'a StoredTable>,
    pub given: StoredTable,
    pub is_from_target: bool,
}

impl GivenDefinition<'_> {
    /// Returns the definition to store. If it would misread rows, the target's definition is corrected, and a file is
    /// rejected.
    pub(super) async fn check(self) -> Result<StoredTable, Failure> {
        // A tracked definition that cannot be parsed is a reason to run the command, so it is ignored and no error.
        let tracked = self.tracked.and_then(|table| match table.replaced {
            Some(_) => table.replaced_model().ok()?,
            None => table.model().ok(),
        });
        let create = match self.corrected_model(tracked.as_ref()).await? {
            Some(model) => model.to_create(),
            None => self.given.create.clone(),
        };
        let replaced = Some(tracked.as_ref().map(TableModel::to_create).unwrap_or_default());
        Ok(StoredTable { create, replaced, ..self.given })
    }

    /// Returns `None` if the given definition needs no correction.
    async fn corrected_model(&self, tracked: Option<&TableModel>) -> Result<Option<TableModel>, Failure> {
        let name = self.given.name();
        let given = self.given.model()?;
        let is_suspect = match tracked {
            Some(tracked) => self.conflict(&given, tracked).is_some(),
            None => self.is_from_target,
        };
        if !is_suspect {
            return Ok(None);
        }

        let mut source = SourceCatalog::new(Arc::clone(&self.context.source));
        let Some(definition) = source.read_definition(&name).await? else {
            return self.with_source_types(&given, tracked, |_| None);
        };
        let current = StoredTable::from_create(&name, definition.create).model()?;
        let Some(conflict) = self.conflict(&given, &current) else { return Ok(None) };

        let Some(unapplied) = self.unapplied_ddl(&mut source, &name).await? else {
            if self.is_from_target && hidden_conflict(&given, &current).is_some() {
                let reason = format!("{conflict}, and the search for unapplied DDL timed out");
                return Err(self.rejection(&reason, SourceTable::MayHaveChanged));
            }
            return Ok(None);
        };
        if !unapplied.is_empty() {
            let unchanged = |name: &str| {
                let may_have_changed = unapplied.iter().any(|ddl| may_change(ddl, name));
                if may_have_changed { None } else { current.column(name) }
            };
            return self.with_source_types(&given, tracked, unchanged);
        }

        // The source's current definition is also that of the task's position.
        if self.is_from_target && has_all_columns(&given, &current) {
            Ok(Some(current))
        } else {
            Err(self.rejection(&conflict, SourceTable::Unchanged))
        }
    }

    /// Describes why `given` cannot decode the rows of `actual`. A file may describe columns that were changed without
    /// logging, so only their order is compared.
    fn conflict(&self, given: &TableModel, actual: &TableModel) -> Option<String> {
        if let Some(conflict) = hidden_conflict(given, actual) {
            return Some(conflict);
        }
        if self.is_from_target && !has_same_columns(given, actual) {
            return Some("the source has other columns".to_owned());
        }
        None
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

        // A tracked definition that was read from the source may be newer than the task's position, so only a
        // definition from the binlog can contradict the result.
        let is_from_binlog =
            self.tracked.is_some_and(|t| t.known_gtids.is_empty() && t.known_file.is_empty());
        if is_from_binlog
            && let Some(tracked) = tracked
            && let Some(conflict) = hidden_conflict(&model, tracked)
        {
            return Err(self.rejection(&conflict, SourceTable::MayHaveChanged));
        }
        if model == *given { Ok(None) } else { Ok(Some(model)) }
    }

    /// Returns the table's DDL statements that the task has not applied, or `None` after a timeout.
    async fn unapplied_ddl(
        &self,
        source: &mut SourceCatalog,
        name: &TableName,
    ) -> Result<Option<Vec<DdlStatement>>, Failure> {
        let context = self.context;
        let until = source.binlog_end().await?.position;

        let mut found = Vec::new();
        let scan =
            scan_unapplied_ddl(&context.source, &context.identity, self.executed, &until, |parts, _| {
                let changes = |part: &&DdlStatement| {
                    part.kind != DdlKind::TruncateTable && objects_changed_by(part).contains(&name)
                };
                found.extend(parts.iter().filter(changes).cloned());
            });
        let Ok(scanned) = tokio::time::timeout(BINLOG_SCAN_TIMEOUT, scan).await else { return Ok(None) };
        scanned?;
        Ok(Some(found))
    }

    fn rejection(&self, reason: &str, source_table: SourceTable) -> Failure {
        let name = self.given.name();
        let [task, source, schema, table] =
            [self.context.task.as_str(), &self.context.source_id, name.schema.as_str(), &name.table]
                .map(shell_word);
        let update = format!("dmctl binlog-schema update {task} {schema} {table}");
        let advice = match source_table {
            SourceTable::Unchanged => format!(
                "Run `{update} --from-source -s {source}`. If the table was altered without logging, remove the \
                 tracked definition with binlog-schema delete instead, then specify the earlier one in a file."
            ),
            SourceTable::MayHaveChanged => format!(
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
pub(super) async fn unknown_columns_warning(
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
