//! Looks after the side that a switch has closed, until `--finish`.

use dm_proto::worker::CutoverStep;
use dm_schema::TableName;
use dm_target::MetaTable;
use dm_worker_core::guards::{format_name_list, keep_seals};
use dm_worker_db::{failure::Failure, server::ServerInfo};

use super::{
    barriers,
    confirm::{ReadOnlyBySwitch, ensure_primaries},
    state::{Steps, audit_entry},
};
use crate::{
    barrier::Barrier,
    gate::{Link, MISSING_TABLE, use_sql},
    plan::ServerPlan,
    protocol::StepResult,
    reverse_task::reverse_files,
    topology::{Server, Side, TARGET, Topology},
    trigger_work::TriggerWork,
    triggers::{SavedTriggers, list_migrated_tables},
};

const MAX_TABLE_NAME_CHARS: usize = 64;

pub(super) async fn prepare_reverse(steps: &Steps) -> StepResult {
    ensure_primaries(steps, Side::Old, ReadOnlyBySwitch::Possible).await?;

    let topology = &steps.topology;
    let saved = steps.on_each(Side::Old, |gate, plan| {
        Box::pin(async move {
            gate.main.execute("admit the reverse task", &plan.admit_replication_sql()).await?;
            SavedTriggers::new(&gate.main, topology, steps.plan.switch_id)
                .save_and_drop(|commit| plan.durably(commit))
                .await
        })
    });
    let saved: usize = saved.await?.into_values().sum();
    ensure_primaries(steps, Side::Old, ReadOnlyBySwitch::Possible).await?;

    let side = topology.name_of(Side::Old);
    let mut step = CutoverStep {
        event: format!(
            "The switch is complete, and changes are replicated to the {side}. Triggers saved and removed there: {saved}."
        ),
        changes: steps.audit(Side::Old, ServerPlan::admit_replication_sql),
        ..CutoverStep::default()
    };

    let start = steps.plan.server(TARGET).position.unwrap_or_default();
    for channel in &topology.forward {
        if let Some(rules) = steps.plan.reverse.get(&channel.key) {
            step.reverse.insert(channel.key.clone(), reverse_files(topology, channel, rules, &start)?);
        }
    }
    Ok(step)
}

/// Returns the barrier of an idle server and the triggers that it lacks, if replication has created tables since the switch.
pub(super) async fn unbarred_tables(
    steps: &Steps,
    link: &Link,
    info: &ServerInfo,
) -> Result<Option<(Barrier, TriggerWork)>, Failure> {
    let Some(plan) = steps.plan.idle.get(&link.server.key) else { return Ok(None) };
    if plan.is_demoted(info) || info.is_on("super_read_only") {
        return Ok(None);
    }
    let Some(mut barrier) = plan.barrier.clone() else { return Ok(None) };
    // A promoted replica has the barrier's counters. A server without them has nothing to do with the switch, so it
    // gets no triggers.
    if !barrier.has_counters(link).await? {
        return Ok(None);
    }

    let tables = list_migrated_tables(link, &steps.topology).await?;
    barrier.schemas.extend(tables.iter().map(|table| table.schema.clone()));
    let work = barrier.missing_triggers(link, &steps.topology, &tables).await?;
    if work.is_done() { Ok(None) } else { Ok(Some((barrier, work))) }
}

pub(super) async fn bar_new_tables(steps: &Steps) -> StepResult {
    let mut plan = steps.plan.clone();
    for (key, idle) in &mut plan.idle {
        let gate = steps.gate(key)?;
        match unbarred_tables(steps, &gate.main, &gate.info).await? {
            Some((barrier, mut work)) if idle.barrier.as_ref() == Some(&barrier) => {
                work.run_waiting(gate).await?
            }
            // The barrier covers a new database. The plan must store that database before it gets triggers, so that
            // they can be found again. A later call creates them.
            Some((barrier, _)) => idle.barrier = Some(barrier),
            None => {}
        }
    }
    Ok(CutoverStep { plan: Some(plan.to_json()), ..CutoverStep::default() })
}

