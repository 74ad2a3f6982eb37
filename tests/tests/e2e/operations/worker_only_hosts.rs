//! The certificate of `cluster add-host --worker-only` allows the work of one worker, and nothing else.

use std::{collections::BTreeSet, fs, sync::Arc};

use anyhow::{Context as _, Result, ensure};
use dm_net::ExpectedWorker;
use dm_proto::{
    metadata::{CALLER, CALLER_ROLE, INCARNATION},
    pb::{
        GetMasterStatusRequest, OperateSourceRequest, RegisterWorkerRequest, SourceOp,
        master_client::MasterClient,
    },
};
use dm_tests::{Database, DatabaseOptions, Flavor, Release, SourceFile, TaskFile, free_port, wait_until};
use serde_json::Value as Json;
use tonic::{
    Code, Request, Status,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, Endpoint},
};

use super::{
    TIMEOUT,
    cluster_files::{HOSTS, assert_fails, start_with_files},
    installed_hosts::{InstalledHosts, MASTER, WORKER},
};
use crate::install::command::assert_contains_all;

/// This host runs a master and a worker.
const FIRST: &str = HOSTS[0];
/// This host runs a master, so one of the two forwards.
const SECOND: &str = HOSTS[1];
const WORKER_ONLY: &str = HOSTS[2];

/// Starts two masters and a worker, and adds a worker-only host, whose certificate has been renewed once.
async fn start_cluster() -> Result<InstalledHosts> {
    let mut cluster = InstalledHosts::init(&[FIRST, SECOND]).await?;
    for (host, program) in [(FIRST, MASTER), (SECOND, MASTER), (FIRST, WORKER)] {
        cluster.start(host, program).await?;
    }
    let script = format!(
        "dmctl cluster status --wait; dmctl cluster add-host {WORKER_ONLY} --worker-only; dmctl cluster renew-certs"
    );
    assert_contains_all(&cluster.shell(&script).await?, &["only the work of its own worker.\nInstall"]);

    cluster.start(WORKER_ONLY, WORKER).await?;
    wait_for_worker(&cluster, WORKER_ONLY).await?;
    Ok(cluster)
}

async fn wait_for_worker(cluster: &InstalledHosts, name: &str) -> Result<()> {
    cluster.wait_for_output(&format!("dmctl list-member --worker --name {name}"), "\"stage\": \"free\"").await
}

/// Connects to a port with the worker-only certificate.
async fn connect(cluster: &InstalledHosts, host: &str, port: u16) -> Result<Channel> {
    let security = cluster.credentials(WORKER_ONLY)?.towards(&Arc::new(ExpectedWorker::new(host)));
    Ok(security.connect(Endpoint::from_shared(format!("http://{host}:{port}"))?).await?)
}

/// Builds a request that claims to be forwarded for a master.
fn forged<T>(message: T) -> Result<Request<T>> {
    let mut request = Request::new(message);
    for (key, value) in [(CALLER, "dm"), (CALLER_ROLE, "node"), (INCARNATION, "7")] {
        request.metadata_mut().insert(key, value.parse()?);
    }
    Ok(request)
}

/// Calls every RPC of every service with an empty message, and returns those that the port neither denies nor lacks.
async fn allowed_rpcs(channel: Channel, is_denied: fn(&Status) -> bool) -> Result<BTreeSet<String>> {
    let pool = prost_reflect::DescriptorPool::decode(dm_proto::DESCRIPTORS)?;
    let mut client = tonic::client::Grpc::new(channel);
    let mut allowed = BTreeSet::new();
    let mut denied = 0;
    for service in pool.services() {
        for method in service.methods() {
            let path = PathAndQuery::try_from(format!("/{}/{}", service.full_name(), method.name()))?;
            client.ready().await?;
            match client.unary(forged(())?, path, tonic_prost::ProstCodec::<(), ()>::default()).await {
                Err(status) if is_denied(&status) => denied += 1,
                Err(status) if status.code() == Code::Unimplemented => {}
                _ => drop(allowed.insert(method.name().to_owned())),
            }
        }
    }
    ensure!(denied > 0, "the port serves none of the RPCs");
    Ok(allowed)
}

