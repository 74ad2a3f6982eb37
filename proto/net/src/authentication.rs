//! Authentication of all requests to a port, as axum middleware.
use axum::{
    body::Body,
    extract::{ConnectInfo, Request, State},
    http::{
        HeaderValue, Method, StatusCode,
        header::{CONTENT_TYPE, ORIGIN},
    },
    middleware::Next,
    response::{IntoResponse, Response},
};
use dm_proto::{
    config::Role,
    error::{Code, Error},
};
use tonic::Status;
use tracing::info;

use crate::{Peer, Security};

/// Paths that pages in a browser may request.
const PATHS_FOR_PAGES: [&str; 2] = ["/api/v1/", "/dashboard/"];

/// Refuses callers that are not accepted, or whose role is too low for a path. Puts the [`Caller`](crate::Caller) into the extensions of the
/// request.
#[derive(Clone)]
pub struct Authentication {
    /// This program's certificates.
    pub security: Security,
    /// The least role for a path. A service may need a higher one.
    pub needs: fn(&str) -> Role,
}

impl Authentication {
    /// For `axum::middleware::from_fn_with_state`.
    pub async fn check(
        State(authentication): State<Self>,
        ConnectInfo(peer): ConnectInfo<Peer>,
        mut request: Request,
        next: Next,
    ) -> Response {
        let path = request.uri().path().to_owned();
        // Any host name can be made to lead to this address, and its pages then count as pages of this server. So pages may only request paths that
        // check the host name.
        if is_from_page(&request) && !PATHS_FOR_PAGES.iter().any(|allowed| path.starts_with(allowed)) {
            info!(from = %peer.address, %path, "a request of a page in a browser was refused");
            return (StatusCode::FORBIDDEN, "a page in a browser may not ask for this\n").into_response();
        }
        let caller =
            authentication.security.caller(&peer).map(|caller| caller.on_behalf_of(request.headers()));
        let admitted = caller.and_then(|caller| {
            caller.must_be((authentication.needs)(&path), &path)?;
            Ok(caller)
        });
        match admitted {
            Ok(caller) => {
                request.extensions_mut().insert(caller);
                next.run(request).await
            }
            Err(error) => {
                info!(from = %peer.address, %path, %error, "a request was refused");
                let grpc = request.headers().get(CONTENT_TYPE);
                match grpc.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
                    true => status(&error).into_http::<Body>(),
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

/// The refusal as a gRPC status. The codes differ because programs try again after `Unauthenticated`, perhaps with another certificate.
fn status(error: &Error) -> Status {
    match error.is(Code::RoleTooLow) {
        true => Status::permission_denied(error.to_string()),
        false => Status::unauthenticated(error.to_string()),
    }
}
