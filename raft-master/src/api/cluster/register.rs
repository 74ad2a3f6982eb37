//! Registration of workers.
use std::time::{Duration, Instant};

use dm_failpoints::Safeguard;
use dm_proto::{
    error::{Code, Error},
    metadata::{CLUSTER, INCARNATION},
    pb::{RegisterWorkerRequest, RegisterWorkerResponse},
    raft::{RegisterWorker, command::Body},
};
use dm_state::{Condition, State};
use tracing::info;

use crate::{
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{probe_worker, probe_workers},
};

/// How long a registration waits to learn whether the current holder of the name is alive. A worker that was
/// just killed may still count as live, and a new leader may not have contacted it yet.
const NAME_CONFLICT_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Registers a worker process, to which the leader then connects. `doctor` reports a rejection.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: RegisterWorkerRequest,
) -> Result<RegisterWorkerResponse, HandlerError> {
    let incarnation =
        ctx.call.metadata_value(INCARNATION).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    let rejected_workers = &ctx.leader.rejected_workers;
    if let Err(error) = check_admission(&ctx, &request, incarnation).await {
        // A restart often leaves a worker's name in doubt, and the doubt ends within a lease. So that rejection is not
        // recorded for `doctor`.
        if !error.is(Code::WorkerNameInDoubt) {
            rejected_workers.record(&request.name, &request.address, error.clone());
        }
        return Err(error.into());
    }
    rejected_workers.forget(&request.name, &request.address);

    let command =
        RegisterWorker { name: request.name.clone(), address: request.address.clone(), incarnation };
    if ctx.propose(Body::RegisterWorker(command)).await?.changed {
        info!(worker = %request.name, address = %request.address, incarnation, "worker has registered");
    }

    // A worker that follows a revoked master rejects this leader's pings, which also carry the keys.
    let revoked_keys: Vec<String> = ctx.state(|state| state.revoked_keys.keys().cloned().collect());
    Ok(RegisterWorkerResponse { result: true, revoked_keys, ..Default::default() })
}

/// Rejects a worker of another cluster, and a name that another process may still be using.
async fn check_admission(
    ctx: &LeaderContext,
    request: &RegisterWorkerRequest,
    incarnation: u64,
) -> Result<(), Error> {
    check_request(request, incarnation)?;
    check_cluster(ctx, &request.name).await?;
    check_name_free(ctx, request, incarnation).await
}

/// Rejects a worker of DM, and an address that the masters could not connect to.
fn check_request(request: &RegisterWorkerRequest, incarnation: u64) -> Result<(), Error> {
    if incarnation == 0 {
        let message = format!(
            "cannot register the worker: the request lacks the metadata `{INCARNATION}`, which every raft-dm \
         worker sends"
        );
        return Err(Error::new(Code::InvalidOperation, message)
            .with_workaround("Run raft-dm's dm-worker. A worker of DM cannot join this cluster."));
    }

    if tonic::transport::Endpoint::from_shared(format!("http://{}", request.address)).is_err()
        || !request.address.contains(':')
    {
        let message = format!(
            "cannot register the worker: its advertised address `{}` is not a valid host:port",
            request.address
        );
        return Err(Error::new(Code::WorkerAddrInvalid, message).with_workaround(
            "Set the worker's `advertise-addr` to a `host:port` that the masters can reach.",
        ));
    }
    Ok(())
}

/// Accepts a worker of this cluster or of one that it was recovered from, and a worker that has never joined any.
async fn check_cluster(ctx: &LeaderContext, name: &str) -> Result<(), Error> {
    let Some(cluster) = ctx.call.metadata_value(CLUSTER) else {
        return check_not_a_drill(ctx, name).await;
    };
    let leader = &ctx.leader;
    if cluster == leader.cluster_id || leader.former_clusters.iter().any(|former| former == cluster) {
        return Ok(());
    }
    Err(other_cluster_error(ctx, name, cluster))
}

/// Fails if another process is registered under the worker's name, and may still be running.
async fn check_name_free(
    ctx: &LeaderContext,
    request: &RegisterWorkerRequest,
    incarnation: u64,
) -> Result<(), Error> {
    let registered = ctx.state(|state| state.workers.get(&request.name).cloned());
    let Some(other) = registered.filter(|worker| worker.incarnation != incarnation) else { return Ok(()) };

    let holder_state = if other.address == request.address {
        probe_shared_address(ctx, request, other.incarnation).await
    } else {
        probe_name_holder(ctx, &request.name).await
    };

    let holder = format!("dm-worker with name {} already exists at {}", request.name, other.address);
    match holder_state {
        NameHolder::Gone => Ok(()),
        NameHolder::Alive => Err(Error::new(Code::WorkerNameTaken, holder)),
        NameHolder::Unknown => {
            let message =
                format!("{holder}, and the leader does not know yet whether that process is still running");
            Err(Error::new(Code::WorkerNameInDoubt, message))
        }
    }
}

