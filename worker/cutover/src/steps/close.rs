//! Stops the application's writes.
use std::time::Instant;

use dm_proto::{error::Code, pb::StopWrites, worker::CutoverStep};
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{failure::Failure, server::Capability};

use super::{
    barriers,
    confirm::{ReadOnlyBySwitch, ensure_primaries},
    events::{EventStatus, set_events, stop_events},
    state::{Steps, now_ms},
};
use crate::{
    checklist::Survey,
    gate::{Gate, Link, binlog_end},
    hook::HookEvent,
    plan::ServerPlan,
    position::Position,
    protocol::StepResult,
    sessions::{lock_tables, try_blocking, undecided_xa, unlock_tables},
    statement_counts::StatementCounts,
    topology::Side,
    trigger_work::TriggerWork,
};

/// The status counters that closing itself raises, directly or through a hook. Their changes do not fail the switch.
const CLOSING_STATEMENTS: [&str; 2] = ["Com_alter_user", "Com_alter_event"];

/// Keeps an application that fails over by itself away from the new side until that side is complete.
/// Also creates the old side's barriers, which stay open for now.
pub(super) async fn close_new_side(steps: &mut Steps) -> Result<(), Failure> {
    let shared = &*steps;
    ensure_both_primaries(shared).await?;
    for side in [Side::Old, Side::New] {
        shared.on_each(side, |gate, plan| Box::pin(rehearse(shared, gate, plan))).await?;
    }

    let closed = shared.on_each(Side::New, |gate, plan| {
        Box::pin(async move {
            let survey = shared.survey(gate.key())?;
            gate.main.execute("lock the accounts", &plan.durably(plan.lock_sql())).await?;
            survey.writers.disconnect(&gate.main).await?;
            if shared.is_barred_while_idle(gate.key()) {
                return Ok(());
            }
            let deferred = barriers::install(&shared.topology, gate, &plan, &survey.tables).await?;
            barriers::close(gate, &plan, survey, deferred).await
        })
    });
    closed.await?;

    let installed = shared.on_each(Side::Old, |gate, plan| {
        Box::pin(async move {
            barriers::install(&shared.topology, gate, &plan, &shared.survey(gate.key())?.tables).await
        })
    });
    let planned = shared.on_each(Side::New, |gate, plan| {
        Box::pin(async move { barriers::plan_early_removal(gate, &plan).await })
    });
    let (installed, planned) = tokio::join!(installed, planned);
    steps.deferred_triggers = installed?;
    steps.early_removals = planned?;
    Ok(())
}

/// Runs the privileged statements of the pause with the current values, so that they change nothing. Grants do not show
/// all that a managed service refuses, so only this reveals a refusal before the writes are stopped.
async fn rehearse(steps: &Steps, gate: &Gate, plan: ServerPlan) -> Result<(), Failure> {
    let mut statements = Vec::new();
    if plan.read_only.is_some() {
        statements.push("SET GLOBAL read_only = @@GLOBAL.read_only".to_owned());
    }
    if gate.main.server.side == Side::Old {
        statements.extend(plan.unlock_sql());
    } else {
        let locked = steps.survey(gate.key())?.logins.iter().flatten().filter(|login| login.locked);
        let locked = locked.map(|login| login.account.clone()).collect();
        statements.extend(plan.alter_accounts_sql(&(&plan.unlock & &locked), "LOCK"));
        set_events(gate, &plan, EventStatus::Disabled).await?;
    }
    statements.extend(plan.lax_settings.keys().map(|name| format!("SET GLOBAL {name} = @@GLOBAL.{name}")));

    let advice = "Give the task's account that right, or exempt the protected accounts with `--admin`. `--stop-writes databases` \
                  locks no account and sets no `read_only`.";
    for statement in statements {
        let action = format!("run \"{statement}\"");
        if let (_, Some(error)) = gate.main.execute_until_error(&action, vec![statement]).await? {
            return Err(gate.main.rejection(&action, error).workaround(advice));
        }
    }
    Ok(())
}

async fn ensure_both_primaries(steps: &Steps) -> Result<(), Failure> {
    let (old, new) = tokio::join!(
        ensure_primaries(steps, Side::Old, ReadOnlyBySwitch::NotYet),
        ensure_primaries(steps, Side::New, ReadOnlyBySwitch::NotYet)
    );
    old.and(new)
}

pub(super) async fn binlog_ends(steps: &Steps) -> StepResult {
    let topology = &steps.topology;
    let has_switched = topology.cutover.has_switched();
    let mut step = CutoverStep::default();
    if has_switched && !topology.options.reverse {
        // Nothing replicates from the side in charge, so there is nothing to drain.
        return Ok(step);
    }

    let in_charge = if has_switched { Side::New } else { Side::Old };
    for server in topology.servers_of(in_charge) {
        let (link, info) = Link::open(server).await?;
        let end = binlog_end(&link, &info).await?.to_wire();
        for channel in topology.channels_from(&server.key) {
            step.drain_to.insert(channel.key.clone(), end.clone());
        }
    }
    Ok(step)
}

