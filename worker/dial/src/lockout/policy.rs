//! Reads an account's lockout policy from what the account itself may query.

/// Needs no privilege. MySQL and TiDB print the policy, and all servers print the authentication plugin.
pub(crate) const SHOW_ACCOUNT: &str = "SHOW CREATE USER CURRENT_USER()";
/// MariaDB's limit for all accounts. Its highest value, which is the default, disables it.
pub(crate) const MAX_PASSWORD_ERRORS: &str = "max_password_errors";

/// The plugins for which the SQL driver needs the proxy of `sql.rs`, as [`SHOW_ACCOUNT`] prints them.
const PROXIED_PLUGINS: [&str; 3] = ["'sha256_password'", "ed25519", "parsec"];

/// What the gate must know about an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    /// The number of consecutive failed logins that locks the account, or 0 if none does.
    pub limit: u32,
    pub needs_proxy: bool,
}

impl Policy {
    /// Parses the result of [`SHOW_ACCOUNT`], and the value of [`MAX_PASSWORD_ERRORS`] if the server has that variable.
    pub(crate) fn parse(definition: &str, max_password_errors: Option<&str>) -> Self {
        let words: Vec<&str> = definition.split_whitespace().collect();
        let value_of = |clause: &str| words.windows(2).find(|pair| pair[0] == clause).map(|pair| pair[1]);

        let limit = if max_password_errors.is_some() {
            max_password_errors
        } else if value_of("PASSWORD_LOCK_TIME").is_some_and(|days| days != "0") {
            value_of("FAILED_LOGIN_ATTEMPTS")
        } else {
            // Without a lock time, the server does not count.
            None
        };
        let limit = limit.and_then(|text| text.parse().ok()).filter(|limit| *limit != u32::MAX).unwrap_or(0);

        let plugin = value_of("WITH").or(value_of("VIA")).unwrap_or_default();
        Self { limit, needs_proxy: limit > 0 && PROXIED_PLUGINS.contains(&plugin) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_policy_that_locks_has_a_limit() {
        let mysql = "CREATE USER `a`@`%` IDENTIFIED WITH 'caching_sha2_password' AS <secret> REQUIRE NONE";
        for (clauses, expected) in [
            ("", 0),
            ("FAILED_LOGIN_ATTEMPTS 5", 0),
            ("FAILED_LOGIN_ATTEMPTS 5 PASSWORD_LOCK_TIME 0", 0),
            ("FAILED_LOGIN_ATTEMPTS 5 PASSWORD_LOCK_TIME UNBOUNDED", 5),
        ] {
            assert_eq!(Policy::parse(&format!("{mysql} {clauses}"), None).limit, expected, "{clauses}");
        }

        let mariadb = "CREATE USER `a`@`%` IDENTIFIED VIA ed25519 USING 'key'";
        assert_eq!(Policy::parse(mariadb, Some("4294967295")), Policy { limit: 0, needs_proxy: false });
        assert_eq!(Policy::parse(mariadb, Some("4")), Policy { limit: 4, needs_proxy: true });
    }
}
