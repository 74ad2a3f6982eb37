//! Data that a later version has stored, marked as docs/internals/changing-formats.md prescribes, is rejected and left
//! unchanged.
use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, ProcessError, Stage, SubtaskReport};
use dm_tests::{Flavor, Program, Scratch, free_port};

use crate::{
    full_copy::load_resume::wait_for_sync_unit,
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows, run_pre_check},
        leader::Leader,
    },
};

const LATER_VERSION_TEXT: &str = "written by a later version: run that one";
const LATER_FORMAT_CODE: i32 = 51090;
/// Queries for the meta rows, except for the owner columns, which earlier versions write before they read.
const META_QUERIES: [&str; 2] = [
    "SELECT stream, lane, seq, generation, low, done FROM dm_meta.t1_lane",
    "SELECT * FROM dm_meta.t1_checkpoint",
];

fn current_worker() -> PathBuf {
    dm_tests::program_path!("dm-worker")
}

fn format_error(error: &ProcessError) -> String {
    format!("{}: {}: {}", error.code, error.message, error.raw_cause)
}

async fn wait_for_error(leader: &Leader) -> Result<ProcessError> {
    let stopped = |s: &SubtaskReport| s.stage() == Stage::Paused && !s.errors.is_empty();
    Ok(leader.wait_for_subtask("the task stops", CATCH_UP_TIMEOUT, stopped).await?.errors.remove(0))
}

/// Restarts the worker and assigns the task, using `epoch` as both term and epoch.
async fn restart_and_assign(fixture: &mut WorkerFixture, epoch: u64, meta: MetaStage) -> Result<Leader> {
    fixture.worker().kill9()?;
    fixture.start_worker()?;
    let leader = fixture.leader(epoch).await?;
    leader.assign(fixture.bound_sources(epoch, meta)).await?;
    Ok(leader)
}

async fn read_meta_rows(fixture: &WorkerFixture) -> Result<Vec<Vec<String>>> {
    futures::future::try_join_all(META_QUERIES.map(|sql| fixture.target.rows(sql))).await
}

/// Marks the meta rows of `source` as written in format 5.
async fn stamp_later_format(fixture: &WorkerFixture, source: &str) -> Result<()> {
    let stamp = format!(
        "UPDATE dm_meta.t1_lane SET done = CONCAT('mariadb=;format 5 was {LATER_VERSION_TEXT}|', done) \
         WHERE source_id = '{source}' AND lane = -1"
    );
    fixture.target.run(&[&stamp]).await
}

