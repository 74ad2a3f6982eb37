//! Implements `dmctl binlog-schema`, which shows, sets or removes the stored definition of a source table.
use std::sync::Arc;

use dm_proto::{
    error::{Code, shell_word},
    worker::{DefinitionOp, DefinitionRequest},
};
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName};
use dm_target::{Attachment, CheckpointUpdate, ExecutedSet, ResumeState};
use dm_worker_core::{
    checkpoint::{StoredMerge, StoredTable, StoredTables},
    context::SubtaskContext,
    rules::Rules,
    tables::PersistedDefinitions,
    target_server::{TargetCatalog, target_failure},
};
use dm_worker_db::{failure::Failure, source::SourceCatalog};
use futures::future::BoxFuture;

use super::given_definition::{GivenDefinition, unknown_columns_warning};
use crate::{
    definition_text::{check_single_create_table, format_stored_definition},
    start::unfinished_ddl::resolve_pending_definitions,
};

/// Shows, sets or removes a table definition in the checkpoint, and returns the resulting definition. The
/// subtask must not be running, and `attachment` must be newly opened.
pub fn edit_definition<'a>(
    context: &'a SubtaskContext,
    attachment: &'a Attachment,
    resume: &'a ResumeState,
    request: &'a DefinitionRequest,
) -> BoxFuture<'a, Result<String, Failure>> {
    Box::pin(async move {
        let Some(checkpoint) = &resume.checkpoint else {
            return Err(Failure::new(
                Code::WorkerStage,
                "cannot access the stored table definitions: the task has not started to replicate the binlog",
            )
            .workaround("Retry the command after the task has started to replicate the binlog."));
        };

        let (before, at_target) = PersistedDefinitions::from_checkpoint(checkpoint)?;
        // A statement that has not run stays pending, because the next attempt has to recover it.
        let unfinished =
            before.pending.clone().filter(|ddl| !resume.executed.contains_text(&ddl.transaction));
        let mut stored = resolve_pending_definitions(before, &resume.executed);
        stored.pending = unfinished;

        let name = TableName::new(&request.schema, &request.table);
        let text = match request.op() {
            DefinitionOp::DefinitionShow => return format_stored_definition(&stored, &name),
            DefinitionOp::DefinitionSet => {
                set_definition(context, &resume.executed, request, &name, &mut stored).await?
            }
            DefinitionOp::DefinitionRemove => {
                // A missing definition is not an error: in both cases it is read from the source when the next
                // row arrives.
                stored.tables.retain(|t| t.name() != name);
                String::new()
            }
            DefinitionOp::DefinitionInvalid
            | DefinitionOp::DefinitionAcknowledge
            | DefinitionOp::DefinitionShowRepairs
            | DefinitionOp::DefinitionPreviewReload
            | DefinitionOp::DefinitionReload => {
                return Err(Failure::new(
                    Code::InvalidOperation,
                    "the binlog-schema request does not specify an operation",
                )
                .workaround(
                    "Use the same version of dmctl, dm-master and dm-worker, then retry the command.",
                ));
            }
        };

        let mut update = CheckpointUpdate::default();
        at_target.changes_to(Some(&stored), attachment.max_packet()).add_to(&mut update);
        attachment
            .checkpoint(update)
            .await
            .map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))?;
        Ok(text)
    })
}

/// Replaces a table's definition in `stored`, and returns the text to show to the user.
async fn set_definition(
    context: &SubtaskContext,
    executed: &ExecutedSet,
    request: &DefinitionRequest,
    name: &TableName,
    stored: &mut StoredTables,
) -> Result<String, Failure> {
    let create = requested_definition(context, request, name).await?;
    let mut given = StoredTable::from_create(name, create);
    let tracked = stored.tables.iter().find(|table| table.name() == *name).map(Arc::as_ref);
    if !request.from_source {
        let unchecked =
            GivenDefinition { context, executed, tracked, given, is_from_target: request.from_target };
        given = Box::pin(unchecked.check()).await?;
    }
    if let Some(tracked) = tracked {
        // A shard must keep writing to its renamed columns and staging columns.
        given.merge = StoredMerge { unchecked: false, ..tracked.merge.clone() };
    }

    let is_from_file = !request.from_source && !request.from_target;
    let warning = if is_from_file { Box::pin(unknown_columns_warning(context, &given)).await? } else { None };

    stored.tables.retain(|table| table.name() != *name);
    stored.tables.push(Arc::new(given));
    let definition = format_stored_definition(stored, name)?;
    Ok(match warning {
        Some(warning) => format!("{definition}\n{warning}"),
        None => definition,
    })
}

fn reshaped_target_error(context: &SubtaskContext, name: &TableName) -> Failure {
    let message = format!(
        "cannot take the definition of table {name} from the target: the task's rules have changed it there"
    );
    let [task, source, schema, table] =
        [context.task.as_str(), &context.source_id, name.schema.as_str(), &name.table].map(shell_word);
    Failure::new(Code::InvalidOperation, message).workaround(format!(
        "Run `dmctl binlog-schema update {task} {schema} {table} --from-source -s {source}`. If the source has altered \
         the table since the task's position, specify the earlier definition in a file instead."
    ))
}

/// Returns the CREATE TABLE statement to store, taken from the source, the target or the request itself.
/// Fails if it cannot be parsed.
async fn requested_definition(
    context: &SubtaskContext,
    request: &DefinitionRequest,
    name: &TableName,
) -> Result<String, Failure> {
    let missing = |server: &str| {
        Failure::new(
            Code::TargetTableMissing,
            format!("cannot read the definition of table {name}: the table does not exist on the {server}"),
        )
        .workaround("Check the database name and the table name.")
    };

    let create = if request.from_source {
        let definition = SourceCatalog::new(Arc::clone(&context.source)).read_definition(name).await?;
        definition.ok_or_else(|| missing("source"))?.create
    } else if request.from_target {
        let rules = Rules::for_attempt(context)?;
        let target = rules.target_of(name)?.unwrap_or_else(|| name.clone());
        let read = TargetCatalog::new(context).read_definition(&target).await?;
        let on_target = read.ok_or_else(|| missing("target"))?;
        rules.definition_from_target(name, &on_target)?.ok_or_else(|| reshaped_target_error(context, name))?
    } else {
        request.create.trim().trim_end_matches(';').to_owned()
    };

    let from_user = !request.from_source && !request.from_target;
    let invalid = |cause: &dyn std::fmt::Display| {
        Failure::new(Code::DdlUnparseable, format!("cannot parse the definition given for table {name}"))
            .cause(cause)
            .workaround(format!("Specify one CREATE TABLE statement for {name}, with all columns and keys."))
    };
    if from_user {
        check_single_create_table(&create, name).map_err(|reason| invalid(&reason))?;
    }
    let model =
        TableModel::parse_create(&create, SqlMode::default(), &name.schema, &TableDefaults::default())
            .map_err(|e| invalid(&e))?;
    if model.columns.is_empty() {
        return Err(invalid(&"the table has no columns"));
    }

    let table = StoredTable {
        schema: name.schema.clone(),
        table: name.table.clone(),
        create: create.clone(),
        ..StoredTable::default()
    };
    table.model()?;
    Ok(create)
}
