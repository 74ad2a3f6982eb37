//! Keeps the draft of each report.
//!
//! A draft is in the leader's memory. Before a switch, before `--finish` and with each report, it is also stored as a
//! document, so that it survives the leader. Masters of all versions replicate documents without interpreting them.
use std::{collections::BTreeMap, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use dm_proto::{
    pb::{CutoverCheck, CutoverOptions, CutoverStage, ReportedChecks, TaskReport},
    raft::{PutDocument, command::Body},
    worker::CheckItem,
};
use dm_state::State;
use prost::Message;
use tokio::time::timeout;
use tracing::warn;

use super::lines;
use crate::{context::LeaderContext, node::now_ms};

const DOCUMENT_KIND: &str = "report draft";
/// Starts the text of a document, which is YAML like all documents. The encoded `TaskReport` follows in Base64.
const DOCUMENT_PREFIX: &str = "report: ";
/// Documents are part of every snapshot, so a stored draft is shortened to this size.
const MAX_STORED_BYTES: usize = 192 << 10;
/// This many drafts stay stored, in addition to those of active cutovers.
const MAX_IDLE_DRAFTS: usize = 20;
/// Beyond this total size, the drafts that have not changed for the longest time leave the memory.
const MAX_MEMORY_BYTES: usize = 32 << 20;
const MAX_RECENT_CHECKLISTS: usize = 64;
/// A draft is not worth a longer delay of a switch.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

type Drafts = BTreeMap<String, TaskReport>;

/// Records the result of a pre-check.
pub(crate) fn remember_pre_check(ctx: &LeaderContext, task: &str, items: &[CheckItem]) {
    // A switched task cannot start, so this check is not one of its migration.
    if !ctx.state(|state| state.is_switched(task)) {
        update(ctx, task, |draft| draft.pre_check = Some(lines::from_pre_check(items)));
    }
}

/// Records what a pre-check has found out about a later switch.
pub(crate) fn remember_switch_preview(ctx: &LeaderContext, task: &str, items: &[CheckItem]) {
    update(ctx, task, |draft| draft.checklist = Some(lines::from_pre_check(items)));
}

/// Records the checklist of a switch with `options`.
pub(crate) fn remember_checklist(
    ctx: &LeaderContext,
    task: &str,
    options: &CutoverOptions,
    checks: &[CutoverCheck],
) {
    let checklist = lines::from_checklist(checks);
    update(ctx, task, |draft| draft.checklist = Some(checklist.clone()));

    let mut recent = ctx.leader.recent_checklists.lock();
    let key = (task.to_owned(), options.clone());
    recent.retain(|(other, _)| *other != key);
    recent.push((key, checklist));
    while recent.len() > MAX_RECENT_CHECKLISTS
        || recent.iter().map(|(_, checklist)| checklist.encoded_len()).sum::<usize>() > MAX_MEMORY_BYTES
    {
        recent.remove(0);
    }
}

/// Returns the last checklist for a switch with `options`. The draft's own checklist may be another, because
/// `dmctl migrate` and the web page keep checking with their options while the operator confirms.
pub(super) fn checklist_for(
    ctx: &LeaderContext,
    task: &str,
    options: &CutoverOptions,
) -> Option<ReportedChecks> {
    let recent = ctx.leader.recent_checklists.lock();
    let found = recent.iter().find(|((name, checked), _)| name == task && checked == options);
    found.map(|(_, checklist)| checklist.clone())
}

/// Records the SQL for the clean-up.
pub(crate) fn remember_cleanup(ctx: &LeaderContext, task: &str, checks: &[CutoverCheck]) {
    update(ctx, task, |draft| draft.cleanup = Some(lines::from_checklist(checks)));
}

/// Returns the draft of `task`, which is empty if there is none.
pub(super) fn load(ctx: &LeaderContext, task: &str) -> TaskReport {
    load_from(ctx, &ctx.leader.report_drafts.lock(), task)
}

fn load_from(ctx: &LeaderContext, drafts: &Drafts, task: &str) -> TaskReport {
    let draft = drafts.get(task).cloned().or_else(|| read_document(ctx, task)).unwrap_or_default();
    let has_switches = draft.switches.iter().any(|switch| switch.cutover.is_some());
    if has_switches && !ctx.state(|state| has_history(state, task)) {
        // The draft is that of an earlier task with the same name, except for the pre-check of the new task.
        return TaskReport { pre_check: draft.pre_check, ..TaskReport::default() };
    }
    draft
}

/// Returns whether the state's cutover belongs to the task that has this name now, or has had it last.
pub(super) fn has_history(state: &State, task: &str) -> bool {
    let is_started_again = |stage| stage == CutoverStage::CutoverFinished && state.tasks.contains_key(task);
    state.cutovers.get(task).is_some_and(|cutover| !is_started_again(cutover.stage()))
}

fn read_document(ctx: &LeaderContext, task: &str) -> Option<TaskReport> {
    let stored = ctx.state(|state| state.documents.get(DOCUMENT_KIND, task).cloned())?;
    let draft = ctx.open_config(&stored).ok().and_then(|text| decode(&text));
    if draft.is_none() {
        warn!(task, "cannot read the stored draft of a report");
    }
    draft
}

fn decode(text: &str) -> Option<TaskReport> {
    let bytes = BASE64_STANDARD.decode(text.strip_prefix(DOCUMENT_PREFIX)?.trim_end()).ok()?;
    TaskReport::decode(bytes.as_slice()).ok()
}

fn update(ctx: &LeaderContext, task: &str, change: impl FnOnce(&mut TaskReport)) {
    let mut drafts = ctx.leader.report_drafts.lock();
    let mut draft = load_from(ctx, &drafts, task);
    change(&mut draft);
    keep_in_memory(&mut drafts, task, draft);
}

fn keep_in_memory(drafts: &mut Drafts, task: &str, draft: TaskReport) {
    drafts.insert(task.to_owned(), TaskReport { task: task.to_owned(), created_at_ms: now_ms(), ..draft });

    let mut bytes: usize = drafts.values().map(Message::encoded_len).sum();
    while bytes > MAX_MEMORY_BYTES
        && let Some(oldest) =
            drafts.values().min_by_key(|draft| draft.created_at_ms).map(|draft| draft.task.clone())
    {
        bytes -= drafts.remove(&oldest).map_or(0, |draft| draft.encoded_len());
    }
}

/// Keeps `draft` in memory and in the replicated state. A failure is only logged, because it must not block a cutover.
pub(super) async fn store(ctx: &LeaderContext, task: &str, mut draft: TaskReport) {
    keep_in_memory(&mut ctx.leader.report_drafts.lock(), task, draft.clone());
    while draft.encoded_len() > MAX_STORED_BYTES && shorten(&mut draft) {}

    let text = ctx.seal(&format!("{DOCUMENT_PREFIX}{}\n", BASE64_STANDARD.encode(draft.encode_to_vec())));
    let removals =
        ctx.state(|state| surplus_drafts(state, task)).into_iter().map(|name| (name, String::new()));
    let writing = async {
        for (name, text) in removals.chain([(task.to_owned(), text)]) {
            let put = PutDocument { kind: DOCUMENT_KIND.to_owned(), name, text };
            if let Err(problem) = ctx.node.propose(Body::PutDocument(put)).await {
                warn!(task, ?problem, "cannot store the draft of a report");
            }
        }
    };
    if timeout(STORE_TIMEOUT, writing).await.is_err() {
        warn!(task, "timed out storing the draft of a report");
    }
}

/// Returns the tasks, other than `current`, whose stored drafts exceed [`MAX_IDLE_DRAFTS`].
fn surplus_drafts(state: &State, current: &str) -> Vec<String> {
    let names = state.documents.by_kind(DOCUMENT_KIND).map(|(name, _)| name);
    let is_active = |name: &str| name == current || state.cutovers.get(name).is_some_and(|c| c.is_active());
    let mut idle = Vec::from_iter(names.filter(|name| !is_active(name)).cloned());

    idle.sort_by_key(|name| state.cutovers.get(name).map(|cutover| cutover.status.id));
    idle.truncate(idle.len().saturating_sub(MAX_IDLE_DRAFTS));
    idle
}

/// Removes the part that the reader misses least, and counts it. Returns false if nothing more can be removed.
fn shorten(draft: &mut TaskReport) -> bool {
    // The tables that need attention come first, so the verified ones are removed first.
    if let Some(list) =
        draft.tables.iter_mut().filter(|list| !list.tables.is_empty()).max_by_key(|list| list.tables.len())
    {
        let kept = list.tables.len() * 3 / 4;
        list.omitted += (list.tables.len() - kept) as u64;
        list.tables.truncate(kept);
        return true;
    }

    let of_switches = draft.switches.iter_mut().filter_map(|switch| switch.checklist.as_mut());
    let checks = draft
        .pre_check
        .iter_mut()
        .chain(&mut draft.checklist)
        .chain(&mut draft.findings)
        .chain(of_switches)
        .chain(&mut draft.cleanup);
    let has_content = |checks: &&mut ReportedChecks| !checks.lines.is_empty() || !checks.changes.is_empty();
    if let Some(largest) = checks.filter(has_content).max_by_key(|checks| checks.encoded_len()) {
        let longest = largest.lines.iter().enumerate().max_by_key(|(_, line)| line.encoded_len());
        match longest {
            Some((index, _)) if largest.changes.is_empty() => {
                largest.lines.remove(index);
                largest.omitted += 1;
            }
            _ => {
                let kept = largest.changes.len() / 2;
                largest.omitted += (largest.changes.len() - kept) as u64;
                largest.changes.truncate(kept);
            }
        }
        return true;
    }
    false
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::{ReportedTables, TableStatus};

    use super::*;

    #[test]
    fn a_stored_draft_stays_readable() {
        let draft = decode("report: CgRzaG9wYgcKBQgHOOgH\n").unwrap();
        let cutover = draft.switches[0].cutover.as_ref().unwrap();
        assert_eq!((draft.task.as_str(), cutover.id, cutover.pause_ms), ("shop", 7, Some(1000)));
        assert_eq!(decode("report: CgRzaG9wYgcKBQgH\n"), None);
    }

    #[test]
    fn tables_are_shortened_before_warnings_and_are_counted() {
        let table = TableStatus { table: "d.t".repeat(10), ..TableStatus::default() };
        let tables = ReportedTables { tables: vec![table; 10_000], ..ReportedTables::default() };
        let warning = CutoverCheck::warning("keys", "a table has no key", "");
        let pre_check = ReportedChecks { lines: vec![warning], ..ReportedChecks::default() };
        let mut draft =
            TaskReport { tables: vec![tables], pre_check: Some(pre_check.clone()), ..TaskReport::default() };

        while draft.encoded_len() > MAX_STORED_BYTES {
            assert!(shorten(&mut draft));
        }
        assert_eq!(draft.tables[0].tables.len() as u64 + draft.tables[0].omitted, 10_000);
        assert_eq!(draft.pre_check, Some(pre_check));
    }
}
