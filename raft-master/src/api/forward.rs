//! Serves calls at the leader: here, or by forwarding them to another master.
use std::{collections::BTreeMap, future::Future, pin::Pin, sync::Arc, time::Duration};

use dm_consensus::Member;
use dm_net::Caller;
use dm_proto::{
    error::{Code, Error},
    error_text::has_code,
    pb::master_client::MasterClient,
};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{
    Request, Response, Status,
    transport::{Channel, Endpoint},
};
use tracing::{debug, info};

use crate::{call::Call, context::LeaderContext, node::Node, problem::Problem};

/// Client of another master.
pub type Client = MasterClient<Channel>;
/// A call that another master serves.
pub type Forwarded<A> = Pin<Box<dyn Future<Output = Result<Response<A>, Status>> + Send>>;

/// A call may not be forwarded more often: the masters disagree about who leads if it would.
const MAX_HOPS: u32 = 3;
/// Deadline of a call.
const CALL_DEADLINE: Duration = Duration::from_secs(120);
/// Longest wait for a leader when none has answered for a while; dmctl has the answer within a second then.
const SHORT_PATIENCE: Duration = Duration::from_millis(800);
/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(25);
/// Largest request or answer between masters.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// An answer of the service.
pub trait Answer {
    /// The request was refused, for this reason.
    fn refused(msg: String) -> Self;
}

/// What a handler gives: the answer's message, or with metadata beside it.
pub struct Reply<A>(pub Response<A>);

impl<A> From<A> for Reply<A> {
    fn from(answer: A) -> Self {
        Self(Response::new(answer))
    }
}

/// Serves calls at the leader.
pub struct Forwarder {
    node: Arc<Node>,
    channels: Mutex<BTreeMap<String, Channel>>,
    /// When a leader last answered a call, here or elsewhere.
    leader_answered: Mutex<Instant>,
}

/// Outcome of one attempt.
enum Attempt<T> {
    Answered(Result<Response<T>, Status>),
    /// No leader answered; the reason is for the log.
    NoLeader {
        reason: String,
        /// The call may have been carried out.
        perhaps_done: bool,
    },
    /// The master that should lead has already waited for a leader.
    GaveUp,
}

impl<T> Attempt<T> {
    /// No master has begun to carry out the call.
    fn not_begun(reason: impl Into<String>) -> Self {
        Self::NoLeader { reason: reason.into(), perhaps_done: false }
    }

    /// The attempt ended without an answer.
    fn interrupted(reason: impl Into<String>) -> Self {
        Self::NoLeader { reason: reason.into(), perhaps_done: true }
    }
}

