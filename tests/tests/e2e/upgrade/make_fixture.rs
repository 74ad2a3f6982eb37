//! Creates an archive with the master of an earlier release: a master's data directory, its export, a saved snapshot
//! and its API responses.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, Fixture, SourceFile, TaskFile, wait_until};
use futures::future::try_join_all;
use serde_json::{Value as Json, json};

use super::archive::{
    ACCOUNT, ArchiveEnvironment, REPLACED_SECRET_KEY, SAVED_SNAPSHOT, SECRET_KEY, SOURCE_PORT, TARGET_PORT,
    TIMEOUT, call_api_ok, master_responses, pack_archive,
};
use crate::operations::{run, wait_for_finding};

fn account() -> (String, String) {
    (ACCOUNT.0.to_owned(), ACCOUNT.1.to_owned())
}

async fn create_source(fixture: &Fixture, id: &str) -> Result<()> {
    let file = SourceFile { port: SOURCE_PORT, user: account(), ..fixture.source_file(id) };
    fixture.cluster.create_source(&file).await
}

/// Creates one task of each kind for `round`, covering everything that a master stores about tasks.
async fn create_tasks(fixture: &Fixture, round: u8) -> Result<()> {
    let cluster = &fixture.cluster;
    let source = format!("source{round}");
    let dmctl = async |line: String| {
        let words = shlex::split(&line).context("the command has invalid quoting")?;
        cluster.dmctl(&words).await?.success()
    };
    for kind in ["running", "paused", "merged"] {
        let name = format!("{kind}{round}");
        let task = fixture.task_file(&name, &source, &[&name]);
        let mut task = TaskFile { target_port: TARGET_PORT, target_user: account(), ..task };
        match kind {
            // The long file forces a log entry of several parts.
            "running" => task.extra.extend((0..400).map(|line| format!("# line {line} of a long comment"))),
            "merged" => {
                task.instance.push("route-rules: [merge]".into());
                task.extra.push(format!(
                    "shard-mode: pessimistic\nroutes:\n  merge: {{schema-pattern: {name}, table-pattern: \"t_*\", \
                     target-schema: {name}, target-table: t}}"
                ));
            }
            _ => {}
        }
        cluster.start_task(&task).await?;
        cluster.wait_subtask(TIMEOUT, (&name, &source), ("Running", "Sync")).await?;
    }
    dmctl(format!("start-relay -s {source}")).await?;
    dmctl(format!("limit-load running{round} --rows 1234")).await?;
    dmctl(format!("validation start running{round} --mode fast")).await?;
    let cutover =
        ["validation", "update", &format!("running{round}"), "--cutover-binlog-pos", "(mysql-bin.999999, 4)"];
    cluster.dmctl(&cutover).await?.success()?;
    dmctl(format!("binlog skip running{round} --binlog-pos=mysql-bin.999990:{round}00")).await?;
    dmctl(format!("pause-task paused{round}")).await?;
    fixture.source.run(&[&format!("ALTER TABLE merged{round}.t_1 ADD COLUMN v INT")]).await?;
    wait_until(TIMEOUT, "a shard that waits", async || {
        let locks = dmctl(format!("shard-ddl-lock merged{round}")).await?;
        ensure!(locks["locks"][0].is_object(), "{locks}");
        Ok(true)
    })
    .await?;
    for kind in ["kept", "deleted"] {
        let name = format!("{kind}{round}");
        let task = json!({ "task": {
            "name": name, "task_mode": "all", "enhance_online_schema_change": true, "on_duplicate": "error",
            "target_config": { "host": "127.0.0.1", "port": TARGET_PORT, "user": ACCOUNT.0, "password": ACCOUNT.1 },
            "table_migrate_rule": [{ "source": { "source_name": source, "schema": name, "table": "*" } }],
            "source_config": { "source_conf": [{ "source_name": source }] },
        } });
        call_api_ok(cluster, "POST", "/tasks", task).await?;
    }
    call_api_ok(cluster, "POST", &format!("/tasks/deleted{round}/start"), Json::Null).await?;
    cluster.wait_subtask(TIMEOUT, (&format!("deleted{round}"), &source), ("Running", "Sync")).await?;
    call_api_ok(cluster, "DELETE", &format!("/tasks/deleted{round}?force=true"), Json::Null).await?;
    let template = call_api_ok(cluster, "GET", &format!("/tasks/kept{round}"), Json::Null).await?;
    call_api_ok(cluster, "POST", "/tasks/templates", template).await.map(drop)
}

