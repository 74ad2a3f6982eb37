//! Installs the Debian package and the tarball on one host with the commands of docs/reference/install.md.
use dm_tests::Network;

use super::{
    dist::Dist,
    host::{HOME, Host},
    page::commands_under,
};
use crate::install::{EXPOSED_PORT_WARNING, PROGRAMS, command::assert_contains_all};

const WORKER_IS_FREE: &str = "dmctl --master-addr 127.0.0.1:8261 list-member --worker | grep '\"free\"'";
const PIDS: &str = "systemctl show --value --property MainPID dm-master dm-worker";

#[tokio::test(flavor = "multi_thread")]
async fn a_host_runs_the_package_and_then_the_tarball() {
    let dist = Dist::from_env();
    let network = Network::start(1, 0).await.unwrap();
    let host = Host::boot(&network, "m1", "single", "").await.unwrap();
    host.upload(&dist.package(), HOME).unwrap();
    host.upload(&dist.tarball(), HOME).unwrap();

    let [install, start] = &commands_under("docs/reference/install.md", "Debian package")[..] else {
        panic!("two blocks")
    };
    host.run_as_admin(install).await.unwrap();
    let state =
        host.run_as_root("systemctl show -p ActiveState -p UnitFileState dm-master dm-worker").await.unwrap();
    assert_eq!(state.matches("ActiveState=inactive\nUnitFileState=disabled").count(), 2, "{state}");
    assert_eq!(host.run_as_root("dpkg --verify raft-dm").await.unwrap(), "");
    check_units_and_manuals(&host, "/usr").await;
    host.run_as_admin(start).await.unwrap();
    host.retry_as_root(WORKER_IS_FREE).await.unwrap();
    check_startup_logs(&host).await;
    check_sandboxing(&host).await;
    check_reload_and_restart(&host).await;

    let purged = host.run_as_root("dpkg --purge raft-dm").await.unwrap();
    assert_contains_all(&purged, &["/var/lib/raft-dm and the user raft-dm are kept"]);
    let left = "ls -d /var/lib/raft-dm/*; find /etc /usr -name 'dm-master*' -o -name 'dm-worker*'; \
                find /proc -maxdepth 1 -user raft-dm";
    assert_eq!(host.run_as_root(left).await.unwrap(), "/var/lib/raft-dm/master\n/var/lib/raft-dm/worker\n");

    host.run_as_root("userdel raft-dm; mv /var/lib/raft-dm /var/lib/former").await.unwrap();
    host.run_as_admin(&commands_under("docs/reference/install.md", "Tarball").join("\n")).await.unwrap();
    check_units_and_manuals(&host, "/usr/local").await;
    host.retry_as_root(WORKER_IS_FREE).await.unwrap();
    check_no_restart_after_fatal_error(&host).await;
}

