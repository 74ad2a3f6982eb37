//! Tests the assembler with synthetic events.
use dm_binlog::{Decoder, Flavor, type_code};

use super::{
    super::xid::{XaStep, Xid},
    *,
};
use crate::rules::Rules;

/// Returns a spool space that these tests cannot fill.
fn space() -> Arc<SpoolSpace> {
    let none = Arc::default;
    Arc::new(SpoolSpace::new(std::env::temp_dir(), 1 << 30, 1 << 20, none(), none()))
}

/// Returns the buffered row events of a transaction.
fn spooled_events(transaction: &Transaction) -> Vec<Bytes> {
    let mut reader = transaction.events.read().unwrap();
    let mut out = Vec::new();
    while let Some(held) = reader.next_event().unwrap() {
        match held {
            SpooledEvent::Rows(rows) => out.push(rows.event),
            SpooledEvent::Excluded(passed) => panic!("{passed:?}"),
        }
    }
    out
}

/// A stream that starts at `f.000001:100`. Every event advances it by 100 bytes.
struct Stream {
    decoder: Decoder,
    assembler: Assembler,
    pos: u32,
}

fn encode_event(type_code: u8, body: &[u8], pos: u32, flags: u16) -> Vec<u8> {
    let mut out = vec![0; 19];
    out[0] = 1;
    out[4] = type_code;
    out[9..13].copy_from_slice(&(19 + body.len() as u32).to_le_bytes());
    out[13..17].copy_from_slice(&pos.to_le_bytes());
    out[17..19].copy_from_slice(&flags.to_le_bytes());
    out.extend_from_slice(body);
    out
}

impl Stream {
    fn new(flavor: Flavor) -> Self {
        let mut stream = Self {
            decoder: Decoder::new(flavor),
            assembler: Assembler::new(BinlogPosition::new("f.000001", 100), space()),
            pos: 100,
        };
        let mut body = vec![4, 0];
        body.extend_from_slice(&[0; 54]);
        body.push(19);
        body.extend_from_slice(&[0; 18]);
        // Checksums are off, but this event always has room for a checksum.
        body.extend_from_slice(&[8, 0, 0, 0, 0, 0]);
        let event = encode_event(type_code::FORMAT_DESCRIPTION, &body, 0, 0x20);
        assert!(stream.raw(event).unwrap().is_none());
        stream
    }

    fn raw(&mut self, event: Vec<u8>) -> Result<Option<Transaction>, Failure> {
        let raw = Bytes::from(event);
        let (header, event) = self.decoder.decode(&raw).unwrap();
        // Make the events contiguous according to their headers.
        let header = EventHeader { event_size: 100, ..header };
        self.assembler.push_event(&mut self.decoder, &header, &event, &raw)
    }

    fn feed(&mut self, type_code: u8, body: &[u8]) -> Result<Option<Transaction>, Failure> {
        self.flagged(type_code, body, 0)
    }

    fn flagged(&mut self, type_code: u8, body: &[u8], flags: u16) -> Result<Option<Transaction>, Failure> {
        self.pos += 100;
        self.raw(encode_event(type_code, body, self.pos, flags))
    }

    fn query(&mut self, sql: &str) -> Result<Option<Transaction>, Failure> {
        self.feed(type_code::QUERY, &query(sql))
    }

    fn begin(&mut self) {
        assert!(self.query("BEGIN").unwrap().is_none());
    }

    fn maria_gtid(&mut self, flags: u8, extra: &[u8]) -> Result<Option<Transaction>, Failure> {
        let mut body = [&7u64.to_le_bytes()[..], &1u32.to_le_bytes(), &[flags]].concat();
        body.extend_from_slice(extra);
        self.feed(type_code::MARIA_GTID, &body)
    }
}

fn query(sql: &str) -> Vec<u8> {
    [&[0; 8][..], &[1, 0, 0, 0, 0], b"s\0", sql.as_bytes()].concat()
}

