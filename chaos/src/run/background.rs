//! Makes sure that the background verification has checked every table. Faults and transfers keep interrupting it, and
//! in programs without test switches it begins only after a source has stayed on its worker for a minute.
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{BackgroundLog, wait_until_value};

use super::{
    system::{System, TASK},
    timeline::Timeline,
};

/// The verification works for only a twentieth of the time.
const PASS_TIMEOUT: Duration = Duration::from_secs(600);

/// Waits until the verification of each source has ended its first pass. Its alarms remain in the workers' logs.
pub(super) async fn wait_for_first_passes(system: &System, timeline: &Timeline) -> Result<()> {
    for source in &system.sources {
        let outcome =
            wait_until_value(PASS_TIMEOUT, format!("a background pass of {}", source.id), async || {
                let status =
                    system.cluster.subtask(TASK, &source.id).await?.context("no worker runs the task")?;
                let verification = &status["verification"];
                ensure!(verification.is_object(), "the task has not listed its tables yet");

                let Some(background) = verification.get("background") else {
                    return Ok(Some("is NOT TESTED, because these programs do not have it".to_owned()));
                };
                if background["state"] == "off" {
                    return Ok(Some(format!("is off: {}", background["reason"])));
                }
                ensure!(count_passes(system, &source.id)? > 0, "the verification is at {verification}");
                Ok(Some("has read every table".to_owned()))
            })
            .await?;
        timeline.record(format!("the background verification of {} {outcome}", source.id));
    }
    Ok(())
}

fn count_passes(system: &System, source: &str) -> Result<usize> {
    let subtask = format!("[task={TASK}] [source={source}]");
    let mut log = BackgroundLog::default();
    for worker in system.cluster.names(false) {
        let text = system.cluster.member(&worker)?.log_text()?;
        for line in text.lines().filter(|line| line.contains(&subtask)) {
            log.read(line);
        }
    }
    Ok(log.passes)
}
