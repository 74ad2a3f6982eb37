//! Tests that the current programs read everything that earlier releases stored, and can run their tasks.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use dm_consensus::SurvivingState;
use dm_master::machine::ClusterMachine;
use dm_proto::worker::Stage;
use dm_state::State;
use dm_tests::{Cluster, Fixture, Scratch, wait_until};
use serde_json::Value as Json;

use super::archive::{
    ACCOUNT, ArchiveEnvironment, OPERATIONS_VERSION, ROUNDS, SAVED_SNAPSHOT, SECRET_KEY, TIMEOUT,
    call_api_ok, master_responses, unpack_archive,
};

/// Reads the cluster state from a master's data directory, as `dm-master recover` does.
fn read_stored_state(dir: &Path) -> Result<State> {
    let scratch = Scratch::new("log")?;
    let found = SurvivingState::read(dir, scratch.path(), ClusterMachine::default())?;
    ensure!(found.problems.is_empty(), "{:?}", found.problems);
    Ok(found.machine.state().clone())
}

/// Asserts that `state` contains everything that `make_fixture` created with a master of `cluster_version`.
fn assert_state_complete(state: &State, cluster_version: u64) {
    assert_eq!((state.former_clusters.len(), state.workers.len()), (1, 1));
    // This source was created without a key, and only the rotation of the key has encrypted it.
    let first_config = &state.sources["source1"].config;
    if cluster_version >= OPERATIONS_VERSION {
        assert!(first_config.starts_with("sealed:"), "{first_config}");
    } else {
        assert!(first_config.contains(ACCOUNT.1), "{first_config}");
    }
    assert!(state.sources["source2"].config.starts_with("sealed:"));
    assert_eq!(state.tasks.len(), 8);
    for round in ROUNDS {
        let id = format!("source{round}");
        let source = &state.sources[&id];
        assert!(source.binding.as_ref().unwrap().epoch > 1 << 32);
        assert_eq!(source.relay.unwrap().desired(), Stage::Running);
        let [running, paused, merged, kept] = ["running", "paused", "merged", "kept"]
            .map(|kind| &state.tasks[&format!("{kind}{round}")].subtasks[&id]);
        let stages = [running, paused, merged, kept].map(|subtask| subtask.desired);
        assert_eq!(stages, [Stage::Running, Stage::Paused, Stage::Running, Stage::Stopped]);
        assert!(running.config.starts_with("sealed:") && running.config.len() > 3 * 4096);
        assert_eq!(running.load_limit.unwrap().rows_per_second, 1234);
        assert!(running.operators.at("mysql-bin.999990", u64::from(round) * 100).is_some());
        let validation = format!("{:?}", running.validation);
        assert!(validation.contains("fast") && validation.contains("mysql-bin.999999"), "{validation}");
        assert!(format!("{:?}", merged.shards).contains("ADD COLUMN"), "{:?}", merged.shards);
        // `accept-history` ends the alarm, and keeps the checkpoints of deleted tasks.
        let has_accepted_history = cluster_version >= OPERATIONS_VERSION && state.lost_entry.is_none();
        assert_eq!(state.meta_to_remove.contains(&(format!("deleted{round}"), id)), !has_accepted_history);
    }
    assert!(state.documents.get("topology", "cluster").is_some());
    assert!(state.audit.iter().len() > 10 && state.requests.iter().next().is_some());
}

/// Asserts that `current` has every field of `archived`, with the same value. It may have more fields. `path`
/// labels a failure.
fn assert_json_preserved(archived: &Json, current: &Json, path: &str) {
    match (archived, current) {
        (Json::Object(archived), _) => {
            archived.iter().for_each(|(key, archived)| {
                assert_json_preserved(archived, &current[key], &format!("{path}.{key}"))
            });
        }
        (Json::Array(archived), Json::Array(current)) if archived.len() == current.len() => {
            archived.iter().zip(current).for_each(|(archived, current)| {
                assert_json_preserved(archived, current, &format!("{path}[]"))
            });
        }
        _ => assert_eq!(archived, current, "{path}"),
    }
}