/// Commits entries until the master writes a snapshot, which it does after 5000 entries.
async fn fill_log_until_snapshot(cluster: &Cluster) -> Result<()> {
    let snapshots = cluster.dir().join("m1/snapshots");
    let mut port = 0;
    while std::fs::read_dir(&snapshots)?.count() < 2 {
        let notes = (port..port + 16).map(|port| {
            let topology = json!({ "grafana_topology": { "host": "grafana", "port": port + 1 } });
            call_api_ok(cluster, "PUT", "/cluster/info", topology)
        });
        try_join_all(notes).await?;
        port += 16;
        ensure!(port < 20_000, "the master wrote no snapshot");
    }
    Ok(())
}

async fn restart_master(cluster: &mut Cluster) -> Result<()> {
    cluster.restart("m1")?;
    cluster.wait_ready().await
}

/// Replaces the key after the last snapshot, so that the configurations open only if the log is applied correctly.
async fn rotate_secret_key(environment: &ArchiveEnvironment, cluster: &mut Cluster) -> Result<()> {
    environment.configure_secret_keys(&[REPLACED_SECRET_KEY, SECRET_KEY])?;
    restart_master(cluster).await?;
    run(cluster, &["cluster", "rotate-key"]).await?;
    environment.configure_secret_keys(&[SECRET_KEY])?;
    restart_master(cluster).await
}

/// Sets the master's disk back behind an entry that the worker has seen, and saves a snapshot during the alarm.
async fn lose_and_accept_history(cluster: &mut Cluster) -> Result<()> {
    let backup = cluster.spare_host()?;
    cluster.kill9("m1")?;
    backup.copy_from(cluster.member("m1")?)?;
    restart_master(cluster).await?;
    run(cluster, &["stop-task", "paused1"]).await?;
    cluster.kill9("m1")?;
    backup.restore_to(cluster.member("m1")?)?;
    cluster.restart("m1")?;

    wait_for_finding(cluster, "history-lost", "accept-history").await?;
    run(cluster, &["snapshot", "save", &cluster.dir().join(SAVED_SNAPSHOT).display().to_string()]).await?;
    run(cluster, &["cluster", "accept-history"]).await?;
    cluster.wait_ready().await
}

async fn retire_and_return(cluster: &mut Cluster) -> Result<()> {
    let identity: Json = serde_json::from_slice(&std::fs::read(cluster.dir().join("m1/member.json"))?)?;
    let cluster_id =
        identity["cluster_id"].as_str().with_context(|| format!("no cluster id in {identity}"))?;
    run(cluster, &["cluster", "retire", cluster_id]).await?;
    run(cluster, &["cluster", "retire", cluster_id, "--cancel"]).await?;
    cluster.wait_ready().await
}

/// Creates the archive of 0.4.0 or a later release; `docs/internals/changing-formats.md` has the command. The archive
/// represents users' data, so regenerate it only to add more state.
#[tokio::test]
#[ignore = "rewrites the fixture"]
async fn make_fixture() -> Result<()> {
    let release = std::env::var("RAFT_DM_RELEASE").context("RAFT_DM_RELEASE")?;
    let programs = std::env::var("DM_BIN_DIR").context("DM_BIN_DIR")?.into();
    let (environment, source, target) = ArchiveEnvironment::start().await?;
    let mut fixture =
        Fixture::start_between(source, target, environment.cluster_options(Some(programs))).await?;
    fixture.cluster.add_worker("w1", &[]).await?;
    // The master has no key yet, so this source is stored in plaintext.
    create_source(&fixture, "source1").await?;
    environment.configure_secret_keys(&[REPLACED_SECRET_KEY])?;
    // Recovery records a previous cluster in the state.
    fixture.cluster.recover_from("m1").await?;
    fixture.cluster.wait_ready().await?;
    create_tasks(&fixture, 1).await?;
    fill_log_until_snapshot(&fixture.cluster).await?;
    create_source(&fixture, "source2").await?;
    create_tasks(&fixture, 2).await?;

    let cluster = &mut fixture.cluster;
    rotate_secret_key(&environment, cluster).await?;
    lose_and_accept_history(cluster).await?;
    retire_and_return(cluster).await?;

    let export = cluster.dir().join("export").display().to_string();
    let exported = cluster.dmctl(&["config", "export", "--path", &export]).await?;
    ensure!(exported.code == 0, "{exported:?}");
    cluster.write("answers.json", &format!("{:#}\n", master_responses(cluster).await?))?;
    cluster.kill9("m1")?;
    pack_archive(
        &format!("master-{release}"),
        cluster.dir(),
        &["m1", "export", "answers.json", SAVED_SNAPSHOT],
    )
}
