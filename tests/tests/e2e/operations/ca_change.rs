//! `dmctl cluster change-ca`, and the commands that issue certificates while the CA changes.

use std::sync::Arc;

use anyhow::{Result, ensure};
use dm_net::{ExpectedWorker, MasterSurvey};

use super::{
    cluster_files::{CHECKSUMS, HOSTS, assert_fails},
    installed_hosts::{InstalledHosts, MASTER, WORKER},
};
use crate::install::command::assert_contains_all;

const KEY_CHECKSUMS: &str = "sha256sum cluster/*/*/{node,user}.key";
/// Fails unless every holder accepts every certificate.
const VERIFY_ALL: &str = "for ca in cluster/ca.pem cluster/*/*/ca.pem; do
    openssl verify -x509_strict -CAfile $ca cluster/*/*/{node,user}.pem; done";

/// Checks that each of `clients` can open a new connection to every running program, with its installed files.
async fn assert_access(cluster: &InstalledHosts, clients: &[&str]) -> Result<()> {
    for client in clients {
        for (host, program) in cluster.processes.keys() {
            let port = if *program == MASTER { cluster.client_port } else { cluster.worker_port };
            let security = cluster.credentials(client)?.towards(&Arc::new(ExpectedWorker::new(host)));
            let survey = MasterSurvey::run(&security, &[format!("{host}:{port}")], &|_| true).await;
            ensure!(
                survey.masters.len() == 1,
                "{client} cannot use {program} on {host}: {:?}",
                survey.failures
            );
        }
    }
    Ok(())
}

/// Checks that a step is refused with `reason`, and changes nothing.
async fn assert_refused(cluster: &InstalledHosts, step: &str, reason: &str) -> Result<()> {
    let checksums = format!("cd cluster; {CHECKSUMS}");
    let before = cluster.shell(&checksums).await?;
    assert_fails(cluster.dir(), &format!("dmctl cluster {step}"), reason).await?;
    assert_eq!(cluster.shell(&checksums).await?, before, "{step}");
    Ok(())
}

/// Runs a step twice, and checks that the second run changes nothing. Returns the output of the first.
async fn run_step(cluster: &InstalledHosts, step: &str) -> Result<String> {
    let checksums = format!("cd cluster; {CHECKSUMS}");
    let command = format!("dmctl cluster change-ca {step}");
    let output = cluster.shell(&command).await?;
    let after = cluster.shell(&checksums).await?;
    cluster.shell(&command).await?;
    assert_eq!(cluster.shell(&checksums).await?, after, "{step}");
    cluster.shell(VERIFY_ALL).await?;
    Ok(output)
}

