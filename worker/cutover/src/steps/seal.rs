//! Completes the new side while no side accepts writes.
use dm_proto::{error::Code, worker::CutoverStep};
use dm_schema::TableName;
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{failure::Failure, server::Capability};

use super::{
    confirm::{ReadOnlyBySwitch, ensure_complete, ensure_primaries},
    definitions::store_definitions,
    prepare::raise_counters,
    state::Steps,
};
use crate::{
    counters::Counters, foreign_writes::WriteDetector, gate::Gate, names::format_list, plan::ServerPlan,
    position::Position, protocol::StepResult, topology::Side, triggers::create_triggers,
};

pub(super) async fn seal(steps: &mut Steps) -> StepResult {
    // Both checks run to their end even if one fails. A cancelled query would close its connection, which the undo
    // needs.
    let (is_primary, is_complete) = tokio::join!(
        ensure_primaries(steps, Side::New, ReadOnlyBySwitch::Possible),
        Box::pin(ensure_complete(steps))
    );
    is_primary.and(is_complete)?;

    steps.new_side_is_unsealed = false;
    store_definitions(steps).await?;
    let raised = raise_counters(steps).await?;
    let shared = &*steps;
    let ends = shared.on_each(Side::New, |gate, plan| Box::pin(seal_server(shared, gate, plan))).await?;

    let idle =
        shared.on_each(Side::Old, |gate, plan| Box::pin(ensure_still_closed(shared, gate, plan))).await;
    let (old, new) = tokio::join!(
        ensure_primaries(shared, Side::Old, ReadOnlyBySwitch::Possible),
        ensure_primaries(shared, Side::New, ReadOnlyBySwitch::Possible)
    );
    // A failover would explain any error of `ensure_still_closed`, so it is reported first.
    let idle = old.and(new).and(idle)?;

    for (key, end) in ends {
        steps.plan.servers.entry(key).or_default().position = end;
    }
    let triggers: usize = steps.triggers.values().map(Vec::len).sum();
    let side = steps.topology.name_of(Side::New);
    let mut event = format!(
        "Point of no return: the {side} is in charge. Triggers created: {triggers}. Counters raised: {raised}."
    );
    let out_of_range: Vec<&TableName> = steps.counters.values().flat_map(Counters::out_of_range).collect();
    if !out_of_range.is_empty() {
        event += &format!(
            " Warning: the AUTO_INCREMENT columns of these tables cannot hold the other side's counter, so they may \
             reissue the ids of deleted rows: {}.",
            format_list(out_of_range)
        );
    }

    // The idle side changes only if this step is committed, so an undo must not find the change in memory.
    let mut plan = steps.plan.clone();
    plan.idle_switch_id = plan.switch_id;
    plan.idle = idle;
    Ok(CutoverStep { plan: Some(plan.to_json()), ..steps.step(event) })
}

/// Creates the triggers and writes the seals. Returns the position from which the application's writes will follow.
async fn seal_server(steps: &Steps, gate: &Gate, plan: ServerPlan) -> Result<Option<Position>, Failure> {
    // A worker that received the source during the drain may be running the subtask again. The subtask is therefore
    // fenced before the triggers exist.
    let fences: Vec<String> = steps.seals(gate).into_iter().flat_map(|seal| seal.begin).collect();
    gate.main.execute("fence the task", &fences).await?;

    create_triggers(gate, steps.triggers.get(gate.key()).map_or(&[], Vec::as_slice)).await?;

    let tables = Vec::from_iter(steps.survey(gate.key())?.tables.iter().map(TableName::quoted));
    let completions =
        steps.seals(gate).into_iter().map(|seal| seal.complete(steps.plan.switch_id, &tables)).collect();
    gate.main.execute("mark the task as switched", &plan.durably(completions)).await?;

    if gate.info.has_binlog() && gate.info.can(Capability::ReadBinlogPosition) {
        gate.binlog_end().await.map(Some)
    } else {
        Ok(None)
    }
}

/// Fails if a migrated table has changed since the server was closed. Otherwise returns `plan`.
async fn ensure_still_closed(steps: &Steps, gate: &Gate, plan: ServerPlan) -> Result<ServerPlan, Failure> {
    // A writer's session that was running a routine may have been mistaken for its definer's, and spared. The writers
    // are therefore disconnected once more.
    let survey = steps.survey(gate.key())?;
    survey.writers.disconnect(&gate.main).await?;

    let must_be_disabled = |schema| plan.barrier.is_none() || survey.schemas.contains(schema);
    let events = survey.read_events(&gate.main).await?;
    if let Some(event) = events.iter().find(|event| event.enabled && must_be_disabled(&event.name.schema)) {
        let message = format!("event {} was enabled on {} during the switch", event.name, gate.main.server);
        return Err(Failure::new(Code::CutoverFailed, message).workaround("Start the switch again."));
    }

    let server = &gate.main.server;
    let closed = plan.position.clone().unwrap_or_default();
    let end = gate.binlog_end().await?;
    if end.in_binlog() == closed.in_binlog() {
        return Ok(plan);
    }

    let mut detector =
        WriteDetector::open(&steps.process, &steps.topology, server, &gate.info, closed).await?;
    let Some(write) = detector.first_write_before(&end.in_binlog()).await? else { return Ok(plan) };

    let tables = format_name_list(&write.tables);
    let position = write.position.to_wire();
    let message = format!("writes have not stopped: {server} changed {tables} at {position}");
    Err(Failure::new(Code::CutoverFailed, message).workaround(
        "Stop that client, then start the switch again. The task's own account and the accounts in `--admin` are never \
         locked, but `--stop-writes databases` stops them too.",
    ))
}
