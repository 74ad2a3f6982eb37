//! Data that a later version has stored, marked as docs/changing-formats.md prescribes, is rejected and left
//! unchanged.
use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, ProcessError, Stage, SubtaskReport};
use dm_tests::{Flavor, Program, Scratch, free_port};

use crate::{
    first_version::first_worker,
    fixture::{CAUGHT_UP, WorkerFixture, checked, rows, same},
    leader::Leader,
    load_resume::until_sync,
};

const WORDS: &str = "written by a later version: run that one";
const LATER: i32 = 51090;
/// Queries for the meta rows, except for the owner columns, which earlier versions write before they read.
const STORED: [&str; 2] = [
    "SELECT stream, lane, seq, generation, low, done FROM dm_meta.t1_lane",
    "SELECT * FROM dm_meta.t1_checkpoint",
];

fn today() -> PathBuf {
    dm_tests::program_path!("dm-worker")
}

fn said(error: &ProcessError) -> String {
    format!("{}: {}: {}", error.code, error.message, error.raw_cause)
}

async fn stopped(leader: &Leader) -> Result<ProcessError> {
    let stopped = |s: &SubtaskReport| s.stage() == Stage::Paused && !s.errors.is_empty();
    Ok(leader.until("the task stops", CAUGHT_UP, stopped).await?.errors.remove(0))
}

/// Restarts the worker and assigns the task, using `epoch` as both term and epoch.
async fn restarted(fixture: &mut WorkerFixture, epoch: u64, meta: MetaStage) -> Result<Leader> {
    fixture.worker().kill9()?;
    fixture.start_worker()?;
    let leader = fixture.leader(epoch).await?;
    leader.assign(fixture.bound(epoch, meta)).await?;
    Ok(leader)
}

async fn stored(fixture: &WorkerFixture) -> Result<Vec<Vec<String>>> {
    futures::future::try_join_all(STORED.map(|sql| rows(&fixture.target, sql))).await
}

/// Marks the meta rows of `source` as written in format 3.
async fn stamp(fixture: &WorkerFixture, source: &str) -> Result<()> {
    let stamp = format!(
        "UPDATE dm_meta.t1_lane SET done = CONCAT('mariadb=;format 3 was {WORDS}|', done) \
         WHERE source_id = '{source}' AND lane = -1"
    );
    fixture.target.run(&[&stamp]).await
}

