//! Tables of a source, and what a task knows of them.
use axum::http::Method;
use dm_proto::pb::{OperateSchemaRequest, SchemaOp};
use serde::de::DeserializeOwned;

use super::{
    api_error::ApiError,
    bodies::{Body, Done, Found, Nothing, Removed},
    client::Client,
    operations::{Description, Operations},
    parameters::{Parameters, Query},
    schema::{List, OperateTaskTableStructureRequest, SchemaSource, TaskMigrateTarget, TaskTableStructure},
};

const TARGETS: &str = "/tasks/{task-name}/sources/{source-name}/migrate_targets";
const SCHEMAS: &str = "/tasks/{task-name}/sources/{source-name}/schemas";
const TABLES: &str = "/tasks/{task-name}/sources/{source-name}/schemas/{schema-name}";
const TABLE: &str = "/tasks/{task-name}/sources/{source-name}/schemas/{schema-name}/{table-name}";

/// Adds the operations.
pub fn add(operations: &mut Operations) {
    const OF_TARGETS: &[Query] = &[
        Query::Text("schema_pattern", "Regular expression for the schema's name at the source."),
        Query::Text("table_pattern", "The same for the table's name."),
    ];
    let about = |id, says, query| Description { id, says, query, errors: &[404, 409, 501] };
    let says = "Shows which tables are replicated, and where to.";
    operations.add(Method::GET, TARGETS, about("listMigrateTargets", says, OF_TARGETS), targets);
    operations.add(
        Method::GET,
        SCHEMAS,
        about("listTaskSchemas", "Lists schemas that a task replicates.", &[]),
        schemas,
    );
    operations.add(
        Method::GET,
        TABLES,
        about("listTaskTables", "Lists tables that a task replicates.", &[]),
        tables,
    );
    let says = "Shows what a paused task knows of a table.";
    operations.add(Method::GET, TABLE, about("getTableStructure", says, &[]), structure);
    let says = "Says to a paused task what a table is like.";
    operations.add(Method::PUT, TABLE, about("setTableStructure", says, &[]), set_structure);
    let says = "Lets a paused task forget what a table is like.";
    operations.add(Method::DELETE, TABLE, about("deleteTableStructure", says, &[]), forget_structure);
}

fn request(parameters: &Parameters, op: SchemaOp) -> OperateSchemaRequest {
    OperateSchemaRequest {
        op: op.into(),
        task: parameters.name("task-name").to_owned(),
        sources: vec![parameters.name("source-name").to_owned()],
        database: parameters.name("schema-name").to_owned(),
        table: parameters.name("table-name").to_owned(),
        ..Default::default()
    }
}

async fn listed<T: DeserializeOwned>(
    client: &Client,
    parameters: &Parameters,
    op: SchemaOp,
) -> Result<Vec<T>, ApiError> {
    let text = client.schema(request(parameters, op)).await?;
    serde_json::from_str(&text).map_err(|_| ApiError::bad("a worker gave a list that can't be read"))
}

/// Names of schemas or tables: of a task where the path has one, else of the source.
pub async fn names(
    client: &Client,
    parameters: &Parameters,
    op: SchemaOp,
) -> Result<Found<Vec<String>>, ApiError> {
    listed(client, parameters, op).await.map(Found)
}

async fn schemas(client: Client, parameters: Parameters, _: Nothing) -> Result<Found<Vec<String>>, ApiError> {
    names(&client, &parameters, SchemaOp::ListSchema).await
}

async fn tables(client: Client, parameters: Parameters, _: Nothing) -> Result<Found<Vec<String>>, ApiError> {
    names(&client, &parameters, SchemaOp::ListTable).await
}

async fn targets(
    client: Client,
    parameters: Parameters,
    _: Nothing,
) -> Result<Found<List<TaskMigrateTarget>>, ApiError> {
    let pattern = |key| {
        let text = parameters.text(key).unwrap_or_default();
        regex::Regex::new(text).map_err(|_| ApiError::bad(format!("`{key}` is not a regular expression")))
    };
    let (schema, table) = (pattern("schema_pattern")?, pattern("table_pattern")?);
    let mut found: Vec<TaskMigrateTarget> =
        listed(&client, &parameters, SchemaOp::ListMigrateTargets).await?;
    found.retain(|t| schema.is_match(&t.source_schema) && table.is_match(&t.source_table));
    Ok(Found(found.into()))
}

async fn structure(
    client: Client,
    parameters: Parameters,
    _: Nothing,
) -> Result<Found<TaskTableStructure>, ApiError> {
    Ok(Found(TaskTableStructure {
        schema_name: parameters.name("schema-name").to_owned(),
        table_name: parameters.name("table-name").to_owned(),
        schema_create_sql: client.schema(request(&parameters, SchemaOp::GetSchema)).await?,
    }))
}

async fn set_structure(
    client: Client,
    parameters: Parameters,
    body: Body<OperateTaskTableStructureRequest>,
) -> Result<Done, ApiError> {
    let Body(wanted) = body;
    let from = wanted.schema_source.unwrap_or_default();
    let schema = wanted.sql_content.unwrap_or_default();
    if from == SchemaSource::Sql && schema.trim().is_empty() {
        return Err(ApiError::bad("`sql_content` is missing: the table's CREATE TABLE"));
    }
    let request = OperateSchemaRequest {
        schema,
        flush: wanted.flush.unwrap_or(true),
        sync: wanted.sync.unwrap_or(true),
        from_source: from == SchemaSource::Upstream,
        from_target: from == SchemaSource::Downstream,
        ..request(&parameters, SchemaOp::SetSchema)
    };
    client.schema(request).await.map(|_| Done)
}

async fn forget_structure(client: Client, parameters: Parameters, _: Nothing) -> Result<Removed, ApiError> {
    client.schema(request(&parameters, SchemaOp::RemoveSchema)).await.map(|_| Removed)
}
