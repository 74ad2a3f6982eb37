//! Tests the relay log without a source, using binlog files captured from real servers.
use std::{path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, ChecksumAlgorithm, EventHeader, Flavor, GtidSet, header_flags, type_code};
use dm_replication::StartAt;

use crate::{
    PurgePolicy, RelayAvailability, RelayError, RelayLog, RelayReader, RelayWriter, artificial,
    remove_abandoned,
};

const MARIADB: &[u8] = include_bytes!("../../binlog/tests/captured/mariadb.binlog");
const MYSQL: &[u8] = include_bytes!("../../binlog/tests/captured/mysql.binlog");
/// Written with the default `binlog_legacy_event_pos=OFF`, so events inside transactions have no end
/// position.
const MARIADB_11: &[u8] = include_bytes!("../../binlog/tests/captured/mariadb-11.8.binlog");
const SERVERS: [(Flavor, &[u8]); 3] =
    [(Flavor::MariaDb, MARIADB), (Flavor::MariaDb, MARIADB_11), (Flavor::MySql, MYSQL)];
const SERVER: &str = "server";

/// Returns a binlog file with its in-use flag cleared, as a server sends it.
fn closed(file: &[u8]) -> Vec<u8> {
    let mut file = file.to_vec();
    file[4 + 17] &= !(header_flags::BINLOG_IN_USE as u8);
    file
}

/// Returns the events that a server would send for `file`, starting at offset `from`.
fn stream(name: &str, file: &[u8], from: u64) -> Vec<Bytes> {
    let mut events = vec![artificial::rotate_event(name, from)];
    let mut at = 4;
    while at < file.len() {
        let size = EventHeader::parse(&file[at..]).unwrap().event_size as usize;
        let event = Bytes::copy_from_slice(&file[at..at + size]);
        if at as u64 >= from {
            events.push(event);
        } else if at == 4 {
            events.push(artificial::format_description_without_position(&event));
        }
        at += size;
    }
    events
}

fn write(writer: &mut RelayWriter, events: &[Bytes]) -> Result<(), RelayError> {
    events.iter().try_for_each(|event| writer.append(event).map(drop))?;
    writer.flush()
}

fn open(dir: &Path, flavor: Flavor) -> (Arc<RelayLog>, RelayWriter) {
    let log = RelayLog::open(dir, flavor).unwrap();
    let writer = RelayWriter::open(Arc::clone(&log), SERVER, "uuid").unwrap();
    (log, writer)
}

async fn read_until_heartbeat(reader: &mut RelayReader, until: &str) -> Vec<Bytes> {
    let mut events = Vec::new();
    loop {
        let event = reader.next().await.unwrap();
        let header = EventHeader::parse(&event).unwrap();
        if header.type_code == type_code::HEARTBEAT {
            assert!(event.windows(until.len()).any(|w| w == until.as_bytes()), "{until}");
            return events;
        }
        events.push(event);
    }
}

#[tokio::test]
async fn files_and_streams_match_the_source() {
    for (flavor, file) in SERVERS {
        let (dir, file) = (tempfile::tempdir().unwrap(), closed(file));
        let (log, mut writer) = open(dir.path(), flavor);
        assert_eq!(writer.resume(), None);
        assert!(!writer.is_verified());
        for name in ["b.000009", "b.000010"] {
            write(&mut writer, &stream(name, &file, 4)).unwrap();
            assert!(std::fs::read(dir.path().join("uuid.000001").join(name)).unwrap() == file);
        }
        assert!(writer.is_verified());
        // Start in the middle of the first file and continue into the second.
        let from = log.event_after(&log.head(), "b.000009", file.len() as u64 / 2);
        let at = StartAt::Position(BinlogPosition::new("b.000009", from));
        let mut reader = log.open_reader(SERVER, &at).await.unwrap().unwrap();
        let wanted = [stream("b.000009", &file, from), stream("b.000010", &file, 4)].concat();
        assert!(read_until_heartbeat(&mut reader, "b.000010").await == wanted);

        assert!(log.open_reader("another", &at).await.unwrap().is_none());
        let beyond = StartAt::Position(BinlogPosition::new("b.000010", file.len() as u64 + 1));
        assert!(log.open_reader(SERVER, &beyond).await.unwrap().is_none());
        let between = StartAt::Position(BinlogPosition::new("b.000009", from + 1));
        assert!(log.open_reader(SERVER, &between).await.unwrap().is_none());
        let purged = StartAt::Position(BinlogPosition::new("b.000008", 4));
        assert!(log.open_reader(SERVER, &purged).await.unwrap().is_none());
        log.set_availability(RelayAvailability::SourceUnreachable);
        assert!(
            log.open_reader(SERVER, &at).await.unwrap().is_none(),
            "no reader opens while the source is unreachable"
        );
        log.set_availability(RelayAvailability::Inactive);
        assert!(matches!(reader.next().await, Err(RelayError::Unavailable(_))));
    }
}

