//! Handles requests from other members.
use std::{io, pin::pin, sync::Arc, time::Duration};

use axum::middleware::{Next, from_fn};
use dm_net::{Peer as Caller, Security, track_request, unknown_path};
use dm_proto::peer::{
    self as pb,
    peer_server::{Peer, PeerServer},
};
use futures::{Stream, StreamExt};
use openraft::{
    Instant, Raft,
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
};
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Response, Status, Streaming,
    service::{Routes, interceptor::InterceptedService},
    transport::server::Connected,
};

use super::{Channels, MAX_MESSAGE};
use crate::{
    Eligibility, Machine, admission,
    candidacy::Candidacy,
    codec::{self, Malformed},
    identity::Identity,
    log_guard::{LogGuard, entries_conflict},
    snapshot::{self, MAX_SNAPSHOT},
    state::AppliedState,
    types::{Snapshot, SnapshotData, TypeConfig, Vote},
};

/// Timeout for receiving the next chunk of a snapshot.
const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

const HELLO_PATH: &str = "/raftdm.peer.v1.Peer/Hello";

/// The peer service of one member.
pub(crate) struct PeerService<M: Machine> {
    pub raft: Raft<TypeConfig, AppliedState<M>>,
    pub identity: Arc<Identity>,
    pub channels: Arc<Channels>,
    /// Timeout of a request to another member.
    pub timeout: Duration,
    /// Timeout of a join request.
    pub admission_timeout: Duration,
    /// The newest command version that the state machine supports.
    pub version: u64,

    pub candidacy: Arc<Candidacy>,
    pub state: AppliedState<M>,
    pub log_guard: Arc<LogGuard>,
    pub health: watch::Receiver<Option<pb::MasterHealth>>,
    pub security: Security,
    /// Cancelled once this member has asked the others for the revocations that it has missed.
    pub knows_revocations: CancellationToken,
}

/// Serves peer requests until `stop`, then gives running requests one second to finish.
pub(crate) async fn serve<M: Machine, I>(
    incoming: impl Stream<Item = io::Result<I>>,
    service: PeerService<M>,
    stop: CancellationToken,
) -> Result<(), tonic::transport::Error>
where
    I: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    // `Hello` does not wait, because masters that start together ask each other with it.
    let knows_revocations = service.knows_revocations.clone();
    let wait_for_revocations = move |request: axum::extract::Request, next: Next| {
        let knows_revocations = knows_revocations.clone();
        async move {
            if request.uri().path() != HELLO_PATH {
                knows_revocations.cancelled().await;
            }
            next.run(request).await
        }
    };

    let security = service.security.clone();
    let service = PeerServer::new(service)
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE);
    let only_nodes = move |request: Request<()>| {
        security.require_node(request.extensions().get::<Caller>())?;
        Ok(request)
    };
    let service = Routes::new(InterceptedService::new(service, only_nodes));
    let router = service.into_axum_router().fallback(unknown_path).layer(from_fn(wait_for_revocations));
    let service = Routes::from(router.layer(from_fn(track_request)));

    let server = tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(5)))
        .http2_keepalive_timeout(Some(Duration::from_secs(5)))
        .add_routes(service)
        .serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned());
    let mut server = pin!(server);
    tokio::select! {
        result = &mut server => return result,
        () = stop.cancelled() => {}
    }

    // Idle connections close immediately. A request that does not finish in time is aborted.
    match tokio::time::timeout(Duration::from_secs(1), server).await {
        Ok(result) => result,
        Err(_) => Ok(()),
    }
}

fn malformed(error: Malformed) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Returns the `Unavailable` status for a peer request that failed because this master's Raft engine has
/// stopped.
fn stopped_status(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the Raft engine of this master has stopped: {error}"))
}