const MAP: [u8; 18] = [7, 0, 0, 0, 0, 0, 1, 0, 1, b's', 0, 1, b't', 0, 1, 3, 0, 1];
const ROWS: [u8; 17] = [7, 0, 0, 0, 0, 0, 1, 0, 2, 0, 1, 1, 0, 5, 0, 0, 0];

/// Splits a row event into fragments, as MariaDB does.
fn fragments(event: &[u8]) -> Vec<Vec<u8>> {
    let chunks: Vec<_> = event.chunks(12).collect();
    let total = (chunks.len() as u32).to_le_bytes();
    let fragment = |(number, chunk): (u32, &&[u8])| {
        let size = (event.len() as u64).to_le_bytes();
        let (flags, size): (u8, &[u8]) = if number == 1 { (1, &size) } else { (0, &[]) };
        [&total, &number.to_le_bytes()[..], &[flags], size, chunk].concat()
    };
    (1..).zip(&chunks).map(fragment).collect()
}

#[test]
fn fragments_are_one_row_event() {
    let mut stream = Stream::new(Flavor::MariaDb);
    let rows = encode_event(type_code::WRITE_ROWS, &ROWS, 0, 0);
    let head = |stream: &mut Stream| {
        stream.maria_gtid(0, &[0; 6]).unwrap();
        stream.feed(type_code::TABLE_MAP, &MAP).unwrap();
    };
    head(&mut stream);
    let cut = fragments(&rows);
    assert!(cut.len() > 2);
    for fragment in &cut {
        assert!(stream.feed(type_code::MARIA_PARTIAL_ROW_DATA, fragment).unwrap().is_none());
    }
    let done = stream.feed(type_code::XID, &[1; 8]).unwrap().unwrap();
    let held = spooled_events(&done);
    assert_eq!((held.len(), &held[0][..]), (1, &rows[..]));
    assert_eq!((done.start.pos, done.end.pos), (100, stream.pos.into()));

    // The last fragments are missing.
    head(&mut stream);
    let start = stream.pos - 200;
    stream.feed(type_code::MARIA_PARTIAL_ROW_DATA, &cut[0]).unwrap();
    assert_stops(stream.feed(type_code::XID, &[1; 8]), Code::BinlogCorrupt, start, start + 300);
}

/// Asserts that `result` stops the task with `code` and names the range from `start` to `end`.
fn assert_stops(result: Result<Option<Transaction>, Failure>, code: Code, start: u32, end: u32) -> Failure {
    let failure = result.unwrap_err();
    let text = failure.to_string();
    assert!(failure.error.is(code), "{text}");
    for (what, pos) in [("startLocation", start), ("endLocation", end)] {
        let position = format!("{what}: [position: (f.000001, {pos})");
        assert!(text.contains(&position), "{position} is not in: {text}");
    }
    assert_eq!(failure.retry_policy, dm_worker_db::failure::RetryPolicy::Manual, "{text}");
    failure
}

#[test]
fn rows_make_a_transaction() {
    let mut stream = Stream::new(Flavor::MySql);
    stream.begin();
    stream.feed(type_code::TABLE_MAP, &MAP).unwrap();
    stream.feed(type_code::WRITE_ROWS, &ROWS).unwrap();
    let done = stream.feed(type_code::XID, &[1; 8]).unwrap().unwrap();
    assert_eq!((done.start.pos, done.end.pos, done.events.len()), (100, 500, 1));
}

/// MariaDB 11.8 logs such events by default.
#[test]
fn events_inside_a_transaction_may_have_no_position() {
    let mut stream = Stream::new(Flavor::MariaDb);
    stream.maria_gtid(0, &[0; 6]).unwrap();
    for (type_code, body) in [(type_code::TABLE_MAP, &MAP[..]), (type_code::WRITE_ROWS, &ROWS)] {
        stream.pos += 100;
        assert!(stream.raw(encode_event(type_code, body, 0, 0)).unwrap().is_none());
    }
    assert_eq!(stream.assembler.position().pos, 400, "the event that proves the transaction begins there");
    let done = stream.feed(type_code::XID, &[1; 8]).unwrap().unwrap();
    assert_eq!((done.start.pos, done.end.pos, done.events.len()), (100, 500, 1));
    assert!(!stream.assembler.is_position_ambiguous());
    // The last event needs a position, because the stream resumes from there.
    stream.maria_gtid(0, &[0; 6]).unwrap();
    assert_stops(stream.raw(encode_event(type_code::XID, &[1; 8], 0, 0)), Code::BinlogCorrupt, 600, 700);
}

