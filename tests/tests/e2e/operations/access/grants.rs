//! `cert-allowed-cn` and `[roles]` follow the configuration files.

use anyhow::{Result, ensure};

use super::{MASTER, Site, TIMEOUT, WORKER, request};
use crate::operations::cluster_files::HOSTS;

const ADA: &str = "cluster/users/ada/user";

#[tokio::test]
async fn grants_follow_the_files_and_never_open_up_by_accident() -> Result<()> {
    let [leader, follower, ..] = HOSTS;
    let mut site = Site::start(&[leader, follower], "").await?;
    site.start_program(leader, WORKER, &[])?;
    site.wait_ready(1).await?;
    site.run(&format!("dmctl cluster transfer-leader {leader}")).await?;
    let ports = [(MASTER, site.client_port), (WORKER, site.worker_port)];
    let via_follower = format!(
        "dmctl --profile cluster/users/ada/profile.toml --master-addr {follower}:{} encrypt x",
        site.client_port
    );

    // Only the follower gets the new file, so the leader rejects what it forwards.
    site.run(&format!("dmctl cluster add-user ada --role admin; install {follower}")).await?;
    site.wait_for("dmctl doctor", &format!("`ada`: admin on {follower}, but no role on {leader}")).await?;
    site.assert_fails(&via_follower, &["`ada` is not in the leader's `[roles]`"]).await?;
    site.assert_prints("dmctl cluster list-access", &[&format!("\"masters {follower}\"")]).await?;

    // A lower role on the leader limits the user too.
    let edit = |script: &str| format!("sed -i '{script}' etc/{leader}/*.toml");
    site.run(&edit("$a roles.viewer = [\"ada\"]")).await?;
    site.wait_for(&format!("! {via_follower}"), "`ada` has the role viewer").await?;

    site.run(&format!("install {leader}")).await?;
    site.wait_for(&format!("{via_follower} && echo accepted"), "accepted").await?;
    site.assert_prints(&format!("dmctl config master {leader}"), &["ada"]).await?;
    const DIFFERENT_GRANTS: &str = "grants-differ";
    ensure!(!site.run("dmctl doctor").await?.contains(DIFFERENT_GRANTS));
    let mut connections = Vec::new();
    for (_, port) in ports {
        site.wait_for(&request(ADA, leader, port, "/status"), "\"name\"").await?;
        connections.push(site.open_connection(ADA, leader, port).await?);
    }

    // Each of these files leaves the previous grants in use. The first ends early, and would allow every certificate.
    site.run(&format!(
        "dmctl cluster add-user stranger --role viewer; mkdir good; cp etc/{leader}/*.toml good"
    ))
    .await?;
    for (damage, reason) in [
        ("/^cert-allowed-cn/,$d", "would give full access to every certificate"),
        ("/^ssl-ca/,$d", "has no TLS settings"),
        ("s/^roles.admin.*/roles.admin = [\"adm/", "configuration: line"),
        ("s/^cert-allowed-cn.*/cert-allowed-cn = [\"md\"]/", "`dm` is not in `cert-allowed-cn`"),
    ] {
        let replace =
            format!("for file in good/*; do sed '{damage}' $file > etc/{leader}/${{file##*/}}; done");
        site.run(&replace).await?;
        for (program, port) in ports {
            site.wait_for(&format!("grep 'previous grants remain' {leader}-{program}.log"), reason).await?;
            site.assert_prints(&request(ADA, leader, port, "/status"), &["\"name\""]).await?;
            site.assert_prints(&request("cluster/users/stranger/user", leader, port, "/status"), &["51055"])
                .await?;
        }
    }
    let stale = |member: &str| format!("the configuration file of {member} {leader} has changed");
    site.assert_prints("dmctl doctor", &[&stale("master"), &stale("worker")]).await?;
    for connection in &mut connections {
        ensure!(connection.try_wait()?.is_none(), "a damaged file has closed a connection");
    }

    // Without `[roles]`, only the members have access.
    site.run(&format!("cp good/* etc/{leader}; {}", edit("/^roles/d"))).await?;
    for ((_, port), mut connection) in ports.into_iter().zip(connections) {
        connection.wait_for_exit(TIMEOUT).await?;
        site.assert_prints(&request(ADA, leader, port, "/status"), &["51055"]).await?;
    }
    Ok(())
}
