//! Lets the application write on the new side.
use dm_proto::{error::Code, worker::CutoverStep};
use dm_worker_db::{failure::Failure, server::ServerInfo};
use dm_worker_objects::accounts::Account;
use tracing::warn;

use super::{
    barriers::clear_written_tables,
    confirm::{ReadOnlyBySwitch, ensure_primaries},
    events::{missed_events_note, start_events},
    forced::recover_source,
    state::Steps,
};
use crate::{
    gate::{Gate, MISSING_TABLE},
    hook::HookEvent,
    logins::read_logins_if_allowed,
    plan::ServerPlan,
    protocol::StepResult,
    topology::Side,
};

pub(super) async fn open_new_side(steps: &mut Steps) -> StepResult {
    let shared = &*steps;
    ensure_primaries(shared, Side::New, ReadOnlyBySwitch::Possible).await?;

    let mut notes = String::new();
    if steps.topology.options.force {
        let recovered =
            shared.on_each(Side::New, |gate, plan| Box::pin(recover_source(shared, gate, plan))).await?;
        notes.extend(recovered.into_values());
    } else {
        // No server opens unless all can, because the remedy for a lost seal is to reopen the old side.
        shared.on_each(Side::New, |gate, _| Box::pin(ensure_sealed(shared, gate))).await?;
    }

    let admitted = shared.on_each(Side::New, |gate, plan| {
        Box::pin(async move {
            clear_written_tables(gate, &plan, shared.early_removals.get(gate.key()).cloned()).await;
            admit_application(gate, plan).await
        })
    });
    admitted.await?;

    // The hook runs at once, because the application must wait neither for the events nor for a commit. If the hook
    // fails, the coordinator's own call of `repoint` retries it.
    let pause_ms = match repoint(steps).await {
        Ok(step) => step.pause_ms,
        Err(error) => {
            warn!(%error, "the hook will be retried");
            None
        }
    };
    steps.on_each(Side::New, |gate, plan| Box::pin(start_events(gate, plan))).await?;

    // After a failover in the meantime, these statements may have reached only the demoted server, so the roles are
    // checked again.
    ensure_primaries(steps, Side::New, ReadOnlyBySwitch::Possible).await?;

    steps.plan.new_side_is_open = true;
    let event = format!(
        "The {} accepts writes.{notes}{}",
        steps.topology.name_of(Side::New),
        missed_events_note(steps)
    );
    Ok(CutoverStep {
        pause_ms,
        changes: steps.audit(Side::New, ServerPlan::opening_changes),
        ..steps.step(event)
    })
}

pub(super) async fn repoint(steps: &mut Steps) -> StepResult {
    // The pause ends when the hook has succeeded. If its length is known, the hook need not run again.
    if steps.plan.uses_hook && steps.pause_ms.or(steps.topology.cutover.pause_ms).is_none() {
        let shared = &*steps;
        shared.on_each(Side::New, |gate, _| Box::pin(shared.run_hook(gate, HookEvent::Switched))).await?;
    }

    let mut event = String::from(if steps.plan.uses_hook { "The hook has run. " } else { "" });
    event.push_str(if steps.topology.options.reverse {
        "Starting replication in the opposite direction."
    } else {
        "The switch is complete."
    });
    Ok(CutoverStep { event, pause_ms: steps.end_pause(), ..CutoverStep::default() })
}

/// Clears `read_only`, opens the barrier and unlocks the accounts. If the server refuses a statement, each part that is really
/// closed is opened on its own: a server that refuses UNLOCK has usually refused LOCK too.
pub(super) async fn admit_application(gate: &Gate, plan: ServerPlan) -> Result<(), Failure> {
    let action = "admit the application";
    let link = &gate.main;
    // A replica that was promoted meanwhile may never have received the barrier, so a missing table is no error.
    let Err(error) = link.execute_tolerating(action, &plan.durably(plan.open_sql()), &MISSING_TABLE).await
    else {
        return Ok(());
    };

    // If the server cannot even be read, the first error is the one to report.
    let info = link.call(action, ServerInfo::read).await.map_err(|_| error)?;
    let read_only = if info.is_read_only() { plan.read_only } else { None };
    let mut parts = vec![ServerPlan { read_only, ..ServerPlan::default() }.open_sql()];
    parts.extend(plan.barrier.iter().map(|barrier| barrier.open_sql().to_vec()));

    let logins = read_logins_if_allowed(link, Vec::new(), Vec::new()).await?;
    let may_be_locked = |account: &&Account| {
        logins.as_ref().is_none_or(|all| all.iter().any(|login| login.locked && login.account == **account))
    };
    parts.extend(
        plan.unlock
            .iter()
            .filter(may_be_locked)
            .map(|account| plan.alter_accounts_sql(&[account.clone()].into(), "UNLOCK")),
    );

    let changed = plan.lax_settings.iter().filter(|(name, value)| info.number(name) != **value);
    parts.extend(changed.map(|(name, value)| vec![format!("SET GLOBAL {name} = {value}")]));

    let mut result = Ok(true);
    for part in parts {
        result = result.and(link.execute_tolerating(action, &part, &MISSING_TABLE).await);
    }
    result.map(drop)
}

/// Fails if a crash or a failover has lost the seals, and possibly the last replicated rows with them.
async fn ensure_sealed(steps: &Steps, gate: &Gate) -> Result<(), Failure> {
    for seal in steps.seals(gate) {
        if gate.main.rows::<u8>("read the mark of the switch", seal.select).await?.is_empty() {
            let message = format!(
                "{} has lost its last commits since the point of no return, so it stays closed",
                gate.main.server
            );
            let way_out = if steps.topology.options.back {
                "`dmctl cutover --finish --force`, and reopen the old side with the statements that `dmctl cutover --status` prints"
            } else {
                "`dmctl cutover --back --force --allow live-target`, which reopens the old side"
            };
            let advice = format!(
                "If the server has failed over, wait until it has applied its relay log. Otherwise run {way_out}."
            );
            return Err(Failure::new(Code::CutoverFailed, message).workaround(advice));
        }
    }
    Ok(())
}
