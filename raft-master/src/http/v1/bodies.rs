//! Bodies of requests and answers. Each type gives its own schema for the OpenAPI document.
use std::cell::RefCell;

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, de::DeserializeOwned};

use super::{api_error::ApiError, strict::Strict};

/// The body of a request.
pub trait RequestBody: Sized + Send + 'static {
    /// Its schema, and whether a body is required; `None`: no body.
    fn schema(all: &mut SchemaGenerator) -> Option<(Schema, bool)>;
    /// Decodes the body. `unknown` gets the names of fields that are passed over.
    fn read(body: &[u8], unknown: &RefCell<Vec<String>>) -> Result<Self, ApiError>;
}

/// No body; one that is sent is ignored.
pub struct Nothing;

impl RequestBody for Nothing {
    fn schema(_: &mut SchemaGenerator) -> Option<(Schema, bool)> {
        None
    }

    fn read(_: &[u8], _: &RefCell<Vec<String>>) -> Result<Self, ApiError> {
        Ok(Self)
    }
}

/// A required body.
pub struct Body<T>(pub T);

impl<T: DeserializeOwned + JsonSchema + Send + 'static> RequestBody for Body<T> {
    fn schema(all: &mut SchemaGenerator) -> Option<(Schema, bool)> {
        Some((all.subschema_for::<T>(), true))
    }

    fn read(body: &[u8], unknown: &RefCell<Vec<String>>) -> Result<Self, ApiError> {
        decode(body, unknown).map(Self)
    }
}

/// An optional body.
pub struct OptionalBody<T>(pub T);

impl<T: DeserializeOwned + JsonSchema + Default + Send + 'static> RequestBody for OptionalBody<T> {
    fn schema(all: &mut SchemaGenerator) -> Option<(Schema, bool)> {
        Some((all.subschema_for::<T>(), false))
    }

    fn read(body: &[u8], unknown: &RefCell<Vec<String>>) -> Result<Self, ApiError> {
        if is_empty(body) { Ok(Self(T::default())) } else { decode(body, unknown).map(Self) }
    }
}

/// Whether nothing is sent, or only blanks: `curl -d ''` and others add a line end.
pub fn is_empty(body: &[u8]) -> bool {
    body.trim_ascii().is_empty()
}

fn decode<T: DeserializeOwned>(body: &[u8], unknown: &RefCell<Vec<String>>) -> Result<T, ApiError> {
    if is_empty(body) {
        return Err(ApiError::bad("the body is missing: a JSON object is needed"));
    }
    let value = serde_json::from_slice(body).map_err(|error| {
        let place = format!("line {}, column {}", error.line(), error.column());
        ApiError::bad(format!("the body is not valid JSON: {place}"))
    })?;
    T::deserialize(Strict::new(value, unknown)).map_err(|error| ApiError::bad(error.to_string()))
}

/// The body of an answer.
pub trait ResponseBody: Send {
    /// Status of a successful answer.
    const STATUS: StatusCode;
    /// Its schema; `None`: no body.
    fn schema(all: &mut SchemaGenerator) -> Option<Schema>;
    /// The HTTP response.
    fn response(self) -> Response;
}

macro_rules! gives {
    ($($(#[$says:meta])* $name:ident $status:ident;)*) => {$(
        $(#[$says])*
        pub struct $name<T>(pub T);

        impl<T: Serialize + JsonSchema + Send> ResponseBody for $name<T> {
            const STATUS: StatusCode = StatusCode::$status;

            fn schema(all: &mut SchemaGenerator) -> Option<Schema> {
                Some(all.subschema_for::<T>())
            }

            fn response(self) -> Response {
                (Self::STATUS, Json(self.0)).into_response()
            }
        }
    )*};
}

gives! {
    /// What was asked for.
    Found OK;
    /// What was created.
    Created CREATED;
    /// The result of an operation that may have failed for a part.
    Accepted ACCEPTED;
}

/// A successful answer without a body.
pub struct Done;

impl ResponseBody for Done {
    const STATUS: StatusCode = StatusCode::OK;

    fn schema(_: &mut SchemaGenerator) -> Option<Schema> {
        None
    }

    fn response(self) -> Response {
        Self::STATUS.into_response()
    }
}

/// The answer to a successful removal.
pub struct Removed;

impl ResponseBody for Removed {
    const STATUS: StatusCode = StatusCode::NO_CONTENT;

    fn schema(_: &mut SchemaGenerator) -> Option<Schema> {
        None
    }

    fn response(self) -> Response {
        Self::STATUS.into_response()
    }
}
