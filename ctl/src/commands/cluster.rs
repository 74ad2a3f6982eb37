//! The commands of `cluster` that contact the masters.

use super::overview::{fetch_overview_or_quorum_loss, quorum_loss_failure, unsupported_command_error};
use crate::args::ClusterCommand;
use crate::client::{CallOptions, none_if_unimplemented};
use crate::context::Context;
use crate::failure::Failure;
use crate::retry::retry_until;
use crate::terminal::{Screen, escape_controls_in_json};
use crate::{go_json, jsonpb, view};
use dm_proto::pb::{ClusterOp, OperateClusterRequest};
use serde_json::Value;
use tokio::time::Instant;

/// The fields of the overview that describe the members.
const STATUS_FIELDS: [&str; 9] =
    ["result", "msg", "clusterId", "leader", "failureTolerance", "standby", "masters", "workers", "findings"];

pub(super) async fn show_status(context: &mut Context, deadline: Option<Instant>) -> Result<String, Failure> {
    if deadline.is_some() {
        let request = OperateClusterRequest { op: ClusterOp::CheckMembers.into(), ..Default::default() };
        let checked = retry_until(deadline, async || send(context, request.clone()).await).await?;
        checked.ok_or_else(|| unsupported_command_error("cluster status --wait"))?;
    }

    let response = fetch_overview_or_quorum_loss(&mut context.masters, "", &[], context.rpc_timeout).await?;
    let mut overview = response.ok_or_else(|| unsupported_command_error("cluster status"))?;
    if overview.quorum_loss.is_some() {
        return Err(quorum_loss_failure(&overview));
    }
    if !overview.result {
        return Err(Failure::message(overview.msg));
    }

    overview.findings.retain(|finding| finding.task.is_empty() && finding.source.is_empty());
    if context.output_or_auto().is_table() {
        let screen = Screen::detect();
        return Ok(screen.render(&view::render_cluster(&overview, &screen)) + "\n");
    }

    let json = jsonpb::format_message(&overview, "GetOverviewResponse")?;
    let mut fields: serde_json::Map<String, Value> = serde_json::from_str(&json).map_err(Failure::message)?;
    fields.retain(|name, _| STATUS_FIELDS.contains(&name.as_str()));
    Ok(escape_controls_in_json(&go_json::format_value(&fields.into())) + "\n")
}

pub(super) async fn operate(context: &mut Context, command: ClusterCommand) -> Result<String, Failure> {
    let mut request = OperateClusterRequest::default();
    let op = match command {
        ClusterCommand::AcceptHistory => ClusterOp::AcceptHistory,
        ClusterCommand::RotateKey => ClusterOp::RotateKey,
        ClusterCommand::TransferLeader { master } => {
            request.master = master;
            ClusterOp::TransferLeader
        }
        ClusterCommand::Retire { cluster_id, cancel } => {
            request.cluster_id = cluster_id;
            if cancel { ClusterOp::CancelRetirement } else { ClusterOp::RetireCluster }
        }
        // The caller handles these commands.
        ClusterCommand::Status { .. }
        | ClusterCommand::Files(_)
        | ClusterCommand::Removal(_)
        | ClusterCommand::ListAccess => ClusterOp::InvalidClusterOp,
    };
    request.set_op(op);
    send(context, request).await?.ok_or_else(|| unsupported_command_error("cluster"))
}

/// Returns the message of a successful operation, or `None` from masters of an earlier release.
async fn send(context: &mut Context, request: OperateClusterRequest) -> Result<Option<String>, Failure> {
    let call = context.masters.call(request, CallOptions::default(), async |mut c, r| {
        none_if_unimplemented(c.operate_cluster(r).await)
    });
    let Some(response) = call.await? else { return Ok(None) };
    if response.result { Ok(Some(response.msg)) } else { Err(Failure::message(response.msg)) }
}
