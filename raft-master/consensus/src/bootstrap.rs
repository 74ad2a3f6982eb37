//! How a member gets into its cluster: it founds one, joins one, or comes back under another address.
//!
//! Founding: the first name of initial-cluster asks all others for the random ids of their data directories, makes
//! the cluster id, and initializes the group. All first members have to run for that. A member whose directory was wiped has another
//! id, finds that the cluster exists without it, and refuses to start: it has to join with `--join`.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_proto::{
    pb::{ListMemberRequest, master_client::MasterClient, members},
    peer as pb,
};
use openraft::{
    Raft, RaftMetrics,
    async_runtime::watch::WatchReceiver,
    errors::{InitializeError, RaftError},
};
use tonic::{Code, Status, transport::Channel};

use crate::{
    FatalError, Machine, codec,
    fatal::FatalFlag,
    identity::Identity,
    network::{Channels, Purpose, hello, peer_client},
    removal::Removal,
    state::AppliedState,
    types::{Membership, TypeConfig},
};

const PAUSE: Duration = Duration::from_millis(100);
/// How often a voter checks that it still is one.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The reason why this member is in no cluster yet is logged at most this often.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// Brings this member into its cluster, and keeps its addresses in the membership up to date.
pub struct Bootstrap<M: Machine> {
    pub raft: Raft<TypeConfig, AppliedState<M>>,
    pub identity: Arc<Identity>,
    pub channels: Arc<Channels>,
    pub initial_cluster: Vec<(String, String)>,
    pub join: Vec<String>,
    pub timeout: Duration,
    /// Deadline of a join, which waits until this member has caught up.
    pub admission: Duration,
    /// Within this time the members of a cluster call every address in their membership, also one that did not answer before.
    pub contact_time: Duration,
    pub fatal_flag: FatalFlag,
}

enum Progress {
    Done,
    /// Try again, because of this.
    Again(String),
}

