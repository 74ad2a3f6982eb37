//! Pre-checks of the target.
use dm_dial::Query as _;
use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_worker_core::target_server;
use dm_worker_db::{
    failure::{Failure, from_mysql},
    privileges::Grants,
};
use mysql_async::Conn;

use super::{CheckItems, base_privileges::check_target_privileges, items::TARGET_CONNECTION};

/// Checks the settings and the privileges on the target. Returns the connection for further checks, or `None`
/// if the target is unreachable.
pub async fn check_target(subtask: &SubtaskConfig, items: &mut CheckItems) -> Option<Conn> {
    let mut conn = match target_server::connect(subtask).await {
        Ok(conn) => conn,
        Err(failure) => {
            items.fail(TARGET_CONNECTION, &failure);
            return None;
        }
    };
    items.pass(TARGET_CONNECTION);
    if let Err(error) = check_target_settings(&mut conn, subtask, items).await {
        items.fail(
            "target_server",
            &from_mysql(&error, Scope::Downstream, "cannot read the target's settings"),
        );
    }
    Some(conn)
}

/// Checks InnoDB support, `binlog_format`, `read_only` and the account's privileges on the target.
async fn check_target_settings(
    conn: &mut Conn,
    subtask: &SubtaskConfig,
    items: &mut CheckItems,
) -> Result<(), mysql_async::Error> {
    let failed = |message: String, remedy: &str| {
        Failure::new(Code::CheckFailed, message).scope(Scope::Downstream).workaround(remedy)
    };
    let innodb: Option<String> =
        conn.query_first("SELECT SUPPORT FROM information_schema.ENGINES WHERE ENGINE = 'InnoDB'").await?;
    items.require("target_engine", matches!(innodb.as_deref(), Some("YES" | "DEFAULT")), || {
        failed(
            "the InnoDB storage engine is not available on the target".to_owned(),
            "Enable InnoDB on the target.",
        )
    });
    let variables: Vec<(String, String)> = conn
        .query("SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_bin', 'binlog_format', 'read_only', 'version')")
        .await?;
    let value = |name: &str| {
        variables.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map_or("", |(_, v)| v.as_str())
    };
    let logs_statements = value("log_bin").eq_ignore_ascii_case("ON")
        && value("binlog_format").eq_ignore_ascii_case("STATEMENT");
    items.require("target_binlog_format", !logs_statements, || {
        failed(
            "binlog_format of the target is STATEMENT, so its replicas could diverge from it".to_owned(),
            "Run 'SET GLOBAL binlog_format=ROW;' on the target.",
        )
    });
    if matches!(value("read_only").to_ascii_uppercase().as_str(), "ON" | "1") {
        items.warn(
            "target_read_only",
            "the target has read_only enabled, so only a privileged account can write to it",
            "Check that this is the right server.",
        );
    }
    let grants = Grants::read(conn).await?;
    check_target_privileges(subtask, &grants, value("version").contains("MariaDB"), items);
    Ok(())
}
