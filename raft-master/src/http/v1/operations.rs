//! The registry of API operations. Registering an operation creates both its route and its entry in the
//! OpenAPI document.
use std::{cell::RefCell, future::Future, sync::Arc};

use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{MethodFilter, on},
};
use futures::future::BoxFuture;
use schemars::{Schema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use super::{
    api_error::ApiError,
    bodies::{RequestBody, ResponseBody, is_blank},
    client::Client,
    parameters::{Parameters, Query},
    schema::ErrorWithMessage,
};
use crate::http::{
    origin::{cross_origin_message, is_cross_origin},
    request_body,
};

/// The parts of an operation's OpenAPI entry that do not follow from its types.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OperationInfo {
    /// `operationId`.
    pub id: &'static str,
    /// A one-sentence summary.
    pub summary: &'static str,
    /// The query parameters.
    pub query: &'static [Query],
    /// The error statuses other than 400 and 503.
    pub errors: &'static [u16],
}

/// Decodes a request's body, records its unknown fields, and starts the operation. The type is the same for all
/// operations, so that the code around them is compiled once.
type Handler =
    Arc<dyn Fn(Client, Parameters, &[u8], &RefCell<Vec<String>>) -> Result<Handling, ApiError> + Send + Sync>;
type Handling = BoxFuture<'static, Result<Response, ApiError>>;

/// The routes and the OpenAPI document.
pub(super) struct Operations {
    router: Router<Arc<Client>>,
    schemas: SchemaGenerator,
    paths: Map<String, Value>,
}

impl Operations {
    pub(super) fn new() -> Self {
        let schemas = SchemaSettings::openapi3().into_generator();
        Self { router: Router::new(), schemas, paths: Map::new() }
    }

    /// Registers the route of an operation and adds it to the OpenAPI document.
    pub(super) fn add<T, G, F, R>(
        &mut self,
        method: Method,
        path: &'static str,
        info: OperationInfo,
        handler: F,
    ) where
        T: RequestBody,
        G: ResponseBody,
        F: Fn(Client, Parameters, T) -> R + Send + Sync + 'static,
        R: Future<Output = Result<G, ApiError>> + Send + 'static,
    {
        let success = (G::STATUS, G::schema(&mut self.schemas));
        let described = self.describe(path, info, success, T::schema);
        let handler: Handler = Arc::new(move |client, parameters, body, unknown| {
            let handling = handler(client, parameters, T::read(body, unknown)?);
            Ok(Box::pin(async move { handling.await.map(G::response) }))
        });
        self.register(method, path, info, described, handler);
    }

    fn register(
        &mut self,
        method: Method,
        path: &'static str,
        info: OperationInfo,
        described: Value,
        handler: Handler,
    ) {
        let item = self.paths.entry(path).or_insert_with(|| json!({}));
        item[method.as_str().to_lowercase()] = described;

        let Ok(filter) = MethodFilter::try_from(method) else { return };
        let serve = move |State(client): State<Arc<Client>>, request: Request| {
            let handler = handler.clone();
            async move {
                let mut unknown = Vec::new();
                let result = serve(&client, request, info.query, handler, &mut unknown).await;
                let mut response = result.unwrap_or_else(ApiError::into_response);
                if let Some(warning) = unknown_fields_warning(&unknown) {
                    response.headers_mut().insert(header::WARNING, warning);
                }
                response
            }
        };
        self.router = std::mem::take(&mut self.router).route(path, on(filter, serve));
    }

