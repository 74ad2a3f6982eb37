//! Whether the source is still the one that was followed.
use dm_binlog::{Flavor, Gtid};
use dm_proto::error::Code;
use dm_target::{CheckpointRow, ExecutedSet};
use tracing::warn;

use crate::{
    context::SubtaskContext,
    failure::Failure,
    source::{SourceGtids, SourceProof},
};

/// Fails unless the source has all that is applied, under the same names. Gives its GTIDs, where these are the names.
pub async fn same_source(
    context: &SubtaskContext,
    checkpoint: &CheckpointRow,
    executed: &ExecutedSet,
) -> Result<Option<SourceGtids>, Failure> {
    same_mode(context, executed)?;
    if !matches!(executed, ExecutedSet::Position(_)) {
        let proof = SourceProof::parse(&checkpoint.position_proof)?;
        return source_has(context, executed, proof.as_ref()).await.map(Some);
    }
    let (followed, now) = (&checkpoint.source_identity, context.identity.text());
    if *followed == now {
        return Ok(None);
    }
    Err(Failure::new(
        Code::SourceIdentityChanged,
        format!(
            "the task follows binlog positions of server {followed}, and the source's address leads to server {now}, whose binlog has other positions"
        ),
    ))
}

/// A source that lacks a transaction that we applied is another one, or has lost it.
async fn source_has(
    context: &SubtaskContext,
    applied: &ExecutedSet,
    proof: Option<&SourceProof>,
) -> Result<SourceGtids, Failure> {
    let source = SourceGtids::read(&context.source, &context.identity).await?;
    let missing = source.missing(applied);
    if missing.is_empty() {
        return Ok(source);
    }
    let failure = Failure::new(
        Code::SourceLacksTransactions,
        format!("the source lacks transactions that are applied at the target: {missing}"),
    );
    let failure = match context.identity.has_gtids() {
        true => failure,
        false => failure
            .context("gtid_strict_mode of the source is OFF, and it may have logged lower numbers since"),
    };
    // With the last one there it is not behind: it may have been made of a copy that came without the older names.
    let last = proof.and_then(|p| Gtid::parse(context.identity.flavor, &p.applied.as_ref()?.gtid).ok());
    let Some(accepts) = last.filter(|last| source.has(last)).and_then(|_| source.accepts(&missing)) else {
        return Err(failure);
    };
    Err(failure.workaround(format!(
        "If the source was restored from a copy that has the rows of these transactions, please execute `{accepts}` there, \
         then `resume-task`. If it lacks their rows, please point the source to the server that was followed."
    )))
}

/// A stream goes on as it began, also where the source has got GTIDs since; what is named by GTID needs a source that
/// gives them.
fn same_mode(context: &SubtaskContext, executed: &ExecutedSet) -> Result<(), Failure> {
    let flavor = match executed {
        ExecutedSet::Position(_) => {
            if context.source.enable_gtid && context.gtid_mode() {
                warn!(
                    "the task began by position and goes on so; to change to GTIDs: pause-task, put the position that query-status shows into `meta`, stop-task, start-task --remove-meta"
                );
            }
            return Ok(());
        }
        ExecutedSet::MySql(_) => Flavor::MySql,
        ExecutedSet::MariaDb(_) => Flavor::MariaDb,
    };
    if context.identity.flavor != flavor {
        return Err(Failure::new(
            Code::SourceIdentityChanged,
            format!(
                "the task has followed a {flavor} server, and the source's address leads to a server of {}",
                context.identity.flavor
            ),
        ));
    }
    if context.gtid_mode() {
        return Ok(());
    }
    let (code, setting) = match flavor {
        Flavor::MySql => (Code::CheckGtidMode, "gtid_mode"),
        Flavor::MariaDb => (Code::GtidStrictModeOff, "gtid_strict_mode"),
    };
    Err(Failure::new(
        code,
        format!("the task names transactions by GTID, and {setting} of the source was switched off"),
    )
    .workaround(format!("Please set {setting}=ON at the source again, then execute `resume-task`.")))
}
