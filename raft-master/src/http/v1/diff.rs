//! The `/tasks/{task-name}/diff` endpoints.
use axum::http::{Method, StatusCode};
use dm_proto::{
    diff::{DiffVerdict, state_from_totals},
    pb::{
        DiffMode, DiffOp, GetDiffRequest, GetDiffResponse, GetDiffSqlRequest, OperateDiffRequest,
        master_server::Master,
    },
};

use super::{
    api_error::ApiError,
    bodies::{Accepted, Done, Found, NoBody, OptionalBody},
    client::{Client, check_response, not_found},
    operations::{OperationInfo, Operations},
    parameters::{Parameters, Query},
    schema::{Diff, DiffSql, RepairRequest, StartDiffRequest, StartedDiff},
    translate::diff_json,
};
use crate::api::normalise_tables;

const GET_QUERY: &[Query] = &[
    Query::List("source_name_list", "Restrict the result to these sources."),
    Query::Flag("with_tables", "Include `tables`."),
    Query::Flag("with_samples", "Include `tables` with their first differing rows."),
    Query::Number("wait_ms", "Wait this long, but at most 60 s, for a running diff to end."),
];
const SQL_QUERY: &[Query] = &[Query::Number("page", "The `next_page` of the previous response.")];

/// Registers the diff endpoints.
pub(super) fn register(operations: &mut Operations) {
    let info = |id, summary, query| OperationInfo { id, summary, query, errors: &[404, 409] };
    let start = info("startDiff", "Starts to compare all rows of a task.", &[]);
    operations.add(Method::POST, "/tasks/{task-name}/diff", start, start_diff);
    let get = info("getDiff", "Shows the running or the last diff of a task.", GET_QUERY);
    operations.add(Method::GET, "/tasks/{task-name}/diff", get, get_diff);
    let stop = info("stopDiff", "Stops the running diff of a task.", &[]);
    operations.add(Method::POST, "/tasks/{task-name}/diff/stop", stop, stop_diff);
    let repair = info("startRepair", "Starts a diff that changes the differing rows on the target.", &[]);
    operations.add(Method::POST, "/tasks/{task-name}/diff/repair", repair, start_repair);
    let sql = info("getDiffSql", "Returns a page of the script of a diff with `fix_sql`.", SQL_QUERY);
    operations.add(Method::GET, "/tasks/{task-name}/diff/{diff-id}/sql/{source-name}", sql, get_diff_sql);
}

async fn start_diff(
    client: Client,
    parameters: Parameters,
    OptionalBody(body): OptionalBody<StartDiffRequest>,
) -> Result<Accepted<StartedDiff>, ApiError> {
    let mode = if body.fix_sql == Some(true) { DiffMode::DiffFixSql } else { DiffMode::DiffCompare };
    start(&client, &parameters, mode, body.source_name_list, body.tables).await
}

async fn start_repair(
    client: Client,
    parameters: Parameters,
    OptionalBody(body): OptionalBody<RepairRequest>,
) -> Result<Accepted<StartedDiff>, ApiError> {
    start(&client, &parameters, DiffMode::DiffRepair, body.source_name_list, body.tables).await
}

async fn start(
    client: &Client,
    parameters: &Parameters,
    mode: DiffMode,
    sources: Option<Vec<String>>,
    tables: Option<Vec<String>>,
) -> Result<Accepted<StartedDiff>, ApiError> {
    let request = OperateDiffRequest {
        op: DiffOp::Start.into(),
        task: parameters.path_value("task-name").to_owned(),
        sources: sources.unwrap_or_default(),
        tables: tables.unwrap_or_default(),
        mode: mode.into(),
    };
    // The leader rejects a malformed name with the same code as a conflict, which would have status 409. So the names
    // are checked here, to respond with 400.
    normalise_tables(&request.task, &request.tables)
        .map_err(|error| ApiError { status: StatusCode::BAD_REQUEST, ..error.into() })?;
    let response = client.service.operate_diff(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &[])?;
    Ok(Accepted(StartedDiff { id: response.id, attached: response.attached }))
}

async fn stop_diff(client: Client, parameters: Parameters, _: NoBody) -> Result<Done, ApiError> {
    let task = parameters.path_value("task-name").to_owned();
    let request = OperateDiffRequest { op: DiffOp::Stop.into(), task, ..Default::default() };
    let response = client.service.operate_diff(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &[]).map(|()| Done)
}

async fn get_diff(client: Client, parameters: Parameters, _: NoBody) -> Result<Found<Diff>, ApiError> {
    let samples = parameters.flag("with_samples").unwrap_or(false);
    let tables = samples || parameters.flag("with_tables").unwrap_or(false);
    let request = GetDiffRequest {
        task: parameters.path_value("task-name").to_owned(),
        sources: parameters.list("source_name_list"),
        tables,
        samples,
        wait_ms: parameters.number("wait_ms").unwrap_or(0).try_into().unwrap_or(u32::MAX),
    };

    let mut diff = fetch_diff(&client, request.clone()).await?;
    if !tables {
        if let Some(state) = state_from_totals(&diff) {
            return Ok(Found(diff_json(diff, state, false)));
        }
        // The caller does not want the tables, but the state depends on them.
        diff = fetch_diff(&client, GetDiffRequest { tables: true, wait_ms: 0, ..request }).await?;
    }

    let state = DiffVerdict::from_tables(&diff, &diff.selected_tables).state();
    Ok(Found(diff_json(diff, state, tables)))
}

async fn fetch_diff(client: &Client, request: GetDiffRequest) -> Result<GetDiffResponse, ApiError> {
    let response = client.service.get_diff(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &[])?;
    Ok(response)
}

async fn get_diff_sql(client: Client, parameters: Parameters, _: NoBody) -> Result<Found<DiffSql>, ApiError> {
    let id = parameters.path_value("diff-id").parse();
    let request = GetDiffSqlRequest {
        task: parameters.path_value("task-name").to_owned(),
        source: parameters.path_value("source-name").to_owned(),
        id: id.map_err(|_| not_found("the diff id in the path is not a number"))?,
        page: parameters.number("page").unwrap_or(0),
    };
    let response = client.service.get_diff_sql(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &[])?;
    Ok(Found(DiffSql { sql: response.sql, next_page: response.next_page }))
}
