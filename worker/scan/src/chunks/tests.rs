//! Checks for each type of key that every row belongs to exactly one chunk.
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName};
use dm_tests::{Database, DatabaseOptions, ServerChoice};
use dm_worker_db::{connection::SharedConnection, source::connect_for_scan};

use super::*;
use crate::{KeyComparer, show_create};

/// Column definitions with a key, and the values of row `i` of 300. Rows 0 and 301 are inserted after the
/// table is split.
const SPLITTABLE_TABLES: &[(&str, &str)] = &[
    ("id BIGINT UNSIGNED PRIMARY KEY", "CAST(i AS UNSIGNED) * i * 200000000000000"),
    ("`we``ird` INT PRIMARY KEY", "(i - 150) * 7"),
    ("d DECIMAL(30, 10) PRIMARY KEY", "(i - 150) / 7"),
    ("s VARCHAR(40) COLLATE utf8mb4_general_ci PRIMARY KEY", "CONCAT('é''\\\\ ', i * 7919 % 307)"),
    ("s VARCHAR(40) COLLATE utf8mb4_bin PRIMARY KEY", "CONCAT(CHAR(65 + i % 58 USING utf8mb4), i)"),
    ("s CHAR(9) CHARACTER SET latin1 COLLATE latin1_german1_ci PRIMARY KEY", "CONCAT('ä ', i)"),
    ("s VARCHAR(9) CHARACTER SET utf16 PRIMARY KEY", "CONCAT('ж', i)"),
    ("b VARBINARY(20) PRIMARY KEY", "UNHEX(LEFT(SHA2(i, 256), 40))"),
    ("b BINARY(12) PRIMARY KEY", "UNHEX(CONCAT(LPAD(HEX(i), 4, '0'), '00'))"),
    ("d DATE PRIMARY KEY", "'2020-02-01' + INTERVAL i DAY"),
    ("d DATETIME(6) PRIMARY KEY", "'2020-02-01 10:00:00.5' + INTERVAL i * 777777 MICROSECOND"),
    (
        "t TIMESTAMP(3) NOT NULL DEFAULT '2020-01-01', UNIQUE (t)",
        "'2020-02-01 10:00:00.5' + INTERVAL i SECOND",
    ),
    ("t TIME PRIMARY KEY", "SEC_TO_TIME((i - 150) * 5000)"),
    // All rows have the same value in the first column, so the later columns must split the table.
    (
        "a INT, s VARCHAR(9) COLLATE utf8mb4_general_ci, n INT, PRIMARY KEY (a, s, n)",
        "7, IF(i % 2, 'a', 'A'), i",
    ),
    ("d DATE, b VARBINARY(9), PRIMARY KEY (d, b)", "'2020-02-01' + INTERVAL i DIV 100 DAY, i"),
    // The second key is the usable one.
    ("e ENUM('x', 'y'), n INT NOT NULL, PRIMARY KEY (e, n), UNIQUE (n)", "1 + i % 2, i"),
    ("n INT, v INT, UNIQUE (n)", "IF(i % 3, i, NULL), i"),
    ("n INT NOT NULL, v INT, UNIQUE (n, v)", "i DIV 3, NULL"),
];
/// The tables that are split without a scan.
const DENSE_TABLES: &[(&str, &str)] = &[
    ("id INT PRIMARY KEY", "i - 150"),
    ("id INT, PRIMARY KEY (id DESC)", "i"),
    ("id INT(8) ZEROFILL PRIMARY KEY", "i + i DIV 4"),
    ("id BIGINT UNSIGNED PRIMARY KEY", "18446744073709551314 + i"),
    ("id BIGINT PRIMARY KEY", "-9223372036854775808 + i"),
    // Some chunks are empty.
    ("id SMALLINT NOT NULL, UNIQUE (id)", "IF(i < 100, i, i + 100)"),
];
const UNSPLITTABLE_TABLES: &[(&str, &str)] = &[
    ("n INT, KEY (n)", "i"),
    ("f DOUBLE PRIMARY KEY", "i / 3"),
    ("s VARCHAR(40) NOT NULL, UNIQUE (s(10))", "i"),
];
const ROWS_PER_CHUNK: u64 = 20;

async fn query_count(conn: &mut Conn, sql: String) -> u64 {
    let number: Option<u64> = conn.query_first(&sql).await.unwrap_or_else(|e| panic!("{sql}: {e}"));
    number.unwrap()
}

/// Returns the number of index entries that the session has read sequentially.
async fn scanned_keys(conn: &mut Conn) -> u64 {
    let sql = "SHOW SESSION STATUS WHERE Variable_name IN ('Handler_read_next', 'Handler_read_prev')";
    let counters: Vec<(String, u64)> = conn.query(sql).await.unwrap();
    counters.iter().map(|(_, count)| count).sum()
}