#[tokio::test]
async fn a_running_cluster_changes_its_ca_and_nobody_loses_access() -> Result<()> {
    let [first, second, worker_only, _] = HOSTS;
    let mut cluster = InstalledHosts::init(&[first, second]).await?;
    cluster
        .shell(&format!("dmctl cluster add-host {worker_only} --worker-only --certificate worker-only"))
        .await?;
    for (host, program) in [(first, MASTER), (second, MASTER), (first, WORKER), (worker_only, WORKER)] {
        cluster.start(host, program).await?;
    }
    cluster.install("admin").await?;
    cluster.shell("cp -rL etc/admin etc/outdated").await?;
    for host in [first, worker_only] {
        cluster.wait_for_output("dmctl list-member --worker", &format!("\"{host}\"")).await?;
    }
    let keys = cluster.shell(KEY_CHECKSUMS).await?;
    let holders = ["admin", first, second, worker_only];

    assert_refused(&cluster, "change-ca reissue", "no change of the CA is in progress").await?;
    assert_refused(&cluster, "change-ca finish", "no change of the CA is in progress").await?;
    for (step, next) in [("trust", Some("reissue")), ("reissue", Some("finish")), ("finish", None)] {
        let output = run_step(&cluster, step).await?;
        if step != "trust" {
            assert_contains_all(&output, &["were not checked", &format!("{WORKER} on {second}")]);
        }
        for holder in holders {
            // The directory is ready for the next step, but the last host is not.
            if let Some(next) = next
                && holder == worker_only
            {
                let reason = format!("would lose their connections: {WORKER} on {worker_only}");
                assert_refused(&cluster, &format!("change-ca {next}"), &reason).await?;
            }
            cluster.install(holder).await?;
            assert_access(&cluster, &holders).await?;
        }
    }

    // The keys remain, so a revocation still covers every certificate of its holder.
    assert_eq!(cluster.shell(KEY_CHECKSUMS).await?, keys);
    let outdated =
        "cat cluster/ca.pem >> etc/outdated/ca.pem; ! dmctl --profile etc/outdated/profile.toml list-member";
    assert_contains_all(&cluster.shell(outdated).await?, &["can't connect"]);

    cluster.start(second, MASTER).await?;
    cluster.start(worker_only, WORKER).await?;
    cluster.shell("dmctl cluster status --wait").await?;
    let subject =
        cluster.shell(&format!("openssl x509 -noout -subject -in etc/{worker_only}/node.pem")).await?;
    assert_contains_all(&subject, &["dm:worker-only"]);
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn every_command_between_the_steps_leaves_certificates_that_verify() -> Result<()> {
        let cluster = InstalledHosts::init(&HOSTS[..1]).await?;
        let use_other_commands = async |host: &str, user: &str| {
            let script = format!(
                "dmctl cluster add-host {host} --worker-only; dmctl cluster add-user {user} --role viewer
                 {VERIFY_ALL}; dmctl cluster renew-certs; {VERIFY_ALL}"
            );
            cluster.shell(&script).await
        };
        // The operator has added a further CA to one file, and has saved it on Windows.
        let prepare = format!(
            "dmctl cluster init other --dir other; cp cluster/ca.pem first.pem
             cat other/ca.pem first.pem | sed 's/$/\\r/' > cluster/hosts/{}/ca.pem",
            HOSTS[0]
        );
        cluster.shell(&prepare).await?;

        // Each step is first interrupted after a part of its files.
        cluster
            .shell("cp -r cluster before; dmctl cluster change-ca trust; cp -r before/users cluster")
            .await?;
        assert_refused(&cluster, "change-ca reissue", "users/admin/ca.pem lacks the new CA").await?;
        run_step(&cluster, "trust").await?;
        assert_refused(&cluster, "change-ca finish", "Run `dmctl cluster change-ca reissue` first").await?;
        assert_refused(&cluster, "change-ca trust --new-keys", "belongs to the step `reissue`").await?;
        let output = use_other_commands(HOSTS[1], "ada").await?;
        assert_contains_all(
            &output,
            &["only the work of its own worker", "release of these masters is unknown"],
        );

        let keys = cluster.shell(KEY_CHECKSUMS).await?;
        cluster.shell("cp cluster/next-ca.key cluster/ca.key").await?;
        assert_refused(&cluster, "change-ca finish", "not yet from the new CA").await?;
        run_step(&cluster, "reissue --new-keys").await?;
        let new_keys = cluster.shell(KEY_CHECKSUMS).await?;
        ensure!(keys.lines().all(|key| !new_keys.contains(key)), "{keys}{new_keys}");
        assert_refused(&cluster, "change-ca trust", "Run `dmctl cluster change-ca finish` first").await?;
        use_other_commands(HOSTS[2], "olga").await?;

        cluster.shell("cp before/users/admin/* cluster/users/admin").await?;
        assert_refused(&cluster, "change-ca finish", "admin/user.pem does not verify against the new CA")
            .await?;
        run_step(&cluster, "reissue").await?;
        cluster.shell("cp cluster/next-ca.pem cluster/ca.pem").await?;
        run_step(&cluster, "finish").await?;
        let trusting =
            async |ca: &str| cluster.shell(&format!("grep -rlF -- $(sed -n 2p {ca}) cluster")).await;
        assert_eq!(trusting("first.pem").await?, "cluster/previous-ca.pem\n");
        assert_eq!(trusting("other/ca.pem").await?, format!("cluster/hosts/{}/ca.pem\n", HOSTS[0]));

        // The operator replaces the CA's files, and the previous key is gone.
        cluster.shell("dmctl cluster init third --dir third; cp third/ca.* cluster").await?;
        for command in ["renew-certs", "add-user eve --role viewer", "add-host dm9"] {
            assert_refused(&cluster, command, "run `dmctl cluster change-ca trust`").await?;
        }
        for step in ["trust", "reissue", "finish"] {
            run_step(&cluster, step).await?;
        }
        cluster.shell("cmp third/ca.pem cluster/ca.pem; cmp third/ca.pem cluster/users/ada/ca.pem").await?;
        Ok(())
    }
}
