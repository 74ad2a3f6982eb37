//! The `/tasks/{task-name}/reload` endpoint.
use axum::http::{Method, StatusCode};
use dm_proto::pb::{ReloadRequest, master_server::Master};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    api_error::ApiError,
    bodies::{Accepted, OptionalBody},
    client::{Client, check_response},
    operations::{OperationInfo, Operations},
    parameters::Parameters,
};
use crate::api::tasks::reload::reloaded_tables;

/// A request to empty tables on the target and copy them again.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(super) struct ReloadTablesRequest {
    /// Source or target names as `database.table` or `database.*`.
    #[schemars(length(min = 1))]
    pub tables: Vec<String>,
    /// The sources that take part. If omitted, all sources do.
    pub source_name_list: Option<Vec<String>>,
    /// Only list the tables that would be emptied.
    pub dry_run: Option<bool>,
}

/// A reload that runs in the background. The task's status shows it as a load.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct StartedReload {
    /// The target tables that are emptied, including those that foreign keys add.
    pub tables: Vec<String>,
}

pub(super) fn register(operations: &mut Operations) {
    let summary = "Empties tables on the target and copies them again, while the others keep replicating.";
    let info = OperationInfo { id: "reloadTables", summary, query: &[], errors: &[404, 409] };
    operations.add(Method::POST, "/tasks/{task-name}/reload", info, reload_tables);
}

async fn reload_tables(
    client: Client,
    parameters: Parameters,
    OptionalBody(body): OptionalBody<ReloadTablesRequest>,
) -> Result<Accepted<StartedReload>, ApiError> {
    let request = ReloadRequest {
        task: parameters.path_value("task-name").to_owned(),
        sources: body.source_name_list.unwrap_or_default(),
        tables: body.tables,
        dry_run: body.dry_run == Some(true),
        confirmed_tables: Vec::new(),
    };
    // The leader rejects a malformed name with the same code as a conflict, which would have status 409. So the names
    // are checked here, to respond with 400.
    reloaded_tables(&request)
        .map_err(|error| ApiError { status: StatusCode::BAD_REQUEST, ..error.into() })?;
    let response = client.service.reload(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &[])?;
    Ok(Accepted(StartedReload { tables: response.tables }))
}
