//! Tests how the current master and that of the earliest release react to a future version of each stored
//! format. See docs/internals/changing-formats.md.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use dm_proto::{peer, raft};
use dm_tests::{Cluster, ClusterOptions, Release, wait_until_value};
use prost::Message as _;
use serde_json::{Value as Json, json};

const TIMEOUT: Duration = Duration::from_secs(120);
const LATER_VERSION_ADVICE: &str = "written by a later version: run that one";
/// The advice of the earliest release when it recognises a later format.
const EARLIEST_RELEASE_ADVICE: &str = "run the version that the other masters run";
const WIPE_ADVICE: &str = "wipe its data directory";

/// A change that a later version could make to a data directory.
#[derive(Clone, Copy, Debug)]
enum FormatChange {
    Member,
    MemberWithNewField,
    Sentinel,
    SledVersion,
    VoteEnvelope,
    EntryEnvelope,
    EntryKind,
    CommandKind,
    ClusterVersion,
    SnapshotFile,
    /// A snapshot of format 1 that sorts last and holds a state image of format 2: the barrier of
    /// docs/internals/changing-formats.md.
    Barrier,
}

impl FormatChange {
    /// Each change with the advice that the earliest release prints for it, or `None` if that release starts.
    const ALL: [(Self, Option<&str>); 11] = [
        (Self::Member, Some(WIPE_ADVICE)),
        (Self::MemberWithNewField, Some(WIPE_ADVICE)),
        (Self::Sentinel, None),
        (Self::SledVersion, Some(WIPE_ADVICE)),
        (Self::VoteEnvelope, Some(WIPE_ADVICE)),
        (Self::EntryEnvelope, Some(WIPE_ADVICE)),
        (Self::EntryKind, Some(WIPE_ADVICE)),
        (Self::CommandKind, Some(EARLIEST_RELEASE_ADVICE)),
        (Self::ClusterVersion, Some(EARLIEST_RELEASE_ADVICE)),
        (Self::SnapshotFile, None),
        (Self::Barrier, Some(EARLIEST_RELEASE_ADVICE)),
    ];

    async fn apply_to(self, dir: &Path) -> Result<()> {
        let command = |bytes| Some(peer::entry::Payload::Command(bytes));
        match self {
            Self::Member => set_member_fields(dir, json!({ "format": 2 })),
            Self::MemberWithNewField => {
                set_member_fields(dir, json!({ "format": 2, "zone": "a", "ready": false }))
            }
            Self::Sentinel => write_later_sentinel(dir),
            Self::SledVersion => {
                let conf = fs::read(dir.join("log/conf"))?;
                let text =
                    std::str::from_utf8(&conf[..conf.len() - 4])?.replace("version: 0.34", "version: 1.0");
                let crc = crc32fast::hash(text.as_bytes()).to_le_bytes();
                Ok(fs::write(dir.join("log/conf"), [text.as_bytes(), &crc].concat())?)
            }
            Self::VoteEnvelope => {
                let db = open_log(dir).await?;
                db.open_tree("meta")?.insert("vote", encode_envelope(2, b"vote", b"another encoding"))?;
                Ok(db.flush().map(drop)?)
            }
            Self::EntryEnvelope => {
                append_committed_entry(dir, 2, Some(peer::entry::Payload::Blank(true))).await
            }
            Self::EntryKind => append_committed_entry(dir, 1, None).await,
            // Field 2047 of `Command`.
            Self::CommandKind => append_committed_entry(dir, 1, command(vec![0xfa, 0x7f, 0x00])).await,
            Self::ClusterVersion => {
                let raise = raft::RaiseVersion { version: dm_state::CLUSTER_VERSION + 1 };
                let body = Some(raft::command::Body::RaiseVersion(raise));
                append_committed_entry(
                    dir,
                    1,
                    command(raft::Command { body, ..Default::default() }.encode_to_vec()),
                )
                .await
            }
            Self::SnapshotFile => {
                let name = format!("snapshots/{:020}-{:020}.snapshot", 1000, 1);
                Ok(fs::write(dir.join(name), b"RDMSNAP2 and another layout")?)
            }
            Self::Barrier => write_barrier_snapshot(dir),
        }
    }
}

fn set_member_fields(dir: &Path, fields: Json) -> Result<()> {
    let mut member: Json = serde_json::from_slice(&fs::read(dir.join("member.json"))?)?;
    for (key, value) in fields.as_object().context("no object")? {
        member[key] = value.clone();
    }
    Ok(fs::write(dir.join("member.json"), member.to_string())?)
}

/// Writes a later format into one slot of the sentinel file. The other slot stays readable.
fn write_later_sentinel(dir: &Path) -> Result<()> {
    let body = json!({ "format": 2, "votes": [] }).to_string();
    let length = u16::try_from(body.len())?.to_be_bytes();
    let slot = [&crc32fast::hash(body.as_bytes()).to_be_bytes()[..], &length, body.as_bytes()].concat();
    Ok(fs::OpenOptions::new().write(true).open(dir.join("sentinel"))?.write_all_at(&slot, 0)?)
}

