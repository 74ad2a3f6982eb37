//! Follows the advice that a merge prints, as a user would.
use anyhow::{Context, Result, ensure};
use dm_tests::wait_until;
use serde_json::Value as Json;

use super::cluster::{MergeCluster, Subtask, TIMEOUT};

const COLUMN_MISMATCH: i64 = 36027;
const SHARD_CONFLICT: i64 = 36062;
const STAGING_COLUMN: i64 = 51140;
/// The errors of rows whose values the repair has not corrected yet: a missed row, and a value that does not fit.
const ROW_ERRORS: [i64; 2] = [dm_proto::error::Code::RowMissed.number() as i64, 51013];

/// The text that says how to resolve a stop.
pub(super) enum Advice {
    /// A statement waits for other shards.
    Wait(String),
    /// All statements are applied, but a staging column remains.
    Staging(String),
    Error(String),
}

impl Advice {
    /// Returns the advice to follow first. An error counts only `after_conflict`, and only if a repair would prevent it.
    pub(super) fn find(subtasks: &[Subtask], after_conflict: bool) -> Result<Option<Self>> {
        let text = |value: &Json| value.as_str().map(str::to_owned).context("no advice");
        let errors = Vec::from_iter(subtasks.iter().filter_map(Subtask::error));
        if let Some(error) = errors.iter().find(|error| error["ErrCode"] != SHARD_CONFLICT) {
            ensure!(!after_conflict || error["ErrCode"] != COLUMN_MISMATCH, "the advice has led to {error}");
            let is_followed = after_conflict && ROW_ERRORS.iter().any(|code| error["ErrCode"] == *code);
            return Ok(if is_followed { Some(Self::Error(text(&error["Workaround"])?)) } else { None });
        }

        // A conflict comes first, because a source that merely waits may wait for that one.
        let conflict = subtasks.iter().find(|subtask| subtask.error().is_some());
        if let Some(wait) = conflict.into_iter().chain(subtasks).find_map(Subtask::wait_at_statement) {
            return Ok(Some(Self::Wait(wait)));
        }
        let mut findings = subtasks.iter().filter_map(|subtask| subtask.0["findings"].as_array()).flatten();
        let staging = findings.find(|finding| finding["ErrCode"] == STAGING_COLUMN);
        staging.map(|finding| Ok(Self::Staging(text(&finding["Workaround"])?))).transpose()
    }

    pub(super) fn text(&self) -> &str {
        let (Self::Wait(text) | Self::Staging(text) | Self::Error(text)) = self;
        text
    }

    /// Runs the steps before the repair, and waits until the task no longer gives this advice.
    pub(super) async fn follow(&self, cluster: &mut MergeCluster) -> Result<()> {
        let text = self.text();
        match self {
            Self::Wait(_) => run_command(cluster, text, "binlog").await?,
            Self::Staging(_) => {
                let locks = cluster.dmctl(&find_command(text, "shard-ddl-lock")?).await?;
                ensure!(locks.contains("merge-`d2`.`t`"), "the finding points to a missing lock: {locks}");
                run_command(cluster, text, "pause-task").await?;
                cluster.target.run(&quoted_statement(text).context("no statement")?).await?;
                run_command(cluster, text, "resume-task").await?;
            }
            Self::Error(_) => match quoted_statement(text) {
                Some(sql) => {
                    cluster.target.run(&sql).await?;
                    cluster.dmctl(&find_command(text, "resume-task")?).await?;
                }
                // The command reports the next error, if there is one.
                None => drop(cluster.dmctl(&find_command(text, "binlog skip")?).await?),
            },
        }

        let has_ended = async || {
            let status = Json::from_iter(cluster.subtasks().await?.into_iter().map(|subtask| subtask.0));
            ensure!(!status.to_string().contains(&Json::from(text).to_string()), "{status}");
            Ok(true)
        };
        wait_until(TIMEOUT, "the effect of the advice", has_ended).await
    }
}

/// Returns the arguments of the first command in `advice` that starts with `dmctl VERB`.
pub(super) fn find_command(advice: &str, verb: &str) -> Result<String> {
    let start = advice.find(&format!("`dmctl {verb}")).with_context(|| format!("no {verb}: {advice}"))?;
    let rest = &advice[start + "`dmctl ".len()..];
    // A backtick within quotes belongs to an argument.
    let mut candidates = rest.match_indices('`').map(|(end, _)| &rest[..end]);
    Ok(candidates.find(|command| shlex::split(command).is_some()).context("unbalanced quotes")?.to_owned())
}

/// Runs the first command in `advice` that starts with `dmctl VERB`, which must succeed.
pub(super) async fn run_command(cluster: &MergeCluster, advice: &str, verb: &str) -> Result<()> {
    let output = cluster.dmctl(&find_command(advice, verb)?).await?;
    ensure!(output.contains("\"result\": true") && !output.contains("\"result\": false"), "{output}");
    Ok(())
}

/// Returns the statements that `advice` wants run on the target.
pub(super) fn quoted_statement(advice: &str) -> Option<String> {
    let (before, _) = advice.split_once(";\" on the target")?;
    Some(before.split_once("un \"")?.1.to_owned())
}
