//! Stops the application's writes.
use std::time::Instant;

use dm_proto::{error::Code, pb::StopWrites, worker::CutoverStep};
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{failure::Failure, server::Capability};

use super::{Steps, now_ms, open::set_events};
use crate::{
    checklist::{StatementCounts, Survey},
    gate::{Gate, Link, binlog_end},
    hook::HookEvent,
    plan::{Position, ServerPlan},
    protocol::StepResult,
    sessions::{lock_tables, try_blocking, undecided_xa, unlock_tables},
    topology::Side,
};

/// Keeps an application that fails over by itself away from the new side until that side is complete.
pub async fn close_new_side(steps: &Steps) -> Result<(), Failure> {
    let closed = steps.on_each(Side::New, |gate, plan| {
        Box::pin(async move {
            gate.main.execute("lock the accounts", &plan.durably(plan.lock_sql())).await?;
            steps.survey(gate.key())?.writers.disconnect(&gate.main).await
        })
    });
    closed.await.map(drop)
}

pub async fn binlog_ends(steps: &Steps) -> StepResult {
    let (topology, mut step) = (&steps.topology, CutoverStep::default());
    let (in_charge, is_replicated) = match topology.cutover.has_switched() {
        true => (Side::New, topology.options.reverse),
        false => (Side::Old, true),
    };
    for server in topology.servers_of(in_charge) {
        if is_replicated {
            let (link, info) = Link::open(server).await?;
            let end = binlog_end(&link, &info).await?.to_wire();
            step.drain_to.extend(
                topology.channels_from(&server.key).iter().map(|channel| (channel.key.clone(), end.clone())),
            );
        }
    }
    Ok(step)
}

pub async fn announce_closing(steps: &mut Steps) -> StepResult {
    let shared = &*steps;
    shared.on_each(Side::Old, |gate, _| Box::pin(ensure_catalog_unchanged(shared, gate, &[]))).await?;
    shared.on_each(Side::New, |gate, _| Box::pin(gate.verify())).await?;
    steps.plan.closed_at_ms = Some(now_ms());
    let changes = steps.audit(Side::Old, |plan| {
        [plan.event_changes("DISABLE"), plan.durably(plan.lock_sql()), plan.read_only_sql()].concat()
    });
    let event = format!(
        "Replication has caught up. Stopping the writes on the {}.",
        steps.topology.name_of(Side::Old)
    );
    Ok(CutoverStep { changes, ..steps.step(event) })
}

pub async fn close_old_side(steps: &mut Steps) -> StepResult {
    // If an event falls due during its ALTER EVENT, MySQL's scheduler writes the previous status back.
    for _ in 0..2 {
        steps.on_each(Side::Old, |gate, plan| Box::pin(set_events(gate, plan, false))).await?;
    }
    steps.closed_at = Some(Instant::now());
    let shared = &*steps;
    if steps.topology.options.stop_writes() == StopWrites::Hook {
        shared.on_each(Side::Old, |gate, _| Box::pin(shared.run_hook(gate, HookEvent::StopWrites))).await?;
    }
    let ends = shared.on_each(Side::Old, |gate, plan| Box::pin(close_server(shared, gate, plan))).await?;
    let channels = steps.topology.channels().iter();
    let drain_to = channels
        .filter_map(|channel| Some((channel.key.clone(), ends.get(&channel.from)?.to_wire())))
        .collect();
    for (key, end) in ends {
        steps.plan.servers.entry(key).or_default().position = Some(end);
    }
    let event = format!("Writes on the {} have stopped.", steps.topology.name_of(Side::Old));
    Ok(CutoverStep { drain_to, ..steps.step(event) })
}

/// Closes one server, and returns the position after its last write.
async fn close_server(steps: &Steps, gate: &Gate, plan: ServerPlan) -> Result<Position, Failure> {
    let survey = steps.survey(gate.key())?;
    if steps.topology.options.stop_writes() == StopWrites::Accounts {
        lock_out_writers(gate, &plan, survey).await?;
    } else {
        while !lock_tables(&gate.pool[0], &survey.tables).await? {}
        unlock_tables(&gate.pool[0]).await?;
    }
    // A prepared XA transaction outlives its connection, and MySQL commits it even under `super_read_only`.
    let may_have_xa = survey.info.can(Capability::ListXaTransactions)
        || StatementCounts::read(&gate.main).await?.has_prepared_xa();
    let undecided = if may_have_xa { undecided_xa(&gate.main).await? } else { Vec::new() };
    if !undecided.is_empty() {
        let message =
            format!("{} has prepared XA transactions: {}", gate.main.server, format_name_list(&undecided));
        return Err(Failure::new(Code::CutoverFailed, message)
            .workaround("Let the application commit or roll back the transactions that `XA RECOVER` lists. Then start the switch again."));
    }
    ensure_catalog_unchanged(steps, gate, &["Com_alter_user", "Com_alter_event"]).await?;
    gate.binlog_end().await
}

/// Locks the writers' accounts and closes their connections. Where possible, running commits complete first, so that
/// their clients learn the outcome.
async fn lock_out_writers(gate: &Gate, plan: &ServerPlan, survey: &Survey) -> Result<(), Failure> {
    let set_read_only = || try_blocking(&gate.main, "set read_only", plan.read_only_sql());
    gate.main.execute("lock the accounts", &plan.durably(plan.lock_sql())).await?;
    let mut is_read_only = false;
    if survey.uses_xa {
        // `read_only` or a kill could leave a transaction prepared. If the lock is not granted, the kills follow anyway.
        lock_tables(&gate.pool[0], &survey.tables).await?;
        // From MySQL 8.0.29, a prepared transaction is detached from its session.
        undecided_xa(&gate.main).await?;
    } else {
        is_read_only = set_read_only().await?;
    }
    survey.writers.disconnect(&gate.main).await?;
    unlock_tables(&gate.pool[0]).await?;
    if is_read_only || set_read_only().await? {
        return Ok(());
    }
    Err(gate
        .main
        .failure("set read_only", "an administrator's session is running a long write or holds a table lock"))
}

/// Fails if an account or a stored program may have changed since the checklist read them. `own` names the counters
/// that closing raises.
async fn ensure_catalog_unchanged(steps: &Steps, gate: &Gate, own: &[&str]) -> Result<(), Failure> {
    let Some(before) = &steps.survey(gate.key())?.statement_counts else { return Ok(()) };
    let Some(statement) = StatementCounts::read(&gate.main).await?.catalog_change_since(before, own) else {
        return Ok(());
    };
    Err(Failure::new(
        Code::CutoverFailed,
        format!("{statement} ran on {} during the switch", gate.main.server),
    )
    .workaround("Start the switch again when nobody is changing accounts, views or stored programs."))
}
