//! Pre-checks of the source.
use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::quote_string;
use mysql_async::Conn;

use super::{Items, dump_lock, items::SOURCE_CONNECTION};
use crate::{
    failure::{Failure, from_mysql},
    privileges::Grants,
    source::{self, SourceIdentity, can_log_in},
};

/// Gives the connection for further checks when the source could be reached.
pub async fn check(
    source: &SourceConfig,
    subtask: Option<&SubtaskConfig>,
    items: &mut Items,
) -> Option<(Conn, SourceIdentity)> {
    let mut conn = match source::connect(source).await {
        Ok(conn) => conn,
        Err(failure) => {
            items.fail(SOURCE_CONNECTION, &failure);
            return None;
        }
    };
    items.pass(SOURCE_CONNECTION);
    let identity = match SourceIdentity::read(&mut conn).await {
        Ok(identity) => identity,
        Err(failure) => {
            items.fail("version", &failure);
            return None;
        }
    };
    version(&identity, items);
    if subtask.is_none() {
        // The masters keep it with the source.
        let flavor = if identity.flavor == Flavor::MariaDb { "mariadb" } else { "mysql" };
        items.tell("flavor", flavor.to_owned());
    }
    let syncs = subtask.is_none_or(|s| !matches!(s.task_mode, TaskMode::Full | TaskMode::Load));
    if syncs {
        binlog(&identity, subtask, items);
        gtids(source, &identity, items);
    }
    // Said now, and not after a load.
    if syncs && let Err(failure) = can_log_in(source, &identity).await {
        items.fail("replication_privilege", &failure);
    }
    match Grants::read(&mut conn).await {
        Ok(grants) => {
            privileges(source, subtask, &grants, syncs, items);
            if let Some(subtask) = subtask {
                dump_lock::check(&identity, subtask, &grants, &account(&mut conn, source).await, items);
            }
        }
        Err(error) => {
            items.fail(
                "replication_privilege",
                &from_mysql(&error, Scope::Upstream, "fail to read the grants"),
            );
        }
    }
    Some((conn, identity))
}

/// As a GRANT names it.
async fn account(conn: &mut Conn, source: &SourceConfig) -> String {
    let found: Result<Option<String>, _> = conn.query_first("SELECT CURRENT_USER()").await;
    match found.ok().flatten().as_deref().and_then(|account| account.rsplit_once('@')) {
        Some((user, host)) => format!("{}@{}", quote_string(user), quote_string(host)),
        None => source.from.user.clone(),
    }
}

fn failed(message: String, remedy: &str) -> Failure {
    Failure::new(Code::CheckFailed, message).scope(Scope::Upstream).workaround(remedy)
}

fn version(identity: &SourceIdentity, items: &mut Items) {
    let number: Vec<u32> =
        identity.version.split(['.', '-']).map_while(|part| part.parse().ok()).take(2).collect();
    let oldest: &[u32] = match identity.flavor {
        Flavor::MySql => &[5, 7],
        Flavor::MariaDb => &[10, 2],
    };
    if number.as_slice() < oldest {
        items.warn(
            "version",
            format!("version {} of the source is older than those that are tested", identity.version),
            "Please use MySQL 5.7 or later, or MariaDB 10.2 or later.",
        );
    } else {
        items.pass("version");
    }
    items.expect("server_id", identity.server_id != 0, || {
        failed("server_id of the source is 0".to_owned(), "Please set server_id to a unique number.")
    });
}

fn binlog(identity: &SourceIdentity, subtask: Option<&SubtaskConfig>, items: &mut Items) {
    let on = identity.is_on("log_bin");
    items.expect("binlog_enable", on, || {
        failed(
            format!("log_bin is {}, and should be ON", identity.variable("log_bin")),
            "Please switch the binlog on (log-bin in the server's configuration) and restart the source.",
        )
    });
    if !on {
        return;
    }
    // MariaDB since 12.3; older servers have no such variable, and an empty one means files.
    let kept_in = identity.variable("binlog_storage_engine");
    if !kept_in.is_empty() {
        let message = format!(
            "binlog_storage_engine is {kept_in}: such a binlog has no positions, by which a task finds its place"
        );
        let remedy = "Please remove binlog_storage_engine from the source's configuration and restart it: the binlog is in files again then.";
        items.fail("binlog_enable", &failed(message, remedy));
        return;
    }
    let format = identity.variable("binlog_format");
    // A server without the variable knows ROW only.
    let in_rows = format.is_empty() || format.eq_ignore_ascii_case("ROW");
    let message = format!("binlog_format is {format}, and should be ROW");
    let remedy =
        "Please execute 'SET GLOBAL binlog_format=ROW;' and let all sessions of the source reconnect.";
    if !in_rows && subtask.is_none() {
        // A task that only copies needs no rows in the binlog; any other one is checked for it.
        items.warn("binlog_format", message, remedy);
    } else {
        items.expect("binlog_format", in_rows, || failed(message, remedy));
    }
    row_image(identity, subtask, items);
}

