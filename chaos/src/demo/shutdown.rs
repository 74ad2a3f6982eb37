//! The instructions for `--keep`, and the clean-up at the end of the demo.
use std::path::PathBuf;

use anyhow::{Context, Result};
use dm_proto::error::shell_word;

use super::text::print_step;
use crate::deployment::{Deployment, TASK};

/// Prints how to connect to the running cluster and how to stop it.
pub(super) fn print_instructions(deployment: &Deployment) -> Result<()> {
    let path = programs_dir()?.display().to_string();
    print_step(&format!(
        "the cluster keeps running until you press Ctrl-C here (or run: kill {}). The demo then stops all its \
         processes and deletes the databases. To explore the cluster from another terminal:",
        std::process::id()
    ));

    println!("    export PATH={}:$PATH", shell_word(&path));
    println!("    export DM_MASTER_ADDR={}", deployment.cluster.master_addrs());
    println!("    export SOURCE_PORT={} TARGET_PORT={}", deployment.source.port(), deployment.target.port());
    println!("    export MYSQL_PWD={}", shell_word(deployment.source.password()));
    println!("    dmctl list-member");
    println!("    dmctl top");
    println!("    dmctl cutover {TASK} --back");
    for master in deployment.cluster.names(true) {
        let master = deployment.cluster.member(&master)?;
        if master.was_started() {
            println!("    http://{}/dashboard/    # in a browser", master.addr());
            break;
        }
    }

    println!("    mariadb -h 127.0.0.1 -P $SOURCE_PORT -u root");
    println!("    mariadb -h 127.0.0.1 -P $TARGET_PORT -u root");
    print_step("docs/tutorial.md continues from here");
    Ok(())
}

/// Stops all processes. Keeps the configuration files and logs, and also the members' data directories if the
/// demo `failed`.
pub(super) fn close(deployment: Deployment, failed: bool) -> Result<()> {
    let dir = deployment.cluster.dir().to_owned();
    let members = [deployment.cluster.names(true), deployment.cluster.names(false)].concat();
    deployment.cluster.keep();
    drop(deployment);

    if !failed {
        for data in members.iter().map(|name| dir.join(name)).filter(|data| data.is_dir()) {
            std::fs::remove_dir_all(&data).with_context(|| format!("cannot remove {}", data.display()))?;
        }
    }

    print_step("the configuration files and logs are kept in");
    println!("    {}", dir.display());
    Ok(())
}

/// Returns the absolute path of the directory with `dmctl` and the cluster's programs.
fn programs_dir() -> Result<PathBuf> {
    let dir = match std::env::var_os("DM_BIN_DIR") {
        Some(dir) => PathBuf::from(dir),
        None => {
            let exe = std::env::current_exe().context("cannot determine the path of dm-chaos")?;
            exe.parent().context("the path of dm-chaos has no parent directory")?.to_owned()
        }
    };
    std::path::absolute(dir).context("cannot determine the absolute path of dmctl")
}

#[cfg(test)]
mod tests {
    use super::shell_word;

    #[test]
    fn a_path_is_quoted_only_where_a_shell_would_split_it() {
        assert_eq!(shell_word("/opt/raft-dm/bin/dmctl"), "/opt/raft-dm/bin/dmctl");
        assert_eq!(shell_word("/home/Zoë's data/dmctl"), r#""/home/Zoë's data/dmctl""#);
    }
}
