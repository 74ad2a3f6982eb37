//! Hands the events over to the new side, so that each execution takes place on one side only.
use std::{collections::BTreeSet, time::Duration};

use dm_dial::error_number::ER_EVENT_DOES_NOT_EXIST;
use dm_proto::config::ObjectGroup;
use dm_worker_db::failure::Failure;
use dm_worker_objects::{EventState, LEAVE_DATABASE_SQL};

use super::state::{Steps, now_ms};
use crate::{
    gate::{Gate, MISSING_TABLE, use_sql},
    names::format_list,
    plan::ServerPlan,
    schedule::Schedule,
    sessions::wait_for_events,
    topology::{Channel, Side},
};

/// A skipped execution is reported only for an event with at least this interval. A more frequent event runs again
/// before anybody could act on a warning.
const MIN_REPORTED_INTERVAL: Duration = Duration::from_secs(60);

/// Disables the old side's events, and takes those that have had their only execution out of the plan.
pub(super) async fn stop_events(steps: &mut Steps) -> Result<(), Failure> {
    let topology = steps.topology.clone();
    for server in topology.servers_of(Side::Old) {
        let mut plan = steps.plan.server(&server.key);
        if plan.events.is_empty() {
            continue;
        }

        let gate = steps.gate(&server.key)?;
        let read_at = now_ms();
        let before = Schedule::read_all(&gate.main).await?;
        // If an event falls due during its ALTER EVENT, MySQL's scheduler writes the previous status back, so the
        // events are disabled twice.
        for _ in 0..2 {
            set_events(gate, &plan, EventStatus::Disabled).await?;
        }
        wait_for_events(&gate.main, &plan.events).await?;

        let after = Schedule::read_all(&gate.main).await?;
        let spent = Vec::from_iter(
            plan.events
                .extract_if(.., |event| after.get(&event.name).is_none_or(|schedule| schedule.is_spent)),
        );

        for event in &plan.events {
            let due_in = before.get(&event.name).and_then(|schedule| schedule.due_in(MIN_REPORTED_INTERVAL));
            if let Some(wait) = due_in {
                steps.plan.events_due_at_ms.insert(event.name.to_string(), read_at + wait.as_millis() as u64);
            }
        }
        steps.plan.servers.insert(server.key.clone(), plan);

        for channel in topology.channels_from(&server.key) {
            for event in &spent {
                let has_dropped_itself = !after.contains_key(&event.name);
                retire_copies(steps, channel, event, has_dropped_itself).await?;
            }
        }
    }
    Ok(())
}

/// Takes the copies of an event that has had its only execution out of the new side's plan.
async fn retire_copies(
    steps: &mut Steps,
    channel: &Channel,
    event: &EventState,
    has_dropped_itself: bool,
) -> Result<(), Failure> {
    let names = steps.survey(&channel.to)?.counterparts(channel, &event.name)?;
    let plan = steps.plan.servers.entry(channel.to.clone()).or_default();
    let copies = Vec::from_iter(plan.events.extract_if(.., |copy| names.contains(&copy.name)));

    // Not every server logs that an event has dropped itself, so the copies are dropped here.
    if has_dropped_itself && channel.subtask.objects.contains(&ObjectGroup::Events) {
        for copy in copies {
            let drop = [
                use_sql(&copy.name.schema),
                format!("DROP EVENT IF EXISTS {}", copy.name.quoted()),
                LEAVE_DATABASE_SQL.to_owned(),
            ];
            steps.gate(&channel.to)?.main.execute("drop a completed event", &drop).await?;
        }
    }
    Ok(())
}

/// Enables those of the plan's events that are disabled and still have to run.
pub(super) async fn start_events(gate: &Gate, mut plan: ServerPlan) -> Result<(), Failure> {
    if !plan.events.is_empty() {
        let schedules = Schedule::read_all(&gate.main).await?;
        plan.events.retain(|event| {
            !schedules.get(&event.name).is_some_and(|schedule| schedule.enabled || schedule.is_spent)
        });
    }
    set_events(gate, &plan, EventStatus::Enabled).await
}

/// The status that [`set_events`] gives to events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EventStatus {
    Enabled,
    Disabled,
}

/// Enables or disables the plan's events. A failure for one event does not skip the others.
pub(super) async fn set_events(gate: &Gate, plan: &ServerPlan, status: EventStatus) -> Result<(), Failure> {
    let enabled = status == EventStatus::Enabled;

    // An event can drop itself after its last execution, so a missing event is no error.
    let tolerated = [&MISSING_TABLE[..], &[ER_EVENT_DOES_NOT_EXIST]].concat();
    let mut result = Ok(true);
    for event in &plan.events {
        let action = format!("{} event {}", if enabled { "enable" } else { "disable" }, event.name);
        let statements = [
            vec![use_sql(&event.name.schema)],
            event.alter_sql(enabled),
            vec![LEAVE_DATABASE_SQL.to_owned()],
        ]
        .concat();
        result = result.and(gate.main.execute_tolerating(&action, &statements, &tolerated).await);
    }
    result.map(drop)
}

/// Returns the timeline's note about the recurring events that fell due while they were disabled on both sides.
pub(super) fn missed_events_note(steps: &Steps) -> String {
    let now = now_ms();
    let missed = BTreeSet::from_iter(
        steps.plan.events_due_at_ms.iter().filter(|(_, due)| **due <= now).map(|(name, _)| name),
    );
    if missed.is_empty() {
        return String::new();
    }

    format!(
        " Warning: these events fell due during the pause, and that execution was skipped: {}.",
        format_list(missed)
    )
}
