//! The endpoints that list tables and manage the table definitions that a task tracks.
use axum::http::Method;
use dm_proto::pb::{OperateSchemaRequest, SchemaOp};
use serde::de::DeserializeOwned;

use super::{
    api_error::ApiError,
    bodies::{Body, Done, Found, NoBody, Removed},
    client::Client,
    operations::{OperationInfo, Operations},
    parameters::{Parameters, Query},
    schema::{List, OperateTaskTableStructureRequest, SchemaSource, TaskMigrateTarget, TaskTableStructure},
};

const TARGETS: &str = "/tasks/{task-name}/sources/{source-name}/migrate_targets";
const SCHEMAS: &str = "/tasks/{task-name}/sources/{source-name}/schemas";
const TABLES: &str = "/tasks/{task-name}/sources/{source-name}/schemas/{schema-name}";
const TABLE: &str = "/tasks/{task-name}/sources/{source-name}/schemas/{schema-name}/{table-name}";

/// Registers the table endpoints of tasks.
pub(super) fn register(operations: &mut Operations) {
    const TARGETS_QUERY: &[Query] = &[
        Query::Text("schema_pattern", "A regular expression for the schema name on the source."),
        Query::Text("table_pattern", "A regular expression for the table name on the source."),
    ];
    let info_for = |id, summary, query| OperationInfo { id, summary, query, errors: &[404, 409, 501] };
    let summary = "Lists the replicated tables and their target tables.";
    operations.add(
        Method::GET,
        TARGETS,
        info_for("listMigrateTargets", summary, TARGETS_QUERY),
        list_migrate_targets,
    );
    operations.add(
        Method::GET,
        SCHEMAS,
        info_for("listTaskSchemas", "Lists schemas that a task replicates.", &[]),
        list_task_schemas,
    );
    operations.add(
        Method::GET,
        TABLES,
        info_for("listTaskTables", "Lists tables that a task replicates.", &[]),
        list_task_tables,
    );
    let summary = "Shows the table definition that a paused task tracks.";
    operations.add(Method::GET, TABLE, info_for("getTableStructure", summary, &[]), get_table_structure);
    let summary = "Sets the table definition that a paused task tracks.";
    operations.add(Method::PUT, TABLE, info_for("setTableStructure", summary, &[]), set_table_structure);
    let summary = "Deletes the table definition that a paused task tracks.";
    operations.add(
        Method::DELETE,
        TABLE,
        info_for("deleteTableStructure", summary, &[]),
        delete_table_structure,
    );
}

/// Builds a `binlog-schema` request from the path parameters.
fn schema_request(parameters: &Parameters, op: SchemaOp) -> OperateSchemaRequest {
    OperateSchemaRequest {
        op: op.into(),
        task: parameters.path_value("task-name").to_owned(),
        sources: vec![parameters.path_value("source-name").to_owned()],
        database: parameters.path_value("schema-name").to_owned(),
        table: parameters.path_value("table-name").to_owned(),
        ..Default::default()
    }
}

/// Runs a listing operation of `binlog-schema` and parses its JSON output.
async fn fetch_list<T: DeserializeOwned>(
    client: &Client,
    parameters: &Parameters,
    op: SchemaOp,
) -> Result<Vec<T>, ApiError> {
    let text = client.schema(schema_request(parameters, op)).await?;
    serde_json::from_str(&text).map_err(|_| {
        ApiError::bad_request("cannot parse the list of schemas or tables that the worker returned")
    })
}

/// Lists schema or table names: those that the task replicates if the path names a task, otherwise all of the
/// source.
pub(super) async fn list_names(
    client: &Client,
    parameters: &Parameters,
    op: SchemaOp,
) -> Result<Found<Vec<String>>, ApiError> {
    fetch_list(client, parameters, op).await.map(Found)
}

async fn list_task_schemas(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<Vec<String>>, ApiError> {
    list_names(&client, &parameters, SchemaOp::ListSchema).await
}

async fn list_task_tables(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<Vec<String>>, ApiError> {
    list_names(&client, &parameters, SchemaOp::ListTable).await
}

async fn list_migrate_targets(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<List<TaskMigrateTarget>>, ApiError> {
    let pattern = |key| {
        let text = parameters.text(key).unwrap_or_default();
        regex::Regex::new(text).map_err(|_| {
            ApiError::bad_request(format!("query parameter `{key}` is not a valid regular expression"))
        })
    };
    let schema = pattern("schema_pattern")?;
    let table = pattern("table_pattern")?;

    let mut found: Vec<TaskMigrateTarget> =
        fetch_list(&client, &parameters, SchemaOp::ListMigrateTargets).await?;
    found.retain(|t| schema.is_match(&t.source_schema) && table.is_match(&t.source_table));
    Ok(Found(found.into()))
}

async fn get_table_structure(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<TaskTableStructure>, ApiError> {
    Ok(Found(TaskTableStructure {
        schema_name: parameters.path_value("schema-name").to_owned(),
        table_name: parameters.path_value("table-name").to_owned(),
        schema_create_sql: client.schema(schema_request(&parameters, SchemaOp::GetSchema)).await?,
    }))
}

async fn set_table_structure(
    client: Client,
    parameters: Parameters,
    body: Body<OperateTaskTableStructureRequest>,
) -> Result<Done, ApiError> {
    let Body(options) = body;
    let from = options.schema_source.unwrap_or_default();
    let schema = options.sql_content.unwrap_or_default();
    if from == SchemaSource::Sql && schema.trim().is_empty() {
        return Err(ApiError::bad_request(
            "`sql_content` is missing: set it to the CREATE TABLE statement of the table",
        ));
    }

    let request = OperateSchemaRequest {
        schema,
        flush: options.flush.unwrap_or(true),
        sync: options.sync.unwrap_or(true),
        from_source: from == SchemaSource::Upstream,
        from_target: from == SchemaSource::Downstream,
        ..schema_request(&parameters, SchemaOp::SetSchema)
    };
    client.schema(request).await.map(|_| Done)
}

async fn delete_table_structure(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Removed, ApiError> {
    client.schema(schema_request(&parameters, SchemaOp::RemoveSchema)).await.map(|_| Removed)
}
