//! Lets the application write again: on the new side after a switch, or on the old side after an undo.
use dm_proto::{error::Code, pb::StopWrites, worker::CutoverStep};
use dm_worker_db::failure::Failure;
use tracing::warn;

use super::{Steps, seal::seals};
use crate::{gate::Gate, hook::HookEvent, plan::ServerPlan, protocol::StepResult, topology::Side};

/// MySQL's `ER_EVENT_DOES_NOT_EXIST`. An event can drop itself after its last execution.
const UNKNOWN_EVENT: u16 = 1539;

pub async fn open_new_side(steps: &mut Steps) -> StepResult {
    let shared = &*steps;
    // No server opens unless all can, because the remedy for a lost seal is to reopen the old side.
    shared.on_each(Side::New, |gate, _| Box::pin(ensure_sealed(shared, gate))).await?;
    shared.on_each(Side::New, |gate, plan| Box::pin(admit_application(gate, plan))).await?;
    // The application must wait neither for the events nor for a commit. `repoint` retries a failed hook.
    let pause_ms = repoint(steps)
        .await
        .inspect_err(|error| warn!(%error, "the hook will be retried"))
        .ok()
        .and_then(|step| step.pause_ms);
    steps.on_each(Side::New, |gate, plan| Box::pin(set_events(gate, plan, true))).await?;
    steps.plan.new_side_is_open = true;
    let event = format!("The {} accepts writes.", steps.topology.name_of(Side::New));
    Ok(CutoverStep { pause_ms, changes: steps.audit(Side::New, opening_changes), ..steps.step(event) })
}

pub async fn repoint(steps: &mut Steps) -> StepResult {
    // The pause ends when the hook has succeeded.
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

pub async fn reopen_old_side(steps: &mut Steps) -> StepResult {
    if let Some(reopened) = &steps.reopened {
        return Ok(reopened.clone());
    }
    let shared = &*steps;
    let reopened = shared.on_each(Side::Old, |gate, plan| {
        Box::pin(async move {
            // An interrupted closing may have left table locks.
            gate.pool[0].close().await;
            admit_application(gate, plan.clone()).await?;
            if shared.topology.options.stop_writes() == StopWrites::Hook {
                shared.run_hook(gate, HookEvent::ResumeWrites).await?;
            }
            set_events(gate, plan, true).await
        })
    });
    reopened.await?;
    let pause_ms = steps.end_pause();
    steps.plan.closed_at_ms = None;
    let event = format!("The {} accepts writes again.", steps.topology.name_of(Side::Old));
    let step =
        CutoverStep { pause_ms, changes: steps.audit(Side::Old, opening_changes), ..steps.step(event) };
    Ok(steps.reopened.insert(step).clone())
}

async fn admit_application(gate: &Gate, plan: ServerPlan) -> Result<(), Failure> {
    gate.main.execute("admit the application", &plan.durably(plan.open_sql())).await
}

/// Enables or disables the plan's events.
pub async fn set_events(gate: &Gate, plan: ServerPlan, enabled: bool) -> Result<(), Failure> {
    for event in &plan.events {
        let action = format!("{} event {}", if enabled { "enable" } else { "disable" }, event.name);
        gate.main.execute_tolerating(&action, &event.alter_sql(enabled), &[UNKNOWN_EVENT]).await?;
    }
    Ok(())
}

fn opening_changes(plan: &ServerPlan) -> Vec<String> {
    [plan.durably(plan.open_sql()), plan.event_changes("ENABLE")].concat()
}

/// Fails if a crash or a failover has lost the seals, and possibly the last replicated rows with them.
async fn ensure_sealed(steps: &Steps, gate: &Gate) -> Result<(), Failure> {
    for seal in seals(steps, gate) {
        if gate.main.rows::<u8>("read the mark of the switch", seal.select).await?.is_empty() {
            let message = format!(
                "{} has lost its last commits since the point of no return, so it stays closed",
                gate.main.server
            );
            return Err(Failure::new(Code::CutoverFailed, message).workaround(
                "If the server has failed over, wait until it has applied its relay log. Otherwise run \
                 `dmctl cutover --finish --force`, and reopen the old side with the statements that `dmctl cutover --status` prints.",
            ));
        }
    }
    Ok(())
}