/// Asserts that `program` rejects meta rows of a later format without changing them, and returns its error.
async fn checkpoint_is_refused(program: PathBuf) -> Result<(WorkerFixture, Leader, ProcessError)> {
    let (mut fixture, leader) = WorkerFixture::following().await?;
    fixture.pause(&leader).await?;
    stamp(&fixture, "s1").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (2)"]).await?;
    let before = stored(&fixture).await?;
    fixture.program = program;
    let leader = restarted(&mut fixture, 2, MetaStage::MetaCreated).await?;
    let error = stopped(&leader).await?;
    assert!(said(&error).contains(WORDS) && said(&error).contains("format 3"), "{error:?}");
    assert_eq!(stored(&fixture).await?, before);
    assert_eq!(rows(&fixture.target, "SELECT * FROM shop.n").await?.len(), 2);
    Ok((fixture, leader, error))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_checkpoint_is_kept_until_remove_meta() -> Result<()> {
    let (mut fixture, leader, error) = checkpoint_is_refused(today()).await?;
    assert_eq!(error.code, LATER);
    assert_eq!(rows(&fixture.target, "SELECT DISTINCT epoch FROM dm_meta.t1_lane").await?, ["'1'"]);
    let check = checked(&fixture).await?;
    assert!(check.items.iter().any(|i| i.error.as_ref().is_some_and(|e| e.code == LATER)), "{check:?}");

    fixture.target.run(&["DROP DATABASE shop", "DROP DATABASE marker"]).await?;
    fixture.load_first();
    fixture.start_anew(&leader, 3, |s| (s.task_revision, s.remove_meta) = (2, true)).await?;
    until_sync(&leader).await?;
    same(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;

    // Without a format stamp, an unknown state is corruption. Treating the chunk as unfinished would copy its
    // rows twice.
    fixture.target.run(&["UPDATE dm_meta.t1_load SET state = 'checked' WHERE chunk = 0"]).await?;
    let error = stopped(&restarted(&mut fixture, 4, MetaStage::MetaCreated).await?).await?;
    assert!(error.code == 24002 && error.raw_cause.contains("chunk 0"), "{error:?}");
    Ok(())
}

/// Before a table is dropped, a source reads which tables the task's other sources have.
#[tokio::test(flavor = "multi_thread")]
async fn a_later_checkpoint_of_another_source_is_rejected() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.with_rules(&format!("  - source-id: s2\n{}", fixture.start), "");
    let leader = fixture.followed().await?;
    let other = "INSERT INTO dm_meta.t1_lane VALUES ('s2', 0, -1, 'cluster-1', 1, 0, 0, 0, '', '')";
    fixture.target.run(&[other]).await?;
    stamp(&fixture, "s2").await?;
    fixture.source.run(&["DROP TABLE shop.n"]).await?;
    let error = stopped(&leader).await?;
    assert!(error.code == LATER && said(&error).contains("source s2"), "{error:?}");
    assert_eq!(rows(&fixture.target, "SELECT * FROM shop.n").await?.len(), 2);
    Ok(())
}

/// Asserts that `program` leaves a relay log of a later format unchanged and reads from the source instead.
/// Returns the relay error.
async fn relay_log_is_refused(program: PathBuf, guarded: bool) -> Result<ProcessError> {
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
    let leader = fixture.followed().await?;
    let relay = leader.until_relay("a relay error", |r| r.is_some_and(|r| !r.errors.is_empty())).await?;
    for (name, text) in files {
        assert_eq!(fs::read_to_string(log.join(name))?, text);
    }
    assert_eq!(fs::read_dir(&log)?.count(), 2 + usize::from(guarded));
    Ok(relay.context("no relay log")?.errors.remove(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_relay_log_is_left_unchanged() -> Result<()> {
    let error = relay_log_is_refused(today(), false).await?;
    assert!(error.code == LATER && error.message.contains(WORDS), "{error:?}");
    Ok(())
}

/// Asserts that `program` neither loads nor overwrites a dump of a later format, and returns both errors.
async fn dump_is_refused(program: PathBuf) -> Result<Vec<ProcessError>> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    let dir = fixture.scratch.path().join("files");
    // The first version adds the task's name.
    let dump_dir = if program == today() { dir.clone() } else { dir.with_extension("t1") };
    let guard = format!("format 2 was {WORDS}.raft-dm.guard");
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
        let error = stopped(&restarted(&mut fixture, epoch, MetaStage::MetaNone).await?).await?;
        assert!(said(&error).contains(WORDS), "{mode}: {error:?}");
        for (name, text) in files {
            assert_eq!(fs::read_to_string(dump_dir.join(name))?, text, "{mode}");
        }
        errors.push(error);
    }
    Ok(errors)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_dump_is_neither_loaded_nor_replaced() -> Result<()> {
    let errors = dump_is_refused(today()).await?;
    assert!(errors.iter().all(|error| error.code == LATER), "{errors:?}");
    Ok(())
}

/// Asserts that `program` exits on an `authority.json` of a later format, and returns its output.
async fn authority_is_refused(program: PathBuf) -> Result<String> {
    let scratch = Scratch::new("worker")?;
    let (file, output) = (scratch.path().join("authority.json"), scratch.path().join("output.log"));
    let text = format!(r#"{{"format":2,"cluster_id":"c","term":"format 2 was {WORDS}","revision":1}}"#);
    fs::write(&file, &text)?;
    let address = format!("127.0.0.1:{}", free_port());
    let mut worker = Program::new(program)
        .args(["--name", "w1", "--worker-addr", &address, "--join", "127.0.0.1:1", "--data-dir"])
        .arg(scratch.path())
        .output_to(&output)
        .start()?;
    assert!(!worker.wait_ended(CAUGHT_UP).await?.success());
    assert_eq!(fs::read_to_string(file)?, text);
    let printed = fs::read_to_string(output)?;
    assert!(printed.contains(WORDS) && printed.contains("authority.json"), "{printed}");
    Ok(printed)
}

#[tokio::test]
async fn the_worker_exits_on_a_later_authority_file() -> Result<()> {
    let printed = authority_is_refused(today()).await?;
    assert!(!printed.contains("damaged"), "{printed}");
    Ok(())
}

/// `deploy/earlier-build.sh && cargo nextest run --test sync --run-ignored only --no-capture the_first_version_refuses`
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of commit 9d37e4f, which never change"]
async fn the_first_version_refuses_them_too() -> Result<()> {
    println!("{}", authority_is_refused(first_worker()?).await?);
    println!("{}", said(&checkpoint_is_refused(first_worker()?).await?.2));
    println!("{}", said(&relay_log_is_refused(first_worker()?, true).await?));
    dump_is_refused(first_worker()?).await?.iter().for_each(|error| println!("{}", said(error)));

    // The first version also rejects the current format 2.
    let (mut fixture, _leader) = WorkerFixture::following().await?;
    fixture.program = first_worker()?;
    let error = stopped(&restarted(&mut fixture, 2, MetaStage::MetaCreated).await?).await?;
    assert!(said(&error).contains("written by a newer dm-worker: please upgrade this one"), "{error:?}");
    println!("{}", said(&error));
    Ok(())
}
