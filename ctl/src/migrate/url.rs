//! Parses MySQL's connection URLs. No error quotes a part of the URL, because in a malformed URL any part may belong to
//! the password.

use super::tls_options::CLEARTEXT_OPTION;
use super::url_options::{REQUIRE_OPTION, canonical_name};
use dm_proto::config::Secret;
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;

const MAX_NAME_CHARS: usize = 64;
/// The schemes of drivers, without a prefix such as `jdbc:` and a suffix such as `+pymysql`.
const SCHEMES: [&str; 8] =
    ["mysql", "mariadb", "mysql2", "mysqli", "mysqlgis", "mysql-connector", "pdo-mysql", "trilogy"];
const ENCODING_HINT: &str = "write `/`, `?`, `%` and `@` in a password or a name as %2F, %3F, %25 and %40";

/// The decoded parts of a URL.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ServerUrl {
    pub user: Option<String>,
    pub password: Option<Secret>,
    /// A name, an IP address without brackets, or the path of a socket. It is empty if the URL has none.
    pub host: String,
    pub port: Option<u16>,
    pub databases: Vec<String>,
    /// The path is `/*`, and `databases` is empty. A database with the name `*` is written as `%2A`.
    pub has_all_databases: bool,
    pub options: BTreeMap<&'static str, String>,
    /// The URL as it was written, but without the password.
    pub without_password: String,
}

impl ServerUrl {
    /// Parses `text`. An error is the reason why the URL is invalid.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let is_known =
            |scheme: &str| scheme.to_ascii_lowercase().split([':', '+']).any(|part| SCHEMES.contains(&part));
        let (scheme, rest) = match text.trim().split_once("://") {
            Some((scheme, rest)) if is_known(scheme) => (scheme, rest),
            _ => return Err("it does not start with mysql://".into()),
        };

        let (account, location) = rest.rsplit_once('@').unwrap_or(("", rest));
        // Reject an ambiguous URL, because a guess at which `@` ends the account could send the password to the wrong
        // host.
        if account.contains(['/', '?']) {
            return Err(format!("its host is ambiguous; {ENCODING_HINT}"));
        }
        let (user, password) = match account.split_once(':') {
            Some((user, password)) => (user, Some(password)),
            None => (account, None),
        };

        let (path, query) = location.split_once('?').unwrap_or((location, ""));
        let (address, databases) = split_path(path);
        let (host, port) = parse_address(address)?;
        let databases = databases.trim_matches('/');
        let has_all_databases = databases == "*";

        let mut options = parse_options(query)?;
        let is_password = |option: &str| {
            option.split('=').next().is_some_and(|key| canonical_name(key) == Ok(Some("password")))
        };
        let query = Vec::from_iter(split_options(query).filter(|option| !is_password(option))).join("&");
        Ok(Self {
            user: Some(decode(user)?).filter(|user| !user.is_empty()).or(options.remove("user")),
            password: password.map(decode).transpose()?.or(options.remove("password")).map(Secret::new),
            host,
            port,
            databases: if has_all_databases { Vec::new() } else { parse_databases(databases)? },
            has_all_databases,
            options,
            without_password: format!("{scheme}://{user}@{path}?{query}").trim_end_matches('?').to_owned(),
        })
    }
}

/// Splits at the slash that precedes the databases. Parentheses can enclose the path of a socket with its slashes.
fn split_path(path: &str) -> (&str, &str) {
    let is_enclosed = path.starts_with('(') || path.starts_with("unix(");
    let start = if is_enclosed { path.find(')').unwrap_or(0) } else { 0 };
    let slash = path[start..].find('/').map_or(path.len(), |at| start + at);
    path.split_at(slash)
}

fn parse_address(address: &str) -> Result<(String, Option<u16>), String> {
    let enclosed =
        ["(", "tcp(", "unix("].iter().find_map(|start| address.strip_prefix(start)?.strip_suffix(')'));
    let address = enclosed.unwrap_or(address);
    if let Some(socket) = decode(address).ok().filter(|path| path.starts_with('/')) {
        return Ok((socket, None));
    }

    let (host, port) = match address.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((ip, port)) => {
            (ip.parse::<Ipv6Addr>().map_err(|_| "its IPv6 address is invalid")?.to_string(), port)
        }
        None if address.matches(':').count() > 1 => {
            return Err("an IPv6 address needs brackets, as in [::1]".into());
        }
        None => {
            let (host, port) = address.split_at(address.find(':').unwrap_or(address.len()));
            if !host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)) {
                return Err("it needs one host name, IP address or socket".into());
            }
            (host.to_ascii_lowercase(), port)
        }
    };

    if port.is_empty() {
        return Ok((host, None));
    }
    let port = port.strip_prefix(':').and_then(|port| port.parse().ok()).filter(|port| *port > 0);
    Ok((host, Some(port.ok_or("its port is not a number from 1 to 65535")?)))
}