fn encode_envelope(format: u8, key: &[u8], body: &[u8]) -> Vec<u8> {
    [&[format][..], &crc32fast::hash(&[key, &[format], body].concat()).to_be_bytes(), body].concat()
}

/// Opens the Raft log in `dir`. Retries, because sled releases its lock shortly after it is dropped.
async fn open_log(dir: &Path) -> Result<sled::Db> {
    wait_until_value(TIMEOUT, "the log's lock", async || Ok(Some(sled::open(dir.join("log"))?))).await
}

/// Appends a committed entry to the Raft log in `dir`, in an envelope of `format`.
async fn append_committed_entry(dir: &Path, format: u8, payload: Option<peer::entry::Payload>) -> Result<()> {
    let db = open_log(dir).await?;
    let (entries, meta) = (db.open_tree("log")?, db.open_tree("meta")?);
    let (_, last) = entries.last()?.context("an empty log")?;
    let last = peer::Entry::decode(&last[9..])?.log_id.context("no log id")?;
    let id = peer::LogId { index: last.index + 1, ..last };
    let entry = peer::Entry { log_id: Some(id), payload }.encode_to_vec();
    let key = [&id.index.to_be_bytes()[..], &[0, 0]].concat();
    let body = [&u32::try_from(entry.len())?.to_be_bytes()[..], &entry].concat();
    entries.insert(&key, encode_envelope(format, &key, &body))?;
    meta.insert("committed", encode_envelope(1, b"committed", &id.encode_to_vec()))?;
    Ok(db.flush().map(drop)?)
}

fn write_barrier_snapshot(dir: &Path) -> Result<()> {
    let member: Json = serde_json::from_slice(&fs::read(dir.join("member.json"))?)?;
    let data = raft::StateImage { format: dm_state::FORMAT + 1, ..Default::default() }.encode_to_vec();
    let header = peer::SnapshotMeta {
        last_log_id: Some(peer::LogId { term: u64::MAX, index: u64::MAX }),
        cluster_id: member["cluster_id"].as_str().context("no cluster")?.to_owned(),
        data_bytes: data.len() as u64,
        data_crc: crc32fast::hash(&data),
        ..Default::default()
    }
    .encode_to_vec();
    let (length, crc) = (u32::try_from(header.len())?.to_be_bytes(), crc32fast::hash(&header).to_be_bytes());
    let file = [b"RDMSNAP1", &length[..], &crc, &header, &data].concat();
    Ok(fs::write(dir.join("snapshots/later-version.snapshot"), file)?)
}

/// Returns every path below `dir`, with the content of a file or `None` for a directory.
fn directory_contents(dir: &Path) -> Result<BTreeMap<PathBuf, Option<Vec<u8>>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(directory_contents(&path)?);
            found.insert(path, None);
        } else {
            found.insert(path.clone(), Some(fs::read(path)?));
        }
    }
    Ok(found)
}

/// A stopped master, and a copy of the data directory that it left.
struct StoppedMaster {
    cluster: Cluster,
    programs: PathBuf,
    dir: PathBuf,
    original: BTreeMap<PathBuf, Option<Vec<u8>>>,
}

impl StoppedMaster {
    async fn new(programs: PathBuf) -> Result<Self> {
        let options = ClusterOptions { masters: 1, programs: Some(programs.clone()), ..Default::default() };
        let mut cluster = Cluster::start_with(options).await?;
        cluster.stop("m1").await?;
        let dir = cluster.dir().join("m1");
        Ok(Self { original: directory_contents(&dir)?, cluster, programs, dir })
    }

    /// Restores the original data directory, and applies `change` to it.
    async fn restore_with_change(&self, change: FormatChange) -> Result<()> {
        fs::remove_dir_all(&self.dir)?;
        fs::create_dir(&self.dir)?;
        for (path, bytes) in &self.original {
            bytes.as_ref().map_or_else(|| fs::create_dir(path), |bytes| fs::write(path, bytes))?;
        }
        change.apply_to(&self.dir).await?;
        // The files may change until sled has released its lock.
        let file = fs::File::open(self.dir.join("log/db"))?;
        wait_until_value(TIMEOUT, "the log's lock", async || {
            Ok(Some(rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?))
        })
        .await
    }

