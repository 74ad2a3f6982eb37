//! The `/cluster` endpoints.
use axum::http::Method;
use dm_proto::pb::{
    DocumentOp, ListMemberRequest, OfflineMemberRequest, master_server::Master, members::Member,
};

use super::{
    api_error::ApiError,
    bodies::{Found, NoBody, OptionalBody, Removed},
    client::{Client, check_response, not_found},
    operations::{OperationInfo, Operations},
    parameters::Parameters,
    schema::{ClusterMaster, ClusterTopology, ClusterWorker, GetClusterInfoResponse, List},
    translate::to_yaml,
};

/// The kind and name of the document that stores the topology.
const TOPOLOGY: (&str, &str) = ("topology", "cluster");

/// Registers the `/cluster` endpoints.
pub(super) fn register(operations: &mut Operations) {
    let info_for = |id, summary, errors| OperationInfo { id, summary, query: &[], errors };
    operations.add(
        Method::GET,
        "/cluster/info",
        info_for("getClusterInfo", "Shows the cluster's id and topology.", &[]),
        get_cluster_info,
    );
    let summary = "Stores the topology of the cluster.";
    operations.add(
        Method::PUT,
        "/cluster/info",
        info_for("updateClusterInfo", summary, &[409]),
        update_cluster_info,
    );
    operations.add(
        Method::GET,
        "/cluster/masters",
        info_for("listMasters", "Lists masters.", &[]),
        list_masters,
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
        list_workers,
    );
    let one = "/cluster/workers/{worker-name}";
    let summary = "Removes an offline worker.";
    operations.add(Method::DELETE, one, info_for("deleteWorker", summary, &[404, 409]), remove_worker);
}

/// Derives the numeric cluster ID of DM's API from the first 16 hexadecimal digits of the cluster ID.
fn numeric_cluster_id(cluster_id: &str) -> u64 {
    let digits: String = cluster_id.chars().filter(char::is_ascii_hexdigit).take(16).collect();
    u64::from_str_radix(&digits, 16).unwrap_or(0)
}

/// Reads or stores the topology, depending on `op`, and returns it together with the cluster ID.
async fn operate_topology(
    client: &Client,
    op: DocumentOp,
    text: String,
) -> Result<Found<GetClusterInfoResponse>, ApiError> {
    let (kind, name) = TOPOLOGY;
    let documents = client.operate_document(op, kind, name, text).await?;
    let read = |text: &String| serde_saphyr::from_str_with_options(text, dm_proto::config::yaml_options());
    let topology: Option<ClusterTopology> = documents
        .get(name)
        .map(read)
        .transpose()
        .map_err(|_| ApiError::bad_request("cannot parse the stored cluster topology"))?;
    let cluster_id = numeric_cluster_id(&client.node.consensus.cluster_id().unwrap_or_default());
    Ok(Found(GetClusterInfoResponse { cluster_id, topology }))
}

async fn get_cluster_info(
    client: Client,
    _: Parameters,
    _: NoBody,
) -> Result<Found<GetClusterInfoResponse>, ApiError> {
    operate_topology(&client, DocumentOp::ListDocuments, String::new()).await
}

async fn update_cluster_info(
    client: Client,
    _: Parameters,
    OptionalBody(topology): OptionalBody<ClusterTopology>,
) -> Result<Found<GetClusterInfoResponse>, ApiError> {
    let text = to_yaml(&topology)?;
    operate_topology(&client, DocumentOp::PutDocument, text).await
}

async fn list_masters(
    client: Client,
    _: Parameters,
    _: NoBody,
) -> Result<Found<List<ClusterMaster>>, ApiError> {
    let request = ListMemberRequest { leader: true, master: true, ..Default::default() };
    let mut leader = String::new();
    let mut all = Vec::new();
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

async fn list_workers(
    client: Client,
    _: Parameters,
    _: NoBody,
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

async fn remove_member(client: &Client, kind: dm_proto::MemberKind, name: &str) -> Result<Removed, ApiError> {
    let request = OfflineMemberRequest { r#type: kind.into(), name: name.to_owned(), if_exists: false };
    let response = client.service.offline_member(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &[]).map(|()| Removed)
}

async fn remove_master(client: Client, parameters: Parameters, _: NoBody) -> Result<Removed, ApiError> {
    let name = parameters.path_value("master-name");
    let Found(known) = list_masters(client.clone(), Parameters::default(), NoBody).await?;
    if !known.data.iter().any(|master| master.name == name) {
        return Err(not_found(&format!("dm-master with name {name} not exists")));
    }
    remove_member(&client, dm_proto::MemberKind::Master, name).await
}

async fn remove_worker(client: Client, parameters: Parameters, _: NoBody) -> Result<Removed, ApiError> {
    remove_member(&client, dm_proto::MemberKind::Worker, parameters.path_value("worker-name")).await
}
