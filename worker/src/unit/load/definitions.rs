//! Databases and tables at the target.
use dm_binlog::Flavor;
use dm_proto::error::{Code, Scope};
use dm_schema::{Dialect, Extracted, SqlMode, TableName, Unnamed, extract_misfits};
use dm_target::{Attachment, DdlClass, DdlObject, DdlStep};

use super::{
    dialect,
    late_keys::without_late,
    plan::Plan,
    rename::{SESSION, rename},
    sequences,
    sequences::{no_sequences, takes_values},
};
use crate::{
    context::SubtaskContext,
    downstream::TargetDefinitions,
    failure::Failure,
    unit::{rules::Rules, target_failure},
};

/// What servers leave out of the definitions that they print. Those with another default print it.
const UNNAMED: Unnamed<'_> = Unnamed { utf8mb4: Some("utf8mb4_general_ci"), database: None };

/// Creates what is missing at the target; what is there stays as it is. The keys of some tables come later.
pub async fn create(
    context: &SubtaskContext,
    attachment: &Attachment,
    plan: &Plan,
    rules: &Rules,
) -> Result<(), Failure> {
    let target = dialect::of(context);
    let mut there = TargetDefinitions::new(context);
    let mut ordinal = 0;
    let mut done: Vec<String> = Vec::new();
    let databases = plan.databases.iter().map(|(source, name, create)| {
        let object = DdlObject { schema: name.clone(), table: None };
        let to = TableName::schema_only(name.clone());
        (create, TableName::schema_only(source.clone()), to, object, None)
    });
    let tables = plan.tables.iter().filter(|t| t.extracted.is_empty()).map(|t| {
        let object = DdlObject { schema: t.target.schema.clone(), table: Some(t.target.table.clone()) };
        (&t.create, t.source.clone(), t.target.clone(), object, Some(t))
    });
    let mut sequences = match context.identity.flavor == Flavor::MariaDb && target.is_same() {
        true => sequences::steps(context, rules).await?,
        false => Vec::new(),
    };
    for (create, source, to, object, table) in databases.chain(tables) {
        if table.is_some() {
            // A column may take its values from one.
            for step in std::mem::take(&mut sequences) {
                execute(context, attachment, DdlStep { ordinal, ..step }).await?;
                ordinal += 1;
            }
        }
        let quoted = to.quoted();
        if done.contains(&quoted) {
            continue;
        }
        if table.is_some() && !target.is_same() && takes_values(create, &source) {
            // Its defaults have no meaning there; a person may have made it without them.
            match there.read(&to).await? {
                Some(_) => continue,
                None => return Err(no_sequences(&source, &to)),
            }
        }
        let mut sql = as_made(create, &source, &to, rules, &target)?;
        if let Some(table) = table.filter(|t| t.keys_later) {
            sql = without_late(&sql, &table.model);
        }
        let head = if table.is_some() { "CREATE TABLE " } else { "CREATE DATABASE " };
        let sql = sql.replacen(head, &format!("{head}IF NOT EXISTS "), 1);
        let step = DdlStep {
            txn: None,
            ordinal,
            last: true,
            sql: sql.into_bytes(),
            class: DdlClass::Repeatable,
            objects: vec![object],
            session: SESSION.iter().map(|&s| s.to_owned()).collect(),
            beside: false,
        };
        execute(context, attachment, step).await?;
        ordinal += 1;
        done.push(quoted);
    }
    for step in sequences {
        execute(context, attachment, DdlStep { ordinal, ..step }).await?;
        ordinal += 1;
    }
    Ok(())
}

/// The target's definition for one of the source.
pub fn as_made(
    create: &str,
    source: &TableName,
    to: &TableName,
    rules: &Rules,
    target: &Dialect,
) -> Result<String, Failure> {
    let create = UNNAMED.write_into(create, SqlMode::default());
    Ok(dialect::translate(target, &rename(&create, source, to, rules)?))
}

async fn execute(context: &SubtaskContext, attachment: &Attachment, step: DdlStep) -> Result<(), Failure> {
    let object = step
        .objects
        .first()
        .map(|object| TableName::new(&object.schema, object.table.clone().unwrap_or_default()).quoted());
    attachment.ddl(step).await.map_err(|e| {
        target_failure(&context.process, &context.task, &context.source_id, &e)
            .context(format!("create {} at the target", object.unwrap_or_default()))
    })
}

/// Tables to which a route adds columns are made by a person: their keys usually hold these columns.
pub async fn has_extracted(context: &SubtaskContext, plan: &Plan) -> Result<(), Failure> {
    let mut definitions = TargetDefinitions::new(context);
    for table in plan.tables.iter().filter(|t| !t.extracted.is_empty()) {
        let Some(there) = definitions.model(&table.target).await? else {
            return Err(no_extract_target(&table.source, &table.target, &table.extracted));
        };
        if let Some(error) = extract_misfits(&table.model, &there, &table.extracted).into_iter().next() {
            return Err(crate::unit::sync::unwritable(&table.source, &table.target, error));
        }
    }
    Ok(())
}

/// A table to which a route adds columns is missing.
pub fn no_extract_target(source: &TableName, target: &TableName, extracted: &[Extracted]) -> Failure {
    let columns = extracted.iter().map(|e| e.column.as_str()).collect::<Vec<_>>().join(", ");
    Failure::new(
        Code::ExtractTarget,
        format!("{target} does not exist at the target, and a route adds columns to the rows of {source}: {columns}"),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "Please create {target} at the target like {source}, with the columns {columns} in it and usually in its primary key, then execute `resume-task`."
    ))
}
