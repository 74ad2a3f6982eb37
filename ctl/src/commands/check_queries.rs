//! `check-queries`: tries the application's SQL on the target.

use crate::args::CheckQueriesArgs;
use crate::context::Context;
use crate::cutover::{CutoverClient, format_checks};
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::query_log::QueryLog;
use crate::terminal::Screen;
use crate::view::cutover::render_checklist;
use dm_proto::error::{Code, Error};
use dm_proto::pb::{CutoverCheckState, QueryCheck};
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

/// Runs the command. A problem gives the exit code 1.
pub(super) async fn run_check_queries(context: &Context, args: CheckQueriesArgs) -> Result<String, Failure> {
    let log = args.queries.as_deref().map(read_log).transpose()?.unwrap_or_default();
    let mut statements = Vec::from_iter(log.statements.into_values());
    statements.sort_by(|one, other| one.sql.cmp(&other.sql));
    let request = QueryCheck {
        statements,
        omitted_executions: log.omitted,
        compare_results: args.compare_results,
        timeout_ms: args.timeout.as_millis() as u64,
    };

    let mut checks = CutoverClient::new(context, resolve_task_name(args.task)).check_queries(request).await?;
    let has_passed = checks.iter().all(|check| check.state() == CutoverCheckState::CutoverCheckPassed);

    // The notes name what was not tried. The user must not overlook them, but they are no problem of a statement.
    for note in checks.iter_mut().filter(|check| check.is_consequence && !check.is_blocker()) {
        note.set_state(CutoverCheckState::CutoverCheckWarning);
    }

    let text = if context.output_or_auto().is_table() {
        let screen = Screen::detect();
        screen.render(&render_checklist(&checks, true, &screen))
    } else {
        format_checks(&checks, has_passed)?
    };
    let stdout = text + "\n";
    if has_passed { Ok(stdout) } else { Err(Failure::Report { code: 1, stdout, error: None }) }
}

fn read_log(path: &Path) -> Result<QueryLog, Error> {
    let failed = |cause: String| {
        Code::CutoverRejected
            .error(format!("cannot read the statements in {}", path.display()))
            .with_cause(cause)
            .with_workaround("Specify an uncompressed slow or general query log after --queries.")
    };
    let log = File::open(path)
        .and_then(|file| QueryLog::read(BufReader::new(file)))
        .map_err(|error| failed(error.to_string()))?;
    if log.statements.is_empty() { Err(failed("the file has none".to_owned())) } else { Ok(log) }
}
