//! Errors of the HTTP API.
use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use dm_proto::{
    error::{Code, Error},
    error_text::code_numbers,
};

use super::schema::ErrorWithMessage;

/// An error with its HTTP status.
#[derive(Clone, Debug)]
pub struct ApiError {
    pub status: StatusCode,
    pub code: i32,
    pub message: String,
}

impl ApiError {
    /// The request is invalid.
    pub fn bad(message: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, code: 0, message: message.into() }
    }

    /// The body names something else than the path.
    pub fn other_name(path: &str, body: &str) -> Self {
        let message = format!("the path names `{path}` and the body `{body}`");
        Self { status: StatusCode::CONFLICT, code: 0, message }
    }

    /// From an error text of the gRPC service: `[code=N:...], Message: ...`.
    pub fn of_text(text: &str) -> Self {
        let code = code_numbers(text).next().unwrap_or(0);
        Self { status: status(Code::from_number(code)), code, message: text.to_owned() }
    }
}

/// The HTTP status for an error code.
fn status(code: Option<Code>) -> StatusCode {
    match code {
        Some(
            Code::SourceNotFound
            | Code::TaskNotFound
            | Code::TaskSourceUnknown
            | Code::SubtasksNotFound
            | Code::SubtaskNotFound
            | Code::WorkerUnknown
            | Code::DocumentNotFound,
        ) => StatusCode::NOT_FOUND,
        Some(
            Code::SourceExists
            | Code::SourceHasTasks
            | Code::SubtaskExists
            | Code::WorkerOnline
            | Code::WorkerOffline
            | Code::WorkerStage
            | Code::WorkerAnsweredError
            | Code::DocumentExists
            | Code::InvalidOperation,
        ) => StatusCode::CONFLICT,
        Some(Code::NotSupportedYet) => StatusCode::NOT_IMPLEMENTED,
        Some(
            Code::NotLeader
            | Code::SourcesUnbound
            | Code::WorkerTimeout
            | Code::StageNotReached
            | Code::OutcomeUnknown
            | Code::SecretKeyMissing,
        ) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        Self { status: status(error.case()), code: error.code, message: error.to_string() }
    }
}

impl From<tonic::Status> for ApiError {
    fn from(refused: tonic::Status) -> Self {
        let known = Self::of_text(refused.message());
        let (status, code) = match refused.code() {
            tonic::Code::Unimplemented => (StatusCode::NOT_IMPLEMENTED, Code::NotSupportedYet.number()),
            tonic::Code::PermissionDenied => (StatusCode::FORBIDDEN, known.code),
            tonic::Code::Unauthenticated => (StatusCode::UNAUTHORIZED, known.code),
            tonic::Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, known.code),
            _ => (known.status, known.code),
        };
        Self { status, code, message: known.message }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = ErrorWithMessage { error_msg: self.message, error_code: self.code };
        (self.status, Json(body)).into_response()
    }
}
