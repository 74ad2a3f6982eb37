//! Limits the memory that the requests of a port can take, as axum middleware.
//!
//! Some roles depend on the body, so a handler must decode a request before it can refuse it. This layer therefore reads the
//! body first, within the limits of the caller's role, and lets the request run when its pool has the memory to decode it.
mod items;
mod pool;
mod refusal;

use std::{sync::Arc, time::Duration};

use axum::{
    Extension,
    body::{Body, BodyDataStream, HttpBody},
    extract::{Request, State},
    http::{StatusCode, Version, header::EXPECT, request::Parts},
    middleware::Next,
    response::Response,
};
use dm_proto::config::Role;
use futures::StreamExt;
use tokio::{sync::SemaphorePermit, time::timeout};
use tonic::Status;

use crate::{Caller, unknown_path::is_grpc};
use items::{GRPC_HEADER_BYTES, count_grpc_items, count_json_items, estimate_text_items, grpc_request_type};
use pool::{Eviction, Pool, Ticket};
use refusal::Refusal;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// The size limit of a request. It is large because task files can have many rules.
pub const MAX_REQUEST_BYTES: usize = 16 * MIB;
const MAX_ITEMS: usize = 250_000;
/// The limits of a viewer, whose largest request is a list of sources.
const MAX_VIEWER_BYTES: usize = 128 * KIB;
const MAX_VIEWER_ITEMS: usize = 10_000;

/// The estimated memory of a request's headers and task.
const COST_PER_REQUEST: usize = 32 * KIB;
/// Decoding, translating and forwarding a request each copy its text.
const COST_PER_BYTE: usize = 8;
const COST_PER_ITEM: usize = 256;
/// A request that costs more, or that is larger than a viewer's, uses the pool for large requests.
const MAX_SMALL_COST: usize = MIB;

/// The time for a complete body, which is enough for the largest at 256 kbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long the rest of a refused body is read in total, and how long it may pause.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);
const DISCARD_PAUSE: Duration = Duration::from_secs(5);

/// Builds the response to a refused HTTP request, in the error format of its path.
type HttpError = fn(&str, StatusCode, Status) -> Response;

/// The memory for the requests of one port. Viewers, small requests and large requests cannot take each other's share.
pub struct RequestBudget {
    viewers: Pool,
    small: Pool,
    large: Pool,
    is_exempt: fn(&str) -> bool,
    http_error: HttpError,
}

/// A request that may run.
struct Admitted<'a> {
    body: Vec<u8>,
    permit: SemaphorePermit<'a>,
}

impl RequestBudget {
    /// Creates the budget of a port. A path may be exempt only if it reads no body, or if only members may request it.
    pub fn new(is_exempt: fn(&str) -> bool, http_error: HttpError) -> Arc<Self> {
        Arc::new(Self {
            viewers: Pool::new(8 * MIB, 16 * MIB, Eviction::Largest),
            small: Pool::new(8 * MIB, 24 * MIB, Eviction::Largest),
            large: Pool::new(34 * MIB, 96 * MIB, Eviction::Newest),
            is_exempt,
            http_error,
        })
    }

    /// Passes a request to `next` with its complete body, or refuses it. Use it with `axum::middleware::from_fn_with_state`,
    /// inside [`Authentication`](crate::Authentication), which names the original caller of a forwarded request.
    pub async fn check(
        State(budget): State<Arc<Self>>,
        Extension(caller): Extension<Caller>,
        request: Request,
        next: Next,
    ) -> Response {
        if (budget.is_exempt)(request.uri().path()) {
            return next.run(request).await;
        }

        let expects_grpc = is_grpc(&request);
        let (parts, body) = request.into_parts();
        let mut chunks = body.into_data_stream();

        if let Err(refusal) = check_announced_size(&caller, &parts, &chunks) {
            // A client that waits for `100 Continue` has not sent its body.
            if !parts.headers.contains_key(EXPECT) {
                discard_body(&parts, chunks).await;
            }
            return refusal.into_response(&caller, parts.uri.path(), expects_grpc, budget.http_error);
        }

        match budget.admit(&caller, parts.uri.path(), &mut chunks).await {
            Ok(Admitted { body, permit }) => {
                let response = next.run(Request::from_parts(parts, Body::from(body))).await;
                drop(permit);
                response
            }
            Err(refusal) => {
                discard_body(&parts, chunks).await;
                refusal.into_response(&caller, parts.uri.path(), expects_grpc, budget.http_error)
            }
        }
    }

