//! Runs the user's commands, one fault at a time.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_proto::pb::GetOverviewResponse;
use dm_tests::{wait_until_value, within};
use rand::{RngExt as _, rngs::StdRng, seq::IteratorRandom};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Ledger, OPERATION_TIMEOUT, Options, observer::Observer, plan::Plan};
use crate::run::{checks::HealthChecks, nemesis::Injected, timeline::Timeline};

const FAULT_DURATION_MS: std::ops::Range<u64> = 200..7000;
const FAULT_INTERVAL_MS: std::ops::Range<u64> = 500..3000;
/// A fault without a visible effect lasts this long, which exceeds the default leases.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A pause of replication of this length is the effect of a fault, such as a frozen database.
const STALL: Duration = Duration::from_secs(3);

pub struct Attacker<'a> {
    pub plan: &'a Plan,
    pub options: &'a Options,
    pub ledgers: &'a [Ledger<'a>],
    pub observer: &'a Observer<'a>,
    pub timeline: &'a Timeline,
    pub stop: &'a CancellationToken,
}

/// The effects of a fault that were observed so far.
#[derive(Default)]
struct Effects {
    first: Option<String>,
    /// The time from the start of the command until another master responded as the leader.
    successor: Option<Duration>,
}

impl Attacker<'_> {
    /// Injects and heals faults until the time is up or `stop` is cancelled.
    pub async fn run(
        &self,
        random: &mut StdRng,
        injected: &mut Vec<Injected>,
        checks: &mut HealthChecks,
    ) -> Result<()> {
        self.wait_for_replication(Instant::now()).await.context(
            "no rows reached the target before the first fault; check that the task migrates the schemas \
             listed in [[sources]]",
        )?;
        let end = Instant::now() + self.options.time;
        while Instant::now() < end && !self.stop.is_cancelled() {
            let fault = self.plan.faults.keys().choose(random).context("the [faults] section is empty")?;
            let before =
                wait_healthy(self.observer, &Default::default(), self.options.recovery_timeout).await?;
            let begun = Instant::now();
            let mut entry = self.inject_and_heal(fault, &before, random).await?;
            let resumed = self.wait_for_replication(Instant::now()).await;
            if resumed.is_ok() && entry.effect.is_some() {
                // Rows still arrive while a command such as ssh is starting, so the pause marks the fault.
                entry.first_row = Some(self.longest_pause(begun).as_secs_f64());
            }
            injected.push(entry);
            resumed.with_context(|| format!("after {fault}"))?;
            wait_healthy(self.observer, &before, self.options.recovery_timeout)
                .await
                .with_context(|| format!("{fault} has not ended; check its command in [heal]"))?;
            checks.members_returned += 1;
            // Earlier versions have no alarms.
            checks.no_false_alarm += u64::from(before.failure_tolerance.is_some());
            self.timeline.record("recovered".to_owned());
            let rest = Duration::from_millis(random.random_range(FAULT_INTERVAL_MS));
            self.stop.run_until_cancelled(sleep(rest)).await;
        }
        Ok(())
    }

    async fn inject_and_heal(
        &self,
        fault: &str,
        before: &GetOverviewResponse,
        random: &mut StdRng,
    ) -> Result<Injected> {
        let hold = Duration::from_millis(random.random_range(FAULT_DURATION_MS));
        let variables = self.observer.role_variables(before, random);
        self.timeline.record(fault.to_owned());
        let begun = Instant::now();
        let confirmed = CancellationToken::new();
        let inject = async {
            run_shell_command(fault, &self.plan.faults[fault], &variables).await?;
            let lasting =
                futures::future::join(sleep(hold), confirmed.run_until_cancelled(sleep(EFFECT_TIMEOUT)));
            self.stop.run_until_cancelled(lasting).await;
            anyhow::Ok(())
        };
        let mut effects = Effects::default();
        let injection = tokio::select! {
            injection = inject => injection,
            never = self.watch(before, begun, &mut effects, &confirmed) => match never {},
        };
        // Heal even if the command failed, because it may have taken partial effect.
        if let Some(command) = self.plan.heal.get(fault) {
            run_shell_command(&format!("heal {fault}"), command, &variables).await?;
        }
        injection?;
        self.timeline.record(match effects.first {
            Some(_) => format!("healed: {fault}"),
            None => format!("unconfirmed: {fault} has had no visible effect"),
        });
        Ok(Injected {
            effect: effects.first,
            successor: effects.successor.map(|time| time.as_secs_f64()),
            counted_from: "injection",
            ..Injected::from_command(
                fault,
                self.timeline.seconds(begun),
                self.timeline.seconds(Instant::now()),
            )
        })
    }

    /// Records the `effects` of a fault, and cancels `confirmed` at the first one.
    async fn watch(
        &self,
        before: &GetOverviewResponse,
        begun: Instant,
        effects: &mut Effects,
        confirmed: &CancellationToken,
    ) -> std::convert::Infallible {
        loop {
            if effects.first.is_none() {
                let stall = (self.longest_pause(begun) >= STALL).then(|| "replication has paused".to_owned());
                effects.first = self.observer.find_effect(before).await.or(stall);
                if let Some(effect) = &effects.first {
                    self.timeline.record(format!("confirmed: {effect}"));
                }
            }
            if effects.first.is_some() {
                if effects.successor.is_none()
                    && self.observer.overview().await.is_ok_and(|now| now.leader != before.leader)
                {
                    effects.successor = Some(begun.elapsed());
                }
                confirmed.cancel();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the longest time since `from` in which no new row of some source has reached the target.
    fn longest_pause(&self, from: Instant) -> Duration {
        self.ledgers
            .iter()
            .map(|ledger| ledger.probe.longest_gap(from, Instant::now()))
            .max()
            .unwrap_or_default()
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
pub async fn wait_healthy(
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
