//! Brings a member into its cluster: the member founds a cluster, joins one, or rejoins with a new address.
//!
//! To found a cluster, the first member of initial-cluster (by name) collects the random data directory ids
//! of all the others, generates the cluster id and initialises the Raft group. All initial members must be
//! running. If any of them already belongs to a cluster, a member with a new directory joins that cluster
//! instead. The leader admits it only if its name is free.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_proto::{
    pb::{ListMemberRequest, master_client::MasterClient, members},
    peer as pb,
};
use futures::future::join_all;
use openraft::{
    Raft, RaftMetrics,
    async_runtime::watch::WatchReceiver,
    errors::{InitializeError, RaftError},
};
use tonic::{Code, Status, transport::Channel};

use crate::{
    FatalError, Machine,
    candidacy::Candidacy,
    clones::{MemberProcess, find_original},
    codec,
    fatal::FatalFlag,
    identity::Identity,
    network::{Channels, Purpose, hello, peer_client},
    removal::RemovalDetector,
    state::AppliedState,
    types::{Membership, TypeConfig},
};

const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How often a voter checks that it is still in the membership.
const MEMBERSHIP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between log lines that explain why this member has not joined yet.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Limits the addresses that one attempt to join tries, because each response can add some.
const MAX_JOIN_ADDRESSES: usize = 32;

/// Brings this member into its cluster, and keeps its addresses in the membership up to date.
pub(crate) struct Bootstrap<M: Machine> {
    pub raft: Raft<TypeConfig, AppliedState<M>>,
    pub identity: Arc<Identity>,
    pub channels: Arc<Channels>,
    pub candidacy: Arc<Candidacy>,
    pub initial_cluster: Vec<(String, String)>,
    pub join: Vec<String>,
    pub wait_for_name: bool,
    pub timeout: Duration,
    /// Timeout of a join request, which waits until this member has caught up.
    pub admission_timeout: Duration,
    /// Time within which a running cluster contacts every address in its membership, including previously
    /// unreachable ones.
    pub contact_time: Duration,
    pub fatal_flag: FatalFlag,
}

enum Progress {
    Done,
    /// The step must be retried, for the given reason.
    Retry(String),
    /// The step can succeed only after the operator has removed the member that has this name.
    NameTaken(String),
}

/// Another master in `initial-cluster`, and the response from its address.
struct ListedMaster<'a> {
    name: &'a str,
    addr: &'a str,
    response: Result<pb::HelloResponse, Status>,
}

impl ListedMaster<'_> {
    /// Returns the master's cluster. An outdated address can lead to a master of an unrelated cluster, so the name
    /// must match.
    fn cluster_id(&self) -> Option<&str> {
        let hello = self.response.as_ref().ok()?;
        let is_listed_member = hello.initialized && hello.node.as_ref()?.name == self.name;
        is_listed_member.then_some(&hello.cluster_id)
    }
}

