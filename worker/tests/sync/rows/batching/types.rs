//! Every column type as a value and as a key, in every form of statement for many rows.
use anyhow::Result;
use dm_proto::worker::Stage;
use dm_tests::Pair;

use super::{assert_applied_at_once, counter, on_pairs, start_strict};
use crate::{
    harness::{
        column_type_tables::supported_tables,
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
    },
    rows::column_types::{assert_all_columns_equal, run_non_strict},
};

const ROWS: usize = 30;

/// A table prefix, the first columns, and the `id` of row `@n`.
const FORMS: [(&str, &str, &str); 5] = [
    ("range_", "id INT PRIMARY KEY", "@n"),
    ("gaps_", "id BIGINT UNSIGNED PRIMARY KEY", "9223372036854775800 + CAST(2 * @n AS UNSIGNED)"),
    ("checksum_", "id VARCHAR(9), part INT NOT NULL DEFAULT 1, PRIMARY KEY (part, id)", "CONCAT('é', @n)"),
    ("scan_", "id INT", "@n"),
    ("index_", "id VARCHAR(9), KEY (id)", "CONCAT('é', @n)"),
];

/// A key's type, and its value in row `i`.
const KEYS: [(&str, &str); 16] = [
    ("BIGINT", "-9223372036854775807 + i * 3"),
    ("BIGINT UNSIGNED", "18446744073709551615 - i * 2"),
    ("INT(8) ZEROFILL", "i * 5"),
    ("DECIMAL(65,30)", "(i - 9) * 0.000000000000000000000000000001"),
    ("DECIMAL(9,2) ZEROFILL", "i / 4"),
    ("DATE", "IF(i, '2024-02-20' + INTERVAL i DAY, '0000-00-00')"),
    ("TIME(3)", "SEC_TO_TIME((i - 9) * 40000.25)"),
    ("DATETIME(6)", "'2024-02-29' + INTERVAL i MICROSECOND"),
    ("TIMESTAMP(2) DEFAULT '2001-01-01'", "'2024-03-31' + INTERVAL i * 10 MINUTE"),
    ("CHAR(9) CHARACTER SET latin1", "CONCAT('É\\\\''', i, ' ')"),
    ("VARCHAR(9) COLLATE utf8mb4_bin", "CONCAT(IF(i % 2, 'a', 'A'), i DIV 2, '😀 ')"),
    ("VARCHAR(9) CHARACTER SET utf8", "CONCAT('€', i)"),
    ("VARCHAR(9) CHARACTER SET utf16", "CONCAT('é', i)"),
    ("BINARY(4)", "CHAR(i * 8)"),
    ("VARBINARY(40)", "REPEAT(X'00', i)"),
    ("DOUBLE", "i / 7e0"),
];

async fn every_type_in_every_form(pair: Pair) -> Result<()> {
    let (fixture, _leader) = start_strict(pair).await?;
    let mut setup = vec!["CREATE DATABASE fid CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci".to_owned()];
    let mut updates = Vec::new();
    let mut deletes = Vec::new();
    for (prefix, key, id) in FORMS {
        for (name, columns, values) in supported_tables(pair) {
            let table = format!("fid.{prefix}{name}");
            let id = |n: usize| id.replace("@n", &n.to_string());
            let transaction = |statement: &dyn Fn(usize) -> String| {
                format!("BEGIN; {} COMMIT", (0..ROWS).map(statement).collect::<String>())
            };
            // Values of many kilobytes would leave too few rows in a statement.
            let values = |n: usize| values[n % values.len()].replace("0000)", ")").replace("5000)", "5)");
            setup.push(format!("CREATE TABLE {table} ({key}, {columns})"));
            setup.push(transaction(&|n| format!("INSERT INTO {table} SET id = {}, {};", id(n), values(n))));
            updates.push(transaction(&|n| {
                format!("UPDATE {table} SET {} WHERE id = {};", values(n + 1), id(n))
            }));
            deletes.push(format!("DELETE FROM {table} ORDER BY id LIMIT 20"));
        }
    }
    for (n, (column, value)) in KEYS.iter().enumerate() {
        for (form, key) in ["PRIMARY KEY (k)", "PRIMARY KEY (part, k)", "KEY (part, k)"].iter().enumerate() {
            let table = format!("fid.key_{n}_{form}");
            let columns =
                format!("id INT, part INT, k {column} NOT NULL, d DOUBLE, twice INT AS (id * 2) STORED");
            setup.push(format!("CREATE TABLE {table} ({columns}, {key})"));
            setup.push(format!(
                "INSERT INTO {table} (id, part, k) SELECT i, 1, {value} FROM tools.numbers WHERE i < {ROWS}"
            ));
            updates.push(format!(
                "UPDATE {table} SET id = id * 7 + 1, d = IF(id < 150, NULL, id / 3e0) WHERE id <> 5"
            ));
            deletes.push(format!("DELETE FROM {table} WHERE id % 2 = 1"));
        }
    }
    run_non_strict(&fixture.source, &setup).await?;
    let before = counter(&fixture, "Com_update").await?;
    run_non_strict(&fixture.source, &updates).await?;
    let statements = counter(&fixture, "Com_update").await? - before;
    assert!(statements < (updates.len() * ROWS / 5) as u64, "{statements} statements");
    assert_all_columns_equal(&fixture, "updated").await?;
    run_non_strict(&fixture.source, &deletes).await?;
    assert_applied_at_once(&fixture, "fid").await?;
    check_json_numbers(&fixture).await
}

