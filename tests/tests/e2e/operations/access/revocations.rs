//! `cluster remove-user`, `remove-host`, `revoke` and `finish-removals`.

use anyhow::{Result, ensure};

use super::{MASTER, Site, TIMEOUT, WORKER, request};
use crate::operations::cluster_files::HOSTS;

const REVOKED: &str = "code=51200";
/// The copies that somebody has kept of a user's and a host's files.
const LOST_USER: &str = "lost-user/user";
const LOST_HOST: &str = "lost-host/node";
const CHECKSUMS: &str = "find cluster -type f | sort | xargs sha256sum";

/// Returns a request for each service of a master.
fn master_requests(holder: &str, host: &str, client_port: u16, peer_port: u16) -> [String; 4] {
    [
        request(holder, host, client_port, "/status"),
        request(holder, host, client_port, "/pb.Master/SaveLocalSnapshot"),
        request(holder, host, peer_port, "/raftdm.peer.v1.Peer/Hello"),
        request(holder, host, peer_port, "/raftdm.peer.v1.Peer/Append"),
    ]
}

fn worker_requests(holder: &str, host: &str, port: u16) -> [String; 2] {
    ["/metrics", "/raftdm.worker.v1.WorkerSession/Examine"].map(|path| request(holder, host, port, path))
}

async fn assert_all_revoked(site: &Site, requests: &[String]) -> Result<()> {
    for request in requests {
        site.assert_prints(request, &[REVOKED]).await?;
    }
    Ok(())
}

mod smoke {
    use dm_tests::free_port;

    use super::*;

