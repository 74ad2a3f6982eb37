//! Notices a failover that closes no connection: an address leads to another server, or a server has another role.

use std::time::Instant;

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    server::{ADDRESS_POLL_INTERVAL, Role, ServerInfo},
};
use futures::future::BoxFuture;
use tracing::debug;

use super::is_ignored;
use crate::{
    context::SubtaskContext,
    status::{ReplicaLag, SubtaskStatus},
};

/// The names in `ignore-checking-items`.
pub const SOURCE_ITEM: &str = "source_role";
pub const TARGET_ITEM: &str = "target_role";

/// Returns a finding if the application may be writing to a server whose changes do not reach this source.
pub fn stale_source_finding(source: &ServerInfo) -> Option<Failure> {
    let remedy = match source.role() {
        Role::StoppedReplica => {
            "Start its replication, or use its primary as the source. If it was promoted, remove its replication settings."
        }
        Role::ReadOnly => "If another server has become the primary, use that server as the source.",
        Role::Primary | Role::Replica | Role::Secondary => return None,
    };
    let message =
        format!("the source is {}, so it may lack the application's latest writes", source.describe_role());
    Some(Failure::new(Code::ServerNotPrimary, message).scope(Scope::Upstream).workaround(remedy))
}

/// Returns the finding for a target that is not a primary.
pub fn target_role_finding(target: &ServerInfo) -> Failure {
    Failure::new(Code::ServerNotPrimary, format!("the target is {}", target.describe_role()))
        .scope(Scope::Downstream)
}

/// Fails if the target has been demoted since the subtask first wrote to it. A privileged account would write through
/// `read_only`, and make the replica differ from its primary.
pub async fn ensure_target_not_demoted(
    subtask: &SubtaskConfig,
    status: &SubtaskStatus,
) -> Result<(), Failure> {
    if status.guards.first_roles.target.get().is_none() {
        return Ok(());
    }

    // The attempt reports an unreachable target itself, so the error is ignored here.
    let Ok(target) = ServerInfo::at(&subtask.target, Scope::Downstream).await else { return Ok(()) };
    check_target(subtask, status, &target)
}

fn check_target(subtask: &SubtaskConfig, status: &SubtaskStatus, target: &ServerInfo) -> Result<(), Failure> {
    let role = target.role();
    let first = *status.guards.first_roles.target.get_or_init(|| role);

    let is_standby = role == Role::Secondary || (role.is_follower() && target.is_read_only());
    let is_suspect = is_standby || (role != first && role != Role::Primary);
    if !is_suspect || is_ignored(subtask, TARGET_ITEM) {
        status.set_findings(TARGET_ITEM, &[]);
        return Ok(());
    }

    let finding = target_role_finding(target);
    let is_demoted = is_standby && !first.is_follower();
    if is_demoted {
        return Err(finding.retry_policy(RetryPolicy::Unreachable));
    }
    status.set_findings(TARGET_ITEM, &[finding]);
    Ok(())
}

fn check_source(context: &SubtaskContext, source: &ServerInfo) {
    let status = &context.status;
    let role = source.role();
    let first = *status.guards.first_roles.source.get_or_init(|| role);

    // A switch makes the source read-only itself, and checks the role on its own connections, so nothing is reported
    // during a switch.
    let is_switching = context.desired.borrow().as_ref().is_some_and(|desired| desired.drain.is_some());
    if is_switching || is_ignored(&context.subtask, SOURCE_ITEM) {
        status.sync.set_replica_lag(ReplicaLag::default());
        status.set_findings(SOURCE_ITEM, &[]);
        return;
    }

    let mut finding = stale_source_finding(source);
    let is_demoted = role.is_follower() && !first.is_follower();
    if finding.is_none() && is_demoted {
        let message = format!("the source is now {}", source.describe_role());
        finding = Some(Failure::new(Code::ServerNotPrimary, message).scope(Scope::Upstream));
    }
    status.set_findings(SOURCE_ITEM, finding.as_slice());
    status.sync.set_replica_lag(ReplicaLag::of(source));
}

/// Checks the addresses and the roles of one unit's servers.
pub struct RoleWatch<'a> {
    context: &'a SubtaskContext,
    /// The server to which the unit writes, once a poll has reached it.
    target: Option<ServerInfo>,
    /// Polls of other subtasks count only from this time, so the first poll is a new one.
    created: Instant,
}

impl<'a> RoleWatch<'a> {
    pub fn new(context: &'a SubtaskContext) -> Self {
        Self { context, target: None, created: Instant::now() }
    }

    /// Polls until the attempt has to end, so that the next attempt connects to the right servers.
    pub async fn until_failover(mut self) -> Failure {
        loop {
            if let Err(failure) = self.poll().await {
                return failure;
            }
            tokio::time::sleep(ADDRESS_POLL_INTERVAL).await;
        }
    }

    /// Updates the findings, and fails after a failover. The unit itself reports a server that is unreachable.
    pub fn poll(&mut self) -> BoxFuture<'_, Result<(), Failure>> {
        let context = self.context;
        Box::pin(
            async move { tokio::try_join!(poll_source(context, self.created), self.poll_target()).map(drop) },
        )
    }

    async fn poll_target(&mut self) -> Result<(), Failure> {
        let SubtaskContext { process, subtask, status, profile, .. } = self.context;
        let located =
            process.recent_servers.locate(&subtask.target, Scope::Downstream, &profile.server, self.created);
        let Some(target) = if_reachable(located.await) else { return Ok(()) };

        let is_same_or_peer =
            target.is(&profile.server) || self.target.as_ref().is_some_and(|own| target.is_peer_of(own));
        if !is_same_or_peer {
            return Err(target.moved_failure(&subtask.target, Scope::Downstream));
        }
        check_target(subtask, status, self.target.insert(target))
    }
}

async fn poll_source(context: &SubtaskContext, since: Instant) -> Result<(), Failure> {
    if !context.subtask.task_mode.syncs() {
        return Ok(());
    }

    let address = &context.source.from;
    let expected = context.identity.server();
    let located = context.process.recent_servers.locate(address, Scope::Upstream, &expected, since);
    match if_reachable(located.await) {
        Some(source) if !source.is(&expected) => return Err(source.moved_failure(address, Scope::Upstream)),
        Some(source) => check_source(context, &source),
        None => {}
    }
    Ok(())
}

fn if_reachable(server: Result<ServerInfo, Failure>) -> Option<ServerInfo> {
    server.inspect_err(|error| debug!(%error, "cannot check the role of a server")).ok()
}