fn vote_response(response: VoteResponse<TypeConfig>) -> Response<pb::VoteResponse> {
    Response::new(pb::VoteResponse {
        vote: Some(codec::vote_to_pb(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(codec::log_id_to_pb),
    })
}

impl<M: Machine> PeerService<M> {
    /// Converts a request for a vote. openraft must know which leader has authorised a transfer. The message does not
    /// name that leader, but it can only be the leader of the term before the candidate's.
    async fn vote_request(&self, request: pb::VoteRequest) -> Result<VoteRequest<TypeConfig>, Status> {
        let vote = codec::vote_from_pb(request.vote).map_err(malformed)?;
        let mut converted = VoteRequest::new(vote, request.last_log_id.map(codec::log_id_from_pb));
        if !self.log_guard.allows_candidate(converted.last_log_id) {
            // The candidate lacks committed entries, so present its log as empty. openraft then rejects the candidate,
            // and still reports this member's term to it.
            converted.last_log_id = None;
        }
        if request.leadership_transfer {
            let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped_status)?;
            let is_next_term = own.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
            converted.leadership_transfer_from = is_next_term.then_some(own);
        }
        Ok(converted)
    }

    /// Rejects a leader whose log contradicts the applied entries, because this member may have the only copy of those
    /// entries. Returns `Ok` for a deposed leader, whose log can differ legitimately: openraft rejects it by its term.
    async fn reject_other_history(&self, leader: Vote) -> Result<(), Status> {
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped_status)?;
        let term = leader.leader_id.term;
        if term < own.leader_id.term {
            return Ok(());
        }

        let message = "the leader's log contradicts entries that this master has applied, so this master keeps its state";
        if self.log_guard.record_conflict(term) {
            tracing::error!(term, "{message}; run `dmctl doctor`");
        }
        Err(Status::data_loss(message))
    }

    /// Returns whether this member is the leader, and either is the only voter or was acknowledged by a
    /// majority within `self.timeout`.
    fn is_confirmed_leader(&self) -> bool {
        let Ok(leader) = self.raft.as_leader() else { return false };
        let alone = self.raft.voter_ids().all(|id| id == self.identity.node_id);
        alone || leader.last_quorum_acked().is_some_and(|at| at.elapsed() < self.timeout)
    }
}