fn parse_databases(list: &str) -> Result<Vec<String>, String> {
    if list.split(',').any(|name| name.trim() == "*") {
        return Err("`*` means all databases, so it must be the only name".into());
    }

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

/// Splits the query of a URL, which may have been copied from an XML file.
fn split_options(query: &str) -> impl Iterator<Item = &str> {
    query.split('&').map(|option| option.trim_start_matches("amp;")).filter(|option| !option.is_empty())
}

fn parse_options(query: &str) -> Result<BTreeMap<&'static str, String>, String> {
    let mut options = BTreeMap::new();
    for (option, number) in split_options(query).zip(1..) {
        let (key, value) = option.split_once('=').unwrap_or((option, ""));
        let unknown = |suggestion| {
            format!("its option number {number} is unknown, and may concern security{suggestion}")
        };
        let Some(key) = canonical_name(key).map_err(unknown)? else { continue };
        // As on the command line of the mysql client, this switch needs no value.
        let value = if key == CLEARTEXT_OPTION && !option.contains('=') { "true" } else { value };
        // MySQL Shell accepts a path in parentheses instead of percent-encoding.
        let literal = value.strip_prefix('(').and_then(|value| value.strip_suffix(')'));
        let value = literal.map_or_else(|| decode(value), |path| Ok(path.to_owned()))?;

        let is_missing = value.is_empty() && key != "password";
        let is_contradicted = options.get(key).is_some_and(|previous| *previous != value);
        if is_missing || is_contradicted {
            return Err(format!("`{key}` needs exactly one value"));
        }
        options.insert(key, value);
    }

    if options.remove(REQUIRE_OPTION).is_some_and(|value| !value.eq_ignore_ascii_case("false")) {
        options.insert("ssl", "true".to_owned());
    }
    Ok(options)
}

fn decode(text: &str) -> Result<String, String> {
    let is_escape = |rest: &str| rest.get(..2).is_some_and(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit()));
    let has_valid_escapes = text.split('%').skip(1).all(is_escape);
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) if has_valid_escapes && !decoded.contains('\0') => Ok(decoded.into()),
        _ => Err(format!("its percent-encoding is invalid; {ENCODING_HINT}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_decoded() {
        let text = "MySQL://dm%40eu:p@s:s#%2F+@[0::1]:3307/a%2Cb,%E5%BA%97/?SSL_MODE=required&ssl-ca=(/c%a)";
        let url = ServerUrl::parse(text).unwrap();
        assert_eq!((url.user.as_deref(), url.host.as_str(), url.port), (Some("dm@eu"), "::1", Some(3307)));
        assert_eq!(url.password, Some(Secret::new("p@s:s#/+")));
        assert_eq!(url.databases, ["a,b", "店"]);
        assert_eq!(Vec::from_iter(url.options.values()), ["/c%a", "required"]);
        assert_eq!(ServerUrl::parse(&url.without_password).unwrap(), ServerUrl { password: None, ..url });
    }

    #[test]
    fn the_urls_of_drivers_are_accepted() {
        for (text, host, options) in [
            (
                "jdbc:mysql://h/d?user=u&amp;password=hunter&useSSL=false&serverTimezone=Europe/Paris",
                "h",
                "ssl",
            ),
            ("mysql2://u:hunter@h/d?charset=utf8mb4&pool=5", "h", ""),
            ("mysql+pymysql://u:hunter@/d?unix_socket=/run/s", "", "socket"),
            ("mysql://u:hunter@tcp(h:1)/d?tls=true", "h", "ssl-mode"),
            ("mysql://u:hunter@(/run/S)/d", "/run/S", ""),
            ("mysql://u:hunter@%2Frun%2Fs/d", "/run/s", ""),
        ] {
            let url = ServerUrl::parse(text).unwrap();
            assert_eq!(
                (url.user.as_deref(), &url.password),
                (Some("u"), &Some(Secret::new("hunter"))),
                "{text}"
            );
            assert_eq!(
                [&url.host, &url.databases[0], &url.options.keys().copied().collect()],
                [host, "d", options]
            );
            assert_eq!(ServerUrl::parse(&url.without_password).unwrap(), ServerUrl { password: None, ..url });
        }
    }

    #[test]
    fn only_an_unencoded_star_means_all_databases() {
        let all = ServerUrl::parse("mysql://u:p@db/*?ssl-mode=required").unwrap();
        assert!(all.has_all_databases && all.databases.is_empty());
        assert!(ServerUrl::parse(&all.without_password).unwrap().has_all_databases);

        let named = ServerUrl::parse("mysql://db/%2A").unwrap();
        assert!(!named.has_all_databases && named.databases == ["*"]);
    }

    #[test]
    fn an_empty_password_differs_from_none() {
        let url = ServerUrl::parse("mysql://db").unwrap();
        assert_eq!((url.user, url.password, url.port, url.databases.len()), (None, None, None, 0));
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
            ("mysql://u:hunter@a,b/d", "host"),
            ("mysql://h/hunter,hunter", "twice"),
            ("mysql://h/hunter,*", "only name"),
            ("mysql://h?ssl-mod=hunter", "did you mean `ssl-mode`"),
            ("mysql://h?ssl-mode=", "one value"),
        ] {
            let reason = ServerUrl::parse(text).unwrap_err();
            assert!(reason.contains(cause) && !reason.contains("hunter"), "{text}: {reason}");
        }
    }
}
