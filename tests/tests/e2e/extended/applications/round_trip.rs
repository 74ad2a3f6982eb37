//! Follows the runbook with restricted accounts: the dry run and its grants, `--reverse`, `--back` and `--finish`.

use anyhow::{Result, ensure};
use dm_tests::{
    ClusterOptions, Database, DatabaseOptions, DmctlOutput, Fixture, Pair, SOURCE_USER, TARGET_PRIVILEGES,
    TARGET_USER, TaskFile, pairs, start_source_and_target, wait_until,
};
use mysql_async::prelude::Queryable;

use super::haproxy::{HOOK, HaProxy};
use super::kea::{Kea, install_schema};
use super::packages::{Packages, repository_file};
use super::{SOURCE, TIMEOUT};

const TASK: &str = "kea";

#[tokio::test]
async fn kea_moves_from_mariadb_to_80_and_back() -> Result<()> {
    Box::pin(migrate_kea(pairs::MARIADB_TO_80, "accounts")).await
}

#[tokio::test]
async fn kea_moves_from_mysql_57_to_80_and_back() -> Result<()> {
    Box::pin(migrate_kea(pairs::MYSQL_57_TO_80, "accounts")).await
}

#[tokio::test]
async fn kea_is_stopped_by_the_hook_from_mysql_80_to_84_and_back() -> Result<()> {
    Box::pin(migrate_kea(pairs::MYSQL_80_TO_84, "hook")).await
}

async fn migrate_kea((source, target): Pair, stop_writes: &str) -> Result<()> {
    let packages = Packages::unpack().await?;
    // Kea's account needs this setting to create its functions and triggers.
    let options = DatabaseOptions::default().line("log-bin-trust-function-creators=1");
    let (source, target) =
        Box::pin(start_source_and_target((source, options.clone()), (target, options))).await?;
    install_schema(&packages, &source).await?;
    recreate_target_account(&target).await?;
    let proxy = HaProxy::start(&packages, &source, &target).await?;
    let mut kea = Kea::start(&packages, proxy.port)?;
    let mut cluster = ClusterOptions { masters: 1, workers: 2, ..ClusterOptions::default() };
    cluster.env.extend(proxy.hook_settings());
    cluster.worker_args.push(format!("--cutover-hook={}", repository_file(HOOK)?.display()));
    let fixture = Box::pin(Fixture::start_between(source, target, cluster)).await?;
    let outcome = Box::pin(switch_there_and_back(&fixture, &mut kea, &proxy, stop_writes)).await;
    fixture.cluster.attach_logs(outcome)
}

async fn switch_there_and_back(
    fixture: &Fixture,
    kea: &mut Kea,
    proxy: &HaProxy,
    stop_writes: &str,
) -> Result<()> {
    let Fixture { source, target, .. } = fixture;
    let programs = stored_programs(source).await?;
    kea.write_during(Box::pin(start_task(fixture))).await?;
    for (flag, old, new, running_task) in
        [("--reverse", source, target, "kea_reverse"), ("--back", target, source, TASK)]
    {
        let switch = |mode| ["cutover", TASK, flag, "--admin", "root", "--stop-writes", stop_writes, mode];
        grant_as_advised(fixture, &switch("--dry-run")).await?;
        kea.write_during(Box::pin(dmctl(fixture, &switch("--yes")))).await?;
        proxy.assert_leads_to(new).await?;
        kea.assert_leases_on(new).await?;
        ensure!(stored_programs(new).await? == programs, "triggers or routines differ after {flag}");
        wait_until(TIMEOUT, "the idle side to catch up", async || {
            kea.assert_leases_on(old).await.map(|()| true)
        })
        .await?;
        kea.write_during(Box::pin(dmctl(fixture, &["diff", running_task]))).await?;
        dmctl(fixture, &["cutover", TASK, "--status"]).await?;
    }
    kea.write_during(Box::pin(dmctl(fixture, &["cutover", TASK, "--finish", "--yes"]))).await?;
    // A write barrier stays on the idle side.
    let mut restored = stored_programs(target).await?;
    restored.retain(|(name, _)| !name.starts_with("raft_dm_"));
    ensure!(restored == programs, "--finish did not restore the target's triggers");
    kea.assert_leases_on(source).await
}

/// Limits the task's account to two databases. On MySQL 8.4, the default test account cannot be granted access to `mysql`.
async fn recreate_target_account(target: &Database) -> Result<()> {
    let create = format!("CREATE USER {TARGET_USER} IDENTIFIED BY '{}'", target.password());
    let grant = |database| format!("GRANT {TARGET_PRIVILEGES} ON {database}.* TO {TARGET_USER}");
    target
        .run(&[
            &format!("DROP USER {TARGET_USER}"),
            "FLUSH PRIVILEGES",
            &create,
            &grant("kea"),
            &grant("dm_meta"),
        ])
        .await
}

async fn start_task(fixture: &Fixture) -> Result<()> {
    fixture.create_source(SOURCE).await?;
    let extra = vec!["objects: [views, routines, triggers, events, accounts]".to_owned()];
    let task = TaskFile { extra, ..fixture.task_file(TASK, SOURCE, &["kea"]) };
    let file = fixture.cluster.write("kea.yaml", &task.yaml())?.display().to_string();
    grant_as_advised(fixture, &["check-task", &file]).await?;
    dmctl(fixture, &["start-task", &file]).await?;
    fixture.wait_replicating(TIMEOUT, TASK, SOURCE).await
}

/// Runs a command with the output that a DBA sees, and prints that output.
async fn try_dmctl(fixture: &Fixture, args: &[&str]) -> Result<DmctlOutput> {
    let output = fixture.cluster.dmctl(&[args, &["--output", "table"]].concat()).await?;
    println!("$ dmctl {}\n{}{}", args.join(" "), output.stderr, output.stdout);
    Ok(output)
}

async fn dmctl(fixture: &Fixture, args: &[&str]) -> Result<()> {
    let code = try_dmctl(fixture, args).await?.code;
    ensure!(code == 0, "dmctl {args:?} exited with {code}");
    Ok(())
}

/// Runs the GRANT statements that a check prints, until the check passes.
async fn grant_as_advised(fixture: &Fixture, check: &[&str]) -> Result<()> {
    let statement = regex::Regex::new(r#"GRANT [^;"\n]+? TO ['`]dm_\w+['`]@['`]%['`]( WITH GRANT OPTION)?"#)?;
    // An object that the target has rejected remains a blocker until the task has retried it.
    wait_until(TIMEOUT, &format!("the advised grants to satisfy dmctl {check:?}"), async || {
        let output = try_dmctl(fixture, check).await?;
        let text = output.stdout + &output.stderr;
        for grant in statement.find_iter(&text).map(|found| found.as_str()) {
            let server = if grant.contains(SOURCE_USER) { &fixture.source } else { &fixture.target };
            server.run(&[grant]).await?;
        }
        Ok(output.code == 0 && !statement.is_match(&text))
    })
    .await
}

/// Returns the name and the definer of each of Kea's triggers and routines.
async fn stored_programs(server: &Database) -> Result<Vec<(String, String)>> {
    let (mut conn, mut programs) = (server.conn().await?, Vec::new());
    for kind in ["TRIGGER", "ROUTINE"] {
        let sql = format!(
            "SELECT {kind}_NAME, DEFINER FROM information_schema.{kind}S WHERE {kind}_SCHEMA = 'kea'"
        );
        let found: Vec<(String, String)> = conn.query(sql).await?;
        ensure!(!found.is_empty(), "{} has no {kind}", server.server());
        programs.extend(found);
    }
    programs.sort();
    Ok(programs)
}
