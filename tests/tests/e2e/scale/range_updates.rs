//! Updates of consecutive keys, whose values `ELT` or nested CASEs select.

use anyhow::Result;
use dm_tests::{Pair, Server, pairs, wait_until};

use super::{TIMEOUT, load, logged, numbers, start};

/// The types whose values `ELT` selects, each with a value for row `n`.
const ELT_COLUMNS: [(&str, &str); 12] = [
    ("BIGINT", "IF(n % 2, 9223372036854775807 - n, -9223372036854775808 + n)"),
    ("BIGINT UNSIGNED", "IF(n % 2, 18446744073709551615 - n, n)"),
    ("TINYINT", "n % 256 - 128"),
    (
        "DECIMAL(65,30)",
        "IF(n % 2, n - 99999999999999999999999999999999999.000000000000000000000000000001, n / 1000)",
    ),
    ("DATE", "IF(n % 2, '0000-00-00', '2020-02-29')"),
    ("DATETIME(6)", "'9999-12-31 23:59:59.999999' - INTERVAL n SECOND"),
    ("TIMESTAMP(3) NULL", "IF(n % 2, '0000-00-00', '2020-01-01 00:00:00.001')"),
    ("VARCHAR(20) COLLATE utf8mb4_bin", r"IF(n % 2, CONCAT('😀''\\\0,)', n, ' '), '')"),
    ("CHAR(9) CHARSET latin1", "CHAR(n % 256)"),
    ("VARCHAR(9) CHARSET utf16", "CONCAT('é😀', n)"),
    ("VARCHAR(9) CHARSET sjis", "CONCAT('表', n)"),
    ("TEXT CHARSET latin1", "REPEAT('é', n % 9)"),
];
/// The types that keep their CASE, which must not change the type of their literals. Runs of NULLs fill entire
/// inner CASEs. `MEMBERS` stands for 64 members.
const OTHER_COLUMNS: [(&str, &str); 8] = [
    ("BIT(64)", "IF(n % 32 < 12, NULL, IF(n % 2, n, ~n))"),
    ("ENUM('3','2','1')", "IF(n % 32 < 12, NULL, 1 + n % 3)"),
    ("SET('2','1')", "IF(n % 32 < 12, NULL, n % 4)"),
    ("SET(MEMBERS)", "IF(n % 2, 'm0,m63', 'm0,m62')"),
    ("DOUBLE", "IF(n % 32 < 12, NULL, n / 7e300)"),
    ("FLOAT", "n / 7e0"),
    ("YEAR", "IF(n % 2, 0, 2000)"),
    ("VARBINARY(4)", "IF(n % 32 < 12, NULL, CHAR(n))"),
];

async fn replicate_range_updates(pair: Pair) -> Result<()> {
    let fixture = start(pair, 1).await?;
    let (source, target) = (&fixture.source, &fixture.target);
    let columns = || ELT_COLUMNS.iter().chain(&OTHER_COLUMNS).enumerate();
    let definitions: String = columns().map(|(i, (kind, _))| format!(", c{i} {kind}")).collect();
    let members: Vec<String> = (0..64).map(|n| format!("'m{n}'")).collect();
    let definitions = definitions.replace("MEMBERS", &members.join(","));
    let tables = [
        ("low", "INT", "1"),
        ("high", "BIGINT UNSIGNED", "18446744073709551316"),
        ("negative", "INT", "-150"),
    ];
    for (name, key, first) in tables {
        let create = format!("CREATE TABLE shop.{name} (id {key} PRIMARY KEY, n INT{definitions})");
        let fill = format!("INSERT INTO shop.{name} (id, n) SELECT {first} + n, n FROM {} a", numbers(300));
        source.run(&[&create, &fill]).await?;
    }
    load(&fixture).await?;
    let assignments: Vec<String> =
        columns().map(|(i, (_, value))| format!("c{i} = IF(n % 13 = {i}, NULL, {value})")).collect();
    let (with_elt, others) = assignments.split_at(ELT_COLUMNS.len());
    for set in [with_elt.join(", "), others.join(", ") + ", c2 = 5", "c0 = NULL, c7 = NULL".to_owned()] {
        for (name, ..) in tables {
            source
                .run(&["SET NAMES utf8mb4, sql_mode = ''", &format!("UPDATE shop.{name} SET {set}")])
                .await?;
        }
        fixture.cluster.attach_logs(fixture.wait_equal(TIMEOUT, &["shop"]).await)?;
    }

    // The tests' MySQL 5.7 can end the scan of a range after its first row, so it must get a list of the keys instead.
    let truncates_scans = pair.1 == Server::MySql57;
    let keys = if truncates_scans { "`id` IN (1,2,3," } else { "`id` BETWEEN 1 AND 300" };
    assert_eq!(logged(target, "COUNT(*) > 0", &format!("%`c11`=ELT(`id`-1+1,%WHERE {keys}%")).await?, 1);
    assert_eq!(logged(target, "COUNT(*) = 0", "%UPDATE `shop`.%BETWEEN%").await?, u64::from(truncates_scans));

    target.run(&["DELETE FROM shop.low WHERE id = 200"]).await?;
    source.run(&["UPDATE shop.low SET c0 = n"]).await?;
    wait_until(TIMEOUT, "the missing row to be reported", async || {
        let log = fixture.cluster.member("w1")?.log_text()?;
        Ok(log.contains(&format!("1 of the rows of `shop`.`low` with {keys}")))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_mariadb() -> Result<()> {
    replicate_range_updates(pairs::MARIADB_TO_MARIADB).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_57_to_80() -> Result<()> {
        replicate_range_updates(pairs::MYSQL_57_TO_80).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_80_to_57() -> Result<()> {
        replicate_range_updates(pairs::MYSQL_80_TO_57).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_80_to_84() -> Result<()> {
        replicate_range_updates(pairs::MYSQL_80_TO_84).await
    }
}