fn read_export_files(export: &Path) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for subdir in ["sources", "tasks"] {
        for entry in fs::read_dir(export.join(subdir))? {
            let entry = entry?;
            files.insert(
                format!("{subdir}/{}", entry.file_name().display()),
                fs::read_to_string(entry.path())?,
            );
        }
    }
    Ok(files)
}

/// Checks that `dmctl config export` reproduces the archived export byte for byte.
async fn assert_export_unchanged(cluster: &Cluster, unpacked: &Path) -> Result<()> {
    let export = cluster.dir().join("export");
    let exported = cluster.dmctl(&["config", "export", "--path", &export.display().to_string()]).await?;
    ensure!(exported.code == 0, "{exported:?}");
    let (archived, current) = (read_export_files(&unpacked.join("export"))?, read_export_files(&export)?);
    assert_eq!(archived.len(), 10);
    assert_eq!(archived, current);
    Ok(())
}

/// Waits until `schemas` are loaded, and checks that a new row `id` in each is replicated.
async fn assert_schemas_replicate(fixture: &Fixture, schemas: &[&str], id: u32) -> Result<()> {
    fixture.wait_equal(TIMEOUT, schemas).await.context("the tables on the target")?;
    for schema in schemas {
        fixture.source.run(&[&format!("INSERT INTO {schema}.t_1 VALUES ({id})")]).await?;
    }
    fixture.wait_equal(TIMEOUT, schemas).await.context("new rows on the target")
}

/// Starts the master on the archived data directory, checks its state, and runs two of its tasks.
async fn check_archived_data_dir(fixture: &mut Fixture, unpacked: &Path, cluster_version: u64) -> Result<()> {
    let cluster = &mut fixture.cluster;
    let dir = cluster.dir().join("m1");
    cluster.kill9("m1")?;
    fs::remove_dir_all(&dir)?;
    fs::rename(unpacked.join("m1"), &dir)?;
    let state = read_stored_state(&dir)?;
    assert_state_complete(&state, cluster_version);
    assert!(state.lost_entry.is_none() && state.retirement.is_empty());
    // Make the current master write a snapshot of this state.
    cluster.member_mut("m1")?.set_env("RAFT_DM_SNAPSHOT_EVERY", "3");
    let newest = || fs::read_dir(dir.join("snapshots"))?.map(|e| Ok(e?.path())).collect::<Result<Vec<_>>>();
    let earlier = newest()?;
    cluster.restart("m1")?;
    cluster.wait_ready().await?;
    let archived = serde_json::from_str(&fs::read_to_string(unpacked.join("answers.json"))?)?;
    assert_json_preserved(&archived, &master_responses(cluster).await?, "answers");
    assert_export_unchanged(cluster, unpacked).await?;
    let is_new = |file: &std::path::PathBuf| {
        file.extension().is_some_and(|e| e == "snapshot") && !earlier.contains(file)
    };
    wait_until(TIMEOUT, "a snapshot", async || Ok(newest()?.iter().any(is_new))).await?;
    cluster.kill9("m1")?;
    assert_state_complete(&read_stored_state(&dir)?, cluster_version);

    // The databases are new, so tasks that had run have no checkpoint there. Use the tasks that were never
    // started.
    cluster.restart("m1")?;
    cluster.add_worker("w1", &[]).await?;
    for (task, source) in [("kept1", "source1"), ("kept2", "source2")] {
        wait_until(TIMEOUT, "the source's worker", async || {
            Ok(cluster.bound_worker(source).await?.is_some())
        })
        .await?;
        call_api_ok(cluster, "POST", &format!("/tasks/{task}/start"), Json::Null).await?;
    }
    assert_schemas_replicate(fixture, &["kept1", "kept2"], 10).await
}

