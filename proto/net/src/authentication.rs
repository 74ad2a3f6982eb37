//! Authentication of all requests to a port, as axum middleware.
use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::{Request, State},
    http::{HeaderValue, Method, StatusCode, Version, header::ORIGIN},
    middleware::Next,
    response::{IntoResponse, Response},
};
use dm_proto::{config::Role, error::Error};
use tracing::info;

use crate::{
    Caller, HostNames, Peer, Security,
    join_token::is_forwarded,
    log_throttle::{host_of, should_log},
    reject_request,
    unknown_path::is_grpc,
};

/// Paths that pages in a browser may request.
const BROWSER_PATHS: [&str; 2] = ["/api/v1/", "/dashboard/"];

/// Rejects callers that are not allowed or whose role is too low for the path, and adds the
/// [`Caller`] to the request's extensions.
#[derive(Clone)]
pub struct Authentication {
    /// This process's certificates or join token.
    pub security: Security,
    /// The host names that browsers may use.
    pub names: Arc<HostNames>,
    /// Returns the minimum role for a path. A service may require a higher one.
    pub required_role: fn(&str) -> Role,
}

impl Authentication {
    /// Authenticates and authorises a request, then passes it to `next`. Also rejects browser requests for a
    /// disallowed path or host name, and exempts the connections of masters and workers from the idle
    /// timeout. Use it with `axum::middleware::from_fn_with_state`.
    pub async fn check(
        State(authentication): State<Self>,
        Extension(peer): Extension<Peer>,
        request: Request,
        next: Next,
    ) -> Response {
        let path = request.uri().path().to_owned();

        // With DNS rebinding, a foreign page counts as same-origin. Web pages may therefore request only the
        // paths that check the host name.
        if is_from_page(&request) && !BROWSER_PATHS.iter().any(|allowed| path.starts_with(allowed)) {
            info!(from = %peer.address, %path, "rejected a request from a web page");
            return (StatusCode::FORBIDDEN, "requests from web pages are not allowed for this path\n")
                .into_response();
        }

        let Self { security, names, .. } = &authentication;
        let (parts, body) = request.into_parts();
        // For requests that change state, the service behind the path checks the `Origin` header.
        let only_reads = parts.method.is_safe() || !parts.headers.contains_key(ORIGIN);
        if only_reads
            && security.config().is_none()
            && let Some(reason) = names.rejection_message(&parts)
        {
            if should_log(host_of(&peer.address), "host") {
                info!(from = %peer.address, %path, why = reason.trim_end(), "rejected a browser request for an unknown host name");
            }
            return (StatusCode::FORBIDDEN, reason).into_response();
        }

        let mut request = Request::from_parts(parts, body);
        match authentication.admit(&peer, &request, &path) {
            Ok(caller) => {
                request.extensions_mut().insert(caller);
                next.run(request).await
            }
            Err(error) => {
                let status = reject_request(&peer.address, &error);
                if is_grpc(&request) {
                    status.into_http::<Body>()
                } else {
                    (StatusCode::FORBIDDEN, format!("{error}\n")).into_response()
                }
            }
        }
    }

    /// Returns the caller on whose behalf the request runs, if that caller's role allows `path`.
    fn admit(&self, peer: &Peer, request: &Request, path: &str) -> Result<Caller, Error> {
        let caller = self.security.caller(peer, request.headers())?;
        let required_role = (self.required_role)(path);

        // Members are exempt from the idle timeout, so HTTP/2 pings are needed to detect a dead one.
        let acts_as_member = required_role == Role::Node || is_forwarded(request.headers());
        if acts_as_member && caller.role == Role::Node && request.version() == Version::HTTP_2 {
            self.security.admit_member(peer);
        }

        let mut caller = caller.on_behalf_of(request.headers());
        if is_forwarded(request.headers()) {
            caller = self.security.check_forwarded(caller)?;
        }
        caller.require_role(required_role, path)?;
        Ok(caller)
    }
}

/// Returns whether a web page issued the request, as opposed to a user following a link or a non-browser
/// client.
fn is_from_page(request: &Request) -> bool {
    let site = request.headers().get("sec-fetch-site").map(HeaderValue::as_bytes);
    let from_elsewhere = site.is_some_and(|site| site != b"same-origin" && site != b"none");
    request.headers().contains_key(ORIGIN) || (from_elsewhere && request.method() != Method::GET)
}
