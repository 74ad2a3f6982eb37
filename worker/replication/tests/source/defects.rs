//! Tests for defects that are common in binlog libraries: gaps in the stream, reordered key columns and
//! unexpected heartbeat formats.

use std::path::PathBuf;

use dm_binlog::{BinlogPosition, KeyPart, type_code as code};
use dm_replication::StartAt;
use dm_tests::{Database, DatabaseOptions, Flavor, Server};
use mysql_async::prelude::Queryable as _;

use crate::support::{Stream, start_source};

/// Returns statements that make `server` write all of its event and column formats to one binlog file.
fn workload(server: Server) -> Vec<&'static str> {
    let mut sql = vec![
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE k (b INT, v VARCHAR(20), a INT, PRIMARY KEY (a, b))",
        "CREATE TABLE p (b INT, v VARCHAR(20), a INT, PRIMARY KEY (v(5), a))",
        "CREATE TABLE t (id INT PRIMARY KEY, a DECIMAL(30,10), b TIME(3), c DATETIME(6), d VARCHAR(300), \
         e ENUM('x','y'), f SET('p','q'), g BIT(9), h MEDIUMINT UNSIGNED, i TIMESTAMP(2) NULL, k DOUBLE, l BLOB, m FLOAT, \
         n YEAR, o DATE, q CHAR(3), r BINARY(5), s POINT, u TINYINT, w SMALLINT, x BIGINT UNSIGNED)",
        "INSERT INTO k VALUES (1, 'v', 2), (2, NULL, 3)",
        "INSERT INTO p VALUES (1, 'vvvvvvv', 2)",
        "INSERT INTO t VALUES (1, -1.5, '-01:02:03.4', '2024-02-29 01:02:03.4', REPEAT('d', 299), 'x', 'p,q', 5, 7, \
         '2001-02-03 04:05:06.78', 1.5, 'blob', -0.5, 2000, '1000-01-01', 'abc', 'r', POINT(1, 2), -1, -2, 18446744073709551615), \
         (2, 1234567890.0987654321, '838:59:59', '0000-00-00', '', NULL, '', b'100000001', 0, NULL, -0.0, '', 1e30, 0, \
         '0000-00-00', '', '', NULL, 127, 32767, 0)",
        "UPDATE t SET h = 8, a = NULL WHERE id = 1",
        "DELETE FROM t WHERE id = 2",
        "BEGIN",
        "INSERT INTO k VALUES (9, 'x', 9)",
        "SAVEPOINT s",
        "UPDATE k SET v = 'y'",
        "COMMIT",
        "ALTER TABLE k ADD COLUMN n INT NOT NULL DEFAULT 3 COMMENT 'it''s'",
        "XA START 'g','b',7",
        "INSERT INTO k VALUES (11, 'x', 11, 1)",
        "XA END 'g','b',7",
        "XA PREPARE 'g','b',7",
        "XA COMMIT 'g','b',7",
        "SET binlog_format = STATEMENT",
        "SET @v = 'text'",
        "UPDATE k SET v = CONCAT(@v, RAND() > 2), a = LAST_INSERT_ID() + 100 + a",
        "SET binlog_format = ROW",
    ];
    if server == Server::MySql97 {
        sql.extend([
            "CREATE TABLE v (id INT PRIMARY KEY, v VECTOR(3))",
            "INSERT INTO v VALUES (1, TO_VECTOR('[1,2,3]')), (2, NULL)",
        ]);
    }
    match server.flavor() {
        Flavor::MySql => sql.extend([
            "SET binlog_rows_query_log_events = ON",
            "CREATE TABLE j (id INT PRIMARY KEY, j JSON)",
            r#"INSERT INTO j VALUES (1, '{"a": [1, {"b": "c"}, 2.5, null, true], "long": "filler filler filler filler filler"}'),
               (2, '[]'), (3, CAST(CAST('2024-02-29' AS DATE) AS JSON))"#,
            "SET binlog_row_value_options = PARTIAL_JSON",
            "UPDATE j SET j = JSON_SET(j, '$.a[0]', 'one', '$.n', 3) WHERE id = 1",
            "UPDATE j SET j = JSON_REMOVE(j, '$.a[1].b', '$.n') WHERE id = 1",
            "SET binlog_transaction_compression = ON",
            "INSERT INTO t (id, d) VALUES (5, REPEAT('compressed ', 20)), (6, REPEAT('compressed ', 20))",
            "UPDATE j SET j = JSON_SET(j, '$.a[1]', 2)  WHERE id = 1",
        ]),
        Flavor::MariaDb => sql.extend([
            "CREATE TABLE c (id INT PRIMARY KEY, v VARCHAR(500) COMPRESSED, b BLOB COMPRESSED, u UUID, i INET6)",
            "INSERT INTO c VALUES (1, REPEAT('v', 400), REPEAT('b', 900), UUID(), '::1')",
            "SET GLOBAL log_bin_compress = ON",
            "SET GLOBAL log_bin_compress_min_len = 10",
            "INSERT INTO t (id, d) VALUES (5, REPEAT('compressed ', 20)), (6, REPEAT('compressed ', 20))",
            "UPDATE t SET d = 'short' WHERE id = 6",
            "DELETE FROM t WHERE id = 5",
            "SET binlog_alter_two_phase = ON",
            "ALTER TABLE c ADD COLUMN z INT",
        ]),
    }
    sql.extend(["FLUSH BINARY LOGS", "CREATE TABLE d.done_1 (a INT)"]);
    sql
}

