//! This member's identity, and the cluster that it belongs to.
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use dm_proto::peer as pb;
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::watch, time::Instant};
use tonic::Status;

use crate::{
    FatalError,
    data_dir::DataDir,
    disk,
    fatal::FatalFlag,
    rejections::{MasterRejection, RecentRejections},
    store::Log,
    types::PeerNode,
};

/// Limits the contacts that are remembered, because every replaced member has a new id.
const MAX_PEER_CONTACTS: usize = 128;

/// The id, addresses and cluster of this member.
#[derive(Debug)]
pub(crate) struct Identity {
    /// Id of the data directory.
    pub node_id: u64,
    /// A random id of this process.
    pub incarnation: u64,
    /// This member's name and addresses.
    pub node: PeerNode,
    /// The initial-cluster list as bytes, to compare it with that of other members; empty when there is none.
    pub digest: Vec<u8>,
    /// The masters that this member has turned away, by name and client address.
    pub rejected: RecentRejections<MasterRejection>,
    cluster: watch::Sender<Option<String>>,
    /// The cluster id in the last request that reached this address but was meant for another data directory.
    misdirected: watch::Sender<Option<String>>,
    /// When the last request from a leader of this cluster arrived.
    last_leader_call: Mutex<Option<Instant>>,
    /// When a majority last acknowledged this member as its leader.
    last_majority: Mutex<Option<Instant>>,
    /// When the last request or response of each other member arrived.
    peer_contacts: Mutex<BTreeMap<u64, Instant>>,
    dir: Mutex<DataDir>,
    store: Log,
    fatal_flag: FatalFlag,
}

impl Identity {
    /// Creates this master's identity as a Raft member: the node id from `dir`, and the name and addresses in
    /// `node`. It keeps `dir` locked, and publishes the cluster id on `cluster` when it joins a cluster.
    pub(crate) fn new(
        dir: DataDir,
        node: PeerNode,
        initial_cluster: &[(String, String)],
        cluster: watch::Sender<Option<String>>,
        store: Log,
        fatal_flag: FatalFlag,
    ) -> Arc<Self> {
        let node_id = dir.member().node_id;
        Arc::new(Self {
            node_id,
            incarnation: rand::random::<u64>().max(1),
            node,
            digest: digest(initial_cluster),
            rejected: RecentRejections::default(),
            cluster,
            misdirected: watch::Sender::new(None),
            last_leader_call: Mutex::default(),
            last_majority: Mutex::default(),
            peer_contacts: Mutex::default(),
            dir: Mutex::new(dir),
            store,
            fatal_flag,
        })
    }

