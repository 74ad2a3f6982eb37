//! Tests tables with unusual keys, sizes and definitions, and tables that cannot be read.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{SOURCE_USER, TARGET_USER, pairs};

use super::commands::{DiffCommands as _, METHODS, any_servers, between, with_migration};
use super::report::{Counts, items};
use super::sql::{execute, fill, keyed, keyless, sorted_rows};

const UNUSUAL_TABLES: &str = "
    CREATE TABLE heap (v VARCHAR(5));
    INSERT INTO heap VALUES ('a'), ('a'), ('A'), ('a '), ('á'), (NULL), (NULL), ('b'), ('c');
    CREATE TABLE twins (v INT); INSERT INTO twins VALUES (1), (1);
    CREATE TABLE nullable (id INT UNIQUE, v INT); INSERT INTO nullable VALUES (NULL, 1), (NULL, 1), (1, 1);
    CREATE TABLE borders (id INT PRIMARY KEY, a TEXT, b TEXT); INSERT INTO borders VALUES (1, 'a,', ',b');
    CREATE TABLE moved_null (id INT PRIMARY KEY, a INT, b INT); INSERT INTO moved_null VALUES (1, NULL, 1);
    CREATE TABLE computed (id INT PRIMARY KEY, v INT, s INT AS (v * 2) STORED, w INT AS (v + 1) VIRTUAL);
    INSERT INTO computed (id, v) VALUES (1, 1), (2, 2), (3, 3);
    CREATE TABLE composite (e ENUM('z', 'a'), b VARBINARY(4), d DATETIME(3), v INT, PRIMARY KEY (e, b, d));
    INSERT INTO composite VALUES ('z', X'00', '2020-01-01', 1), ('a', X'FF', '2020-01-01', 2), ('a', '', '2020-01-01', 3);
    CREATE TABLE myisam (id INT PRIMARY KEY, v INT) ENGINE = MyISAM; INSERT INTO myisam VALUES (1, 1), (2, 2);
    CREATE TABLE `it's ``odd` (`select` INT PRIMARY KEY, `a?b` INT); INSERT INTO `it's ``odd` VALUES (1, 1);
    CREATE TABLE unused (id BIGINT PRIMARY KEY);";

const UNUSUAL_DAMAGE: &[(&str, &str, Counts)] = &[
    (
        "heap",
        "DELETE FROM heap WHERE v IS NULL LIMIT 1; INSERT INTO heap VALUES ('A'), ('b'), ('b');
         UPDATE heap SET v = 'C' WHERE v = 'c'",
        [2, 4, 0],
    ),
    // Two identical rows cancel each other in a checksum that uses XOR.
    ("twins", "UPDATE twins SET v = 2", [2, 2, 0]),
    ("nullable", "DELETE FROM nullable WHERE id IS NULL LIMIT 1", [1, 0, 0]),
    ("borders", "UPDATE borders SET a = 'a', b = ',,b'", [0, 0, 1]),
    ("moved_null", "UPDATE moved_null SET a = 1, b = NULL", [0, 0, 1]),
    ("computed", "DELETE FROM computed WHERE id = 1; UPDATE computed SET v = 9 WHERE id = 2", [1, 0, 1]),
    (
        "composite",
        "UPDATE composite SET b = X'0000' WHERE v = 1; UPDATE composite SET v = 9 WHERE v = 3",
        [1, 1, 1],
    ),
    ("myisam", "DELETE FROM myisam WHERE id = 1; UPDATE myisam SET v = 9", [1, 0, 1]),
    ("it's `odd", "UPDATE `it's ``odd` SET `a?b` = 2", [0, 0, 1]),
    ("unused", "INSERT INTO unused VALUES (-9223372036854775808), (9223372036854775807)", [0, 2, 0]),
];