    /// Builds the OpenAPI entry of an operation from the schemas of its response and its request.
    fn describe(
        &mut self,
        path: &str,
        info: OperationInfo,
        (status, response): (StatusCode, Option<Schema>),
        request: fn(&mut SchemaGenerator) -> Option<(Schema, bool)>,
    ) -> Value {
        let in_path = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let in_path = in_path.map(|name| {
            let schema = json!({ "type": "string", "minLength": 1 });
            json!({ "name": name, "in": "path", "required": true, "schema": schema })
        });
        let parameters: Vec<Value> = in_path.chain(info.query.iter().map(|q| q.describe())).collect();

        let content = |schema: Value| json!({ "application/json": { "schema": schema } });
        let mut responses = Map::new();
        let mut success = json!({ "description": "Done." });
        if let Some(schema) = response {
            success["content"] = content(schema.to_value());
        }
        responses.insert(status.as_u16().to_string(), success);

        let error = content(self.schemas.subschema_for::<ErrorWithMessage>().to_value());
        for status in [400, 503].iter().chain(info.errors) {
            let description = match status {
                400 => "The request is invalid.",
                404 => "An object that the request names does not exist.",
                409 => "The object already exists, or its state does not allow the operation.",
                501 => "This version does not support the request.",
                503 => "The leader or a required worker is unavailable. Retry later.",
                _ => "An error.",
            };
            responses.insert(status.to_string(), json!({ "description": description, "content": error }));
        }

        let tag = path.split('/').nth(1).unwrap_or_default();
        let mut operation = json!({
            "operationId": info.id,
            "summary": info.summary,
            "tags": [tag],
            "parameters": parameters,
            "responses": responses,
        });
        if let Some((schema, required)) = request(&mut self.schemas) {
            operation["requestBody"] = json!({ "required": required, "content": content(schema.to_value()) });
        }
        operation
    }

    /// Returns the router and the OpenAPI document.
    pub(super) fn finish(mut self) -> (Router<Arc<Client>>, Value) {
        let document = json!({
            "openapi": "3.0.3",
            "info": {
                "title": "raft-dm",
                "description": "Manages the sources, tasks and members of a migration cluster. Every master accepts \
                 requests.",
                "version": env!("CARGO_PKG_VERSION"),
            },
            "servers": [{ "url": "/api/v1" }],
            "paths": self.paths,
            "components": { "schemas": self.schemas.take_definitions(true) },
        });
        (self.router, document)
    }
}

/// Validates the origin, parameters and body of a request, then calls `handler`. Stores the names of ignored
/// body fields in `unknown`.
async fn serve(
    client: &Client,
    request: Request,
    query: &[Query],
    handler: Handler,
    unknown: &mut Vec<String>,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let settings = &client.node.settings;
    let advertised = (settings.security.scheme() == "http").then_some(settings.advertise.as_str());
    if parts.method != Method::GET && is_cross_origin(&parts, advertised, &settings.allowed_origins) {
        let message = cross_origin_message(&parts);
        return Err(ApiError { status: StatusCode::FORBIDDEN, code: 0, message });
    }

    let parameters = Parameters::from_request(&mut parts, query).await?;
    let body = request_body::read(body).await?;
    let json = parts.headers.get(header::CONTENT_TYPE).and_then(|v| v.to_str().ok());
    // Browsers send other content types across origins without a preflight request, so a body must be declared as JSON.
    if !is_blank(&body)
        && !json.is_some_and(|t| t.trim_start().to_lowercase().starts_with("application/json"))
    {
        return Err(ApiError::bad_request(
            "a request with a body requires the header `Content-Type: application/json`",
        ));
    }

    let ignored = RefCell::default();
    let handling = handler(client.for_request(parts.extensions), parameters, &body, &ignored);
    *unknown = ignored.into_inner();
    drop(body);
    handling?.await
}

/// Builds a Kubernetes-style `Warning` header that lists the first few ignored fields. Returns `None` if
/// there are none.
fn unknown_fields_warning(unknown: &[String]) -> Option<HeaderValue> {
    if unknown.is_empty() {
        return None;
    }

    let names: Vec<String> = unknown.iter().take(8).map(|n| n.chars().take(96).collect()).collect();
    let is_unsafe_in_header = |c: char| !c.is_ascii_graphic() && c != ' ' || "\"\\".contains(c);
    let names = names.join(", ").replace(is_unsafe_in_header, "?");
    let text = format!("299 - \"unknown fields were ignored: {names}\"");
    HeaderValue::try_from(text).ok()
}

/// Responds with 404 to a request for an unknown path.
pub(super) async fn unknown_operation() -> Response {
    let message = "unknown API operation; see /api/v1/docs for the list of operations".to_owned();
    ApiError { status: StatusCode::NOT_FOUND, code: 0, message }.into_response()
}