/// Mixes respelled numbers, documents that need an expression, strings and NULLs in the same statements.
async fn check_json_numbers(fixture: &WorkerFixture) -> Result<()> {
    for (table, key) in [("shop.listed", "PRIMARY KEY"), ("shop.scanned", "")] {
        let number = "(RAND(7) - 0.5) * POW(10, IF(id % 30 > 24, 20, id % 30 - 15))";
        let document = format!(
            "CASE id % 50 WHEN 0 THEN NULL WHEN 1 THEN JSON_EXTRACT('\"[1]\"', '$') ELSE JSON_ARRAY({number}) END"
        );
        let create = format!("CREATE TABLE {table} (id INT {key}, doc JSON)");
        fixture
            .source
            .run(&[&create, &format!("INSERT INTO {table} SELECT i, '1' FROM tools.numbers WHERE i < 10000")])
            .await?;
        for rows in ["id >= 5", "id < 5"] {
            fixture.wait_caught_up().await?;
            fixture.source.run(&[&format!("UPDATE {table} SET doc = {document} WHERE {rows}")]).await?;
        }
        assert_applied_at_once(fixture, "shop").await?;
        let query = format!("SELECT id, JSON_TYPE(doc) FROM {table}");
        assert_same_rows(fixture, &query, &query).await?;
    }
    Ok(())
}

on_pairs!(every_type_in_every_form: from_80_to_84 = MYSQL_80_TO_84);

/// The target's expression gives another value in one row of a statement.
async fn one_wrong_generated_value_stops_the_task(pair: Pair) -> Result<()> {
    let (fixture, leader) = start_strict(pair).await?;
    for (table, key, kind, wrong) in
        [("a", "INT", "BIGINT", "0"), ("b", "CHAR(9)", "BIGINT", "NULL"), ("c", "CHAR(9)", "CHAR(9)", "0")]
    {
        let column = |value: &str| format!("g {kind} AS (IF(v = 77, {value}, v)) STORED");
        fixture
            .source
            .run(&[&format!("CREATE TABLE shop.{table} (id {key} PRIMARY KEY, v INT, {})", column("v"))])
            .await?;
        fixture.wait_caught_up().await?;
        fixture.target.run(&[&format!("ALTER TABLE shop.{table} MODIFY {}", column(wrong))]).await?;
        fixture
            .source
            .run(&[&format!("INSERT INTO shop.{table} (id, v) SELECT i, i FROM tools.digits")])
            .await?;
        let expected = format!("in a generated column of `shop`.`{table}`");
        leader
            .wait_for_subtask(&expected, CATCH_UP_TIMEOUT, |report| {
                report.stage() == Stage::Paused
                    && report.errors.iter().any(|error| error.raw_cause.contains(&expected))
            })
            .await?;
        fixture.target.run(&[&format!("ALTER TABLE shop.{table} MODIFY {}", column("v"))]).await?;
        fixture.resume(&leader).await?;
    }
    fixture.wait_caught_up().await
}
on_pairs!(one_wrong_generated_value_stops_the_task: into_57 = MYSQL_80_TO_57);

