//! Tests a cluster that uses TLS on every connection and restricts users by role.

use std::{collections::BTreeSet, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use dm_net::Security;
use dm_proto::config::{TlsConfig, TlsKeys};
use dm_proto::pb::{GetDiffRequest, master_client::MasterClient};
use dm_tests::{
    Authority, Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Scratch, SourceFile, TaskFile,
    replace_file, wait_until,
};
use mysql_async::prelude::Queryable as _;
use serde_json::Value as Json;
use tonic::{Code, Request, Status, codegen::http::uri::PathAndQuery, transport::Endpoint};

use crate::install::command::run_shell;

const SOURCE: &str = "source-01";
const TASK: &str = "sealed";
const TIMEOUT: Duration = Duration::from_secs(120);
const ROLES: &str = r#"
cert-allowed-cn = ["dm"]
[roles]
viewer = ["eve"]
operator = ["olga"]
admin = ["ada"]
"#;

/// Creates a directory with the certificates of the nodes and users, and the masters' configuration file.
fn create_certificate_dir(ca: &Authority) -> Result<Scratch> {
    let scratch = Scratch::new("certificates")?;
    let dir = scratch.path();
    replace_file(&dir.join("ca.pem"), &ca.pem)?;
    ca.write_node_certificate(dir, "node", "dm")?;
    for name in ["eve", "olga", "ada", "mallory"] {
        ca.write_client_certificate(dir, name)?;
    }
    replace_file(&dir.join("masters.toml"), ROLES)?;
    Ok(scratch)
}

fn tls_cluster_options(masters: usize, workers: usize, dir: &Path) -> ClusterOptions {
    ClusterOptions {
        masters,
        workers,
        certificates: Some(dir.to_owned()),
        master_args: vec![format!("--config={}", dir.join("masters.toml").display())],
        worker_args: vec!["--cert-allowed-cn=dm".to_owned()],
        ..ClusterOptions::default()
    }
}

#[tokio::test]
async fn roles_and_the_audit_log_survive_a_failover_and_the_ca_can_be_rotated() -> Result<()> {
    let (old, new) = (Authority::new("old")?, Authority::new("new")?);
    let certificates = create_certificate_dir(&old)?;
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    let mut cluster = Cluster::start_with(tls_cluster_options(3, 2, certificates.path())).await?;
    let outcome = async {
        check_roles(&cluster, &source, &target).await?;
        assert_row_replicates(&source, &target, 1).await?;
        let audited = read_audit_log(&cluster, "eve").await?;
        let leader = cluster.leader().await?;
        cluster.kill9(&leader)?;
        assert_row_replicates(&source, &target, 2).await?;
        cluster.restart(&leader)?;
        cluster.wait_ready().await?;
        ensure!(read_audit_log(&cluster, "eve").await? == audited, "the audit log changed with the leader");
        rotate_ca(&mut cluster, certificates.path(), &old, &new).await?;
        assert_row_replicates(&source, &target, 3).await
    };
    let outcome = outcome.await;
    cluster.attach_logs(outcome)
}

/// Creates a source and a task as different users, and checks that the roles are enforced and the commands
/// are audited.
async fn check_roles(cluster: &Cluster, source: &Database, target: &Database) -> Result<()> {
    let file =
        |name: &str, text: String| Ok::<_, anyhow::Error>(cluster.write(name, &text)?.display().to_string());
    let source = file("source.yaml", SourceFile::new(SOURCE, source).yaml())?;
    let task = file("task.yaml", TaskFile::new(TASK, SOURCE, target, &["shop"]).yaml())?;
    let rejected = async |user: &str, args: &[&str], expected: &str| {
        let output = cluster.dmctl_as(user, args).await?;
        ensure!(output.code != 0 && output.stderr.contains(expected), "{user} {args:?}: {output:?}");
        Ok(())
    };
    let create = ["operate-source", "create", &source];
    rejected(
        "olga",
        &create,
        "`olga` has the role operator, but operate-source create, update, stop requires admin",
    )
    .await?;
    cluster.dmctl_as("ada", &create).await?.success()?;
    rejected("eve", &["start-task", &task], "code=51056").await?;
    cluster.dmctl_as("olga", &["start-task", &task]).await?.success()?;
    cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await?;
    cluster.dmctl_as("eve", &["query-status", TASK]).await?.success()?;
    cluster.dmctl_as("eve", &["operate-source", "show"]).await?.success()?;
    rejected("eve", &["pause-task", TASK], "requires operator").await?;
    rejected("mallory", &["list-member"], "common name `mallory` is not in `cert-allowed-cn`").await?;

    // The caller's identity is preserved when a follower forwards the request.
    for master in ["m1", "m2", "m3"] {
        let args = cluster.tls_args("olga");
        let mut args: Vec<&str> = args.iter().map(String::as_str).collect();
        for command in ["pause-task", "resume-task"] {
            args.extend([command, TASK]);
            cluster.dmctl_via_bare(&[master], &args).await?.success()?;
            args.truncate(3);
        }
    }
    let audited = read_audit_log(cluster, "eve").await?;
    let commands: Vec<(&str, &str)> =
        audited.iter().map(|(user, what, _)| (user.as_str(), what.as_str())).collect();
    let create = format!("operate-source create {SOURCE}");
    let [start, pause, resume] =
        ["start", "pause", "resume"].map(|op| format!("{op}-task {TASK} on {SOURCE}"));
    let again = [("olga", pause.as_str()), ("olga", &resume)].repeat(3);
    let wanted: Vec<_> = [("ada", create.as_str()), ("olga", &start)].into_iter().chain(again).collect();
    ensure!(commands == wanted, "{audited:?}");
    ensure!(audited.iter().all(|(_, _, outcome)| outcome == "done"), "{audited:?}");

    let output = cluster.dmctl_bare(&["list-member"]).await?;
    ensure!(output.code != 0 && output.stderr.contains("this port requires TLS"), "{output:?}");
    Ok(())
}

/// Reads the audit log as `user`, and returns the user, command and outcome of each entry.
async fn read_audit_log(cluster: &Cluster, user: &str) -> Result<Vec<(String, String, String)>> {
    let response = cluster.dmctl_as(user, &["audit", "--limit", "0"]).await?.success()?;
    let commands = response["commands"].as_array().cloned().unwrap_or_default();
    let text = |command: &Json, key: &str| command[key].as_str().unwrap_or_default().to_owned();
    Ok(commands.iter().map(|c| (text(c, "who"), text(c, "command"), text(c, "outcome"))).collect())
}

/// Inserts the row `id` on the source, and waits until the target has it.
async fn assert_row_replicates(source: &Database, target: &Database, id: u32) -> Result<()> {
    source.run(&[&format!("INSERT INTO shop.t VALUES ({id})")]).await?;
    wait_until(TIMEOUT, "the row to arrive", async || {
        let found: Option<u32> =
            target.conn().await?.query_first(format!("SELECT id FROM shop.t WHERE id = {id}")).await?;
        Ok(found == Some(id))
    })
    .await
}

/// Replaces the certificate files of the running cluster until only the CA `new` is trusted, then restarts
/// every member to force new connections.
async fn rotate_ca(cluster: &mut Cluster, dir: &Path, old: &Authority, new: &Authority) -> Result<()> {
    let members = [cluster.names(true), cluster.names(false)].concat();
    let count_in_logs = |cluster: &Cluster, word: &str| -> Result<Vec<usize>> {
        members.iter().map(|m| Ok(cluster.member(m)?.log_text()?.matches(word).count())).collect()
    };
    let step = async |cluster: &Cluster, word: &str, change: &dyn Fn() -> Result<()>| {
        let before = count_in_logs(cluster, word)?;
        change()?;
        let what = format!("every member to log: {word}");
        let all =
            async || Ok(count_in_logs(cluster, word)?.iter().zip(&before).all(|(now, before)| now > before));
        wait_until(TIMEOUT, &what, all).await
    };
    const RELOADED: &str = "new connections use them";
    let ca = dir.join("ca.pem");
    step(cluster, "the previous ones remain in use", &|| replace_file(&ca, "no certificate")).await?;
    cluster.dmctl_as("eve", &["list-member"]).await.map(drop)?;
    step(cluster, RELOADED, &|| replace_file(&ca, &format!("{}{}", old.pem, new.pem))).await?;
    step(cluster, RELOADED, &|| new.write_node_certificate(dir, "node", "dm")).await?;
    step(cluster, RELOADED, &|| replace_file(&ca, &new.pem)).await?;
    for member in &members {
        cluster.restart(member)?;
        cluster.wait_ready().await?;
    }
    new.write_client_certificate(dir, "ada")?;
    cluster.dmctl_as("ada", &["list-member"]).await?.success()?;
    Ok(())
}

/// Calls the RPC `path` with an empty message on a new connection. The inner result is the RPC's status.
async fn call_empty_rpc(security: &Security, address: &str, path: &str) -> Result<Result<(), Status>> {
    let channel = security.connect(Endpoint::from_shared(format!("http://{address}"))?).await?;
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await?;
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    Ok(client.unary(Request::new(()), PathAndQuery::try_from(path)?, codec).await.map(drop))
}

/// The commands and the configuration in docs/reference/tls.md produce a working cluster.
#[tokio::test]
async fn the_manuals_certificates_work() -> Result<()> {
    let manual = include_str!("../../../docs/reference/tls.md");
    let script: String =
        manual.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let scratch = Scratch::new("manual")?;
    let output = Command::new("bash").args(["-euc", &script]).current_dir(scratch.path()).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    // Python verifies with this flag from version 3.13 on.
    let verify = "openssl verify -x509_strict -CAfile ca.pem node.pem ada.pem";
    run_shell(scratch.path(), verify).await?;

    let text =
        manual.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).context("no example")?;
    let roles = text.lines().filter(|line| !line.starts_with("ssl-")).collect::<Vec<_>>().join("\n");
    replace_file(&scratch.path().join("masters.toml"), &roles)?;
    let cluster = Cluster::start_with(tls_cluster_options(1, 1, scratch.path())).await?;
    cluster.dmctl_as("ada", &["list-member"]).await?.success()?;
    Ok(())
}