#[tokio::test]
async fn keyless_generated_and_myisam_tables_are_compared() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, UNUSUAL_TABLES).await?;
        for method in METHODS {
            m.start_task_with(&format!("method: {method}")).await?;
            m.diff(&[]).await?.assert_equal().context(method)?;
            let mut damage = Vec::new();
            for (table, script, counts) in UNUSUAL_DAMAGE {
                execute(&m.target, script).await?;
                damage.push((*table, *counts));
            }
            m.find_and_repair(&damage).await.context(method)?;
            m.assert_same_data().await.context(method)?;
        }
        Ok(())
    })
    .await
}

/// A table, a change to its definition on the target, and the name that the difference mentions if there is one.
const DEFINITION_CHANGES: [(&str, &str, Option<&str>); 8] = [
    ("no_column", "DROP COLUMN label", Some("label")),
    ("no_index", "DROP INDEX by_amount", Some("amount")),
    ("narrower", "MODIFY amount SMALLINT DEFAULT 1", Some("amount")),
    ("other_default", "ALTER amount SET DEFAULT 2", Some("amount")),
    ("wider", "MODIFY amount BIGINT DEFAULT 1", None),
    ("more_columns", "ADD COLUMN added INT DEFAULT 3 FIRST", None),
    ("more_indexes", "ADD INDEX (label)", None),
    ("other_collation", "MODIFY label VARCHAR(9) COLLATE utf8mb4_bin", None),
];

#[tokio::test]
async fn definitions_differ_only_if_the_target_lacks_something() -> Result<()> {
    with_migration(any_servers(), async |m| {
        for (table, ..) in DEFINITION_CHANGES {
            let script = format!(
                "CREATE TABLE {table} (id INT PRIMARY KEY, amount INT DEFAULT 1, label VARCHAR(9), KEY by_amount (amount));
                 INSERT INTO {table} VALUES (1, 2, 'a')"
            );
            execute(&m.source, &script).await?;
        }
        execute(&m.source, &keyed("dropped", 3)).await?;
        m.start_task().await?;
        for (table, change, _) in DEFINITION_CHANGES {
            execute(&m.target, &format!("ALTER TABLE {table} {change}")).await?;
        }
        execute(&m.target, "DROP TABLE dropped").await?;
        // A repair changes no definition, so it must not end as equal either.
        for report in [m.diff(&[]).await?, m.repair().await?] {
            ensure!(report.code != 0, "{report}");
            report.assert_field("dropped", "state", "different")?;
            for (table, _, mentioned) in DEFINITION_CHANGES {
                let result = report.table(table)?;
                if let Some(name) = mentioned {
                    report.assert_field(table, "state", "different")?;
                    ensure!(result["definitionDifferences"].to_string().contains(name), "{table}: {report}");
                } else {
                    report.assert_table(table, [0; 3], 0)?;
                    ensure!(!items(&result["notes"]).is_empty(), "table {table} has no note: {report}");
                }
            }
        }
        m.diff(&["--tables", "shop.no_index,shop.narrower"]).await?.assert_code(1)?;
        m.diff(&["--tables", "shop.wider,shop.more_columns"]).await?.assert_equal()
    })
    .await
}

