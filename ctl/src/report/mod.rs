//! The report of a task: fetches its facts from the masters, and saves them as one HTML or Markdown file.
//!
//! `content` decides what the report says, as a `Document` of plain text. `html` and `markdown` only format and escape
//! that text, so no name can become markup.

mod content;
mod document;
mod file;
mod html;
mod markdown;

pub(crate) use file::{Existing, default_name, write_report};

use crate::args::ReportFormat;
use crate::client::{CallOptions, none_if_unimplemented};
use crate::context::Context;
use crate::failure::Failure;
use crate::private_cluster::restoring_statements;
use dm_proto::error::Code;
use dm_proto::pb::{GetReportRequest, TaskReport};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The masters limit their own waits to less than this, and name what has not arrived.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Fetches the facts of a task's report.
pub(crate) async fn fetch_report(context: &mut Context, task: &str) -> Result<TaskReport, Failure> {
    let request = GetReportRequest { task: task.to_owned() };
    let options = CallOptions { timeout: Some(FETCH_TIMEOUT), ..Default::default() };
    let call =
        context.masters.call(request, options, async |mut c, r| none_if_unimplemented(c.get_report(r).await));

    let Some(response) = call.await? else {
        let message =
            format!("cannot write the report of task {task}, because a master runs an earlier version");
        let advice = "Upgrade all masters, then run the command again.";
        return Err(Code::InvalidOperation.error(message).with_workaround(advice).into());
    };
    response.report.ok_or(Failure::Message(response.msg))
}

/// Returns the text of the report's file.
pub(crate) fn render_report(context: &Context, report: &TaskReport, format: ReportFormat) -> String {
    let addresses = Vec::from_iter(report.servers.iter().map(|server| server.address.as_str()));
    let settings = restoring_statements(context.data_dir.as_deref(), &report.task, &addresses);
    let document = content::describe(report, &settings, context.wording);
    match format {
        ReportFormat::Html => html::render(&document),
        ReportFormat::Markdown => markdown::render(&document),
    }
}

/// Saves the report of `task` without replacing any file, and returns its path. `destination` is a file or a directory.
/// The default is the current directory, unless that would be removed together with the migration's data directory.
pub(crate) async fn save_report(
    context: &mut Context,
    task: &str,
    destination: Option<&Path>,
    data_dir: Option<&Path>,
) -> Result<PathBuf, Failure> {
    let report = fetch_report(context, task).await?;
    let path = match destination {
        Some(path) if !path.is_dir() => path.to_owned(),
        Some(directory) => directory.join(default_name(&report, ReportFormat::Html)),
        None => file::directory_outside(data_dir)?.join(default_name(&report, ReportFormat::Html)),
    };

    let text = render_report(context, &report, ReportFormat::of_file(&path));
    Ok(write_report(&path, &text, Existing::KeepBoth)?)
}
