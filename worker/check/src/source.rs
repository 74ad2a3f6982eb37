//! Pre-checks of the source.
use dm_binlog::Flavor;
use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskMode},
    error::{Code, Scope},
    pb::ServerFacts,
    worker::CheckedBinlogEnd,
};
use dm_worker_core::guards::roles;
use dm_worker_db::{
    credentials,
    failure::Failure,
    server::ServerInfo,
    source::{self, check_replication_login},
};

use crate::{
    base_privileges::check_source_privileges,
    context::ConnectedServer,
    dump_lock,
    items::{CheckItems, SOURCE_CONNECTION},
};

/// Checks the version, the binlog settings and the privileges of the source. Returns the connection for further
/// checks, or `None` if the source is unreachable.
pub(crate) async fn check_source(
    source: &SourceConfig,
    subtask: Option<&SubtaskConfig>,
    items: &mut CheckItems,
) -> Option<ConnectedServer> {
    credentials::prefetch(&source.from).await;
    let mut conn = match source::connect(source).await {
        Ok(conn) => conn,
        Err(failure) => {
            items.fail(SOURCE_CONNECTION, &failure);
            return None;
        }
    };
    items.pass(SOURCE_CONNECTION);

    let identity = match ServerInfo::of_source(&mut conn).await {
        Ok(identity) => identity,
        Err(failure) => {
            items.fail("version", &failure);
            return None;
        }
    };

    items.set_source_facts(server_facts(&identity));
    check_version_and_server_id(&identity, items);
    if subtask.is_none() {
        // The masters store the flavour with the source.
        let flavor = if identity.flavor == Flavor::MariaDb { "mariadb" } else { "mysql" };
        items.pass_with_message("flavor", flavor.to_owned());
    }

    let syncs = match subtask {
        Some(subtask) => !matches!(subtask.task_mode, TaskMode::Full | TaskMode::Load),
        None => source.require_binlog || source.relay.enable,
    };
    if syncs {
        check_binlog_settings(&identity, subtask, items);
        check_gtid_mode(source, &identity, items);
        if subtask.is_some()
            && let Some(finding) = roles::stale_source_finding(&identity)
        {
            items.warn_about(roles::SOURCE_ITEM, &finding);
        }

        // Without this check, a rejected login would only show after the load.
        if let Err(failure) = check_replication_login(source, &identity).await {
            items.fail("replication_privilege", &failure);
        }
    }

    check_source_privileges(subtask, &identity, syncs, items);
    if let Some(subtask) = subtask {
        dump_lock::check_dump_lock(&identity, subtask, items);
    }
    Some(ConnectedServer { conn, info: identity })
}

/// Records the end of the source's binlog for `binlog skip-statements`. Fails if later sessions would log statements too.
pub(crate) async fn read_row_binlog_end(
    source: &SourceConfig,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    credentials::prefetch(&source.from).await;
    let mut conn = source::connect(source).await?;
    let identity = ServerInfo::of_source(&mut conn).await?;
    if !logs_rows(&identity) {
        let message = format!("binlog_format is {}, and should be ROW", identity.variable("binlog_format"));
        return Err(source_check_failure(
            message,
            &session_default_advice(&identity, "binlog_format", "ROW"),
        ));
    }

    let end = source::read_source_end(&mut conn, &identity).await?;
    items.binlog_end =
        Some(CheckedBinlogEnd { server: end.server, file: end.position.file, pos: end.position.pos });
    Ok(())
}

/// The variables that a script of `dmctl migrate` may change. `--finish` advises restoring them.
const ADVISED_SETTINGS: [&str; 6] = [
    "log_bin",
    "binlog_format",
    "binlog_row_image",
    "binlog_expire_logs_seconds",
    "log_bin_trust_function_creators",
    "sql_require_primary_key",
];