mod smoke {
    use super::*;

    /// A viewer calls every RPC of the master service, and the ports that are reserved for nodes.
    #[tokio::test]
    async fn a_viewer_may_call_only_read_only_rpcs() -> Result<()> {
        let certificates = create_certificate_dir(&Authority::new("ca")?)?;
        let dir = certificates.path();
        let cluster = Cluster::start_with(tls_cluster_options(1, 1, dir)).await?;
        let file = |name: String| Some(dir.join(name).display().to_string());
        let person = |name: &str| {
            let (ca, cert, key) =
                (file("ca.pem".into()), file(format!("{name}.pem")), file(format!("{name}.key")));
            let config = TlsConfig::from_keys(TlsKeys { ca, cert, key, ..TlsKeys::default() })?;
            Security::for_client(config.as_ref())
        };
        let (eve, node) = (person("eve")?, person("node")?);
        let master = cluster.member("m1")?.addr();
        let pool = prost_reflect::DescriptorPool::decode(dm_proto::DESCRIPTORS)?;
        let service = pool.get_service_by_name("pb.Master").context("no service")?;
        let mut allowed = BTreeSet::new();
        for method in service.methods() {
            match call_empty_rpc(&eve, &master, &format!("/pb.Master/{}", method.name())).await? {
                Err(status) if [Code::PermissionDenied, Code::Unimplemented].contains(&status.code()) => {}
                Ok(()) | Err(_) => {
                    allowed.insert(method.name().to_owned());
                }
            }
        }
        let read_only = [
            "GetCfg",
            "GetCutover",
            "GetDiff",
            "GetHistory",
            "GetMasterCfg",
            "GetMasterStatus",
            "GetOverview",
            "GetSubTaskCfg",
            "GetValidationStatus",
            "ListMember",
            "ListTables",
            "QueryStatus",
            "ShowAudit",
            "ShowDDLLocks",
        ];
        ensure!(allowed == read_only.map(str::to_owned).into(), "{allowed:?}");
        let channel = eve.connect(Endpoint::from_shared(format!("http://{master}"))?).await?;
        let rows =
            MasterClient::new(channel).get_diff(GetDiffRequest { samples: true, ..Default::default() }).await;
        ensure!(rows.is_err_and(|status| status.code() == Code::PermissionDenied), "a viewer can read rows");

        let members = cluster.list_member().await?;
        let peer =
            members["members"][1]["master"]["masters"][0]["peerURLs"][0].as_str().context("no peer URL")?;
        let (peer, worker) = (peer.trim_start_matches("https://"), cluster.member("w1")?.addr());
        for (address, path) in
            [(peer, "/raftdm.peer.v1.Peer/Hello"), (&worker, "/raftdm.worker.v1.WorkerSession/Check")]
        {
            let rejected = |response: Result<(), Status>| {
                response.is_err_and(|status| status.message().contains("`eve`"))
            };
            ensure!(rejected(call_empty_rpc(&eve, address, path).await?), "{path} accepts eve");
            ensure!(!rejected(call_empty_rpc(&node, address, path).await?), "{path} mistakes a node for eve");
        }
        Ok(())
    }
}