/// Asserts that the comparer places each key of a table where the server has it.
async fn assert_keys_rank_like_rows(source: &Database, key: &SplitKey, table: &str) {
    let config = source.source_config().unwrap();
    let sql = format!("SELECT {0} FROM {table} ORDER BY {0}", key.column_list());
    let rows: Vec<Row> = connect_for_scan(&config).await.unwrap().query(sql).await.unwrap();
    let bound =
        |row: &Row| key.bound(&Vec::from_iter((0..row.len()).filter_map(|i| column_bytes(row, i)))).unwrap();
    let keys: Vec<KeyBound> = rows.iter().map(bound).collect();
    let comparer = KeyComparer::new(SharedConnection::new(config.from));
    let ranks = comparer.ranks(key, &Vec::from_iter(&keys), &keys).await.unwrap();
    assert!(ranks.into_iter().eq(0..keys.len()), "{key:?}");
}

#[tokio::test]
async fn text_keys_are_ranked_by_their_collation() {
    for server in [dm_tests::Server::MariaDb, dm_tests::Server::MySql57, dm_tests::Flavor::MySql.as_source()]
    {
        let source = Database::start(server, DatabaseOptions::default()).await.unwrap();
        let mut conn = source.conn().await.unwrap();
        conn.query_drop(
            "SET NAMES utf8mb4; CREATE DATABASE d CHARACTER SET utf8mb4; CREATE TABLE d.c (c VARCHAR(1))",
        )
        .await
        .unwrap();
        let characters = Vec::from_iter("aAchvwyjZ09_- \täßж".chars().map(|c| format!("('{c}')"))).join(",");
        conn.query_drop(format!("INSERT INTO d.c VALUES (''), {characters}")).await.unwrap();
        let listing = "SELECT COLLATION_NAME FROM information_schema.COLLATIONS WHERE CHARACTER_SET_NAME IN ('latin1', 'utf8mb4', 'utf8', \
            'utf8mb3') AND COLLATION_NAME RLIKE '_bin|general_c|swedish|unicode|mb4_0900|czech|danish'";
        for collation in conn.query::<String, _>(listing).await.unwrap() {
            let table = format!("d.{collation}");
            let sql = format!(
                "CREATE TABLE {table} (s VARCHAR(2), t TIME, PRIMARY KEY (s, t)) COLLATE {collation}; \
                 INSERT IGNORE INTO {table} SELECT CONCAT(a.c, b.c), SEC_TO_TIME(ASCII(a.c) - 98) FROM d.c a, d.c b"
            );
            conn.query_drop(sql).await.unwrap();
            let create = show_create(&mut conn, "TABLE", &table).await.unwrap();
            let model = TableModel::parse_create(&create, SqlMode::default(), "d", &TableDefaults::default())
                .unwrap();
            assert_keys_rank_like_rows(&source, &SplitKey::choose(&model).unwrap(), &table).await;
        }
    }
}