/// Explains why a worker of cluster `other` is rejected.
fn other_cluster_error(ctx: &LeaderContext, name: &str, other: &str) -> Error {
    let message = format!(
        "worker {name} belongs to cluster {other}, but this master belongs to cluster {}",
        ctx.leader.cluster_id
    );
    let is_new_cluster = ctx.state(|state| state.sources.is_empty() && state.former_clusters.is_empty());
    if !is_new_cluster {
        return Code::WorkerOfOtherCluster.error(message);
    }

    // A single master cannot tell a lost disk from its first start, so the error mentions that the data may be lost.
    let message =
        format!("{message}, which has no sources. The master may have started with an empty data directory");
    Code::WorkerOfOtherCluster.error(message).with_workaround(
        "If the master has lost its data, stop it, and either restore its `data-dir` or run `dm-master recover` on a \
         snapshot. Without a snapshot, empty the worker's `data-dir`, restart the worker, and run `dmctl config \
         import`. If the worker has contacted the wrong cluster, correct its `join`.",
    )
}

/// Rejects the first new worker of a recovered cluster while the previous cluster leads its workers. The new worker
/// would take the production targets over.
async fn check_not_a_drill(ctx: &LeaderContext, name: &str) -> Result<(), Error> {
    if ctx.leader.former_clusters.is_empty() || !ctx.leader.workers.live(Instant::now()).is_empty() {
        return Ok(());
    }

    for probed in probe_workers(&ctx.node.settings, &ctx.state(State::worker_addresses)).await {
        let cluster = probed.hello.seen.unwrap_or_default().cluster_id;
        if probed.hello.has_leader && ctx.leader.former_clusters.contains(&cluster) {
            let message = format!(
                "worker {name} would take over the tasks of cluster {cluster}, which still leads worker {}",
                probed.hello.worker
            );
            return Err(Code::WorkerOfOtherCluster.error(message).with_workaround(
                "Run a restore drill without workers. To replace that cluster, stop its masters.",
            ));
        }
    }
    Ok(())
}

/// Determines whether the process `registered` still responds at the address that the caller advertises too. The
/// caller has either replaced it, or runs elsewhere with a copy of its configuration.
async fn probe_shared_address(
    ctx: &LeaderContext,
    request: &RegisterWorkerRequest,
    registered: u64,
) -> NameHolder {
    let condition = || ctx.leader.workers.condition(&request.name, Instant::now());
    if matches!(condition(), Condition::Dead | Condition::Released) || !Safeguard::RejectClones.is_enabled() {
        return NameHolder::Gone;
    }
    match probe_worker(&ctx.node.settings, &request.name, &request.address).await {
        Ok(probed) if probed.incarnation == registered => NameHolder::Alive,
        Err(_) if condition() == Condition::Live => NameHolder::Unknown,
        Ok(_) | Err(_) => NameHolder::Gone,
    }
}

/// The liveness of the process that is registered under a worker name.
enum NameHolder {
    Gone,
    Alive,
    /// The process has not reported to this leader, but its lease has not expired. Giving its name to another
    /// worker would move its sources unnecessarily.
    Unknown,
}

/// Determines whether the process that is registered as `worker` is still running.
async fn probe_name_holder(ctx: &LeaderContext, worker: &str) -> NameHolder {
    let deadline = tokio::time::Instant::now() + NAME_CONFLICT_TIMEOUT;
    let mut observed = ctx.leader.workers.changes();
    // A worker that registered a moment ago may not be among the observed workers, and would count as dead. So update
    // that list first.
    ctx.state(|state| ctx.leader.workers.set_registered(state, Instant::now()));

    loop {
        observed.mark_unchanged();
        let holder = match ctx.leader.workers.condition(worker, Instant::now()) {
            Condition::Dead | Condition::Released => return NameHolder::Gone,
            Condition::Live | Condition::Leaving => NameHolder::Alive,
            Condition::Unknown => NameHolder::Unknown,
        };
        let now = tokio::time::Instant::now();
        if now >= deadline {
            return holder;
        }

        // A lease expires without a notification, so poll as well.
        let tick = (now + POLL_INTERVAL).min(deadline);
        let _ = tokio::time::timeout_at(tick, observed.changed()).await;
    }
}