/// Whole images are needed where only the whole row says which one is meant: tables may merge.
fn row_image(identity: &SourceIdentity, subtask: Option<&SubtaskConfig>, items: &mut Items) {
    const ITEM: &str = "binlog_row_image";
    const REMEDY: &str =
        "Please execute 'SET GLOBAL binlog_row_image=FULL;' and let all sessions of the source reconnect.";
    let image = identity.variable(ITEM);
    let is = |name: &str| image.eq_ignore_ascii_case(name);
    let partial = is("MINIMAL") || is("NOBLOB");
    if is("FULL") {
        items.pass(ITEM);
    } else if partial && subtask.is_none_or(|s| s.routes.is_empty()) {
        let lost = match identity.flavor {
            Flavor::MariaDb => {
                "; a column that a REPLACE resets to its default keeps its old value on the target if the REPLACE runs in a trigger or through a view, or without binlog_annotate_row_events"
            }
            Flavor::MySql => "",
        };
        items.warn(
            ITEM,
            format!(
                "binlog_row_image is {image}: changes of tables with several unique keys are applied one after the other, and a table that several sources feed, or one with a default that is no plain literal, stops the task{lost}"
            ),
            REMEDY,
        );
    } else {
        let why =
            if partial { ", and tables with another name at the target are found by whole rows" } else { "" };
        items.fail(ITEM, &failed(format!("binlog_row_image is {image}, and should be FULL{why}"), REMEDY));
    }
}

fn gtids(source: &SourceConfig, identity: &SourceIdentity, items: &mut Items) {
    const ITEM: &str = "gtid_mode";
    if !source.enable_gtid || identity.has_gtids() {
        return items.pass(ITEM);
    }
    if identity.flavor == Flavor::MariaDb {
        return items.tell(
            ITEM,
            "gtid_strict_mode of the source is OFF: should it log a lower sequence number after a higher one of the same domain, the \
             task stops there"
                .to_owned(),
        );
    }
    let mode = identity.variable(ITEM);
    let message = format!("enable-gtid is set and gtid_mode of the source is {mode}");
    items.fail(ITEM, &Failure::new(Code::CheckGtidMode, message));
}

fn privileges(
    source: &SourceConfig,
    subtask: Option<&SubtaskConfig>,
    grants: &Grants,
    syncs: bool,
    items: &mut Items,
) {
    let user = &source.from.user;
    let mut missing = Vec::new();
    if syncs && !grants.global(&["REPLICATION SLAVE", "REPLICATION REPLICA"]) {
        missing.push("REPLICATION SLAVE");
    }
    if syncs && !grants.global(&["REPLICATION CLIENT", "BINLOG MONITOR", "SUPER"]) {
        missing.push("REPLICATION CLIENT");
    }
    report(items, "replication_privilege", user, &missing, "*.*", grants.roles());
    let loads = subtask.is_some_and(|s| s.task_mode != TaskMode::Incremental);
    let missing: &[&str] = if grants.somewhere(&["SELECT"]) { &[] } else { &["SELECT"] };
    let name = if loads { "dump_privilege" } else { "select_privilege" };
    report(items, name, user, missing, "the migrated schemas", grants.roles());
}

fn report(items: &mut Items, name: &str, user: &str, missing: &[&str], object: &str, roles: bool) {
    if missing.is_empty() {
        return items.pass(name);
    }
    let message = format!("account {user} lacks {} on {object}", missing.join(", "));
    let remedy = format!("Please execute 'GRANT {} ON ... TO {user};' at the source.", missing.join(", "));
    if roles {
        items.warn(name, format!("{message}, unless a role grants it"), remedy);
    } else {
        items.fail(name, &Failure::new(Code::CheckFailed, message).scope(Scope::Upstream).workaround(remedy));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Servers that can be tested with have no such binlog yet.
    #[test]
    fn a_binlog_without_positions_is_refused() {
        for (kept_in, states) in [("", vec!["success"; 3]), ("innodb", vec!["success", "failure"])] {
            let variables = [
                ("version", "12.3.1-MariaDB"),
                ("log_bin", "ON"),
                ("binlog_storage_engine", kept_in),
                ("binlog_format", "ROW"),
                ("binlog_row_image", "FULL"),
            ];
            let identity =
                SourceIdentity::of(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
            let mut items = Items::default();
            binlog(&identity, None, &mut items);
            let items = items.into_list();
            assert_eq!(items.iter().map(|i| i.state.as_str()).collect::<Vec<_>>(), states, "{items:?}");
        }
    }
}
