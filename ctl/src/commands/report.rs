//! `report`: writes the record of a migration to a file.

use crate::args::{ReportArgs, ReportFormat};
use crate::context::Context;
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::go_json::format_value;
use crate::output::write_stderr;
use crate::report::{Existing, default_name, fetch_report, render_report, save_report, write_report};
use crate::table::format_text;
use crate::terminal::{Screen, escape_controls};
use crate::wording::Wording;
use dm_proto::error::shell_word;
use serde_json::json;
use std::path::Path;

pub(super) async fn run_report(context: &mut Context, args: ReportArgs) -> Result<String, Failure> {
    let report = fetch_report(context, &resolve_task_name(args.task)).await?;
    let format =
        args.format.or(args.file.as_deref().map(ReportFormat::of_file)).unwrap_or(ReportFormat::Html);
    let text = render_report(context, &report, format);

    let path = match &args.file {
        Some(file) if file == Path::new("-") && context.prints_strict_json() => {
            return Ok(super::wrap_in_json("report", &text));
        }
        Some(file) if file == Path::new("-") => return Ok(text),
        Some(file) if args.overwrite => write_report(file, &text, Existing::Overwrite)?,
        Some(file) => write_report(file, &text, Existing::Refuse)?,
        None => write_report(default_name(&report, format).as_ref(), &text, Existing::KeepBoth)?,
    };

    let missing = Vec::from_iter(report.missing.iter().map(|text| context.wording.apply(text)));
    if context.prints_strict_json() {
        let file = path.to_string_lossy();
        return Ok(
            format_value(&json!({ "result": true, "msg": "", "file": file, "missing": missing })) + "\n"
        );
    }

    let mut lines = Vec::from_iter(missing.iter().map(|text| format!("Incomplete: {text}")));
    lines.push(format!("Saved the report to {}", path.display()));
    let screen = if context.prints_tables() { Screen::detect() } else { Screen::PIPE };
    Ok(format_text(&lines.join("\n"), &screen) + "\n")
}

/// Returns the text that follows the output of `cutover --finish`. On a private cluster that no `dmctl migrate` runs,
/// it saves the report, because the user is about to delete the data directory.
pub(super) async fn offer_after_finish(context: &mut Context, task: &str) -> String {
    let is_json = !context.output_or_auto().is_table();
    if context.wording != Wording::FlagsWithoutCluster {
        let advice = format!("\nTo write the report: dmctl report {}\n", shell_word(task));
        return if is_json { String::new() } else { escape_controls(&advice) };
    }

    let data_dir = context.data_dir.clone();
    let notice = match save_report(context, task, None, data_dir.as_deref()).await {
        Ok(path) => format!("Saved the report to {}", path.display()),
        Err(failure) => format!("The cutover is finished, but its report was not saved: {}", failure.text()),
    };
    let notice = format!("\n{}\n", escape_controls(&notice));
    if is_json {
        write_stderr(&notice);
        return String::new();
    }
    notice
}
