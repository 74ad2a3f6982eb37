//! Exposes gRPC methods as JSON over HTTP, using protobuf reflection.
use std::sync::{Arc, LazyLock};

use axum::{
    RequestPartsExt,
    body::Body,
    extract::{Path, Query, Request},
    handler::Handler,
    http::{HeaderName, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use dm_proto::{config::did_you_mean, metadata::FORGET_META};
use futures::future::BoxFuture;
use prost::{DecodeError, Message};
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions,
};
use serde_json::{Map, Serializer, Value, json};
use tonic::{Code, Status, metadata::MetadataMap};

use super::request_body;
use crate::api::MasterService;

type RpcFuture<'a, A> = BoxFuture<'a, Result<tonic::Response<A>, Status>>;

/// The JSON format of responses.
#[derive(Clone, Copy)]
pub(super) enum JsonStyle {
    /// The format of DM's gateway: indented, with 64-bit integers as strings.
    Gateway,
    /// For the web page: compact, all numbers as numbers.
    Page,
}

/// Builds HTTP handlers for gRPC methods.
#[derive(Clone)]
pub(super) struct JsonRpc {
    pub service: Arc<MasterService>,
    pub form: JsonStyle,
}

/// Calls a gRPC method with an encoded request, and returns the encoded response.
type EncodedCall = Arc<dyn Fn(Arc<MasterService>, tonic::Request<Vec<u8>>) -> EncodedResponse + Send + Sync>;
type EncodedResponse = BoxFuture<'static, Result<Vec<u8>, Status>>;

/// The HTTP handler of a gRPC method. The type is the same for all methods, so that it is compiled once.
#[derive(Clone)]
pub(super) struct MethodHandler {
    rpc: JsonRpc,
    name: &'static str,
    call: EncodedCall,
    extra_fields: Option<ExtraFields>,
}

/// Derives additional fields of the JSON response from the encoded gRPC response.
type ExtraFields = fn(&[u8]) -> Result<Map<String, Value>, DecodeError>;

impl JsonRpc {
    /// Returns the HTTP handler for the gRPC method `name`, which `call` invokes.
    pub(super) fn handler<Q: Message + Default + 'static, A: Message + 'static>(
        &self,
        name: &'static str,
        call: fn(&MasterService, tonic::Request<Q>) -> RpcFuture<'_, A>,
    ) -> MethodHandler {
        let call: EncodedCall = Arc::new(move |service, request| {
            Box::pin(async move {
                let message = Q::decode(request.get_ref().as_slice()).map_err(internal_error)?;
                Ok(call(&service, request.map(|_| message)).await?.get_ref().encode_to_vec())
            })
        });
        MethodHandler { rpc: self.clone(), name, call, extra_fields: None }
    }
}

impl Handler<(), ()> for MethodHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, (): ()) -> Self::Future {
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            match self.respond(parts, body).await {
                Ok(text) => ([(header::CONTENT_TYPE, "application/json")], text).into_response(),
                Err(status) => error_response(&status),
            }
        })
    }
}

impl MethodHandler {
    /// Adds fields that the gRPC method does not have to each response.
    pub(super) fn with_extra_fields(self, extra_fields: ExtraFields) -> Self {
        Self { extra_fields: Some(extra_fields), ..self }
    }

    /// Calls the method, and returns its response as JSON.
    async fn respond(self, mut parts: Parts, body: Body) -> Result<Vec<u8>, Status> {
        let (input, output) = method_types(self.name)?;
        let message = decode_request(input, &mut parts, body).await?.encode_to_vec();

        let forget =
            parts.headers.remove(FORGET_META).map(|value| (HeaderName::from_static(FORGET_META), value));
        let metadata = MetadataMap::from_headers(forget.into_iter().collect());
        let request = tonic::Request::from_parts(metadata, parts.extensions, message);
        let response = (self.call)(self.rpc.service, request).await?;

        let text = encode_response(output, &response, self.rpc.form)?;
        let Some(extra_fields) = self.extra_fields else { return Ok(text) };
        let mut json: Map<String, Value> = serde_json::from_slice(&text).map_err(internal_error)?;
        json.extend(extra_fields(&response).map_err(internal_error)?);
        serde_json::to_vec(&json).map_err(internal_error)
    }
}