/// Asserts that `program` rejects meta rows of a later format without changing them, and returns its error.
async fn assert_checkpoint_rejected(program: PathBuf) -> Result<(WorkerFixture, Leader, ProcessError)> {
    let (mut fixture, leader) = WorkerFixture::start_replicating().await?;
    fixture.pause(&leader).await?;
    stamp_later_format(&fixture, "s1").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (2)"]).await?;
    let before = read_meta_rows(&fixture).await?;
    fixture.program = program;
    let leader = restart_and_assign(&mut fixture, 2, MetaStage::MetaCreated).await?;
    let error = wait_for_error(&leader).await?;
    assert!(
        format_error(&error).contains(LATER_VERSION_TEXT) && format_error(&error).contains("format 5"),
        "{error:?}"
    );
    assert_eq!(read_meta_rows(&fixture).await?, before);
    assert_eq!(fixture.target.rows("SELECT * FROM shop.n").await?.len(), 2);
    Ok((fixture, leader, error))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_checkpoint_is_kept_until_remove_meta() -> Result<()> {
    let (mut fixture, leader, error) = assert_checkpoint_rejected(current_worker()).await?;
    assert_eq!(error.code, LATER_FORMAT_CODE);
    assert_eq!(fixture.target.rows("SELECT DISTINCT epoch FROM dm_meta.t1_lane").await?, ["'1'"]);
    let check = run_pre_check(&fixture).await?;
    assert!(
        check.items.iter().any(|i| i.error.as_ref().is_some_and(|e| e.code == LATER_FORMAT_CODE)),
        "{check:?}"
    );

    fixture.target.run(&["DROP DATABASE shop", "DROP DATABASE marker"]).await?;
    fixture.load_first();
    fixture.recreate_task(&leader, 3, |s| (s.task_revision, s.remove_meta) = (2, true)).await?;
    wait_for_sync_unit(&leader).await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;

    // Without a format stamp, an unknown state is corruption. Treating the chunk as unfinished would copy its
    // rows twice.
    fixture.target.run(&["UPDATE dm_meta.t1_load SET state = 'checked' WHERE chunk >= 0 LIMIT 1"]).await?;
    let error = wait_for_error(&restart_and_assign(&mut fixture, 4, MetaStage::MetaCreated).await?).await?;
    assert!(error.code == 24002 && error.raw_cause.contains("chunk 4294967296"), "{error:?}");
    Ok(())
}

/// Before a table is dropped, a source reads which tables the task's other sources have.
#[tokio::test(flavor = "multi_thread")]
async fn a_later_checkpoint_of_another_source_is_rejected() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.set_rules(&format!("  - source-id: s2\n{}", fixture.start), "");
    let leader = fixture.replicate_keyless_table().await?;
    let other = "INSERT INTO dm_meta.t1_lane VALUES ('s2', 0, -1, 'cluster-1', 1, 0, 0, 0, '', '')";
    fixture.target.run(&[other]).await?;
    stamp_later_format(&fixture, "s2").await?;
    fixture.source.run(&["DROP TABLE shop.n"]).await?;
    let error = wait_for_error(&leader).await?;
    assert!(error.code == LATER_FORMAT_CODE && format_error(&error).contains("source s2"), "{error:?}");
    assert_eq!(fixture.target.rows("SELECT * FROM shop.n").await?.len(), 2);
    Ok(())
}

