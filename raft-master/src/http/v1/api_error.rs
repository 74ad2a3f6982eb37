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
pub(in crate::http) struct ApiError {
    pub status: StatusCode,
    pub code: i32,
    pub message: String,
}

impl ApiError {
    /// Creates a 400 error without a DM error code.
    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, code: 0, message: message.into() }
    }

    /// Creates the error for a request whose path and body name different objects.
    pub(super) fn name_mismatch(path: &str, body: &str) -> Self {
        let message =
            format!("the name `{body}` in the request body does not match the name `{path}` in the path");
        Self { status: StatusCode::CONFLICT, code: 0, message }
    }

    /// Converts an error in DM's text format, `[code=N:...], Message: ...`. Only the code determines the HTTP
    /// status.
    pub(super) fn from_dm_text(text: &str) -> Self {
        let code = code_numbers(text).next().unwrap_or(0);
        Self { status: http_status(Code::from_number(code)), code, message: text.to_owned() }
    }
}

/// Maps an error code to an HTTP status.
fn http_status(code: Option<Code>) -> StatusCode {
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
            | Code::DiffRejected
            | Code::ReloadRejected
            | Code::CutoverRejected
            | Code::CutoverBlocked
            | Code::TaskSwitched
            | Code::InvalidOperation,
        ) => StatusCode::CONFLICT,
        Some(Code::NotSupportedYet) => StatusCode::NOT_IMPLEMENTED,
        Some(
            Code::NotLeader
            | Code::SourcesUnbound
            | Code::WorkerTimeout
            | Code::StageNotReached
            | Code::OutcomeUnknown
            | Code::DiffFailed
            | Code::CutoverFailed
            | Code::RequestBudgetExhausted
            | Code::SecretKeyMissing,
        ) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        Self { status: http_status(error.known_code()), code: error.code, message: error.to_string() }
    }
}

impl From<tonic::Status> for ApiError {
    fn from(grpc_status: tonic::Status) -> Self {
        let parsed = Self::from_dm_text(grpc_status.message());
        let (status, code) = match grpc_status.code() {
            tonic::Code::Unimplemented => (StatusCode::NOT_IMPLEMENTED, Code::NotSupportedYet.number()),
            tonic::Code::PermissionDenied => (StatusCode::FORBIDDEN, parsed.code),
            tonic::Code::Unauthenticated => (StatusCode::UNAUTHORIZED, parsed.code),
            tonic::Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, parsed.code),
            _ => (parsed.status, parsed.code),
        };
        Self { status, code, message: parsed.message }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = ErrorWithMessage { error_msg: self.message, error_code: self.code };
        (self.status, Json(body)).into_response()
    }
}
