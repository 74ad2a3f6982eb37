//! Undoes a switch before its point of no return. Each part is undone even if another part fails.
use dm_proto::{
    pb::{CutoverStage, StopWrites},
    worker::CutoverStep,
};
use dm_schema::TableName;
use dm_worker_db::failure::Failure;

use super::{
    barriers,
    confirm::{ensure_primary, reason_to_skip_undo},
    events::{missed_events_note, start_events},
    open::admit_application,
    state::Steps,
};
use crate::{
    gate::{Gate, MISSING_TABLE},
    hook::HookEvent,
    plan::ServerPlan,
    protocol::StepResult,
    topology::Side,
    triggers::drop_triggers,
};

pub(super) async fn reopen_old_side(steps: &mut Steps) -> StepResult {
    steps.is_decided = true;
    if let Some(reopened) = &steps.reopened {
        return Ok(reopened.clone());
    }
    if steps.old_side_is_untouched {
        steps.plan.closed_at_ms = None;
        return Ok(steps.step("Writes were not stopped.".to_owned()));
    }

    let shared = &*steps;
    let notes = shared.on_each(Side::Old, |gate, plan| Box::pin(reopen_server(shared, gate, plan))).await?;
    let notes = String::from_iter(notes.into_values().flatten());
    let pause_ms = steps.end_pause();
    steps.plan.closed_at_ms = None;

    let side = steps.topology.name_of(Side::Old);
    let state = if notes.is_empty() { "accepts writes again" } else { "may still be closed" };
    let event = format!("The {side} {state}.{notes}{}", missed_events_note(steps));
    let step = CutoverStep {
        pause_ms,
        changes: steps.audit(Side::Old, ServerPlan::opening_changes),
        ..steps.step(event)
    };
    Ok(steps.reopened.insert(step).clone())
}

/// Reopens one server. Returns a note for the timeline if the server was demoted, and was therefore left as it is.
async fn reopen_server(steps: &Steps, gate: &Gate, plan: ServerPlan) -> Result<Option<String>, Failure> {
    // An interrupted closing may have left table locks or a transaction on this connection. Closing it releases them.
    gate.pool[0].close().await;
    let skipped = reason_to_skip_undo(steps, gate, &plan, &plan.manual_open_sql()).await?;

    let mut result = Ok(());
    if skipped.is_none() {
        result = admit_application(gate, plan.clone()).await;
    }
    if steps.topology.options.stop_writes() == StopWrites::Hook {
        result = result.and(steps.run_hook(gate, HookEvent::ResumeWrites).await);
    }
    if skipped.is_none() {
        result = result.and(start_events(gate, plan.clone()).await);
        // After a failover in the meantime, these statements may have reached only the demoted server, so its role is
        // checked again.
        result = result.and(ensure_primary(steps, gate, plan).await);
    }
    result.map(|()| skipped)
}

pub(super) async fn restore_new_side(steps: &Steps) -> StepResult {
    let mut result = Ok(());
    let mut event = String::new();
    for server in steps.topology.servers_of(Side::New) {
        match Box::pin(restore_server(steps, &server.key)).await {
            Ok(note) => event.extend(note),
            Err(failure) => result = result.and(Err(failure)),
        }
    }

    event += &barriers::remove(steps, Side::Old).await?;
    result?;
    event += &barriers::remove(steps, Side::New).await?;

    let changes = steps.audit(Side::New, |plan| plan.durably(plan.unlock_sql()));
    Ok(CutoverStep { event, changes, ..CutoverStep::default() })
}

/// Undoes the sealing and closing of one server. Returns a note for the timeline if the server was demoted, and was
/// therefore left as it is.
async fn restore_server(steps: &Steps, key: &str) -> Result<Option<String>, Failure> {
    let plan = steps.plan.server(key);
    // Triggers and seals are removed only if sealing may have begun. Before that, the task is still running, and its
    // guards would take DROP TRIGGER for a sign of a hidden trigger.
    let began_sealing = !steps.new_side_is_unsealed
        && steps.topology.cutover.timeline.iter().any(|event| event.stage() == CutoverStage::CutoverSealing);

    // What was closed before this switch stays closed.
    let barrier = if steps.is_barred_while_idle(key) { None } else { plan.barrier.clone() };
    let undo = ServerPlan { unlock: plan.lock.clone(), read_only: None, barrier, ..plan };
    if !began_sealing && undo.open_sql().is_empty() && undo.lax_settings.is_empty() {
        return Ok(None);
    }

    let gate = steps.gate(key)?;
    let undo = undo.on(&gate.info);
    let mut triggers = Vec::new();
    let mut deletes = Vec::new();
    if began_sealing {
        triggers.extend(undo.triggers.iter().map(|(schema, name)| TableName::new(schema, name)));
        deletes.extend(steps.seals(gate).into_iter().map(|seal| seal.delete));
    }

    let drops = triggers.iter().map(|name| format!("DROP TRIGGER IF EXISTS {}", name.quoted()));
    let statements = Vec::from_iter(drops.chain(deletes.clone()).chain(undo.open_sql()));
    if !statements.is_empty()
        && let Some(note) = reason_to_skip_undo(steps, gate, &undo, &statements).await?
    {
        return Ok(Some(note));
    }

    // The seal keeps the task from running while the triggers exist, so it is deleted only after they have been
    // dropped.
    let mut unsealed = drop_triggers(&gate.main, triggers).await;
    if unsealed.is_ok() && began_sealing {
        unsealed = gate
            .main
            .execute_tolerating("undo the switch", &undo.durably(deletes), &MISSING_TABLE)
            .await
            .map(drop);
    }
    let admitted = admit_application(gate, undo).await;
    unsealed.and(admitted).map(|()| None)
}
