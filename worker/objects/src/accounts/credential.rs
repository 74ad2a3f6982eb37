//! Authentication plugins and password hashes. The types do not implement `Debug`, so they cannot be logged.
use std::collections::BTreeSet;

use dm_schema::quote_string;
use serde_json::Value;

use super::grant_row::GrantRow;

pub(super) const NATIVE: &str = "mysql_native_password";
pub(super) const CACHING_SHA2: &str = "caching_sha2_password";

/// Well-formed hashes that were not computed from a password, so nobody knows a password for them. They also mark
/// an account whose password has not been set, and must therefore never change.
const NATIVE_PLACEHOLDER: &str = "*726166742D646D3A206E6F2070617373776F7264";
const SHA2_PLACEHOLDER: &str = "$A$005$RAFTDMHASNOTSETTHEPASSWORDOFTHISACCOUNT000000000000000000000000";

#[derive(Clone, PartialEq, Eq)]
struct Method {
    plugin: String,
    hash: String,
}

/// How a user authenticates.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Credential {
    /// Only MariaDB has more than one method. Any of them is sufficient.
    methods: Vec<Method>,
    pub expired: bool,
    multi_factor: bool,
}

impl Credential {
    /// Reads a row of `mysql.user`, its `User_attributes`, and its document in `mysql.global_priv`.
    pub(super) fn read(row: &GrantRow, attributes: &Value, document: &Value) -> Self {
        let method = |plugin: &str, hash: &str| Method {
            plugin: if plugin.is_empty() { NATIVE } else { plugin }.to_owned(),
            hash: hash.to_owned(),
        };

        // Grant tables that were not upgraded have the hash in the column `Password`.
        let hash = row.get("authentication_string").filter(|hash| !hash.is_empty());
        let main = method(row.text("plugin"), hash.unwrap_or(row.text("password")));
        let alternative = |entry: &Value| match entry["plugin"].as_str() {
            Some(plugin) => method(plugin, entry["authentication_string"].as_str().unwrap_or_default()),
            None => main.clone(),
        };

        Self {
            methods: match document["auth_or"].as_array() {
                Some(entries) if !entries.is_empty() => entries.iter().map(alternative).collect(),
                _ => vec![main],
            },
            expired: row.flag("password_expired") || document["password_last_changed"] == 0,
            multi_factor: !attributes["multi_factor_authentication"].is_null(),
        }
    }

    /// Returns a credential with which nobody can log in. `IDENTIFIED BY` later keeps its plugin.
    pub(super) fn placeholder(caching_sha2: bool) -> Self {
        let (plugin, hash) =
            if caching_sha2 { (CACHING_SHA2, SHA2_PLACEHOLDER) } else { (NATIVE, NATIVE_PLACEHOLDER) };
        let methods = vec![Method { plugin: plugin.to_owned(), hash: hash.to_owned() }];
        Self { methods, expired: false, multi_factor: false }
    }

    pub(super) fn is_placeholder(&self) -> bool {
        self.methods.iter().all(|method| matches!(&*method.hash, NATIVE_PLACEHOLDER | SHA2_PLACEHOLDER))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.methods.iter().all(|method| method.hash.is_empty())
    }

    /// Names the plugins, for messages.
    pub(super) fn plugins(&self) -> String {
        let plugins: Vec<&str> = self.methods.iter().map(|method| method.plugin.as_str()).collect();
        plugins.join(" or ") + if self.multi_factor { " with a second factor" } else { "" }
    }

    /// Returns the methods that a server with these active plugins can use, or `None` if there are none.
    pub(super) fn supported_by(&self, plugins: &BTreeSet<String>, is_mariadb: bool) -> Option<Self> {
        let usable = self.methods.iter().filter(|method| plugins.contains(&method.plugin.to_lowercase()));
        let methods: Vec<Method> = usable.take(if is_mariadb { usize::MAX } else { 1 }).cloned().collect();
        if methods.is_empty() || self.multi_factor {
            return None;
        }
        Some(Self { methods, ..*self })
    }

    /// Returns whether both have the same password, or `None` if different plugins or salts hide that.
    pub(super) fn has_same_password(&self, other: &Self) -> Option<bool> {
        let is_unsalted = self.methods.iter().all(|method| matches!(&*method.plugin, NATIVE | "ed25519"));
        let is_equal = self.methods == other.methods;
        let is_comparable =
            self.plugins() == other.plugins() && (is_unsalted || self.is_empty() || other.is_empty());
        if is_equal || is_comparable { Some(is_equal) } else { None }
    }

    /// Returns the IDENTIFIED clause. Salts consist of 7-bit characters, so a string literal can hold every hash.
    pub(super) fn secret_clause(&self) -> String {
        let clause =
            |method: &Method| format!("{} AS {}", quote_string(&method.plugin), quote_string(&method.hash));
        let methods: Vec<String> = self.methods.iter().map(clause).collect();
        format!(
            "IDENTIFIED WITH {}{}",
            methods.join(" OR "),
            if self.expired { " PASSWORD EXPIRE" } else { "" }
        )
    }
}
