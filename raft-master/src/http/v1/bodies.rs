//! Request and response bodies. Each type provides its own schema for the OpenAPI document.
use std::cell::RefCell;

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, de::DeserializeOwned};

use super::{api_error::ApiError, strict::StrictDeserializer};

/// The body of a request.
pub(super) trait RequestBody: Sized + Send + 'static {
    /// Returns the schema and whether the body is required, or `None` if the operation takes no body.
    fn schema(all: &mut SchemaGenerator) -> Option<(Schema, bool)>;
    /// Decodes the body, and adds the names of ignored fields to `unknown`.
    fn read(body: &[u8], unknown: &RefCell<Vec<String>>) -> Result<Self, ApiError>;
}

/// Marks an operation that takes no body. A body that is sent anyway is ignored.
pub(super) struct NoBody;

impl RequestBody for NoBody {
    fn schema(_: &mut SchemaGenerator) -> Option<(Schema, bool)> {
        None
    }

    fn read(_: &[u8], _: &RefCell<Vec<String>>) -> Result<Self, ApiError> {
        Ok(Self)
    }
}

/// A required body.
pub(super) struct Body<T>(pub T);

impl<T: DeserializeOwned + JsonSchema + Send + 'static> RequestBody for Body<T> {
    fn schema(all: &mut SchemaGenerator) -> Option<(Schema, bool)> {
        Some((all.subschema_for::<T>(), true))
    }

    fn read(body: &[u8], unknown: &RefCell<Vec<String>>) -> Result<Self, ApiError> {
        decode(body, unknown).map(Self)
    }
}

/// An optional body.
pub(super) struct OptionalBody<T>(pub T);

impl<T: DeserializeOwned + JsonSchema + Default + Send + 'static> RequestBody for OptionalBody<T> {
    fn schema(all: &mut SchemaGenerator) -> Option<(Schema, bool)> {
        Some((all.subschema_for::<T>(), false))
    }

    fn read(body: &[u8], unknown: &RefCell<Vec<String>>) -> Result<Self, ApiError> {
        if is_blank(body) { Ok(Self(T::default())) } else { decode(body, unknown).map(Self) }
    }
}

/// Returns true if the body contains only whitespace. Some clients add a newline to an empty body.
pub(super) fn is_blank(body: &[u8]) -> bool {
    body.trim_ascii().is_empty()
}

/// Decodes a JSON body. Errors never quote a value, because it could be a password.
fn decode<T: DeserializeOwned>(body: &[u8], unknown: &RefCell<Vec<String>>) -> Result<T, ApiError> {
    if is_blank(body) {
        return Err(ApiError::bad_request("the request body is missing: send a JSON object"));
    }
    let value = serde_json::from_slice(body).map_err(|error| {
        let position = format!("line {}, column {}", error.line(), error.column());
        ApiError::bad_request(format!("the request body is not valid JSON: {position}"))
    })?;
    T::deserialize(StrictDeserializer::new(value, unknown))
        .map_err(|error| ApiError::bad_request(error.to_string()))
}

/// The body of a successful response.
pub(super) trait ResponseBody: Send {
    /// The HTTP status of the response.
    const STATUS: StatusCode;
    /// Returns the schema, or `None` if the response has no body.
    fn schema(all: &mut SchemaGenerator) -> Option<Schema>;
    /// Converts the body to an HTTP response.
    fn response(self) -> Response;
}

macro_rules! json_responses {
    ($($(#[$doc:meta])* $name:ident $status:ident;)*) => {$(
        $(#[$doc])*
        pub(super) struct $name<T>(pub T);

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

json_responses! {
    /// A 200 response with the requested object.
    Found OK;
    /// A 201 response with the new object.
    Created CREATED;
    /// A 202 response with the result of an operation that may have partly failed.
    Accepted ACCEPTED;
}

/// A 200 response without a body.
pub(super) struct Done;

impl ResponseBody for Done {
    const STATUS: StatusCode = StatusCode::OK;

    fn schema(_: &mut SchemaGenerator) -> Option<Schema> {
        None
    }

    fn response(self) -> Response {
        Self::STATUS.into_response()
    }
}

/// A 204 response to a successful deletion.
pub(super) struct Removed;

impl ResponseBody for Removed {
    const STATUS: StatusCode = StatusCode::NO_CONTENT;

    fn schema(_: &mut SchemaGenerator) -> Option<Schema> {
        None
    }

    fn response(self) -> Response {
        Self::STATUS.into_response()
    }
}
