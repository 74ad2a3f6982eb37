//! Parses MySQL's connection URLs. No error quotes a part of the URL, because in a malformed URL any part may belong to
//! the password.

use dm_proto::config::{Secret, did_you_mean};
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;

const DEFAULT_PORT: u16 = 3306;
const MAX_NAME_CHARS: usize = 64;
/// The options that a URL or an option file can set, besides the account.
pub const TLS_OPTIONS: [&str; 4] = ["ssl-mode", "ssl-ca", "ssl-cert", "ssl-key"];
const ENCODING_HINT: &str = "write `/`, `?`, `%` and `@` in a password or a name as %2F, %3F, %25 and %40";

/// The decoded parts of a URL.
#[derive(Debug, PartialEq, Eq)]
pub struct ServerUrl {
    pub user: Option<String>,
    pub password: Option<Secret>,
    /// An IPv6 address has no brackets.
    pub host: String,
    pub port: u16,
    pub databases: Vec<String>,
    pub options: BTreeMap<String, String>,
    /// The URL as it was written, but without the password.
    pub without_password: String,
}

impl ServerUrl {
    /// Parses `text`. An error is the reason why the URL is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_known = |scheme: &str| ["mysql", "mariadb"].contains(&scheme.to_ascii_lowercase().as_str());
        let (scheme, rest) = (text.trim().split_once("://"))
            .filter(|(scheme, _)| is_known(scheme))
            .ok_or("it does not start with mysql://")?;
        let (account, location) = rest.rsplit_once('@').unwrap_or(("", rest));
        // A guess at which `@` ends the account could send the password to the wrong host.
        if account.contains(['/', '?']) {
            return Err(format!("its host is ambiguous; {ENCODING_HINT}"));
        }
        let (user, password) = account.split_once(':').map_or((account, None), |(u, p)| (u, Some(p)));
        let (path, query) = location.split_once('?').unwrap_or((location, ""));
        let (address, databases) = path.split_once('/').unwrap_or((path, ""));
        let (host, port) = parse_address(address)?;
        Ok(Self {
            user: Some(decode(user)?).filter(|user| !user.is_empty()),
            password: password.map(decode).transpose()?.map(Secret::new),
            host,
            port,
            databases: parse_databases(databases.trim_end_matches('/'))?,
            options: parse_options(query)?,
            without_password: format!("{scheme}://{user}@{location}"),
        })
    }
}

fn parse_address(address: &str) -> Result<(String, u16), String> {
    let (host, port) = match address.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((ip, port)) => {
            (ip.parse::<Ipv6Addr>().map_err(|_| "its IPv6 address is invalid")?.to_string(), port)
        }
        None if address.matches(':').count() > 1 => {
            return Err("an IPv6 address needs brackets, as in [::1]".into());
        }
        None => {
            let (host, port) = address.split_at(address.find(':').unwrap_or(address.len()));
            if host.is_empty() || !host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)) {
                return Err("it needs one host name or IP address; sockets are not supported".into());
            }
            (host.to_ascii_lowercase(), port)
        }
    };
    if port.is_empty() {
        return Ok((host, DEFAULT_PORT));
    }
    let port = port.strip_prefix(':').and_then(|port| port.parse().ok()).filter(|port| *port > 0);
    Ok((host, port.ok_or("its port is not a number from 1 to 65535")?))
}

fn parse_databases(list: &str) -> Result<Vec<String>, String> {
    let mut names = Vec::new();
    for name in list.split_terminator(',').map(|name| decode(name.trim())) {
        let name = name?;
        if !(1..=MAX_NAME_CHARS).contains(&name.chars().count()) {
            return Err(format!("a database name must have 1 to {MAX_NAME_CHARS} characters"));
        }
        if names.contains(&name) {
            return Err("it names a database twice".into());
        }
        names.push(name);
    }
    Ok(names)
}

fn parse_options(query: &str) -> Result<BTreeMap<String, String>, String> {
    let mut options = BTreeMap::new();
    for option in query.split('&').filter(|option| !option.is_empty()) {
        let (key, value) = option.split_once('=').unwrap_or((option, ""));
        let key = key.to_ascii_lowercase().replace('_', "-");
        if !TLS_OPTIONS.contains(&key.as_str()) {
            let suggestion = did_you_mean(&key, TLS_OPTIONS);
            return Err(format!("it has an option other than {}{suggestion}", TLS_OPTIONS.join(", ")));
        }
        // MySQL Shell accepts a path in parentheses instead of percent-encoding.
        let literal = value.strip_prefix('(').and_then(|value| value.strip_suffix(')'));
        let value = literal.map_or_else(|| decode(value), |path| Ok(path.to_owned()))?;
        if value.is_empty() || options.insert(key.clone(), value).is_some() {
            return Err(format!("`{key}` needs exactly one value"));
        }
    }
    Ok(options)
}

fn decode(text: &str) -> Result<String, String> {
    let is_escape = |rest: &str| rest.get(..2).is_some_and(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit()));
    let decoded = percent_decode_str(text).decode_utf8().ok();
    let valid = decoded.filter(|decoded| !decoded.contains('\0') && text.split('%').skip(1).all(is_escape));
    valid.map(Into::into).ok_or_else(|| format!("its percent-encoding is invalid; {ENCODING_HINT}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_decoded() {
        let text = "MySQL://dm%40eu:p@s:s#%2F+@[0::1]:3307/a%2Cb,%E5%BA%97/?SSL_MODE=required&ssl-ca=(/c%a)";
        let url = ServerUrl::parse(text).unwrap();
        assert_eq!((url.user.as_deref(), url.host.as_str(), url.port), (Some("dm@eu"), "::1", 3307));
        assert_eq!(url.password, Some(Secret::new("p@s:s#/+")));
        assert_eq!(url.databases, ["a,b", "店"]);
        assert_eq!(Vec::from_iter(url.options.values()), ["/c%a", "required"]);
        assert_eq!(ServerUrl::parse(&url.without_password).unwrap(), ServerUrl { password: None, ..url });
    }

    #[test]
    fn an_empty_password_differs_from_none() {
        let url = ServerUrl::parse("mysql://db").unwrap();
        assert_eq!((url.user, url.password, url.port, url.databases.len()), (None, None, 3306, 0));
        assert_eq!(ServerUrl::parse("mysql://u:@db").unwrap().password, Some(Secret::default()));
    }

    #[test]
    fn errors_name_the_cause_and_quote_nothing() {
        for (text, cause) in [
            ("u:hunter@h", "mysql://"),
            ("mysql://u:1/hunter@h", "%2F"),
            ("mysql://u:p@h/d?ssl-ca=a@hunter", "%40"),
            ("mysql://u:100%hunter@h", "%25"),
            ("mysql://u:hunter", "port"),
            ("mysql://u:hunter@::1", "brackets"),
            ("mysql://u:hunter@/d", "host"),
            ("mysql://h/hunter,hunter", "twice"),
            ("mysql://h?sslmode=hunter", "did you mean `ssl-mode`"),
            ("mysql://h?ssl-mode=", "one value"),
        ] {
            let reason = ServerUrl::parse(text).unwrap_err();
            assert!(reason.contains(cause) && !reason.contains("hunter"), "{text}: {reason}");
        }
    }
}
