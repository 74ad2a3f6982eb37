//! Runs the user's commands, one fault at a time.

use std::{
    process::Stdio,
    sync::OnceLock,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use dm_proto::pb::GetOverviewResponse;
use dm_tests::{wait_until_value, within};
use rand::{RngExt as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    Ledger, OPERATION_TIMEOUT, Options,
    attempt::Attempt,
    observer::Observer,
    plan::Plan,
    watch::{FaultWatch, Hold, longest_pause},
};
use crate::run::{checks::HealthChecks, nemesis::Injected, report::Verdict, timeline::Timeline};

const FAULT_DURATION_MS: std::ops::Range<u64> = 200..7000;
const FAULT_INTERVAL_MS: std::ops::Range<u64> = 500..3000;

pub(super) struct Attacker<'a> {
    pub plan: &'a Plan,
    pub options: &'a Options,
    pub ledgers: &'a [Ledger<'a>],
    pub observer: &'a Observer<'a>,
    pub timeline: &'a Timeline,
    pub stop: &'a CancellationToken,
}

impl Attacker<'_> {
    /// Injects and heals faults until the time is up, `stop` is cancelled, or a fault has failed. Each fault runs once
    /// before any is repeated.
    pub(super) async fn run(
        &self,
        random: &mut StdRng,
        attempts: &mut Vec<Attempt>,
        checks: &mut HealthChecks,
    ) -> Result<()> {
        self.wait_for_replication(Instant::now()).await.context(
            "no rows reached the target before the first fault; check that the task migrates the schemas \
             listed in [[sources]]",
        )?;

        let end = Instant::now() + self.options.time;
        let mut round = Vec::new();
        loop {
            let must_continue = self.options.each_once && attempts.len() < self.plan.faults.len();
            if self.stop.is_cancelled() || (Instant::now() >= end && !must_continue) {
                return Ok(());
            }

            if round.is_empty() {
                round.extend(self.plan.faults.keys());
                round.shuffle(random);
            }
            let fault = round.pop().context("the [faults] section is empty")?;
            let before =
                wait_healthy(self.observer, &Default::default(), self.options.recovery_timeout).await?;

            let begun = Instant::now();
            let (mut attempt, commands) = self.inject_and_heal(fault, &before, random).await?;
            let recovery = match commands {
                Ok(()) => self.wait_for_recovery(&mut attempt, &before, begun).await,
                Err(error) => Err(error),
            };
            match recovery {
                Ok(()) => {
                    checks.members_returned += 1;
                    // Earlier versions have no alarms.
                    checks.no_false_alarm += u64::from(before.failure_tolerance.is_some());
                    self.timeline.record("recovered".to_owned());
                }
                Err(error) => attempt.fail(&error),
            }

            // Further faults would only add to the damage, and hide its cause.
            if attempt.outcome.verdict == Verdict::Failed {
                let failure = attempt.outcome.text.clone();
                attempts.push(attempt);
                bail!("{fault}: {failure}");
            }
            attempts.push(attempt);

            let rest = Duration::from_millis(random.random_range(FAULT_INTERVAL_MS));
            self.stop.run_until_cancelled(sleep(rest)).await;
        }
    }

    /// Returns what the fault has shown, and whether its commands have succeeded. Fails only before the injection.
    async fn inject_and_heal(
        &self,
        fault: &str,
        before: &GetOverviewResponse,
        random: &mut StdRng,
    ) -> Result<(Attempt, Result<()>)> {
        let is_outage = self.plan.outages.contains(fault);
        let hold = Hold {
            at_least: Duration::from_millis(random.random_range(FAULT_DURATION_MS)),
            failover_timeout: if is_outage { None } else { Some(self.options.failover_timeout) },
        };
        let variables = self.observer.role_variables(before, random);
        let direct = self.observer.find_direct_masters(before).await?;

        self.timeline.record(fault.to_owned());
        let begun = Instant::now();
        let mut watch = FaultWatch::new(self.observer, self.ledgers, self.timeline, before, begun);
        let command_ended = OnceLock::new();
        let inject_until_stopped = async {
            run_shell_command(fault, &self.plan.faults[fault], &variables).await?;
            command_ended.get_or_init(Instant::now);
            self.stop.cancelled().await;
            anyhow::Ok(())
        };
        let injection = tokio::select! {
            injection = inject_until_stopped => injection,
            () = watch.run(&direct, hold, || command_ended.get().copied()) => Ok(()),
        };

        let injected = Injected::from_command(fault, self.timeline.seconds(begun), 0.0);
        let mut attempt = Attempt::new(injected, watch.finish(), is_outage);
        if injection.is_ok() {
            self.timeline.record(attempt.describe());
        }

        // Heal even if the command failed, because it may have taken partial effect.
        let mut healing = Ok(());
        if let Some(command) = self.plan.heal.get(fault) {
            healing = run_shell_command(&format!("heal {fault}"), command, &variables).await;
        }
        attempt.injected.healed = self.timeline.seconds(Instant::now());
        if healing.is_ok() {
            self.timeline.record(format!("healed: {fault}"));
        }
        Ok((attempt, healing.and(injection)))
    }

    /// Waits until rows arrive again and all members are back, and records the pause since `begun`.
    async fn wait_for_recovery(
        &self,
        attempt: &mut Attempt,
        before: &GetOverviewResponse,
        begun: Instant,
    ) -> Result<()> {
        self.wait_for_replication(Instant::now()).await.context("replication has not resumed")?;
        if attempt.injected.effect.is_some() {
            // Rows still arrive while a command such as ssh is starting, so the pause marks the fault.
            attempt.injected.first_row = Some(longest_pause(self.ledgers, begun).as_secs_f64());
        }
        wait_healthy(self.observer, before, self.options.recovery_timeout)
            .await
            .context("the fault has not ended; check its command in [heal]")?;
        Ok(())
    }

    /// Waits until a row inserted after `from` has reached the target from every source.
    async fn wait_for_replication(&self, from: Instant) -> Result<()> {
        for ledger in self.ledgers {
            let arrival = ledger.probe.measure_failover(from, self.options.recovery_timeout).await;
            arrival.with_context(|| ledger.source.id.clone())?;
        }
        Ok(())
    }
}

/// Waits until the cluster is as healthy as `before`, and returns its overview.
pub(super) async fn wait_healthy(
    observer: &Observer<'_>,
    before: &GetOverviewResponse,
    timeout: Duration,
) -> Result<GetOverviewResponse> {
    wait_until_value(timeout, "the task and the members to be healthy", async || {
        let now = observer.overview().await?;
        observer.check_healthy(before, &now)?;
        Ok(Some(now))
    })
    .await
}

/// Runs one of the user's commands in `sh`, with its output on the terminal.
async fn run_shell_command(name: &str, command: &str, variables: &[(String, String)]) -> Result<()> {
    let mut shell = tokio::process::Command::new("sh");
    // Use a separate process group, so that Ctrl-C does not kill a command that is healing a fault.
    shell
        .args(["-c", command])
        .envs(variables.iter().cloned())
        .stdin(Stdio::null())
        .process_group(0)
        .kill_on_drop(true);
    let status = within(OPERATION_TIMEOUT, format!("the command of `{name}`"), shell.status()).await?;
    ensure!(status.success(), "the command for `{name}` failed with {status}");
    Ok(())
}
