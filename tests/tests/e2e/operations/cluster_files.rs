//! `dmctl cluster init` and its companions, and profiles. `extended/packages` installs the files on hosts with systemd.

use std::{fs, path::Path};

use anyhow::{Result, ensure};
use dm_tests::{ChildProcess, Program, Scratch, bin_dir, free_port, wait_until};

use super::TIMEOUT;
use crate::install::command::{assert_contains_all, run_shell};

pub(super) const HOSTS: [&str; 4] = ["127.0.0.11", "127.0.0.12", "127.0.0.13", "127.0.0.14"];
pub(super) const CHECKSUMS: &str = "find . -type f | sort | xargs sha256sum";

/// Runs a script with the administrator's profile.
pub(super) async fn shell(dir: &Path, script: &str) -> Result<String> {
    let variables =
        format!("PATH='{}':$PATH DM_PROFILE=$PWD/cluster/users/admin/profile.toml", bin_dir()?.display());
    run_shell(dir, &format!("unset DM_MASTER_ADDR DM_DATA_DIR; export {variables}\n{script}")).await
}

pub(super) async fn assert_fails(dir: &Path, command: &str, reason: &str) -> Result<()> {
    assert_contains_all(&shell(dir, &format!("! {command}")).await?, &[reason]);
    Ok(())
}

/// Starts a program with its generated file, in which only the paths and the listening address are replaced.
fn start(dir: &Path, host: &str, program: &str) -> Result<ChildProcess> {
    start_with_files(dir, &dir.join("cluster/hosts").join(host), host, program)
}

/// Like [`start`], with the directory `files` as the host's `/etc/raft-dm`.
pub(super) fn start_with_files(dir: &Path, files: &Path, host: &str, program: &str) -> Result<ChildProcess> {
    start_release(&bin_dir()?, dir, files, host, program)
}

