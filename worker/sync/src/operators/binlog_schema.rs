//! Implements `dmctl binlog-schema`, which shows, sets or removes the stored definition of a source table.
use std::sync::Arc;

use dm_proto::{
    error::Code,
    worker::{DefinitionOp, DefinitionRequest},
};
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName,
    ddl::{DdlKind, UnsupportedFeature, parse},
    format_on_one_line,
};
use dm_target::{Attachment, CheckpointUpdate, ResumeState};
use dm_worker_core::{
    checkpoint::stored::{StoredTable, StoredTables},
    context::SubtaskContext,
    rules::Rules,
    tables::persisted::PersistedDefinitions,
    target_server::{TargetCatalog, errors::target_failure},
};
use dm_worker_db::{failure::Failure, source::SourceCatalog};
use futures::future::BoxFuture;

use super::given_definition::GivenDefinition;
use crate::start::unfinished_ddl::resolve_pending_definitions;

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
        let pending = before.pending.clone();
        let (mut stored, ran) = resolve_pending_definitions(before, &resume.executed);
        stored.pending = pending.filter(|_| !ran);
        let name = TableName::new(&request.schema, &request.table);
        let text = match request.op() {
            DefinitionOp::DefinitionShow => return format_stored_definition(&stored, &name),
            DefinitionOp::DefinitionSet => {
                let create = requested_definition(context, request, &name).await?;
                let mut given = StoredTable::from_create(&name, create);
                if !request.from_source {
                    let tracked = stored.tables.iter().find(|t| t.name() == name).map(Arc::as_ref);
                    let (executed, is_from_target) = (&resume.executed, request.from_target);
                    given = Box::pin(
                        GivenDefinition { context, executed, tracked, given, is_from_target }.check(),
                    )
                    .await?;
                }
                stored.tables.retain(|t| t.name() != name);
                stored.tables.push(Arc::new(given));
                format_stored_definition(&stored, &name)?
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

/// Returns a table's stored definition as a CREATE TABLE statement on one line. The original text is used
/// unless the table has changed since.
fn format_stored_definition(stored: &StoredTables, name: &TableName) -> Result<String, Failure> {
    let Some(table) = stored.tables.iter().find(|t| t.name() == *name) else {
        return Err(Failure::new(
            Code::TargetTableMissing,
            format!("no definition of table {name} is stored in the checkpoint"),
        )
        .workaround(
            "No action is needed: the definition is read from the source when the table's next row change \
             arrives.",
        ));
    };
    let model = table.model()?;
    let mode = SqlMode::from_bits(table.mode);
    let as_created = table.altered.is_empty()
        && table.charset.is_empty()
        && mode == SqlMode::default()
        && check_single_create_table(&table.create, name).is_ok();
    match format_on_one_line(&table.create, mode) {
        Ok(line) if as_created => Ok(line),
        _ => Ok(model.to_create()),
    }
}

/// Checks that the user's text is exactly one CREATE TABLE statement for table `name`. Returns the reason if
/// it is not.
fn check_single_create_table(create: &str, name: &TableName) -> Result<(), String> {
    let statements = parse(create, SqlMode::default(), &name.schema).map_err(|e| e.to_string())?;
    let Some(statement) = statements.first() else { return Err("the text is empty".to_owned()) };
    match (statement.kind, statement.subject()) {
        (DdlKind::CreateTable, Some(subject)) if subject.folded() == name.folded() => Ok(()),
        (DdlKind::CreateTable, Some(subject)) => Err(format!("the statement defines table {subject}")),
        (DdlKind::Unsupported(UnsupportedFeature::MultipleStatements), _) => {
            Err("the text contains more than one statement".to_owned())
        }
        _ => Err("the statement is not a CREATE TABLE with column definitions".to_owned()),
    }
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
        let target = Rules::for_attempt(context)?.target_of(name)?.unwrap_or_else(|| name.clone());
        let read = TargetCatalog::new(context).read_definition(&target).await?;
        read.ok_or_else(|| missing("target"))?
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
    table.model().map(|_| create)
}
