//! `migrate --notify`: watches the task concurrently with the phases, and announces the command's exit.

use super::ERROR_CODE;
use crate::client::ClusterClient;
use crate::commands::fetch_overview;
use crate::context::Context;
use crate::cutover::CutoverClient;
use crate::failure::Failure;
use crate::interrupts::Interrupts;
use crate::output::write_stderr;
use dm_process::notify::{Detector, Event, Notifier, NotifyProgram};
use dm_proto::error::{Code, Error};
use dm_proto::pb::{CutoverStage, GetOverviewResponse};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the last poll, which delays the exit.
const LAST_POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether this run has compared the tables. Until then, their stored results may be days old, so the task is not
/// announced as ready. Clones share the value.
#[derive(Clone, Default)]
pub(super) struct VerifiedFlag(Arc<AtomicBool>);

impl VerifiedFlag {
    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The notifications of one command.
pub(super) struct Notifications {
    notifier: Notifier,
    /// The name of the task, which is empty until the arguments are validated.
    pub task: String,
}

impl Notifications {
    /// Fails unless `path` is an executable file.
    pub(super) fn start(path: &Path) -> Result<Self, Error> {
        let program = NotifyProgram::locate(path).map_err(|error| {
            let message = format!("cannot run the notification program {}", path.display());
            Code::MigrateArguments.error(message).with_cause(error).with_workaround("Correct --notify.")
        })?;
        let notifier = Notifier::start(program, "dmctl", |event, error| {
            write_stderr(&format!("Warning: cannot deliver the {event} notification: {error}\n"));
        });
        Ok(Self { notifier, task: String::new() })
    }

    /// Returns a watcher of the task on the cluster of `context`.
    pub(super) fn watcher(&self, context: &Context, has_verified: VerifiedFlag) -> Watcher<'_> {
        Watcher {
            notifications: self,
            masters: context.masters.clone(),
            cutovers: CutoverClient::new(context, self.task.clone()),
            has_verified,
            detector: None,
        }
    }

    /// Announces the `outcome` of the command. A signal ends the wait for the program.
    pub(super) async fn finish(self, outcome: &Result<(), Failure>) {
        let event = match outcome {
            Ok(()) => Event::command_exited(&self.task, 0, ""),
            Err(failure) => Event::command_exited(&self.task, failure.exit_code(ERROR_CODE), &failure.text()),
        };

        let interrupts = Interrupts::default();
        tokio::select! {
            () = self.notifier.finish(&event) => {}
            _ = interrupts.wait_for_exit_signal() => {}
        }
    }
}

/// Polls the overview, and sends the events of the task and of its reverse tasks.
pub(super) struct Watcher<'a> {
    notifications: &'a Notifications,
    masters: ClusterClient,
    cutovers: CutoverClient,
    has_verified: VerifiedFlag,
    /// Created at the first overview, which has the leader's time.
    detector: Option<Detector>,
}

impl Watcher<'_> {
    /// Polls for as long as `work` runs, and once more afterwards, because the command may end right at an event.
    pub(super) async fn watch_during<T>(mut self, work: impl Future<Output = T>) -> T {
        let keep_polling = async {
            loop {
                self.poll().await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let outcome = tokio::select! {
            outcome = work => outcome,
            never = Box::pin(keep_polling) => never,
        };

        if tokio::time::timeout(LAST_POLL_TIMEOUT, Box::pin(self.poll())).await.is_err() {
            write_stderr("Warning: the masters do not respond, so a last notification may be missing\n");
        }
        outcome
    }

    async fn poll(&mut self) {
        // The flag is read first, so that the overview is at least as recent as the verification.
        let has_verified = self.has_verified.0.load(Ordering::Relaxed);
        // The phases report masters that do not respond, and end the command if that lasts.
        let Some(overview) = self.fetch_own_overview().await else { return };

        let detector = self.detector.get_or_insert_with(|| Detector::new(overview.now_ms));
        detector.withhold_ready(!has_verified);
        for event in detector.observe(&overview, Instant::now()) {
            self.notifications.notifier.send(&event);
        }
    }

    /// Fetches the overview of all tasks, because this one need not exist yet, and removes the others.
    async fn fetch_own_overview(&mut self) -> Option<GetOverviewResponse> {
        let task = &self.notifications.task;
        let mut overview = fetch_overview(&mut self.masters, "", &[], POLL_TIMEOUT).await.ok()??;
        if !overview.result {
            return None;
        }
        self.masters.add_addresses(overview.masters.iter().map(|master| master.address.clone()));

        overview.cutovers.retain(|cutover| cutover.task == *task);
        let reverse_tasks =
            Vec::from_iter(overview.cutovers.iter().flat_map(|cutover| &cutover.reverse_tasks));
        let is_own = |name: &String| name == task || reverse_tasks.contains(&name);
        overview.subtasks.retain(|view| is_own(&view.task));
        overview.findings.retain(|finding| is_own(&finding.task));

        // A script can switch and finish between two polls, and the overview omits a finished cutover.
        if overview.subtasks.is_empty()
            && let Ok(cutover) = self.cutovers.fetch().await
            && cutover.stage() == CutoverStage::CutoverFinished
        {
            overview.cutovers.push(cutover);
        }
        Some(overview)
    }
}
