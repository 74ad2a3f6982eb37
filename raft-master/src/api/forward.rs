//! Routes each call to the leader. A call is handled locally on the leader and forwarded on a follower.
use std::{any::Any, collections::BTreeMap, future::Future, sync::Arc, time::Duration};

use dm_consensus::Member;
use dm_net::Caller;
use dm_proto::{
    error::{Code, Error},
    error_text::has_code,
    metadata::FORWARDING_CLUSTER,
    pb::master_client::MasterClient,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{
    Request, Response, Status,
    transport::{Channel, Endpoint},
};
use tracing::{debug, info};

use super::quorum_loss::no_leader_status;
use crate::{call::Call, context::LeaderContext, handler_error::HandlerError, node::Node};

/// Client of another master.
pub(super) type Client = MasterClient<Channel>;
/// A call that another master serves.
pub(super) type Forwarded<A> = BoxFuture<'static, Result<Response<A>, Status>>;

/// The number of times that a call may be forwarded. More hops mean that the masters disagree about the
/// leader.
const MAX_HOPS: u32 = 3;
/// The time limit of a call, including all retries.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a call waits for a leader if none has responded recently, so that dmctl fails within a second.
const SHORT_LEADER_TIMEOUT: Duration = Duration::from_millis(800);
const RETRY_DELAY: Duration = Duration::from_millis(25);
/// The size limit of requests and responses between masters.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// A response message of the master service.
pub(super) trait ServiceResponse {
    /// Builds the response to a request that was rejected with `msg`.
    fn rejected(msg: String) -> Self;
}

/// The result of a handler: the response message and optional metadata.
pub(super) struct Reply<A>(pub Response<A>);

impl<A> From<A> for Reply<A> {
    fn from(response: A) -> Self {
        Self(Response::new(response))
    }
}

/// Routes calls to the leader and retries them across elections.
pub(super) struct Forwarder {
    node: Arc<Node>,
    channels: Mutex<BTreeMap<String, Channel>>,
    /// When a leader last responded to a call that this master received.
    last_leader_response: Mutex<Instant>,
}

/// The `Response` of any RPC.
type AnyResponse = Box<dyn Any + Send>;

/// One request without its message types, so that the routing is compiled once and not for each RPC.
struct Rpc<'a> {
    time_limit: Duration,
    /// Runs the handler on this master. A rejection becomes a response.
    handle: &'a (dyn Fn(LeaderContext) -> PendingResponse<HandlerError> + Sync),
    /// Sends the request to the leader, with the given metadata.
    forward: &'a (dyn Fn(Client, Request<()>) -> PendingResponse<Status> + Sync),
}

type PendingResponse<E> = BoxFuture<'static, Result<AnyResponse, E>>;

/// Outcome of one attempt.
enum Attempt {
    Answered(Result<AnyResponse, Status>),
    /// No leader responded. The reason is only logged.
    NoLeader {
        reason: String,
        /// Whether the call may have taken effect.
        maybe_applied: bool,
    },
    /// Retrying is useless: the hop limit is reached, or the presumed leader has already waited for a leader.
    GaveUp,
}

impl Attempt {
    /// Creates the outcome of an attempt that no master started to execute.
    fn not_started(reason: impl Into<String>) -> Self {
        Self::NoLeader { reason: reason.into(), maybe_applied: false }
    }

    /// Creates the outcome of an attempt that ended without a response and may have taken effect.
    fn interrupted(reason: impl Into<String>) -> Self {
        Self::NoLeader { reason: reason.into(), maybe_applied: true }
    }
}

