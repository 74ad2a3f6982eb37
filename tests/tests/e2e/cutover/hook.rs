//! The worker's hook, and the ways of stopping writes that lock no accounts.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use dm_tests::{Scratch, pairs, wait_until};
use mysql_async::prelude::Queryable;

use super::commands::{TASK, TIMEOUT, between, with_migration};
use super::{
    application::{is_writable, login},
    commands::CutoverCommands as _,
};

/// Records each call, and fails while a file has the name of the event.
const HOOK: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
echo "$1 $RAFT_DM_TASK $RAFT_DM_SOURCE $RAFT_DM_OLD_PORT $RAFT_DM_NEW_PORT" >>calls
test ! -e "$1"
"#;

mod smoke {
    use super::*;

    #[tokio::test]
    async fn hook_stops_resumes_and_repoints_the_application() -> Result<()> {
        let dir = Scratch::new("cutover-hook")?;
        let file = |name: &str| dir.path().join(name);
        fs::write(file("hook"), HOOK)?;
        fs::set_permissions(file("hook"), fs::Permissions::from_mode(0o755))?;
        let mut options = between(pairs::MARIADB_TO_MARIADB);
        options.cluster.worker_args.push(format!("--cutover-hook={}", file("hook").display()));
        with_migration(options, async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            let args = ["--stop-writes", "hook", "--reverse"];
            fs::write(file("stop-writes"), "")?;
            m.try_switch(&args).await?.expect_undone("51126")?;
            m.wait_task_synced(TASK).await?;

            // After the point of no return, a failing hook is retried.
            fs::rename(file("stop-writes"), file("switched"))?;
            m.switch_up_to("opened", &args).await?.release()?;
            m.wait_status("the hook's error", |status| {
                status["stage"] == "opening" && status["error"]["code"] == 51126
            })
            .await?;
            fs::remove_file(file("switched"))?;
            m.wait_status("the switch", |status| status["stage"] == "switched").await?;
            ensure!(
                is_writable(&m.target).await && is_writable(&m.source).await,
                "this mode locks no account"
            );
            m.wait_task_synced("shop_reverse").await?;

            // A transaction that is open when the operator has stopped the application is waited for.
            let mut application = login(&m.target, "app").await?;
            application.query_drop("BEGIN; INSERT INTO shop.orders (token) VALUES (5)").await?;
            let commit_late = async {
                let waiting =
                    "SELECT COUNT(*) > 0 FROM information_schema.PROCESSLIST WHERE INFO LIKE 'LOCK TABLES%'";
                wait_until(TIMEOUT, "the switch to wait", || m.target.value(waiting)).await?;
                Ok(application.query_drop("COMMIT").await?)
            };
            let (report, ()) =
                tokio::try_join!(m.switch(&["--back", "--stop-writes", "manual"]), commit_late)?;
            report.assert_check("accounts", "warning", "cannot prove")?;
            ensure!(m.source.value::<u32>("SELECT COUNT(*) FROM shop.history WHERE token = 5").await? == 1);

            let (source, target, calls) =
                (m.source.port(), m.target.port(), fs::read_to_string(file("calls"))?);
            let mut calls: Vec<&str> = calls.lines().collect();
            calls.dedup();
            let forward = ["stop-writes", "resume-writes", "stop-writes", "switched"]
                .map(|event| format!("{event} shop source-01 {source} {target}"));
            ensure!(
                calls == [&forward[..], &[format!("switched shop source-01 {target} {source}")]].concat(),
                "{calls:#?}"
            );
            Ok(())
        })
        .await
    }
}
