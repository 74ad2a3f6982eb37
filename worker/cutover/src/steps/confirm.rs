//! Confirms that the gates still lead to the primaries, and that the new side has everything.
use std::time::Instant;

use dm_proto::error::Code;
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{failure::Failure, server::ServerInfo};
use tracing::warn;

use super::state::Steps;
use crate::{
    applied::{first_missing_write, read_applied},
    gate::Gate,
    plan::ServerPlan,
    topology::Side,
};

/// Whether the switch itself can be the reason why a server is read-only.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ReadOnlyBySwitch {
    NotYet,
    Possible,
}

/// Fails if a server of `side` has been demoted, or if its address leads elsewhere.
pub(super) async fn ensure_primaries(
    steps: &Steps,
    side: Side,
    read_only: ReadOnlyBySwitch,
) -> Result<(), Failure> {
    let confirmed = steps.on_each(side, |gate, mut plan| {
        if read_only == ReadOnlyBySwitch::NotYet {
            plan.read_only = None;
        }
        Box::pin(ensure_primary(steps, gate, plan))
    });
    confirmed.await.map(drop)
}

pub(super) async fn ensure_primary(steps: &Steps, gate: &Gate, plan: ServerPlan) -> Result<(), Failure> {
    match find_demotion(steps, gate, &plan).await? {
        Some(demotion) => Err(demotion),
        None => Ok(()),
    }
}

/// Returns the error for a server that has become a replica or read-only. If its address has moved, this fails and gives up
/// the gate, so that the next attempt reaches the new server.
async fn find_demotion(steps: &Steps, gate: &Gate, plan: &ServerPlan) -> Result<Option<Failure>, Failure> {
    if is_disabled() {
        return Ok(None);
    }

    let server = &gate.main.server;
    let identity = gate.info.server();
    let (current, located) = tokio::join!(
        gate.main.call("read the settings", ServerInfo::read),
        Box::pin(ServerInfo::locate(&server.endpoint, server.scope(), &identity))
    );
    let current = current?;

    let advice = "Wait until the address leads to the primary. If the switch is undone, start it again then.";
    match located {
        Ok(other) if !other.is(&identity) && !other.is_peer_of(&current) => {
            gate.close().await;
            return Err(other.moved_failure(&server.endpoint, server.scope()).workaround(advice));
        }
        Ok(_) => {}
        // A waiting application can use up the server's connections. Failing because of that would keep the application
        // waiting, so a refused connection is only logged. So is any error once it is settled which side opens.
        Err(error) if error.server_error.is_some() || steps.is_decided => {
            warn!(%server, %error, "cannot check where the address leads")
        }
        Err(error) => return Err(error),
    }

    // The operator or a hook may set `read_only` to stop the writes, or to protect the idle side. That is no demotion.
    let may_be_closed_by_hand =
        !steps.topology.options.stop_writes().is_enforced() || steps.topology.cutover.has_switched();
    let is_expected = server.side == Side::Old && may_be_closed_by_hand && !current.role().is_follower();
    if is_expected || !plan.is_demoted(&current) {
        return Ok(None);
    }

    let message = format!("{server} has become {} during the switch", current.describe_role());
    Ok(Some(Failure::new(Code::ServerNotPrimary, message).scope(server.scope()).workaround(advice)))
}

/// Returns the note for the timeline if an undo must leave a server as it is. A write on a demoted server would make it differ
/// from its primary, so this fails, for up to `--timeout`, until the address follows the failover.
pub(super) async fn reason_to_skip_undo(
    steps: &Steps,
    gate: &Gate,
    plan: &ServerPlan,
    statements: &[String],
) -> Result<Option<String>, Failure> {
    let Some(demotion) = find_demotion(steps, gate, plan).await? else { return Ok(None) };
    if steps.demotion_seen_at.get_or_init(Instant::now).elapsed() < steps.topology.options.timeout() {
        return Err(demotion);
    }

    Ok(Some(format!(
        " Warning: {}, so it was not changed. Run this on its primary: {};",
        demotion.error.message,
        statements.join("; ")
    )))
}

/// Fails unless the new side's checkpoints cover the positions at which the old side was closed.
pub(super) async fn ensure_complete(steps: &Steps) -> Result<(), Failure> {
    if is_disabled() {
        return Ok(());
    }

    for channel in steps.topology.channels() {
        let old = steps.gate(&channel.from)?;
        let new = &steps.gate(&channel.to)?.main;
        let end = steps.plan.server(&channel.from).position.unwrap_or_default();
        let missing = match read_applied(new, channel).await? {
            None => "the task's checkpoint".to_owned(),
            Some(applied) => {
                let scan = first_missing_write(&steps.process, &steps.topology, old, &end, applied);
                let Some(write) = Box::pin(scan).await? else { continue };
                format!(
                    "the change of {} at {} on {}",
                    format_name_list(&write.tables),
                    write.position.to_wire(),
                    old.main.server
                )
            }
        };

        let advice = "A server has failed over. Start the switch again when `dmctl query-status` shows that the task has caught up.";
        return Err(
            Failure::new(Code::CutoverFailed, format!("{} lacks {missing}", new.server)).workaround(advice)
        );
    }
    Ok(())
}

/// Lets a negative control skip the confirmations.
fn is_disabled() -> bool {
    #[cfg(feature = "test-switches")]
    return dm_worker_core::test_switches::skips_switch_confirmation();
    #[cfg(not(feature = "test-switches"))]
    false
}
