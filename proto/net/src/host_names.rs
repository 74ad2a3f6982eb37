//! DNS rebinding: anybody can point a name at this address, and a browser then lets the pages of that name read what is served here.
use std::net::IpAddr;

use http::{
    HeaderMap,
    header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT},
    request::Parts,
    uri::Authority,
};

/// The names under which a browser may ask a port without TLS. With TLS a browser accepts the certificate for its names only.
#[derive(Clone, Debug, Default)]
pub struct HostNames {
    /// `host:port` by which others reach the port.
    pub advertised: String,
    /// `allowed-origins`.
    pub allowed_origins: Vec<String>,
}

impl HostNames {
    /// Whether the request asks for a name that no stranger can have pointed here.
    pub fn has(&self, parts: &Parts) -> bool {
        let host = host(parts);
        let name = name_in(host);
        let allows =
            |origin: &String| origin.split_once("://").is_some_and(|(_, host)| name_in(host) == name);
        // A name without a dot is one of the own network.
        is_own_host(host, &self.advertised)
            || (!name.is_empty() && (!name.contains('.') || self.allowed_origins.iter().any(allows)))
    }

    /// Why the request is refused, and what allows it; `None` if it is not. Scripts, Prometheus and probes may use any name: nobody else's
    /// page reads their answers.
    pub(crate) fn refusal(&self, parts: &Parts) -> Option<String> {
        if !is_from_browser(&parts.headers) || self.has(parts) {
            return None;
        }
        let host =
            host(parts).parse::<Authority>().map_or_else(|_| "NAME".to_owned(), |host| host.to_string());
        Some(format!(
            "a browser may not ask for this under the name {host}, which anybody could have pointed here. Use http://{}; or, if the name \
             is yours, write `allowed-origins = [\"http://{host}\"]` into the file of this program and start it again\n",
            self.advertised
        ))
    }
}

/// Whether `host`, with or without a port, is an IP address, `localhost` or the advertised one.
pub fn is_own_host(host: &str, advertised: &str) -> bool {
    let name = name_in(host);
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    name == "localhost" || is_address || (!name.is_empty() && name == name_in(advertised))
}

/// HTTP/2 has it in the address.
fn host(parts: &Parts) -> &str {
    let header = parts.headers.get(HOST).and_then(|value| value.to_str().ok());
    header.or_else(|| parts.uri.authority().map(Authority::as_str)).unwrap_or_default()
}

fn name_in(host: &str) -> String {
    host.parse::<Authority>().map(|authority| authority.host().to_lowercase()).unwrap_or_default()
}

/// A page that reads its own server over plain HTTP sends neither `Origin` nor `Sec-Fetch-*`, and can drop `Referer`. Some browsers let it
/// replace `User-Agent`. It can change the value of `Accept-Language`, but not take the header away.
fn is_from_browser(headers: &HeaderMap) -> bool {
    // Node's `fetch` names a language too, with this header, which a page can't set and a browser sends only with `Sec-Fetch-Site`.
    let names_language = headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode");
    // Not `Mozilla`: PowerShell and monitors say that too.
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
        names.refusal(&request.body(()).unwrap().into_parts().0)
    }

    #[test]
    fn a_browser_reads_under_own_names_only() {
        let refused = |host| refusal(host, &[("accept-language", "en")]);
        for host in
            ["10.0.0.1:8261", "[::1]", "localhost:1", "dm-master:8261", "M1.example:8261", "dm.example:8261"]
        {
            assert_eq!(refused(host), None, "{host}");
        }
        for host in ["other.example", "example.", "10.0.0.1.example", "m1.example.other.example", "", "a b"] {
            assert!(refused(host).is_some(), "{host}");
        }
        let told = refused("other.example:8261").unwrap();
        assert!(told.contains("allowed-origins = [\"http://other.example:8261\"]"), "{told}");
    }

    #[test]
    fn programs_use_any_name_and_a_page_cannot_pass_for_one() {
        let chrome =
            "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0";
        let powershell = "Mozilla/5.0 (Windows NT; Windows NT 10.0; en-US) WindowsPowerShell/5.1";
        for (headers, refused) in [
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
            assert_eq!(refusal("other.example:8261", headers).is_some(), refused, "{headers:?}");
        }
    }
}
