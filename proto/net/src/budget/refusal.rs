//! The responses to requests that exceed the budget.
use axum::{body::Body, http::StatusCode, response::Response};
use dm_proto::{config::Role, error::Code};
use tonic::Status;
use tracing::warn;

use super::{
    HttpError, KIB, MAX_ITEMS, MAX_REQUEST_BYTES, MAX_VIEWER_BYTES, MAX_VIEWER_ITEMS, MIB, items::MAX_DEPTH,
};
use crate::{
    Caller,
    log_throttle::{host_of, should_log},
    reject_request,
};

/// The reason why a request did not reach its handler.
pub(super) enum Refusal {
    /// The body exceeds the limits of a viewer.
    NotForViewers,
    TooLarge,
    TooManyItems,
    TooDeep,
    /// The body ended early, or did not arrive in time.
    Incomplete,
    /// Other requests hold the memory.
    Busy,
}

impl Refusal {
    pub(super) fn into_response(
        self,
        caller: &Caller,
        path: &str,
        expects_grpc: bool,
        http_error: HttpError,
    ) -> Response {
        let status = self.into_status(caller, path);
        if expects_grpc {
            return status.into_http::<Body>();
        }

        match status.code() {
            tonic::Code::Unauthenticated => http_error(path, StatusCode::UNAUTHORIZED, status),
            tonic::Code::PermissionDenied => http_error(path, StatusCode::FORBIDDEN, status),
            tonic::Code::ResourceExhausted => http_error(path, StatusCode::SERVICE_UNAVAILABLE, status),
            // DM's gateway has this code in the body of every response to an invalid request.
            tonic::Code::OutOfRange => {
                http_error(path, StatusCode::PAYLOAD_TOO_LARGE, Status::invalid_argument(status.message()))
            }
            _ => http_error(path, StatusCode::BAD_REQUEST, status),
        }
    }

    fn into_status(self, caller: &Caller, path: &str) -> Status {
        let exceeds = |limit: String| {
            let error = Code::RequestTooLarge.error(format!("the request body for {path} {limit}"));
            Status::out_of_range(error.to_string())
        };

        match self {
            Self::NotForViewers => {
                // The usual cause is a missing token or role, so the error is the one that a small request would get.
                let limit = format!("more than {} KiB or {MAX_VIEWER_ITEMS} items", MAX_VIEWER_BYTES / KIB);
                match caller.require_role(Role::Operator, &format!("a request of {limit}")) {
                    Err(error) => reject_request(&caller.name, &error),
                    Ok(()) => exceeds(format!("has {limit}")),
                }
            }
            Self::TooLarge => exceeds(format!("is larger than {} MiB", MAX_REQUEST_BYTES / MIB)),
            Self::TooManyItems => exceeds(format!("has more than {MAX_ITEMS} items")),
            Self::TooDeep => exceeds(format!("has more than {MAX_DEPTH} levels of JSON arrays and objects")),
            Self::Incomplete => {
                let error = Code::RequestIncomplete.error(format!("the request body for {path} ended early"));
                Status::invalid_argument(error.to_string())
            }
            Self::Busy => {
                if should_log(host_of(&caller.name), "budget") {
                    warn!(from = %caller.name, %path, "refused a request, because other requests hold the memory");
                }
                let message = format!("other requests hold the memory that the request for {path} needs");
                Status::resource_exhausted(Code::RequestBudgetExhausted.error(message).to_string())
            }
        }
    }
}