    /// Reads and measures the body, and waits for the memory to process it.
    async fn admit(
        &self,
        caller: &Caller,
        path: &str,
        chunks: &mut BodyDataStream,
    ) -> Result<Admitted<'_>, Refusal> {
        // A worker-only host has the size limits of a viewer, but viewers must not delay its registration.
        let pool = if caller.role == Role::Viewer { &self.viewers } else { &self.small };
        let mut ticket = pool.enter(COST_PER_REQUEST);
        let reading = timeout(BODY_TIMEOUT, self.read_body(caller, path, chunks, &mut ticket));
        let body = reading.await.map_err(|_| Refusal::Incomplete)??;

        let cost = estimate_cost(caller, path, &body)?;
        if caller.role >= Role::Operator && body.len() <= MAX_VIEWER_BYTES && cost > MAX_SMALL_COST {
            ticket = self.large.enter(COST_PER_REQUEST + body.len());
        }
        let permit = ticket.start(cost).await.ok_or(Refusal::Busy)?;
        Ok(Admitted { body, permit })
    }

    /// Reads the body and charges it to `ticket`, which moves to the pool for large requests when necessary.
    async fn read_body<'a>(
        &'a self,
        caller: &Caller,
        path: &str,
        chunks: &mut BodyDataStream,
        ticket: &mut Ticket<'a>,
    ) -> Result<Vec<u8>, Refusal> {
        let mut body = Vec::new();
        while let Some(chunk) =
            ticket.evicted.run_until_cancelled(chunks.next()).await.ok_or(Refusal::Busy)?
        {
            let chunk = chunk.map_err(|_| Refusal::Incomplete)?;
            let length = body.len() + chunk.len();
            check_size(caller, path, length)?;

            if body.len() <= MAX_VIEWER_BYTES && length > MAX_VIEWER_BYTES {
                *ticket = self.large.enter(COST_PER_REQUEST + length);
            } else {
                ticket.grow(chunk.len());
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }
}

/// Checks the `Content-Length`, if the request has one.
fn check_announced_size(caller: &Caller, parts: &Parts, chunks: &BodyDataStream) -> Result<(), Refusal> {
    let announced = usize::try_from(HttpBody::size_hint(chunks).lower()).unwrap_or(usize::MAX);
    check_size(caller, parts.uri.path(), announced)
}

fn check_size(caller: &Caller, path: &str, bytes: usize) -> Result<(), Refusal> {
    if caller.role < Role::Operator && bytes > MAX_VIEWER_BYTES {
        return Err(Refusal::NotForViewers);
    }
    if bytes <= MAX_REQUEST_BYTES {
        return Ok(());
    }

    // The limit of a gRPC message excludes its header.
    let is_within_header =
        bytes <= MAX_REQUEST_BYTES + GRPC_HEADER_BYTES && grpc_request_type(path).is_some();
    if is_within_header { Ok(()) } else { Err(Refusal::TooLarge) }
}

/// Returns the memory that the request is expected to take, unless it has too many items.
fn estimate_cost(caller: &Caller, path: &str, body: &[u8]) -> Result<usize, Refusal> {
    if body.is_empty() {
        return Ok(COST_PER_REQUEST);
    }

    let mut items = match grpc_request_type(path) {
        Some(request_type) => count_grpc_items(&request_type, body, MAX_ITEMS),
        None => count_json_items(body).map_err(|_| Refusal::TooDeep)?,
    };
    if items > MAX_ITEMS {
        return Err(Refusal::TooManyItems);
    }

    // A viewer's text reaches no YAML or SQL parser.
    if caller.role >= Role::Operator {
        items = items.max(estimate_text_items(body, MAX_ITEMS));
    } else if items > MAX_VIEWER_ITEMS {
        return Err(Refusal::NotForViewers);
    }
    Ok(COST_PER_REQUEST + body.len() * COST_PER_BYTE + items * COST_PER_ITEM)
}

/// Reads the rest of a refused body without keeping it. Closing an HTTP/1 connection with unread data would reset it, and
/// the client would lose the response. HTTP/2 cancels only the stream.
async fn discard_body(parts: &Parts, mut chunks: BodyDataStream) {
    if parts.version == Version::HTTP_2 {
        return;
    }
    let discarding = async { while let Ok(Some(Ok(_))) = timeout(DISCARD_PAUSE, chunks.next()).await {} };
    // The response is sent in either case.
    let _ = timeout(DISCARD_TIMEOUT, discarding).await;
}
