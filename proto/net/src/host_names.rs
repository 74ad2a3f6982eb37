//! Protects against DNS rebinding, in which an attacker points a host name at this address so that the
//! attacker's pages can read the responses.
use std::net::IpAddr;

use http::{
    HeaderMap,
    header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT},
    request::Parts,
    uri::Authority,
};

/// The host names that a browser may use for a port without TLS. With TLS, the browser checks the name
/// against the certificate.
#[derive(Clone, Debug, Default)]
pub struct HostNames {
    /// The advertised `host:port`.
    pub advertised: String,
    /// `allowed-origins`.
    pub allowed_origins: Vec<String>,
}

impl HostNames {
    /// Returns whether the request's host is trusted: any IP address, the advertised host, a name without a
    /// dot, or the host of an allowed origin. Ports are ignored.
    pub fn is_trusted(&self, parts: &Parts) -> bool {
        let host = request_host(parts);
        let name = host_without_port(host);
        let is_host_of = |origin: &String| {
            origin.split_once("://").is_some_and(|(_, host)| host_without_port(host) == name)
        };

        if is_own_host(host, &self.advertised) {
            return true;
        }
        if name.is_empty() {
            return false;
        }
        // A name without a dot belongs to the local network.
        !name.contains('.') || self.allowed_origins.iter().any(is_host_of)
    }

    /// Returns the error message for a browser request with an untrusted host name, or `None` if the request
    /// is allowed. Other clients may use any name, because no web page can read their responses.
    pub(crate) fn rejection_message(&self, parts: &Parts) -> Option<String> {
        if !is_from_browser(&parts.headers) || self.is_trusted(parts) {
            return None;
        }

        let host = request_host(parts)
            .parse::<Authority>()
            .map_or_else(|_| "NAME".to_owned(), |host| host.to_string());
        Some(format!(
            "browser requests for the host name {host} are rejected to prevent DNS rebinding. Use \
             http://{}; or, if you control this name, add `allowed-origins = [\"http://{host}\"]` to the \
             configuration file and restart this process\n",
            self.advertised
        ))
    }
}

/// Returns whether `host`, ignoring its port, is an IP address, `localhost` or the advertised host.
pub fn is_own_host(host: &str, advertised: &str) -> bool {
    let name = host_without_port(host);
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    name == "localhost" || is_address || (!name.is_empty() && name == host_without_port(advertised))
}

/// Returns the `Host` header or, for HTTP/2, the authority of the URI.
fn request_host(parts: &Parts) -> &str {
    let header = parts.headers.get(HOST).and_then(|value| value.to_str().ok());
    header.or_else(|| parts.uri.authority().map(Authority::as_str)).unwrap_or_default()
}

/// Returns `host` in lower case without its port, or an empty string if it is invalid.
fn host_without_port(host: &str) -> String {
    host.parse::<Authority>().map(|authority| authority.host().to_lowercase()).unwrap_or_default()
}

/// Returns whether the headers come from a browser, even if a page tries to hide that.
///
/// A same-origin read over plain HTTP has neither `Origin` nor `Sec-Fetch-*`. A page can drop `Referer` and,
/// in some browsers, replace `User-Agent`. It can change `Accept-Language`, but cannot remove it.
fn is_from_browser(headers: &HeaderMap) -> bool {
    // Node's `fetch` also sends `Accept-Language`, together with `Sec-Fetch-Mode`. A page cannot set that
    // header, and a browser sends it only with `Sec-Fetch-Site`.
    let names_language = headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode");

    // Do not match `Mozilla`, which PowerShell and monitoring tools also send.
    let names_engine =
        headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().windows(5).any(|word| word == b"Gecko"));

    names_language || names_engine || headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(host: &str, headers: &[(&str, &str)]) -> Option<String> {
        let request = http::Request::builder().header("host", host);
        let request = headers.iter().fold(request, |request, (key, value)| request.header(*key, *value));
        let allowed_origins = vec!["https://dm.example".to_owned()];
        let names = HostNames { advertised: "m1.example:8261".into(), allowed_origins };
        names.rejection_message(&request.body(()).unwrap().into_parts().0)
    }

    #[test]
    fn browser_must_use_a_trusted_host_name() {
        let rejected = |host| refusal(host, &[("accept-language", "en")]);
        for host in
            ["10.0.0.1:8261", "[::1]", "localhost:1", "dm-master:8261", "M1.example:8261", "dm.example:8261"]
        {
            assert_eq!(rejected(host), None, "{host}");
        }
        for host in ["other.example", "example.", "10.0.0.1.example", "m1.example.other.example", "", "a b"] {
            assert!(rejected(host).is_some(), "{host}");
        }
        let message = rejected("other.example:8261").unwrap();
        assert!(message.contains("allowed-origins = [\"http://other.example:8261\"]"), "{message}");
    }

    #[test]
    fn only_browsers_are_restricted_even_with_spoofed_headers() {
        let chrome =
            "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0";
        let powershell = "Mozilla/5.0 (Windows NT; Windows NT 10.0; en-US) WindowsPowerShell/5.1";
        for (headers, rejected) in [
            (&[][..], false),
            (&[("user-agent", "kube-probe/1.30"), ("accept", "*/*")], false),
            (&[("user-agent", "python-requests/2.32"), ("accept-encoding", "gzip, deflate")], false),
            (&[("user-agent", powershell)], false),
            (&[("user-agent", "node"), ("accept-language", "*"), ("sec-fetch-mode", "cors")], false),
            (&[("user-agent", chrome)], true),
            (&[("user-agent", "node"), ("accept-language", "*")], true),
            (&[("user-agent", "curl/8"), ("accept-language", "")], true),
            (&[("sec-fetch-mode", "cors"), ("sec-fetch-site", "same-origin")], true),
        ] {
            assert_eq!(refusal("other.example:8261", headers).is_some(), rejected, "{headers:?}");
        }
    }
}
