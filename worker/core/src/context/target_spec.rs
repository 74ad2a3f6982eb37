//! Builds the target protocol's configuration for a subtask.
use dm_binlog::Flavor;
use dm_proto::config::SubtaskConfig;
use dm_target::{TargetActivity, TargetAddress, TargetSpec, TxnIdMode};
use dm_worker_db::credentials::login_for;

use super::SubtaskContext;

/// Returns whether the task's `session` enables foreign key checks on the target.
pub fn foreign_key_checks(subtask: &SubtaskConfig) -> bool {
    dm_proto::config::foreign_key_checks(&subtask.session)
}

/// Returns the target's address and credentials with the task's session variables.
pub fn target_address(subtask: &SubtaskConfig) -> TargetAddress {
    let target = &subtask.target;
    let login = login_for(target);
    TargetAddress {
        host: target.host.clone(),
        port: target.port,
        user: target.user.clone(),
        password: login.password,
        tls: login.tls,
        allows_cleartext: login.allows_cleartext,
        compress: target.compress,
        session: subtask.session.iter().map(|(k, v)| (k.clone(), v.clone())).collect(),
        activity: TargetActivity::default(),
    }
}

/// Clamps the configured number of concurrent writer connections to the supported range.
pub fn lane_count(configured: u32) -> u32 {
    configured.clamp(1, 64)
}

/// Returns the parameters with which the subtask takes over the target for binlog replication (the main
/// stream).
pub fn target_spec(context: &SubtaskContext) -> TargetSpec {
    let mode = match (context.gtid_mode(), context.identity.flavor) {
        (false, _) => TxnIdMode::Position,
        (true, Flavor::MySql) => TxnIdMode::MySqlGtid,
        (true, Flavor::MariaDb) => TxnIdMode::MariaDbGtid,
    };
    let foreign_key_checks = foreign_key_checks(&context.subtask);
    let lanes = lane_count(context.subtask.syncer.worker_count);

    let mut spec = TargetSpec::new(
        target_address(&context.subtask),
        &context.subtask.meta_schema,
        &context.task,
        &context.source_id,
        &context.cluster_id,
        context.epoch,
        lanes,
        mode,
    );

    spec.former_clusters.clone_from(&context.former_clusters);
    spec.foreign_key_checks = foreign_key_checks;
    spec.profile.clone_from(&context.profile);
    spec.split_ddl = dm_schema::split_alter;

    #[cfg(feature = "test-switches")]
    {
        spec.broken = crate::test_switches::disabled_guarantees();
    }
    #[cfg(feature = "simulation")]
    dm_target::simulation::adjust(&mut spec);
    spec
}
