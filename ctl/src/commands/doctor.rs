//! `doctor`: reports current problems and risks.

use super::overview::{fetch_overview_or_quorum_loss, quorum_loss_failure, unsupported_command_error};
use crate::client::{CallOptions, none_if_unimplemented};
use crate::context::Context;
use crate::failure::Failure;
use crate::terminal::{Screen, escape_controls_in_json};
use crate::{jsonpb, view};
use dm_proto::error::Code;
use dm_proto::error_text::has_code;
use dm_proto::finding::certificate_expiry_finding;
use dm_proto::pb::{DiagnoseRequest, Severity};

/// Has the masters check the cluster and returns the report. A report with a critical finding is returned as
/// a failure.
pub(super) async fn run_doctor(context: &mut Context, sources: &[String]) -> Result<String, Failure> {
    if !sources.is_empty() {
        return Err(Failure::message("doctor always checks the whole cluster: omit `-s`"));
    }

    let options = CallOptions { timeout: Some(context.rpc_timeout), ..Default::default() };
    let call = context
        .masters
        .call(DiagnoseRequest {}, options, async |mut c, r| none_if_unimplemented(c.diagnose(r).await));
    let mut response = match call.await {
        Ok(response) => response.ok_or_else(|| unsupported_command_error("doctor"))?,
        Err(failure) => return Err(explain_failure(context, failure).await),
    };
    if !response.result {
        return Err(Failure::message(response.msg));
    }

    let own_facts = dm_net::process_facts(context.masters.security(), "");
    response.findings.extend(certificate_expiry_finding(
        "this user (--ssl-cert)",
        &own_facts,
        response.now_ms,
    ));
    response.findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));

    // DM has no such command, so no existing script expects JSON on a terminal.
    let text = if context.output_or_auto().is_table() {
        view::render_doctor_report(&response, response.now_ms, &Screen::detect())
    } else {
        escape_controls_in_json(&jsonpb::format_message(&response, "DiagnoseResponse")?)
    };
    let stdout = text + "\n";

    let is_critical = response.findings.iter().any(|finding| finding.severity() == Severity::Critical);
    if is_critical { Err(Failure::Report { code: 2, stdout, error: None }) } else { Ok(stdout) }
}

/// Replaces the error about a missing leader by a report of the masters, if the output is a table.
async fn explain_failure(context: &mut Context, failure: Failure) -> Failure {
    if !context.output_or_auto().is_table() || !has_code(&failure.text(), Code::NotLeader) {
        return failure;
    }
    match fetch_overview_or_quorum_loss(&mut context.masters, "", &[], context.rpc_timeout).await {
        Ok(Some(response)) if response.quorum_loss.is_some() => quorum_loss_failure(&response),
        _ => failure,
    }
}
