//! Builds a report from the replicated state, the workers and the draft.
use std::time::Duration;

use dm_proto::{
    error::{Code, shell_word},
    pb::{
        CutoverOptions, CutoverStage, DiffObject, DiffObjectState, GetOverviewResponse, GetReportRequest,
        GetReportResponse, ReportedServer, ReportedSwitch, ReportedTables, SubtaskView, TableOrder,
        TaskReport,
    },
    worker::SubtaskTablesRequest,
};
use dm_state::CUTOVERS_SINCE;
use tokio::time::timeout;
use tracing::warn;

use super::{draft, lines, server_text::without_server_errors, task_file};
use crate::{
    api::{
        cutover::check_finish,
        status::list_tables::{for_each_source, task_sources},
        tasks::common::stored_config,
        workers::wait::wait_for_first_reports,
    },
    context::LeaderContext,
    handler_error::HandlerError,
    node::now_ms,
    overview::build_overview,
};

/// The sources of a task share this number of tables, which keeps the response far below the size limit.
const MAX_TABLES: usize = 100_000;
/// A report keeps the latest switches, because a script may repeat a failing switch without end.
const MAX_SWITCHES: usize = 50;
/// The SQL for the clean-up is the only part for which a worker queries the servers, and those may be lost.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// All waits before `--finish` must end within the 10 s for which dmctl waits for its response.
const CLEANUP_TIMEOUT_AT_FINISH: Duration = Duration::from_secs(2);
/// A client requests that SQL just before `--finish`. Within this time, the servers are not queried for it again.
const CLEANUP_REUSE_MS: u64 = 60_000;

/// Returns the report of a task, also after its cutover has finished, and before it has started if it was checked.
pub(crate) async fn get(
    ctx: LeaderContext,
    request: GetReportRequest,
) -> Result<GetReportResponse, HandlerError> {
    let task = &request.task;
    let is_known = ctx.state(|state| state.tasks.contains_key(task) || state.cutovers.contains_key(task));
    if !is_known && draft::load(&ctx, task).pre_check.is_none() {
        let error = Code::TaskNotFound.error(format!("task {task} does not exist"));
        return Err(error.with_workaround("List the tasks with `dmctl query-status`.").into());
    }

    wait_for_first_reports(&ctx, &task_sources(&ctx, task).into_iter().collect()).await?;
    refresh_cleanup(&ctx, task, false, CLEANUP_TIMEOUT).await;
    let mut report = collect(&ctx, task).await;

    // `dmctl migrate` requests a report before it stops its masters, and a later report must not know less.
    let is_settled = ctx.state(|state| state.cutovers.get(task).is_none_or(|c| c.stage().is_settled()));
    if is_settled
        && ctx.state(|state| state.tasks.contains_key(task))
        && ctx.require_cluster_version(CUTOVERS_SINCE).is_ok()
    {
        draft::store(&ctx, task, report.clone()).await;
    }

    report.commands = ctx.state(|state| task_file::data_commands(state, task));
    let missing = describe_missing(&ctx, &report);
    report.missing.extend(missing);
    Ok(GetReportResponse { result: true, msg: String::new(), report: Some(report) })
}

/// Saves the record of the previous switch, which the next one replaces, and the checklist of the next one.
pub(crate) async fn save_before_switch(ctx: &LeaderContext, task: &str, options: &CutoverOptions) {
    let mut report = collect(ctx, task).await;
    report.checklist = None;
    let mut checklist = draft::checklist_for(ctx, task, options);
    if let (Some(checklist), Some(findings)) = (&mut checklist, report.findings.take()) {
        checklist.lines.extend(findings.lines);
    }

    report.switches.push(ReportedSwitch { cutover: None, checklist });
    report.switches.drain(..report.switches.len().saturating_sub(MAX_SWITCHES));
    report.cleanup = None;
    draft::store(ctx, task, report).await;
}

/// Saves everything that `--finish` removes.
pub(crate) async fn save_before_finish(ctx: &LeaderContext, task: &str, forced: bool) {
    if !ctx.state(|state| state.cutovers.get(task).is_some_and(|cutover| cutover.is_active())) {
        return;
    }
    refresh_cleanup(ctx, task, forced, CLEANUP_TIMEOUT_AT_FINISH).await;
    let report = collect(ctx, task).await;
    draft::store(ctx, task, TaskReport { checklist: None, ..report }).await;
}

