//! Repeats the pre-checks of the servers' settings for a running task. A server can return from a restart or a failover
//! with other settings.
use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::Code,
};
use dm_worker_db::{failure::Failure, server::ServerInfo};

use crate::{ignored::apply_ignored_items, items::CheckItems, source, target};

/// Returns a finding for each setting with which the task would not have been allowed to start.
pub fn check_server_settings(
    config: &SourceConfig,
    subtask: &SubtaskConfig,
    source: &ServerInfo,
    target: &ServerInfo,
) -> Vec<Failure> {
    let mut items = CheckItems::default();
    source::check_version_and_server_id(source, &mut items);
    source::check_binlog_settings(source, Some(subtask), &mut items);
    source::check_gtid_mode(config, source, &mut items);
    target::check_target_settings(target, &mut items);
    apply_ignored_items(&subtask.ignore_checks, &mut items);

    let blockers = items.into_list().into_iter().filter(|problem| problem.is_blocker());
    blockers.map(|problem| problem.to_failure(Code::CheckFailed)).collect()
}
