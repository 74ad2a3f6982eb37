//! Detects cross-origin requests from browsers.
use axum::http::{request::Parts, uri::Authority};
use dm_net::is_own_host;

/// Returns true if a browser sent the request for a page that this master did not serve.
///
/// `advertised` is this master's `host:port`. It is `None` with TLS, because the browser then verifies the
/// host name. The `allowed` origins are trusted, because a reverse proxy has another name and may rewrite
/// `Host`.
pub(super) fn is_cross_origin(parts: &Parts, advertised: Option<&str>, allowed: &[String]) -> bool {
    let text = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let is_other_site = text("sec-fetch-site").is_some_and(|site| !["same-origin", "none"].contains(&site));
    let Some(origin) = text("origin") else { return is_other_site };
    if allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(origin)) {
        return false;
    }

    // HTTP/2 carries the host in the URI.
    let host = text("host").or_else(|| parts.uri.authority().map(Authority::as_str)).unwrap_or_default();
    let is_same_host = origin.split_once("://").is_some_and(|(_, from)| from.eq_ignore_ascii_case(host));
    is_other_site || !is_same_host || advertised.is_some_and(|advertised| !is_own_host(host, advertised))
}

/// Returns the error message for a cross-origin request, including the setting that would allow the origin.
pub(super) fn cross_origin_message(parts: &Parts) -> String {
    let origin = parts.headers.get("origin").and_then(|value| value.to_str().ok());
    match origin.filter(|origin| origin.starts_with("http") && !origin.contains(['"', '\'', '\\'])) {
        Some(origin) => format!(
            "rejected a cross-origin request from {origin}, which is not this master's address. If that \
             is your reverse proxy, add `allowed-origins = [\"{origin}\"]` to the configuration file of \
             each dm-master and restart it"
        ),
        None => "rejected a cross-origin request from a page of another host".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    #[test]
    fn only_this_masters_names_are_same_origin() {
        for (host, headers, cross_origin) in [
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
                cross_origin,
                "{host} {headers:?}"
            );
        }
    }

    /// A proxy sets `Host` to the master's address or to its own name.
    #[test]
    fn a_proxy_origin_is_allowed_by_the_setting_in_the_error() {
        for host in ["10.0.0.1:8261", "ui.example"] {
            let request = Request::builder().header("host", host).header("origin", "https://ui.example");
            let parts = request.header("sec-fetch-site", "same-origin").body(()).unwrap().into_parts().0;
            let refused = |allowed: &[String]| is_cross_origin(&parts, Some("m1:8261"), allowed);
            assert!(refused(&[]) && refused(&["https://other.example".into()]));
            assert!(cross_origin_message(&parts).contains("allowed-origins = [\"https://ui.example\"]"));
            assert!(!refused(&["https://ui.example".into()]));
        }
    }

    #[test]
    fn with_tls_any_host_name_is_accepted() {
        for (origin, cross_origin) in [("https://dm-ui.example", false), ("https://evil.example", true)] {
            let request = Request::builder().header("host", "dm-ui.example").header("origin", origin);
            let parts = request.body(()).unwrap().into_parts().0;
            assert_eq!(is_cross_origin(&parts, None, &[]), cross_origin, "{origin}");
        }
    }
}