fn internal_error(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

/// Returns the descriptors of the request and the response of the gRPC method `name`.
fn method_types(name: &str) -> Result<(MessageDescriptor, MessageDescriptor), Status> {
    static POOL: LazyLock<Option<DescriptorPool>> =
        LazyLock::new(|| DescriptorPool::decode(dm_proto::DESCRIPTORS).ok());
    let service = POOL.as_ref().and_then(|pool| pool.get_service_by_name("pb.Master"));
    let method = service.and_then(|service| service.methods().find(|method| method.name() == name));
    method
        .map(|method| (method.input(), method.output()))
        .ok_or_else(|| internal_error(format!("unknown gRPC method {name}")))
}

/// Builds the request message from the JSON body, then overlays the query and path parameters.
async fn decode_request(
    kind: MessageDescriptor,
    parts: &mut Parts,
    body: Body,
) -> Result<DynamicMessage, Status> {
    let bad = |error: &dyn std::fmt::Display| Status::invalid_argument(error.to_string());
    let mut json: Map<String, Value> = match request_body::read(body).await?.trim_ascii() {
        [] => Map::new(),
        body => serde_json::from_slice(body).map_err(|e| bad(&e))?,
    };

    let query = parts.extract::<Query<Vec<(String, String)>>>().await.map_err(|e| bad(&e))?;
    let path = parts.extract::<Path<Vec<(String, String)>>>().await.map_err(|e| bad(&e))?;
    for (name, text) in query.0.into_iter().chain(path.0) {
        let field = kind.get_field_by_name(&name);
        let field = field.ok_or_else(|| unknown_field(&kind, &name))?;
        let value = parameter_value(&field, text);
        match json.get_mut(&name) {
            Some(Value::Array(list)) if field.is_list() => list.push(value),
            _ => {
                let value = if field.is_list() { json!([value]) } else { value };
                json.insert(name, value);
            }
        }
    }

    let is_known = |name: &str| kind.fields().any(|field| field.name() == name || field.json_name() == name);
    if let Some(name) = json.keys().find(|name| !is_known(name)) {
        return Err(unknown_field(&kind, name));
    }
    DynamicMessage::deserialize(kind, Value::Object(json)).map_err(|e| bad(&e))
}

fn unknown_field(kind: &MessageDescriptor, name: &str) -> Status {
    let suggestion = did_you_mean(name, kind.descriptor_proto().field.iter().map(|field| field.name()));
    Status::invalid_argument(format!("{} has no field `{name}`{suggestion}", kind.name()))
}

/// Converts a query or path parameter to the JSON value for `field`.
fn parameter_value(field: &FieldDescriptor, text: String) -> Value {
    match (field.kind(), text.parse::<i32>()) {
        (Kind::Bool, _) if ["true", "false"].contains(&text.as_str()) => Value::Bool(text == "true"),
        (Kind::Enum(_), Ok(number)) => number.into(),
        _ => text.into(),
    }
}

/// Encodes a response as JSON, with the protobuf field names and including default values.
fn encode_response(kind: MessageDescriptor, response: &[u8], form: JsonStyle) -> Result<Vec<u8>, Status> {
    let message = DynamicMessage::decode(kind, response).map_err(internal_error)?;
    let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false);
    let mut text = Vec::new();
    let written = match form {
        JsonStyle::Gateway => message.serialize_with_options(&mut Serializer::pretty(&mut text), &options),
        JsonStyle::Page => message.serialize_with_options(
            &mut Serializer::new(&mut text),
            &options.stringify_64_bit_integers(false),
        ),
    };
    written.map_err(internal_error)?;
    Ok(text)
}

/// Builds the response to an invalid request, with an HTTP status that no gRPC code maps to.
pub(super) fn invalid_request(http: StatusCode, error: &impl ToString) -> Response {
    (http, error_response(&Status::invalid_argument(error.to_string()))).into_response()
}

/// Converts a gRPC error to a `google.rpc.Status` response, with the HTTP status that gRPC gateways use.
pub(super) fn error_response(status: &Status) -> Response {
    let http = match status.code() {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Cancelled | Code::Unknown | Code::Internal | Code::DataLoss => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    };
    let body = json!({ "code": i32::from(status.code()), "message": status.message(), "details": [] });
    (http, axum::Json(body)).into_response()
}
