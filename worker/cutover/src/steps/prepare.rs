//! The work that is done while the application still writes.
use std::{collections::BTreeSet, sync::Arc};

use dm_proto::{config::ObjectGroup, error::Code, worker::CutoverStep};
use dm_schema::TableName;
use dm_worker_db::failure::Failure;
use dm_worker_objects::{Trigger, prepare_switch};
use futures::future::try_join_all;
use tracing::info;

use super::{forced::abandon_target, state::Steps};
use crate::{
    checklist::{Checklist, Occasion, plan_opening},
    counters::Counters,
    names::format_list,
    protocol::StepResult,
    topology::{Channel, Side},
    triggers::{SavedTriggers, qualified_name},
};

pub(super) async fn prepare(steps: &mut Steps) -> StepResult {
    let topology = Arc::clone(&steps.topology);
    let Checklist { checks, plan, surveys, .. } =
        Box::pin(Checklist::run(&steps.process, &topology, &steps.plan, Occasion::Switch)).await?;
    if let Some(blocker) = checks.into_iter().find(|check| check.is_blocker()) {
        return Err(Failure::new(Code::CutoverBlocked, blocker.message));
    }
    if !steps.confirmed_digest.is_empty() && plan.digest(&topology) != steps.confirmed_digest {
        let side = topology.name_of(Side::Old);
        let message =
            format!("accounts, events or settings of the {side} have changed since the checklist was shown");
        return Err(Failure::new(Code::CutoverBlocked, message).workaround("Start the switch again."));
    }

    steps.plan = plan;
    steps.surveys = surveys;
    if topology.options.force {
        return Ok(abandon_target(steps));
    }

    steps.old_side_is_untouched = true;
    steps.new_side_is_unsealed = true;
    for server in &topology.servers {
        let checked = &steps.survey(&server.key)?.info;
        if !checked.is(&steps.gate(&server.key)?.info.server()) {
            return Err(checked
                .moved_failure(&server.endpoint, server.scope())
                .workaround("Start the switch again."));
        }
    }

    let note = copy_objects(steps).await?;
    for server in topology.servers_of(Side::New) {
        // `copy_objects` may have created accounts and events that must be opened, so the opening is planned again.
        let mut plan = steps.plan.server(&server.key);
        plan_opening(
            &steps.gate(&server.key)?.main,
            &topology,
            &steps.plan,
            &steps.surveys,
            steps.survey(&server.key)?,
            &mut plan,
        )
        .await?;
        let triggers = steps.triggers.get(&server.key).into_iter().flatten().map(qualified_name);
        plan.triggers = triggers.map(|name| (name.schema, name.table)).collect();
        steps.plan.servers.insert(server.key.clone(), plan);
    }
    read_counters(steps).await?;

    let step = steps.step(format!(
        "The checks have passed, and the objects are ready.{note} The application still writes."
    ));
    for server in step.servers.iter().filter(|server| server.old_side) {
        info!(
            server = server.address,
            sql = server.open_sql.join("; "),
            "these statements reopen the server by hand"
        );
    }
    Ok(CutoverStep { changes: steps.audit(Side::New, |plan| plan.durably(plan.lock_sql())), ..step })
}