/// Asserts that `program` leaves a relay log of a later format unchanged and reads from the source instead.
/// Returns the relay error.
async fn assert_relay_log_rejected(program: PathBuf, guarded: bool) -> Result<ProcessError> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let log = fixture.scratch.path().join("data-w1/relay/s1");
    let files = [("server-uuid.index", "0-1.000001\n"), ("0-1.000001/relay.meta", "format = 2\n")];
    fs::create_dir_all(log.join("0-1.000001"))?;
    if guarded {
        fs::create_dir(log.join("relay.lock"))?;
    }
    files.iter().try_for_each(|(name, text)| fs::write(log.join(name), text))?;
    (fixture.program, fixture.source_lines) = (program, "enable-relay: true\n");
    fixture.worker().kill9()?;
    fixture.start_worker()?;
    let leader = fixture.replicate_keyless_table().await?;
    let relay = leader.wait_for_relay("a relay error", |r| r.is_some_and(|r| !r.errors.is_empty())).await?;
    for (name, text) in files {
        assert_eq!(fs::read_to_string(log.join(name))?, text);
    }
    assert_eq!(fs::read_dir(&log)?.count(), 2 + usize::from(guarded));
    Ok(relay.context("no relay log")?.errors.remove(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_relay_log_is_left_unchanged() -> Result<()> {
    let error = assert_relay_log_rejected(current_worker(), false).await?;
    assert!(error.code == LATER_FORMAT_CODE && error.message.contains(LATER_VERSION_TEXT), "{error:?}");
    Ok(())
}

/// Asserts that `program` neither loads nor overwrites a dump of a later format, and returns both errors.
async fn assert_dump_rejected(program: PathBuf) -> Result<Vec<ProcessError>> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    let dir = fixture.scratch.path().join("files");
    // The first version adds the task's name.
    let dump_dir = if program == current_worker() { dir.clone() } else { dir.with_extension("t1") };
    let guard = format!("format 2 was {LATER_VERSION_TEXT}.raft-dm.guard");
    let files = [
        ("metadata", "raft-dm format: 2\n"),
        ("d.t-schema.sql", "CREATE TABLE `t` (`id` int PRIMARY KEY);\n"),
        (guard.as_str(), ""),
    ];
    fs::create_dir(&dump_dir)?;
    files.iter().try_for_each(|(name, text)| fs::write(dump_dir.join(name), text))?;
    fixture.program = program;
    let mut errors = Vec::new();
    for (mode, epoch) in [("load", 1), ("dump", 2)] {
        fixture.load_from(mode, &dir);
        let error =
            wait_for_error(&restart_and_assign(&mut fixture, epoch, MetaStage::MetaNone).await?).await?;
        assert!(format_error(&error).contains(LATER_VERSION_TEXT), "{mode}: {error:?}");
        for (name, text) in files {
            assert_eq!(fs::read_to_string(dump_dir.join(name))?, text, "{mode}");
        }
        errors.push(error);
    }
    Ok(errors)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_dump_is_neither_loaded_nor_replaced() -> Result<()> {
    let errors = assert_dump_rejected(current_worker()).await?;
    assert!(errors.iter().all(|error| error.code == LATER_FORMAT_CODE), "{errors:?}");
    Ok(())
}

/// Asserts that `program` exits on an `authority.json` of a later format, and returns its output.
async fn assert_authority_file_rejected(program: PathBuf) -> Result<String> {
    let scratch = Scratch::new("worker")?;
    let (file, output) = (scratch.path().join("authority.json"), scratch.path().join("output.log"));
    let text =
        format!(r#"{{"format":2,"cluster_id":"c","term":"format 2 was {LATER_VERSION_TEXT}","revision":1}}"#);
    fs::write(&file, &text)?;
    let address = format!("127.0.0.1:{}", free_port());
    let mut worker = Program::new(program)
        .args(["--name", "w1", "--worker-addr", &address, "--join", "127.0.0.1:1", "--data-dir"])
        .arg(scratch.path())
        .output_to(&output)
        .start()?;
    assert!(!worker.wait_for_exit(CATCH_UP_TIMEOUT).await?.success());
    assert_eq!(fs::read_to_string(file)?, text);
    let printed = fs::read_to_string(output)?;
    assert!(printed.contains(LATER_VERSION_TEXT) && printed.contains("authority.json"), "{printed}");
    Ok(printed)
}

#[tokio::test]
async fn the_worker_exits_on_a_later_authority_file() -> Result<()> {
    let printed = assert_authority_file_rejected(current_worker()).await?;
    assert!(!printed.contains("damaged"), "{printed}");
    Ok(())
}

/// Returns the path of the worker binary of commit 9d37e4f.
fn first_worker() -> Result<PathBuf> {
    Ok(dm_tests::Release::V0_1.programs()?.join("dm-worker"))
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_first_version_refuses_them_too() -> Result<()> {
        println!("{}", assert_authority_file_rejected(first_worker()?).await?);
        println!("{}", format_error(&assert_checkpoint_rejected(first_worker()?).await?.2));
        println!("{}", format_error(&assert_relay_log_rejected(first_worker()?, true).await?));
        assert_dump_rejected(first_worker()?)
            .await?
            .iter()
            .for_each(|error| println!("{}", format_error(error)));

        // The first version also rejects the current format 2.
        let (mut fixture, _leader) = WorkerFixture::start_replicating().await?;
        fixture.program = first_worker()?;
        let error =
            wait_for_error(&restart_and_assign(&mut fixture, 2, MetaStage::MetaCreated).await?).await?;
        assert!(
            format_error(&error).contains("written by a newer dm-worker: please upgrade this one"),
            "{error:?}"
        );
        println!("{}", format_error(&error));
        Ok(())
    }
}
