//! `diff --show-repairs`: prints the target rows that repairs have deleted or overwritten.

use super::DiffCommand;
use crate::args::DiffArgs;
use crate::context::Context;
use crate::diff::{DiffDetail, DiffScope};
use crate::failure::Failure;
use crate::jsonpb::format_struct;
use crate::terminal::{escape_controls, escape_controls_in_json};
use chrono::{DateTime, SecondsFormat};
use dm_proto::pb::RepairedRow;
use serde_json::{Value, json};

/// Returns one line for each row, oldest first, or a JSON document.
pub(super) async fn show_repaired_rows(
    context: &mut Context,
    args: &DiffArgs,
    scope: DiffScope,
) -> Result<String, Failure> {
    let mut command = DiffCommand::new(context, args, scope).await?;
    if command.sources.is_empty() {
        // The master names the unknown task or source.
        command.client.fetch(&command.scope, DiffDetail::Summary).await?;
    }

    let mut rows = Vec::new();
    for source in &command.sources {
        let found = command.client.fetch_repaired_rows(&command.scope, source).await?;
        rows.extend(found.into_iter().map(|row| (source, row)));
    }
    rows.sort_by_key(|(_, row)| row.repaired_at_ms);

    if !context.output_or_auto().is_table() {
        let rows: Value = rows.iter().map(|(source, row)| row_json(source, row)).collect();
        let document = json!({ "result": true, "msg": "", "task": command.scope.task, "rows": rows });
        return Ok(escape_controls_in_json(&format_struct(&document)?) + "\n");
    }
    if rows.is_empty() {
        return Ok("No repair has deleted or overwritten a row.\n".to_owned());
    }
    let line =
        |row: &RepairedRow| format!("{}  {}  {}  {}", format_time(row), row.table, row.action, row.values);
    Ok(rows.iter().map(|(_, row)| escape_controls(&line(row).replace('\n', "\\n")) + "\n").collect())
}

fn row_json(source: &str, row: &RepairedRow) -> Value {
    json!({
        "repairedAt": format_time(row),
        "source": source,
        "table": row.table,
        "action": row.action,
        "values": row.values,
    })
}

fn format_time(row: &RepairedRow) -> String {
    let time = i64::try_from(row.repaired_at_ms).ok().and_then(DateTime::from_timestamp_millis);
    time.unwrap_or_default().to_rfc3339_opts(SecondsFormat::Secs, true)
}