    #[tokio::test]
    async fn a_master_that_was_down_rejects_the_keys_of_a_removed_user_and_host() -> Result<()> {
        let [down, second, third, removed] = HOSTS;
        let prepare = format!(
            "dmctl cluster add-user ada --role admin; cp -r cluster/users/ada lost-user; cp -r cluster/hosts/{removed} lost-host"
        );
        let mut site = Site::start(&HOSTS, &prepare).await?;
        let Site { client_port, peer_port, worker_port, .. } = site;
        site.start_program(second, WORKER, &[])?;
        site.start_program(removed, WORKER, &[])?;
        site.wait_ready(2).await?;
        site.run(&format!("dmctl cluster transfer-leader {removed}")).await?;
        let mut connections = Vec::new();
        for holder in [LOST_USER, LOST_HOST] {
            for port in [client_port, worker_port] {
                connections.push(site.open_connection(holder, second, port).await?);
            }
        }

        // The hosts keep their old files throughout, so only the revocations can reject the keys.
        site.kill(down, MASTER)?;
        let missing = format!("The master {down} does not respond");
        site.assert_prints("dmctl cluster remove-user ada", &["revoked its key", &missing]).await?;
        let remove_host = format!("dmctl cluster remove-host {removed}");
        site.assert_fails(&remove_host, &["is still online"]).await?;
        site.kill(removed, WORKER)?;
        site.wait_for(&remove_host, "rotate the secret key").await?;
        for mut connection in connections {
            connection.wait_for_exit(TIMEOUT).await?;
        }
        let remains = site.run("dmctl list-member; cat cluster/*/*/*.toml").await?;
        ensure!(remains.contains(third) && !remains.contains(removed), "{remains}");

        // The master returns on a peer port that the leader does not know, so it cannot catch up.
        let hidden_port = free_port();
        site.start_program(down, MASTER, &[format!("--peer-urls=http://{down}:{hidden_port}")])?;
        let first = format!(
            "{} --retry 600 --retry-connrefused --retry-delay 1",
            request(LOST_USER, down, client_port, "/status")
        );
        site.assert_prints(&first, &[REVOKED]).await?;
        for holder in [LOST_USER, LOST_HOST] {
            assert_all_revoked(&site, &master_requests(holder, down, client_port, hidden_port)).await?;
        }
        let local_state = format!(
            "dmctl --master-addr {down}:{client_port} snapshot save --local behind; dm-master recover --from behind"
        );
        site.assert_prints(&local_state, &[&format!("workers: {second}, {removed}")]).await?;

        site.kill(down, MASTER)?;
        site.start_program(down, MASTER, &[])?;
        site.wait_ready(1).await?;
        for holder in [LOST_USER, LOST_HOST] {
            for host in [down, second, third] {
                assert_all_revoked(&site, &master_requests(holder, host, client_port, peer_port)).await?;
            }
            assert_all_revoked(&site, &worker_requests(holder, second, worker_port)).await?;
        }

        // The name gets its role back, but the lost key does not.
        site.run("dmctl cluster add-user ada --role admin; install $(ls cluster/hosts)").await?;
        let listing = "dmctl --profile cluster/users/ada/profile.toml cluster list-access";
        site.assert_prints(
            listing,
            &[
                "\"dm:worker-only\"",
                "\"user ada\"",
                &format!("\"host {removed}\""),
                "all masters; all workers",
            ],
        )
        .await?;
        site.assert_fails("dmctl --profile lost-user/profile.toml list-member", &[REVOKED]).await?;
        site.assert_prints("dmctl audit", &["cluster revoke", "(user ada)"]).await?;

        // The leader cannot reach this worker, so only the response to its registration has the keys.
        site.start_program(third, WORKER, &[format!("--advertise-addr={third}:{}", free_port())])?;
        site.wait_for(&request(LOST_HOST, third, worker_port, "/status"), REVOKED).await?;
        site.kill(third, WORKER)?;

        // Members that restart alone have nobody to ask.
        for host in [down, second, third] {
            site.kill(host, MASTER)?;
        }
        site.kill(second, WORKER)?;
        site.start_program(down, MASTER, &[])?;
        site.start_program(second, WORKER, &[])?;
        for (host, port) in [(down, client_port), (second, worker_port)] {
            let member = format!("cluster/hosts/{host}/node");
            site.wait_for(&request(&member, host, port, "/status"), "\"name\"").await?;
            site.assert_prints(&request(LOST_HOST, host, port, "/status"), &[REVOKED]).await?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn no_removal_locks_the_cluster_out_or_reaches_another_one() -> Result<()> {
    let [host, spare, ..] = HOSTS;
    let mut site = Site::start(&[host], "dmctl cluster add-user eve --role viewer").await?;
    site.start_program(host, WORKER, &[])?;
    site.wait_ready(1).await?;
    // In `pods`, the directory does not show that the running members have the key of the spare host.
    let prepare = format!(
        "dmctl cluster init {host} --dir other; dmctl cluster add-user eve --role viewer --dir other
         cp -r cluster two; dmctl cluster add-user ada --role admin --dir two; dmctl cluster add-host {spare} --dir two
         cp -r two shared; cp shared/hosts/{host}/node.* shared/hosts/{spare}
         cp -r two pods; cp two/hosts/{spare}/node.* pods/hosts/{host}; cp two/hosts/{host}/node.* pods/hosts/{spare}"
    );
    site.run(&prepare).await?;

    let checksums = "find cluster other two shared pods -type f | sort | xargs sha256sum";
    let before = site.run(checksums).await?;
    let address = format!("--master-addr {host}:{}", site.client_port);
    for (command, reason) in [
        ("remove-user admin".to_owned(), "is the last administrator"),
        ("remove-user admin --dir two".to_owned(), "you connect with its key"),
        ("revoke cluster/users/admin/user.pem".to_owned(), "you are connected with it"),
        ("remove-user ../hosts".to_owned(), "has no user"),
        ("remove-user eve --dir other".to_owned(), "does not have the CA of the directory"),
        (
            format!("remove-user eve --dir other --profile other/users/admin/profile.toml {address}"),
            "not signed by a CA",
        ),
        ("revoke other/users/eve/user.pem".to_owned(), "not signed by a CA"),
        ("revoke cluster/users/eve/user.key".to_owned(), "has no certificate"),
        (
            "revoke two/users/ada/user.pem --profile cluster/users/eve/profile.toml".to_owned(),
            "requires admin",
        ),
        (format!("list-access --master-addr {host}:{}", site.worker_port), "not a master's client port"),
        (format!("remove-host {host}"), "has the only master"),
        (format!("remove-host {spare} --dir shared"), "has the same key as"),
        (format!("remove-host {spare} --dir pods"), "uses it"),
        (format!("revoke cluster/hosts/{host}/node.pem"), "uses it"),
    ] {
        site.assert_fails(&format!("dmctl cluster {command}"), &[reason]).await?;
    }
    assert_eq!(site.run(checksums).await?, before);
    site.assert_prints("dmctl cluster list-access", &["\"revoked\": [\n    ]"]).await?;

    // A certificate needs no directory, and its renewal is revoked with it. The manual's command gives its fingerprint.
    site.run("cp cluster/users/eve/user.pem old.pem; dmctl cluster renew-certs").await?;
    let fingerprint =
        "openssl x509 -in old.pem -pubkey -noout | openssl pkey -pubin -outform der | sha256sum | cut -c1-64";
    let fingerprint = site.run(fingerprint).await?;
    site.assert_prints("dmctl cluster revoke old.pem", &[&fingerprint[..64]]).await?;
    let by_fingerprint = format!("dmctl cluster revoke {fingerprint}");
    site.assert_prints(&by_fingerprint, &["not checked against any certificate"]).await?;
    let as_eve = "dmctl --profile cluster/users/eve/profile.toml list-member";
    site.assert_fails(as_eve, &["code=48001", REVOKED, "a certificate with a new key"]).await
}

#[tokio::test]
async fn removals_survive_an_outage_and_a_restore_and_the_ca_is_a_way_back_in() -> Result<()> {
    let [host, gone, ..] = HOSTS;
    let prepare = format!(
        "dmctl cluster add-user ada --role admin; dmctl cluster add-user eve --role viewer
         dmctl cluster add-host {gone} --worker-only
         cp -r cluster/users/ada lost-user; cp -r cluster/hosts/{gone} lost-host; cp -r cluster/users/admin lost-admin"
    );
    let mut site = Site::start(&[host], &prepare).await?;
    let Site { client_port, worker_port, .. } = site;
    site.start_program(host, WORKER, &[])?;
    site.start_program(gone, WORKER, &[])?;
    site.wait_ready(2).await?;
    site.run("dmctl cluster revoke cluster/users/eve/user.pem; dmctl snapshot save earlier").await?;

    // While the cluster is down, only the directory changes, and the name cannot return before its key is revoked.
    site.kill(gone, WORKER)?;
    site.kill(host, MASTER)?;
    let finish = "dmctl cluster finish-removals";
    for command in ["remove-user ada".to_owned(), format!("remove-host {gone}")] {
        site.assert_fails(
            &format!("dmctl cluster {command}"),
            &["from the directory only", "code=51202", finish],
        )
        .await?;
    }
    site.run(&format!(
        "[ ! -e cluster/users/ada ]; [ ! -e cluster/hosts/{gone} ]; ! grep ada cluster/hosts/*/*.toml"
    ))
    .await?;
    let before = site.run(CHECKSUMS).await?;
    site.assert_fails("dmctl cluster add-user ada --role viewer", &["code=51202"]).await?;
    site.assert_fails(finish, &["can't connect"]).await?;
    assert_eq!(site.run(CHECKSUMS).await?, before);

    site.start_program(host, MASTER, &[])?;
    site.wait_for(finish, "(2) are revoked").await?;
    let lost = [LOST_USER, LOST_HOST].map(|holder| request(holder, host, client_port, "/status"));
    assert_all_revoked(&site, &lost).await?;
    site.wait_ready(1).await?;

    // The only administrator's key is lost. These are the commands of the manual.
    let as_rescue = "export DM_PROFILE=cluster/users/rescue/profile.toml";
    site.run(&format!("dmctl cluster add-user rescue --role admin; install {host}")).await?;
    site.wait_for(&format!("{as_rescue}; dmctl cluster remove-user admin"), "revoked its key").await?;
    let lost_admin = request("lost-admin/user", host, client_port, "/status");
    site.assert_prints(&lost_admin, &[REVOKED]).await?;

    // A restored master has the revocations of its snapshot, and the worker keeps the later ones.
    site.kill(host, MASTER)?;
    let recover = format!(
        "rm -r data/{host}/master; dm-master recover --from earlier --force-new-cluster --config etc/{host}/dm-master.toml"
    );
    site.assert_prints(&recover, &["dmctl cluster finish-removals"]).await?;
    site.start_program(host, MASTER, &[])?;
    site.wait_for(&lost_admin, "\"name\"").await?;
    site.assert_prints(&request("cluster/users/eve/user", host, client_port, "/status"), &[REVOKED]).await?;
    const LOST_REVOCATIONS: &str = "the masters have lost revocations";
    let doctor = format!("{as_rescue}; dmctl doctor || true");
    // Only a run that reaches the worker has the finding, so the advice is taken from that run.
    site.wait_for(&format!("{{ {doctor}; }} | tee findings"), LOST_REVOCATIONS).await?;
    site.assert_prints(&request("lost-admin/user", host, worker_port, "/status"), &[REVOKED]).await?;

    // The first key is revoked again with the command of the finding, and the others from the directory.
    let advised =
        format!("{as_rescue}; $(grep -o 'dmctl cluster revoke [0-9a-f ]*' findings | cut -d' ' -f1-4)");
    site.assert_prints(&advised, &["Revoked the key"]).await?;
    site.assert_prints(&format!("{as_rescue}; {finish}"), &["(3) are revoked"]).await?;
    assert_all_revoked(&site, &lost).await?;
    site.assert_prints(&lost_admin, &[REVOKED]).await?;
    ensure!(!site.run(&doctor).await?.contains(LOST_REVOCATIONS));
    Ok(())
}

#[tokio::test]
async fn after_a_restore_a_key_in_use_does_not_keep_the_others_from_being_revoked() -> Result<()> {
    let [host, gone, ..] = HOSTS;
    let prepare = format!(
        "dmctl cluster add-user ada --role admin; cp -r cluster/users/ada lost-user
         dmctl cluster add-host {gone} --worker-only"
    );
    let mut site = Site::start(&[host], &prepare).await?;
    let Site { client_port, worker_port, .. } = site;
    site.start_program(gone, WORKER, &[])?;
    site.wait_ready(1).await?;
    site.run("dmctl snapshot save earlier; dmctl cluster remove-user ada").await?;
    site.kill(gone, WORKER)?;
    site.wait_for(&format!("dmctl cluster remove-host {gone}"), "revoked its key").await?;

    // The restored master knows the removed worker again, and that worker runs.
    site.kill(host, MASTER)?;
    let recover = format!(
        "rm -r data/{host}/master; dm-master recover --from earlier --force-new-cluster --config etc/{host}/dm-master.toml"
    );
    site.run(&recover).await?;
    site.start_program(host, MASTER, &[])?;
    site.start_program(gone, WORKER, &[])?;
    let member = format!("cluster/hosts/{host}/node");
    site.wait_for(&request(&member, gone, worker_port, "/status"), "\"name\"").await?;
    let lost_user = request(LOST_USER, host, client_port, "/status");
    site.wait_for(&lost_user, "\"name\"").await?;

    site.wait_for("dmctl cluster finish-removals 2>&1 || true", "uses it").await?;
    site.assert_prints(&lost_user, &[REVOKED]).await
}

#[tokio::test]
async fn a_master_that_was_frozen_rejects_the_key_of_a_removed_user() -> Result<()> {
    let [frozen, leader, third, _] = HOSTS;
    let prepare = "dmctl cluster add-user ada --role admin; cp -r cluster/users/ada lost-user";
    let mut site = Site::start(&[frozen, leader, third], prepare).await?;
    let Site { client_port, peer_port, .. } = site;
    site.start_program(leader, WORKER, &[])?;
    site.wait_ready(1).await?;
    site.run(&format!("dmctl cluster transfer-leader {leader}")).await?;
    let mut connection = site.open_connection(LOST_USER, frozen, client_port).await?;

    // The hosts keep their old files, so only the revocation can reject the key.
    let master = &site.processes[&(frozen, MASTER)];
    master.freeze()?;
    let missing = format!("The master {frozen} does not respond");
    site.assert_prints("dmctl cluster remove-user ada", &["revoked its key", &missing]).await?;
    master.thaw()?;

    site.wait_for(&request(LOST_USER, frozen, client_port, "/status"), REVOKED).await?;
    assert_all_revoked(&site, &master_requests(LOST_USER, frozen, client_port, peer_port)).await?;
    connection.wait_for_exit(TIMEOUT).await?;
    site.wait_ready(1).await
}

#[tokio::test]
async fn a_removal_also_revokes_the_keys_from_before_a_reissue() -> Result<()> {
    let [host, gone, ..] = HOSTS;
    let prepare = format!(
        "dmctl cluster add-user ada --role admin; dmctl cluster add-host {gone} --worker-only
         cp -r cluster/users/ada lost-user; cp -r cluster/hosts/{gone} lost-host; dmctl cluster change-ca trust"
    );
    let mut site = Site::start(&[host], &prepare).await?;
    let [lost_user, lost_host] =
        [LOST_USER, LOST_HOST].map(|holder| request(holder, host, site.client_port, "/status"));
    site.start_program(host, WORKER, &[])?;
    site.wait_ready(1).await?;
    site.wait_for("dmctl cluster change-ca reissue --new-keys", "with new keys").await?;
    site.assert_prints(&lost_user, &["\"name\""]).await?;

    site.assert_prints("dmctl cluster remove-user ada", &["are revoked too"]).await?;
    site.assert_prints(&lost_user, &[REVOKED]).await?;

    site.kill(host, MASTER)?;
    site.assert_fails(&format!("dmctl cluster remove-host {gone}"), &["code=51202"]).await?;
    site.start_program(host, MASTER, &[])?;
    site.wait_for("dmctl cluster finish-removals", "(2) are revoked").await?;
    site.assert_prints(&lost_host, &[REVOKED]).await
}

#[tokio::test]
async fn removals_between_the_steps_of_a_ca_change_hold_afterwards() -> Result<()> {
    let [host, ..] = HOSTS;
    let add_users = "dmctl cluster add-user ada --role admin; dmctl cluster add-user eve --role admin";
    let mut site = Site::start(&[host], add_users).await?;
    let Site { client_port, worker_port, .. } = site;
    site.start_program(host, WORKER, &[])?;
    site.wait_ready(1).await?;
    let install = format!("install {host}");

    // A copy of the directory gives both keys certificates from the new CA, which outlast the change.
    site.run(&format!("dmctl cluster change-ca trust; {install}; cp -r cluster copy")).await?;
    site.wait_for("dmctl cluster change-ca reissue --dir copy", "Issued certificates").await?;
    let lost = ["copy/users/ada/user", "copy/users/eve/user"];
    for holder in lost {
        site.wait_for(&request(holder, host, client_port, "/status"), "\"name\"").await?;
    }

    for (user, step, outcome) in
        [("ada", "reissue", "Issued certificates"), ("eve", "finish", "Removed the previous CA")]
    {
        site.assert_prints(&format!("dmctl cluster remove-user {user}"), &["revoked its key"]).await?;
        site.wait_for(&format!("dmctl cluster change-ca {step}"), outcome).await?;
        site.run(&format!("[ ! -e cluster/users/{user} ]; {install}")).await?;
    }

    // The names get their roles back, so only the revocations can reject the keys.
    site.assert_prints(&format!("{add_users}; {install}"), &["install the hosts' files first"]).await?;
    site.wait_for("dmctl --profile cluster/users/eve/profile.toml list-member", host).await?;
    for holder in lost {
        for port in [client_port, worker_port] {
            site.wait_for(&request(holder, host, port, "/status"), REVOKED).await?;
        }
    }
    Ok(())
}
