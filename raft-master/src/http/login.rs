//! `/dashboard/login`: has the browser ask for the join token. It then sends that with every request below `/dashboard/`.
use axum::{
    Extension,
    http::{StatusCode, header::WWW_AUTHENTICATE},
    response::{IntoResponse, Redirect, Response},
};
use dm_net::Caller;

/// Leads to the page once the caller lacks no token.
pub async fn login(Extension(caller): Extension<Caller>) -> Response {
    if caller.lacks_token.is_none() {
        return Redirect::to("./").into_response();
    }
    let text = "give the cluster's join token as the password, with any user name\n";
    (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Basic realm=\"raft-dm join token\"")], text)
        .into_response()
}
