//! Validates the session variables in `target-database`.

use std::collections::BTreeMap;

use crate::error::{Code, Error};

/// Variables that would break the target protocol. They change what COMMIT does, which rows queries return,
/// or which IDs transactions and rows get.
const REJECTED_VARIABLES: [&str; 9] = [
    "completion_type",
    "gtid_next",
    "gtid_domain_id",
    "gtid_seq_no",
    "insert_id",
    "last_insert_id",
    "pseudo_thread_id",
    "sql_auto_is_null",
    "sql_select_limit",
];
/// Variables that the worker overrides in every session.
const OVERRIDDEN_VARIABLES: [&str; 16] = [
    "autocommit",
    "character_set_client",
    "character_set_connection",
    "character_set_results",
    "collation_connection",
    "innodb_lock_wait_timeout",
    "lock_wait_timeout",
    "net_write_timeout",
    "time_zone",
    "timestamp",
    "transaction_isolation",
    "transaction_read_only",
    "tx_isolation",
    "tx_read_only",
    "unique_checks",
    "wait_timeout",
];
/// SQL modes, including combination modes, that would change the meaning of the generated SQL. They are
/// removed from the configured `sql_mode`.
pub const EXCLUDED_SQL_MODES: [&str; 10] = [
    "NO_UNSIGNED_SUBTRACTION",
    "NO_BACKSLASH_ESCAPES",
    "PAD_CHAR_TO_FULL_LENGTH",
    "EMPTY_STRING_IS_NULL",
    "ANSI",
    "ORACLE",
    "MSSQL",
    "DB2",
    "MAXDB",
    "POSTGRESQL",
];

/// Returns whether `session` enables `foreign_key_checks`. Variable names must be in lower case.
pub fn foreign_key_checks(session: &BTreeMap<String, String>) -> bool {
    let value = session.get("foreign_key_checks");
    value.is_some_and(|v| ["1", "on", "true"].contains(&v.to_ascii_lowercase().as_str()))
}

/// Rejects variables that would break replication, and warns about those that have no effect. The target
/// validates the others during the pre-check. Variable names must be in lower case.
pub(super) fn validate_session(
    session: &BTreeMap<String, String>,
    warnings: &mut Vec<String>,
) -> Result<(), Error> {
    for (name, value) in session {
        let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !plain || name.is_empty() {
            let message = format!("target-database: `{name}` in `session` is not a valid variable name");
            return Err(Code::SessionVariable
                .error(message)
                .with_workaround("Correct the name, or remove the variable from `session`."));
        }
        if REJECTED_VARIABLES.contains(&name.as_str()) {
            let message = format!(
                "target-database: `session` must not set `{name}`, because changing it would break \
                 replication"
            );
            return Err(Code::SessionVariable
                .error(message)
                .with_workaround("Remove the variable from `session`."));
        }

        if OVERRIDDEN_VARIABLES.contains(&name.as_str()) {
            warnings.push(format!("`{name}` in the target's `session` has no effect"));
        }
        if name == "sql_mode" {
            let modes = value.trim_matches(['\'', '"']).split(',').map(|m| m.trim().to_ascii_uppercase());
            for mode in modes.filter(|m| EXCLUDED_SQL_MODES.contains(&m.as_str())) {
                warnings.push(format!("sql_mode `{mode}` in the target's `session` has no effect"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session_warnings(pairs: &[(&str, &str)]) -> Result<Vec<String>, Error> {
        let session = pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        let mut warnings = Vec::new();
        validate_session(&session, &mut warnings).map(|()| warnings)
    }

    #[test]
    fn unsafe_variables_are_rejected_and_ignored_ones_cause_warnings() {
        for name in ["completion_type", "sql_select_limit", "gtid_next", "a b", "x; drop", ""] {
            assert_eq!(session_warnings(&[(name, "1")]).unwrap_err().code, 20071, "{name}");
        }
        let warnings = session_warnings(&[
            ("sql_mode", "ANSI_QUOTES,no_backslash_escapes"),
            ("time_zone", "+01:00"),
            ("x", "1"),
        ]);
        assert_eq!(
            warnings.unwrap(),
            [
                "sql_mode `NO_BACKSLASH_ESCAPES` in the target's `session` has no effect",
                "`time_zone` in the target's `session` has no effect"
            ]
        );
    }
}
