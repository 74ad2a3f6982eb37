//! `--back --force`: puts the sources in charge without the target, and closes the target if it returns.
use std::collections::BTreeMap;

use dm_proto::{error::Code, worker::CutoverStep};
use dm_worker_db::failure::Failure;

use super::{
    barriers,
    close::lock_out_writers,
    events::{EventStatus, set_events},
    state::{Steps, audit_entry},
    watch::report_write,
};
use crate::{
    applied::{describe_applied, first_missing_write, read_applied},
    checklist::{Survey, plan_closing},
    foreign_writes::ForeignWrite,
    gate::{Gate, Link, MISSING_TABLE},
    names::format_list,
    plan::ServerPlan,
    position::Position,
    protocol::StepResult,
    topology::{Channel, Server, Side, TARGET},
    triggers::{RestoredTriggers, SavedTriggers},
};

/// Returns the step that passes the point of no return.
pub(super) fn abandon_target(steps: &Steps) -> CutoverStep {
    let mut plan = steps.plan.clone();
    plan.idle = [(TARGET.to_owned(), plan.server(TARGET))].into();
    let event = format!(
        "Point of no return: the {} is in charge, by force.",
        steps.topology.name_with_hosts(Side::New)
    );
    CutoverStep { plan: Some(plan.to_json()), ..steps.step(event) }
}

/// Fences the reverse task and restores the triggers of a source. Returns the note for the timeline.
pub(super) async fn recover_source(steps: &Steps, gate: &Gate, plan: ServerPlan) -> Result<String, Failure> {
    let fences = steps.seals(gate).into_iter().flat_map(|seal| seal.begin);
    let statements = Vec::from_iter(plan.admit_replication_sql().into_iter().chain(fences));
    // The target may have died before the reverse task had created its tables, so missing meta tables are no error.
    gate.main.execute_tolerating("fence the reverse task", &statements, &MISSING_TABLE).await?;

    let mut note =
        format!(" Last position: {}.", describe_applied(&gate.main, &steps.topology, &steps.plan).await?);
    if !steps.topology.cutover.reverse_tasks.is_empty() {
        let RestoredTriggers { count: restored, obsolete } =
            SavedTriggers::new(&gate.main, &steps.topology, steps.plan.idle_switch_id).restore().await?;
        note += &format!(" Triggers restored: {restored}.");
        if !obsolete.is_empty() {
            note += &format!(" Warning: these no longer fit their tables: {}.", format_list(obsolete));
        }
    }
    Ok(note)
}

/// Closes the target that has returned, and reports the first of its writes that a source lacks.
pub(super) async fn close_target(steps: &mut Steps) -> StepResult {
    let topology = steps.topology.clone();
    let gate = steps.gate(TARGET)?;
    let target = &gate.main.server;
    for channel in &topology.forward {
        if read_applied(&gate.main, channel).await?.is_none() {
            let message = format!(
                "{target} responds, but lacks the task's checkpoint, so it is another server and stays open"
            );
            return Err(Failure::new(Code::CutoverFailed, message)
                .workaround("End the cutover with `dmctl cutover --finish`."));
        }
    }

    let mut sources = BTreeMap::new();
    // Without a reverse task, the target's tables are derived from those of the sources.
    if topology.reverse.is_empty() {
        for server in topology.servers_of(Side::New) {
            let (_, survey) = Box::pin(Survey::read(server, &topology, &sources)).await?;
            sources.insert(server.key.clone(), survey);
        }
    }
    let (_, mut survey) = Box::pin(Survey::read(target, &topology, &sources)).await?;
    let mut plan = plan_closing(&topology, &sources, &mut survey);
    if survey.logins.is_none() && plan.barrier.is_none() && plan.read_only.is_none() {
        let message =
            format!("{target} has returned and accepts writes, and the task's account cannot close it");
        return Err(Failure::new(Code::CutoverFailed, message)
            .workaround("Keep the application away from it, and run `dmctl cutover --finish`."));
    }

    set_events(gate, &plan, EventStatus::Disabled).await?;
    // The accounts are locked first, because the triggers take longer.
    gate.main.execute("lock the accounts", &plan.lock_sql()).await?;
    survey.writers.disconnect(&gate.main).await?;
    let deferred = barriers::install(&topology, gate, &plan, &survey.tables).await?;
    Box::pin(lock_out_writers(gate, &plan, &survey, deferred)).await?;

    let mut foreign_writes = Vec::new();
    for server in topology.servers_of(Side::New) {
        for channel in topology.channels_to(&server.key) {
            let end = gate.binlog_end().await?;
            let missing = find_lost_write(steps, gate, &end, server, channel).await?;
            foreign_writes.extend(missing.map(|write| report_write(target, write)));
            plan.position = Some(end);
        }
    }

    let changes = Vec::from_iter(audit_entry(target, &plan.closing_changes()));
    let mut event = format!("The {} has returned, and is closed.", topology.name_with_hosts(Side::Old));
    if survey.method.leaves_writers() && plan.barrier.is_none() && plan.read_only.is_none() {
        event += " Warning: it has no write barrier, so the accounts that were not locked can still write.";
    }

    steps.plan.servers.insert(TARGET.to_owned(), plan.clone());
    steps.plan.idle.insert(TARGET.to_owned(), plan);
    Ok(CutoverStep { changes, foreign_writes, ..steps.step(event) })
}

/// Returns the first write before `end` on the returned `target` that `source` lacks. If that cannot be checked,
/// returns a write without tables at the position of the earlier switch.
async fn find_lost_write(
    steps: &Steps,
    target: &Gate,
    end: &Position,
    source: &Server,
    channel: &Channel,
) -> Result<Option<ForeignWrite>, Failure> {
    let unchecked =
        ForeignWrite { position: steps.plan.server(TARGET).position.unwrap_or_default(), tables: Vec::new() };
    let (link, _) = Link::open(source).await?;
    let Some(applied) = read_applied(&link, channel).await? else { return Ok(Some(unchecked)) };

    match Box::pin(first_missing_write(&steps.process, &steps.topology, target, end, applied)).await {
        Ok(missing) => Ok(missing),
        Err(error) => {
            tracing::warn!(%error, "cannot check the returned server's binlog");
            Ok(Some(unchecked))
        }
    }
}