/// Imports the archived export into an empty cluster, and checks that its tasks replicate.
async fn check_archived_export(fixture: &mut Fixture, unpacked: &Path, cluster_version: u64) -> Result<()> {
    let cluster = &mut fixture.cluster;
    fixture.target.run(&["DROP DATABASE dm_meta", "DROP DATABASE kept1", "DROP DATABASE kept2"]).await?;
    cluster.add_worker("w1", &[]).await?;
    let export = unpacked.join("export").display().to_string();
    let imported = cluster.dmctl(&["config", "import", "--path", &export]).await?;
    ensure!(imported.code == 0 && imported.stdout.matches(": done").count() == 10, "{imported:?}");
    assert_export_unchanged(cluster, unpacked).await?;

    // An export without `stages.json` starts all its tasks.
    if cluster_version >= OPERATIONS_VERSION {
        let [archived, current] =
            [unpacked, cluster.dir()].map(|dir| fs::read(dir.join("export/stages.json")));
        let archived: Json = serde_json::from_slice(&archived?)?;
        assert_eq!(archived["tasks"]["paused1"]["source1"], "Paused");
        assert_json_preserved(&archived, &serde_json::from_slice(&current?)?, "stages");
        for round in ROUNDS {
            cluster.dmctl(&["resume-task", &format!("paused{round}")]).await?.success()?;
            call_api_ok(cluster, "POST", &format!("/tasks/kept{round}/start"), Json::Null).await?;
        }
    }
    assert_schemas_replicate(fixture, &["running1", "running2", "paused1", "paused2", "kept1", "kept2"], 20)
        .await
}

/// Recovers a cluster from the file of `dmctl snapshot save`, and checks its sources and tasks.
async fn check_saved_snapshot(cluster: &mut Cluster, unpacked: &Path, cluster_version: u64) -> Result<()> {
    let snapshot = unpacked.join(SAVED_SNAPSHOT);
    let saved = SurvivingState::read_file(&snapshot, ClusterMachine::default())?;
    assert_state_complete(saved.machine.state(), cluster_version);
    assert!(saved.machine.state().lost_entry.is_some());

    cluster.lose_disk("m1")?;
    cluster.member("m1")?.recover(&snapshot).await?;
    cluster.restart("m1")?;
    cluster.wait_ready().await?;
    // A state from before the holds existed is held too.
    crate::operations::wait_for_finding(cluster, "restore-hold", "task running1 on source source1").await?;
    assert_export_unchanged(cluster, unpacked).await
}

async fn check_archive(release: &str, cluster_version: u64) -> Result<()> {
    let (environment, source, target) = ArchiveEnvironment::start().await?;
    let unpacked = environment.scratch.path();
    unpack_archive(&format!("master-{release}"), unpacked)?;
    assert_eq!(read_stored_state(&unpacked.join("m1"))?.cluster_version, cluster_version);
    environment.configure_secret_keys(&[SECRET_KEY])?;

    // The clusters run one after the other, because all need the archive's ports.
    let mut fixture = Fixture::start_between(source, target, environment.cluster_options(None)).await?;
    let checked = check_archived_data_dir(&mut fixture, unpacked, cluster_version).await;
    fixture.cluster.attach_logs(checked)?;

    let mut fixture = fixture.replace_cluster(environment.cluster_options(None)).await?;
    let checked = check_archived_export(&mut fixture, unpacked, cluster_version).await;
    fixture.cluster.attach_logs(checked)?;

    if cluster_version >= OPERATIONS_VERSION {
        let mut fixture = fixture.replace_cluster(environment.cluster_options(None)).await?;
        let checked = check_saved_snapshot(&mut fixture.cluster, unpacked, cluster_version).await;
        fixture.cluster.attach_logs(checked)?;
    }
    Ok(())
}

#[tokio::test]
async fn the_archives_of_older_releases_are_read_completely_and_their_tasks_run() -> Result<()> {
    // The archives use the same ports, so they are checked one after the other.
    for (release, cluster_version) in [("9d37e4f", 6), ("d56c9fa", 8), ("91dfd19", 10), ("f0aa9b84", 11)] {
        Box::pin(check_archive(release, cluster_version)).await.context(release)?;
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn an_archived_data_directory_and_export_are_read_completely_and_their_tasks_run() -> Result<()> {
        Box::pin(check_archive("9848eaf5", 13)).await
    }
}
