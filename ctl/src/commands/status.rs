//! `query-status`.

use super::{compact, overview};
use crate::args::QueryStatus;
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::task_name;
use crate::output::say;
use crate::terminal::Screen;
use crate::{jsonpb, table, view};
use dm_proto::pb::{QueryStatusListRequest, QueryStatusListResponse};
use std::io::IsTerminal;
use std::time::Duration;

/// The status of a task on these sources; an empty name or list means all.
pub(super) async fn ask(
    context: &mut Context,
    name: String,
    sources: Vec<String>,
) -> Result<QueryStatusListResponse, Failure> {
    let options = CallOptions { timeout: Some(context.rpc_timeout), ..Default::default() };
    let request = QueryStatusListRequest { name, sources };
    context.masters.call(request, options, async |mut c, r| c.query_status(r).await).await
}

/// The status for people: on a terminal from the masters' overview, elsewhere in the columns that scripts know.
async fn table(context: &mut Context, name: &str, sources: &[String], more: bool) -> Result<String, Failure> {
    let overview = overview::ask(&mut context.masters, name, sources, context.rpc_timeout).await?;
    // Why a name is refused, query-status says in DM's words.
    let overview = overview.filter(|overview| overview.result);
    if let Some(overview) = overview.as_ref().filter(|_| std::io::stdout().is_terminal()) {
        return Ok(view::status(overview, more, &Screen::now()));
    }
    let mut text = table::status(&ask(context, name.to_owned(), sources.to_vec()).await?);
    if let Some(overview) = overview.filter(|overview| !overview.findings.is_empty()) {
        text.push_str(if text.is_empty() { "" } else { "\n\n" });
        text.push_str(&view::findings_only(&overview));
    }
    Ok(text)
}

/// Gives the table. With `--watch` it prints it again and again until it is interrupted or nobody reads the output, and goes on when a
/// call fails.
pub(super) async fn show(
    context: &mut Context,
    args: QueryStatus,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let name = args.task.map(task_name).unwrap_or_default();
    loop {
        let text = table(context, &name, &sources, args.more).await;
        let Some(seconds) = args.watch else { return Ok(text? + "\n") };
        let text = text.unwrap_or_else(|failure| failure.texts().1);
        // Clears the screen.
        let head = if Screen::now().moves_cursor { "\u{1b}[H\u{1b}[2J" } else { "" };
        if !say(&format!("{head}{text}\n")) {
            return Ok(String::new());
        }
        tokio::time::sleep(Duration::from_secs(seconds.max(1))).await;
    }
}

/// The status as DM prints it.
pub(super) async fn query(
    context: &mut Context,
    args: QueryStatus,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let name = args.task.map(task_name).unwrap_or_default();
    let short = name.is_empty() && sources.is_empty() && !args.more;
    let mut answer = ask(context, name, sources).await?;
    if !args.more {
        // Scripts count words in this output.
        answer.sources.iter_mut().flat_map(|s| &mut s.sub_task_status).for_each(|s| s.target_profile = None);
    }
    // DM 1.0's `query-error` comes here for its table.
    if context.prints_tables() {
        return Ok(table::status(&answer));
    }
    if short && answer.result && answer.sources.iter().all(|s| s.result) {
        return jsonpb::plain(&compact::of(&answer));
    }
    jsonpb::print(&answer, "QueryStatusListResponse")
}
