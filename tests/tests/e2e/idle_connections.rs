//! Tests ports that receive more idle connections than the process has file descriptors.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Authority, Cluster, ClusterOptions, Scratch, replace_file, within};
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

const CLIENTS: usize = 1000;
const HARD_LIMIT: usize = 512;
const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_do_not_lock_out_other_clients() -> Result<()> {
    let payloads: [&[u8]; 5] = [
        b"",
        b"GET /status HTTP/1.1\r\nHo",
        b"POST /apis/v1alpha1/tasks HTTP/1.1\r\nHost: it\r\nContent-Length: 9\r\n\r\n{",
        b"GET /health HTTP/1.1\r\nHost: it\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ];
    flood_ports(ClusterOptions::default(), &payloads).await
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_do_not_lock_out_other_clients_with_tls() -> Result<()> {
    let (ca, scratch) = (Authority::new("ours")?, Scratch::new("certificates")?);
    replace_file(&scratch.path().join("ca.pem"), &ca.pem)?;
    ca.write_node_certificate(scratch.path(), "node", "dm")?;
    let options = ClusterOptions { certificates: Some(scratch.path().into()), ..ClusterOptions::default() };
    flood_ports(options, &[b"", b"\x16\x03", b"G"]).await
}

/// Floods every port with connections that send one of `payloads` and then stall, and checks that the cluster
/// keeps working.
async fn flood_ports(options: ClusterOptions, payloads: &[&[u8]]) -> Result<()> {
    dm_process::raise_open_files_limit();
    let mut cluster = Cluster::start_with(ClusterOptions { masters: 1, workers: 1, ..options }).await?;
    let outcome = async {
        for name in ["m1", "w1"] {
            let member = cluster.member_mut(name)?;
            member.change_command(|program| {
                program.wrapped_in("prlimit", [format!("--nofile=64:{HARD_LIMIT}")])
            });
            member.restart()?;
            cluster.wait_ready().await?;
        }
        let members = cluster.list_member().await?;
        let mut sections = members["members"].as_array().into_iter().flatten();
        let peer = sections.find_map(|section| section["master"]["masters"][0]["peerURLs"][0].as_str());
        let peer = peer.and_then(|url| url.rsplit('/').next()).context("no peer address")?.to_owned();
        let sessions_lost = |cluster: &Cluster| {
            anyhow::Ok(cluster.member("m1")?.log_text()?.matches("session with worker lost").count())
        };
        let lost_before = sessions_lost(&cluster)?;

        let mut silent = Vec::new();
        for address in [cluster.member("m1")?.addr(), peer, cluster.member("w1")?.addr()] {
            for payload in payloads.iter().cycle().take(CLIENTS) {
                let mut stream = within(TIMEOUT, "a connection", TcpStream::connect(&address)).await?;
                stream.write_all(payload).await?;
                silent.push(stream);
            }
        }
        // All three ports must accept new connections: from dmctl, from a new master, and from that master to
        // the worker once it leads.
        cluster.add_master("m2")?;
        cluster.add_worker("w2", &[]).await?;
        ensure!(sessions_lost(&cluster)? == lost_before, "the session with the worker was interrupted");
        cluster.dmctl_via(&["m1"], &["operate-leader", "evict"]).await?.success()?;
        dm_tests::wait_until(TIMEOUT, "m2 to lead", async || Ok(cluster.leader().await? == "m2")).await?;
        cluster.wait_ready().await?;
        cluster.dmctl(&["config", "worker", "w1"]).await?.success()?;

        for name in ["m1", "w1"] {
            let member = cluster.member(name)?;
            let log = member.log_text()?;
            ensure!(log.contains(&format!("[limit={HARD_LIMIT}]")), "{name} has not raised its limit");
            ensure!(log.contains("a port has reached its connection limit"), "{name} never hit the limit");
            let no_descriptor = std::io::Error::from(rustix::io::Errno::MFILE).to_string();
            ensure!(!log.contains(&no_descriptor), "{name} ran out of descriptors");
            ensure!(log.lines().count() < CLIENTS / 2, "the clients have filled the log of {name}");
            let open = std::fs::read_dir(format!("/proc/{}/fd", member.pid()?))?.count();
            ensure!(open < HARD_LIMIT * 3 / 4, "{name} has {open} descriptors");
        }
        Ok(())
    };
    outcome.await.with_context(|| cluster.log_tails())
}

/// The file descriptors run out for a reason other than connections.
#[tokio::test(flavor = "multi_thread")]
async fn a_listener_survives_accept_errors() -> Result<()> {
    let mut cluster = Cluster::start(1, 1).await?;
    let worker = cluster.member("w1")?;
    let limit = async |soft: &str| {
        let mut prlimit = tokio::process::Command::new("prlimit");
        let status =
            prlimit.arg(format!("--pid={}", worker.pid()?)).arg(format!("--nofile={soft}:")).status();
        ensure!(status.await?.success(), "prlimit failed");
        Ok(())
    };
    let address = worker.addr();
    limit("3").await?;
    let request = tokio::spawn(async move {
        dm_tests::send_http(&address, "GET", "/health", "Host: it", &serde_json::Value::Null).await
    });
    let reports = || anyhow::Ok(worker.log_text()?.matches("cannot accept connections").count());
    dm_tests::wait_until(TIMEOUT, "the error in the log", async || Ok(reports()? > 0)).await?;
    limit("512").await?;
    ensure!(within(TIMEOUT, "the response", request).await??.0 == 200);
    ensure!(reports()? == 1);
    cluster.wait_ready().await
}
