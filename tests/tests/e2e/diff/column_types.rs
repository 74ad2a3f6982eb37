//! Compares and repairs every column type between versions and families, with both methods.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Migration, Pair, pairs};

use super::commands::{METHODS, between, with_migration};
use super::report::{Counts, Report, items};
use super::sql::execute;
use super::{column_type_tables::supported_tables, commands::DiffCommands as _};

const NON_STRICT: &str = "SET sql_mode = 'NO_ENGINE_SUBSTITUTION', time_zone = '+05:30';";

/// A name, a type, a value, and a value that is easily mistaken for it. Each case has its own table, because any other
/// difference in the same range would make the diff read the rows, and so hide a blind checksum.
const NEAR_VALUES: &[(&str, &str, &str, &str)] = &[
    ("tinyint", "TINYINT", "0", "NULL"),
    ("bigint", "BIGINT", "-9223372036854775807", "-9223372036854775808"),
    ("unsigned", "BIGINT UNSIGNED", "18446744073709551615", "18446744073709551614"),
    ("decimal", "DECIMAL(65,30)", "1", "1.000000000000000000000000000001"),
    ("float", "FLOAT", "16777218", "16777216"),
    ("float_fraction", "FLOAT", "1.0000001192092896", "1"),
    ("float_scale", "FLOAT(7,3)", "9999.999", "9999.998"),
    ("double", "DOUBLE", "0.30000000000000004e0", "0.3e0"),
    ("double_small", "DOUBLE", "2.2250738585072014e-308", "2.225073858507202e-308"),
    ("bit", "BIT(64)", "18446744073709551615", "18446744073709551614"),
    ("year", "YEAR", "0", "2000"),
    ("date", "DATE", "'0000-00-00'", "NULL"),
    ("time", "TIME(6)", "'-00:00:00.000001'", "'00:00:00.000001'"),
    ("datetime", "DATETIME(6)", "'9999-12-31 23:59:59.999999'", "'9999-12-31 23:59:59.999998'"),
    ("timestamp", "TIMESTAMP(6) NULL", "'2024-03-31 02:30:00.000001'", "'2024-03-31 02:30:00'"),
    ("case", "CHAR(5)", "'a'", "'A'"),
    ("space", "VARCHAR(5)", "'a'", "'a '"),
    ("empty", "VARCHAR(5)", "''", "NULL"),
    ("null", "VARCHAR(5)", "NULL", "'NULL'"),
    ("emoji", "VARCHAR(5)", "'\u{1f600}'", "'\u{1f601}'"),
    ("combining", "VARCHAR(5)", "'\u{e9}'", "'e\u{301}'"),
    ("latin1", "VARCHAR(5) CHARSET latin1", "X'E9'", "X'E8'"),
    ("gbk", "VARCHAR(5) CHARSET gbk", "X'815C'", "X'815D'"),
    ("text", "LONGTEXT", "REPEAT('a', 70001)", "CONCAT(REPEAT('a', 70000), 'A')"),
    ("binary", "BINARY(2)", "X'6100'", "X'6120'"),
    ("varbinary", "VARBINARY(5)", "X'FF'", "X'FF00'"),
    ("blob", "LONGBLOB", "REPEAT(X'FF', 70001)", "CONCAT(REPEAT(X'FF', 70000), X'FE')"),
    ("enum", "ENUM('2', '1')", "'1'", "'2'"),
    ("set", "SET('a', 'b')", "'a,b'", "'a'"),
    ("json_type", "JSON", "'{\"b\":1,\"a\":2}'", "'{\"b\":\"1\",\"a\":2}'"),
    ("json_number", "JSON", "'[9007199254740993]'", "'[9007199254740992]'"),
    ("json_null", "JSON", "'null'", "NULL"),
    ("geometry", "GEOMETRY", "POINT(1, 2)", "POINT(1.0000000000000002e0, 2)"),
];

/// A table of edge values, whose ids count from 0.
struct EdgeTable {
    name: String,
    has_key: bool,
    rows: u64,
}