impl Forwarder {
    /// For one master.
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, channels: Mutex::default(), leader_answered: Mutex::new(Instant::now()) }
    }

    /// Runs `handle` when this master leads, else `forward` with a client of the leader; again after an election. What a call changes it
    /// changes once ([`Call::id`]), so an attempt whose outcome is unknown is repeated.
    pub async fn serve<Q, A, H, R>(
        &self,
        request: Request<Q>,
        caller: Caller,
        handle: impl Fn(LeaderContext, Q) -> H,
        forward: impl Fn(Client, Request<Q>) -> Forwarded<A>,
    ) -> Result<Response<A>, Status>
    where
        Q: Clone,
        A: Answer,
        H: Future<Output = Result<R, Problem>> + Send,
        R: Into<Reply<A>>,
    {
        let mut call = Call::new(request.metadata(), caller);
        let message = request.into_inner();
        let begun = Instant::now();
        let mut without_leader: Option<Instant> = None;
        loop {
            let attempt = async {
                match LeaderContext::open(&self.node).await {
                    Ok(ctx) => serve_here(ctx.for_call(&call), message.clone(), &handle).await,
                    Err(Problem::NotLeader) => self.forward(&call, &message, &forward).await,
                    Err(problem) => Attempt::not_begun(format!("{problem:?}")),
                }
            };
            let left = CALL_DEADLINE.saturating_sub(begun.elapsed());
            let (reason, perhaps_done) = match tokio::time::timeout(left, attempt).await {
                Err(_) => {
                    let message = "the call took too long; what it asked for may still be done";
                    return Err(Status::unknown(Error::new(Code::StageNotReached, message).to_string()));
                }
                Ok(Attempt::Answered(answer)) => {
                    *self.leader_answered.lock() = Instant::now();
                    return answer;
                }
                Ok(Attempt::GaveUp) => return Err(no_leader()),
                Ok(Attempt::NoLeader { reason, perhaps_done }) => (reason, perhaps_done),
            };
            if call.hops > 0 {
                // The master that forwarded the call tries again, perhaps at another master. A second attempt from here could be carried
                // out after the call was answered.
                return Err(Status::unavailable(reason));
            }
            let since = *without_leader.get_or_insert_with(Instant::now);
            if self.node.stopping.is_cancelled() || since.elapsed() >= self.patience(since) {
                info!(%reason, "a call found no leader");
                return Err(no_leader());
            }
            debug!(%reason, "no leader yet");
            if perhaps_done {
                call.mark_repeated();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// How long a call waits for a leader. When a leader answered recently, an election is probably running. Otherwise the majority is more
    /// likely gone, and the client learns that within a second.
    fn patience(&self, since: Instant) -> Duration {
        let answered = *self.leader_answered.lock();
        let patience = self.node.settings.timing.election_patience;
        match since.saturating_duration_since(answered) < patience * 5 {
            true => patience,
            false => patience.min(SHORT_PATIENCE),
        }
    }

    async fn forward<Q: Clone, A>(
        &self,
        call: &Call,
        message: &Q,
        forward: impl Fn(Client, Request<Q>) -> Forwarded<A>,
    ) -> Attempt<A> {
        let mut leadership = self.node.consensus.leadership();
        let now = leadership.borrow_and_update().clone();
        let Some(leader) = now.leader.filter(|_| !now.is_leader) else {
            return Attempt::not_begun("no leader is known");
        };
        if call.hops >= MAX_HOPS {
            return Attempt::GaveUp;
        }
        let channel = match self.channel(&leader) {
            Ok(channel) => channel,
            Err(error) => return Attempt::not_begun(error.to_string()),
        };
        let client = MasterClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let answer = forward(client, call.forward(message.clone()));
        let other_leader =
            leadership.wait_for(|l| l.is_leader || l.leader.as_ref().is_some_and(|m| m.id != leader.id));
        tokio::select! {
            biased;
            answer = answer => match answer {
                // Not carried out, or interrupted: the leader died or another one was elected.
                Err(status) if status.code() == tonic::Code::Unavailable || is_transport(&status) => {
                    Attempt::interrupted(format!("{}: {status}", leader.client_addr))
                }
                Err(status) if has_code(status.message(), Code::NotLeader) => match self.still_leads(&leader) {
                    true => Attempt::GaveUp,
                    false => Attempt::interrupted(status.message()),
                },
                answer => Attempt::Answered(answer),
            },
            _ = other_leader => Attempt::interrupted("another leader was elected meanwhile"),
        }
    }

    /// Whether this master still takes that one for the leader.
    fn still_leads(&self, leader: &Member) -> bool {
        let leadership = self.node.consensus.leadership();
        let now = leadership.borrow();
        !now.is_leader && now.leader.as_ref().is_some_and(|m| m.id == leader.id)
    }

    /// The connection to a master; made when first used, and again whenever it broke.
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
            // So that a frozen master is noticed before the next call needs the connection.
            .keep_alive_while_idle(true);
        let channel = self.node.settings.security.connect_lazy(channel);
        channels.insert(leader.client_addr.clone(), channel.clone());
        Ok(channel)
    }
}

async fn serve_here<Q, A, H, R>(
    ctx: LeaderContext,
    message: Q,
    handle: impl Fn(LeaderContext, Q) -> H,
) -> Attempt<A>
where
    A: Answer,
    H: Future<Output = Result<R, Problem>> + Send,
    R: Into<Reply<A>>,
{
    let end = ctx.leader.end.clone();
    // A handler must not go on after this master has lost leadership.
    tokio::select! {
        () = end.cancelled() => Attempt::interrupted("this master lost leadership"),
        answer = Box::pin(handle(ctx, message)) => match answer {
            Ok(reply) => Attempt::Answered(Ok(reply.into().0)),
            Err(Problem::Refused(error)) => Attempt::Answered(Ok(Response::new(A::refused(error.to_string())))),
            Err(problem) => Attempt::interrupted(format!("{problem:?}")),
        },
    }
}

/// Whether the client made the status because the connection failed. Otherwise the master has sent it.
fn is_transport(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// DM's error for a call without a leader.
fn no_leader() -> Status {
    let error = Error::new(Code::NotLeader, "master is not leader, and can't forward request to leader");
    Status::unknown(error.to_string())
}
