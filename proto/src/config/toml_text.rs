//! Strict TOML decoding and value parsers for the configuration of dm-master and dm-worker.

use crate::error::{Code, Error};
use serde::de::DeserializeOwned;

/// Decodes TOML. An error has the given `code`, starts with `label` and names the line, but never quotes a
/// value.
pub fn decode<T: DeserializeOwned>(text: &str, label: &str, code: Code) -> Result<T, Error> {
    toml::from_str(text).map_err(|error| {
        let line = error.span().map(|span| 1 + text[..span.start.min(text.len())].matches('\n').count());
        let at = line.map_or(String::new(), |line| format!("line {line}: "));
        let message = error.message();
        // The library's message (`invalid type: string "x", expected u16`) quotes the value. Keep only the
        // expected type.
        let message = match (message.strip_prefix("invalid "), message.rsplit_once(", expected ")) {
            (Some(_), Some((_, expected))) => format!("the value should be {expected}"),
            _ => with_suggestion(message.lines().next().unwrap_or_default()),
        };
        code.error(format!("{label}: {at}{message}"))
    })
}

/// Replaces the list of all keys in the message about an unknown key with the most similar key, if there is one. The
/// library provides these names only as text.
fn with_suggestion(message: &str) -> String {
    let suggested = message.strip_prefix("unknown field ").and_then(|rest| {
        let mut names = rest.split('`').skip(1).step_by(2);
        let unknown = names.next()?;
        let suggestion = super::did_you_mean(unknown, names);
        (!suggestion.is_empty()).then(|| format!("unknown field `{unknown}`{suggestion}"))
    });
    suggested.unwrap_or_else(|| message.to_owned())
}

/// Parses the setting `key` as `host:port`. The host may be empty. As in DM, an `http://` or `https://`
/// prefix is ignored: only the TLS settings determine whether a connection is encrypted.
pub(crate) fn parse_address(text: &str, code: Code, key: &str) -> Result<String, Error> {
    let plain = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://")).unwrap_or(text);
    let plain = plain.trim_end_matches('/');
    match plain.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_ok() && !plain.contains("://") => Ok(plain.to_owned()),
        _ => Err(code.error(format!("{key} `{text}` is not `host:port`"))),
    }
}

/// Parses the setting `key` as `host:port`, and rejects an empty or wildcard host, which other machines
/// cannot connect to.
pub(crate) fn parse_reachable_address(text: &str, code: Code, key: &str) -> Result<String, Error> {
    let address = parse_address(text, code, key)?;
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    if ["", "0.0.0.0", "[::]"].contains(&host) {
        return Err(code.error(format!("{key} `{text}` has no host that other machines can connect to")));
    }
    Ok(address)
}

/// Splits a comma-separated list into trimmed, non-empty items.
pub(crate) fn split_list(text: Option<String>) -> Vec<String> {
    let text = text.unwrap_or_default();
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Returns the host name of this machine, or `localhost` if it is unknown.
pub(crate) fn hostname() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    if name.trim().is_empty() { "localhost".to_owned() } else { name.trim().to_owned() }
}

/// Validates `allowed-origins` and returns them as a browser sends them: in lower case and without a path.
pub(crate) fn parse_origins(given: Option<Vec<String>>, code: Code) -> Result<Vec<String>, Error> {
    let read = |text: String| {
        let origin = text.trim().trim_end_matches('/').to_lowercase();
        let host = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        match host.is_some_and(|host| !host.is_empty() && !host.contains(['/', '*', '@', ' ', '?', '#'])) {
            true => Ok(origin),
            false => Err(code.error(format!(
                "`allowed-origins`: `{text}` is not an origin such as `https://dm.example` or `http://10.0.0.1:8080`"
            ))),
        }
    };
    given.unwrap_or_default().into_iter().map(read).collect()
}
