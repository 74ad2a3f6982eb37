//! `dmctl binlog-schema`: a person looks at, sets or removes the stored definition of a source table.
use std::sync::Arc;

use dm_proto::{
    error::Code,
    worker::{DefinitionOp, DefinitionRequest},
};
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName,
    ddl::{DdlKind, parse},
    on_one_line,
};
use dm_target::{Attachment, CheckpointUpdate, Resume};

use crate::{
    context::SubtaskContext,
    failure::Failure,
    rules::Rules,
    source::Definitions,
    target::TargetDefinitions,
    unit::{
        sync::{
            start::unfinished_ddl::settle_definitions,
            tables::{
                at_target::AtTarget,
                names::lower,
                stored::{StoredTable, StoredTables},
            },
        },
        target_failure,
    },
};

/// Does it on a fresh attachment of a subtask that does not run; gives the text that is stored then.
pub async fn edit_definition(
    context: &SubtaskContext,
    attachment: &Attachment,
    resume: &Resume,
    request: &DefinitionRequest,
) -> Result<String, Failure> {
    let Some(checkpoint) = &resume.checkpoint else {
        return Err(Failure::new(Code::WorkerStage, "the task has not begun to follow the binlog"));
    };
    let (before, at_target) = AtTarget::read(checkpoint)?;
    let pending = before.pending.clone();
    let (mut stored, ran) = settle_definitions(before, &resume.executed);
    stored.pending = pending.filter(|_| !ran);
    let name = TableName::new(&request.schema, &request.table);
    let text = match request.op() {
        DefinitionOp::DefinitionShow => return shown(&stored, &name),
        DefinitionOp::DefinitionSet => {
            let create = given(context, request, &name).await?;
            stored.tables.retain(|t| t.name() != name);
            stored.add_created(&name, create);
            shown(&stored, &name)?
        }
        DefinitionOp::DefinitionRemove => {
            // Also where there is none: then it is looked up at the source when rows come, which is what is wanted.
            stored.tables.retain(|t| t.name() != name);
            String::new()
        }
        DefinitionOp::DefinitionInvalid => {
            return Err(Failure::new(Code::InvalidOperation, "no operation on a table definition"));
        }
    };
    let mut update = CheckpointUpdate::default();
    at_target.changes(Some(&stored), attachment.max_packet()).fill(&mut update);
    attachment
        .checkpoint(update)
        .await
        .map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))?;
    Ok(text)
}

/// One CREATE TABLE on one line: the text that created the table, or, where it was altered since, its present model.
fn shown(stored: &StoredTables, name: &TableName) -> Result<String, Failure> {
    let Some(table) = stored.tables.iter().find(|t| t.name() == *name) else {
        return Err(Failure::new(Code::TargetTableMissing, format!("no definition of {name} is stored"))
            .workaround("It is read at the source when the next row of the table comes."));
    };
    let model = table.model()?;
    let mode = SqlMode::from_bits(table.mode);
    let as_created = table.altered.is_empty()
        && table.charset.is_empty()
        && mode == SqlMode::default()
        && only_create(&table.create, name).is_ok();
    match on_one_line(&table.create, mode) {
        Ok(line) if as_created => Ok(line),
        _ => Ok(model.to_create()),
    }
}

/// Nothing may be left out of what a person gives, or be meant for another table.
fn only_create(create: &str, name: &TableName) -> Result<(), String> {
    let statements = parse(create, SqlMode::default(), &name.schema).map_err(|e| e.to_string())?;
    let Some(statement) = statements.first() else { return Err("it is empty".to_owned()) };
    match (statement.kind, statement.subject()) {
        (DdlKind::CreateTable, Some(subject)) if lower(subject) == lower(name) => Ok(()),
        (DdlKind::CreateTable, Some(subject)) => Err(format!("it is a definition of {subject}")),
        (DdlKind::Unsupported("several statements in one event"), _) => {
            Err("it has more than one statement".to_owned())
        }
        _ => Err("it is not a CREATE TABLE with columns".to_owned()),
    }
}

/// The new text; refused where it can't be understood.
async fn given(
    context: &SubtaskContext,
    request: &DefinitionRequest,
    name: &TableName,
) -> Result<String, Failure> {
    let missing = |where_: &str| {
        Failure::new(Code::TargetTableMissing, format!("{name} does not exist at the {where_}"))
            .workaround("Please check the names of database and table.")
    };
    let create = if request.from_source {
        let definition = Definitions::new(Arc::clone(&context.source)).read(name).await?;
        definition.ok_or_else(|| missing("source"))?.create
    } else if request.from_target {
        let target = Rules::new(&context.subtask)?.target_of(name)?.unwrap_or_else(|| name.clone());
        let read = TargetDefinitions::new(context).read(&target).await?;
        read.ok_or_else(|| missing("target"))?
    } else {
        request.create.trim().trim_end_matches(';').to_owned()
    };
    let by_hand = !request.from_source && !request.from_target;
    let refused = |cause: &dyn std::fmt::Display| {
        Failure::new(Code::DdlUnparseable, format!("the definition given for {name} can't be understood"))
            .cause(cause)
            .workaround(format!(
                "Please give one CREATE TABLE statement of {name}, with all columns and keys."
            ))
    };
    if by_hand {
        only_create(&create, name).map_err(|why| refused(&why))?;
    }
    let model =
        TableModel::parse_create(&create, SqlMode::default(), &name.schema, &TableDefaults::default())
            .map_err(|e| refused(&e))?;
    if model.columns.is_empty() {
        return Err(refused(&"it has no columns"));
    }
    let table = StoredTable {
        schema: name.schema.clone(),
        table: name.table.clone(),
        create: create.clone(),
        ..StoredTable::default()
    };
    table.model().map(|_| create)
}
