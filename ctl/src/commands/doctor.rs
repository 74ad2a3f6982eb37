//! `doctor`: what hurts, and what will.

use super::overview::unknown_to_masters;
use crate::args::Output;
use crate::client::{CallOptions, if_known};
use crate::context::Context;
use crate::failure::Failure;
use crate::terminal::{Screen, escaped};
use crate::{jsonpb, view};
use dm_proto::pb::{DiagnoseRequest, Severity};

pub(super) async fn run(context: &mut Context, sources: &[String]) -> Result<String, Failure> {
    if !sources.is_empty() {
        return Err(Failure::message("doctor examines the whole cluster: please leave out `-s`"));
    }
    let options = CallOptions { timeout: Some(context.rpc_timeout), ..Default::default() };
    let asked =
        context.masters.call(DiagnoseRequest {}, options, async |mut c, r| if_known(c.diagnose(r).await));
    let answer = asked.await?.ok_or_else(|| unknown_to_masters("doctor"))?;
    if !answer.result {
        return Err(Failure::message(answer.msg));
    }
    // No script of DM's time calls it, so a terminal gets the form for people unasked.
    let text = match context.output.unwrap_or(Output::Auto).is_table() {
        true => view::diagnosis(&answer, answer.now_ms, &Screen::now()),
        false => escaped(&jsonpb::print(&answer, "DiagnoseResponse")?),
    } + "\n";
    match answer.findings.iter().any(|finding| finding.severity() == Severity::Critical) {
        true => Err(Failure::Critical(text)),
        false => Ok(text),
    }
}
