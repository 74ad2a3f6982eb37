//! The safeguards of `no-target-binlog`, with which the first copy exists only on the server that has received it.
use dm_proto::error::{Code, Scope};
use dm_target::Attachment;
use dm_worker_db::{
    connection::none_if_denied,
    failure::{Failure, from_mysql},
    server::{Capability, MissingPrivileges, ServerInfo},
};
use mysql_async::{Conn, prelude::Queryable as _};

use super::{damage::store_damage, format_name_list};
use crate::{context::SubtaskContext, target_server::target_failure};

const READERS_SQL: &str =
    "SELECT CONCAT(USER, '@', HOST) FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";

/// Fails unless the target can omit rows from its binlog without leaving another server behind. The caller must apply a
/// timeout.
pub async fn check_unlogged_copy(conn: &mut Conn, target: &ServerInfo) -> Result<(), Failure> {
    if target.cluster().is_some() {
        return Err(refusal("the target belongs to a cluster, whose other members would not get the rows"));
    }
    check_privileges(conn, target).await?;
    check_no_binlog_reader(conn).await
}

async fn check_privileges(conn: &mut Conn, target: &ServerInfo) -> Result<(), Failure> {
    // Several privileges and some roles permit the setting, so only an attempt shows whether the account has one.
    let attempt = none_if_denied(conn.query_drop("SET sql_log_bin = 0; SET sql_log_bin = 1").await);
    let attempt =
        attempt.map_err(|e| from_mysql(&e, Scope::Downstream, "cannot set sql_log_bin on the target"))?;

    let mut needed = Vec::new();
    if attempt.is_none() {
        needed.push(Capability::SkipBinlog);
    }
    // Without PROCESS, the list of sessions would be empty although replicas are connected.
    if !target.can(Capability::ListSessions) {
        needed.push(Capability::ListSessions);
    }
    if needed.is_empty() {
        return Ok(());
    }

    let names = target.privileges_for_all(&needed).join(" and ");
    let failure = refusal(&format!("account {} lacks {names} on the target", target.grants.account()));
    if needed.iter().any(|capability| target.withholder(*capability).is_some()) {
        return Err(failure.context("the managed service grants nobody this privilege"));
    }

    let mut missing = MissingPrivileges::new(target);
    for capability in needed {
        missing.require(capability);
    }
    Err(failure.advise_grants(Scope::Downstream, missing.into_statements()))
}

/// Fails if a replica or another program is reading the target's binlog. The caller must apply a timeout.
pub async fn check_no_binlog_reader(conn: &mut Conn) -> Result<(), Failure> {
    let readers: Vec<String> = conn
        .query(READERS_SQL)
        .await
        .map_err(|e| from_mysql(&e, Scope::Downstream, "cannot list the replicas of the target"))?;
    if readers.is_empty() {
        return Ok(());
    }
    Err(refusal(&format!(
        "these replicas or other readers of the target's binlog would not get the rows: {}",
        format_name_list(&readers)
    )))
}

fn refusal(reason: &str) -> Failure {
    Failure::new(Code::TargetBinlogNeeded, format!("cannot copy with `no-target-binlog`: {reason}"))
}

/// Withholds `synced` until a diff, if the target is no longer the `server` that has received the unlogged rows.
pub async fn distrust_other_target(
    context: &SubtaskContext,
    attachment: &Attachment,
    server: &str,
) -> Result<(), Failure> {
    let current = context.profile.server.instance();
    if server == current {
        return Ok(());
    }

    let message = "the target has failed over, and the new server may lack the rows that were copied with \
                   `no-target-binlog`";
    let hazard = Failure::new(Code::UnloggedRowsMissing, message);
    let recording = async {
        store_damage(context, &hazard).await?;
        // The new server's own replicas deserve no more trust, so the record stays.
        attachment.record_unlogged_copy(&current).await
    };
    recording.await.map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))
}