async fn register(cluster: &InstalledHosts, master: &str, name: &str, host: &str) -> Result<Status> {
    let mut client = MasterClient::new(connect(cluster, master, cluster.client_port).await?);
    let request =
        RegisterWorkerRequest { name: name.to_owned(), address: format!("{host}:{}", cluster.worker_port) };
    client.register_worker(forged(request)?).await.err().context("the registration was not denied")
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn every_rpc_and_route_on_every_port_is_denied_except_those_of_a_worker() -> Result<()> {
        let mut cluster = start_cluster().await?;
        let is_denied = |status: &Status| status.message().contains("code=51056");
        for (host, port, expected) in [
            (FIRST, cluster.client_port, &["GetMasterStatus"][..]),
            (SECOND, cluster.client_port, &["GetMasterStatus"]),
            (FIRST, cluster.peer_port, &[]),
            (FIRST, cluster.worker_port, &[]),
            (WORKER_ONLY, cluster.worker_port, &[]),
        ] {
            let allowed = allowed_rpcs(connect(&cluster, host, port).await?, is_denied).await?;
            assert_eq!(Vec::from_iter(allowed), expected, "{host}:{port}");
        }
        assert_routes_denied(&cluster).await?;

        for master in [FIRST, SECOND] {
            let status = register(&cluster, master, FIRST, WORKER_ONLY).await?;
            assert_contains_all(status.message(), &[&format!("cannot register the worker `{FIRST}`")]);
            let status = register(&cluster, master, WORKER_ONLY, FIRST).await?;
            assert_contains_all(status.message(), &["does not list the host of the address"]);

            let mut client = MasterClient::new(connect(&cluster, master, cluster.client_port).await?);
            let probe = GetMasterStatusRequest { probe_workers: vec![FIRST.to_owned()] };
            ensure!(client.get_master_status(probe).await.is_err_and(|status| is_denied(&status)));
        }

        // Neither dmctl nor a browser takes the host for a master.
        let as_master = format!("dmctl --master-addr {WORKER_ONLY}:{} list-member", cluster.worker_port);
        assert_fails(cluster.dir(), &as_master, "so it is not a master").await?;
        let as_balancer = format!(
            "openssl verify -CAfile cluster/ca.pem -verify_hostname lb.example etc/{WORKER_ONLY}/node.pem"
        );
        assert_fails(cluster.dir(), &as_balancer, "hostname mismatch").await?;

        // The certificate appears at another worker's address. Its process finds no master, which would reject it.
        let replace = format!(
            "cp -rL etc/{FIRST} etc/impostor; cp etc/{WORKER_ONLY}/node.* etc/impostor
             sed -i 's/:{}/:{}/g' etc/impostor/dm-worker.toml",
            cluster.client_port,
            free_port()
        );
        cluster.shell(&replace).await?;
        cluster.processes.remove(&(FIRST, WORKER)).context("no worker")?.kill9()?;
        fs::remove_dir_all(cluster.dir().join(FIRST).join("worker"))?;
        let _impostor = start_with_files(cluster.dir(), &cluster.files("impostor"), FIRST, WORKER)?;
        cluster.wait_for_output("dmctl doctor", &format!("so it is not worker {FIRST}")).await
    }
}

