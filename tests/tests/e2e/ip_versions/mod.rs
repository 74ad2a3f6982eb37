//! Runs clusters on hosts that have only IPv6 or only IPv4. The hosts are network namespaces, which need root.

use anyhow::Result;
use dm_tests::{Scratch, bin_dir};
use tokio::process::Command;

use crate::install::{
    TIMEOUT,
    command::{assert_contains_all, run_command_within},
    workspace_dir,
};

/// Runs a script that can use the functions of `hosts.sh`. Its processes and its network end with it.
async fn run_isolated(script: &str) -> Result<String> {
    let scratch = Scratch::new("ip-versions")?;
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command.args(["bash", "-euo", "pipefail", "-c", &format!(". \"$HELPERS/hosts.sh\"\n{script}")]);
    command.env("HELPERS", workspace_dir().join("tests/tests/e2e/ip_versions")).env("PROGRAMS", bin_dir()?);
    // The script's own waits end first, and explain their failure.
    run_command_within(2 * TIMEOUT, command.current_dir(scratch.path())).await
}

#[tokio::test]
async fn a_cluster_forms_with_names_that_have_only_ipv6_addresses() -> Result<()> {
    let script = "
        create_hosts fd00:: '/64 nodad'
        dmctl cluster init dm1 dm2 dm3 --tls-san balancer
        for host in dm1 dm2 dm3; do start_members $host; done
        wait_for_cluster
        curl -fsS --noproxy '*' --connect-to balancer:443:dm2:8261 --cacert cluster/ca.pem https://balancer/readyz";
    let output = run_isolated(script).await?;
    assert_contains_all(&output, &["3 masters, 3 workers"]);
    Ok(())
}

#[tokio::test]
async fn the_same_files_work_on_hosts_without_ipv6() -> Result<()> {
    let script = r#"
        create_hosts 10.0.0. /24
        ip netns exec dm1 sysctl net.ipv6.conf.all.disable_ipv6=1
        ip netns exec dm2 sysctl net.ipv6.bindv6only=1
        dmctl cluster init dm1 dm2 dm3
        start_members dm1
        start_members dm2
        start_members dm3 python3 "$HELPERS/without_ipv6.py"
        wait_for_cluster
        grep 'has no IPv6' dm*.log"#;
    let output = run_isolated(script).await?;
    assert_contains_all(&output, &["3 masters, 3 workers"]);
    // The master of dm3 has two ports, and its worker has one.
    assert_eq!(output.matches("listening on IPv4 only").count(), 3, "{output}");
    Ok(())
}

#[tokio::test]
async fn clients_keep_their_addresses_and_the_ipv4_wildcard_excludes_ipv6() -> Result<()> {
    let script = "
        dm-master --name m --master-addr '[::]:8261' --advertise-addr 127.0.0.1:8261 > m.log 2>&1 &
        dm-worker --name w --worker-addr 0.0.0.0:8262 --advertise-addr 127.0.0.1:8262 --join '[::1]:8261' > w.log 2>&1 &
        dmctl --master-addr 127.0.0.1:8261 cluster status --wait
        dmctl --master-addr 127.0.0.1:8261 operate-leader evict
        dmctl --master-addr '[::1]:8261' operate-leader cancel-evict
        dmctl --master-addr 127.0.0.1:8261 audit
        until grep 'listening for' w.log; do sleep 0.1; done
        ss -Hltn 'sport = 8262'
        grep 'beyond this machine' m.log";
    let output = run_isolated(script).await?;
    assert_contains_all(&output, &["\"who\": \"127.0.0.1:", "\"who\": \"[::1]:", " 0.0.0.0:8262 "]);
    Ok(())
}