pub(super) async fn announce_closing(steps: &mut Steps) -> StepResult {
    let shared = &*steps;
    shared.on_each(Side::Old, |gate, _| Box::pin(ensure_catalog_unchanged(shared, gate, &[]))).await?;
    shared.on_each(Side::New, |gate, _| Box::pin(gate.verify())).await?;

    steps.plan.closed_at_ms = Some(now_ms());
    let changes = steps.audit(Side::Old, ServerPlan::closing_changes);
    let event = format!(
        "Replication has caught up. Stopping the writes on the {}.",
        steps.topology.name_of(Side::Old)
    );
    Ok(CutoverStep { changes, ..steps.step(event) })
}

pub(super) async fn close_old_side(steps: &mut Steps) -> StepResult {
    ensure_both_primaries(steps).await?;
    steps.old_side_is_untouched = false;
    stop_events(steps).await?;
    steps.closed_at = Some(Instant::now());

    let shared = &*steps;
    if steps.topology.options.stop_writes() == StopWrites::Hook {
        shared.on_each(Side::Old, |gate, _| Box::pin(shared.run_hook(gate, HookEvent::StopWrites))).await?;
    }
    let ends = shared.on_each(Side::Old, |gate, plan| Box::pin(close_server(shared, gate, plan))).await?;
    shared
        .on_each(Side::Old, |gate, _| Box::pin(ensure_catalog_unchanged(shared, gate, &CLOSING_STATEMENTS)))
        .await?;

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
    if steps.topology.options.stop_writes().is_enforced() {
        let deferred = steps.deferred_triggers.get(gate.key()).cloned().unwrap_or_default();
        Box::pin(lock_out_writers(gate, &plan, survey, deferred)).await?;
    } else {
        while !lock_tables(&gate.pool[0], &survey.tables).await? {
            // A transaction is still open. The switch's timeout limits the attempts.
        }
        unlock_tables(&gate.pool[0]).await?;
    }

    // A prepared XA transaction outlives its connection, and MySQL commits it even under `super_read_only`. The server
    // therefore counts as closed only if none remains.
    let may_have_xa = survey.info.can(Capability::ListXaTransactions)
        || StatementCounts::read(&gate.main).await?.has_prepared_xa();
    let undecided = if may_have_xa { undecided_xa(&gate.main).await? } else { Vec::new() };
    if !undecided.is_empty() {
        let message =
            format!("{} has prepared XA transactions: {}", gate.main.server, format_name_list(&undecided));
        return Err(Failure::new(Code::CutoverFailed, message)
            .workaround("Let the application commit or roll back the transactions that `XA RECOVER` lists. Then start the switch again."));
    }

    gate.binlog_end().await
}

/// Locks the writers' accounts and closes their connections. Where possible, running commits complete first, so that
/// their clients learn the outcome.
pub(super) async fn lock_out_writers(
    gate: &Gate,
    plan: &ServerPlan,
    survey: &Survey,
    deferred: TriggerWork,
) -> Result<(), Failure> {
    let set_read_only = || try_blocking(&gate.main, "set read_only", plan.read_only_sql());
    gate.main.execute("lock the accounts", &plan.durably(plan.lock_sql())).await?;
    barriers::close(gate, plan, survey, deferred).await?;

    let mut is_read_only = false;
    if survey.uses_xa && plan.barrier.is_none() {
        // `read_only` or a kill could leave an XA transaction prepared, so table locks first let the open transactions
        // complete. If the locks are not granted, the kills follow anyway.
        lock_tables(&gate.pool[0], &survey.tables).await?;
        // From MySQL 8.0.29, a prepared transaction is detached from its session. This call only gives the prepared
        // transactions a moment to complete, so its result is not needed.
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

/// Fails if an account or a stored program may have changed since the checklist read them. The statements of the gates do not
/// count, nor those of the `ignored` counters.
async fn ensure_catalog_unchanged(steps: &Steps, gate: &Gate, ignored: &[&str]) -> Result<(), Failure> {
    let Some(before) = &steps.survey(gate.key())?.statement_counts else { return Ok(()) };
    let mut counts = StatementCounts::read(&gate.main).await?;
    if counts.catalog_change_since(before, ignored).is_some() {
        let identity = gate.info.server();
        for own in steps.gates.values().flatten() {
            if own.info.server() == identity {
                for link in own.pool.iter().chain([&own.main]) {
                    counts.subtract_session(link).await?;
                }
            }
        }
    }

    let Some(statement) = counts.catalog_change_since(before, ignored) else {
        return Ok(());
    };
    Err(Failure::new(
        Code::CutoverFailed,
        format!("{statement} ran on {} during the switch", gate.main.server),
    )
    .workaround("Start the switch again when nobody is changing accounts, views or stored programs."))
}