/// A task that received the event would stop, although the source still has it intact.
#[tokio::test]
async fn a_changed_byte_is_never_returned_and_keeps_readers_out_of_its_file() {
    const EVENTS: usize = 6;
    for (flavor, file) in [(Flavor::MariaDb, MARIADB), (Flavor::MySql, MYSQL)] {
        let dir = tempfile::tempdir().unwrap();
        let file = closed(file);
        let (log, mut writer) = open(dir.path(), flavor);
        let name = |offset: usize| format!("b.{offset:06}");
        let events = |offset: usize| stream(&name(offset), &file, 4)[..=EVENTS].to_vec();
        let end = 4 + events(0)[1..].iter().map(Bytes::len).sum::<usize>();
        for offset in 4..=end {
            write(&mut writer, &events(offset)).unwrap();
        }

        for offset in 4..end {
            let mut changed = file[..end].to_vec();
            changed[offset] ^= 0x40;
            std::fs::write(dir.path().join("uuid.000001").join(name(offset)), changed).unwrap();

            let at = StartAt::beginning_of_file(&name(offset));
            let mut reader = log.open_reader(SERVER, &at).await.unwrap().unwrap();
            let mut intact = events(offset).into_iter();
            let error = loop {
                match reader.next().await {
                    Ok(event) => assert_eq!(Some(event), intact.next(), "{flavor}, offset {offset}"),
                    Err(error) => break error,
                }
            };
            assert!(matches!(error, RelayError::Corrupt(_)), "{flavor}, offset {offset}: {error}");
            assert!(log.open_reader(SERVER, &at).await.unwrap().is_none());
        }
    }
}

#[tokio::test]
async fn reader_by_gtid_starts_in_the_newest_possible_file() {
    for (flavor, file) in SERVERS {
        let (dir, file) = (tempfile::tempdir().unwrap(), closed(file));
        let (log, mut writer) = open(dir.path(), flavor);
        write(&mut writer, &stream("b.000001", &file, 4)).unwrap();
        let all = writer.gtids().clone();
        let begins = |set: GtidSet| {
            let log = Arc::clone(&log);
            async move { log.open_reader(SERVER, &StartAt::Gtid(set)).await.unwrap().is_some() }
        };
        assert!(!all.is_empty() && begins(all).await, "{flavor}");
    }
}