async fn assert_chunks_partition_rows(flavor: dm_tests::Flavor, family: Flavor, scanned_rows: u64) {
    let source = Database::start(flavor, DatabaseOptions::default()).await.unwrap();
    let mut writer = source.conn().await.unwrap();
    writer.query_drop("CREATE DATABASE d CHARACTER SET utf8mb4").await.unwrap();
    let mut conn = connect_for_scan(&source.source_config().unwrap()).await.unwrap();
    let tables = [SPLITTABLE_TABLES, DENSE_TABLES, UNSPLITTABLE_TABLES].concat();
    for (table_index, case @ (columns, values)) in tables.iter().enumerate() {
        let name = TableName::new("d", format!("t{table_index}"));
        let table = name.quoted();
        let fill = |from: u32, to: u32| {
            format!(
                "INSERT INTO {table} WITH RECURSIVE n AS (SELECT {from} AS i UNION ALL SELECT i + 1 FROM n WHERE i < {to}) \
                 SELECT {values} FROM n"
            )
        };
        for sql in [
            format!("CREATE TABLE {table} ({columns}) ENGINE=InnoDB"),
            fill(1, 300),
            format!("ANALYZE TABLE {table}"),
        ] {
            writer.query_drop(&sql).await.unwrap_or_else(|e| panic!("{sql}: {e}"));
        }
        let create = show_create(&mut conn, "TABLE", &table).await.unwrap();
        let model =
            TableModel::parse_create(&create, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        let scanned_before = scanned_keys(&mut conn).await;
        let mut conditions = Vec::new();
        let mut remaining = SplitKey::choose(&model).map(KeyRange::full);
        if let Some(range) = &mut remaining {
            let size = ChunkSize { rows: ROWS_PER_CHUNK, scanned_rows };
            let plan =
                ChunkPlan::split(&mut conn, family, &table, range.clone(), 300, size, None).await.unwrap();
            for bound in plan.bounds {
                let (chunk, rest) = range.clone().split_at(bound);
                conditions.push(chunk.where_clause());
                *range = rest;
            }
        }
        conditions.push(remaining.map(|range| range.where_clause()).unwrap_or_default());
        if DENSE_TABLES.contains(case) {
            assert_eq!(scanned_keys(&mut conn).await, scanned_before, "{columns}: the key was scanned");
        }
        let chunks = conditions.len();
        if UNSPLITTABLE_TABLES.contains(case) {
            assert_eq!(conditions, [""], "{columns}");
        } else {
            // An estimated chunk can have three times the rows.
            let fewest = if scanned_rows < ROWS_PER_CHUNK { 4 } else { 9 };
            assert!((fewest..=20).contains(&chunks), "{columns}: {chunks} chunks: {conditions:?}");
        }
        // Insert rows beyond the previous minimum and maximum.
        for sql in [fill(0, 0), fill(301, 301)] {
            writer.query_drop(&sql).await.unwrap_or_else(|e| panic!("{sql}: {e}"));
        }
        if let Some(key) = SplitKey::choose(&model).filter(|key| key.is_ordered) {
            assert_keys_rank_like_rows(&source, &key, &table).await;
        }
        let mut read = 0;
        for condition in &conditions {
            read += query_count(&mut conn, format!("SELECT COUNT(*) FROM {table}{condition}")).await;
        }
        assert_eq!(read, 302, "{columns}: rows in all chunks: {conditions:?}");
        let fits = conditions.iter().map(|c| c.strip_prefix(" WHERE ").unwrap_or("TRUE"));
        let fits: Vec<String> = fits.map(|c| format!("(({c}) IS TRUE)")).collect();
        let misplaced = format!("SELECT COUNT(*) FROM {table} WHERE {} <> 1", fits.join(" + "));
        assert_eq!(
            query_count(&mut conn, misplaced).await,
            0,
            "{columns}: rows that are not in exactly one chunk"
        );
    }
}

#[tokio::test]
async fn mariadb_tables_are_split_by_any_key() {
    for scanned_rows in [ROWS_PER_CHUNK, ROWS_PER_CHUNK / 2] {
        assert_chunks_partition_rows(dm_tests::Flavor::MariaDb, Flavor::MariaDb, scanned_rows).await;
    }
}

#[tokio::test]
async fn mysql_tables_are_split_by_any_key() {
    for scanned_rows in [ROWS_PER_CHUNK, ROWS_PER_CHUNK / 2] {
        assert_chunks_partition_rows(dm_tests::Flavor::MySql, Flavor::MySql, scanned_rows).await;
    }
}

#[test]
fn key_ranges_render_as_where_clauses() {
    let split_key = |columns: &str| {
        let create = format!("CREATE TABLE `t` ({columns}) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4");
        let model = TableModel::parse_create(&create, SqlMode::default(), "d", &TableDefaults::default());
        SplitKey::choose(&model.unwrap())
    };
    let key = split_key("`a` int NOT NULL, `s` varchar(9) NOT NULL, PRIMARY KEY (`a`,`s`)").unwrap();
    let bound = |a: &str, s: &str| key.bound(&[a.as_bytes(), s.as_bytes()]).unwrap();
    let (low, high) = (bound("1", "x"), bound("2", "y"));
    let full = KeyRange::full(key);
    assert_eq!(full.where_clause(), "");
    let middle = full.clone().split_at(low.clone()).1.split_at(high.clone()).0;
    assert_eq!(full.split_at(high).0.split_at(low).1, middle);
    assert_eq!(
        middle.where_clause(),
        " WHERE (`a` > 1 OR (`a` = 1 AND `s` > _utf8mb4 X'78')) AND (`a` < 2 OR (`a` = 2 AND `s` <= _utf8mb4 X'79'))"
    );
    let key = split_key("`a` int DEFAULT NULL, UNIQUE KEY `a` (`a`)").unwrap();
    let bound = key.bound(&[b"5"]).unwrap();
    let full = KeyRange::full(key);
    assert_eq!(full.where_clause_without_nulls(), " WHERE `a` IS NOT NULL");
    let (first, last) = full.split_at(bound);
    assert_eq!(first.where_clause_without_nulls(), " WHERE `a` IS NOT NULL AND `a` <= 5");
    assert_eq!(first.where_clause(), " WHERE (`a` <= 5 OR `a` IS NULL)");
    assert_eq!(last.where_clause(), " WHERE `a` > 5");
    assert!(split_key("`f` float NOT NULL, PRIMARY KEY (`f`)").is_none());
}

#[tokio::test]
async fn the_intervals_of_a_range_have_its_rows_in_order() {
    let source = Database::start(dm_tests::Server::MySql57, DatabaseOptions::default()).await.unwrap();
    let mut conn = source.conn().await.unwrap();
    for collation in ["latin1_bin", "latin1_german1_ci"] {
        let create = format!(
            "CREATE TABLE d.t (s CHAR(1) COLLATE {collation}, t TIME, n INT, PRIMARY KEY (s, t, n)) CHARSET latin1"
        );
        let fill = "INSERT INTO d.t SELECT s, t, ASCII(s) + n FROM (SELECT 'a' s UNION ALL SELECT 'A' UNION ALL SELECT 'B') s, \
                    (SELECT '-20:00:00' t UNION SELECT '-10:00:00') t, (SELECT 0 n UNION SELECT 1) n";
        source.run(&["DROP DATABASE IF EXISTS d", "CREATE DATABASE d", &create, fill]).await.unwrap();
        let model = TableModel::parse_create(&create, SqlMode::default(), "d", &TableDefaults::default());
        let key = std::sync::Arc::new(SplitKey::choose(&model.unwrap()).unwrap());
        let mut select = async |clause: String| -> Vec<(String, String, String)> {
            conn.query(format!("SELECT * FROM d.t{clause} ORDER BY s, t, n")).await.unwrap()
        };
        let rows = select(String::new()).await;
        let bound = |after: usize| {
            let (s, t, n) = rows.get(after.checked_sub(1)?)?;
            key.bound(&[s.as_bytes(), t.as_bytes(), n.as_bytes()])
        };
        // Only the full range has no intervals.
        for (start, end) in (0..=12)
            .flat_map(|start| (start + 1..=13).map(move |end| (start, end)))
            .filter(|ends| *ends != (0, 13))
        {
            let range = KeyRange::new(key.clone(), bound(start), bound(end));
            let mut found = Vec::new();
            for interval in range.intervals() {
                found.extend(select(format!(" WHERE {interval}")).await);
            }
            assert_eq!(found, rows[start..end.min(12)], "{collation}:{}", range.where_clause());
        }
    }
}

#[tokio::test]
async fn large_tables_are_split_evenly_without_a_scan() {
    for (server, family) in [
        (dm_tests::Server::MariaDb, Flavor::MariaDb),
        (dm_tests::Server::MySql57, Flavor::MySql),
        (dm_tests::Server::MySql84, Flavor::MySql),
    ] {
        let source = Database::start(server, DatabaseOptions::default()).await.unwrap();
        let numbers = Vec::from_iter((0..40_000).map(|i| format!("({i})"))).join(",");
        source
            .run(&[
                "CREATE DATABASE d CHARACTER SET utf8mb4",
                "CREATE TABLE d.n (i INT)",
                &format!("INSERT INTO d.n VALUES {numbers}"),
            ])
            .await
            .unwrap();
        let mut conn = connect_for_scan(&source.source_config().unwrap()).await.unwrap();
        for (columns, values) in [
            ("id BIGINT PRIMARY KEY", "i * i * i"),
            ("id CHAR(40) PRIMARY KEY", "SHA1(i)"),
            ("id BINARY(20) PRIMARY KEY", "UNHEX(SHA1(i))"),
            ("tenant INT, at DATETIME, PRIMARY KEY (tenant, at)", "i % 3, '2020-01-01' + INTERVAL i HOUR"),
        ] {
            let create = format!("CREATE TABLE d.t ({columns}) CHARSET utf8mb4");
            source
                .run(&[
                    "DROP TABLE IF EXISTS d.t",
                    &create,
                    &format!("INSERT INTO d.t SELECT {values} FROM d.n"),
                    "ANALYZE TABLE d.t",
                ])
                .await
                .unwrap();
            let model = TableModel::parse_create(&create, SqlMode::default(), "d", &TableDefaults::default());
            let mut rest = KeyRange::full(SplitKey::choose(&model.unwrap()).unwrap());
            let before = scanned_keys(&mut conn).await;
            let size = ChunkSize { rows: 2000, scanned_rows: 1000 };
            let plan =
                ChunkPlan::split(&mut conn, family, "d.t", rest.clone(), 40_000, size, None).await.unwrap();
            let scanned = scanned_keys(&mut conn).await - before;
            let mut sizes = Vec::new();
            for bound in plan.bounds {
                let chunk;
                (chunk, rest) = rest.split_at(bound);
                sizes.push(
                    query_count(&mut conn, format!("SELECT COUNT(*) FROM d.t{}", chunk.where_clause())).await,
                );
            }
            let is_even = sizes.len() < 60 && sizes.iter().all(|rows| *rows < 12_000);
            assert!(scanned < 1000 && is_even, "{server}, {columns}: {scanned} keys scanned for {sizes:?}");
            assert_eq!(sizes.iter().sum::<u64>(), 40_000);
            conn.query_drop("COMMIT").await.unwrap();
        }
    }
}
