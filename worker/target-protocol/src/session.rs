//! Session settings of every target connection.

use dm_proto::config::EXCLUDED_SQL_MODES;

use crate::spec::{TargetAddress, TargetSpec};

/// The SQL modes of every session, regardless of the user's `session` settings.
const REQUIRED_SQL_MODES: [&str; 4] =
    ["STRICT_ALL_TABLES", "ALLOW_INVALID_DATES", "NO_AUTO_VALUE_ON_ZERO", "NO_ENGINE_SUBSTITUTION"];

/// A MariaDB source can log rows that violate a CHECK (`check_constraint_checks=0`), and a MariaDB target
/// accepts them like a replica. Other servers ignore the comment. The user's variables are set later and
/// override this one.
const DISABLE_CHECK_CONSTRAINTS: &str =
    "SET SESSION autocommit = 1 /*M!100201 , SESSION check_constraint_checks = 0 */";

pub(crate) const PROBE_SETTINGS: &str = "SET NAMES utf8mb4, sql_mode = '', autocommit = 1, innodb_lock_wait_timeout = 2, \
     lock_wait_timeout = 5, wait_timeout = 10";

/// Returns the statements that set up a session. The user's variables come first, so that the required
/// settings override them.
pub fn session_statements(address: &TargetAddress, foreign_key_checks: bool) -> Vec<String> {
    let others = address.session.iter().filter(|(name, _)| !name.eq_ignore_ascii_case("sql_mode"));
    let mut out = vec![DISABLE_CHECK_CONSTRAINTS.to_owned()];
    out.extend(others.map(|(name, value)| {
        format!("SET SESSION {} = {}", sanitise_variable_name(name), value_text(value))
    }));
    out.extend(required_settings(&sql_modes(address).join(","), foreign_key_checks));
    out
}

/// The user variable by which a cutover's write barrier recognises the sessions of a task.
pub const WRITER_VARIABLE: &str = "@raft_dm_task";

/// Returns the value of [`WRITER_VARIABLE`] for a task. Triggers on users' servers contain it, so it must not change.
pub fn writer_mark(task: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(task.as_bytes()) >> 32
}

/// Returns [`session_statements`] plus the settings that the target's profile requires.
pub(crate) fn writer_settings(spec: &TargetSpec) -> Vec<String> {
    // These settings only save time, so the user's variables override them.
    let mut settings = spec.profile.tuning_settings.clone();
    settings.extend(session_statements(&spec.address, spec.foreign_key_checks));
    settings.push(format!("SET {WRITER_VARIABLE} = {}", writer_mark(&spec.task)));
    settings.extend_from_slice(&spec.profile.settings);
    settings
}

/// Variables that a DDL statement can set to the values of its session on the source.
const SET_BY_DDL: [&str; 10] = [
    "auto_increment_increment",
    "auto_increment_offset",
    "collation_server",
    "default_collation_for_utf8mb4",
    "default_week_format",
    "div_precision_increment",
    "explicit_defaults_for_timestamp",
    "lc_time_names",
    "old_alter_table",
    "old_mode",
];

/// Returns the statements that restore the usual session variables after `settings`, the `SET` statements
/// that preceded a DDL statement.
pub(crate) fn after_ddl(spec: &TargetSpec, settings: &[String]) -> Vec<String> {
    let mut statements = Vec::new();
    for name in SET_BY_DDL {
        // Only variables that `settings` changed are reset: the others can be missing on this server, or need a
        // privilege.
        let was_set = settings.iter().any(|setting| !setting.contains("/*") && setting.contains(name));
        if was_set {
            let value = dm_dial::pinned_value(name).unwrap_or_else(|| "DEFAULT".to_owned());
            statements.push(format!("SET SESSION {name} = {value}"));
        }
    }

    statements.extend(writer_settings(spec));
    statements
}

/// Returns the required SQL modes plus the permitted ones from the user's `session`.
fn sql_modes(address: &TargetAddress) -> Vec<String> {
    let mut modes: Vec<String> = REQUIRED_SQL_MODES.iter().map(|m| (*m).to_owned()).collect();
    for (_, value) in address.session.iter().filter(|(name, _)| name.eq_ignore_ascii_case("sql_mode")) {
        for mode in value.trim_matches(['\'', '"']).split(',').map(|m| m.trim().to_ascii_uppercase()) {
            if !mode.is_empty() && !EXCLUDED_SQL_MODES.contains(&mode.as_str()) && !modes.contains(&mode) {
                modes.push(mode);
            }
        }
    }
    modes
}

/// Returns the statement that sets the usual `sql_mode`, without the strict modes if `non_strict` is set.
pub(crate) fn set_mode(address: &TargetAddress, non_strict: bool) -> String {
    let mut modes = sql_modes(address);
    if non_strict {
        // TRADITIONAL implies strict mode.
        modes.retain(|mode| !mode.starts_with("STRICT_") && mode != "TRADITIONAL");
    }
    format!("SET SESSION sql_mode = '{}'", modes.join(","))
}

/// Returns the settings that every session needs. They are restored after a DDL statement with its own
/// settings.
fn required_settings(sql_mode: &str, foreign_key_checks: bool) -> [String; 3] {
    [
        "SET NAMES binary".to_owned(),
        "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED".to_owned(),
        format!(
            "SET SESSION sql_mode = '{sql_mode}', time_zone = '+00:00', autocommit = 1, \
             innodb_lock_wait_timeout = 2, lock_wait_timeout = 5, wait_timeout = 10, net_write_timeout = 60, \
             unique_checks = 1, foreign_key_checks = {}",
            u8::from(foreign_key_checks)
        ),
    ]
}

/// Removes the characters that cannot occur in a variable name.
fn sanitise_variable_name(name: &str) -> String {
    name.chars().filter(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.')).collect()
}

/// Formats a value for SET, quoting it unless it is a plain word or number.
fn value_text(value: &str) -> String {
    let bare =
        !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.'));
    if bare { value.to_owned() } else { format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'")) }
}
