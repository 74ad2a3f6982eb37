//! TLS requirements, resource limits and password policies, as clauses of ALTER USER.
use std::collections::BTreeMap;

use dm_schema::quote_string;
use serde_json::Value;

use super::grant_row::GrantRow;

/// The name of the setting that holds the TLS requirements.
pub(super) const TLS: &str = "REQUIRE";

/// The column of `mysql.user` and the keywords of each resource limit.
const LIMITS: [(&str, &str); 5] = [
    ("max_questions", "WITH MAX_QUERIES_PER_HOUR"),
    ("max_updates", "WITH MAX_UPDATES_PER_HOUR"),
    ("max_connections", "WITH MAX_CONNECTIONS_PER_HOUR"),
    ("max_user_connections", "WITH MAX_USER_CONNECTIONS"),
    ("max_statement_time", "WITH MAX_STATEMENT_TIME"),
];

/// The value of each setting that the server supports, by the keywords that precede the value.
pub(super) type Settings = BTreeMap<&'static str, String>;

/// Returns whether a new account has this value.
pub(super) fn is_default(value: &str) -> bool {
    matches!(value, "NONE" | "DEFAULT" | "0" | "0.000000")
}

/// Reads the settings from a row of `mysql.user`, its `User_attributes`, and its document in `mysql.global_priv`.
pub(super) fn read_settings(row: &GrantRow, attributes: &Value, document: &Value) -> Settings {
    let mut settings = Settings::from([(TLS, tls_requirements(row, document))]);
    settings.extend(LIMITS.iter().filter_map(|(column, name)| Some((*name, row.get(column)?.to_owned()))));

    let lifetime = match row.text("password_lifetime").parse().ok().or(document["password_lifetime"].as_i64())
    {
        Some(0) => "NEVER".to_owned(),
        Some(days @ 1..) => format!("INTERVAL {days} DAY"),
        _ => "DEFAULT".to_owned(),
    };
    settings.insert("PASSWORD EXPIRE", lifetime);

    for (column, name, unit) in [
        ("password_reuse_history", "PASSWORD HISTORY", ""),
        ("password_reuse_time", "PASSWORD REUSE INTERVAL", " DAY"),
        ("password_require_current", "PASSWORD REQUIRE CURRENT", ""),
    ] {
        let value = match row.get(column) {
            None => continue,
            Some("") => "DEFAULT".to_owned(),
            Some("Y") => String::new(),
            Some("N") => "OPTIONAL".to_owned(),
            Some(number) => format!("{number}{unit}"),
        };
        settings.insert(name, value);
    }

    if row.get("user_attributes").is_some() {
        let number = |key: &str| match attributes["Password_locking"][key].as_i64().unwrap_or(0) {
            ..0 => "UNBOUNDED".to_owned(),
            number => number.to_string(),
        };
        settings.insert("FAILED_LOGIN_ATTEMPTS", number("failed_login_attempts"));
        settings.insert("PASSWORD_LOCK_TIME", number("password_lock_time_days"));
    }
    settings
}

/// Returns the text that follows REQUIRE. TiDB stores the requirements only in the document.
fn tls_requirements(row: &GrantRow, document: &Value) -> String {
    match (row.text("ssl_type"), document["ssl_type"].as_i64()) {
        ("ANY", _) | (_, Some(1)) => "SSL".to_owned(),
        ("X509", _) | (_, Some(2)) => "X509".to_owned(),
        ("SPECIFIED", _) | (_, Some(3)) => {
            let mut parts = Vec::new();
            for (keyword, key) in
                [("CIPHER", "ssl_cipher"), ("ISSUER", "x509_issuer"), ("SUBJECT", "x509_subject")]
            {
                let value = document[key].as_str().unwrap_or(row.text(key));
                if !value.is_empty() {
                    parts.push(format!("{keyword} {}", quote_string(value)));
                }
            }
            if parts.is_empty() { "X509".to_owned() } else { parts.join(" AND ") }
        }
        _ => "NONE".to_owned(),
    }
}