impl<M: Machine> Bootstrap<M> {
    /// Makes this member a voter under its present addresses, and ends it when it was removed.
    pub async fn run(self) {
        let mut logged: Option<std::time::Instant> = None;
        let mut removal = Removal {
            identity: self.identity.clone(),
            channels: self.channels.clone(),
            configured: self.configured_addresses().cloned().collect(),
            timeout: self.timeout,
            silence: self.contact_time,
            asked: None,
            told: false,
        };
        loop {
            let step = match self.step().await {
                Ok(step) => step,
                Err(error) => return self.fatal_flag.raise(error),
            };
            if let Some(removed) = removal.check(&self.metrics()).await {
                return self.fatal_flag.raise(removed);
            }
            let pause = match step {
                Progress::Done => CHECK_EVERY,
                Progress::Again(why) => {
                    if logged.is_none_or(|at| at.elapsed() > LOG_EVERY) {
                        logged = Some(std::time::Instant::now());
                        tracing::info!(%why, "not a member of a cluster yet");
                    }
                    PAUSE
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Advice for the case that this new, empty directory was made by mistake and the member's data is in another place.
    fn new_directory_hint(&self) -> String {
        format!(
            "The data directory {} is new. Was `{name}` started elsewhere before? A relative data-dir is below the working directory: \
             start it there, or give the whole path. Only if its former data is lost: remove the member (`dmctl offline-member --master \
             --name {name}`), then start this one with --join and without --initial-cluster",
            self.identity.path().display(),
            name = self.identity.node.name
        )
    }

    fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    async fn step(&self) -> Result<Progress, FatalError> {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let own = membership.get_node(&self.identity.node_id);
        let voter = membership.voter_ids().any(|id| id == self.identity.node_id);
        if let (Some(own), true) = (own, voter) {
            if !self.identity.was_voter() {
                let marked = self.identity.mark_voter().await;
                marked
                    .map_err(|error| FatalError::Storage(format!("marking the data directory: {error}")))?;
            }
            if *own == self.identity.node {
                return Ok(Progress::Done);
            }
            // This member has other addresses than before, and perhaps the other members too.
            if metrics.current_leader.is_none() {
                self.find_moved(membership).await;
            }
            let mut others: Vec<_> = membership.nodes().map(|(_, node)| node.peer_addr.clone()).collect();
            others.extend(self.configured_addresses().cloned());
            others.push(self.identity.node.peer_addr.clone());
            return self.ask_to_join(others).await;
        }
        if self.identity.was_voter() {
            return Ok(Progress::Again(
                "the membership that is known here is without this member; the leader will say whether it was removed".into(),
            ));
        }
        if !self.join.is_empty() {
            return self.ask_to_join(self.join.clone()).await;
        }
        self.found_cluster().await
    }

    /// Peer addresses of other members in the configuration.
    fn configured_addresses(&self) -> impl Iterator<Item = &String> {
        self.initial_cluster.iter().map(|(_, addr)| addr).chain(&self.join)
    }

    /// Finds members that have other addresses than the membership says. When all addresses have changed at once, there is no leader who
    /// could change the membership.
    async fn find_moved(&self, membership: &Membership) {
        for addr in self.configured_addresses() {
            let Ok(hello) = hello(&self.identity, &self.channels, addr, self.timeout).await else { continue };
            let ours = self.identity.cluster_id().is_some_and(|own| own == hello.cluster_id);
            if let Some(node) = membership.get_node(&hello.node_id).filter(|_| ours) {
                self.channels.moved(hello.node_id, &node.peer_addr, addr);
            }
        }
    }

    async fn found_cluster(&self) -> Result<Progress, FatalError> {
        let founder = self.initial_cluster.first().is_some_and(|(name, _)| *name == self.identity.node.name);
        let mut nodes = BTreeMap::from([(self.identity.node_id, self.identity.node.clone())]);
        for (name, addr) in self.initial_cluster.iter().filter(|(name, _)| *name != self.identity.node.name) {
            let hello = match hello(&self.identity, &self.channels, addr, self.timeout).await {
                Ok(hello) => hello,
                Err(status) => return Ok(Progress::Again(format!("{name} at {addr}: {}", status.message()))),
            };
            let node = codec::node_from_pb(hello.node.unwrap_or_default());
            let own = self.identity.cluster_id();
            if hello.initialized && !hello.knows_you {
                return Err(FatalError::Refused(format!(
                    "{name} belongs to cluster {}, which does not know this data directory. {}",
                    hello.cluster_id,
                    self.new_directory_hint()
                )));
            }
            if hello.initialized {
                // The cluster was founded with this member and does not reach it: the membership may have a former address.
                return self.ask_to_join(self.configured_addresses().cloned().collect()).await;
            }
            if let Some(own) = &own
                && !hello.cluster_id.is_empty()
                && *own != hello.cluster_id
            {
                return Err(FatalError::Refused(format!(
                    "{name} belongs to cluster {}, this member to {own}",
                    hello.cluster_id
                )));
            }
            if node.name != *name || hello.bootstrap_digest != self.identity.digest {
                return Ok(Progress::Again(format!(
                    "{addr} answers as `{}` with another initial-cluster; it must be the same on all members",
                    node.name
                )));
            }
            if own.is_none() && !hello.cluster_id.is_empty() && founder {
                return Ok(Progress::Again(format!(
                    "{name} is being taken into cluster {}",
                    hello.cluster_id
                )));
            }
            nodes.insert(hello.node_id, node);
        }
        if !founder {
            return Ok(Progress::Again("waiting for the first member of initial-cluster".into()));
        }
        if self.identity.cluster_id().is_none() {
            // A former data directory of this member may have founded a cluster that still runs, with members that joined later and are not in
            // the list. A second cluster would share its workers. Its members call this address and mean the former directory: they are
            // waited for. A call that came while first members were missing may be from one of those, wiped since, so it does not count.
            let listens = nodes.len() == 1 || self.identity.forget_misdirected();
            let listen = if listens { self.contact_time } else { Duration::ZERO };
            if let Some(cluster_id) = self.identity.misdirected_call(listen).await {
                return Err(FatalError::Refused(format!(
                    "members of cluster {cluster_id} call another data directory at {}. {}. See docs/recovery.md if a majority is lost",
                    self.identity.node.peer_addr,
                    self.new_directory_hint()
                )));
            }
        }
        let fresh = format!("{:032x}", rand::random::<u128>());
        let adopted = self.identity.adopt(&fresh).await;
        adopted.map_err(|error| FatalError::Storage(format!("recording the cluster id: {error}")))?;
        for (name, listed) in &self.initial_cluster {
            let new_directory_hint =
                nodes.values().find(|node| node.name == *name && node.peer_addr != *listed);
            if let Some(node) = new_directory_hint {
                let advertised = &node.peer_addr;
                tracing::warn!(%name, %listed, %advertised, "the other masters call it where its advertise-peer-urls says, not where initial-cluster does");
            }
        }
        match self.raft.initialize(nodes).await {
            Ok(()) => tracing::info!("founded the cluster"),
            // This member has done it before a restart.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(FatalError::Engine(format!("founding the cluster: {error}"))),
        }
        Ok(Progress::Again("waiting for the first election".into()))
    }

    async fn ask_to_join(&self, mut addrs: Vec<String>) -> Result<Progress, FatalError> {
        let mut why = "no other member is configured".to_owned();
        let mut next = 0;
        // An answer may name the leader, whose address is added. 32 addresses are tried at most.
        while next < addrs.len().min(32) {
            let addr = addrs[next].clone();
            next += 1;
            let request = pb::JoinRequest {
                node_id: self.identity.node_id,
                node: Some(codec::node_to_pb(&self.identity.node)),
                cluster_id: self.identity.cluster_id().unwrap_or_default(),
            };
            let channel = match self.channels.get(&addr, Purpose::Log) {
                Ok(channel) => channel,
                Err(error) => return Err(FatalError::Refused(format!("join address {addr}: {error}"))),
            };
            let mut client = peer_client(channel.clone());
            // Longer than the leader's own deadline, whose error says more.
            let answer = tokio::time::timeout(self.admission + self.timeout, client.join(request)).await;
            match answer {
                Err(_) => why = format!("{addr} does not answer"),
                Ok(Err(status)) if status.code() == Code::Unimplemented => {
                    match tokio::time::timeout(self.timeout, peers_behind(channel)).await {
                        Ok(Ok(peers)) => {
                            why = format!("{addr} names no master that could be asked");
                            let new: Vec<_> =
                                peers.into_iter().filter(|peer| !addrs.contains(peer)).collect();
                            addrs.splice(next..next, new);
                        }
                        Ok(Err(status)) => why = format!("{addr} is not a master: {}", status.message()),
                        Err(_) => why = format!("{addr} does not tell its members in time"),
                    }
                }
                // This is the leader's answer: no other member knows more.
                Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                    return Ok(Progress::Again(status.message().to_owned()));
                }
                Ok(Err(status)) => why = format!("{addr}: {}", status.message()),
                Ok(Ok(answer)) => {
                    let answer = answer.into_inner();
                    if !answer.refused.is_empty() {
                        let new = self.identity.cluster_id().is_none();
                        let more =
                            if new { format!(". {}", self.new_directory_hint()) } else { String::new() };
                        return Err(FatalError::Refused(format!("{}{more}", answer.refused)));
                    }
                    if !answer.cluster_id.is_empty() {
                        let adopted = self.identity.adopt(&answer.cluster_id).await;
                        adopted.map_err(|e| FatalError::Storage(format!("recording the cluster id: {e}")))?;
                        return Ok(Progress::Again("admitted; waiting for the membership to arrive".into()));
                    }
                    why = format!("{addr} is not the leader");
                    if !answer.leader_peer_addr.is_empty() && !addrs.contains(&answer.leader_peer_addr) {
                        addrs.insert(next, answer.leader_peer_addr);
                    }
                }
            }
        }
        Ok(Progress::Again(why))
    }
}

/// Peer addresses of the masters, from a master's client port: people know the client ports, so `--join` may name one. It is asked at
/// each attempt, because the cluster may start after the new member.
async fn peers_behind(channel: Channel) -> Result<Vec<String>, Status> {
    let request = ListMemberRequest { master: true, ..Default::default() };
    let mut peers = Vec::new();
    for section in MasterClient::new(channel).list_member(request).await?.into_inner().members {
        if let Some(members::Member::Master(list)) = section.member {
            let urls = list.masters.into_iter().flat_map(|master| master.peer_ur_ls);
            peers.extend(urls.map(|url| url.rsplit('/').next().unwrap_or_default().to_owned()));
        }
    }
    Ok(peers)
}
