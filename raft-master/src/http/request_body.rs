//! Connects the HTTP endpoints to the port's [`dm_net::RequestBudget`].
use axum::{
    body::{Body, Bytes, to_bytes},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use dm_net::MAX_REQUEST_BYTES;
use tonic::Status;

use super::{json_rpc::error_response, v1::ApiError};

/// Returns the body, which the budget has already read and checked.
pub(super) async fn read(body: Body) -> Result<Bytes, Status> {
    to_bytes(body, MAX_REQUEST_BYTES).await.map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Returns whether `path` is served whatever other requests hold. Monitoring must work during an overload, and reads no body.
pub(crate) fn is_exempt_from_budget(path: &str) -> bool {
    matches!(path, "/metrics" | "/status" | "/health")
}

/// Builds the response to a request that the budget has refused, in the error format of the API at `path`.
pub(crate) fn refusal_response(path: &str, status: StatusCode, error: Status) -> Response {
    if path.starts_with("/api/v1/") {
        ApiError { status, ..ApiError::from(error) }.into_response()
    } else {
        (status, error_response(&error)).into_response()
    }
}