/// With `encrypt_binlog=ON`, a `START_ENCRYPTION_EVENT` follows the format description.
#[tokio::test]
async fn files_of_an_encrypted_binlog_are_purged_too() {
    let rewritten = |event: &Bytes, change: &dyn Fn(&mut [u8])| {
        let mut event = event.to_vec();
        let end = event.len() - 4;
        change(&mut event[..end]);
        let sum = crc32fast::hash(&event[..end]).to_le_bytes();
        event[end..].copy_from_slice(&sum);
        Bytes::from(event)
    };
    let (dir, file) = (tempfile::tempdir().unwrap(), closed(MARIADB));
    let (log, mut writer) = open(dir.path(), Flavor::MariaDb);
    for name in ["b.000001", "b.000002"] {
        let mut events = stream(name, &file, 4);
        let begin = u64::from(EventHeader::parse(&events[1]).unwrap().log_pos);
        for event in &mut events[2..] {
            let end = EventHeader::parse(event).unwrap().log_pos + 40;
            *event = rewritten(event, &|event| event[13..17].copy_from_slice(&end.to_le_bytes()));
        }
        let like = artificial::filler_event(40, begin + 40, ChecksumAlgorithm::Crc32).unwrap();
        events.insert(2, rewritten(&like, &|event| event[4] = type_code::MARIA_START_ENCRYPTION));
        write(&mut writer, &events).unwrap();
    }
    let all = StartAt::Gtid(writer.gtids().clone());
    assert!(log.open_reader(SERVER, &all).await.unwrap().is_some());
    assert_eq!(log.purge(PurgePolicy::OlderThan(Duration::ZERO), vec![all]).await.unwrap().files, 1);
}

/// The writer completes a file wherever a crash has truncated it.
#[test]
fn writer_recovers_from_truncation_at_any_offset() {
    for (flavor, file) in SERVERS {
        let file = closed(file);
        for cut in (0..file.len()).step_by(1999).chain((file.len() - 70..=file.len()).step_by(7)) {
            let dir = tempfile::tempdir().unwrap();
            let (log, mut writer) = open(dir.path(), flavor);
            write(&mut writer, &stream("b.000001", &file, 4)).unwrap();
            drop((log, writer));
            let path = dir.path().join("uuid.000001/b.000001");
            std::fs::write(&path, &file[..cut]).unwrap();
            let (_log, mut writer) = open(dir.path(), flavor);
            let (subdir, from) = match writer.resume() {
                Some(StartAt::Position(at)) if at.file == "b.000001" => ("uuid.000001", at.pos),
                None => ("uuid.000002", 4),
                other => panic!("{other:?}"),
            };
            assert!(from <= cut as u64 || from == 4);
            write(&mut writer, &stream("b.000001", &file, from)).unwrap();
            assert!(writer.is_verified());
            assert!(
                std::fs::read(dir.path().join(subdir).join("b.000001")).unwrap() == file,
                "{flavor} {cut}"
            );
        }
    }
}

#[tokio::test]
async fn diverged_binlog_is_not_appended() {
    for (flavor, file) in SERVERS {
        let (dir, file) = (tempfile::tempdir().unwrap(), closed(file));
        let (log, mut writer) = open(dir.path(), flavor);
        write(&mut writer, &stream("b.000001", &file, 4)).unwrap();
        let at = StartAt::Position(BinlogPosition::new("b.000001", 4));
        let mut reader = log.open_reader(SERVER, &at).await.unwrap().unwrap();
        let Some(StartAt::Position(BinlogPosition { pos, .. })) = writer.resume() else {
            panic!("the relay log is empty")
        };
        // The creation time of the file differs by one second.
        let mut other = file.clone();
        other[4] ^= 1;
        let mut events = stream("b.000001", &other, pos);
        let again = writer.append(&events[0]).and_then(|_| writer.append(&events[1]));
        assert!(matches!(again, Err(RelayError::Diverged(_))), "{again:?}");
        // The creation time matches, but the last event differs.
        writer.restart_in_new_subdir();
        write(&mut writer, &stream("b.000001", &file, 4)).unwrap();
        assert!(dir.path().join("uuid.000002/b.000001").exists());
        writer.resume();
        events = stream("b.000001", &file, pos);
        let mut last = events.pop().unwrap().to_vec();
        last[0] ^= 1;
        let end = last.len() - 4;
        let sum = crc32fast::hash(&last[..end]).to_le_bytes();
        last[end..].copy_from_slice(&sum);
        events.push(last.into());
        assert!(matches!(write(&mut writer, &events), Err(RelayError::Diverged(_))));
        // A reader of the previous subdirectory does not continue into the new one.
        let ended = loop {
            if let Err(error) = reader.next().await {
                break error;
            }
        };
        assert!(matches!(ended, RelayError::Unavailable(_)));
    }
}