impl Forwarder {
    /// Creates the forwarder of `node`.
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, channels: Mutex::default(), last_leader_response: Mutex::new(Instant::now()) }
    }

    /// Runs `handle` if this master leads, otherwise `forward` with a client of the leader. Retries after an
    /// election, even if the outcome is unknown, because [`Call::id`] makes the call idempotent.
    pub(super) async fn serve<Q, A, H, R>(
        &self,
        request: Request<Q>,
        caller: Caller,
        time_limit: Duration,
        supplies_password: bool,
        handle: impl Fn(LeaderContext, Q) -> H + Sync,
        forward: impl Fn(Client, Request<Q>) -> Forwarded<A> + Sync,
    ) -> Result<Response<A>, Status>
    where
        Q: Clone + Sync,
        A: ServiceResponse + Send + 'static,
        H: Future<Output = Result<R, HandlerError>> + Send + 'static,
        R: Into<Reply<A>>,
    {
        let mut call = Call::new(request.metadata(), caller);
        call.supplies_password = supplies_password;
        let message = request.into_inner();

        let rpc = Rpc {
            time_limit,
            handle: &|ctx| {
                let handling = handle(ctx, message.clone());
                Box::pin(async move {
                    let response = match handling.await {
                        Ok(reply) => reply.into().0,
                        Err(HandlerError::Refused(error)) => Response::new(A::rejected(error.to_string())),
                        Err(problem) => return Err(problem),
                    };
                    Ok(Box::new(response) as AnyResponse)
                })
            },
            forward: &|client, request| {
                let forwarding = forward(client, request.map(|()| message.clone()));
                Box::pin(async move { Ok(Box::new(forwarding.await?) as AnyResponse) })
            },
        };

        match self.route(call, &rpc).await?.downcast() {
            Ok(response) => Ok(*response),
            Err(_) => Err(Status::internal("the response has the type of another RPC")),
        }
    }

    /// Attempts the call until a leader responds, or until no leader can be expected.
    fn route<'a>(&'a self, mut call: Call, rpc: &'a Rpc<'a>) -> BoxFuture<'a, Result<AnyResponse, Status>> {
        Box::pin(async move {
            let started = Instant::now();
            let mut without_leader: Option<Instant> = None;
            loop {
                let attempt = async {
                    match LeaderContext::open(&self.node).await {
                        Ok(ctx) => serve_locally(ctx.for_call(&call), rpc).await,
                        Err(HandlerError::NotLeader) => self.forward(&call, rpc).await,
                        Err(problem) => Attempt::not_started(format!("{problem:?}")),
                    }
                };
                let left = rpc.time_limit.saturating_sub(started.elapsed());
                let (reason, maybe_applied) = match tokio::time::timeout(left, attempt).await {
                    Err(_) => {
                        let message =
                            "the request timed out on the master; the operation may still take effect";
                        let error = Error::new(Code::StageNotReached, message).with_workaround(
                            "Before you retry, check the result with `query-status` or `list-member`.",
                        );
                        return Err(Status::unknown(error.to_string()));
                    }
                    Ok(Attempt::Answered(response)) => {
                        *self.last_leader_response.lock() = Instant::now();
                        return response;
                    }
                    Ok(Attempt::GaveUp) => return Err(Box::pin(no_leader_status(&self.node)).await),
                    Ok(Attempt::NoLeader { reason, maybe_applied }) => (reason, maybe_applied),
                };

                if call.hops > 0 {
                    // Leave the retry to the master that forwarded the call. A retry from here could take effect
                    // after the client has received its response.
                    return Err(Status::unavailable(reason));
                }

                let since = *without_leader.get_or_insert_with(Instant::now);
                if self.node.stopping.is_cancelled() || since.elapsed() >= self.leader_timeout(since) {
                    info!(%reason, "request failed because no leader is available");
                    return Err(Box::pin(no_leader_status(&self.node)).await);
                }
                debug!(%reason, "no leader yet");
                if maybe_applied {
                    call.mark_retry();
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        })
    }

    /// Returns how long a call waits for a leader. If a leader responded recently, an election is probably in
    /// progress. Otherwise, the quorum is probably lost and the call fails within a second.
    fn leader_timeout(&self, since: Instant) -> Duration {
        let answered = *self.last_leader_response.lock();
        let election_timeout = self.node.settings.timing.leader_wait_timeout;
        let had_leader_recently = since.saturating_duration_since(answered) < election_timeout * 5;
        if had_leader_recently { election_timeout } else { election_timeout.min(SHORT_LEADER_TIMEOUT) }
    }

    /// Forwards the call to the known leader once. Abandons the attempt if another leader is elected.
    async fn forward(&self, call: &Call, rpc: &Rpc<'_>) -> Attempt {
        let mut leadership = self.node.consensus.leadership();
        let current = leadership.borrow_and_update().clone();
        let leader = match current.leader {
            Some(leader) if !current.is_leader => leader,
            _ => return Attempt::not_started("no leader is known"),
        };
        if call.hops >= MAX_HOPS {
            return Attempt::GaveUp;
        }

        let channel = match self.channel(&leader) {
            Ok(channel) => channel,
            Err(error) => return Attempt::not_started(error.to_string()),
        };
        let client = MasterClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let mut request = call.forward(());
        if let Some(Ok(cluster)) = self.node.consensus.cluster_id().map(|id| id.parse()) {
            request.metadata_mut().insert(FORWARDING_CLUSTER, cluster);
        }

        let response = (rpc.forward)(client, request);
        let other_leader =
            leadership.wait_for(|l| l.is_leader || l.leader.as_ref().is_some_and(|m| m.id != leader.id));
        let attempt = tokio::select! {
            biased;
            response = response => match response {
                // The leader died or was replaced, before or during the call.
                Err(status) if status.code() == tonic::Code::Unavailable || is_transport_error(&status) => {
                    Attempt::interrupted(format!("{}: {status}", leader.client_addr))
                }
                Err(status) if has_code(status.message(), Code::NotLeader) => {
                    if self.still_leads(&leader) { Attempt::GaveUp } else { Attempt::interrupted(status.message()) }
                }
                response => Attempt::Answered(response),
            },
            _ = other_leader => Attempt::interrupted("another leader was elected during the call"),
        };

        // A connection that was opened while DNS was outdated leads to the wrong process, and stays healthy. So the
        // connection is discarded after any failure.
        if !matches!(attempt, Attempt::Answered(Ok(_))) {
            self.channels.lock().remove(&leader.client_addr);
        }
        attempt
    }

    /// Returns true if this master still considers `leader` the leader.
    fn still_leads(&self, leader: &Member) -> bool {
        let leadership = self.node.consensus.leadership();
        let now = leadership.borrow();
        !now.is_leader && now.leader.as_ref().is_some_and(|m| m.id == leader.id)
    }

    /// Returns the cached channel to `leader`. The channel connects on first use and reconnects after a
    /// failure.
    fn channel(&self, leader: &Member) -> Result<Channel, tonic::transport::Error> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&leader.client_addr) {
            return Ok(channel.clone());
        }
        let channel = Endpoint::from_shared(format!("http://{}", leader.client_addr))?
            .connect_timeout(Duration::from_millis(500))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_millis(500))
            .keep_alive_timeout(Duration::from_secs(1))
            // Detect a frozen master before the next call needs the connection.
            .keep_alive_while_idle(true);
        let channel = self.node.settings.security.connect_lazy(channel);
        channels.insert(leader.client_addr.clone(), channel.clone());
        Ok(channel)
    }
}

/// Runs the handler on this master. Any error makes the call eligible for a retry.
async fn serve_locally(ctx: LeaderContext, rpc: &Rpc<'_>) -> Attempt {
    let end = ctx.leader.cancel.clone();
    // A handler must not continue after this master has lost leadership.
    tokio::select! {
        () = end.cancelled() => Attempt::interrupted("this master lost leadership"),
        response = (rpc.handle)(ctx) => match response {
            Ok(response) => Attempt::Answered(Ok(response)),
            Err(problem) => Attempt::interrupted(format!("{problem:?}")),
        },
    }
}

/// Returns true if the status comes from a failed connection rather than from the remote master.
fn is_transport_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}