    fn dir(&self) -> MutexGuard<'_, DataDir> {
        self.dir.lock()
    }

    /// Returns the absolute path of the data directory.
    pub(crate) fn path(&self) -> PathBuf {
        let path = self.dir().path().to_owned();
        std::path::absolute(&path).unwrap_or(path)
    }

    /// Records that a request from a leader of this cluster has just arrived.
    pub(crate) fn record_leader_contact(&self) {
        *self.last_leader_call.lock() = Some(Instant::now());
    }

    /// Returns whether a leader of this cluster contacted this member in the last `within`.
    pub(crate) fn has_leader_contact(&self, within: Duration) -> bool {
        let heard = *self.last_leader_call.lock();
        heard.is_some_and(|at| at.elapsed() < within)
    }

    /// Records that a majority acknowledged this member as its leader `ago`.
    pub(crate) fn record_majority(&self, ago: Duration) {
        *self.last_majority.lock() = Instant::now().checked_sub(ago);
    }

    /// Returns the time since this process last followed a leader, or led with a majority.
    pub(crate) fn leader_seen_ago(&self) -> Option<Duration> {
        let followed = *self.last_leader_call.lock();
        followed.max(*self.last_majority.lock()).map(|at| at.elapsed())
    }

    /// Records that a message from member `id` has just arrived.
    pub(crate) fn record_peer_contact(&self, id: u64) {
        let mut contacts = self.peer_contacts.lock();
        contacts.insert(id, Instant::now());
        if contacts.len() > MAX_PEER_CONTACTS {
            let oldest = contacts.values().min().copied();
            contacts.retain(|_, at| Some(*at) != oldest);
        }
    }

    /// Returns the time since the last message from member `id`, if this process has received any.
    pub(crate) fn peer_heard_ago(&self, id: u64) -> Option<Duration> {
        self.peer_contacts.lock().get(&id).map(Instant::elapsed)
    }

    /// Returns the cluster id, once it is known.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.cluster.borrow().clone()
    }

    /// Returns whether this member has ever been a voter.
    pub(crate) fn was_voter(&self) -> bool {
        self.dir().member().was_voter
    }

    /// Records durably that this member has been a voter.
    pub(crate) async fn mark_voter(self: &Arc<Self>) -> std::io::Result<()> {
        let this = self.clone();
        disk::blocking(move || this.dir().mark_voter()).await?
    }

    /// Records durably that this member belongs to a cluster, unless it belongs to one already. Returns the
    /// cluster that it belongs to.
    pub(crate) async fn adopt_cluster(self: &Arc<Self>, cluster_id: &str) -> std::io::Result<String> {
        let this = self.clone();
        let wanted = cluster_id.to_owned();
        let adopt = move || {
            let mut dir = this.dir();
            if let Some(known) = dir.member().cluster_id.clone() {
                return Ok(known);
            }
            dir.set_cluster_id(&wanted)?;
            this.store.save_cluster(&wanted)?;
            tracing::info!(cluster_id = %wanted, "this member now belongs to a cluster");
            this.cluster.send_replace(Some(wanted.clone()));
            Ok(wanted)
        };

        let adopted = disk::blocking(adopt).await?;
        if let Err(error) = &adopted {
            self.fatal_flag.raise(FatalError::Storage(format!("cannot store the cluster id: {error}")));
        }
        adopted
    }

    /// Returns the header for a request to member `to_node`, or `None` until this member belongs to a
    /// cluster.
    pub(crate) fn header(&self, to_node: u64) -> Option<pb::Header> {
        let cluster_id = self.cluster_id()?;
        Some(pb::Header { cluster_id, from_node: self.node_id, to_node })
    }

    /// Rejects a request unless it comes from this cluster and is meant for this data directory. A member
    /// without a cluster adopts the cluster of the first caller that knows its random id: the founder with
    /// the same initial-cluster list, or the leader that received its join request.
    pub(crate) async fn check_header(self: &Arc<Self>, header: Option<pb::Header>) -> Result<(), Status> {
        let header = header.ok_or_else(|| Status::invalid_argument("the Raft request has no header"))?;
        if header.to_node != self.node_id {
            self.misdirected.send_replace(Some(header.cluster_id));
            return Err(Status::failed_precondition(format!(
                "this is node {:x} ({}), not {:x}",
                self.node_id, self.node.name, header.to_node
            )));
        }
        if header.cluster_id.is_empty() {
            return Err(Status::invalid_argument("the Raft request has no cluster id"));
        }

        let own = match self.cluster_id() {
            Some(own) => own,
            None => self
                .adopt_cluster(&header.cluster_id)
                .await
                .map_err(|error| Status::internal(error.to_string()))?,
        };
        if own != header.cluster_id {
            return Err(Status::failed_precondition(format!(
                "this member belongs to cluster {own}, the caller to {}",
                header.cluster_id
            )));
        }

        self.record_peer_contact(header.from_node);
        Ok(())
    }

    /// Waits up to `within` for a request that is meant for another data directory, and returns the sender's
    /// cluster id. An earlier request also counts.
    pub(crate) async fn wait_for_misdirected_request(&self, within: Duration) -> Option<String> {
        let mut misdirected = self.misdirected.subscribe();
        let called = tokio::time::timeout(within, misdirected.wait_for(Option::is_some)).await;
        called.ok()?.ok()?.clone()
    }

    /// Forgets earlier requests that were meant for another data directory, and returns whether there were
    /// any.
    pub(crate) fn forget_misdirected(&self) -> bool {
        self.misdirected.send_replace(None).is_some()
    }

    /// Releases the lock on the data directory.
    pub(crate) fn release(&self) {
        self.dir().release();
    }
}

/// Serialises the initial-cluster list, so that members can compare their lists.
fn digest(initial_cluster: &[(String, String)]) -> Vec<u8> {
    initial_cluster.iter().flat_map(|(name, addr)| format!("{name}={addr}\n").into_bytes()).collect()
}