pub(super) async fn clean_up(steps: &Steps) -> StepResult {
    let topology = &steps.topology;
    // Without a reverse task, nothing was created on the sources, and they may be shut down already, so they are
    // skipped.
    let tasks = |server: &Server| {
        if server.key == TARGET {
            std::slice::from_ref(&topology.cutover.task)
        } else {
            &topology.cutover.reverse_tasks[..]
        }
    };
    let is_lost = |server: &Server| {
        topology.options.force
            && server.key == TARGET
            && (steps.gate(TARGET).is_err() || steps.plan.server(TARGET).is_abandoned)
    };
    let servers: Vec<&Server> =
        topology.servers.iter().filter(|server| !tasks(server).is_empty() && !is_lost(server)).collect();

    let mut restored = 0;
    let mut obsolete = Vec::new();
    let mut saved_tables = Vec::new();
    for server in servers {
        let gate = steps.gate(&server.key)?;
        let link = &gate.main;
        let idle = steps.plan.idle.get(&server.key);
        let plan = idle.cloned().unwrap_or_default().on(&gate.info);
        let is_in_charge = server.key == TARGET && topology.cutover.target_in_charge();

        // The meta tables are dropped before the triggers are restored. Without them, a subtask that is still running
        // cannot write, and so cannot fire the triggers.
        let statements =
            [plan.admit_replication_sql(), drop_meta_tables_sql(topology, tasks(server), is_in_charge)]
                .concat();
        link.execute_tolerating("remove the meta tables", &statements, &MISSING_TABLE).await?;

        let saved = SavedTriggers::new(link, topology, steps.plan.idle_switch_id);
        if idle.is_some() {
            let triggers = saved.restore().await?;
            restored += triggers.count;
            obsolete.extend(triggers.obsolete);
        }
        saved_tables.push((link, plan, saved.table));
    }

    let event = format!("The meta tables are removed. Triggers restored on the idle side: {restored}.");
    let mut step = CutoverStep { event, ..CutoverStep::default() };

    // Sources on one server share the table, so it is dropped only after all of them are restored.
    for (link, plan, table) in saved_tables {
        let mut statements = Vec::new();
        if obsolete.is_empty() {
            statements.extend([use_sql(&table.schema), format!("DROP TABLE IF EXISTS {}", table.quoted())]);
        }
        statements.extend(plan.read_only_sql());
        link.execute_tolerating("remove the saved triggers", &statements, &MISSING_TABLE).await?;
        step.changes.extend(audit_entry(&link.server, &plan.read_only_sql()));
    }

    for side in [Side::Old, Side::New] {
        step.event += &barriers::remove(steps, side).await?;
    }
    for server in &topology.servers {
        if steps.is_barred_while_idle(&server.key) {
            step.event += &format!(" The write barrier keeps the tables on {server} closed.");
        } else if steps.plan.server(&server.key).is_abandoned {
            step.event += &format!(" Warning: nothing closes {server} any more if it returns.");
        }
    }

    if !obsolete.is_empty() {
        let names = format_name_list(&obsolete);
        let task = &topology.cutover.task;
        step.event += &format!(
            " These no longer fit their tables, and remain in the meta table {task}_triggers: {names}."
        );
    }
    Ok(step)
}

/// Returns the statements that drop the tables of the tasks that write to a server, and the definitions for those that read it.
/// A target that `is_in_charge` keeps the record of that, so that no later migration overwrites it.
fn drop_meta_tables_sql(topology: &Topology, writers: &[String], is_in_charge: bool) -> Vec<String> {
    let schema = topology.meta_schema();
    let kept = [MetaTable::Triggers, MetaTable::Barrier, MetaTable::Start, MetaTable::Switched];
    let dropped = MetaTable::ALL.iter().filter(|table| !kept.contains(table));
    let names = writers.iter().flat_map(|task| dropped.clone().map(|table| table.name(task)));
    let names = names
        .chain(topology.tasks().map(|task| MetaTable::Start.name(task)))
        .filter(|name| name.chars().count() <= MAX_TABLE_NAME_CHARS);

    let mut statements = vec![use_sql(schema)];
    if is_in_charge {
        statements.extend(keep_seals(schema, &topology.cutover.task));
    }
    statements
        .extend(names.map(|name| format!("DROP TABLE IF EXISTS {}", TableName::new(schema, name).quoted())));
    statements
}
