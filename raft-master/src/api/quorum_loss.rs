//! Explains why a master has no leader: which peers it reaches, and when the workers stop their tasks.
use std::{sync::Arc, time::Duration};

use dm_consensus::PeerProbe;
use dm_proto::{
    error::{Code, Error, shell_word},
    pb::{GetOverviewResponse, PeerContact, QuorumLoss},
};
use tonic::Status;

use crate::node::Node;

/// DM's message, for which scripts search.
const NO_LEADER: &str = "master is not leader, and can't forward request to leader";
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The source of the status that [`no_leader_status`] returns. It is not sent to the client.
#[derive(Debug, thiserror::Error)]
#[error("master {} has no leader", .0.master)]
struct NoLeader(QuorumLoss);

/// Probes the other masters, and returns DM's error for a call that found no leader, with the results.
pub(super) async fn no_leader_status(node: &Node) -> Status {
    if node.stopping.is_cancelled() {
        let message = format!("{NO_LEADER}: master {} is shutting down", node.consensus.name());
        return Status::unknown(Code::NotLeader.error(message).to_string());
    }
    if !node.consensus.is_voter() {
        let message =
            format!("{NO_LEADER}: master {} has not formed or joined a cluster yet", node.consensus.name());
        let advice = "Start the other masters in its `initial-cluster` or `join` setting.";
        return Status::unknown(Code::NotLeader.error(message).with_workaround(advice).to_string());
    }

    let loss = observe(node).await;
    let data_dir = &node.settings.consensus.data_dir;
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.clone());
    let mut status = Status::unknown(describe(&loss, &data_dir.to_string_lossy()).to_string());
    status.set_source(Arc::new(NoLeader(loss)));
    status
}

/// Converts a status from [`no_leader_status`] to an overview. Returns `None` for any other status.
pub(super) fn to_overview(status: &Status) -> Option<GetOverviewResponse> {
    let NoLeader(loss) = std::error::Error::source(status)?.downcast_ref()?;
    Some(GetOverviewResponse {
        msg: status.message().to_owned(),
        quorum_loss: Some(loss.clone()),
        ..Default::default()
    })
}

async fn observe(node: &Node) -> QuorumLoss {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let mut probes = node.consensus.probe_members(PROBE_TIMEOUT).await;
    probes.retain(|probe| probe.member.voter);

    // A leader that has lost its majority still sends heartbeats to the remaining followers, but none to workers. So if
    // the leader is alive, the time of its last heartbeat does not show when the workers stop, and is omitted.
    let leader = node.known_leader().map(|leader| leader.id);
    let is_leader_alive =
        probes.iter().any(|probe| probe.response.is_some() && Some(probe.member.id) == leader);

    let voters = probes.len() + 1;
    let obstacles = find_obstacles(node, &probes);
    let peers = probes.into_iter().map(|probe| PeerContact {
        name: probe.member.name,
        address: probe.member.client_addr,
        heard_ago_ms: probe.heard_ago.map(millis),
        reachable: probe.response.is_some(),
    });
    QuorumLoss {
        master: node.consensus.name().to_owned(),
        peers: peers.collect(),
        obstacles,
        quorum: u32::try_from(voters / 2 + 1).unwrap_or(u32::MAX),
        leader_seen_ago_ms: if is_leader_alive { None } else { node.consensus.leader_seen_ago().map(millis) },
        grace_ms: millis(node.settings.timing.master_loss_grace),
    }
}

/// Returns the reasons, other than an election, why no request is served although a majority of the masters responds.
/// Each reason includes its advice.
fn find_obstacles(node: &Node, probes: &[PeerProbe]) -> Vec<String> {
    let own_key_error = node.state(|state, _| node.settings.vault.check_key(state)).err();
    let mut errors = Vec::from_iter(own_key_error.map(|error| (&node.settings.name, error)));

    let own = node.consensus.health().unwrap_or_default();
    let mut obstacles = Vec::new();
    for PeerProbe { member, response, .. } in probes {
        let Some(response) = response else { continue };
        let key_error = response.health.as_ref().and_then(|health| health.key_error.clone());
        errors.extend(key_error.map(|error| (&member.name, error.into())));
        if response.leads && member.id == own.unreachable_leader {
            obstacles.push(format!(
                "Master {} leads, but this master cannot reach it ({}). Check its \
                 `advertise-addr` and the firewall.",
                member.name, own.leader_port_error
            ));
        }
    }

    let mismatch = node.masters.lock().mismatch_error(node.consensus.node_id());
    errors.extend(mismatch.map(|error| (&node.settings.name, error)));
    obstacles.extend(
        errors.iter().map(|(name, error)| format!("Master {name}: {}. {}", error.message, error.workaround)),
    );
    obstacles
}

fn describe(loss: &QuorumLoss, data_dir: &str) -> Error {
    let QuorumLoss { master, quorum, peers, .. } = loss;
    let lost: Vec<&str> =
        peers.iter().filter(|peer| !peer.reachable).map(|peer| peer.name.as_str()).collect();
    let voters = peers.len() + 1;
    let reached = voters - lost.len();
    let message = format!(
        "{NO_LEADER}: master {master} reaches {reached} of {voters} masters, itself included, and a leader needs \
         {quorum}. {}",
        describe_tasks(loss)
    );

    let mut contacts: Vec<String> = peers.iter().map(|peer| describe_peer(peer, master)).collect();
    if !lost.is_empty() {
        contacts.push("followers hear only from the leader, so a peer may have failed later".to_owned());
    }

    let advice = match (*quorum as usize).saturating_sub(reached) {
        0 if !loss.obstacles.is_empty() => loss.obstacles.join(" "),
        0 => "A majority responds, so an election is probably in progress: retry the command. If the error \
              persists, check the masters' logs and disks, and that they reach each other's `advertise-addr`."
            .to_owned(),
        missing => format!(
            "Start at least {missing} of the masters {}, or repair the network; tasks then resume automatically. \
             Only if those masters are lost permanently, stop {master} and run `dm-master recover --from {}` on \
             its host, which prints the next steps.",
            lost.join(", "),
            shell_word(data_dir)
        ),
    };
    Code::NotLeader.error(message).with_cause(contacts.join("; ")).with_workaround(advice)
}

/// Describes when the workers stop their tasks. This master cannot tell failed peers from a majority that it cannot
/// reach, so the text is conditional.
fn describe_tasks(loss: &QuorumLoss) -> String {
    let grace = loss.grace_ms;
    if grace == 0 {
        return "Tasks keep running, but cannot fail over without a leader".to_owned();
    }

    let outlook = match loss.leader_seen_ago_ms {
        Some(ago) if ago < grace => format!("tasks stop in about {}", format_millis(grace - ago)),
        Some(ago) => format!("tasks stopped about {} ago", format_millis(ago - grace)),
        None => format!(
            "tasks stop within {} or have already stopped: {} does not know when the majority was lost",
            format_millis(grace),
            loss.master
        ),
    };
    format!("Unless the other masters have a leader, {outlook}")
}

fn describe_peer(peer: &PeerContact, master: &str) -> String {
    let state = match peer.heard_ago_ms {
        _ if peer.reachable => "reachable".to_owned(),
        Some(ago) => format!("unreachable, last heard {} ago", format_millis(ago)),
        None => format!("unreachable, not heard since {master} started"),
    };
    format!("{} ({}) is {state}", peer.name, peer.address)
}

fn format_millis(millis: u64) -> String {
    match millis / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}
