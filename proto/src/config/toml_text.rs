//! Strict TOML decoding and value parsers for the configuration of dm-master and dm-worker.

use crate::error::{Code, Error};
use serde::{Serialize, de::DeserializeOwned};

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

/// Overrides `file` with every key that is set in `flags`, by merging their top-level TOML tables.
pub(crate) fn overlay<T: Serialize + DeserializeOwned>(
    file: &mut T,
    flags: &T,
    code: Code,
) -> Result<(), Error> {
    let table = |value: &T| toml::Table::try_from(value).map_err(|e| code.error(e.to_string()));
    let mut merged = table(file)?;
    merged.extend(table(flags)?);
    *file = merged.try_into().map_err(|e: toml::de::Error| code.error(e.message()))?;
    Ok(())
}

/// Replaces the list of all keys in the message about an unknown key with the most similar key, if there is one. The
/// library provides these names only as text.
fn with_suggestion(message: &str) -> String {
    let Some(rest) = message.strip_prefix("unknown field ") else { return message.to_owned() };

    // The first name in backticks is the unknown key, and the others are the known keys.
    let mut names = rest.split('`').skip(1).step_by(2);
    let Some(unknown) = names.next() else { return message.to_owned() };
    let suggestion = super::did_you_mean(unknown, names);
    if suggestion.is_empty() { message.to_owned() } else { format!("unknown field `{unknown}`{suggestion}") }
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
    let mut origins = Vec::new();
    for text in given.unwrap_or_default() {
        let origin = text.trim().trim_end_matches('/').to_lowercase();
        let host = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        let is_origin =
            host.is_some_and(|host| !host.is_empty() && !host.contains(['/', '*', '@', ' ', '?', '#']));
        if !is_origin {
            return Err(code.error(format!(
                "`allowed-origins`: `{text}` is not an origin such as `https://dm.example` or `http://10.0.0.1:8080`"
            )));
        }
        origins.push(origin);
    }
    Ok(origins)
}