/// Brings the new side's objects up to date, and collects the triggers that sealing creates. Returns the
/// timeline's note about the objects that are not copied.
async fn copy_objects(steps: &mut Steps) -> Result<String, Failure> {
    let mut left_behind = BTreeSet::new();
    let mut replaced = BTreeSet::new();
    let topology = Arc::clone(&steps.topology);
    for channel in topology.channels() {
        // The objects are copied on other connections, which a successor does not kill. The gate must therefore show
        // first that this coordinator has not been deposed.
        steps.gate(&channel.to)?.verify().await?;

        let mut saved = Vec::new();
        if steps.plan.idle.contains_key(&channel.to) {
            saved = SavedTriggers::new(&steps.gate(&channel.to)?.main, &topology, steps.plan.idle_switch_id)
                .read()
                .await?;
        }

        let migrates_triggers = channel.subtask.objects.contains(&ObjectGroup::Triggers);
        let unmigrated = if migrates_triggers { never_migrated(steps, channel, &saved)? } else { Vec::new() };
        let mut prepared =
            prepare_switch(&channel.source, &channel.subtask, &unmigrated, topology.tolerance())
                .await
                .map_err(|mut failure| {
                    failure.error.message = channel.name_hosts(&failure.error.message);
                    failure.edit_workaround(|advice| channel.name_hosts_in_advice(advice))
                })?;
        left_behind.extend(prepared.left_behind);
        replaced.extend(prepared.replaced);

        if topology.options.back && !channel.subtask.definers.is_empty() {
            // Several definers can have the same substitute, so the inverted mapping cannot tell the original definer.
            // It is taken from the saved trigger instead.
            for trigger in &mut prepared.triggers {
                if let Some(original) =
                    saved.iter().find(|other| qualified_name(other) == qualified_name(trigger))
                {
                    trigger.restore_definer(original);
                }
            }
        }

        let triggers = if migrates_triggers { prepared.triggers } else { saved };
        merge_triggers(steps.triggers.entry(channel.to.clone()).or_default(), triggers)?;
    }

    let mut note = String::new();
    for (title, names) in [("Left behind", left_behind), ("Replaced", replaced)] {
        if !names.is_empty() {
            note += &format!(" {title}: {}.", format_list(names));
        }
    }
    Ok(note)
}

/// Adds the `triggers` of one source to `all` triggers of a server. Fails if two triggers of one name differ.
fn merge_triggers(all: &mut Vec<Trigger>, triggers: Vec<Trigger>) -> Result<(), Failure> {
    for trigger in triggers {
        match all.iter().find(|known| qualified_name(known) == qualified_name(&trigger)) {
            None => all.push(trigger),
            // The shards of a merged table have the same triggers, so an identical trigger is added only once.
            Some(known) if serde_json::json!(known) == serde_json::json!(trigger) => {}
            Some(_) => {
                let message =
                    format!("the sources have different triggers named {}", qualified_name(&trigger));
                return Err(Failure::new(Code::CutoverBlocked, message)
                    .workaround("Make these triggers identical, or rename one of them."));
            }
        }
    }
    Ok(())
}

/// Returns the saved triggers that the earlier switch could not create on the other side. That side lacks them, although
/// nobody has dropped them.
fn never_migrated(steps: &Steps, channel: &Channel, saved: &[Trigger]) -> Result<Vec<Trigger>, Failure> {
    let Some(opened) = steps.plan.opened.get(&channel.from) else { return Ok(Vec::new()) };
    let survey = steps.survey(&channel.to)?;
    let mut created = Vec::new();
    for (schema, name) in &opened.triggers {
        created.extend(survey.counterparts(channel, &TableName::new(schema, name))?);
    }

    let is_lost = |trigger: &&Trigger| {
        !created.contains(&qualified_name(trigger)) && survey.all_tables.contains(&trigger.table)
    };
    Ok(saved.iter().filter(is_lost).cloned().collect())
}

pub(super) async fn read_counters(steps: &mut Steps) -> Result<(), Failure> {
    let mut reads = Vec::new();
    for channel in steps.topology.channels() {
        let survey = steps.survey(&channel.from)?;
        reads.push(Counters::read(steps.gate(&channel.from)?, channel, &survey.schemas, &survey.sequences));
    }

    let read = try_join_all(reads).await?;
    for (channel, counters) in steps.topology.channels().iter().zip(read) {
        steps.counters.entry(channel.to.clone()).or_default().merge(counters);
    }
    Ok(())
}

/// Raises the new side's counters to the values that were last read, and returns how many were behind.
pub(super) async fn raise_counters(steps: &mut Steps) -> Result<usize, Failure> {
    // The counters leave `steps` for a moment, because the gates borrow all of it.
    let mut all = std::mem::take(&mut steps.counters);
    let mut runs = Vec::new();
    for (key, counters) in &mut all {
        runs.push(counters.raise(steps.gate(key)?));
    }
    let raised = try_join_all(runs).await?;
    steps.counters = all;
    Ok(raised.into_iter().sum())
}