/// Like [`start_with_files`], with the program from the directory `programs`.
pub(super) fn start_release(
    programs: &Path,
    dir: &Path,
    files: &Path,
    host: &str,
    program: &str,
) -> Result<ChildProcess> {
    let text = fs::read_to_string(files.join(format!("{program}.toml")))?
        .replace("/etc/raft-dm", &files.to_string_lossy())
        .replace("/var/lib/raft-dm", &dir.join(host).to_string_lossy())
        .replace("[::]", host);
    let config = dir.join(format!("{host}-{program}.toml"));
    fs::write(&config, text)?;
    Program::new(programs.join(program))
        .arg("--config")
        .arg(&config)
        .output_to(config.with_extension("log"))
        .start()
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn the_same_files_found_extend_and_repair_a_cluster() -> Result<()> {
        let scratch = Scratch::new("init")?;
        let dir = scratch.path();
        let [client, peer, worker] = [(); 3].map(|()| free_port());
        let init = format!(
            "dmctl cluster init {} --days 2
             sed -i 's/:8261/:{client}/g; s/:8291/:{peer}/g; s/:8262/:{worker}/g; 1i # Edited.' cluster/*/*/*.toml
             dmctl cluster add-user on-call --role viewer --days 2
             mv cluster/users/on-call elsewhere; cp -rp elsewhere cluster/users/on-call
             [ -z \"$(find cluster -perm /077)\" ]",
            HOSTS[..3].join(" ")
        );
        shell(dir, &init).await?;
        let mut masters =
            HOSTS[..3].iter().map(|host| start(dir, host, "dm-master")).collect::<Result<Vec<_>>>()?;
        let _worker = start(dir, HOSTS[0], "dm-worker")?;
        shell(dir, "dmctl --profile elsewhere/profile.toml cluster status --wait").await?;
        assert_overrides(dir, &format!("{}:{client}", HOSTS[1])).await?;
        let probes = format!(
            "for url in {host}:{{{client},{worker}}}/{{livez,readyz,health,status}}; do
                 curl -so /dev/null -w '%{{http_code}} ' --noproxy '*' --cacert cluster/ca.pem https://$url
             done",
            host = HOSTS[0]
        );
        assert_eq!(shell(dir, &probes).await?, "200 200 403 403 ".repeat(2));

        // Each certificate outlasts the first ones, and the members load theirs without a restart.
        let renew = "dmctl cluster renew-certs
            openssl verify -x509_strict -CAfile cluster/ca.pem -attime $(date -d '300 days' +%s) cluster/*/*/{node,user}.pem";
        ensure!(shell(dir, "dmctl doctor || true").await?.contains("expires"));
        assert_eq!(shell(dir, renew).await?.matches(": OK").count(), 5);
        wait_until(TIMEOUT, "the new certificates", async || {
            Ok(!shell(dir, "dmctl doctor").await?.contains("expires"))
        })
        .await?;

        // The founder loses its disk, and a further master joins while the founder waits for its name.
        masters[0].kill9()?;
        fs::remove_dir_all(dir.join(HOSTS[0]).join("master"))?;
        masters[0] = start(dir, HOSTS[0], "dm-master")?;
        shell(
            dir,
            &format!(
                "dmctl cluster add-host {0}; grep '# Edited.' cluster/hosts/{0}/dm-master.toml",
                HOSTS[3]
            ),
        )
        .await?;
        masters.push(start(dir, HOSTS[3], "dm-master")?);
        let transfer = format!("dmctl cluster transfer-leader {}", HOSTS[3]);
        wait_until(TIMEOUT, "the new master to lead", async || shell(dir, &transfer).await.map(|_| true))
            .await?;
        let advice = format!("dmctl offline-member --master --name {}", HOSTS[0]);
        let log = dir.join(format!("{}-dm-master.log", HOSTS[0]));
        wait_until(TIMEOUT, "the advice", async || Ok(fs::read_to_string(&log)?.contains(&advice))).await?;
        assert_fails(dir, "dmctl cluster status --wait=0s", &format!("master {} is offline", HOSTS[0]))
            .await?;
        shell(dir, &advice).await?;
        let status =
            shell(dir, &format!("dmctl --master-addr {}:{client} cluster status --wait", HOSTS[0])).await?;
        assert_eq!(status.matches("\"follower\"").count(), 3, "{status}");
        Ok(())
    }
}

/// Checks that a flag overrides a variable, which overrides the profile, and that `migrate` ignores the profile.
async fn assert_overrides(dir: &Path, master: &str) -> Result<()> {
    let viewer = "DM_SSL_CA=elsewhere/ca.pem DM_SSL_CERT=elsewhere/user.pem DM_SSL_KEY=elsewhere/user.key";
    let admin = "--ssl-cert cluster/users/admin/user.pem --ssl-key cluster/users/admin/user.key";
    let closed = format!("127.0.0.1:{}", free_port());
    assert_fails(dir, &format!("{viewer} dmctl encrypt x"), "`on-call` has the role viewer").await?;
    assert_fails(dir, &format!("DM_MASTER_ADDR={closed} dmctl list-member"), &closed).await?;
    assert_fails(dir, "DM_DATA_DIR=absent dmctl list-member", "is not the data directory").await?;
    shell(dir, &format!("{viewer} DM_MASTER_ADDR={closed} dmctl --master-addr {master} {admin} encrypt x"))
        .await?;
    shell(dir, &format!("{viewer} DM_MASTER_ADDR={master} dmctl --profile= list-member")).await?;

    // The cluster rejects this user's migration, whereas a private cluster tries to connect to the source.
    let migrate = format!(
        "dmctl migrate --profile elsewhere/profile.toml mysql://u:p@{closed}/a mysql://u:p@{closed}/b --dry-run"
    );
    assert_fails(dir, &format!("{migrate} --master-addr {master}"), "has the role viewer").await?;
    assert_fails(dir, &migrate, "refused").await
}

#[tokio::test]
async fn further_names_reach_the_certificates_of_later_hosts_and_renewals() -> Result<()> {
    let scratch = Scratch::new("init")?;
    let dir = scratch.path();
    // Python verifies with -x509_strict from version 3.13 on.
    let verify = |check: &str| {
        format!("openssl verify -x509_strict -CAfile cluster/ca.pem -verify_{check} cluster/hosts/*/node.pem")
    };

    shell(dir, "dmctl cluster init --tls-san lb.example,fd00::9 dm1 dm2; dmctl cluster add-host dm3").await?;
    assert_eq!(shell(dir, &verify("hostname lb.example")).await?.matches(": OK").count(), 3);
    assert_fails(dir, &verify("hostname dm.apps.example"), "hostname mismatch").await?;

    shell(dir, "dmctl cluster renew-certs --tls-san '*.apps.example'; dmctl cluster add-host dm4").await?;
    for check in ["hostname lb.example", "ip fd00::9", "hostname dm.apps.example"] {
        assert_eq!(shell(dir, &verify(check)).await?.matches(": OK").count(), 4, "{check}");
    }

    shell(dir, "sed -i /lb.example/d cluster/tls-san.txt; dmctl cluster renew-certs").await?;
    assert_fails(dir, &verify("hostname lb.example"), "hostname mismatch").await?;
    shell(dir, "echo lb:443 >> cluster/tls-san.txt").await?;
    assert_fails(dir, "dmctl cluster add-host dm5", "tls-san.txt").await
}

#[tokio::test]
async fn nothing_is_contacted_and_bad_input_changes_nothing() -> Result<()> {
    let scratch = Scratch::new("init")?;
    let dir = scratch.path();
    let prepare = r#"strace -f -e trace=connect,sendto -o calls dmctl cluster init dm1,dm2.example fd00::3
        dmctl cluster add-host w1 --worker-only --certificate worker-only
        cp -r cluster mixed; cp cluster/hosts/dm1/node.key mixed/ca.key
        cp -r cluster edited; echo 'roles.viewer = 1' >> edited/hosts/w1/dm-worker.toml
        cp -r cluster keyless; rm keyless/users/admin/user.key
        cp -r cluster no-ca; rm no-ca/ca.key
        cp -r cluster moved; dmctl cluster add-user eve --role admin --dir moved; mv moved/users/eve eve
        printf '\xef\xbb\xbf# Saved on Windows.\r\nmaster-adr = "a:1"\r\n' > typo.toml
        echo cluster/hosts/w1/* | xargs basename -a | xargs; cat calls cluster/hosts/w1/dm-worker.toml"#;
    let output = shell(dir, prepare).await?;
    assert_contains_all(
        &output,
        &["\nca.pem dm-worker.toml node.key node.pem\n", "\"dm1:8261,dm2.example:8261,[fd00::3]:8261\""],
    );
    // The trace is complete, and has neither a connection nor a datagram to an IP address.
    const IP_ADDRESS_FAMILY: &str = "AF_INET";
    assert_contains_all(&output, &["+++ exited with 0 +++"]);
    ensure!(!output.contains("connect(") && !output.contains(IP_ADDRESS_FAMILY), "{output}");

    let before = shell(dir, CHECKSUMS).await?;
    for (command, reason) in [
        ("init a b c", "is not empty"),
        ("init a b A --dir new", "already has `A`"),
        ("init a ../b --dir new", "is not a host name"),
        ("init a:8261 --dir new", "without a user or a port"),
        ("init 'a;reboot' --dir new", "is not a host name"),
        ("init a --tls-san lb:443 --dir new", "`lb:443` cannot be a name in a certificate"),
        ("renew-certs --tls-san lb,https://lb", "`https://lb` cannot be a name"),
        ("add-host DM1", "already has"),
        ("add-host dm4 --dir new", "Set --dir"),
        ("add-user admin --role viewer", "already has"),
        ("add-user dm --role viewer", "cannot name a user"),
        ("add-user on-call --role viewer --dir edited", "w1/dm-worker.toml"),
        ("renew-certs --dir mixed", "does not belong to ca.key"),
        ("renew-certs --dir keyless", "user.key"),
        ("renew-certs --dir keyless", "restore it from your backup"),
        ("renew-certs --dir no-ca", "`dmctl cluster change-ca trust --dir no-ca`"),
        ("remove-user eve --dir moved", "has the role admin, but moved/users/eve is missing"),
        ("add-user eve --role viewer --dir moved", "`eve` already has the role admin"),
        ("status --profile typo.toml", "line 2: unknown field `master-adr`"),
    ] {
        assert_fails(dir, &format!("dmctl cluster {command}"), reason).await?;
    }
    assert_eq!(shell(dir, CHECKSUMS).await?, before);

    let output = shell(dir, "dmctl cluster add-user eve --role admin --dir moved").await?;
    assert_contains_all(&output, &["Warning: `eve` already has the role admin", "a copy of the directory"]);
    Ok(())
}
