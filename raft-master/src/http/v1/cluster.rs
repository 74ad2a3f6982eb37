//! `/cluster`.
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

/// Kind and name of the document.
const TOPOLOGY: (&str, &str) = ("topology", "cluster");

/// Adds the operations.
pub fn add(operations: &mut Operations) {
    let about = |id, says, errors| Description { id, says, query: &[], errors };
    operations.add(
        Method::GET,
        "/cluster/info",
        about("getClusterInfo", "Shows the cluster's id and topology.", &[]),
        info,
    );
    let says = "Notes where everything runs.";
    operations.add(Method::PUT, "/cluster/info", about("updateClusterInfo", says, &[409]), note);
    operations.add(Method::GET, "/cluster/masters", about("listMasters", "Lists masters.", &[]), masters_of);
    let one = "/cluster/masters/{master-name}";
    operations.add(
        Method::DELETE,
        one,
        about("deleteMaster", "Removes a master for good.", &[404, 409]),
        remove_master,
    );
    operations.add(Method::GET, "/cluster/workers", about("listWorkers", "Lists workers.", &[]), workers_of);
    let one = "/cluster/workers/{worker-name}";
    let says = "Forgets a worker that is offline.";
    operations.add(Method::DELETE, one, about("deleteWorker", says, &[404, 409]), remove_worker);
}

/// DM's cluster id is a number: the first half of this cluster's id.
fn number(cluster_id: &str) -> u64 {
    let digits: String = cluster_id.chars().filter(char::is_ascii_hexdigit).take(16).collect();
    u64::from_str_radix(&digits, 16).unwrap_or(0)
}

async fn shown(
    client: &Client,
    op: DocumentOp,
    text: String,
) -> Result<Found<GetClusterInfoResponse>, ApiError> {
    let (kind, name) = TOPOLOGY;
    let kept = client.documents(op, kind, name, text).await?;
    let read = |text: &String| serde_saphyr::from_str_with_options(text, dm_proto::config::yaml_options());
    let topology: Option<ClusterTopology> = kept
        .get(name)
        .map(read)
        .transpose()
        .map_err(|_| ApiError::bad("the noted topology can't be read"))?;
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
    let shown = all.into_iter().map(|master| ClusterMaster {
        leader: master.name == leader,
        alive: master.alive,
        addr: master.client_ur_ls.into_iter().next().unwrap_or_default(),
        name: master.name,
    });
    Ok(Found(shown.collect::<Vec<_>>().into()))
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
                // There is an entry for each of its sources.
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

async fn remove(client: &Client, kind: &str, name: &str) -> Result<Removed, ApiError> {
    let request = OfflineMemberRequest { r#type: kind.to_owned(), name: name.to_owned() };
    let answer = client.service.offline_member(client.request(request)).await?.into_inner();
    done(answer.result, &answer.msg, &[]).map(|()| Removed)
}

async fn remove_master(client: Client, parameters: Parameters, _: Nothing) -> Result<Removed, ApiError> {
    let name = parameters.name("master-name");
    let known = masters_of(client.clone(), Parameters::default(), Nothing).await?.0;
    if !known.data.iter().any(|master| master.name == name) {
        return Err(missing(&format!("dm-master with name {name} not exists")));
    }
    remove(&client, "master", name).await
}

async fn remove_worker(client: Client, parameters: Parameters, _: Nothing) -> Result<Removed, ApiError> {
    remove(&client, "worker", parameters.name("worker-name")).await
}
