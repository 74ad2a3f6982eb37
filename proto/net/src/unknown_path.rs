//! The fallback handler for unknown paths.
use axum::{
    extract::Request,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use tonic::Status;

/// Responds with `Unimplemented` to a gRPC request, and with 404 to any other. Use it with
/// `Router::fallback`.
pub async fn unknown_path(request: Request) -> Response {
    let path = request.uri().path();
    if is_grpc(&request) {
        // The usual cause is that dmctl was pointed at the wrong port.
        let message = format!(
            "{path} is not served at this port; commands go to the `master-addr` of a dm-master, whose port is 8261 by default"
        );
        return Status::unimplemented(message).into_http::<axum::body::Body>();
    }

    (StatusCode::NOT_FOUND, format!("{path} is not served here; try /metrics, /status or /health\n"))
        .into_response()
}

/// Returns whether the client expects its errors as a gRPC status.
pub(crate) fn is_grpc(request: &Request) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE);
    content_type.is_some_and(|content_type| content_type.as_bytes().starts_with(b"application/grpc"))
}