#[tonic::async_trait]
impl<M: Machine> Peer for PeerService<M> {
    async fn hello(&self, request: Request<pb::HelloRequest>) -> Result<Response<pb::HelloResponse>, Status> {
        let request = request.into_inner();
        let restrictions = self.candidacy.restrictions();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let caller = membership.get_node(&request.from_node);

        // Keys that this member has only heard of are left out, so that a false report does not spread.
        let revoked_keys: Vec<String> = if request.with_revoked_keys {
            self.state.with(|machine, _| machine.revoked_keys().into_iter().cloned().collect())
        } else {
            Vec::new()
        };
        Ok(Response::new(pb::HelloResponse {
            node: Some(codec::node_to_pb(&self.identity.node)),
            node_id: self.identity.node_id,
            cluster_id: self.identity.cluster_id().unwrap_or_default(),
            bootstrap_digest: self.identity.digest.clone(),
            initialized: membership.nodes().next().is_some(),
            knows_you: caller.is_some(),
            your_address: caller.map(|node| node.peer_addr.clone()).unwrap_or_default(),
            version: self.version,
            evicted: restrictions.is_evicted,
            disqualified: restrictions.eligibility != Eligibility::Eligible,
            incarnation: self.identity.incarnation,
            term: metrics.current_term,
            applied_index: *self.state.applied().borrow(),
            health: if request.with_health { self.health.borrow().clone() } else { None },
            leads: self.is_confirmed_leader(),
            revoked_keys,
        }))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinResponse>, Status> {
        let request = request.into_inner();
        let admission =
            admission::admit_member(&self.raft, &self.identity, &self.channels, self.timeout, request);
        match tokio::time::timeout(self.admission_timeout, admission).await {
            Ok(response) => response.map(Response::new),
            Err(_) => Err(Status::deadline_exceeded(
                "timed out waiting for the new member to catch up; the join can be retried",
            )),
        }
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        let mut request = request.into_inner();
        self.identity.check_header(request.header.take()).await?;
        let request = self.vote_request(request).await?;
        let response = self.raft.vote(request).await.map_err(stopped_status)?;
        Ok(vote_response(response))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        let mut request = request.into_inner();
        self.identity.check_header(request.header.take()).await?;
        let request = self.vote_request(request).await?;
        let response = self.raft.pre_vote(request).await.map_err(stopped_status)?;
        Ok(vote_response(response))
    }

    async fn append(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendResponse>, Status> {
        let request = request.into_inner();
        self.identity.check_header(request.header).await?;
        self.identity.record_leader_contact();

        let entries: Result<Vec<_>, _> = request.entries.into_iter().map(codec::entry_from_pb).collect();
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: codec::vote_from_pb(request.vote).map_err(malformed)?,
            prev_log_id: request.prev_log_id.map(codec::log_id_from_pb),
            entries: entries.map_err(malformed)?,
            leader_commit: request.leader_commit.map(codec::log_id_from_pb),
        };

        let mut sent_ids = request.entries.iter().map(|entry| entry.log_id).chain(request.prev_log_id);
        if self.state.last_applied().is_some_and(|applied| sent_ids.any(|id| entries_conflict(applied, id))) {
            self.reject_other_history(request.vote).await?;
        }
        self.log_guard.record_commit(request.vote.leader_id.term, request.leader_commit);

        let last_sent = request.last_log_id();
        let result = self.raft.append_entries(request).await.map_err(stopped_status)?;
        Ok(Response::new(codec::append_result_to_pb(&result, last_sent)))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        let mut chunks = request.into_inner();
        let timed_out =
            |_| Status::deadline_exceeded("timed out waiting for the next chunk of the Raft snapshot");

        let first = tokio::time::timeout(SNAPSHOT_CHUNK_TIMEOUT, chunks.next()).await.map_err(timed_out)?;
        let first = first.ok_or_else(|| Status::invalid_argument("the Raft snapshot stream is empty"))??;
        self.identity.check_header(first.header).await?;
        let vote = codec::vote_from_pb(first.vote).map_err(malformed)?;
        let header =
            first.meta.ok_or_else(|| Status::invalid_argument("the Raft snapshot has no metadata"))?;
        if header.data_bytes > MAX_SNAPSHOT {
            return Err(Status::resource_exhausted("the Raft snapshot exceeds the limit of 1 GiB"));
        }

        let mut data = first.data;
        while let Some(chunk) =
            tokio::time::timeout(SNAPSHOT_CHUNK_TIMEOUT, chunks.next()).await.map_err(timed_out)?
        {
            data.extend_from_slice(&chunk?.data);
            if data.len() as u64 > header.data_bytes {
                return Err(Status::invalid_argument("the Raft snapshot is longer than its declared size"));
            }
        }
        snapshot::check_data(&header, &data).map_err(Status::data_loss)?;
        let meta = codec::snapshot_meta_from_pb(header).map_err(malformed)?;

        if self.state.with(|machine, _| machine.conflicts_with(&data)) {
            self.reject_other_history(vote).await?;
        }
        let snapshot = Snapshot { meta, snapshot: SnapshotData::from(data) };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped_status)?;
        Ok(Response::new(pb::SnapshotResponse { vote: Some(codec::vote_to_pb(&response.vote)) }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::TransferResponse>, Status> {
        let request = request.into_inner();
        self.identity.check_header(request.header).await?;
        let from = codec::vote_from_pb(request.from_leader).map_err(malformed)?;
        let last = request.last_log_id.map(codec::log_id_from_pb);
        let request = TransferLeaderRequest::new(from, request.to_node, last);

        let response = match self.raft.handle_transfer_leader(request).await.map_err(stopped_status)? {
            Ok(()) => pb::TransferResponse::default(),
            Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                pb::TransferResponse { actual_vote: Some(codec::vote_to_pb(&actual)), ..Default::default() }
            }
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => pb::TransferResponse {
                log_not_flushed: true,
                actual_log_id: actual.as_ref().map(codec::log_id_to_pb),
                ..Default::default()
            },
        };
        Ok(Response::new(response))
    }
}