/// Requests every path of the HTTP API, the other routes, and a path that a later release may add.
async fn assert_routes_denied(cluster: &InstalledHosts) -> Result<()> {
    let curl = |holder: &str| {
        format!(
            "curl -s --noproxy '*' --cacert cluster/ca.pem --cert etc/{holder}/node.pem --key etc/{holder}/node.key"
        )
    };
    let document = format!("{} https://{FIRST}:{}/api/v1/dm.json", curl(FIRST), cluster.client_port);
    let document: Json = serde_json::from_str(&cluster.shell(&document).await?)?;
    let api =
        document["paths"].as_object().context("no paths")?.keys().map(|path| path.replace(['{', '}'], ""));
    let others = [
        "/metrics",
        "/status",
        "/health",
        "/ready",
        "/api/v1/progress",
        "/apis/v1alpha1/subtasks/shop",
        "/dashboard/",
        "/dashboard/login",
        "/dashboard/api/overview",
        "/pb.Master/RegisterWorker/../GetSubTaskCfg",
        "/added/later",
    ];
    let paths: Vec<_> = api.chain(others.map(str::to_owned)).collect();

    for port in [cluster.client_port, cluster.worker_port] {
        let urls = paths.iter().map(|path| format!(" https://{FIRST}:{port}{path}")).collect::<String>();
        let script = format!(
            "for method in GET POST PUT DELETE; do {} --path-as-is -X $method{urls}; done",
            curl(WORKER_ONLY)
        );
        let responses = cluster.shell(&script).await?;
        assert_eq!(responses.matches("has the role worker").count(), paths.len() * 4, "{responses}");
    }
    Ok(())
}

#[tokio::test]
async fn the_worker_replicates_without_the_passwords_of_other_tasks_and_the_audit_log_names_hosts()
-> Result<()> {
    let start_database = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
    let (left, right, mut cluster) = tokio::try_join!(start_database(), start_database(), start_cluster())?;
    left.run(&[
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY)",
        "INSERT INTO shop.t VALUES (1)",
    ])
    .await?;
    for (name, source, target) in [("left", &left, &right), ("right", &right, &left)] {
        fs::write(cluster.dir().join(format!("{name}.yaml")), SourceFile::new(name, source).yaml())?;
        fs::write(
            cluster.dir().join(format!("from-{name}.yaml")),
            TaskFile::new(name, name, target, &["shop"]).yaml(),
        )?;
    }

    // A member's certificate gives the commands, through the leader and through the follower.
    let as_member = |master: &str| {
        format!(
            "dmctl --exit-code --master-addr {master}:{} --ssl-cert etc/{SECOND}/node.pem --ssl-key etc/{SECOND}/node.key",
            cluster.client_port
        )
    };
    let script = format!(
        "{} operate-source create left.yaml -w {WORKER_ONLY}; {} operate-source create right.yaml -w {FIRST}
         dmctl --exit-code start-task from-left.yaml",
        as_member(FIRST),
        as_member(SECOND)
    );
    cluster.shell(&script).await?;
    let audit: Json = serde_json::from_str(&cluster.shell("dmctl audit").await?)?;
    let callers =
        audit["commands"].as_array().context("no commands")?.iter().filter_map(|entry| entry["who"].as_str());
    assert_eq!(BTreeSet::from_iter(callers), [format!("dm@{SECOND}").as_str(), "admin"].into());
    wait_for_rows(&right, 1).await?;

    for master in [FIRST, SECOND] {
        let mut client = MasterClient::new(connect(&cluster, master, cluster.client_port).await?);
        let request = OperateSourceRequest { op: SourceOp::ShowSource.into(), ..Default::default() };
        let sources = client.operate_source(request).await?.into_inner().sources;
        assert_eq!(Vec::from_iter(sources.iter().map(|row| row.source.as_str())), ["left"]);
    }

    // A worker finds the loop only if it can log in to the servers of the running task. The worker-only host can do
    // that only for a task that it runs.
    for (running, checking, finds_loop) in
        [(WORKER_ONLY, FIRST, true), (WORKER_ONLY, WORKER_ONLY, true), (FIRST, WORKER_ONLY, false)]
    {
        let script = format!(
            "dmctl --exit-code transfer-source left {running}; dmctl --exit-code transfer-source right {checking}
             dmctl check-task from-right.yaml"
        );
        let output = cluster.shell(&script).await?;
        assert_eq!(
            output.contains("would return from the target"),
            finds_loop,
            "{running} {checking}: {output}"
        );
    }

    // The stopping worker hands its source over.
    cluster.shell(&format!("dmctl --exit-code transfer-source left {WORKER_ONLY}")).await?;
    let mut worker = cluster.processes.remove(&(WORKER_ONLY, WORKER)).context("no worker")?;
    ensure!(worker.stop(TIMEOUT).await?.success());
    left.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
    wait_for_rows(&right, 2).await
}

