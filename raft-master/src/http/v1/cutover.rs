//! The `/tasks/{task-name}/cutover` endpoints.
use axum::http::Method;
use dm_proto::pb::{
    CutoverOp, GetCutoverRequest, OperateCutoverRequest, OperateCutoverResponse, master_server::Master,
};
use dm_proto::{cutover::MAX_TIMEOUT, pb::CutoverOptions};

use super::{
    api_error::ApiError,
    bodies::{Accepted, Body, Found, NoBody, OptionalBody},
    client::{Client, check_response},
    operations::{OperationInfo, Operations},
    parameters::{Parameters, Query},
    schema::{AcceptedCutover, Cutover, CutoverPlan, FinishCutoverRequest, SwitchRequest},
    translate::{cutover_json, cutover_options, cutover_plan_json},
};

const GET_QUERY: &[Query] = &[
    Query::Number(
        "wait_ms",
        "Wait this long, but at most 30 s, while `timeline` has `known_events` entries.",
    ),
    Query::Number("known_events", "The length of `timeline` in the previous response."),
];

/// Registers the cutover endpoints.
pub(super) fn register(operations: &mut Operations) {
    let info = |id, summary| OperationInfo { id, summary, query: &[], errors: &[404, 409] };
    let get = OperationInfo {
        query: GET_QUERY,
        ..info("getCutover", "Shows the running or the last switch of a task.")
    };
    operations.add(Method::GET, "/tasks/{task-name}/cutover", get, get_cutover);
    let check = info("checkCutover", "Returns the checklist of a switch to the target, and changes nothing.");
    operations.add(Method::POST, "/tasks/{task-name}/cutover/check", check, check_switch::<false>);
    let start = info("startCutover", "Starts to stop writes on the sources and to open the target.");
    operations.add(Method::POST, "/tasks/{task-name}/cutover", start, start_switch::<false>);
    let check = info("checkCutoverBack", "Returns the checklist of a switch back, and changes nothing.");
    operations.add(Method::POST, "/tasks/{task-name}/cutover/back/check", check, check_switch::<true>);
    let back = info("startCutoverBack", "Starts to stop writes on the target and to open the sources.");
    operations.add(Method::POST, "/tasks/{task-name}/cutover/back", back, start_switch::<true>);
    let undo = info("undoCutover", "Cancels a switch that has not reached the point of no return.");
    operations.add(Method::POST, "/tasks/{task-name}/cutover/undo", undo, undo_switch);
    let finish = info("finishCutover", "Ends a cutover, and removes its tasks and meta tables.");
    operations.add(Method::POST, "/tasks/{task-name}/cutover/finish", finish, finish_cutover);
}

async fn check_switch<const BACK: bool>(
    client: Client,
    parameters: Parameters,
    OptionalBody(body): OptionalBody<SwitchRequest>,
) -> Result<Found<CutoverPlan>, ApiError> {
    let response = operate(&client, &parameters, CutoverOp::Check, switch_request(body, BACK)?).await?;
    Ok(Found(cutover_plan_json(response)))
}

async fn start_switch<const BACK: bool>(
    client: Client,
    parameters: Parameters,
    Body(body): Body<SwitchRequest>,
) -> Result<Accepted<AcceptedCutover>, ApiError> {
    operate(&client, &parameters, CutoverOp::Start, switch_request(body, BACK)?).await.map(accepted)
}

async fn undo_switch(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Accepted<AcceptedCutover>, ApiError> {
    operate(&client, &parameters, CutoverOp::Undo, OperateCutoverRequest::default()).await.map(accepted)
}

async fn finish_cutover(
    client: Client,
    parameters: Parameters,
    OptionalBody(body): OptionalBody<FinishCutoverRequest>,
) -> Result<Accepted<AcceptedCutover>, ApiError> {
    let options = Some(CutoverOptions { allow: body.allow.unwrap_or_default(), ..Default::default() });
    let request = OperateCutoverRequest { options, force: body.force.unwrap_or(false), ..Default::default() };
    operate(&client, &parameters, CutoverOp::Finish, request).await.map(accepted)
}

async fn get_cutover(client: Client, parameters: Parameters, _: NoBody) -> Result<Found<Cutover>, ApiError> {
    let number = |name: &str| u32::try_from(parameters.number(name).unwrap_or(0)).unwrap_or(u32::MAX);
    let task = parameters.path_value("task-name").to_owned();
    let request =
        GetCutoverRequest { task, wait_ms: number("wait_ms"), known_events: number("known_events") };
    let response = client.service.get_cutover(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &[])?;
    Ok(Found(cutover_json(response)))
}

fn switch_request(body: SwitchRequest, back: bool) -> Result<OperateCutoverRequest, ApiError> {
    let options = cutover_options(&body, back);
    // The leader rejects an invalid option with the same code as a conflict, which would have status 409. So the
    // timeout is checked here, to respond with 400.
    if options.timeout() > MAX_TIMEOUT {
        return Err(ApiError::bad_request(format!(
            "`timeout_ms` must be at most {}",
            MAX_TIMEOUT.as_millis()
        )));
    }
    let plan_digest = body.plan_digest.unwrap_or_default();
    Ok(OperateCutoverRequest { options: Some(options), plan_digest, ..Default::default() })
}

async fn operate(
    client: &Client,
    parameters: &Parameters,
    op: CutoverOp,
    request: OperateCutoverRequest,
) -> Result<OperateCutoverResponse, ApiError> {
    let task = parameters.path_value("task-name").to_owned();
    let request = OperateCutoverRequest { op: op.into(), task, ..request };
    let response = client.service.operate_cutover(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &[]).map(|()| response)
}

fn accepted(response: OperateCutoverResponse) -> Accepted<AcceptedCutover> {
    Accepted(AcceptedCutover { id: response.id, attached: response.attached })
}
