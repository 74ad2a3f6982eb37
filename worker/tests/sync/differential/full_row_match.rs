//! A change of a routed or keyless table finds its row by all columns, so the load and the binlog must agree on each value.
use anyhow::Result;
use dm_tests::{Server, pairs};

use super::regressions::assert_outcomes;

const DOCUMENTS: [&str; 11] = [
    "JSON_ARRAY(1e0)",
    "JSON_ARRAY(1e15, 1e-5, 1e-15, 1e-16)",
    "JSON_ARRAY(1234567890123456.7e0, 1.2345678901234567e-14)",
    "JSON_ARRAY(1.50, 0.000010, 12345678901234567890.123)",
    "JSON_ARRAY(2.00)",
    "JSON_ARRAY(CAST(5 AS DECIMAL), -0.5)",
    "JSON_ARRAY(TIMESTAMP '2025-01-15 12:00:00.5', DATE '2025-01-15', TIME '-100:00:00')",
    "JSON_ARRAY(X'00FF', b'1')",
    "JSON_ARRAY(CONVERT(X'01080C7F2F' USING utf8mb4))",
    "JSON_OBJECT('b', 1, 'aa', JSON_OBJECT(), 'é', JSON_ARRAY())",
    "JSON_ARRAY(CONVERT(X'E280A8' USING utf8mb4), '😀')",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_change_finds_a_loaded_json_document() -> Result<()> {
    let inserts = DOCUMENTS.map(|document| format!("INSERT INTO t (j) VALUES ({document})")).join("\n");
    let script = format!(
        "route
         CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v INT, j JSON)
         {inserts}
         CREATE TABLE keyless AS SELECT * FROM t
         start
         UPDATE t SET v = 1
         compare
         UPDATE keyless SET v = 1 ;; UPDATE t SET v = 2"
    );
    let of_earlier_release = "route
         CREATE TABLE t (j JSON) ;; INSERT INTO t VALUES ('[0.00001, 1e15]')
         start
         on-target UPDATE r1.t SET j = '[1e-5, 1000000000000000.0]'
         DELETE FROM t";
    let cases = [
        ("loaded rows", "equal", script.as_str()),
        ("a row from an earlier release", "equal", of_earlier_release),
    ];
    for pair in [
        pairs::MYSQL_80_TO_MARIADB,
        (Server::MySql57, Server::MariaDb),
        pairs::MYSQL_57_TO_80,
        pairs::MYSQL_80_TO_57,
    ] {
        assert_outcomes(pair, &cases).await.map_err(|error| error.context(format!("{pair:?}")))?;
    }
    let script = "route
         CREATE TABLE t (id INT PRIMARY KEY, j JSON) ;; INSERT INTO t VALUES (1, JSON_ARRAY(CONVERT(X'1F' USING utf8mb4)))
         CREATE TABLE keyless AS SELECT * FROM t
         start
         DELETE FROM t ;; DELETE FROM keyless";
    assert_outcomes(
        (Server::MySql57, Server::MariaDb),
        &[("a character that MySQL 5.7 does not escape", "equal", script)],
    )
    .await
}