/// Covers existing event types that are not decoded, and types that no server has yet.
#[test]
fn an_event_that_may_carry_data_and_is_not_known_stops() {
    for type_code in [1, 6, 8, 10, 12, 20, 21, 22, 43, 99, 150, 164, 173, 200, 255] {
        for flavor in [Flavor::MySql, Flavor::MariaDb] {
            let mut stream = Stream::new(flavor);
            stream.begin();
            assert_stops(stream.feed(type_code, &[0; 30]), Code::EventUnsupported, 100, 300);
            // The event also stops the task outside a transaction.
            let mut stream = Stream::new(flavor);
            assert_stops(stream.feed(type_code, &[0; 30]), Code::EventUnsupported, 100, 200);
            // An event with the ignorable flag is skipped.
            let mut stream = Stream::new(flavor);
            assert!(stream.flagged(type_code, &[0; 30], 0x80).unwrap().is_none());
        }
    }
    // MariaDB's event types are unknown in a MySQL binlog.
    for type_code in 160..=172 {
        let mut stream = Stream::new(Flavor::MySql);
        stream.begin();
        let raw = encode_event(type_code, &[0; 40], 300, 0);
        let stopped = match stream.decoder.decode(&raw) {
            Err(_) => true,
            Ok((header, event)) => {
                stream
                    .assembler
                    .push_event(&mut stream.decoder, &header, &event, &Bytes::from(raw.clone()))
                    .is_err()
                    || !event.carries_data()
            }
        };
        assert!(stopped, "type {type_code}");
    }
}

#[test]
fn a_change_in_statement_format_stops() {
    for sql in ["INSERT INTO t VALUES (1)", "update t set a = 1", "DELETE FROM t", "REPLACE t VALUES (1)"] {
        let mut stream = Stream::new(Flavor::MySql);
        stream.begin();
        // Values for the statement that follows.
        stream.feed(type_code::INTVAR, &[2, 1, 0, 0, 0, 0, 0, 0, 0]).unwrap();
        stream.feed(type_code::RAND, &[0; 16]).unwrap();
        stream.feed(type_code::USER_VAR, &[1, 0, 0, 0, b'v', 1]).unwrap();
        let failure = assert_stops(stream.query(sql), Code::DmlStatement, 100, 600);
        assert!(failure.to_string().contains(sql), "{failure}");
    }
}