    /// Starts the master, and returns the error with which it exits, or `None` if it becomes healthy.
    async fn startup_error(&mut self) -> Result<Option<String>> {
        self.cluster.restart("m1")?;
        let member = self.cluster.member_mut("m1")?;
        let addr = member.addr();
        let serves = dm_tests::wait_until(TIMEOUT, "the master to serve", async || {
            Ok(dm_tests::call_http(&addr, "GET", "/health", &Json::Null).await?.0 == 200)
        });
        let ended = tokio::select! {
            serves = serves => serves.map(|()| None)?,
            ended = wait_until_value(TIMEOUT, "the master to exit", || std::future::ready(member.exit_status())) => Some(ended?),
        };
        member.kill9()?;
        let Some(status) = ended else { return Ok(None) };
        ensure!(status.code() == Some(78), "{status}: {}", member.log_tail(5));
        Ok(Some(member.log_tail(1)))
    }

    /// Runs `dm-master recover`, which must fail, and returns its standard error.
    fn recover_error(&self, extra_args: &[&str]) -> Result<String> {
        let mut command = std::process::Command::new(self.programs.join("dm-master"));
        let output = command.arg("recover").arg("--from").arg(&self.dir).args(extra_args).output()?;
        ensure!(!output.status.success(), "recovered: {}", String::from_utf8_lossy(&output.stdout));
        Ok(String::from_utf8(output.stderr)?)
    }
}

/// Returns whether `message` contains `advice`, and neither claims damage nor suggests wiping the directory.
fn has_correct_advice(message: &str, advice: &str) -> bool {
    message.contains(advice) && !message.contains("damaged") && !message.contains("wipe")
}

#[tokio::test]
async fn every_later_format_is_rejected_without_changing_a_file() -> Result<()> {
    let mut master = StoppedMaster::new(dm_tests::bin_dir()?).await?;
    let new = master.cluster.dir().join("new");
    let flag = format!("--data-dir={}", new.display());
    for (change, _) in FormatChange::ALL {
        master.restore_with_change(change).await?;
        let before = directory_contents(&master.dir)?;
        let start =
            master.startup_error().await?.with_context(|| format!("{change:?}: the master started"))?;
        println!("{change:?}: {start}");
        let forced = master.recover_error(&["--force-new-cluster", "--master-addr=127.0.0.1:1", &flag]);
        for message in [Ok(start), master.recover_error(&[]), forced] {
            let message = message.with_context(|| format!("{change:?}"))?;
            ensure!(has_correct_advice(&message, LATER_VERSION_ADVICE), "{change:?}: {message}");
            ensure!(
                message.contains(&master.dir.display().to_string()),
                "{change:?} names no directory: {message}"
            );
        }
        ensure!(
            directory_contents(&master.dir)? == before && !new.exists(),
            "{change:?}: files have changed"
        );
    }
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn the_earliest_release_gives_correct_advice_at_the_barrier() -> Result<()> {
        let programs = Release::V0_1.programs()?;
        let mut master = StoppedMaster::new(programs).await?;
        for (change, advice) in FormatChange::ALL {
            master.restore_with_change(change).await?;
            let message = master.startup_error().await?;
            println!("{change:?}: {message:?}");
            let as_documented = match (&message, advice) {
                (Some(message), Some(WIPE_ADVICE)) => message.contains(WIPE_ADVICE),
                (Some(message), Some(advice)) => has_correct_advice(message, advice),
                (message, advice) => message.is_none() && advice.is_none(),
            };
            ensure!(as_documented, "{change:?}: {message:?}");
        }

        // Apply the complete rule: write the barrier, store the later formats under new names, and keep the old
        // files.
        master.restore_with_change(FormatChange::Barrier).await?;
        fs::create_dir(master.dir.join("format-2"))?;
        fs::write(master.dir.join("format-2/member.json"), r#"{"format": 2}"#)?;
        let files_except_log = |dir: &Path| {
            let mut files = directory_contents(dir)?;
            files.retain(|path, _| !path.starts_with(dir.join("log")));
            anyhow::Ok(files)
        };
        let before = files_except_log(&master.dir)?;
        for message in
            [master.startup_error().await?.context("the master started")?, master.recover_error(&[])?]
        {
            ensure!(has_correct_advice(&message, EARLIEST_RELEASE_ADVICE), "{message}");
        }
        ensure!(files_except_log(&master.dir)? == before, "files have changed");

        // The earliest dmctl does not read `format.json`, but its error quotes an unknown key.
        master.restore_with_change(FormatChange::Sentinel).await?;
        master.cluster.restart("m1")?;
        master.cluster.wait_ready().await?;
        let export = master.cluster.dir().join("export");
        fs::create_dir_all(export.join("sources"))?;
        fs::write(export.join("sources/later-version.yaml"), format!("\"{LATER_VERSION_ADVICE}\": 2\n"))?;
        let imported =
            master.cluster.dmctl(&["config", "import", "--path", &export.display().to_string()]).await?;
        ensure!(
            imported.code != 0 && has_correct_advice(&imported.stderr, LATER_VERSION_ADVICE),
            "{imported:?}"
        );
        Ok(())
    }
}
