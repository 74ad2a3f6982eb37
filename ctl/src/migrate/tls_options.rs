//! Derives the TLS mode from the options of a URL and of the option files. An option that would make the client's
//! connection safer is either honoured or rejected, never ignored.

use dm_proto::config::SslMode;
use std::collections::BTreeMap;

/// The options that name a file.
pub(super) const TLS_FILES: [&str; 3] = ["ssl-ca", "ssl-cert", "ssl-key"];
pub(super) const VERIFY_OPTION: &str = "ssl-verify-server-cert";
/// `enable-cleartext-plugin`, without the prefix that an option file ignores.
pub(super) const CLEARTEXT_OPTION: &str = "cleartext-plugin";
const SECURITY_PREFIXES: [&str; 6] =
    ["ssl", "tls", "server-public-key", "restricted-auth", "password2", "password3"];

/// The options of one connection, by their names in an option file.
pub(super) type Options<'a> = BTreeMap<&'a str, &'a str>;

/// The values of MySQL's `ssl-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tls {
    Disabled,
    /// The first connection decides between the other two values.
    Preferred,
    Enabled(SslMode),
}

/// Returns the mode, or the reason why the options cannot be honoured. A mode in the URL overrides the file. Otherwise
/// the strictest option applies.
pub(super) fn choose_tls(url: &Options<'_>, file: &Options<'_>) -> Result<Tls, String> {
    let mut options = file.clone();
    if url.contains_key("ssl-mode") || parse_switch(url, "ssl")? == Some(false) {
        options.retain(|key, _| !["ssl-mode", "ssl", VERIFY_OPTION].contains(key));
    }
    options.extend(url);

    let has_ca = options.contains_key("ssl-ca");
    let mode = options.get("ssl-mode").copied().map(parse_mode).transpose()?;
    let tls = match (mode, parse_switch(&options, "ssl")?) {
        _ if parse_switch(&options, VERIFY_OPTION)? == Some(true) => Tls::Enabled(SslMode::VerifyIdentity),
        (Some(tls @ Tls::Enabled(_)), _) => tls,
        (Some(Tls::Disabled), None) | (_, Some(false)) => return Ok(Tls::Disabled),
        _ if has_ca => Tls::Enabled(SslMode::VerifyCa),
        (_, Some(true)) => Tls::Enabled(SslMode::Required),
        // MariaDB's client takes a certificate as a request for TLS.
        (None, None) if options.contains_key("ssl-cert") => Tls::Enabled(SslMode::Required),
        _ => Tls::Preferred,
    };

    if let Some((key, _)) = options.iter().find(|(key, value)| is_unsupported(key, value)) {
        return Err(format!("the option `{key}` concerns security, and dmctl cannot honour it"));
    }
    if !has_ca && matches!(tls, Tls::Enabled(SslMode::VerifyCa | SslMode::VerifyIdentity)) {
        return Err(
            "verifying the server's certificate needs `ssl-ca`, which can name the system's bundle".into()
        );
    }
    Ok(tls)
}

/// Returns whether the server may request the password in cleartext. Fails if the URL allows that for a connection that
/// does not protect it. An option file also serves other servers, so its option applies only where it is safe.
pub(super) fn choose_cleartext(
    url: &Options<'_>,
    file: &Options<'_>,
    is_protected: bool,
) -> Result<bool, String> {
    match parse_switch(url, CLEARTEXT_OPTION)? {
        Some(true) if !is_protected => Err("`enable-cleartext-plugin` needs `ssl-ca` or a socket".into()),
        Some(is_enabled) => Ok(is_enabled),
        None => Ok(is_protected && parse_switch(file, CLEARTEXT_OPTION)? == Some(true)),
    }
}

fn is_unsupported(key: &str, value: &str) -> bool {
    match key {
        "ssl" | "ssl-mode" | VERIFY_OPTION => false,
        // The workers accept TLS 1.2 and 1.3.
        "tls-version" => !value.to_lowercase().contains("tlsv1.2"),
        "ssl-fips-mode" => !value.eq_ignore_ascii_case("off"),
        _ => !TLS_FILES.contains(&key) && SECURITY_PREFIXES.iter().any(|prefix| key.starts_with(prefix)),
    }
}

/// Parses a mode of MySQL, or its name in another driver.
fn parse_mode(text: &str) -> Result<Tls, String> {
    Ok(match text.to_ascii_uppercase().replace('-', "_").as_str() {
        "DISABLED" | "DISABLE" | "FALSE" => Tls::Disabled,
        "PREFERRED" | "PREFER" => Tls::Preferred,
        "REQUIRE" | "TRUST" | "SKIP_VERIFY" => Tls::Enabled(SslMode::Required),
        "VERIFY_FULL" | "TRUE" => Tls::Enabled(SslMode::VerifyIdentity),
        mode => Tls::Enabled(
            SslMode::parse(mode)
                .ok_or("`ssl-mode` must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY")?,
        ),
    })
}

fn parse_switch(options: &Options<'_>, key: &str) -> Result<Option<bool>, String> {
    match options.get(key).map(|value| value.to_ascii_lowercase()).as_deref() {
        None => Ok(None),
        Some("1" | "on" | "true" | "yes") => Ok(Some(true)),
        Some("0" | "off" | "false" | "no") => Ok(Some(false)),
        Some(_) => Err(format!("`{key}` must be true or false")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_security_option_is_honoured_or_rejected() {
        let parse =
            |text: &'static str| text.split(' ').filter_map(|option| option.split_once('=')).collect();
        for (url, file, expected) in [
            ("", "compress=1 tls-version=TLSv1.2,TLSv1.3", "Preferred"),
            ("", "ssl=1 ssl-mode=DISABLED", "Required"),
            ("", "ssl=0 ssl-ca=f", "Disabled"),
            ("ssl=true", "ssl-verify-server-cert=1 ssl-ca=f", "VerifyIdentity"),
            ("ssl=false", "ssl-mode=REQUIRED ssl-crl=f", "Disabled"),
            ("ssl-mode=skip-verify", "ssl-verify-server-cert=1", "Required"),
            ("", "ssl-verify-server-cert=1", "needs `ssl-ca`"),
            ("", "ssl-crl=f", "`ssl-crl` concerns security"),
            ("", "tls-version=TLSv1.3", "`tls-version` concerns security"),
            ("ssl={}", "", "true or false"),
        ] {
            let result = format!("{:?}", choose_tls(&parse(url), &parse(file)));
            assert!(result.contains(expected), "{url}; {file}: {result}");
        }
    }
}
