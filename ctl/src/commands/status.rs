//! `query-status`.

use super::compact;
use crate::args::{Output, QueryStatus};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::task_name;
use crate::output::say;
use crate::{jsonpb, table};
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

/// Prints the status again and again until it is interrupted or nobody reads the output. It goes on when a call fails.
async fn watch(
    context: &mut Context,
    name: &str,
    sources: &[String],
    pause: Duration,
) -> Result<String, Failure> {
    let terminal = std::io::stdout().is_terminal();
    loop {
        let text = match ask(context, name.to_owned(), sources.to_vec()).await {
            Ok(answer) => table::status(&answer),
            Err(failure) => failure.texts().1,
        };
        // Clears the screen.
        let head = if terminal { "\u{1b}[H\u{1b}[2J" } else { "" };
        if !say(&format!("{head}{text}\n")) {
            return Ok(String::new());
        }
        tokio::time::sleep(pause).await;
    }
}

pub(super) async fn query(
    context: &mut Context,
    args: QueryStatus,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let name = args.task.map(task_name).unwrap_or_default();
    if let Some(seconds) = args.watch {
        return watch(context, &name, &sources, Duration::from_secs(seconds.max(1))).await;
    }
    let short = name.is_empty() && sources.is_empty() && !args.more;
    let mut answer = ask(context, name, sources).await?;
    if !args.more {
        // Scripts count words in this output.
        answer.sources.iter_mut().flat_map(|s| &mut s.sub_task_status).for_each(|s| s.target_profile = None);
    }
    if context.output == Output::Table {
        return Ok(table::status(&answer));
    }
    if short && answer.result && answer.sources.iter().all(|s| s.result) {
        return jsonpb::plain(&compact::of(&answer));
    }
    jsonpb::print(&answer, "QueryStatusListResponse")
}
