//! Pre-checks of the target.
use dm_dial::Query as _;
use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use mysql_async::Conn;

use super::{CheckItems, items::TARGET_CONNECTION};
use crate::{
    failure::{Failure, from_mysql},
    privileges::Grants,
    target,
};

/// Checks the settings and the privileges on the target. Returns the connection for further checks, or `None`
/// if the target is unreachable.
pub async fn check_target(subtask: &SubtaskConfig, items: &mut CheckItems) -> Option<Conn> {
    let mut conn = match target::connect(subtask).await {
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

/// No write is possible without these privileges, because each write also updates the meta tables.
const REQUIRED_PRIVILEGES: [&str; 5] = ["CREATE", "SELECT", "INSERT", "UPDATE", "DELETE"];
/// These privileges are needed only to replicate DDL.
const DDL_PRIVILEGES: [&str; 3] = ["ALTER", "DROP", "INDEX"];
/// MySQL and TiDB require this privilege on the parent table of a foreign key. MariaDB never checks it.
const FOREIGN_KEY_PRIVILEGES: [&str; 1] = ["REFERENCES"];

/// Reports a failure if the target account lacks any of [`REQUIRED_PRIVILEGES`]. Only warns if it lacks just
/// privileges for DDL, or has roles that may grant the missing ones.
fn check_target_privileges(grants: &Grants, user: &str, is_mariadb: bool, items: &mut CheckItems) {
    let lacks = |names: &[&'static str]| {
        names.iter().copied().filter(|p| !grants.has_anywhere(&[*p])).collect::<Vec<_>>()
    };
    let (required, for_ddl) = (lacks(&REQUIRED_PRIVILEGES), lacks(&DDL_PRIVILEGES));
    let for_foreign_keys = if is_mariadb { Vec::new() } else { lacks(&FOREIGN_KEY_PRIVILEGES) };
    let missing = [required.clone(), for_ddl, for_foreign_keys].concat().join(", ");
    if missing.is_empty() {
        items.pass("target_privilege");
        return;
    }
    let message = format!("account {user} lacks {missing} on the target");
    let remedy = format!("Run 'GRANT {missing} ON *.* TO {user};' on the target.");
    // A role may grant privileges that are not visible here.
    if required.is_empty() || grants.has_roles() {
        items.warn("target_privilege", message, remedy);
    } else {
        let failure = Failure::new(Code::CheckFailed, message).scope(Scope::Downstream).workaround(remedy);
        items.fail("target_privilege", &failure);
    }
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
    check_target_privileges(&grants, &subtask.target.user, value("version").contains("MariaDB"), items);
    Ok(())
}
