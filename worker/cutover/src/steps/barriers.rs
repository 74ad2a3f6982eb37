//! Installs, closes and removes the write barriers of a switch.
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_worker_db::failure::Failure;
use tokio::time::timeout;

use super::{Steps, confirm::ensure_primary};
use crate::{
    barrier::TriggerWork,
    checklist::{Survey, list},
    gate::Gate,
    plan::ServerPlan,
    sessions::GRACE,
    topology::{Side, Topology},
};

/// This many busy tables get their triggers in the pause, when their users are disconnected.
const MAX_DEFERRED_TABLES: usize = 8;

/// Creates an open barrier while the application runs, and returns the work that remains for [`close`].
pub async fn install(
    topology: &Topology,
    gate: &Gate,
    plan: &ServerPlan,
    tables: &[TableName],
) -> Result<TriggerWork, Failure> {
    let Some(barrier) = &plan.barrier else { return Ok(TriggerWork::default()) };
    barrier.create_counters(&gate.main).await?;
    let mut work = barrier.missing_triggers(&gate.main, topology, tables).await?;
    work.run_patiently(gate).await?;
    if work.tables().len() > MAX_DEFERRED_TABLES { Err(busy_failure(gate, &work)) } else { Ok(work) }
}

/// Closes the barrier. A transaction that has written to a migrated table may commit for a moment, and is killed then.
pub async fn close(
    gate: &Gate,
    plan: &ServerPlan,
    survey: &Survey,
    mut deferred: TriggerWork,
) -> Result<(), Failure> {
    let Some(barrier) = &plan.barrier else { return Ok(()) };
    let waiter = gate.pool[0].id;
    let commit = plan.durably(vec!["COMMIT".to_owned()]);
    let mut closing = Box::pin(barrier.close(gate, &commit));
    while timeout(GRACE, &mut closing).await.ok().transpose()?.is_none() {
        survey.writers.disconnect(&gate.main).await?;
        survey.writers.kill_blockers(&gate.main, &gate.info, waiter).await?;
    }
    if !deferred.is_done() {
        survey.writers.disconnect(&gate.main).await?;
        deferred.run(gate).await?;
    }
    if deferred.is_done() { Ok(()) } else { Err(busy_failure(gate, &deferred)) }
}

fn busy_failure(gate: &Gate, work: &TriggerWork) -> Failure {
    let message = format!(
        "long transactions on {} keep these tables from being closed: {}",
        gate.main.server,
        list(work.tables())
    );
    Failure::new(Code::CutoverFailed, message).workaround(
        "Wait for the transactions that `information_schema.INNODB_TRX` lists. Then start the switch again.",
    )
}

/// Removes the open barriers of `side`. What remains does no harm, so the result is only a note for the timeline.
/// It fails only if a retry will reach another server.
pub async fn remove(steps: &Steps, side: Side) -> Result<String, Failure> {
    let mut note = String::new();
    for server in steps.topology.servers_of(side) {
        let plan = steps.plan.server(&server.key);
        let Some(barrier) = plan.barrier.as_ref().filter(|_| !steps.is_barred_while_idle(&server.key)) else {
            continue;
        };
        let removal = async {
            let gate = steps.gate(&server.key)?;
            ensure_primary(steps, gate, plan.clone().on(&gate.info)).await?;
            barrier.remove(gate).await
        };
        let reason = match Box::pin(removal).await {
            Ok(busy) if busy.is_empty() => continue,
            Ok(busy) => format!("these tables were busy: {}", list(busy)),
            Err(failure) if failure.error.is(Code::ServerMoved) => return Err(failure),
            Err(failure) => failure.message_with_cause(),
        };
        note += &format!(
            " Warning: triggers named raft_dm_* may remain on {server}, and can be dropped ({reason})."
        );
    }
    Ok(note)
}
