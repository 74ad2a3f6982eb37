//! The fault `ops-worker-without-target`: a firewall or the target's accounts exclude one worker's host.
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use dm_proto::{FindingKind, error::Code};
use dm_tests::{Progress, Route, poll, wait_until};
use rand::{RngExt as _, seq::IndexedRandom};

use super::{
    fault::Fault,
    nemesis::{Injected, Nemesis},
    promises::wait_for_other_workers,
    system::{System, TASK, WriteLoad},
    timeouts::HEALTHY_TIMEOUT,
};
use crate::health;

/// On a busy machine, a lease can expire just before a transfer. The source then has no owner that uses the target, or is
/// on the excluded worker already, and the transfer rightly succeeds. That does not happen several times in a row.
const MAX_ACCEPTED_TRANSFERS: usize = 3;

impl Nemesis {
    /// Excludes a worker, and checks a planned move, `doctor` and a failover. Nobody resumes a task.
    pub(super) async fn exclude_worker_from_target(
        &mut self,
        system: &mut System,
        load: &WriteLoad,
    ) -> Result<()> {
        // The operators' own transfers and resumes would hide a source that is stuck.
        let gate = system.operator_gate.clone();
        let _operators_wait = gate.write().await;
        let workers = system.cluster.names(false);
        let excluded = workers.choose(&mut self.random).context("no worker")?.clone();
        let route = if self.random.random() { Route::Dropped } else { Route::HostNotAllowed };

        let name = Fault::OpsWorkerWithoutTarget.name();
        let began = self.timeline.seconds(Instant::now());
        let position = self.injected.len();
        self.injected
            .push(Injected { whom: excluded.clone(), ..Injected::from_command(&name, began, began) });
        self.timeline.record(format!("{name} of {excluded}: {route:?}"));
        system.to_target.route_process(system.cluster.member(&excluded)?.pid()?, route);

        let others: Vec<&String> = workers.iter().filter(|worker| **worker != excluded).collect();
        let permitted = others.first().context("there is only one worker")?;
        expect_refused_transfer(system, permitted, &excluded).await?;
        health::wait_for_finding(&system.cluster, HEALTHY_TIMEOUT, FindingKind::StandbyAccess, &excluded)
            .await?;
        self.timeline.record(format!("a transfer to {excluded} is refused, and doctor names the worker"));

        for (killed, worker) in (1..).zip(&others) {
            if let Err(broken_promise) = self.kill_worker(system, load, worker).await {
                // The final checks need a working cluster.
                system.to_target.heal();
                for worker in &others[..killed] {
                    system.cluster.restart(worker)?;
                }
                return Err(broken_promise);
            }
        }
        wait_for_errors_on(system, &excluded).await?;

        for worker in &others {
            system.cluster.restart(worker)?;
        }
        let restarted = Instant::now();
        wait_for_other_workers(system, load, &excluded).await?;
        self.injected[position].healed = self.timeline.seconds(restarted);
        self.injected[position].first_row = Some(restarted.elapsed().as_secs_f64());

        system.to_target.heal();
        self.timeline.record(format!("healed: {name}"));
        system.wait_healthy(HEALTHY_TIMEOUT).await?;
        self.health_checks.incidents_survived += 1;
        Ok(())
    }

    /// Kills a worker. If the status has promised a standby worker, that one must take over.
    async fn kill_worker(&mut self, system: &mut System, load: &WriteLoad, worker: &str) -> Result<()> {
        let is_promised = self.promises.is_standby_promised().await?;
        self.timeline.record(format!("killing {worker}"));
        system.cluster.kill9(worker)?;
        if is_promised {
            self.promises.require_takeover(system, load, worker).await?;
        }
        Ok(())
    }
}

/// Transfers the sources of `excluded` to `permitted`. Their connections are still open, so nothing else moves them.
async fn empty_worker(system: &System, permitted: &str, excluded: &str) -> Result<()> {
    for source in &system.sources {
        wait_until(HEALTHY_TIMEOUT, &format!("{} to be on a worker with access", source.id), async || {
            let worker = system.cluster.bound_worker(&source.id).await?;
            if worker.as_deref() == Some(excluded) {
                system.cluster.dmctl(&["transfer-source", &source.id, permitted]).await?.success()?;
            }
            Ok(worker.is_some_and(|worker| worker != excluded))
        })
        .await?;
    }
    Ok(())
}

async fn expect_refused_transfer(system: &System, permitted: &str, excluded: &str) -> Result<()> {
    let source = &system.sources[0].id;
    let refusal = format!("code={}", Code::WorkerLacksTarget.number());
    let mut accepted = 0;

    poll(HEALTHY_TIMEOUT, "a transfer to the worker without access to be refused", async || {
        empty_worker(system, permitted, excluded).await?;
        let response = match system.cluster.dmctl(&["transfer-source", source, excluded]).await {
            Ok(response) => response,
            Err(error) => return Ok(Progress::PendingBecause(error)),
        };

        if response.stdout.contains(&refusal) {
            return Ok(Progress::Done(()));
        }
        if response.success().is_ok() {
            accepted += 1;
            if accepted == MAX_ACCEPTED_TRANSFERS {
                bail!("{source} was transferred to {excluded}, which cannot use the target");
            }
        }
        Ok(Progress::PendingBecause(anyhow::anyhow!("the response is {}", response.stdout)))
    })
    .await
}

/// Waits until every source has failed over to `excluded`, and reports an error there.
async fn wait_for_errors_on(system: &System, excluded: &str) -> Result<()> {
    for source in &system.sources {
        wait_until(HEALTHY_TIMEOUT, &format!("{} to fail on {excluded}", source.id), async || {
            let worker = system.cluster.bound_worker(&source.id).await?;
            let status = system.cluster.subtask(TASK, &source.id).await?.unwrap_or_default();
            let has_error = status["result"]["errors"][0].is_object();
            ensure!(worker.as_deref() == Some(excluded) && has_error, "it is on {worker:?}: {status}");
            Ok(true)
        })
        .await?;
    }
    Ok(())
}