/// A route makes each change compare the entire row, and a key that differs in case has another checksum.
async fn a_row_that_differs_on_the_target_gets_no_other_values(pair: Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(pair.0, pair.1, true).await?;
    fixture.set_rules(
        "    route-rules: [r]\n",
        "routes:\n  r: {schema-pattern: shop, table-pattern: old, target-schema: shop, target-table: new}\n",
    );
    let leader = fixture.replicate_keyless_table().await?;
    for (from, to, damage) in [("shop.old", "shop.new", "note = 'other'"), ("shop.t", "shop.t", "id = 'K7'")]
    {
        let rows: Vec<_> = (0..ROWS).map(|n| format!("('k{n}', {n}, 'secret')")).collect();
        let create = format!(
            "CREATE TABLE {from} (id CHAR(9) PRIMARY KEY, v INT, note TEXT) COLLATE utf8mb4_general_ci"
        );
        fixture.source.run(&[&create, &format!("INSERT INTO {from} VALUES {}", rows.join(","))]).await?;
        fixture.wait_caught_up().await?;
        fixture.target.run(&[&format!("UPDATE {to} SET {damage} WHERE v = 7")]).await?;
        fixture
            .source
            .run(&[&format!("UPDATE {from} SET v = v + 100"), &format!("DELETE FROM {from} WHERE v > 115")])
            .await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(
            &fixture,
            &format!("SELECT id, IF(v = 107, 7, v) FROM {from}"),
            &format!("SELECT LOWER(id), v FROM {to}"),
        )
        .await?;
    }
    leader
        .wait_for_subtask("two missed rows", CATCH_UP_TIMEOUT, |report| {
            report.sync.as_ref().is_some_and(|sync| sync.rows_missed == 2)
        })
        .await?;
    let log = std::fs::read_to_string(fixture.log_path())?;
    assert!(log.contains("'k7'") && !log.contains("secret"), "{log}");
    Ok(())
}
on_pairs!(a_row_that_differs_on_the_target_gets_no_other_values: into_mariadb = MARIADB_TO_MARIADB);

/// Values that share their first column cost MySQL's range optimizer the most memory.
async fn long_lists_of_keys_use_the_index(pair: Pair) -> Result<()> {
    let (fixture, _leader) = start_strict(pair).await?;
    let reads = async || {
        anyhow::Ok(
            counter(&fixture, "Handler_read_next").await?
                + counter(&fixture, "Handler_read_rnd_next").await?,
        )
    };
    for (n, key) in ["PRIMARY KEY (a, b)", "PRIMARY KEY (a, b, c, d)", "KEY (a, b), KEY (a, c, d)", "KEY (b)"]
        .iter()
        .enumerate()
    {
        let create = format!("CREATE TABLE shop.t{n} (a INT, b VARCHAR(700), c INT, d INT, v INT, {key})");
        fixture
            .source
            .run(&[&create, &format!("INSERT INTO shop.t{n} SELECT 1, i, i, i, 0 FROM tools.numbers")])
            .await?;
        fixture.wait_caught_up().await?;
        fixture.target.run(&[&format!("ANALYZE TABLE shop.t{n}")]).await?;
        let before = reads().await?;
        fixture
            .source
            .run(&[
                &format!("UPDATE shop.t{n} SET v = c WHERE c % 20 = 1"),
                &format!("DELETE FROM shop.t{n} WHERE c % 20 = 2"),
            ])
            .await?;
        let read = reads().await? - before;
        assert!(read < 40_000, "{key}: {read} rows were read");
    }
    assert_applied_at_once(&fixture, "shop").await
}
on_pairs!(long_lists_of_keys_use_the_index: into_84 = MYSQL_80_TO_84);

mod extended {
    use super::*;

    on_pairs!(every_type_in_every_form:
        from_57_to_84 = MYSQL_57_TO_84, from_mariadb_to_80 = MARIADB_TO_80, from_84_to_80 = MYSQL_84_TO_80,
        from_80_to_mariadb = MYSQL_80_TO_MARIADB, from_57_to_80 = MYSQL_57_TO_80, from_80_to_57 = MYSQL_80_TO_57,
        from_mariadb_to_mariadb = MARIADB_TO_MARIADB);

    on_pairs!(long_lists_of_keys_use_the_index: into_57 = MYSQL_80_TO_57, into_mariadb = MARIADB_TO_MARIADB);

    on_pairs!(one_wrong_generated_value_stops_the_task: into_84 = MYSQL_80_TO_84, into_mariadb = MARIADB_TO_MARIADB);

    on_pairs!(a_row_that_differs_on_the_target_gets_no_other_values: into_57 = MYSQL_80_TO_57, into_84 = MYSQL_80_TO_84);
}
