//! Runs a unit while the guards watch for hazards.
use std::{future::pending, time::Duration};

use dm_proto::UnitKind;
use dm_worker_core::{
    context::SubtaskContext,
    guards::{GuardWatch, roles::RoleWatch},
    unit::UnitEnd,
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use dm_worker_diff::verify_in_background;
use dm_worker_healing::verify_suspected_tables;
use dm_worker_objects::keep_objects_current;
use tracing::warn;

use super::{refused_logins::report_refused_logins, server_settings::report_server_settings};

/// A pause waits at most this long for the last check of the guards.
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks the target for triggers and events, and returns the watch that repeats the guards while the unit
/// runs. Returns `None` in a simulation, whose servers have no catalog.
pub(super) async fn start_watch(
    context: &SubtaskContext,
    replicates_binlog: bool,
) -> Result<Option<GuardWatch<'_>>, Failure> {
    #[cfg(feature = "simulation")]
    if dm_worker_core::simulation::simulated_source().is_some() {
        return Ok(None);
    }
    let mut watch = GuardWatch::new(context, replicates_binlog)?;
    watch.start().await?;
    Ok(Some(watch))
}

/// Runs a unit, and checks the guards during the run and once after it. If a guard finds a hazard, drains the
/// unit and returns the hazard as the error. While a sync unit runs, keeps the views, routines and accounts current,
/// heals tables and verifies them in the background.
pub(super) async fn run_with_guards(
    context: &SubtaskContext,
    mut watch: GuardWatch<'_>,
    mut running: impl Future<Output = Result<UnitEnd, Failure>> + Unpin,
) -> Result<UnitEnd, Failure> {
    let objects = async {
        if context.status.unit() == Some(UnitKind::Sync) {
            context.drain.run_until_cancelled(keep_objects_current(context)).await;
        }
        pending::<!>().await
    };

    let checks = async {
        if context.status.unit() == Some(UnitKind::Sync) {
            let checking =
                async { tokio::join!(report_server_settings(context), verify_in_background(context)) };
            context.drain.run_until_cancelled(Box::pin(checking)).await;
        }
        pending::<!>().await
    };

    let healing = async {
        if context.subtask.diff.auto_repair
            && context.status.unit() == Some(UnitKind::Sync)
            && let Some(end) = context.drain.run_until_cancelled(verify_suspected_tables(context)).await
        {
            return end;
        }
        pending().await
    };

    let hazard = async {
        tokio::select! {
            hazard = watch.until_hazard() => hazard,
            failover = RoleWatch::new(context).until_failover() => failover,
            end = Box::pin(healing) => end,
            never = checks => never,
            never = Box::pin(report_refused_logins(context)) => never,
        }
    };
    let end = tokio::select! {
        // The objects must count as outdated before the first check of the guards, so their future is polled first.
        biased;
        never = objects => never,
        hazard = Box::pin(hazard) => {
            context.drain.cancel();
            if let Err(error) = running.await {
                warn!(%error, "the unit failed while a guard was stopping it");
            }
            return Err(hazard);
        }
        end = &mut running => end,
    };

    if end.as_ref().is_err_and(|failure| failure.retry_policy == RetryPolicy::Manual) {
        // A connection that the unit opened after a failover may have found a server that it did not expect. If the
        // servers' roles show a failover, that is reported instead of the unit's error.
        RoleWatch::new(context).poll().await?;
    }

    let end = end?;
    let finishing = Box::pin(watch.finish());
    match end {
        UnitEnd::Finished | UnitEnd::Restart => finishing.await?,
        // After a timeout the end of the binlog stays unchecked, and the task does not report `synced`.
        UnitEnd::Drained => tokio::time::timeout(FINAL_CHECK_TIMEOUT, finishing).await.unwrap_or(Ok(()))?,
    }
    Ok(end)
}