/// Has the draft's SQL for the clean-up renewed, if a switch has left something to clean up.
async fn refresh_cleanup(ctx: &LeaderContext, task: &str, forced: bool, limit: Duration) {
    let applies = ctx.state(|state| {
        state.cutovers.get(task).is_some_and(|c| c.has_idle_side() && (forced || c.stage().is_settled()))
    });
    let is_recent =
        draft::load(ctx, task).cleanup.is_some_and(|known| known.at_ms + CLEANUP_REUSE_MS > now_ms());
    // The SQL of a forced end is another, and needs no server.
    if !applies || (is_recent && !forced) {
        return;
    }

    match timeout(limit, check_finish(ctx, task, forced)).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => warn!(task, %error, "cannot get the clean-up SQL for a report"),
        Err(_) => warn!(task, "timed out getting the clean-up SQL for a report"),
    }
}

/// Returns the draft, with the current value of each part that can still be read.
async fn collect(ctx: &LeaderContext, task: &str) -> TaskReport {
    let mut report = draft::load(ctx, task);
    report.task = task.to_owned();
    report.created_at_ms = now_ms();
    env!("CARGO_PKG_VERSION").clone_into(&mut report.version);
    add_last_switch(ctx, &mut report);

    let Some(stored) = stored_config(ctx, task) else { return report };
    report.missing.clear();
    match ctx.open_config(&stored).and_then(|file| task_file::describe_rules(&file)) {
        Ok(rules) => report.rules = rules,
        Err(error) => report.missing.push(format!("The task's rules are unknown: {}.", error.message)),
    }

    add_tables(ctx, &mut report).await;
    let overview = build_overview(ctx).await;
    add_servers(&overview, &mut report);
    add_findings(&overview, &mut report);
    report
}

/// Adds the switch that the replicated state has. The draft has its checklist, in an entry without a record.
fn add_last_switch(ctx: &LeaderContext, report: &mut TaskReport) {
    let task = &report.task;
    let announced = report.switches.pop_if(|switch| switch.cutover.is_none());
    let last = ctx.state(|state| {
        // The servers may contradict a restored record, so it is not reported as a fact.
        let is_valid = draft::has_history(state, task) && !state.has_held_cutover(task);
        if is_valid { state.cutovers.get(task).map(|cutover| cutover.status.clone()) } else { None }
    });
    let Some(last) = last else { return };

    let known = report.switches.pop_if(|switch| switch.cutover.as_ref().is_some_and(|c| c.id == last.id));
    let checklist = known.or(announced).and_then(|switch| switch.checklist);
    report.switches.push(ReportedSwitch { cutover: Some(lines::from_cutover(last)), checklist });
}

/// Replaces the tables of each source whose worker can list them.
async fn add_tables(ctx: &LeaderContext, report: &mut TaskReport) {
    let sources = task_sources(ctx, &report.task);
    let query = SubtaskTablesRequest {
        task: report.task.clone(),
        order: TableOrder::TablesByStage.into(),
        limit: (MAX_TABLES / sources.len().max(1)) as u32,
        ..SubtaskTablesRequest::default()
    };

    let mut earlier = std::mem::take(&mut report.tables);
    for_each_source(ctx, sources, &query, |mut response| {
        let source = response.source.unwrap_or_default();
        let is_same_source =
            |list: &mut ReportedTables| list.source.as_ref().is_some_and(|s| s.source == source.source);
        let saved = earlier.extract_if(.., is_same_source).next().filter(|list| !list.tables.is_empty());
        if !source.error.is_empty()
            && let Some(saved) = saved
        {
            let note = format!(
                "The tables of source {} are those of an earlier time, because {}.",
                source.source, source.error
            );
            report.missing.push(note);
            return report.tables.push(saved);
        }

        if !source.error.is_empty() {
            report.missing.push(format!(
                "The tables of source {} are unknown, because {}.",
                source.source, source.error
            ));
        }
        for table in &mut response.tables {
            table.reason = without_server_errors(&table.reason);
        }
        report.tables.push(ReportedTables {
            source: Some(source),
            omitted: response.total.saturating_sub(response.tables.len() as u64),
            tables: response.tables,
            read_at_ms: now_ms(),
        });
    })
    .await;
    report.tables.sort_by_key(|list| list.source.as_ref().map(|source| source.source.clone()));
}

fn subtasks_of<'a>(overview: &'a GetOverviewResponse, task: &str) -> Vec<&'a SubtaskView> {
    overview.subtasks.iter().filter(|subtask| subtask.task == task).collect()
}