impl<M: Machine> Bootstrap<M> {
    /// Makes this member a voter with its current addresses, then keeps checking its membership. Returns only
    /// after raising a fatal error, for example because the member was rejected or removed.
    pub(crate) async fn run(self) {
        let mut removal = RemovalDetector {
            identity: self.identity.clone(),
            channels: self.channels.clone(),
            configured: self.configured_addresses().cloned().collect(),
            timeout: self.timeout,
            leader_timeout: self.contact_time,
            last_poll: None,
            reported_once: false,
            listed_address: None,
        };

        if let Err(error) = self.check_not_cloned().await {
            return self.fatal_flag.raise(error);
        }
        self.candidacy.update(|restrictions| restrictions.is_starting = false);

        let mut last_logged: Option<std::time::Instant> = None;
        loop {
            let step = match self.step(removal.listed_address.take()).await {
                Ok(step) => step,
                Err(error) => return self.fatal_flag.raise(error),
            };
            if let Some(removed) = removal.check(&self.metrics()).await {
                return self.fatal_flag.raise(removed);
            }

            let pause = match step {
                Progress::Done => MEMBERSHIP_CHECK_INTERVAL,
                Progress::NameTaken(reason) => {
                    if dm_net::should_log(&self.identity.node.name, "name taken") {
                        tracing::error!(why = %reason, "waiting for the operator to free this master's name");
                    }
                    MEMBERSHIP_CHECK_INTERVAL
                }
                Progress::Retry(reason) => {
                    if last_logged.is_none_or(|at| at.elapsed() > LOG_INTERVAL) {
                        last_logged = Some(std::time::Instant::now());
                        tracing::info!(why = %reason, "not a member of a cluster yet");
                    }
                    RETRY_DELAY
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Fails if another process with this member's id responds at the member's recorded address.
    ///
    /// The leader makes the same check on a join request, but that misses two cases. The copy of a single master needs
    /// no other leader, and a copy with an unchanged address sends no join request.
    async fn check_not_cloned(&self) -> Result<(), FatalError> {
        let identity = &self.identity;
        let metrics = self.metrics();
        let Some(recorded) = metrics.membership_config.membership().get_node(&identity.node_id) else {
            return Ok(());
        };
        let process = MemberProcess { id: identity.node_id, incarnation: identity.incarnation };
        match find_original(identity, &self.channels, self.timeout, process, &recorded.peer_addr).await {
            Some(reason) => Err(FatalError::Refused(reason)),
            None => Ok(()),
        }
    }

    /// Returns advice for the case that the data directory was created by mistake and the member's data is
    /// elsewhere.
    fn new_directory_hint(&self) -> String {
        format!(
            "The data directory {} is new. Was `{name}` started elsewhere before? A relative data-dir \
             depends on the working directory: start the master in its previous working directory, or set \
             an absolute path. Only if its previous data is lost, remove the member (`dmctl \
             offline-member --master --name {name}`), after which this master can join",
            self.identity.path().display(),
            name = self.identity.node.name
        )
    }

    fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Makes one attempt to found the cluster, join it or update this member's addresses, whichever is
    /// needed. `listed_address` is this member's address according to the leader, if known.
    async fn step(&self, listed_address: Option<String>) -> Result<Progress, FatalError> {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let own = membership.get_node(&self.identity.node_id);
        let is_voter = membership.voter_ids().any(|id| id == self.identity.node_id);

        if let Some(own) = own
            && is_voter
        {
            if !self.identity.was_voter() {
                let marked = self.identity.mark_voter().await;
                marked.map_err(|error| {
                    FatalError::Storage(format!(
                        "cannot record the voter status in the data directory: {error}"
                    ))
                })?;
            }

            // A copy of this member may have changed the address while this process was down, so the address that the
            // leader lists must match too.
            if *own == self.identity.node && listed_address.is_none_or(|listed| listed == own.peer_addr) {
                return Ok(Progress::Done);
            }

            // This member's addresses have changed. Without a leader, those of the other members may have changed too,
            // so look for the members at the configured addresses.
            if metrics.current_leader.is_none() {
                self.discover_moved_members(membership).await;
            }
            let mut others: Vec<_> = membership.nodes().map(|(_, node)| node.peer_addr.clone()).collect();
            others.extend(self.configured_addresses().cloned());
            others.push(self.identity.node.peer_addr.clone());
            return self.request_join(others).await;
        }

        if self.identity.was_voter() {
            return Ok(Progress::Retry(
                "this member is not in its local copy of the membership; waiting for the leader to report \
                 whether it was removed"
                    .into(),
            ));
        }
        if !self.join.is_empty() {
            return self.request_join(self.join.clone()).await;
        }
        self.found_or_join().await
    }

    /// Returns the peer addresses from `initial-cluster` and `join`.
    fn configured_addresses(&self) -> impl Iterator<Item = &String> {
        self.initial_cluster.iter().map(|(_, addr)| addr).chain(&self.join)
    }

    /// Probes the configured addresses, and redirects Raft requests to the address at which each member
    /// responds. When all addresses change at once, there is no leader that could update the membership.
    async fn discover_moved_members(&self, membership: &Membership) {
        for addr in self.configured_addresses() {
            let Ok(hello) = hello(&self.identity, &self.channels, addr, self.timeout).await else { continue };
            let is_same_cluster = self.identity.cluster_id().is_some_and(|own| own == hello.cluster_id);
            if is_same_cluster && let Some(node) = membership.get_node(&hello.node_id) {
                self.channels.record_move(hello.node_id, &node.peer_addr, addr);
            }
        }
    }

    /// Joins the cluster to which the masters in `initial-cluster` belong, or founds one if none of them has a cluster.
    async fn found_or_join(&self) -> Result<Progress, FatalError> {
        let others = self.initial_cluster.iter().filter(|(name, _)| *name != self.identity.node.name);
        let listed = join_all(others.map(|(name, addr)| async move {
            ListedMaster {
                name,
                addr,
                response: hello(&self.identity, &self.channels, addr, self.timeout).await,
            }
        }))
        .await;

        let mut clusters: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for master in &listed {
            if let Some(cluster_id) = master.cluster_id() {
                clusters.entry(cluster_id).or_default().push(master.addr.to_owned());
            }
        }
        if clusters.len() > 1 {
            return Ok(Progress::Retry(format!(
                "the masters in initial-cluster belong to different clusters, {clusters:?}; stop those of the replaced cluster"
            )));
        }

        let members = clusters.into_values().next();
        match members {
            Some(members) => self.request_join(members).await,
            None => self.found_cluster(listed).await,
        }
    }

    /// Checks that all initial members respond and agree on `initial-cluster`, then initialises the Raft group if this
    /// member is the first by name. Returns `Retry` even on success.
    async fn found_cluster(&self, others: Vec<ListedMaster<'_>>) -> Result<Progress, FatalError> {
        let is_founder =
            self.initial_cluster.first().is_some_and(|(name, _)| *name == self.identity.node.name);
        let mut nodes = BTreeMap::from([(self.identity.node_id, self.identity.node.clone())]);
        for ListedMaster { name, addr, response } in others {
            let hello = match response {
                Ok(hello) => hello,
                Err(status) => return Ok(Progress::Retry(format!("{name} at {addr}: {}", status.message()))),
            };
            let node = codec::node_from_pb(hello.node.unwrap_or_default());
            if node.name != name {
                return Ok(Progress::Retry(format!(
                    "initial-cluster lists {name} at {addr}, but master `{}` responds there",
                    node.name
                )));
            }

            let own = self.identity.cluster_id();
            if let Some(own) = &own
                && !hello.cluster_id.is_empty()
                && *own != hello.cluster_id
            {
                return Err(FatalError::Refused(format!(
                    "{name} belongs to cluster {}, this member to {own}",
                    hello.cluster_id
                )));
            }
            if hello.bootstrap_digest != self.identity.digest {
                return Ok(Progress::Retry(format!(
                    "master `{}` at {addr} has a different initial-cluster; it must be the same on all \
                     members",
                    node.name
                )));
            }
            if own.is_none() && !hello.cluster_id.is_empty() && is_founder {
                return Ok(Progress::Retry(format!("{name} is joining cluster {}", hello.cluster_id)));
            }
            nodes.insert(hello.node_id, node);
        }

        if !is_founder {
            return Ok(Progress::Retry("waiting for the first member of initial-cluster".into()));
        }

        if self.identity.cluster_id().is_none() {
            self.check_no_previous_cluster(nodes.len() == 1).await?;
        }

        let cluster_id = format!("{:032x}", rand::random::<u128>());
        let adopted = self.identity.adopt_cluster(&cluster_id).await;
        adopted.map_err(|error| FatalError::Storage(format!("cannot store the cluster id: {error}")))?;

        for (name, listed) in &self.initial_cluster {
            let mismatched = nodes.values().find(|node| node.name == *name && node.peer_addr != *listed);
            if let Some(node) = mismatched {
                let advertised = &node.peer_addr;
                tracing::warn!(%name, %listed, %advertised, "a master's advertise-peer-urls differs from its address in initial-cluster; using \
                 advertise-peer-urls");
            }
        }

        match self.raft.initialize(nodes).await {
            Ok(()) => tracing::info!("founded the cluster"),
            // This member initialised the group before a restart.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(FatalError::Engine(format!("cannot initialise the cluster: {error}"))),
        }
        Ok(Progress::Retry("waiting for the first election".into()))
    }

    /// Fails if a running cluster expects another data directory at this address.
    ///
    /// With a previous data directory, this member may have founded a cluster that still runs, with members that joined
    /// later and are not in `initial-cluster`. A second cluster would share its workers. Those members send requests
    /// for the previous directory to this address, so this function waits for such a request.
    async fn check_no_previous_cluster(&self, is_only_initial_member: bool) -> Result<(), FatalError> {
        // A request that arrived while initial members were missing does not count: its sender may be one of them, and
        // may have been wiped since. So that request is forgotten, and this member waits to see whether another comes.
        let must_wait = is_only_initial_member || self.identity.forget_misdirected();
        let wait = if must_wait { self.contact_time } else { Duration::ZERO };

        match self.identity.wait_for_misdirected_request(wait).await {
            Some(cluster_id) => Err(FatalError::Refused(format!(
                "members of cluster {cluster_id} expect a different data directory at {}, and none of them is in \
                 initial-cluster; add them there, or use --join. {}. See \
                 docs/reference/recovery.md if a majority is lost",
                self.identity.node.peer_addr,
                self.new_directory_hint()
            ))),
            None => Ok(()),
        }
    }

    /// Decides whether a rejected join is fatal. The leader rejects a new data directory only because its name is taken.
    fn handle_rejection(&self, reason: String) -> Result<Progress, FatalError> {
        if self.identity.cluster_id().is_some() {
            return Err(FatalError::Refused(reason));
        }
        let message = format!("{reason}. {}", self.new_directory_hint());
        if self.wait_for_name { Ok(Progress::NameTaken(message)) } else { Err(FatalError::Refused(message)) }
    }

    /// Sends a join request to `addrs` one by one, following redirects to the leader. Returns `Retry` even
    /// after admission, because the new membership has yet to arrive. A permanent rejection is a fatal error.
    async fn request_join(&self, mut addrs: Vec<String>) -> Result<Progress, FatalError> {
        let mut reason = "no other member is configured".to_owned();
        let mut next = 0;
        // A response may add the leader's address to the list.
        while next < addrs.len().min(MAX_JOIN_ADDRESSES) {
            let addr = addrs[next].clone();
            next += 1;
            // A member's previous address can belong to another cluster by now, whose rejection would be fatal. So
            // check the cluster id before sending the request.
            if self.identity.was_voter() {
                let response = hello(&self.identity, &self.channels, &addr, self.timeout).await;
                if response.ok().map(|hello| hello.cluster_id) != self.identity.cluster_id() {
                    reason = format!("no master of this cluster responds at {addr}");
                    continue;
                }
            }

            let request = pb::JoinRequest {
                node_id: self.identity.node_id,
                node: Some(codec::node_to_pb(&self.identity.node)),
                cluster_id: self.identity.cluster_id().unwrap_or_default(),
            };
            let channel = match self.channels.get(&addr, Purpose::Log) {
                Ok(channel) => channel,
                Err(error) => {
                    return Err(FatalError::Refused(format!("invalid join address {addr}: {error}")));
                }
            };
            let mut client = peer_client(channel.clone());
            // Wait longer than the leader's own timeout, whose error is more specific.
            let response =
                tokio::time::timeout(self.admission_timeout + self.timeout, client.join(request)).await;
            // The host name may resolve to another process by the next attempt, so the connection is not reused.
            self.channels.close(&addr);

            match response {
                Err(_) => reason = format!("the join request to {addr} timed out"),
                // The address may be a master's client port, which can list the peer addresses.
                Ok(Err(status)) if status.code() == Code::Unimplemented => {
                    match tokio::time::timeout(self.timeout, fetch_peer_addresses(channel)).await {
                        Ok(Ok(peers)) => {
                            reason = format!("{addr} lists no master to join through");
                            let new: Vec<_> =
                                peers.into_iter().filter(|peer| !addrs.contains(peer)).collect();
                            addrs.splice(next..next, new);
                        }
                        Ok(Err(status)) => reason = format!("{addr} is not a master: {}", status.message()),
                        Err(_) => reason = format!("the request for the member list of {addr} timed out"),
                    }
                }
                // This response is from the leader, so there is no point in trying other members.
                Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                    return Ok(Progress::Retry(status.message().to_owned()));
                }
                Ok(Err(status)) => reason = format!("{addr}: {}", status.message()),
                Ok(Ok(response)) => {
                    let response = response.into_inner();
                    if !response.refused.is_empty() {
                        return self.handle_rejection(response.refused);
                    }
                    if !response.cluster_id.is_empty() {
                        let adopted = self.identity.adopt_cluster(&response.cluster_id).await;
                        adopted
                            .map_err(|e| FatalError::Storage(format!("cannot store the cluster id: {e}")))?;
                        return Ok(Progress::Retry("admitted; waiting for the membership to arrive".into()));
                    }
                    reason = format!("{addr} is not the leader");
                    if !response.leader_peer_addr.is_empty() && !addrs.contains(&response.leader_peer_addr) {
                        addrs.insert(next, response.leader_peer_addr);
                    }
                }
            }
        }
        Ok(Progress::Retry(reason))
    }
}

/// Fetches the masters' peer addresses through a master's client port. Operators know the client ports, so
/// `--join` accepts them. The list is fetched on every attempt, because the cluster may start after the new
/// member.
async fn fetch_peer_addresses(channel: Channel) -> Result<Vec<String>, Status> {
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