fn server_facts(identity: &ServerInfo) -> ServerFacts {
    ServerFacts {
        version: identity.version.clone(),
        settings: ADVISED_SETTINGS.map(|name| (name.to_owned(), identity.variable(name).to_owned())).into(),
        product: identity.product_name(),
        follower_role: if identity.role().is_follower() { identity.describe_role() } else { String::new() },
        mariadb: identity.flavor == Flavor::MariaDb,
        row_binlog: identity.is_on("log_bin")
            && identity.variable("binlog_storage_engine").is_empty()
            && logs_rows(identity),
        gtid: identity.enforces_gtids(),
        case_sensitive: identity.variable("lower_case_table_names") == "0",
        listing_grant: Some(listing_grant(identity)),
    }
}

/// Returns the statement with which the account would see every database, or an empty text if it does already.
fn listing_grant(identity: &ServerInfo) -> String {
    let grants = &identity.grants;
    // A partial revoke hides its database from a global SELECT.
    let reads_all = grants.has_global(&["SELECT"]) && grants.revoked_schemas().next().is_none();
    if reads_all || grants.has_global(&["SHOW DATABASES"]) {
        return String::new();
    }
    grants.grant_globally(&["SHOW DATABASES"])
}

pub(crate) fn logs_rows(identity: &ServerInfo) -> bool {
    // A server without this variable supports only ROW.
    let format = identity.variable("binlog_format");
    format.is_empty() || format.eq_ignore_ascii_case("ROW")
}

fn source_check_failure(message: String, remedy: &str) -> Failure {
    Failure::new(Code::CheckFailed, message).scope(Scope::Upstream).workaround(remedy)
}

/// Warns about an unsupported source version, and reports a failure if `server_id` is 0.
pub(crate) fn check_version_and_server_id(identity: &ServerInfo, items: &mut CheckItems) {
    let oldest = if identity.is_mariadb() { [10, 2] } else { [5, 7] };
    if !identity.version_at_least(oldest) {
        items.warn(
            "version",
            format!("source version {} is older than the oldest supported version", identity.version),
            "Use MySQL 5.7 or later, or MariaDB 10.2 or later.",
        );
    } else {
        items.pass("version");
    }

    items.require("server_id", identity.server_id != 0, || {
        source_check_failure("server_id of the source is 0".to_owned(), "Set server_id to a unique number.")
    });
}

/// Checks that the source writes binlog files in row format, with a usable row image. Without a `subtask`, a
/// wrong `binlog_format` is only a warning.
pub(crate) fn check_binlog_settings(
    identity: &ServerInfo,
    subtask: Option<&SubtaskConfig>,
    items: &mut CheckItems,
) {
    let on = identity.is_on("log_bin");
    items.require("binlog_enable", on, || {
        source_check_failure(
            format!("log_bin is {}, and should be ON", identity.variable("log_bin")),
            &format!("{}.", identity.binlog_instruction()),
        )
    });
    items.set_last_script(Scope::Upstream, format!("-- {}", identity.binlog_instruction()));
    if !on {
        return;
    }

    // MariaDB 12.3 added this variable. If it is absent or empty, the binlog is in ordinary files.
    let storage_engine = identity.variable("binlog_storage_engine");
    if !storage_engine.is_empty() {
        let message = format!(
            "binlog_storage_engine is {storage_engine} on the source: such a binlog has no file positions, which \
             a task needs"
        );
        let remedy = "Remove binlog_storage_engine from the source's option file and restart the server, so that it \
         writes ordinary binlog files.";
        items.fail("binlog_enable", &source_check_failure(message, remedy));
        return;
    }

    let format = identity.variable("binlog_format");
    let in_rows = logs_rows(identity);
    let message = format!("binlog_format is {format}, and should be ROW");
    let remedy = &session_default_advice(identity, "binlog_format", "ROW");
    if !in_rows && subtask.is_none() {
        // A task that only copies tables needs no row events. The pre-check of any other task repeats this
        // check.
        items.warn("binlog_format", message, remedy);
    } else {
        items.require("binlog_format", in_rows, || source_check_failure(message, remedy));
    }
    items.set_last_script(Scope::Upstream, identity.setting_statement("binlog_format", "ROW"));

    check_row_image(identity, subtask, items);
    items.set_last_script(Scope::Upstream, identity.setting_statement("binlog_row_image", "FULL"));
}

