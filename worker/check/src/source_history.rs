//! Pre-check of a task that would resume from another source server than the one in its checkpoint, such as the primary
//! of the replica from which it was loaded. The task itself verifies the history again, transaction by transaction.

use dm_binlog::GtidSet;
use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::{Code, Scope},
};
use dm_target::{AppliedState, ExecutedSet};
use dm_worker_core::checkpoint::{read_applied_state, read_source_fingerprint};
use dm_worker_db::{
    failure::{Failure, from_mysql},
    problem::Problem,
    server::ServerInfo,
    source::{SourceFingerprint, SourceGtids},
};
use mysql_async::Conn;

pub(crate) const ITEM: &str = "source_history";

/// Checks that the source belongs to the replication topology from which the checkpoint comes.
pub(crate) async fn check_source_history(
    config: &SourceConfig,
    subtask: &SubtaskConfig,
    source: &ServerInfo,
    target: &mut Conn,
) -> Result<Problem, Failure> {
    let applied = read_applied_state(target, subtask).await;
    let applied =
        applied.map_err(|e| from_mysql(&e, Scope::Downstream, "cannot read the task's checkpoint"))?;
    let Some(applied) = applied else { return Ok(Problem::passed_without_message(ITEM)) };
    if applied.source_identity.is_empty() || applied.source_identity == source.unique_id() {
        return Ok(Problem::passed_without_message(ITEM));
    }

    let stored = read_source_fingerprint(target, subtask).await;
    let stored =
        stored.map_err(|e| from_mysql(&e, Scope::Downstream, "cannot read the task's checkpoint"))?;
    if let Some(fingerprint) = SourceFingerprint::parse(&stored)?
        && fingerprint.is_in_binlog(config, source).await?
    {
        // The source has the same binlog, so it is the same server, and has only restarted with a new identity.
        return Ok(Problem::passed_without_message(ITEM));
    }

    let gtids = SourceGtids::read(config, source).await?;
    let Some(reason) = find_obstacle(&applied, source, &gtids) else {
        return Ok(Problem::passed_without_message(ITEM));
    };

    let message = format!(
        "the task cannot move from server {} to {}: {reason}",
        applied.source_identity,
        source.unique_id()
    );
    Err(Failure::new(Code::SourceIdentityChanged, message))
}

/// Returns why the task cannot continue from `applied` on this source, or `None` if it can.
fn find_obstacle(applied: &AppliedState, source: &ServerInfo, gtids: &SourceGtids) -> Option<&'static str> {
    let is_related = match (&applied.executed, gtids) {
        (ExecutedSet::Position(_), _) => {
            return Some("it replicates by binlog position, and only GTIDs are the same on both");
        }
        (ExecutedSet::MySql(own), SourceGtids::MySql { executed, .. }) => {
            // The histories are related if they have a transaction in common.
            let mut missing: GtidSet = own.clone();
            missing.subtract(executed);
            missing != *own
        }
        (ExecutedSet::MariaDb(own), SourceGtids::MariaDb { .. }) => {
            // Unrelated servers often share the default server_id, and with it their GTIDs. A replica never has the id
            // of its primary, so outside a cluster, an equal id means that the servers are unrelated.
            let has_same_id = applied.source_identity.starts_with(&format!("mariadb:{}:", source.server_id));
            own.last().any(|gtid| gtids.contains(&gtid)) && (!has_same_id || source.cluster().is_some())
        }
        _ => false,
    };

    if is_related {
        None
    } else {
        Some("that server does not have the transactions that the task has applied")
    }
}
