//! `query-status`.

use super::{overview, status_summary};
use crate::{
    args::QueryStatus,
    client::CallOptions,
    context::Context,
    failure::Failure,
    files::resolve_task_name,
    jsonpb,
    output::write_stdout,
    table,
    terminal::{Screen, escape_controls_in_json},
    view,
};
use dm_proto::pb::{QueryStatusListRequest, QueryStatusListResponse};
use std::io::IsTerminal;
use std::time::Duration;

/// Fetches the status of task `name` on `sources`. An empty name or list selects all.
pub(super) async fn fetch_status(
    context: &mut Context,
    name: String,
    sources: Vec<String>,
) -> Result<QueryStatusListResponse, Failure> {
    let options = CallOptions { timeout: Some(context.rpc_timeout), ..Default::default() };
    let request = QueryStatusListRequest { name, sources };
    let response = context.masters.call(request, options, async |mut c, r| c.query_status(r).await).await?;
    context.has_failed |= !response.result;
    Ok(response)
}

/// Fetches the status and formats it as a table: the overview on a terminal, and DM's columns followed by the
/// findings elsewhere.
async fn fetch_status_table(
    context: &mut Context,
    name: &str,
    sources: &[String],
    show_details: bool,
) -> Result<String, Failure> {
    let overview =
        overview::fetch_overview_or_quorum_loss(&mut context.masters, name, sources, context.rpc_timeout)
            .await?;
    if let Some(response) = overview.as_ref().filter(|response| response.quorum_loss.is_some()) {
        return Err(overview::quorum_loss_failure(response));
    }

    // If the masters reject the name, fall back to `QueryStatus`, which reports the error in DM's wording.
    let overview = overview.filter(|overview| overview.result);
    if let Some(overview) = &overview
        && std::io::stdout().is_terminal()
    {
        return Ok(view::render_status(overview, show_details, &Screen::detect()));
    }

    let status = fetch_status(context, name.to_owned(), sources.to_vec()).await?;
    let mut text = table::format_status(&status, &Screen::detect());
    if let Some(overview) = overview.filter(|overview| !overview.findings.is_empty()) {
        if !text.is_empty() {
            text.push_str("\n\n");
        }
        text.push_str(&view::render_plain_findings(&overview));
    }
    Ok(text)
}

/// Returns the status table. With `--watch`, prints it periodically, including errors, until dmctl is
/// interrupted or standard output is closed. With `--output json`, prints a document each time.
pub(super) async fn show_status(
    context: &mut Context,
    args: QueryStatus,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let name = args.task.map(resolve_task_name).unwrap_or_default();
    let is_json = context.prints_strict_json();
    loop {
        let text = if is_json {
            let once = QueryStatus { task: Some(name.clone()), more: args.more, watch: None };
            query_status(context, once, sources.clone()).await.map(|json| escape_controls_in_json(&json))
        } else {
            fetch_status_table(context, &name, &sources, args.more).await
        };
        let Some(seconds) = args.watch else { return Ok(text? + "\n") };
        let text = text.unwrap_or_else(|failure| {
            let printed = failure.format(context.output, &[]);
            if printed.stdout.is_empty() { printed.stderr } else { printed.stdout }
        });
        let clear_screen =
            if Screen::detect().supports_escapes && !is_json { "\u{1b}[H\u{1b}[2J" } else { "" };
        if !write_stdout(&format!("{clear_screen}{text}\n")) {
            return Ok(String::new());
        }
        tokio::time::sleep(Duration::from_secs(seconds.max(1))).await;
    }
}

/// Fetches the status and returns it in DM's format. Without a task, a source or `--more`, returns one entry
/// per task.
pub(super) async fn query_status(
    context: &mut Context,
    args: QueryStatus,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let name = args.task.map(resolve_task_name).unwrap_or_default();
    let short = name.is_empty() && sources.is_empty() && !args.more;
    let mut response = fetch_status(context, name, sources).await?;
    if !args.more {
        // Omit the fields that DM lacks, because scripts count words in this output.
        for subtask in response.sources.iter_mut().flat_map(|source| &mut source.sub_task_status) {
            subtask.target_profile = None;
        }
    }

    // Only DM 1.0's `query-error` reaches this function with table output.
    if context.prints_tables() {
        return Ok(table::format_status(&response, &Screen::detect()));
    }
    if short && response.result && response.sources.iter().all(|s| s.result) {
        return jsonpb::format_struct(&status_summary::summarise_tasks(&response));
    }
    jsonpb::format_message(&response, "QueryStatusListResponse")
}
