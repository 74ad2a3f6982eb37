//! `/dashboard/login`: makes the browser prompt for the join token, which it then sends with every request
//! below `/dashboard/`.
use axum::{
    Extension,
    http::{StatusCode, header::WWW_AUTHENTICATE},
    response::{IntoResponse, Redirect, Response},
};
use dm_net::Caller;

/// Redirects to the page if the caller has the join token or needs none. Otherwise, requests basic
/// authentication.
pub(super) async fn login(Extension(caller): Extension<Caller>) -> Response {
    if caller.lacks_token.is_none() {
        return Redirect::to("./").into_response();
    }
    let text = "Reload this page, and enter the cluster's join token as the password, with any user name.\n\
                The token is in the masters' `join-token-path` file. `dmctl migrate` prints where its token is.\n";
    (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Basic realm=\"raft-dm join token\"")], text)
        .into_response()
}