/// Returns the name and the path of the binlog file that is being written.
async fn current_binlog_file(db: &Database) -> (String, PathBuf) {
    let mut conn = db.conn().await.unwrap();
    let files: Vec<mysql_async::Row> = conn.query("SHOW BINARY LOGS").await.unwrap();
    conn.disconnect().await.unwrap();
    let name: String = files.last().unwrap().get(0).unwrap();
    let path = db.dir().join("data").join(&name);
    (name, path)
}

/// Asserts that the stream equals the source's binlog file byte for byte. MariaDB omits ANNOTATE_ROWS events
/// unless they are requested. With `RAFT_DM_CAPTURE` set, saves the file as the corpus of the fuzz tests.
async fn assert_stream_equals_file(server: Server) {
    let flavor = server.flavor();
    let options =
        DatabaseOptions::default().line("binlog-row-metadata=FULL").line("sql_mode=NO_ENGINE_SUBSTITUTION");
    let db = start_source(server, options).await;
    db.run(&["FLUSH BINARY LOGS"]).await.unwrap();
    let (file, path) = current_binlog_file(&db).await;
    db.run(&workload(server)).await.unwrap();
    let written = std::fs::read(&path).unwrap();
    let mut stream = Stream::open(&db, StartAt::Position(BinlogPosition::new(file, 4))).await.unwrap();
    let mut seen = b"\xFEbin".to_vec();
    let mut types = Vec::new();
    // Read until the source is idle. Its heartbeat must have the format that every version supports.
    loop {
        let event = stream.client.next().await.unwrap();
        let (header, _) = stream.decoder.decode(&event).unwrap();
        types.push(header.type_code);
        if header.type_code == code::HEARTBEAT {
            break;
        }
        if seen.len() < written.len() && header.next_position().is_some() {
            seen.extend_from_slice(&event);
        }
    }
    let differs = seen.iter().zip(&written).position(|(a, b)| a != b);
    assert_eq!((differs, seen.len()), (None, written.len()));
    assert!(!types.contains(&code::HEARTBEAT_V2), "{types:?}");
    let own: &[u8] = match flavor {
        Flavor::MySql => {
            &[code::ROWS_QUERY, code::PARTIAL_UPDATE_ROWS, code::TRANSACTION_PAYLOAD, code::XA_PREPARE]
        }
        Flavor::MariaDb => &[
            code::MARIA_ANNOTATE_ROWS,
            code::MARIA_QUERY_COMPRESSED,
            code::MARIA_WRITE_ROWS_COMPRESSED_V1,
            code::MARIA_UPDATE_ROWS_COMPRESSED_V1,
            code::MARIA_DELETE_ROWS_COMPRESSED_V1,
        ],
    };
    for wanted in own {
        assert!(types.contains(wanted), "no event of type {wanted}: {types:?}");
    }
    // MySQL 9.7 writes every event and type that 8.0 writes, and more.
    if let Some(dir) = std::env::var_os("RAFT_DM_CAPTURE").filter(|_| server != Server::MySql80) {
        let name = format!("{}.binlog", flavor.name());
        std::fs::write(PathBuf::from(dir).join(name), &written).unwrap();
    }
}

#[tokio::test]
async fn the_stream_is_the_file_of_mysql() {
    assert_stream_equals_file(Server::MySql80).await;
}

#[tokio::test]
async fn the_stream_is_the_file_of_mysql_97() {
    assert_stream_equals_file(Server::MySql97).await;
}

#[tokio::test]
async fn the_stream_is_the_file_of_mariadb() {
    assert_stream_equals_file(Server::MariaDb).await;
}

/// The table map lists key columns in key order, not in table order, also for a key with a prefix.
#[tokio::test]
async fn composite_keys_keep_their_order() {
    for flavor in Flavor::ALL {
        let db = start_source(flavor, DatabaseOptions::default().line("binlog-row-metadata=FULL")).await;
        let (file, _) = current_binlog_file(&db).await;
        db.run(&[
            "CREATE DATABASE d",
            "CREATE TABLE d.k (b INT, v VARCHAR(20), a INT, PRIMARY KEY (a, b))",
            "CREATE TABLE d.p (b INT, v VARCHAR(20), a INT, PRIMARY KEY (v(5), a))",
            "INSERT INTO d.k VALUES (1, 'v', 2)",
            "INSERT INTO d.p VALUES (1, 'v', 2)",
            "CREATE TABLE d.done_1 (a INT)",
        ])
        .await
        .unwrap();
        let mut stream = Stream::open(&db, StartAt::Position(BinlogPosition::new(file, 4))).await.unwrap();
        stream.read_until_table("done_1").await.unwrap();
        let key = |table: &[u8]| {
            let map = stream.tables.iter().find(|t| *t.table == *table).unwrap();
            map.primary_key.as_deref().unwrap().to_vec()
        };
        let whole = |column| KeyPart { column, prefix: 0 };
        assert_eq!(key(b"k"), [whole(2), whole(0)], "{flavor:?}");
        assert_eq!(key(b"p"), [KeyPart { column: 1, prefix: 5 }, whole(2)], "{flavor:?}");
    }
}