/// Returns a payload event of 17 MiB that starts at `begin`. Each of its parts starts like an event of type `filling`.
fn large_payload(begin: usize, filling: u8) -> Vec<u8> {
    let data = vec![filling; 17 << 20];
    let mut event = [&[0; 19][..], &[1, 9, 0xFE], &(data.len() as u64).to_le_bytes(), &[0], &data].concat();
    let size = event.len() as u32 + 4;
    event[4] = type_code::TRANSACTION_PAYLOAD;
    event[9..13].copy_from_slice(&size.to_le_bytes());
    event[13..17].copy_from_slice(&(begin as u32 + size).to_le_bytes());
    event.extend(crc32fast::hash(&event).to_le_bytes());
    event
}

/// Returns the stream of `b.000001` that a writer requests next, with large events in parts.
fn resumed_stream(writer: &mut RelayWriter, file: &[u8]) -> Vec<Bytes> {
    let from = match writer.resume() {
        Some(StartAt::Position(at)) => at.pos,
        _ => 4,
    };
    stream("b.000001", file, from)
        .iter()
        .flat_map(|event| event.chunks(1 << 20).map(|part| event.slice_ref(part)))
        .collect()
}

#[tokio::test]
async fn an_event_in_parts_is_visible_only_when_it_is_complete() {
    let dir = tempfile::tempdir().unwrap();
    let payload = large_payload(MYSQL.len(), type_code::HEARTBEAT);
    let file = [closed(MYSQL).as_slice(), &payload].concat();
    let (log, mut writer) = open(dir.path(), Flavor::MySql);
    let reopen = || RelayWriter::open(Arc::clone(&log), SERVER, "uuid").unwrap();
    let mut parts = resumed_stream(&mut writer, &file);
    parts.pop();
    write(&mut writer, &parts).unwrap();
    assert_eq!(log.head().end.pos, MYSQL.len() as u64);
    assert!(!writer.end_stream(), "the file ends with a part of an event");
    // The first stream completes the event, and the second only repeats it.
    for _ in 0..2 {
        writer = reopen();
        let parts = resumed_stream(&mut writer, &file);
        write(&mut writer, &parts).unwrap();
        assert!(writer.is_verified() && writer.end_stream());
        assert!(std::fs::read(dir.path().join("uuid.000001/b.000001")).unwrap() == file);
    }
    let at = BinlogPosition::new("b.000001", MYSQL.len() as u64);
    let stored = log.event_at(SERVER, &at).await.unwrap().unwrap();
    assert!(stored.matches(&payload) && stored.end == file.len() as u64);
    let mut reader = log.open_reader(SERVER, &StartAt::Position(at)).await.unwrap().unwrap();
    log.set_availability(RelayAvailability::Inactive);
    let mut read = Vec::new();
    while let Ok(part) = reader.next().await {
        assert!(part.len() < 1 << 20);
        read.push(part);
    }
    // A ROTATE event and the format description come first.
    assert!(read[2..].concat() == payload);

    let other = [closed(MYSQL), large_payload(MYSQL.len(), 0)].concat();
    let parts = resumed_stream(&mut writer, &other);
    assert!(matches!(write(&mut writer, &parts), Err(RelayError::Diverged(_))));
}