/// Amazon RDS and pt-table-checksum write such statements.
#[test]
fn statement_format_dml_on_excluded_tables_is_skipped() {
    let list = "    block-allow-list: l\nblock-allow-list:\n  l:\n    do-dbs: [shop]\n";
    let task = format!(
        "name: t\ntask-mode: all\ntarget-database:\n  host: h\n  port: 1\n  user: u\nmysql-instances:\n  - source-id: s\n{list}"
    );
    let task = dm_proto::config::TaskConfig::parse(&task).unwrap();
    let stream = || {
        let mut stream = Stream::new(Flavor::MySql);
        stream.assembler.set_excluded_tables(ExcludedTables::new(Rules::new(&task.subtasks[0]).unwrap()));
        stream
    };
    for (sql, needs_check) in [
        ("INSERT INTO mysql.rds_heartbeat2 (id) VALUES (1) ON DUPLICATE KEY UPDATE id = 1", false),
        ("INSERT INTO t VALUES (1)", true),
        ("REPLACE INTO o.sums SELECT COUNT(*) FROM shop.t", true),
    ] {
        let mut stream = stream();
        stream.begin();
        stream.feed(type_code::TABLE_MAP, &MAP).unwrap();
        stream.feed(type_code::WRITE_ROWS, &ROWS).unwrap();
        assert!(stream.query(sql).unwrap().is_none());
        let done = stream.feed(type_code::XID, &[1; 8]).unwrap().unwrap();
        // Rows of tables that are not migrated are counted only.
        assert_eq!((done.events.len(), done.statement_changes.is_empty()), (1, !needs_check), "{sql}");
    }
    for sql in ["INSERT INTO shop.t VALUES (1)", "UPDATE o.t, shop.t SET a = 1", "CALL o.p()"] {
        let mut stream = stream();
        stream.begin();
        assert_stops(stream.query(sql), Code::DmlStatement, 100, 300);
    }
    // LOAD DATA is logged as the file, followed by the statement.
    for (table, passes) in [("o.t", true), ("shop.t", false)] {
        let mut stream = stream();
        stream.begin();
        assert!(stream.feed(type_code::BEGIN_LOAD_QUERY, &[1, 0, 0, 0, b'1']).unwrap().is_none());
        let sql = format!("LOAD DATA INFILE 'x' INTO TABLE {table}");
        let body = [&[0; 8][..], &[1, 0, 0, 0, 0], &[0; 13], b"s\0", sql.as_bytes()].concat();
        assert_eq!(stream.feed(type_code::EXECUTE_LOAD_QUERY, &body).is_ok(), passes, "{table}");
    }
}

#[test]
fn a_statement_that_is_not_understood_stops() {
    let mut stream = Stream::new(Flavor::MySql);
    let failure = assert_stops(stream.query("CREATE TABLE 'x"), Code::DdlUnparseable, 100, 200);
    assert!(failure.to_string().contains("CREATE TABLE 'x"), "{failure}");
}

#[test]
fn an_incident_stops() {
    let mut stream = Stream::new(Flavor::MySql);
    let failure =
        assert_stops(stream.feed(type_code::INCIDENT, b"\x01\0\x04LOST"), Code::BinlogCorrupt, 100, 200);
    assert!(failure.to_string().contains("LOST"), "{failure}");
}

const XID: &[u8] = b"\x01\0\0\0\x01\0\0\0\x01\0\0\0gb";

#[test]
fn xa_transactions_are_prepared_and_resolved() {
    let xid = Xid { format_id: 1, gtrid: b"g".to_vec(), bqual: b"b".to_vec() };
    for one_phase in [0, 1] {
        let mut stream = Stream::new(Flavor::MySql);
        assert!(stream.query("XA START X'67',X'62',1").unwrap().is_none());
        stream.feed(type_code::TABLE_MAP, &MAP).unwrap();
        stream.feed(type_code::WRITE_ROWS, &ROWS).unwrap();
        assert!(stream.query("XA END X'67',X'62',1").unwrap().is_none());
        let body = [&[one_phase][..], XID].concat();
        let done = stream.feed(type_code::XA_PREPARE, &body).unwrap().unwrap();
        assert_eq!(spooled_events(&done).len(), 1);
        assert_eq!(done.xa, (one_phase == 0).then(|| XaStep::Prepare(xid.clone())));
        assert_eq!((done.start.pos, done.end.pos), (100, 600));
    }
    for flavor in [Flavor::MySql, Flavor::MariaDb] {
        for (sql, xa) in [
            ("XA COMMIT X'67',X'62',1", XaStep::Commit(xid.clone())),
            ("XA ROLLBACK X'67',X'62',1", XaStep::Rollback(xid.clone())),
        ] {
            let mut stream = Stream::new(flavor);
            if flavor == Flavor::MariaDb {
                assert!(stream.maria_gtid(128, b"\x01\0\0\0\x01\x01gb").unwrap().is_none());
            }
            let done = stream.query(sql).unwrap().unwrap();
            assert_eq!(done.xa, Some(xa));
            assert!(done.events.is_empty() && done.ddl.is_none());
        }
    }
}