fn add_servers(overview: &GetOverviewResponse, report: &mut TaskReport) {
    let subtasks = subtasks_of(overview, &report.task);
    let reported = || report.tables.iter().filter_map(|list| list.source.as_ref());

    let mut servers = Vec::new();
    for subtask in &subtasks {
        let id = &subtask.source;
        let address =
            overview.sources.iter().find(|view| view.source == *id).map(|view| view.address.clone());
        let version =
            reported().find(|source| source.source == *id).map(|source| source.source_version.clone());
        servers.push(ReportedServer {
            source: id.clone(),
            address: address.unwrap_or_default(),
            version: version.unwrap_or_default(),
            state: subtask.state().label().to_owned(),
        });
    }

    let version = reported().map(|source| &source.target_version).find(|version| !version.is_empty());
    servers.extend(subtasks.first().map(|subtask| ReportedServer {
        address: subtask.target.clone(),
        version: version.cloned().unwrap_or_default(),
        ..ReportedServer::default()
    }));
    report.servers = servers;
}

/// Adds the problems of both directions, and the objects that the last diff has not found equal.
fn add_findings(overview: &GetOverviewResponse, report: &mut TaskReport) {
    let task = &report.task;
    let subtasks = subtasks_of(overview, task);
    let cutover = report.switches.last().and_then(|switch| switch.cutover.as_ref());
    let findings = overview.findings.iter().filter(|finding| match finding.task.as_str() {
        "" => subtasks.iter().any(|subtask| subtask.source == finding.source),
        name => name == task || cutover.is_some_and(|c| c.reverse_tasks.contains(&finding.task)),
    });
    report.findings = Some(lines::from_findings(task, findings));

    // A diff of selected tables compares no objects, so it leaves the previous result in place.
    let diffs = subtasks.iter().filter_map(|subtask| subtask.diff.as_ref());
    let diffs = Vec::from_iter(diffs.filter(|diff| diff.objects > 0));
    if !diffs.is_empty() {
        report.objects.clear();
    }
    for diff in diffs {
        report.objects.extend(diff.object_differences.iter().map(describe_object));
        let unequal = diff.objects_different + diff.objects_not_compared;
        let unlisted = unequal.saturating_sub(diff.object_differences.len() as u64);
        if unlisted > 0 {
            report.objects.push(format!("{unlisted} more objects of source {}", diff.source));
        }
    }
}

fn describe_object(object: &DiffObject) -> String {
    let state = match object.state() {
        _ if object.is_substitute => "is replaced by the user's own version",
        DiffObjectState::DiffObjectDifferent => "differs",
        DiffObjectState::DiffObjectMissing => "is missing on the target",
        DiffObjectState::DiffObjectExtra => "exists only on the target",
        DiffObjectState::DiffObjectNotCompared => "was not compared",
    };
    format!("{} {} {state}", object.kind, object.name)
}

/// Names the parts that neither the cluster nor the draft has, with the commands that supply them.
fn describe_missing(ctx: &LeaderContext, report: &TaskReport) -> Vec<String> {
    let task = shell_word(&report.task);
    let exists = ctx.state(|state| state.tasks.contains_key(&report.task));
    let last = report.switches.last().and_then(|switch| switch.cutover.as_ref());
    let mut missing = Vec::new();

    if !exists && report.servers.is_empty() {
        missing.push(
            "The servers, the tables and the rules are unknown, because the cluster does not have the task."
                .to_owned(),
        );
    }
    if !exists
        && !report.servers.is_empty()
        && last.is_none_or(|c| c.stage() != CutoverStage::CutoverFinished)
    {
        missing.push(
            "The task was stopped, so its servers, tables and rules are those of an earlier time.".to_owned(),
        );
    }
    if report.pre_check.is_none() {
        let advice =
            if last.is_none() { " To add them, run `dmctl check-task FILE` with the task file." } else { "" };
        missing.push(format!(
            "The warnings of the pre-check are unknown, because the leading master has changed or restarted since it ran.{advice}"
        ));
    }
    if ctx.state(|state| state.has_held_cutover(&report.task)) {
        missing.push(format!(
            "The last switch is omitted, because the masters were restored and the servers have not confirmed it. \
             `dmctl cutover {task} --status` shows which side is in charge."
        ));
    }
    if report.switches.iter().any(|switch| switch.checklist.is_none()) {
        missing
            .push("The checklist of a switch is unknown, and so may be the switches before it.".to_owned());
    }
    if report.switches.len() >= MAX_SWITCHES {
        missing.push(format!("Only the last {} switches are listed.", report.switches.len()));
    }
    if report.cleanup.is_none()
        && last.is_some_and(|c| c.has_switched() || c.stage() == CutoverStage::CutoverFinished)
    {
        missing.push(
            "The SQL for the clean-up is unknown, because no worker has read it from the servers.".to_owned(),
        );
    }
    missing
}