#[tokio::test]
async fn purge_keeps_needed_files() {
    let (dir, file) = (tempfile::tempdir().unwrap(), closed(MARIADB));
    let (log, mut writer) = open(dir.path(), Flavor::MariaDb);
    write(&mut writer, &stream("b.000007", &file, 4)).unwrap();
    writer.restart_in_new_subdir();
    for n in 1..=5 {
        write(&mut writer, &stream(&format!("b.{n:06}"), &file, 4)).unwrap();
    }
    let before = |file: &str| PurgePolicy::Before { subdir: String::new(), file: file.into() };
    let needed = |n: u32| vec![StartAt::Position(BinlogPosition::new(format!("b.{n:06}"), 90))];
    let left = || {
        let names = |dir: std::path::PathBuf| {
            let files =
                std::fs::read_dir(dir).map(|d| d.map(|e| e.unwrap().file_name().into_string().unwrap()));
            files.map(|f| f.filter(|f| f.starts_with("b.")).count()).unwrap_or_default()
        };
        (names(dir.path().join("uuid.000001")), names(dir.path().join("uuid.000002")))
    };
    assert!(matches!(log.purge(before("b.000009"), vec![]).await, Err(RelayError::FileNotFound(_))));
    assert_eq!(log.purge(PurgePolicy::OlderThan(Duration::from_secs(3600)), vec![]).await.unwrap().files, 0);
    assert_eq!(log.purge(before("b.000003"), needed(2)).await.unwrap().files, 2);
    assert_eq!(left(), (0, 4));
    assert!(!dir.path().join("uuid.000001").exists());
    // A position that is not in the relay log protects all files.
    assert_eq!(log.purge(before("b.000005"), needed(1)).await.unwrap().files, 0);
    assert_eq!(log.purge(PurgePolicy::KeepFree(1), needed(5)).await.unwrap().files, 0);
    assert_eq!(log.purge(PurgePolicy::KeepFree(u64::MAX), needed(4)).await.unwrap().files, 2);
    assert_eq!(log.purge(PurgePolicy::OlderThan(Duration::ZERO), vec![]).await.unwrap().files, 1);
    assert_eq!(left(), (0, 1), "the file that is written stays");
}

#[test]
fn only_unused_logs_are_removed_as_abandoned() {
    let base = tempfile::tempdir().unwrap();
    let log = |name: &str| RelayLog::open(&base.path().join(name), Flavor::MySql).unwrap();
    let used = log("used");
    drop((log("bound"), log("gone")));
    std::fs::create_dir(base.path().join("no relay log")).unwrap();
    let remaining = || {
        let entries = std::fs::read_dir(base.path()).unwrap().map(|e| e.unwrap().file_name());
        let mut names: Vec<String> = entries.map(|n| n.into_string().unwrap()).collect();
        names.sort();
        names
    };
    remove_abandoned(base.path(), &["bound".into()], Duration::from_secs(60)).unwrap();
    assert_eq!(remaining().len(), 4, "touched a moment ago");
    remove_abandoned(base.path(), &["bound".into()], Duration::ZERO).unwrap();
    assert_eq!(remaining(), ["bound", "no relay log", "used"]);
    drop(used);
}

#[test]
fn newer_format_is_left_untouched_and_corrupt_metadata_restarts_the_log() {
    let base = tempfile::tempdir().unwrap();
    let dir = base.path().join("source");
    let (log, mut writer) = open(&dir, Flavor::MySql);
    write(&mut writer, &stream("b.000001", &closed(MYSQL), 4)).unwrap();
    writer.write_meta().unwrap();
    drop((log, writer));
    let meta = dir.join("uuid.000001/relay.meta");
    let written = std::fs::read_to_string(&meta).unwrap();

    for later in [format!("format = 2\n{written}"), "format = 2\nserver = [1]\n".to_owned()] {
        std::fs::write(&meta, &later).unwrap();
        assert!(matches!(RelayLog::open(&dir, Flavor::MySql), Err(RelayError::NewerFormat { found: 2, .. })));
        remove_abandoned(base.path(), &[], Duration::ZERO).unwrap();
        assert_eq!(std::fs::read_to_string(&meta).unwrap(), later);
    }
    for (text, resumes) in [(format!("format = 1\n{written}"), true), ("server = ".to_owned(), false)] {
        std::fs::write(&meta, text).unwrap();
        assert_eq!(open(&dir, Flavor::MySql).1.resume().is_some(), resumes);
    }
}
