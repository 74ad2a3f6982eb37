//! Pre-check of how a full load will get its snapshot of a MySQL source.
use dm_proto::{
    config::{Consistency, SubtaskConfig, TaskMode},
    error::{Code, Scope},
};

use super::Items;
use crate::{failure::Failure, privileges::Grants, source::SourceIdentity};

pub const ITEM: &str = "dump_lock";
const EVERYTHING: &[&str] = &["RELOAD", "FLUSH_TABLES"];
const TABLES: &[&str] = &["LOCK TABLES"];

/// The order is that of the load. A managed server may refuse the first lock in spite of a grant: the next way is taken then.
pub fn check(
    identity: &SourceIdentity,
    subtask: &SubtaskConfig,
    grants: &Grants,
    user: &str,
    items: &mut Items,
) {
    let reads = matches!(subtask.task_mode, TaskMode::Full | TaskMode::All | TaskMode::Dump);
    if !reads || identity.flavor != dm_binlog::Flavor::MySql {
        return;
    }
    let kind = subtask.mydumper.consistency;
    let by = |lock: Consistency, names: &[&str]| {
        (kind == Consistency::Auto || kind == lock) && grants.somewhere(names)
    };
    if by(Consistency::Flush, EVERYTHING) {
        return items.pass(ITEM);
    }
    let lacks = format!("account {user} lacks RELOAD at the source");
    if by(Consistency::Lock, TABLES) {
        let why = if kind == Consistency::Auto { format!("{lacks}: ") } else { String::new() };
        return items.tell(
            ITEM,
            format!("{why}the snapshot is opened under LOCK TABLES ... READ of the tables that are copied"),
        );
    }
    let privilege = if kind == Consistency::Flush { "RELOAD" } else { "LOCK TABLES" };
    let remedy = format!("Please execute 'GRANT {privilege} ON *.* TO {user};' at the source.");
    let without = matches!(kind, Consistency::Auto | Consistency::None);
    if without && identity.has_gtids() {
        let why =
            if kind == Consistency::Auto { format!("{lacks} and LOCK TABLES: ") } else { String::new() };
        let message = format!(
            "{why}the snapshot is opened without a lock; while the source writes all the time, tables without a key can't be copied"
        );
        return match kind {
            Consistency::None => items.tell(ITEM, message),
            _ => items.warn(ITEM, message, remedy),
        };
    }
    let message = match kind {
        Consistency::Auto => format!(
            "{lacks} and LOCK TABLES, and gtid_mode is {}: there is no way to an exact snapshot",
            identity.variable("gtid_mode")
        ),
        Consistency::None => format!(
            "`--consistency none` needs GTIDs, and gtid_mode of the source is {}",
            identity.variable("gtid_mode")
        ),
        Consistency::Flush => format!("{lacks}, which `--consistency flush` needs"),
        Consistency::Lock => {
            format!("account {user} lacks LOCK TABLES at the source, which `--consistency lock` needs")
        }
    };
    let remedy = match kind {
        Consistency::None => "Please remove the argument from `extra-args`, or execute 'SET GLOBAL gtid_mode=ON;' at the source.".to_owned(),
        _ => remedy,
    };
    if grants.roles() {
        items.warn(ITEM, format!("{message}, unless a role grants it"), remedy);
    } else {
        items.fail(ITEM, &Failure::new(Code::CheckFailed, message).scope(Scope::Upstream).workaround(remedy));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_proto::config::TaskConfig;

    use super::*;

    #[test]
    fn it_says_which_way_it_will_go() {
        let identity = |gtids: &str| {
            let variables = [("version", "8.0.36"), ("gtid_mode", gtids)];
            SourceIdentity::of(variables.map(|(name, value)| (name.to_owned(), value.to_owned())))
        };
        let look = |gtids: &str, grant: &str, arguments: &str| {
            let file = format!(
                "{{name: t, task-mode: all, target-database: {{host: h, port: 1, user: u}}, \
                 mysql-instances: [{{source-id: s, mydumper: {{extra-args: \"{arguments}\"}}}}]}}"
            );
            let subtask = TaskConfig::parse(&file).unwrap().subtask("s").unwrap();
            let grants =
                Grants::parse([format!("GRANT SELECT{grant} ON *.* TO `u`@`%`").as_str()].into_iter());
            let mut items = Items::default();
            check(&identity(gtids), &subtask, &grants, "'u'@'%'", &mut items);
            let item = items.into_list().remove(0);
            (item.state, item.message, item.instruction)
        };
        for (gtids, grant, arguments, state, says) in [
            ("ON", ", RELOAD", "", "success", ""),
            ("OFF", ", LOCK TABLES", "", "success", "LOCK TABLES"),
            ("ON", "", "", "warning", "without a lock"),
            ("OFF_PERMISSIVE", "", "", "failure", "OFF_PERMISSIVE"),
            ("ON", ", RELOAD", "--consistency lock", "failure", "lacks LOCK TABLES"),
            ("ON", ", LOCK TABLES", "--consistency flush", "failure", "lacks RELOAD"),
            ("ON", ", RELOAD", "--consistency none", "success", "without a lock"),
            ("OFF", ", RELOAD", "--consistency none", "failure", "needs GTIDs"),
        ] {
            let (found, message, remedy) = look(gtids, grant, arguments);
            assert_eq!(found, state, "{gtids} {grant} {arguments}: {message}");
            assert!(message.contains(says), "{message}");
            assert_eq!(state == "success", remedy.is_empty(), "{remedy}");
        }
    }
}
