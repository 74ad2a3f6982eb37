//! Pre-checks of the target.
use dm_dial::Query as _;
use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_worker_core::{guards::roles, target_server};
use dm_worker_db::{
    credentials,
    failure::{Failure, from_mysql},
    server::{Role, ServerInfo},
};

use crate::{
    base_privileges::check_target_privileges,
    context::ConnectedServer,
    items::{CheckItems, TARGET_CONNECTION},
};

const READ_ONLY_ITEM: &str = "target_read_only";

/// Checks the settings and the privileges on the target. Returns the connection and the target's description, or
/// `None` if the target is unreachable.
pub(crate) async fn check_target(subtask: &SubtaskConfig, items: &mut CheckItems) -> Option<ConnectedServer> {
    credentials::prefetch(&subtask.target).await;
    let mut conn = match target_server::connect(subtask).await {
        Ok(conn) => conn,
        Err(failure) => {
            items.fail(TARGET_CONNECTION, &failure);
            return None;
        }
    };
    items.pass(TARGET_CONNECTION);

    let reading = async {
        let innodb: Option<String> = conn
            .query_first("SELECT SUPPORT FROM information_schema.ENGINES WHERE ENGINE = 'InnoDB'")
            .await?;
        let has_innodb = matches!(innodb.as_deref(), Some("YES" | "DEFAULT"));
        Ok((ServerInfo::read(&mut conn).await?, has_innodb))
    };

    match reading.await {
        Ok((target, has_innodb)) => {
            items.require("target_engine", has_innodb, || {
                let message = "the InnoDB storage engine is not available on the target";
                target_check_failure(message.to_owned(), "Enable InnoDB on the target.")
            });
            check_target_settings(&target, items);
            check_target_privileges(subtask, &target, items);
            Some(ConnectedServer { conn, info: target })
        }
        Err(error) => {
            items.fail(
                "target_server",
                &from_mysql(&error, Scope::Downstream, "cannot read the target's settings"),
            );
            None
        }
    }
}

fn target_check_failure(message: String, remedy: &str) -> Failure {
    Failure::new(Code::CheckFailed, message).scope(Scope::Downstream).workaround(remedy)
}

/// Checks the target's binlog format and role.
pub(crate) fn check_target_settings(target: &ServerInfo, items: &mut CheckItems) {
    let logs_statements = target.has_binlog() && target.variable("binlog_format") == "STATEMENT";
    items.require("target_binlog_format", !logs_statements, || {
        target_check_failure(
            "binlog_format of the target is STATEMENT, so its replicas could diverge from it".to_owned(),
            &format!("{}.", target.setting_advice(Scope::Downstream, "binlog_format", "ROW")),
        )
    });
    items.set_last_script(Scope::Downstream, target.setting_statement("binlog_format", "ROW"));

    if target.role() == Role::Secondary || (target.role().is_follower() && target.is_read_only()) {
        items.warn_about(roles::TARGET_ITEM, &roles::target_role_finding(target));
    }
    if target.is_read_only() && !target.has_read_only_storage() {
        items.warn(
            READ_ONLY_ITEM,
            "the target has read_only enabled, so only a privileged account can write to it",
            "Check that this is the right server.",
        );
    }
}

/// Blocks a new task if no account can write to the target. A task that has run waits for such a target instead,
/// because a failover may be in progress.
pub(crate) fn reject_unwritable_target(target: &ServerInfo, items: &mut CheckItems) {
    let remedy = if target.has_read_only_storage() {
        "If the target is a reader instance, use its cluster's writer. Otherwise restart the target without \
         innodb_read_only."
    } else if target.is_on("super_read_only") && !target.is_tidb() {
        "If the target is a replica or a cluster's secondary, use its primary. Otherwise disable super_read_only there."
    } else {
        return;
    };

    // The blocker replaces the milder warnings about the same state.
    items.list_mut().retain(|item| ![roles::TARGET_ITEM, READ_ONLY_ITEM].contains(&item.name.as_str()));
    let message = format!("the target is {}, and rejects every write", target.describe_role());
    items.fail(roles::TARGET_ITEM, &target_check_failure(message, remedy));
}
