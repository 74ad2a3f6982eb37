//! Stores the statements of a repair as a script, for `dmctl diff --fix-sql`.
use std::collections::BTreeMap;

use dm_schema::diff::RepairStatement;
use dm_target::{DiffWriter, SCRIPT_IS_CURRENT, ScriptSection};
use dm_worker_core::{target_server::classify_target_error, verification};
use dm_worker_db::failure::Failure;

use super::{
    RepairOutcome,
    statements::{Step, StepOptions, plan_steps},
};
use crate::{
    compare::{Comparison, ConfirmedRows},
    context::{DiffContext, ScriptGuard},
};

/// Statements are collected up to this size before they are stored.
const MAX_BUFFERED_BYTES: usize = 1 << 20;

/// Appends the statements for the `confirmed` differences to the script, and returns an outcome for each entry.
/// `row_requests` comes from the pair in which they were confirmed.
pub(crate) async fn append_to_script(
    comparison: Comparison<'_>,
    row_requests: u64,
    confirmed: &[ConfirmedRows<'_>],
) -> Result<Vec<RepairOutcome>, Failure> {
    let Comparison { diff, plan, .. } = comparison;
    let options = StepOptions { reinserts: true, guard: Some(SCRIPT_IS_CURRENT) };
    let item = plan.group.target.quoted();
    let serial = verification::current_serial(&diff.servers.context).await?;
    let mut guard = diff.script_guard.lock().await;
    let mut writer = diff.writer().await?;

    let mut outcomes = Vec::new();
    let mut sections = BTreeMap::<ScriptSection, String>::new();
    for ConfirmedRows { differences, .. } in confirmed {
        let steps = plan_steps(plan, differences, options);
        for Step { section, statement, count, .. } in steps.as_deref().unwrap_or_default() {
            let guard = guard.get_or_insert(ScriptGuard { row_requests, serial });
            guard.row_requests = guard.row_requests.min(row_requests);

            let line = format_line(&writer, statement);
            let text = sections.entry(*section).or_default();
            for _ in 0..*count {
                text.push_str(&line);
                if text.len() > MAX_BUFFERED_BYTES {
                    writer
                        .append_script(*section, &item, &std::mem::take(text))
                        .await
                        .map_err(|error| classify_target_error(&error))?;
                }
            }
        }
        outcomes.push(steps.err().unwrap_or(RepairOutcome::NotAttempted));
    }

    for (section, text) in sections {
        writer.append_script(section, &item, &text).await.map_err(|error| classify_target_error(&error))?;
    }
    Ok(outcomes)
}

/// Formats a statement together with the session settings that it needs.
fn format_line(writer: &DiffWriter, statement: &RepairStatement) -> String {
    let mut line = format!("{};\n", statement.sql);
    if statement.mode.non_strict {
        line = format!("{};\n{line}{};\n", writer.sql_mode_statement(true), writer.sql_mode_statement(false));
    }
    if statement.utc_offset != 0 {
        line = format!(
            "{};\n{line}{};\n",
            dm_target::time_zone_statement(statement.utc_offset),
            dm_target::time_zone_statement(0)
        );
    }
    line
}

/// Completes the script after the last table.
pub(crate) async fn finish_script(diff: &DiffContext) -> Result<(), Failure> {
    let current_serial = verification::serial_sql(&diff.servers.context).await?;
    let guard = diff.script_guard.lock().await;
    let mut writer = diff.writer().await?;

    let written = match &*guard {
        None => {
            let text = "-- dmctl diff has found no rows to change for this source.\n";
            writer.append_script(ScriptSection::Header, "", text).await
        }
        Some(ScriptGuard { row_requests, serial }) => {
            writer.finish_script(*row_requests, &format!("{current_serial} <=> {serial}")).await
        }
    };
    written.map_err(|error| classify_target_error(&error))
}
