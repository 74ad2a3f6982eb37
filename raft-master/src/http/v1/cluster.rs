//! The `/cluster` endpoints.
use axum::http::Method;
use dm_proto::pb::{
    DocumentOp, ListMemberRequest, OfflineMemberRequest, master_server::Master, members::Member,
};

use super::{
    api_error::ApiError,
    bodies::{Body, Found, Nothing, Removed},
    client::{Client, done, missing},
    operations::{Description, Operations},
    parameters::Parameters,
    schema::{ClusterMaster, ClusterTopology, ClusterWorker, GetClusterInfoResponse, List},
    translate::yaml,
};

/// The kind and name of the document that stores the topology.
const TOPOLOGY: (&str, &str) = ("topology", "cluster");

/// Registers the `/cluster` endpoints.
pub fn add(operations: &mut Operations) {
    let info_for = |id, summary, errors| Description { id, summary, query: &[], errors };
    operations.add(
        Method::GET,
        "/cluster/info",
        info_for("getClusterInfo", "Shows the cluster's id and topology.", &[]),
        info,
    );
    let summary = "Stores the topology of the cluster.";
    operations.add(Method::PUT, "/cluster/info", info_for("updateClusterInfo", summary, &[409]), note);
    operations.add(
        Method::GET,
        "/cluster/masters",
        info_for("listMasters", "Lists masters.", &[]),
        masters_of,
    );
    let one = "/cluster/masters/{master-name}";
    operations.add(
        Method::DELETE,
        one,
        info_for("deleteMaster", "Removes a master permanently.", &[404, 409]),
        remove_master,
    );
    operations.add(
        Method::GET,
        "/cluster/workers",
        info_for("listWorkers", "Lists workers.", &[]),
        workers_of,
    );
    let one = "/cluster/workers/{worker-name}";
    let summary = "Removes an offline worker.";
    operations.add(Method::DELETE, one, info_for("deleteWorker", summary, &[404, 409]), remove_worker);
}

/// Derives the numeric cluster ID of DM's API from the first 16 hexadecimal digits of the cluster ID.
fn number(cluster_id: &str) -> u64 {
    let digits: String = cluster_id.chars().filter(char::is_ascii_hexdigit).take(16).collect();
    u64::from_str_radix(&digits, 16).unwrap_or(0)
}

/// Reads or stores the topology, depending on `op`, and returns it together with the cluster ID.
async fn shown(
    client: &Client,
    op: DocumentOp,
    text: String,
) -> Result<Found<GetClusterInfoResponse>, ApiError> {
    let (kind, name) = TOPOLOGY;
    let documents = client.documents(op, kind, name, text).await?;
    let read = |text: &String| serde_saphyr::from_str_with_options(text, dm_proto::config::yaml_options());
    let topology: Option<ClusterTopology> = documents
        .get(name)
        .map(read)
        .transpose()
        .map_err(|_| ApiError::bad("cannot parse the stored cluster topology"))?;
    let cluster_id = number(&client.node.consensus.cluster_id().unwrap_or_default());
    Ok(Found(GetClusterInfoResponse { cluster_id, topology }))
}

async fn info(client: Client, _: Parameters, _: Nothing) -> Result<Found<GetClusterInfoResponse>, ApiError> {
    shown(&client, DocumentOp::ListDocuments, String::new()).await
}

async fn note(
    client: Client,
    _: Parameters,
    body: Body<ClusterTopology>,
) -> Result<Found<GetClusterInfoResponse>, ApiError> {
    let text = yaml(&body.0)?;
    shown(&client, DocumentOp::PutDocument, text).await
}

async fn masters_of(
    client: Client,
    _: Parameters,
    _: Nothing,
) -> Result<Found<List<ClusterMaster>>, ApiError> {
    let request = ListMemberRequest { leader: true, master: true, ..Default::default() };
    let (mut leader, mut all) = (String::new(), Vec::new());
    for section in client.members(request).await? {
        match section.member {
            Some(Member::Leader(found)) => leader = found.name,
            Some(Member::Master(found)) => all = found.masters,
            _ => {}
        }
    }
    let masters = all.into_iter().map(|master| ClusterMaster {
        leader: master.name == leader,
        alive: master.alive,
        addr: master.client_ur_ls.into_iter().next().unwrap_or_default(),
        name: master.name,
    });
    Ok(Found(masters.collect::<Vec<_>>().into()))
}

async fn workers_of(
    client: Client,
    _: Parameters,
    _: Nothing,
) -> Result<Found<List<ClusterWorker>>, ApiError> {
    let request = ListMemberRequest { worker: true, ..Default::default() };
    let mut all = Vec::new();
    for section in client.members(request).await? {
        if let Some(Member::Worker(found)) = section.member {
            for worker in found.workers {
                // `list-member` returns one entry for each source of a worker.
                match all.last_mut().filter(|last: &&mut ClusterWorker| last.name == worker.name) {
                    Some(last) => {
                        last.bound_source_name = format!("{}, {}", last.bound_source_name, worker.source)
                    }
                    None => all.push(ClusterWorker {
                        name: worker.name,
                        addr: worker.addr,
                        bound_stage: worker.stage,
                        bound_source_name: worker.source,
                    }),
                }
            }
        }
    }
    Ok(Found(all.into()))
}

async fn remove(client: &Client, kind: dm_proto::MemberKind, name: &str) -> Result<Removed, ApiError> {
    let request = OfflineMemberRequest { r#type: kind.into(), name: name.to_owned() };
    let response = client.service.offline_member(client.request(request)).await?.into_inner();
    done(response.result, &response.msg, &[]).map(|()| Removed)
}

async fn remove_master(client: Client, parameters: Parameters, _: Nothing) -> Result<Removed, ApiError> {
    let name = parameters.name("master-name");
    let known = masters_of(client.clone(), Parameters::default(), Nothing).await?.0;
    if !known.data.iter().any(|master| master.name == name) {
        return Err(missing(&format!("dm-master with name {name} not exists")));
    }
    remove(&client, dm_proto::MemberKind::Master, name).await
}

async fn remove_worker(client: Client, parameters: Parameters, _: Nothing) -> Result<Removed, ApiError> {
    remove(&client, dm_proto::MemberKind::Worker, parameters.name("worker-name")).await
}