async fn wait_for_rows(target: &Database, count: usize) -> Result<()> {
    wait_until(TIMEOUT, "the rows", async || Ok(target.rows("SELECT id FROM shop.t").await?.len() == count))
        .await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn members_of_0_4_reject_the_certificate_and_add_host_works_with_them() -> Result<()> {
        let old = Release::V0_4.programs()?;
        let mut cluster = InstalledHosts::init(&[FIRST, SECOND]).await?;
        for (host, program) in [(FIRST, MASTER), (SECOND, MASTER), (FIRST, WORKER)] {
            cluster.start_from(&old, host, program).await?;
        }
        cluster.shell("dmctl cluster status --wait").await?;

        let full = HOSTS[3];
        let output = cluster.shell(&format!("dmctl cluster add-host {full} --worker-only")).await?;
        assert_contains_all(&output, &["has a master's full access", "release 0.4.0 or earlier"]);
        cluster.shell("dmctl cluster renew-certs").await?;
        cluster.start_from(&old, full, WORKER).await?;
        wait_for_worker(&cluster, full).await?;

        cluster
            .shell(&format!("dmctl cluster add-host {WORKER_ONLY} --worker-only --certificate worker-only"))
            .await?;
        cluster.install(WORKER_ONLY).await?;
        for port in [cluster.client_port, cluster.peer_port, cluster.worker_port] {
            let is_denied = |status: &Status| status.message().contains("code=51055");
            let allowed = allowed_rpcs(connect(&cluster, FIRST, port).await?, is_denied).await?;
            ensure!(allowed.is_empty(), "{port}: {allowed:?}");
        }

        // A new follower accepts the certificate, and the old leader must not take the request for the follower's own.
        cluster.start(SECOND, MASTER).await?;
        cluster
            .shell(&format!("dmctl cluster status --wait; dmctl --exit-code cluster transfer-leader {FIRST}"))
            .await?;
        let status = register(&cluster, SECOND, WORKER_ONLY, WORKER_ONLY).await?;
        assert_contains_all(
            status.message(),
            &["has the role viewer, but registering a worker requires node"],
        );

        cluster.start(FIRST, MASTER).await?;
        cluster.start(WORKER_ONLY, WORKER).await?;
        for worker in [WORKER_ONLY, full] {
            wait_for_worker(&cluster, worker).await?;
        }

        // The existing host is narrowed as the manual says. The cluster's version may still have to rise.
        cluster.processes.remove(&(full, WORKER)).context("no worker")?.stop(TIMEOUT).await?;
        cluster.wait_for_output(&format!("dmctl cluster remove-host {full}"), "revoked its key").await?;
        let narrow = format!("mv etc/{full} etc/previous; dmctl cluster add-host {full} --worker-only");
        cluster.shell(&narrow).await?;
        cluster.start(full, WORKER).await?;
        wait_for_worker(&cluster, full).await?;
        for (files, reason) in [("previous", "code=51200"), (full, "has the role worker")] {
            let command =
                format!("dmctl --ssl-cert etc/{files}/node.pem --ssl-key etc/{files}/node.key list-member");
            assert_fails(cluster.dir(), &command, reason).await?;
        }
        Ok(())
    }
}