/// Checks the systemd units, manual pages and shell completions that are installed under `prefix`.
async fn check_units_and_manuals(host: &Host, prefix: &str) {
    let verify = format!("systemd-analyze verify {prefix}/lib/systemd/system/dm-{{master,worker}}.service");
    assert_eq!(host.run_as_root(&verify).await.unwrap(), "");
    // The exposure scale ends at 100, which means no sandboxing.
    host.run_as_root("systemd-analyze security --threshold=20 dm-master dm-worker").await.unwrap();
    for (program, flag) in PROGRAMS.into_iter().zip(["--peer-urls", "--spool-limit-mb", "--rpc-timeout"]) {
        assert_contains_all(&host.run_as_admin(&format!("man {program}")).await.unwrap(), &[flag]);
        let complete = format!(
            "set +e; . {prefix}/share/bash-completion/completions/{program}
             COMP_WORDS=({program} {begun}) COMP_CWORD=1
             $(complete -p {program} | sed 's/.*-F //') {begun} {program}; echo \"${{COMPREPLY[*]}}\"
             ls {prefix}/share/zsh/*/_{program} {prefix}/share/fish/vendor_completions.d/{program}.fish > /dev/null",
            begun = &flag[..5]
        );
        assert_eq!(host.run_as_admin(&complete).await.unwrap().trim(), flag);
    }
}

async fn check_startup_logs(host: &Host) {
    let log =
        host.run_as_root("journalctl --sync; journalctl -o cat -u dm-master -u dm-worker").await.unwrap();
    assert_contains_all(
        &log,
        &[
            "[key=master-addr] [address=127.0.0.1:8261]",
            "[key=peer-urls] [address=127.0.0.1:8291]",
            "[key=worker-addr] [address=127.0.0.1:8262]",
            "[path=/var/lib/raft-dm/master]",
            "[path=/var/lib/raft-dm/worker]",
            "http://127.0.0.1:8261/dashboard/",
        ],
    );
    assert!(!log.contains(EXPOSED_PORT_WARNING), "{log}");
}

async fn check_sandboxing(host: &Host) {
    for (unit, own, other) in [("dm-master", "master", "worker"), ("dm-worker", "worker", "master")] {
        let script = format!(
            "pid=$(systemctl show --value --property MainPID {unit})
             stat -c 'user %U' /proc/$pid; grep -E '^(CapBnd|NoNewPrivs)' /proc/$pid/status
             stat -c 'data %U %a' /var/lib/raft-dm/{own}
             for dir in /etc/raft-dm /var/lib/raft-dm/{{{own},{other}}} /var/log/raft-dm; do
                 if nsenter -m -t $pid -S $(id -u raft-dm) -G $(id -g raft-dm) test -w $dir; then echo writes $dir; fi
             done"
        );
        let expected = format!(
            "user raft-dm\nCapBnd:\t0000000000000000\nNoNewPrivs:\t1\ndata raft-dm 700\n\
             writes /var/lib/raft-dm/{own}\nwrites /var/log/raft-dm\n"
        );
        assert_eq!(host.run_as_root(&script).await.unwrap(), expected);
    }
}

async fn check_reload_and_restart(host: &Host) {
    let pids = host.run_as_root(PIDS).await.unwrap();
    host.run_as_root("systemctl reload dm-master dm-worker").await.unwrap();
    host.run_as_root("sed -i 's/^#ssl-/ssl-/' /etc/raft-dm/*.toml").await.unwrap();
    for unit in ["dm-master", "dm-worker"] {
        host.run_as_root(&format!("systemctl reload {unit}")).await.unwrap_err();
        host.retry_as_root(&format!("journalctl -u {unit} | grep /etc/raft-dm/ca.pem")).await.unwrap();
    }
    assert_eq!(host.run_as_root(PIDS).await.unwrap(), pids, "a failed reload must not stop a process");
    host.run_as_root("systemctl restart dm-worker").await.unwrap_err();

    // systemd restarts both: the worker after its invalid configuration, and the master after a kill.
    host.run_as_root("sed -i 's/^ssl-/#ssl-/' /etc/raft-dm/*.toml; systemctl kill -s KILL dm-master")
        .await
        .unwrap();
    host.retry_as_root("systemctl show -p NRestarts dm-master | grep -x NRestarts=1").await.unwrap();
    host.retry_as_root("curl -fsS 127.0.0.1:8262/health").await.unwrap();
    host.retry_as_root(WORKER_IS_FREE).await.unwrap();
}

/// Checks that systemd does not restart a master whose error needs the operator.
async fn check_no_restart_after_fatal_error(host: &Host) {
    // With another name, the data directory belongs to a different master.
    let rename = "sed -i 's/^#name/name/' /etc/raft-dm/dm-master.toml; systemctl restart dm-master";
    host.run_as_root(rename).await.unwrap();
    let state = "systemctl is-failed dm-master; systemctl show -p ExecMainStatus -p NRestarts dm-master";
    assert_contains_all(&host.retry_as_root(state).await.unwrap(), &["ExecMainStatus=78", "NRestarts=0"]);
}