/// Advises a value for a variable that open sessions keep.
fn session_default_advice(source: &ServerInfo, name: &str, value: &str) -> String {
    format!("{}, and have all its clients reconnect.", source.setting_advice(Scope::Upstream, name, value))
}

/// Checks `binlog_row_image`. Partial row images are a warning, or a failure if the task has routes: routes
/// can merge tables, and then only the full row image identifies a row.
fn check_row_image(identity: &ServerInfo, subtask: Option<&SubtaskConfig>, items: &mut CheckItems) {
    const ITEM: &str = "binlog_row_image";
    let remedy = &session_default_advice(identity, ITEM, "FULL");
    let image = identity.variable(ITEM);
    let is = |name: &str| image.eq_ignore_ascii_case(name);
    let partial = is("MINIMAL") || is("NOBLOB");

    if is("FULL") {
        items.pass(ITEM);
    } else if partial && subtask.is_none_or(|s| s.routes.is_empty()) {
        let mariadb_caveat = match identity.flavor {
            Flavor::MariaDb => {
                "; a column that a REPLACE resets to its default keeps its old value on the target if the REPLACE runs in a trigger or through a view, or without binlog_annotate_row_events"
            }
            Flavor::MySql => "",
        };
        items.warn(
            ITEM,
            format!(
                "binlog_row_image is {image}: changes to tables with several unique indexes are applied \
                 serially, and the task stops at a table that several sources write to or that has a \
                 non-literal default{mariadb_caveat}"
            ),
            remedy,
        );
    } else {
        let reason =
            if partial { ", because routed tables need full row images to identify rows" } else { "" };
        items.fail(
            ITEM,
            &source_check_failure(format!("binlog_row_image is {image}, and should be FULL{reason}"), remedy),
        );
    }
}

/// Checks that the source's GTID settings support `enable-gtid`, if that option is set.
pub(crate) fn check_gtid_mode(source: &SourceConfig, identity: &ServerInfo, items: &mut CheckItems) {
    const ITEM: &str = "gtid_mode";
    if !source.enable_gtid || identity.enforces_gtids() {
        return items.pass(ITEM);
    }

    if identity.flavor == Flavor::MariaDb {
        return items.pass_with_message(
            ITEM,
            "gtid_strict_mode is OFF on the source: if the source logs sequence numbers out of order within a \
             domain, the task continues by position and cannot follow a failover"
                .to_owned(),
        );
    }

    let mode = identity.variable(ITEM);
    let message = format!("enable-gtid is set, but gtid_mode of the source is {mode}");
    items.fail(ITEM, &Failure::new(Code::CheckGtidMode, message));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// None of the test servers supports `binlog_storage_engine`.
    #[test]
    fn a_binlog_without_positions_is_rejected() {
        for (storage_engine, states) in [("", vec!["success"; 3]), ("innodb", vec!["success", "failure"])] {
            let variables = [
                ("version", "12.3.1-MariaDB"),
                ("log_bin", "ON"),
                ("binlog_storage_engine", storage_engine),
                ("binlog_format", "ROW"),
                ("binlog_row_image", "FULL"),
            ];
            let identity = ServerInfo::from_variables(
                variables.map(|(name, value)| (name.to_owned(), value.to_owned())),
            );
            let mut items = CheckItems::default();
            check_binlog_settings(&identity, None, &mut items);
            let items = items.into_response().items;
            assert_eq!(items.iter().map(|i| i.state.as_str()).collect::<Vec<_>>(), states, "{items:?}");
        }
    }
}