async fn create_tables(m: &Migration, pair: Pair) -> Result<Vec<EdgeTable>> {
    let (mut script, mut tables) = (NON_STRICT.to_owned(), Vec::new());
    for (name, columns, rows) in supported_tables(pair) {
        for (prefix, key) in [("keyed", "PRIMARY KEY"), ("keyless", "")] {
            let name = format!("{prefix}_{name}");
            script +=
                &format!("CREATE TABLE {name} (id INT {key}, {columns}); INSERT INTO {name} SET id = 0;");
            script
                .extend((1..).zip(rows).map(|(id, row)| format!("INSERT INTO {name} SET id = {id}, {row};")));
            tables.push(EdgeTable { name, has_key: !key.is_empty(), rows: rows.len() as u64 + 1 });
        }
    }
    for (name, column, value, near) in NEAR_VALUES {
        script += &format!(
            "CREATE TABLE `{name}` (id INT PRIMARY KEY, v {column});
             INSERT INTO `{name}` VALUES (1, {value}), (2, {near});"
        );
    }
    execute(&m.source, &script).await?;
    Ok(tables)
}

/// Plants the near values. Deletes the edge values if `delete` is set, and otherwise moves each row to the next id.
async fn plant<'a>(m: &Migration, tables: &'a [EdgeTable], delete: bool) -> Result<Vec<(&'a str, Counts)>> {
    let (mut script, mut damage) = (NON_STRICT.to_owned(), Vec::new());
    for (name, _, _, near) in NEAR_VALUES {
        script += &format!("UPDATE `{name}` SET v = {near} WHERE id = 1;");
        damage.push((*name, [0, 0, 1]));
    }
    for EdgeTable { name, has_key, rows } in tables {
        if delete {
            script += &format!("DELETE FROM {name};");
            damage.push((name, [*rows, 0, 0]));
        } else {
            script += &format!("UPDATE {name} SET id = id + 100; UPDATE {name} SET id = (id - 99) % {rows};");
            damage.push((name, if *has_key { [0, 0, *rows] } else { [*rows, *rows, 0] }));
        }
    }
    execute(&m.target, &script).await?;
    Ok(damage)
}

fn assert_samples_show_the_difference(report: &Report) -> Result<()> {
    for (name, ..) in NEAR_VALUES {
        ensure!(report.sample_ids(name)? == [("different", 1)], "wrong samples of {name}: {report}");
        let columns = items(&report.table(name)?["samples"][0]["columns"]);
        let shown = matches!(columns, [id, v] if id["key"] == true && id["differs"] == false
            && v["differs"] == true && v["source"] != v["target"]);
        ensure!(shown, "the sample of {name} does not show the difference: {report}");
    }
    Ok(())
}

async fn check_method(m: &Migration, tables: &[EdgeTable], method: &str) -> Result<()> {
    let checksums = method == "checksum";
    let report = m.diff(&[]).await?;
    report.assert_equal()?;
    tables.iter().try_for_each(|table| report.assert_field(&table.name, "rows", table.rows))?;
    ensure!((report.json["checksumRows"].as_u64() > Some(0)) == checksums, "wrong method: {report}");

    // Over the two methods, the repair and the script each get both kinds of damage.
    let damage = plant(m, tables, checksums).await?;
    let script = m.write_script(method, &damage).await?;
    assert_samples_show_the_difference(&m.status().await?)?;
    m.apply_script(&script).await?;
    m.assert_same_data().await.context("after the script")?;

    let damage = plant(m, tables, !checksums).await?;
    m.repair().await?.assert_repaired(&damage)?;
    m.assert_same_data().await.context("after the repair")
}

async fn check_every_type(pair: Pair) -> Result<()> {
    let mut options = between(pair);
    options.target.1 = options.target.1.line("default-time-zone='-07:00'");
    with_migration(options, async |m| {
        let tables = create_tables(m, pair).await?;
        for method in METHODS {
            m.start_task_with(&format!("method: {method}")).await?;
            m.assert_same_data().await?;
            check_method(m, &tables, method).await.with_context(|| format!("method {method}"))?;
        }
        Ok(())
    })
    .await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn every_type_from_mysql_57_to_84() -> Result<()> {
        check_every_type(pairs::MYSQL_57_TO_84).await
    }

    #[tokio::test]
    async fn every_type_from_mariadb_to_80() -> Result<()> {
        check_every_type(pairs::MARIADB_TO_80).await
    }

    #[tokio::test]
    async fn every_type_from_mysql_80_to_mariadb() -> Result<()> {
        check_every_type(pairs::MYSQL_80_TO_MARIADB).await
    }
}
