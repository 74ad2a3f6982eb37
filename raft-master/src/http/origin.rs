//! Recognizes requests that a browser makes for a page of another host.
use axum::http::{request::Parts, uri::Authority};
use dm_net::is_own_host;

/// Whether a browser sends the request for a page that this master has not served. `advertised` is this master's `host:port`; `None` where it
/// has certificates, because a browser accepts them for this master's names only. Pages of the `allowed` origins count as its own: a proxy
/// in front of it has another name, and may change `Host`.
pub fn is_cross_origin(parts: &Parts, advertised: Option<&str>, allowed: &[String]) -> bool {
    let text = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let site = text("sec-fetch-site").is_some_and(|site| !["same-origin", "none"].contains(&site));
    let Some(origin) = text("origin") else { return site };
    if allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(origin)) {
        return false;
    }
    // HTTP/2 has the host in the address.
    let host = text("host").or_else(|| parts.uri.authority().map(Authority::as_str)).unwrap_or_default();
    let same = origin.split_once("://").is_some_and(|(_, from)| from.eq_ignore_ascii_case(host));
    site || !same || advertised.is_some_and(|advertised| !is_own_host(host, advertised))
}

/// Why the request is refused, and what allows it.
pub fn refusal(parts: &Parts) -> String {
    let origin = parts.headers.get("origin").and_then(|value| value.to_str().ok());
    match origin.filter(|origin| origin.starts_with("http") && !origin.contains(['"', '\'', '\\'])) {
        Some(origin) => format!(
            "a page of {origin} may not change anything here: it does not come from this master's own address. If that is a proxy of \
             yours in front of the masters, write `allowed-origins = [\"{origin}\"]` into the file of each dm-master and start it again"
        ),
        None => "a page of another host may not change anything here".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    #[test]
    fn only_pages_under_a_name_of_this_master_come_from_here() {
        for (host, headers, elsewhere) in [
            ("dm.example:8261", &[][..], false),
            ("dm.example:8261", &[("origin", "http://dm.example:8261")], false),
            ("DM.example:8261", &[("origin", "http://dm.example:8261")], false),
            ("10.0.0.1:8261", &[("origin", "http://10.0.0.1:8261")], false),
            ("[::1]:8261", &[("origin", "http://[::1]:8261")], false),
            ("localhost:8261", &[("origin", "http://localhost:8261")], false),
            ("10.0.0.1:8261", &[("origin", "http://10.0.0.1:80")], true),
            ("10.0.0.1:8261", &[("origin", "null")], true),
            ("10.0.0.1:8261", &[("sec-fetch-site", "cross-site")], true),
            ("evil.example:8261", &[("origin", "http://evil.example:8261")], true),
            (
                "evil.example:8261",
                &[("origin", "http://evil.example:8261"), ("sec-fetch-site", "same-origin")],
                true,
            ),
        ] {
            let request =
                headers.iter().fold(Request::builder().header("host", host), |r, (k, v)| r.header(*k, *v));
            let parts = request.body(()).unwrap().into_parts().0;
            assert_eq!(
                is_cross_origin(&parts, Some("dm.example:8261"), &[]),
                elsewhere,
                "{host} {headers:?}"
            );
        }
    }

    /// It hands requests on with the master's address as `Host`, or with its own name.
    #[test]
    fn pages_behind_a_proxy_are_allowed_by_a_setting_that_the_refusal_names() {
        for host in ["10.0.0.1:8261", "ui.example"] {
            let request = Request::builder().header("host", host).header("origin", "https://ui.example");
            let parts = request.header("sec-fetch-site", "same-origin").body(()).unwrap().into_parts().0;
            let refused = |allowed: &[String]| is_cross_origin(&parts, Some("m1:8261"), allowed);
            assert!(refused(&[]) && refused(&["https://other.example".into()]));
            assert!(refusal(&parts).contains("allowed-origins = [\"https://ui.example\"]"));
            assert!(!refused(&["https://ui.example".into()]));
        }
    }

    #[test]
    fn with_certificates_any_name_of_this_master_will_do() {
        for (origin, elsewhere) in [("https://dm-ui.example", false), ("https://evil.example", true)] {
            let request = Request::builder().header("host", "dm-ui.example").header("origin", origin);
            let parts = request.body(()).unwrap().into_parts().0;
            assert_eq!(is_cross_origin(&parts, None, &[]), elsewhere, "{origin}");
        }
    }
}