#[test]
fn misplaced_xa_statements_stop() {
    for sql in ["XA COMMIT 'g'", "XA COMMIT X'67' ONE PHASE", "XA PREPARE X'67'", "XA END X'67',X'62',1"] {
        let mut stream = Stream::new(Flavor::MySql);
        assert_stops(stream.query(sql), Code::EventUnsupported, 100, 200);
    }
    for sql in ["XA COMMIT X'67',X'62',1", "XA START X'67',X'62',1"] {
        let mut stream = Stream::new(Flavor::MySql);
        stream.begin();
        stream.feed(type_code::TABLE_MAP, &MAP).unwrap();
        stream.feed(type_code::WRITE_ROWS, &ROWS).unwrap();
        assert_stops(stream.query(sql), Code::EventUnsupported, 100, 500);
    }
    let mut stream = Stream::new(Flavor::MySql);
    let body = [&[0][..], XID].concat();
    assert_stops(stream.feed(type_code::XA_PREPARE, &body), Code::BinlogCorrupt, 100, 200);
}

/// Event headers have only the low 32 bits of the end position.
#[test]
fn positions_continue_beyond_4_gib() {
    const G4: u64 = 1 << 32;
    let mut stream = Stream::new(Flavor::MySql);
    stream.pos = u32::MAX - 299;
    stream.assembler.position.pos = u64::from(stream.pos);
    let raws = [
        (type_code::QUERY, query("BEGIN")),
        (type_code::TABLE_MAP, MAP.to_vec()),
        // This event ends exactly at 4 GiB, so its header has position 0, like an event without a position.
        (type_code::WRITE_ROWS, ROWS.to_vec()),
        (type_code::WRITE_ROWS, ROWS.to_vec()),
        (type_code::XID, vec![1; 8]),
    ];
    let mut done = None;
    for (type_code, body) in raws {
        stream.pos = stream.pos.wrapping_add(100);
        let event = if type_code == type_code::WRITE_ROWS { [&MAP[..0], &body[..]].concat() } else { body };
        // Rows need their map each time.
        if type_code == type_code::WRITE_ROWS {
            stream.decoder.decode(&Bytes::from(encode_event(type_code::TABLE_MAP, &MAP, 0, 0))).unwrap();
        }
        done = stream.raw(encode_event(type_code, &event, stream.pos, 0)).unwrap();
    }
    let done = done.unwrap();
    assert_eq!((done.start.pos, done.end.pos), (G4 - 300, G4 + 200));
    assert!(!stream.assembler.is_position_ambiguous());
    // A transaction may end exactly at 4 GiB.
    let mut stream = Stream::new(Flavor::MySql);
    stream.pos = u32::MAX - 199;
    stream.assembler.position.pos = u64::from(stream.pos);
    stream.begin();
    stream.pos = 0;
    let done = stream.raw(encode_event(type_code::XID, &[1; 8], 0, 0)).unwrap().unwrap();
    assert_eq!(done.end.pos, G4);
    // The source omits applied transactions, and the size of the gap is known only modulo 4 GiB.
    stream.pos = 1000;
    stream.begin();
    assert_eq!(stream.feed(type_code::XID, &[1; 8]).unwrap().unwrap().end.pos, G4 + 1200);
    assert!(stream.assembler.is_position_ambiguous());
}

#[test]
fn only_the_commit_phase_of_a_two_phase_alter_runs() {
    let alter = "ALTER TABLE t ADD COLUMN a INT";
    let halves: [(&[u8], bool); 4] = [
        (&[2], false),
        (&[4, 7, 0, 0, 0, 0, 0, 0, 0], true),
        (&[8, 7, 0, 0, 0, 0, 0, 0, 0], false),
        (&[0; 6], true),
    ];
    for (extra, runs) in halves {
        let mut stream = Stream::new(Flavor::MariaDb);
        assert!(stream.maria_gtid(1, extra).unwrap().is_none());
        let done = stream.query(alter).unwrap().unwrap();
        assert_eq!(done.ddl.is_some(), runs, "{extra:?}");
        assert_eq!(done.gtid.unwrap().to_string(), "1-0-7");
    }
}

