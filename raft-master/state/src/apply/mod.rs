//! The transition function of the replicated state.
//!
//! Never reword the message of a rejection. The audit log copies it into the state, which must be identical
//! on masters of different releases.
mod cutover;
mod cutover_conflicts;
mod diff;
mod operators;
mod shards;
mod sources;
mod tasks;
mod validation;
mod workers;

pub use cutover::{accepts_step, switch_obstacle};
pub use cutover_conflicts::cutover_conflict;
pub use tasks::initial_stage;
pub use validation::MAX_VERDICTS;

use dm_proto::raft::{self, Command, Outcome, command::Body};

use crate::{
    history, holds,
    incompatible::Incompatible,
    outcome::{code, done, refused},
    password_change::change_password,
    reencryption::replace_configs,
    revocations::revoke_keys,
    state::State,
    versions::known_version,
};

/// The first cluster version that deduplicates requests by id.
const REQUESTS_SINCE: u64 = 2;
/// The first cluster version that keeps the audit log.
pub const AUDIT_SINCE: u64 = 5;

/// Applies one committed command. A rejected command changes nothing but the audit log. A command that is
/// already in effect succeeds, so it can be retried after an unknown outcome. A command with a request id
/// takes effect only once, even if other commands are applied between its attempts.
pub fn apply(state: &mut State, command: &Command) -> Result<Outcome, Incompatible> {
    // Deduplicate only once every master does: an earlier version would execute the command again.
    let remembered = !command.request.is_empty() && state.cluster_version >= REQUESTS_SINCE;
    if remembered && command.body.is_some() && state.requests.contains(&command.request) {
        return Ok(done(false, 0));
    }

    let outcome = execute_command(state, command)?;

    // Record the id even if nothing changed, so that a delayed earlier attempt cannot take effect later.
    if remembered && matches!(&outcome.result, Some(raft::outcome::Result::Done(_))) {
        state.requests.push(command.request.clone());
    }
    if let Some(action) = &command.audited
        && state.cluster_version >= AUDIT_SINCE
    {
        state.audit.record(command.proposed_at_ms, action, &outcome);
    }
    Ok(outcome)
}

/// Dispatches a command to its handler, without deduplication or auditing.
fn execute_command(state: &mut State, command: &Command) -> Result<Outcome, Incompatible> {
    let at = command.proposed_at_ms;
    #[cfg(feature = "test-switches")]
    if command.body.is_none() && crate::versions::simulates_next_version() {
        return Ok(done(true, 0));
    }

    let body = command.body.as_ref().ok_or(Incompatible::UnknownKind)?;
    if let Some((_, reason)) = cutover_conflict(state, body) {
        return Ok(refused(code::TASK_SWITCHED, reason));
    }

    match body {
        Body::InitCluster(c) => init_cluster(state, c),
        Body::RegisterWorker(c) => Ok(workers::register_worker(state, c)),
        Body::SetWorkerFormat(c) => Ok(workers::set_worker_format(state, c)),
        Body::WorkerGone(c) => Ok(workers::worker_gone(state, c)),
        Body::RemoveWorker(c) => Ok(workers::remove_worker(state, c)),
        Body::PutSource(c) => Ok(sources::put_source(state, c, at)),
        Body::RemoveSource(c) => Ok(sources::remove_source(state, c)),
        Body::Bind(c) => Ok(sources::bind(state, c)),
        Body::Unbind(c) => Ok(sources::unbind(state, c)),
        Body::StartTask(c) => Ok(tasks::start_task(state, c, at)),
        Body::SetStage(c) => tasks::set_stage(state, c),
        Body::RemoveSubtasks(c) => Ok(tasks::remove_subtasks(state, c)),
        Body::SetMeta(c) => tasks::set_meta(state, c),
        Body::SetOperator(c) => operators::set_operator(state, c),
        Body::RemoveOperator(c) => Ok(operators::remove_operator(state, c)),
        Body::SetLoadLimit(c) => Ok(tasks::set_load_limit(state, c)),
        Body::SetShards(c) => Ok(shards::set_shards(state, c)),
        Body::UnlockShards(c) => shards::unlock_shards(state, c),
        Body::SetValidation(c) => validation::set_validation(state, c),
        Body::JudgeRows(c) => validation::judge_rows(state, c),
        Body::DropVerdicts(c) => Ok(validation::drop_verdicts(state, c)),
        Body::SetCutover(c) => Ok(validation::set_cutover(state, c)),
        Body::SetRelay(c) => sources::set_relay(state, c),
        Body::StartDiff(c) => diff::start_diff(state, c, at),
        Body::StopDiff(c) => Ok(diff::stop_diff(state, &c.task, c.id, None)),
        Body::EndDiff(c) => Ok(diff::stop_diff(state, &c.task, c.id, Some(at))),
        Body::StartSwitch(c) => Ok(cutover::start_switch(state, c, at)),
        Body::AdvanceCutover(c) => cutover::advance_cutover(state, c, at),
        Body::ConfirmDrain(c) => Ok(cutover::confirm_drain(state, c, at)),
        Body::UndoSwitch(c) => Ok(cutover::undo_switch(state, c, at)),
        Body::FinishCutover(c) => Ok(cutover::finish_cutover(state, c, at)),
        Body::ReportLostEntry(c) => Ok(history::report_lost_entry(state, c)),
        Body::AcceptHistory(c) => history::accept_history(state, c),
        Body::ResolveHolds(c) => holds::resolve_holds(state, &c.verdicts),
        Body::ConfirmCutover(c) => Ok(done(state.unconfirmed_cutovers.remove(&c.task), 0)),
        Body::SetRetired(c) => {
            let changed = state.retirement != c.reason;
            state.retirement.clone_from(&c.reason);
            Ok(done(changed, 0))
        }
        Body::Reencrypt(c) => Ok(replace_configs(state, &c.configs)),
        Body::ChangePassword(c) => Ok(change_password(state, c)),
        Body::RevokeKeys(c) => Ok(revoke_keys(state, c, at)),
        Body::Note(_) => Ok(done(true, 0)),
        Body::PutDocument(c) => Ok(state.documents.put(c)),
        Body::RaiseVersion(c) => raise_version(state, c.version),
    }
}

/// Sets the cluster id and version. Rejects a different id once they are set.
fn init_cluster(state: &mut State, c: &raft::InitCluster) -> Result<Outcome, Incompatible> {
    // The version comes from the command: replicas of different versions must have the same state.
    let version = check_supported_version(c.cluster_version.max(1))?;
    if c.cluster_id.is_empty() {
        return Ok(refused(code::FOREIGN_CLUSTER, "an empty cluster id"));
    }

    if state.cluster_id.is_empty() {
        state.cluster_id.clone_from(&c.cluster_id);
        state.cluster_version = version;
        return Ok(done(true, 0));
    }
    if state.cluster_id == c.cluster_id {
        return Ok(done(false, 0));
    }
    Ok(refused(code::FOREIGN_CLUSTER, format!("the cluster id is {} already", state.cluster_id)))
}

fn check_supported_version(version: u64) -> Result<u64, Incompatible> {
    if version > known_version() { Err(Incompatible::LaterCluster { found: version }) } else { Ok(version) }
}

/// Raises the cluster version to `version`, and never lowers it.
fn raise_version(state: &mut State, version: u64) -> Result<Outcome, Incompatible> {
    let changed = check_supported_version(version)? > state.cluster_version;
    state.cluster_version = state.cluster_version.max(version);
    Ok(done(changed, 0))
}
