//! The sample hook for ProxySQL. ProxySQL is not packaged, so a script replaces its client.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use anyhow::Result;
use dm_tests::Scratch;

use crate::install::workspace_dir;

/// Each file in `sessions` is an idle session that holds a connection and misses OFFLINE_HARD. The process list lacks
/// hidden files, and KILL reports an error, as it does for a session that has just ended.
const CLIENT: &str = r#"#!/bin/sh
echo "$*" >>sent
case $* in
    *stats_mysql_processlist*) ls sessions ;;
    *stats_mysql_connection_pool*) ls -A sessions | wc -l ;;
    *COUNT*) echo 1 ;;
    *--force) sed -n 's|^KILL CONNECTION \([0-9]*\);$|sessions/\1|p' | xargs rm -f; exit 1 ;;
esac
"#;

#[test]
fn the_hook_succeeds_only_without_sessions_and_never_leaves_offline_hard() -> Result<()> {
    let stopped = ["OFFLINE_SOFT", "OFFLINE_HARD", "OFFLINE_SOFT"];
    let switched = ["OFFLINE_HARD", "OFFLINE_SOFT", "ONLINE"];
    for (event, statuses) in [("stop-writes", stopped), ("switched", switched)] {
        for (sessions, survivors, timeout) in [(["7", "8"], 0, "60"), (["7", ".hidden"], 1, "2")] {
            let scratch = Scratch::new("proxysql")?;
            let dir = scratch.path();
            fs::write(dir.join("mysql"), CLIENT)?;
            fs::set_permissions(dir.join("mysql"), fs::Permissions::from_mode(0o700))?;
            fs::create_dir(dir.join("sessions"))?;
            for session in sessions {
                fs::write(dir.join("sessions").join(session), "")?;
            }
            let output = Command::new(workspace_dir().join("deploy/hooks/proxysql.sh"))
                .arg(event)
                .current_dir(dir)
                .env("PATH", format!("{}:/usr/bin:/bin", dir.display()))
                .envs([
                    ("PROXYSQL_OPTION_FILES", "unused"),
                    ("PROXYSQL_HOSTGROUP", "1"),
                    ("PROXYSQL_TIMEOUT", timeout),
                ])
                .envs([("RAFT_DM_OLD_HOST", "old"), ("RAFT_DM_OLD_PORT", "1")])
                .envs([("RAFT_DM_NEW_HOST", "new"), ("RAFT_DM_NEW_PORT", "1")])
                .output()?;
            assert_eq!(fs::read_dir(dir.join("sessions"))?.count(), survivors, "{event}: {output:?}");
            assert_eq!(output.status.success(), survivors == 0, "{event}: {output:?}");

            let sent = fs::read_to_string(dir.join("sent"))?;
            let steps: Vec<&str> = sent.split("status = '").skip(1).collect();
            assert_eq!(
                Vec::from_iter(steps.iter().filter_map(|step| step.split('\'').next())),
                statuses,
                "{sent}"
            );
            assert!(
                !steps.iter().any(|step| step.starts_with("OFFLINE_HARD") && step.contains("stats_")),
                "{sent}"
            );
        }
    }
    Ok(())
}