#[test]
fn events_in_the_wrong_order_stop() {
    let mut stream = Stream::new(Flavor::MariaDb);
    stream.maria_gtid(0, &[0; 6]).unwrap();
    assert_stops(stream.maria_gtid(0, &[0; 6]), Code::BinlogCorrupt, 100, 300);
    let mut stream = Stream::new(Flavor::MySql);
    assert_stops(stream.feed(type_code::XID, &[0; 8]), Code::BinlogCorrupt, 100, 200);
    let mut stream = Stream::new(Flavor::MySql);
    stream.feed(type_code::TABLE_MAP, &MAP).unwrap_err();
}

fn payload(events: &[Vec<u8>]) -> Vec<u8> {
    let data = events.concat();
    let size = (data.len() as u16).to_le_bytes();
    // The header has field 1 (size, three bytes), field 2 (no compression) and the end mark.
    [&[1, 3, 252, size[0], size[1], 2, 3, 252, 255, 0, 0][..], &data].concat()
}

#[test]
fn payload_events_share_the_end_position_of_the_payload() {
    let events = [
        encode_event(type_code::QUERY, &query("BEGIN"), 0, 0),
        encode_event(type_code::TABLE_MAP, &MAP, 0, 0),
        encode_event(type_code::WRITE_ROWS, &ROWS, 0, 0),
        encode_event(type_code::XID, &[1; 8], 0, 0),
    ];
    let mut stream = Stream::new(Flavor::MySql);
    let done = stream.feed(type_code::TRANSACTION_PAYLOAD, &payload(&events)).unwrap().unwrap();
    assert_eq!((done.start.pos, done.end.pos, done.events.len()), (100, 200, 1));
    // The inner events are read like uncompressed events.
    let mut events = done.events.read().unwrap();
    let Some(SpooledEvent::Rows(rows)) = events.next_event().unwrap() else { panic!("{done:?}") };
    assert_eq!((&*rows.table.table, rows.decode().unwrap().count()), (&b"t"[..], 1));
    stream.begin();
    assert_eq!(stream.feed(type_code::XID, &[1; 8]).unwrap().unwrap().start.pos, 200);
}

#[test]
fn an_error_inside_a_payload_stops() {
    let begin = encode_event(type_code::QUERY, &query("BEGIN"), 0, 0);
    let rows =
        [encode_event(type_code::TABLE_MAP, &MAP, 0, 0), encode_event(type_code::WRITE_ROWS, &ROWS, 0, 0)]
            .concat();
    let commit = encode_event(type_code::XID, &[1; 8], 0, 0);
    let cases = [
        (
            Code::BinlogCorrupt,
            vec![begin.clone(), encode_event(type_code::WRITE_ROWS, &ROWS, 0, 0), commit.clone()],
        ),
        (
            Code::BinlogCorrupt,
            vec![begin.clone(), encode_event(type_code::TABLE_MAP, &MAP[..9], 0, 0), commit.clone()],
        ),
        (Code::BinlogCorrupt, vec![begin.clone(), rows.clone(), commit.clone(), rows.clone()]),
        (Code::BinlogCorrupt, vec![begin.clone(), rows.clone(), commit[..12].to_vec()]),
        (Code::EventUnsupported, vec![begin.clone(), rows, encode_event(99, &[1; 8], 0, 0), commit.clone()]),
        (
            Code::DmlStatement,
            vec![begin, encode_event(type_code::QUERY, &query("DELETE FROM t"), 0, 0), commit],
        ),
    ];
    for (n, (code, events)) in cases.iter().enumerate() {
        let mut stream = Stream::new(Flavor::MySql);
        let failure = stream.feed(type_code::TRANSACTION_PAYLOAD, &payload(events)).unwrap_err();
        assert!(failure.error.is(*code), "case {n}: {failure}");
        assert!(
            failure.to_string().contains("endLocation: [position: (f.000001, 200)"),
            "case {n}: {failure}"
        );
        assert_eq!(failure.to_string().matches("endLocation").count(), 1, "{failure}");
    }
}