#[tokio::test]
async fn a_table_that_cannot_be_read_is_never_equal() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &[keyed("readable", 5), keyed("secret", 5)].concat()).await?;
        m.start_task().await?;
        // A grant on the exact database name hides the account's grant on all databases. With only EVENT and EXECUTE,
        // the source does not even list the table.
        for (server, user, name, kept) in [
            (&m.source, SOURCE_USER, "*.*", "EVENT, EXECUTE"),
            (&m.target, TARGET_USER, "secret", "INSERT, UPDATE, DELETE, TRIGGER, EVENT, EXECUTE"),
        ] {
            let restrict = format!(
                "SET sql_log_bin = 0; GRANT {kept} ON shop.* TO {user}; GRANT SELECT ON shop.readable TO {user}"
            );
            execute(server, &restrict).await?;
            let report = m.diff(&[]).await?;
            report.assert_code(2).context(user)?;
            report.assert_table("readable", [0; 3], 0).context(user)?;
            report.assert_field(name, "state", "not-compared").context(user)?;
            ensure!(report.table(name)?["reason"] != "", "no reason for {user}: {report}");
            execute(server, &format!("SET sql_log_bin = 0; REVOKE {kept} ON shop.* FROM {user}")).await?;
            m.diff(&[]).await?.assert_equal().context(user)?;
        }
        Ok(())
    })
    .await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn text_keys_may_sort_differently_on_the_target() -> Result<()> {
        let tables = [
            ("collated", "utf8mb4_bin", "utf8mb4_0900_ai_ci", 55_000),
            ("converted", "latin1_swedish_ci", "utf8mb4_bin", 7_000),
            ("unchanged", "utf8mb4_general_ci", "utf8mb4_general_ci", 55_000),
        ];
        with_migration(between(pairs::MARIADB_TO_80), async |m| {
            for (table, on_source, on_target, rows) in tables {
                for (server, collation) in [(&m.source, on_source), (&m.target, on_target)] {
                    let columns = format!("id VARCHAR(20) COLLATE {collation} PRIMARY KEY, v INT");
                    execute(server, &format!("CREATE TABLE {table} ({columns})")).await?;
                }
                let values = "CONCAT(ELT(1 + n % 6, 'a', 'B', 'ä', 'Z', '_', 'É'), n), n";
                execute(&m.source, &fill(table, rows, values)).await?;
            }
            for method in METHODS {
                m.start_task_with(&format!("method: {method}")).await?;
                let report = m.diff(&[]).await?;
                report.assert_equal().context(method)?;
                for (table, _, _, rows) in tables {
                    report.assert_field(table, "rows", rows)?;
                    // The source's latin1 cannot represent the last key.
                    let script = format!(
                        "DELETE FROM {table} WHERE v BETWEEN 101 AND 106;
                     UPDATE {table} SET v = 0 WHERE v BETWEEN 6001 AND 6006;
                     UPDATE {table} SET id = 'A6' WHERE v = 6;
                     INSERT INTO {table} VALUES ('', 0), ('m', 0), ('\u{4e2d}', 0)"
                    );
                    execute(&m.target, &script).await?;
                }
                m.find_and_repair(&tables.map(|(table, ..)| (table, [7, 4, 6]))).await.context(method)?;
                for (table, ..) in tables {
                    let sql = format!("SELECT HEX(CONVERT(id USING utf8mb4)), v FROM {table}");
                    let same = sorted_rows(&m.source, &sql).await? == sorted_rows(&m.target, &sql).await?;
                    ensure!(same, "table {table} differs after the repair with method {method}");
                }
            }
            Ok(())
        })
        .await
    }

    #[tokio::test]
    async fn emptied_and_flooded_tables_are_counted_exactly() -> Result<()> {
        with_migration(any_servers(), async |m| {
            execute(
                &m.source,
                &[keyed("emptied", 12_000), keyed("flooded", 10), keyless("heap", 30_000)].concat(),
            )
            .await?;
            m.start_task().await?;
            execute(&m.target, "TRUNCATE emptied; DELETE FROM heap WHERE id > 5").await?;
            execute(&m.target, &fill("flooded", 42_000, "IF(n % 2, -n, n + 10), n")).await?;
            let damage = [("emptied", [12_000, 0, 0]), ("flooded", [0, 42_000, 0]), ("heap", [29_995, 0, 0])];
            let report = m.diff(&[]).await?;
            report.assert_damage(&damage)?;
            for (table, _) in damage {
                ensure!(report.sample_ids(table)?.len() == 10, "expected 10 samples of {table}: {report}");
            }
            // On a busy machine, a repair of 84,000 rows outlasts the harness's deadline for one command.
            m.detach(&["--repair", "--yes"]).await?;
            m.wait_status("the first repaired rows", |report| report.json["repaired"].as_u64() > Some(0))
                .await?;
            m.wait_result().await?.assert_repaired(&damage)?;
            m.assert_same_data().await
        })
        .await
    }
}
