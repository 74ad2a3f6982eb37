//! Pre-check of the lock under which a full load opens its snapshot of a MySQL source.
use dm_proto::{
    config::{Consistency, SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_worker_db::{failure::Failure, server::ServerInfo};

use crate::items::CheckItems;

pub(crate) const ITEM: &str = "dump_lock";
const GLOBAL_LOCK_PRIVILEGES: &[&str] = &["RELOAD", "FLUSH_TABLES"];
const TABLE_LOCK_PRIVILEGES: &[&str] = &["LOCK TABLES"];

/// Reports how the load will get a consistent snapshot: with a global read lock, with table locks, or without
/// a lock by GTID. Fails the item if no method is available.
///
/// The load tries the methods in the same order. If a managed server rejects a lock despite the grant, the
/// load uses the next method.
pub(crate) fn check_dump_lock(identity: &ServerInfo, subtask: &SubtaskConfig, items: &mut CheckItems) {
    let reads = matches!(subtask.task_mode, TaskMode::Full | TaskMode::All | TaskMode::Dump);
    if !reads || identity.flavor != dm_binlog::Flavor::MySql {
        return;
    }

    let grants = &identity.grants;
    let user = grants.account();
    let kind = subtask.mydumper.consistency;
    let can_use = |lock: Consistency, names: &[&str]| {
        (kind == Consistency::Auto || kind == lock) && grants.has_anywhere(names)
    };

    // A load in rounds needs a lock only for a busy table without a key, or on a server that hides its commits. On any
    // other server, the item therefore passes without a privilege for locks.
    let shows_commits = identity.is_mysql_since([5, 7]) || identity.enforces_gtids();
    if subtask.task_mode == TaskMode::All
        && shows_commits
        && matches!(kind, Consistency::Auto | Consistency::None)
    {
        return items.pass(ITEM);
    }

    if can_use(Consistency::Flush, GLOBAL_LOCK_PRIVILEGES) {
        return items.pass(ITEM);
    }

    let lacks = format!("source account {user} lacks RELOAD");
    let needs_table_locks =
        kind == Consistency::Lock || (kind == Consistency::Auto && !identity.enforces_gtids());
    if identity.forbids_explicit_locks() && needs_table_locks {
        let message = "cannot open a consistent snapshot: pxc_strict_mode = ENFORCING on the source forbids LOCK TABLES";
        let advice = format!("Run `{};` on the source.", identity.permit_explicit_locks_sql());
        return items
            .fail(ITEM, &Failure::new(Code::CheckFailed, message).scope(Scope::Upstream).workaround(advice));
    }

    if can_use(Consistency::Lock, TABLE_LOCK_PRIVILEGES) && !identity.forbids_explicit_locks() {
        let prefix = if kind == Consistency::Auto { format!("{lacks}: ") } else { String::new() };
        return items.pass_with_message(
            ITEM,
            format!("{prefix}the snapshot is opened under LOCK TABLES ... READ on the copied tables"),
        );
    }

    let needs_reload = kind == Consistency::Flush || identity.forbids_explicit_locks();
    let privilege = if needs_reload { "RELOAD" } else { "LOCK TABLES" };
    let lacking = |message: String| {
        Failure::new(Code::CheckFailed, message)
            .advise_grants(Scope::Upstream, vec![grants.grant_globally(&[privilege])])
    };

    let allows_no_lock = matches!(kind, Consistency::Auto | Consistency::None);
    if allows_no_lock && identity.enforces_gtids() {
        let prefix = match kind {
            Consistency::Auto if identity.forbids_explicit_locks() => format!("{lacks}: "),
            Consistency::Auto => format!("{lacks} and LOCK TABLES: "),
            _ => String::new(),
        };
        let message = format!(
            "{prefix}the snapshot is opened without a lock, so tables without a key cannot be copied while \
             the source is written to continuously"
        );
        if kind == Consistency::None {
            return items.pass_with_message(ITEM, message);
        }
        return items.warn_about(ITEM, &lacking(message));
    }

    let message = match kind {
        Consistency::Auto => format!(
            "cannot open a consistent snapshot: {lacks} and LOCK TABLES, and gtid_mode is {}",
            identity.variable("gtid_mode")
        ),
        Consistency::None => format!(
            "`--consistency none` needs GTIDs, and gtid_mode of the source is {}",
            identity.variable("gtid_mode")
        ),
        Consistency::Flush => format!("{lacks}, which `--consistency flush` needs"),
        Consistency::Lock => {
            format!("account {user} lacks LOCK TABLES on the source, which `--consistency lock` needs")
        }
    };
    let failure = match kind {
        Consistency::None => {
            Failure::new(Code::CheckFailed, message).scope(Scope::Upstream).workaround(format!(
                "{}, or remove the argument from `extra-args`.",
                identity.setting_advice(Scope::Upstream, "gtid_mode", "ON")
            ))
        }
        _ => lacking(message),
    };
    items.fail_unless_role_grants(ITEM, grants, failure);
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_proto::config::TaskConfig;

    use super::*;

    /// Returns the state, the message and the advice for a source with these variables and further privileges.
    fn run_check(variables: &str, grant: &str, arguments: &str) -> (String, String, String) {
        let file = format!(
            "{{name: t, task-mode: full, target-database: {{host: h, port: 1, user: u}}, \
             mysql-instances: [{{source-id: s, mydumper: {{extra-args: \"{arguments}\"}}}}]}}"
        );
        let subtask = TaskConfig::parse(&file).unwrap().subtask("s").unwrap();
        let source =
            ServerInfo::example(&format!("version=8.0.36 {variables}"), &[&format!("SELECT{grant} ON *.*")]);

        let mut items = CheckItems::default();
        check_dump_lock(&source, &subtask, &mut items);
        let item = items.into_response().items.remove(0);
        (item.state, item.message, item.instruction)
    }

    #[test]
    fn a_strict_percona_node_cannot_use_table_locks() {
        for (gtids, grant, arguments, state, advice) in [
            ("OFF", ", RELOAD", "", "success", ""),
            ("OFF", ", LOCK TABLES", "", "failure", "pxc_strict_mode = MASTER"),
            ("ON", ", RELOAD, LOCK TABLES", "--consistency lock", "failure", "pxc_strict_mode = MASTER"),
            ("ON", ", LOCK TABLES", "", "warning", "RELOAD"),
        ] {
            let variables = format!("gtid_mode={gtids} pxc_strict_mode=ENFORCING");
            let (found, message, remedy) = run_check(&variables, grant, arguments);
            assert_eq!(found, state, "{gtids} {grant} {arguments}: {message}");
            assert!(remedy.contains(advice), "{remedy}");
        }
    }

    #[test]
    fn reports_the_snapshot_method() {
        for (gtids, grant, arguments, state, expected) in [
            ("ON", ", RELOAD", "", "success", ""),
            ("OFF", ", LOCK TABLES", "", "success", "LOCK TABLES"),
            ("ON", "", "", "warning", "without a lock"),
            ("OFF_PERMISSIVE", "", "", "failure", "OFF_PERMISSIVE"),
            ("ON", ", RELOAD", "--consistency lock", "failure", "lacks LOCK TABLES"),
            ("ON", ", LOCK TABLES", "--consistency flush", "failure", "lacks RELOAD"),
            ("ON", ", RELOAD", "--consistency none", "success", "without a lock"),
            ("OFF", ", RELOAD", "--consistency none", "failure", "needs GTIDs"),
        ] {
            let (found, message, remedy) = run_check(&format!("gtid_mode={gtids}"), grant, arguments);
            assert_eq!(found, state, "{gtids} {grant} {arguments}: {message}");
            assert!(message.contains(expected), "{message}");
            assert_eq!(state == "success", remedy.is_empty(), "{remedy}");
        }
    }
}
