//! Runs every command of the guides that set up, operate, upgrade and test a cluster, on hosts with systemd and ssh.
use std::fs;

use anyhow::Result;
use dm_tests::{Flavor, Network, Scratch};

use super::{
    databases::{assert_replicating, start_database},
    dist::Dist,
    host::{HOME, Host},
    page::commands_by_heading,
};
use crate::install::{
    EXPOSED_PORT_WARNING,
    command::{assert_contains_all, run_shell},
};

/// The members of the network.
const NAMES: [&str; 6] = ["dm1", "dm2", "dm3", "dm4", "source-db", "target-db"];
const PIDS: &str = "systemctl show --value --property MainPID dm-master dm-worker";
const SECRET_KEY: &str = "cat /etc/raft-dm/secret.key";
const WORK: &str = "/home/admin/work";

#[tokio::test(flavor = "multi_thread")]
async fn every_command_of_the_cluster_guide_works() {
    let dist = Dist::from_env();
    let network = Network::start(NAMES.len(), 0).await.unwrap();
    let (hosts, (source, _source_port), (target, _target_port)) = tokio::try_join!(
        boot_hosts(&network),
        start_database(&network, "m5", Flavor::MySql),
        start_database(&network, "m6", Flavor::MariaDb)
    )
    .unwrap();
    let table = "CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, note TEXT)";
    source
        .run(&["CREATE DATABASE shop", table, "INSERT INTO shop.orders (note) VALUES ('first')"])
        .await
        .unwrap();
    let dm1 = &hosts[0];
    dm1.upload(&dist.package(), WORK).unwrap();
    dm1.upload(&build_newer_package(&dist).await.path().join("raft-dm_newer.deb"), &format!("{WORK}/new"))
        .unwrap();

    let mut checked = Vec::new();
    let mut first_key = String::new();
    let guides = [
        "docs/guides/high-availability.md",
        "docs/guides/operating-a-cluster.md",
        "docs/guides/upgrading-raft-dm.md",
        "docs/guides/testing-your-cluster.md",
    ];
    for (heading, blocks) in guides.into_iter().flat_map(commands_by_heading) {
        if heading == "Masters" {
            let lose_disk =
                "systemctl stop dm-master; rm -r /var/lib/raft-dm/master; systemctl start dm-master";
            hosts[2].run_as_root(lose_disk).await.unwrap();
            hosts[2]
                .retry_as_root("journalctl -u dm-master | grep 'waiting for the operator'")
                .await
                .unwrap();
        }
        let before = dm1.run_as_root(PIDS).await.unwrap();
        let output = run_in_session(dm1, &blocks.join("\n")).await;
        println!("## {heading}\n{output}");
        assert!(!output.contains("\"result\": false"), "{heading}");
        let after = dm1.run_as_root(PIDS).await.unwrap();
        match heading.as_str() {
            "Create the cluster" => {
                let commands =
                    blocks.iter().flat_map(|block| block.lines()).filter(|line| !line.starts_with(' '));
                assert!(commands.count() <= 5, "{blocks:?}");
                first_key = dm1.run_as_root(SECRET_KEY).await.unwrap();
            }
            "Masters" => assert_contains_all(&output, &["\"failureTolerance\": 1"]),
            "Add a host" => {
                run_in_session(dm1, "until dmctl --exit-code transfer-source shop-1 dm4; do sleep 0.2; done")
                    .await;
                assert_replicating(&source, &target, "moved").await;
            }
            "Add a user" => {
                assert_eq!(before, after);
                let command =
                    "dmctl --profile cluster/users/on-call/profile.toml --exit-code check-task task.yaml";
                run_in_session(dm1, &format!("until {command}; do sleep 0.2; done")).await;
            }
            "Remove a user or a host" => assert_contains_all(&output, &["revoked its key", "user on-call"]),
            "Rotate the secret key" => {
                let key = hosts[2].run_as_root(SECRET_KEY).await.unwrap();
                assert!(key != first_key && key.len() == first_key.len());
                assert_replicating(&source, &target, "rotated").await;
            }
            "A source and a task" => assert_replicating(&source, &target, "loaded").await,
            "The web page" => {
                let browse = "curl -fsS --cacert cluster/ca.pem --cert-type P12 --cert admin.p12:$(cat p12-password) \
                              https://dm1:8261/dashboard/";
                assert_contains_all(&run_in_session(dm1, browse).await, &["<html"]);
            }
            "Renew the certificates" => {
                assert_eq!(before, after);
                wait_for_new_certificate(dm1).await;
            }
            "Backup" => {
                let files = run_in_session(dm1, "tar tzf raft-dm-backup.tar.gz").await;
                assert_contains_all(
                    &files,
                    &[
                        "exported/tasks/shop.yaml",
                        "exported/sources/shop-1.yaml",
                        "secret.key",
                        "cluster.snapshot",
                    ],
                );
            }
            "Upgrade" => {
                assert_eq!(output.matches("dm-worker still runs the previous version").count(), hosts.len());
                assert!(before.split_whitespace().all(|pid| !after.split_whitespace().any(|p| p == pid)));
                assert_replicating(&source, &target, "upgraded").await;
            }
            "The faults" => assert_contains_all(&output, &["confirmed: ", "are linearizable", "\nOK"]),
            _ => continue,
        }
        checked.push(heading);
    }
    assert_eq!(checked.len(), 12, "{checked:?}");

    for host in &hosts[..3] {
        let log = host.run_as_root("journalctl -o cat -u dm-master -u dm-worker").await.unwrap();
        assert_contains_all(&log, &[r#"[address="[::]:8291"]"#, r#"[address="[::]:8262"]"#, "[tls=true]"]);
        assert!(!log.contains(EXPOSED_PORT_WARNING), "{log}");
    }
    // Shut down the host whose worker serves the source.
    let workers = run_in_session(dm1, "dmctl query-status shop").await;
    let lost = NAMES.iter().position(|name| workers.contains(&format!("\"worker\": \"{name}\""))).unwrap();
    let mut hosts = hosts;
    drop(hosts.remove(lost));
    assert_replicating(&source, &target, "failed_over").await;
}

/// Runs `commands` as `admin`, and returns their output. Variables, functions and the umask persist between
/// calls, as in one shell.
async fn run_in_session(host: &Host, commands: &str) -> String {
    let script = format!(
        "cd {WORK}; . ~/shell; set -a; exec 2>&1\n{commands}\n{{ export -p; declare -f; umask -p; }} > ~/shell"
    );
    host.run_as_admin(&script).await.unwrap()
}

/// Boots hosts that meet the prerequisites of the cluster guide.
async fn boot_hosts(network: &Network) -> Result<Vec<Host>> {
    let boot = async |n: usize| {
        let mut others = String::new();
        for other in (0..NAMES.len()).filter(|other| *other != n) {
            others += &format!("{} {}\n", network.address(&format!("m{}", other + 1))?, NAMES[other]);
        }
        Host::boot(network, &format!("m{}", n + 1), NAMES[n], &others).await
    };
    let hosts = futures::future::try_join_all((0..4).map(boot)).await?;
    let prepare = format!(
        "mkdir -p {WORK}/new .ssh; touch shell; printf '[client]\\nuser=boss\\npassword=boss\\n' > .my.cnf
         printf 'StrictHostKeyChecking accept-new\\nControlMaster auto\\nControlPath ~/.ssh/%%h\\nControlPersist yes\\n' > .ssh/config
         ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519"
    );
    hosts[0].run_as_admin(&prepare).await?;
    let key = fs::read_to_string(hosts[0].path(&format!("{HOME}/.ssh/id_ed25519.pub")))?;
    for host in &hosts {
        host.run_as_admin(&format!("mkdir -p .ssh; echo '{key}' > .ssh/authorized_keys")).await?;
    }
    Ok(hosts)
}

/// Builds `raft-dm_newer.deb`, a copy of the package with a later version and a changed configuration file,
/// and returns its directory.
async fn build_newer_package(dist: &Dist) -> Scratch {
    let scratch = Scratch::new("newer").unwrap();
    let script = format!(
        "dpkg-deb --raw-extract '{}' root; sed -i 's/^Version: .*/&.1/' root/DEBIAN/control
         echo '# New.' >> root/etc/raft-dm/dm-master.toml; dpkg-deb -Zzstd -z1 --build root raft-dm_newer.deb",
        dist.package().display()
    );
    run_shell(scratch.path(), &script).await.unwrap();
    scratch
}

async fn wait_for_new_certificate(dm1: &Host) {
    let script = format!(
        "cd {WORK}; for port in dm{{1,2,3}}:{{8261,8262}}; do
             openssl s_client -connect $port 2>&1 | openssl x509 | cmp - cluster/hosts/${{port%:*}}/node.pem
         done"
    );
    dm1.retry_as_root(&script).await.unwrap();
}
