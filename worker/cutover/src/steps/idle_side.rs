//! Looks after the side that a switch has closed, until `--finish`.
use std::time::{Duration, Instant};

use dm_proto::{pb, worker::CutoverStep};
use dm_schema::TableName;
use dm_worker_core::{guards::format_name_list, rules::META_TABLE_SUFFIXES};
use dm_worker_db::{failure::Failure, source::list_binlog_files};
use futures::future::join_all;
use tracing::warn;

use super::{Steps, audit_entry, now_ms};
use crate::{
    foreign_writes::{ForeignWrite, WriteDetector},
    gate::{Link, binlog_end},
    plan::{Position, ServerPlan},
    protocol::StepResult,
    reverse_task::reverse_files,
    topology::{Server, Side, TARGET},
    triggers::SavedTriggers,
};

/// The foreign writes of this period are reported as one, which limits the rate of Raft commits.
const WATCH_PERIOD: Duration = Duration::from_secs(2);
const MAX_REPORTED_TABLES: usize = 20;
const MAX_TABLE_NAME_CHARS: usize = 64;

pub async fn prepare_reverse(steps: &Steps) -> StepResult {
    let topology = &steps.topology;
    let saved = steps.on_each(Side::Old, |gate, plan| {
        Box::pin(async move {
            gate.main.execute("admit the reverse task", &plan.admit_replication_sql()).await?;
            SavedTriggers::new(&gate.main, topology, steps.plan.switch_id)
                .save_and_drop(|commit| plan.durably(commit))
                .await
        })
    });
    let (saved, side) = (saved.await?.into_values().sum::<usize>(), topology.name_of(Side::Old));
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

/// Reads the idle servers' binlogs for one period. The positions are stored only with a foreign write or a new binlog
/// file, so a successor reads at most one file again.
pub async fn watch(steps: &Steps) -> Result<Option<CutoverStep>, Failure> {
    let (mut plan, mut runs) = (steps.plan.clone(), Vec::new());
    for server in &steps.topology.servers {
        if let Some(stored) = plan.idle.get(&server.key).and_then(|idle| idle.position.clone()) {
            runs.push(async move { (server, Box::pin(watch_server(steps, server, stored)).await) });
        }
    }
    if runs.is_empty() {
        return std::future::pending().await;
    }
    let (mut foreign_writes, mut outcome) = (Vec::new(), Ok(None));
    for (server, result) in join_all(runs).await {
        match result {
            Ok((position, write)) => {
                plan.idle.entry(server.key.clone()).or_default().position = Some(position);
                foreign_writes.extend(write.map(|write| report_write(server, write)));
            }
            Err(failure) => outcome = Err(failure.context(format!("cannot watch {server} for writes"))),
        }
    }
    if plan == steps.plan {
        return outcome;
    }
    Ok(Some(CutoverStep { plan: Some(plan.to_json()), foreign_writes, ..CutoverStep::default() }))
}

fn report_write(server: &Server, ForeignWrite { position, tables }: ForeignWrite) -> pb::ForeignWrite {
    warn!(%server, position = %position.to_wire(), ?tables, "the idle side has a write that did not come from replication");
    pb::ForeignWrite {
        found_at_ms: now_ms(),
        address: server.address(),
        position: Some(position.to_wire()),
        tables,
    }
}

/// Returns the position to store, and the period's first foreign write with the tables of all of them.
async fn watch_server(
    steps: &Steps,
    server: &Server,
    stored: Position,
) -> Result<(Position, Option<ForeignWrite>), Failure> {
    let open = steps.detectors.lock().remove(&server.key);
    let mut detector = match open {
        Some(detector) => detector,
        None => {
            let (link, info) = Link::open(server).await?;
            let files = link.call("list the binlog files", |conn| Box::pin(list_binlog_files(conn))).await?;
            if info.unique_id() != stored.server
                || !files.iter().any(|(file, size)| *file == stored.file && *size >= stored.pos)
            {
                // After a failover or a purge, nobody can tell whether there were writes.
                return Ok((
                    binlog_end(&link, &info).await?,
                    Some(ForeignWrite { position: stored, tables: Vec::new() }),
                ));
            }
            WriteDetector::open(&steps.process, &steps.topology, server, &info, stored.clone()).await?
        }
    };
    let (started, mut found) = (Instant::now(), None::<ForeignWrite>);
    while started.elapsed() < WATCH_PERIOD {
        if let Some(ForeignWrite { position, tables }) = detector.check_next_event().await? {
            let all = &mut found.get_or_insert(ForeignWrite { position, tables: Vec::new() }).tables;
            all.extend(tables);
            all.sort();
            all.dedup();
            all.truncate(MAX_REPORTED_TABLES);
        }
    }
    let advances = found.is_some() || (detector.checked.file != stored.file && !detector.expects_ddl);
    let position = if advances { detector.checked.clone() } else { stored };
    steps.detectors.lock().insert(server.key.clone(), detector);
    Ok((position, found))
}

pub async fn clean_up(steps: &Steps) -> StepResult {
    let (topology, mut step) = (&steps.topology, CutoverStep::default());
    let (mut restored, mut obsolete, mut saved_tables) = (0, Vec::new(), Vec::new());
    // Without a reverse task, nothing was created on the sources, and they may be shut down already.
    let tasks = |server: &Server| {
        if server.key == TARGET {
            std::slice::from_ref(&topology.cutover.task)
        } else {
            &topology.cutover.reverse_tasks[..]
        }
    };
    let servers: Vec<&Server> = topology.servers.iter().filter(|server| !tasks(server).is_empty()).collect();
    for server in servers {
        let (link, plan) =
            (&steps.gate(&server.key)?.main, steps.plan.idle.get(&server.key).cloned().unwrap_or_default());
        // Without its meta tables, a subtask that is still running cannot write, and so cannot fire the triggers.
        let statements =
            [plan.admit_replication_sql(), drop_meta_tables_sql(topology.meta_schema(), tasks(server))]
                .concat();
        link.execute("remove the meta tables", &statements).await?;
        let saved = SavedTriggers::new(link, topology, steps.plan.idle_switch_id);
        let (count, names) = saved.restore().await?;
        restored += count;
        obsolete.extend(names);
        saved_tables.push((link, plan, saved.table));
    }
    step.event = format!("The meta tables are removed. Triggers restored on the idle side: {restored}.");
    // Sources on one server share the table, so it is dropped only after all of them are restored.
    for (link, plan, table) in saved_tables {
        let drop = obsolete.is_empty().then(|| format!("DROP TABLE IF EXISTS {}", table.quoted()));
        link.execute("remove the saved triggers", &[Vec::from_iter(drop), plan.read_only_sql()].concat())
            .await?;
        step.changes.extend(audit_entry(&link.server, &plan.read_only_sql()));
    }
    if !obsolete.is_empty() {
        let (names, task) = (format_name_list(&obsolete), &topology.cutover.task);
        step.event += &format!(
            " These no longer fit their tables, and remain in the meta table {task}_triggers: {names}."
        );
    }
    Ok(step)
}

fn drop_meta_tables_sql(schema: &str, tasks: &[String]) -> Vec<String> {
    let names = tasks.iter().flat_map(|task| META_TABLE_SUFFIXES.map(|suffix| format!("{task}{suffix}")));
    let names =
        names.filter(|name| name.chars().count() <= MAX_TABLE_NAME_CHARS && !name.ends_with("_triggers"));
    names.map(|name| format!("DROP TABLE IF EXISTS {}", TableName::new(schema, name).quoted())).collect()
}
