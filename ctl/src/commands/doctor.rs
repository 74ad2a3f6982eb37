//! `doctor`: reports current problems and risks.

use super::overview::unknown_to_masters;
use crate::args::Output;
use crate::client::{CallOptions, if_known};
use crate::context::Context;
use crate::failure::Failure;
use crate::terminal::{Screen, escaped};
use crate::{jsonpb, view};
use dm_proto::pb::{DiagnoseRequest, Severity};

/// Has the masters check the cluster and returns the report. A report with a critical finding is returned as
/// `Critical`.
pub(super) async fn run(context: &mut Context, sources: &[String]) -> Result<String, Failure> {
    if !sources.is_empty() {
        return Err(Failure::message("doctor always checks the whole cluster: omit `-s`"));
    }
    let options = CallOptions { timeout: Some(context.rpc_timeout), ..Default::default() };
    let call =
        context.masters.call(DiagnoseRequest {}, options, async |mut c, r| if_known(c.diagnose(r).await));
    let response = call.await?.ok_or_else(|| unknown_to_masters("doctor"))?;
    if !response.result {
        return Err(Failure::message(response.msg));
    }
    // DM has no such command, so no existing script expects JSON on a terminal.
    let text = match context.output.unwrap_or(Output::Auto).is_table() {
        true => view::diagnosis(&response, response.now_ms, &Screen::now()),
        false => escaped(&jsonpb::print(&response, "DiagnoseResponse")?),
    } + "\n";
    match response.findings.iter().any(|finding| finding.severity() == Severity::Critical) {
        true => Err(Failure::Critical(text)),
        false => Ok(text),
    }
}
