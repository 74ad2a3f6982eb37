//! The answer to a request for something that a port does not serve.
use axum::{
    extract::Request,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use tonic::Status;

/// For `Router::fallback`: a status for gRPC, `404` for everything else.
pub async fn unknown_path(request: Request) -> Response {
    let path = request.uri().path();
    let kind = request.headers().get(CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        // People give dmctl the wrong port.
        let message = format!(
            "{path} is not served at this port; commands go to the `master-addr` of a dm-master, whose port is 8261 by default"
        );
        return Status::unimplemented(message).into_http::<axum::body::Body>();
    }
    (StatusCode::NOT_FOUND, format!("{path} is not served here; /metrics, /status and /health are\n"))
        .into_response()
}
