//! A cluster in which every connection is encrypted, and people may do what their role allows.

use std::{collections::BTreeSet, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use dm_net::Security;
use dm_proto::config::{TlsConfig, TlsKeys};
use dm_tests::{
    Authority, Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Scratch, SourceFile, TaskFile,
    replace, wait_until,
};
use mysql_async::prelude::Queryable as _;
use serde_json::Value as Json;
use tonic::{Code, Request, Status, codegen::http::uri::PathAndQuery, transport::Endpoint};

const SOURCE: &str = "source-01";
const TASK: &str = "sealed";
const LONG: Duration = Duration::from_secs(120);
const ROLES: &str = r#"
cert-allowed-cn = ["dm"]
[roles]
viewer = ["eve"]
operator = ["olga"]
admin = ["ada"]
"#;

/// Certificates of nodes and people, and the masters' file.
fn folder(ca: &Authority) -> Result<Scratch> {
    let scratch = Scratch::new("certificates")?;
    let dir = scratch.path();
    replace(&dir.join("ca.pem"), &ca.pem)?;
    ca.node(dir, "node", "dm")?;
    for name in ["eve", "olga", "ada", "mallory"] {
        ca.person(dir, name)?;
    }
    replace(&dir.join("masters.toml"), ROLES)?;
    Ok(scratch)
}

fn options(masters: usize, workers: usize, dir: &Path) -> ClusterOptions {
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
async fn roles_audit_failover_and_a_new_authority() -> Result<()> {
    let (old, new) = (Authority::new("old")?, Authority::new("new")?);
    let certificates = folder(&old)?;
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    let mut cluster = Cluster::start_with(options(3, 2, certificates.path())).await?;
    let outcome = async {
        people(&cluster, &source, &target).await?;
        follows(&source, &target, 1).await?;
        let audited = audit(&cluster, "eve").await?;
        let leader = cluster.leader().await?;
        cluster.kill9(&leader)?;
        follows(&source, &target, 2).await?;
        cluster.restart(&leader)?;
        cluster.wait_ready().await?;
        ensure!(audit(&cluster, "eve").await? == audited, "another leader, another past");
        roll_over(&mut cluster, certificates.path(), &old, &new).await?;
        follows(&source, &target, 3).await
    };
    let outcome = outcome.await;
    cluster.attach_logs(outcome)
}

/// Everybody does what they may, and nobody more.
async fn people(cluster: &Cluster, source: &Database, target: &Database) -> Result<()> {
    let file =
        |name: &str, text: String| Ok::<_, anyhow::Error>(cluster.write(name, &text)?.display().to_string());
    let source = file("source.yaml", SourceFile::new(SOURCE, source).yaml())?;
    let task = file("task.yaml", TaskFile::new(TASK, SOURCE, target, &["shop"]).yaml())?;
    let refused = async |who: &str, words: &[&str], says: &str| {
        let told = cluster.dmctl_as(who, words).await?;
        ensure!(told.code != 0 && told.stderr.contains(says), "{who} {words:?}: {told:?}");
        Ok(())
    };
    let create = ["operate-source", "create", &source];
    refused(
        "olga",
        &create,
        "`olga` has the role operator, and operate-source create, update, stop needs admin",
    )
    .await?;
    cluster.dmctl_as("ada", &create).await?.success()?;
    refused("eve", &["start-task", &task], "code=51056").await?;
    cluster.dmctl_as("olga", &["start-task", &task]).await?.success()?;
    cluster.wait_subtask(LONG, (TASK, SOURCE), ("Running", "Sync")).await?;
    cluster.dmctl_as("eve", &["query-status", TASK]).await?.success()?;
    cluster.dmctl_as("eve", &["operate-source", "show"]).await?.success()?;
    refused("eve", &["pause-task", TASK], "needs operator").await?;
    refused("mallory", &["list-member"], "common name `mallory` is not in `cert-allowed-cn`").await?;

    // Whichever master is asked, it is olga who asks.
    for master in ["m1", "m2", "m3"] {
        let words = cluster.certificate("olga");
        let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
        for command in ["pause-task", "resume-task"] {
            words.extend([command, TASK]);
            cluster.dmctl_by_bare(&[master], &words).await?.success()?;
            words.truncate(3);
        }
    }
    let audited = audit(cluster, "eve").await?;
    let commands: Vec<(&str, &str)> =
        audited.iter().map(|(who, what, _)| (who.as_str(), what.as_str())).collect();
    let create = format!("operate-source create {SOURCE}");
    let [start, pause, resume] =
        ["start", "pause", "resume"].map(|op| format!("{op}-task {TASK} on {SOURCE}"));
    let again = [("olga", pause.as_str()), ("olga", &resume)].repeat(3);
    let wanted: Vec<_> = [("ada", create.as_str()), ("olga", &start)].into_iter().chain(again).collect();
    ensure!(commands == wanted, "{audited:?}");
    ensure!(audited.iter().all(|(_, _, outcome)| outcome == "done"), "{audited:?}");

    let told = cluster.dmctl_bare(&["list-member"]).await?;
    ensure!(told.code != 0 && told.stderr.contains("this port speaks TLS"), "{told:?}");
    Ok(())
}

/// Who, what, outcome.
async fn audit(cluster: &Cluster, who: &str) -> Result<Vec<(String, String, String)>> {
    let answer = cluster.dmctl_as(who, &["audit", "--limit", "0"]).await?.success()?;
    let commands = answer["commands"].as_array().cloned().unwrap_or_default();
    let text = |command: &Json, key: &str| command[key].as_str().unwrap_or_default().to_owned();
    Ok(commands.iter().map(|c| (text(c, "who"), text(c, "command"), text(c, "outcome"))).collect())
}

/// Waits until a row that the source commits now is at the target.
async fn follows(source: &Database, target: &Database, id: u32) -> Result<()> {
    source.run(&[&format!("INSERT INTO shop.t VALUES ({id})")]).await?;
    wait_until(LONG, "the row to arrive", async || {
        let found: Option<u32> =
            target.conn().await?.query_first(format!("SELECT id FROM shop.t WHERE id = {id}")).await?;
        Ok(found == Some(id))
    })
    .await
}

/// Files change under the running cluster, until only another CA counts; then every connection is made anew.
async fn roll_over(cluster: &mut Cluster, dir: &Path, old: &Authority, new: &Authority) -> Result<()> {
    let members = [cluster.names(true), cluster.names(false)].concat();
    let noticed = |cluster: &Cluster, word: &str| -> Result<Vec<usize>> {
        members.iter().map(|m| Ok(cluster.member(m)?.log_text()?.matches(word).count())).collect()
    };
    let step = async |cluster: &Cluster, word: &str, change: &dyn Fn() -> Result<()>| {
        let before = noticed(cluster, word)?;
        change()?;
        let what = format!("every member to say: {word}");
        let all = async || Ok(noticed(cluster, word)?.iter().zip(&before).all(|(now, before)| now > before));
        wait_until(LONG, &what, all).await
    };
    const TAKEN: &str = "new connections use the new ones";
    let ca = dir.join("ca.pem");
    step(cluster, "the former ones stay in use", &|| replace(&ca, "no certificate")).await?;
    cluster.dmctl_as("eve", &["list-member"]).await.map(drop)?;
    step(cluster, TAKEN, &|| replace(&ca, &format!("{}{}", old.pem, new.pem))).await?;
    step(cluster, TAKEN, &|| new.node(dir, "node", "dm")).await?;
    step(cluster, TAKEN, &|| replace(&ca, &new.pem)).await?;
    for member in &members {
        cluster.restart(member)?;
        cluster.wait_ready().await?;
    }
    new.person(dir, "ada")?;
    cluster.dmctl_as("ada", &["list-member"]).await?.success()?;
    Ok(())
}

/// An rpc with an empty message, on a connection of its own.
async fn ask(security: &Security, address: &str, path: &str) -> Result<Result<(), Status>> {
    let channel = security.connect(Endpoint::from_shared(format!("http://{address}"))?).await?;
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await?;
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    Ok(client.unary(Request::new(()), PathAndQuery::try_from(path)?, codec).await.map(drop))
}

/// Every rpc of the service, and the ports on which only nodes speak, asked by somebody who may only look.
#[tokio::test]
async fn a_viewer_changes_nothing_by_any_rpc() -> Result<()> {
    let certificates = folder(&Authority::new("ca")?)?;
    let dir = certificates.path();
    let cluster = Cluster::start_with(options(1, 1, dir)).await?;
    let file = |name: String| Some(dir.join(name).display().to_string());
    let person = |name: &str| {
        let (ca, cert, key) =
            (file("ca.pem".into()), file(format!("{name}.pem")), file(format!("{name}.key")));
        let config = TlsConfig::from_keys(TlsKeys { ca, cert, key, ..TlsKeys::default() })?;
        Security::of_tool(config.as_ref())
    };
    let (eve, node) = (person("eve")?, person("node")?);
    let master = cluster.member("m1")?.addr();
    let pool = prost_reflect::DescriptorPool::decode(dm_proto::DESCRIPTORS)?;
    let service = pool.get_service_by_name("pb.Master").context("no service")?;
    let mut allowed = BTreeSet::new();
    for method in service.methods() {
        match ask(&eve, &master, &format!("/pb.Master/{}", method.name())).await? {
            Err(status) if [Code::PermissionDenied, Code::Unimplemented].contains(&status.code()) => {}
            Ok(()) | Err(_) => {
                allowed.insert(method.name().to_owned());
            }
        }
    }
    let looks = [
        "GetCfg",
        "GetHistory",
        "GetMasterCfg",
        "GetOverview",
        "GetSubTaskCfg",
        "GetValidationStatus",
        "ListMember",
        "QueryStatus",
        "ShowAudit",
        "ShowDDLLocks",
    ];
    ensure!(allowed == looks.map(str::to_owned).into(), "{allowed:?}");

    let members = cluster.list_member().await?;
    let peer =
        members["members"][1]["master"]["masters"][0]["peerURLs"][0].as_str().context("no peer URL")?;
    let (peer, worker) = (peer.trim_start_matches("https://"), cluster.member("w1")?.addr());
    for (address, path) in
        [(peer, "/raftdm.peer.v1.Peer/Hello"), (&worker, "/raftdm.worker.v1.WorkerSession/Check")]
    {
        let refused =
            |answer: Result<(), Status>| answer.is_err_and(|status| status.message().contains("`eve`"));
        ensure!(refused(ask(&eve, address, path).await?), "{path} answers eve");
        ensure!(!refused(ask(&node, address, path).await?), "{path} takes a node for eve");
    }
    Ok(())
}

/// What docs/tls.md says makes a cluster.
#[tokio::test]
async fn the_manuals_certificates_work() -> Result<()> {
    let manual = include_str!("../../../docs/tls.md");
    let script: String =
        manual.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let scratch = Scratch::new("manual")?;
    let made = Command::new("bash").args(["-euc", &script]).current_dir(scratch.path()).output()?;
    ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let text =
        manual.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).context("no example")?;
    let roles = text.lines().filter(|line| !line.starts_with("ssl-")).collect::<Vec<_>>().join("\n");
    replace(&scratch.path().join("masters.toml"), &roles)?;
    let cluster = Cluster::start_with(options(1, 1, scratch.path())).await?;
    cluster.dmctl_as("ada", &["list-member"]).await?.success()?;
    Ok(())
}
