//! Installs, closes and removes the write barriers of a switch.
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_worker_db::failure::Failure;
use tokio::time::timeout;

use super::{confirm::ensure_primary, state::Steps};
use crate::{
    checklist::Survey,
    gate::Gate,
    names::format_list,
    plan::ServerPlan,
    sessions::{GRACE, LOCK_CONFLICTS},
    topology::{Side, Topology},
    trigger_work::{TriggerWork, has_nowait},
    written_tables::read_written_tables,
};

/// Besides the written tables, this many busy ones get their triggers in the pause, when their users are disconnected.
const MAX_DEFERRED_TABLES: usize = 8;
/// Limits the search for the open writers of a busy table, which is part of the pause.
const MAX_PROBED_ROWS: usize = 100_000;

/// Creates an open barrier while the application runs, and returns the work that remains for [`close`].
pub(super) async fn install(
    topology: &Topology,
    gate: &Gate,
    plan: &ServerPlan,
    tables: &[TableName],
) -> Result<TriggerWork, Failure> {
    let Some(barrier) = &plan.barrier else { return Ok(TriggerWork::default()) };
    barrier.create_counters(&gate.main).await?;

    let mut work = barrier.missing_triggers(&gate.main, topology, tables).await?;
    if has_nowait(gate) {
        work.run_when_free(gate).await?;
    }

    // The recently written tables get their triggers in the pause, when their writers are turned away in any case.
    let written = work.take_written(gate).await?;
    work.run_if_free(gate).await?;

    if work.tables().len() > MAX_DEFERRED_TABLES {
        work.run_waiting(gate).await?;
    }
    if work.tables().len() > MAX_DEFERRED_TABLES {
        return Err(busy_failure(gate, &work));
    }
    work.merge(written);
    Ok(work)
}

/// Returns the work that drops the new side's triggers on the tables that the application is going to write. Replication
/// writes the same tables, so they are known before the pause.
pub(super) async fn plan_early_removal(gate: &Gate, plan: &ServerPlan) -> Result<TriggerWork, Failure> {
    match &plan.barrier {
        Some(barrier) if !has_nowait(gate) => barrier.removal(&gate.pool[0]).await?.take_written(gate).await,
        _ => Ok(TriggerWork::default()),
    }
}

/// Runs the work of [`plan_early_removal`] while the application cannot be disturbed. [`remove`] drops whatever remains,
/// so a failure must not prolong the pause.
pub(super) async fn clear_written_tables(gate: &Gate, plan: &ServerPlan, planned: Option<TriggerWork>) {
    let clearing = async {
        let mut removal = match (planned, &plan.barrier) {
            (Some(planned), _) => planned,
            // The switch is forced, or this coordinator has taken over. Ranking the tables would take seconds.
            (None, Some(barrier)) if !has_nowait(gate) => {
                let mut all = barrier.removal(&gate.pool[0]).await?;
                all.take_first(read_written_tables(gate, &all.tables()).await?)
            }
            (None, _) => return Ok(()),
        };
        removal.run_if_free_in_parallel(gate).await
    };
    if let Err(error) = Box::pin(clearing).await {
        tracing::warn!(%error, "cannot drop triggers of the write barrier before the application returns");
    }
}

/// Closes the barrier, and creates the `deferred` triggers. A transaction that has written to a migrated table gets a
/// moment to commit, and is killed after that.
pub(super) async fn close(
    gate: &Gate,
    plan: &ServerPlan,
    survey: &Survey,
    mut deferred: TriggerWork,
) -> Result<(), Failure> {
    let Some(barrier) = &plan.barrier else { return Ok(()) };

    let commit = plan.durably(vec!["COMMIT".to_owned()]);
    evict_writers(gate, survey, barrier.close(gate, &commit)).await?;

    if !deferred.is_done() {
        survey.writers.disconnect(&gate.main).await?;
        deferred.run_if_free_in_parallel(gate).await?;
        for table in deferred.tables() {
            // This table has no trigger yet, so only row locks tell its writers from the transactions of another
            // application. A locking read waits for those writers, which lets `evict_writers` find them.
            let probe =
                [format!("SELECT 1 FROM {table} USE INDEX () LIMIT {MAX_PROBED_ROWS}, 1 LOCK IN SHARE MODE")];
            let probing =
                gate.pool[0].execute_tolerating("wait for the open transactions", &probe, &LOCK_CONFLICTS);
            evict_writers(gate, survey, probing).await?;
        }
        deferred.run_waiting(gate).await?;
    }

    if deferred.is_done() { Ok(()) } else { Err(busy_failure(gate, &deferred)) }
}

/// Awaits a statement on the first connection of the pool, and kills the transactions whose row locks delay it.
async fn evict_writers<T>(
    gate: &Gate,
    survey: &Survey,
    statement: impl Future<Output = Result<T, Failure>>,
) -> Result<(), Failure> {
    let mut statement = Box::pin(statement);
    loop {
        if let Ok(result) = timeout(GRACE, &mut statement).await {
            return result.map(drop);
        }
        survey.writers.disconnect(&gate.main).await?;
        survey.writers.kill_blockers(&gate.main, &gate.info, gate.pool[0].id).await?;
    }
}

fn busy_failure(gate: &Gate, work: &TriggerWork) -> Failure {
    let message = format!(
        "long transactions on {} keep these tables from being closed: {}",
        gate.main.server,
        format_list(work.tables())
    );
    Failure::new(Code::CutoverFailed, message).workaround(
        "Wait for the transactions that `information_schema.INNODB_TRX` lists. Then start the switch again.",
    )
}

/// Removes the open barriers of `side`. What remains does no harm, so the result is only a note for the timeline.
/// It fails only if a retry will reach another server.
pub(super) async fn remove(steps: &Steps, side: Side) -> Result<String, Failure> {
    let mut note = String::new();
    for server in steps.topology.servers_of(side) {
        let plan = steps.plan.server(&server.key);
        let Some(barrier) = &plan.barrier else { continue };
        if steps.is_barred_while_idle(&server.key) {
            continue;
        }

        let removal = async {
            let gate = steps.gate(&server.key)?;
            ensure_primary(steps, gate, plan.clone().on(&gate.info)).await?;
            barrier.remove(gate).await
        };
        let reason = match Box::pin(removal).await {
            Ok(busy) if busy.is_empty() => continue,
            Ok(busy) => format!("these tables were busy: {}", format_list(busy)),
            Err(failure) if failure.error.is(Code::ServerMoved) => return Err(failure),
            Err(failure) => failure.message_with_cause(),
        };

        note += &format!(
            " Warning: triggers named raft_dm_* may remain on {server}, and can be dropped ({reason})."
        );
    }
    Ok(note)
}
