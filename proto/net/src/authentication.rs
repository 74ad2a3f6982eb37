//! Authentication of all requests to a port, as axum middleware.
use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::{Request, State},
    http::{
        HeaderValue, Method, StatusCode, Version,
        header::{CONTENT_TYPE, ORIGIN},
    },
    middleware::Next,
    response::{IntoResponse, Response},
};
use dm_proto::config::Role;
use tracing::info;

use crate::{
    HostNames, Peer, Security,
    join_token::is_forwarded,
    refusal,
    throttle::{host_of, is_due},
};

/// Paths that pages in a browser may request.
const PATHS_FOR_PAGES: [&str; 2] = ["/api/v1/", "/dashboard/"];

/// Refuses callers that are not accepted, or whose role is too low for a path. Puts the [`Caller`](crate::Caller) into the extensions of the
/// request.
#[derive(Clone)]
pub struct Authentication {
    /// This program's certificates.
    pub security: Security,
    /// The names under which a browser may read.
    pub names: Arc<HostNames>,
    /// The least role for a path. A service may need a higher one.
    pub needs: fn(&str) -> Role,
}

impl Authentication {
    /// For `axum::middleware::from_fn_with_state`.
    pub async fn check(
        State(authentication): State<Self>,
        Extension(peer): Extension<Peer>,
        request: Request,
        next: Next,
    ) -> Response {
        let path = request.uri().path().to_owned();
        // Any host name can be made to lead to this address, and its pages then count as pages of this server. So pages may only request paths that
        // check the host name.
        if is_from_page(&request) && !PATHS_FOR_PAGES.iter().any(|allowed| path.starts_with(allowed)) {
            info!(from = %peer.address, %path, "a request of a page in a browser was refused");
            return (StatusCode::FORBIDDEN, "a page in a browser may not ask for this\n").into_response();
        }
        let Self { security, names, needs } = &authentication;
        let (parts, body) = request.into_parts();
        // What changes something has an origin, which the service behind those paths checks.
        let only_reads = parts.method.is_safe() || !parts.headers.contains_key(ORIGIN);
        if only_reads
            && security.config().is_none()
            && let Some(why) = names.refusal(&parts)
        {
            if is_due(host_of(&peer.address), "host") {
                info!(from = %peer.address, %path, why = why.trim_end(), "a request of a browser was refused");
            }
            return (StatusCode::FORBIDDEN, why).into_response();
        }
        let mut request = Request::from_parts(parts, body);
        let admitted = security.caller(&peer, request.headers()).and_then(|caller| {
            let acts_as_member = needs(&path) == Role::Node || is_forwarded(request.headers());
            // Only HTTP/2 has pings, which show when a member is gone.
            if acts_as_member && caller.role == Role::Node && request.version() == Version::HTTP_2 {
                security.admit_member(&peer);
            }
            let caller = caller.on_behalf_of(request.headers());
            caller.must_be(needs(&path), &path)?;
            Ok(caller)
        });
        match admitted {
            Ok(caller) => {
                request.extensions_mut().insert(caller);
                next.run(request).await
            }
            Err(error) => {
                let status = refusal(&peer.address, &error);
                let grpc = request.headers().get(CONTENT_TYPE);
                match grpc.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
                    true => status.into_http::<Body>(),
                    false => (StatusCode::FORBIDDEN, format!("{error}\n")).into_response(),
                }
            }
        }
    }
}

/// Whether a browser sends the request for a page, and not because a person follows a link.
fn is_from_page(request: &Request) -> bool {
    let site = request.headers().get("sec-fetch-site").map(HeaderValue::as_bytes);
    let from_elsewhere = site.is_some_and(|site| site != b"same-origin" && site != b"none");
    request.headers().contains_key(ORIGIN) || (from_elsewhere && request.method() != Method::GET)
}
