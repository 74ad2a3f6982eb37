//! `dmctl binlog overwrite`.

use anyhow::Result;
use dm_tests::{
    ClusterOptions, Fixture, FixtureOptions, InstalledPrograms, Release, Server, bin_dir, compare_databases,
    wait_until,
};
use mysql_async::prelude::Queryable as _;
use serde_json::{Value as Json, json};

use super::incident::{
    SOURCE, TASK, TIMEOUT, assert_contains, commit, counts, has_operators, provoke, run_remedy, start,
    wait_resolved,
};

const TABLES: [&str; 10] = [
    "CREATE TABLE `pa``rent é` (id INT PRIMARY KEY, mail VARCHAR(40), v INT, UNIQUE `by mail` (mail(3)))",
    "CREATE TABLE child (id INT PRIMARY KEY, p INT, \
     FOREIGN KEY (p) REFERENCES `pa``rent é` (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE pairs (id INT PRIMARY KEY, a INT DEFAULT 7, v INT, UNIQUE av (a, v))",
    "CREATE TABLE keyless (u INT UNIQUE, v INT)",
    "CREATE TABLE types (id BINARY(3) PRIMARY KEY, l VARCHAR(9) CHARSET latin1, e ENUM('a','b'), s SET('x','y','z'), \
     f FLOAT, d DECIMAL(5,2), b BIT(9), t TIMESTAMP(2) NULL, n INT UNSIGNED, z INT, big TEXT)",
    "INSERT INTO `pa``rent é` VALUES (1, 'one', 1), (9, 'éé9', 9)",
    "INSERT INTO child VALUES (1, 1)",
    "INSERT INTO pairs VALUES (1, 1, 1), (2, 2, 5)",
    "INSERT INTO keyless VALUES (1, 1), (2, 2), (NULL, 3)",
    "CREATE TABLE untouched (id INT PRIMARY KEY)",
];

/// Provokes conflicts in `indexes`, overwrites them, and requires equal databases.
async fn overwrite(f: &Fixture, on_target: &[&str], on_source: &[&str], indexes: &[&str]) -> Result<Json> {
    let failed = provoke(f, on_target, on_source).await?;
    let found: Vec<Json> =
        failed["duplicates"].as_array().into_iter().flatten().map(|d| d["index"].clone()).collect();
    assert_eq!(found, indexes, "{failed}\n{}", f.cluster.log_tails());
    run_remedy(f, "overwrite").await?;
    let diff = compare_databases(&f.source, &f.target, &["shop"]).await?;
    assert!(diff.is_equal(), "{on_source:?}: {diff}");
    Ok(failed)
}

async fn overwrite_all_kinds_of_conflicts(servers: [Server; 2]) -> Result<()> {
    let f = start(servers, &TABLES, |_| {}).await?;
    assert_eq!(f.cluster.dmctl(&["diff", TASK]).await?.code, 0);

    // The new parent conflicts with two rows, of which one has a child.
    commit(&f.source, &["SET foreign_key_checks = 0", "INSERT INTO child VALUES (2, 2)"]).await?;
    f.wait_equal(TIMEOUT, &["shop"]).await?;
    let types = "INSERT INTO types VALUES ('a', 'é', 'b', 'x,z', 1.2345678, 1.5, 257, NOW(2) - INTERVAL 1 DAY, \
                 4000000000, NULL, REPEAT('é', 300))";
    let now = format!("SET timestamp = {}", f.source.value::<String>("SELECT UNIX_TIMESTAMP()").await?);
    let on_target = [&now, types, "INSERT INTO `pa``rent é` VALUES (2, 'old', 0), (3, 'ÉÉÉ old', 0)"];
    let on_source = [&now, types, "INSERT INTO `pa``rent é` VALUES (2, 'ééé new', 2)"];
    let failed = overwrite(&f, &on_target, &on_source, &["PRIMARY", "PRIMARY", "by mail"]).await?;
    let rows = &failed["duplicates"];
    assert_eq!(rows[0]["sourceRow"], rows[0]["targetRow"]);
    assert_eq!(rows[2]["sourceRow"], json!(["2", "'ééé new'", "2"]));
    assert_eq!(rows[2]["targetRow"], json!(["3", "'ÉÉÉ old'", "0"]));
    let status = f.cluster.dmctl(&["query-status", TASK]).await?.stdout;
    assert_contains(&status, &["overwrote conflicting rows", r#""outdated": "2""#]);

    // The source's cascade must still run. A key that the transaction frees first is no conflict.
    let on_target = ["INSERT INTO `pa``rent é` VALUES (5, 'five', 0)", "INSERT INTO keyless VALUES (5, 0)"];
    let on_source = [
        "UPDATE `pa``rent é` SET id = 5, mail = 'ONE' WHERE id = 1",
        "UPDATE keyless SET u = 5 WHERE u = 1",
        "UPDATE keyless SET v = 8 WHERE u = 2",
        "INSERT INTO keyless VALUES (1, 9), (NULL, 9)",
    ];
    overwrite(&f, &on_target, &on_source, &["PRIMARY", "u"]).await?;

    // Both images lack column `a` of the index.
    let on_source = [
        "SET binlog_row_image = MINIMAL",
        "UPDATE pairs SET v = 5 WHERE id = 1",
        "INSERT INTO pairs (id, v) VALUES (3, 3)",
    ];
    overwrite(&f, &["INSERT INTO pairs VALUES (8, 1, 5), (9, 7, 3)"], &on_source, &["av", "av"]).await?;

    // The target already has the result of the UPDATE, which must not be deleted.
    let changes = ["INSERT INTO pairs VALUES (4, 4, 4)", "UPDATE pairs SET id = 20 WHERE id = 2"];
    let xa = [&["XA START 'x'"], &changes[..], &["XA END 'x'", "XA PREPARE 'x'", "XA COMMIT 'x'"]].concat();
    let failed = overwrite(&f, &changes, &xa, &["PRIMARY", "PRIMARY"]).await?;
    assert_eq!(counts(&failed), ["`shop`.`pairs` 1/1/0"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spooled_transaction_is_counted_and_overwritten_once_across_a_failover() -> Result<()> {
    let setup = ["CREATE TABLE big (id INT PRIMARY KEY, v TEXT)", "CREATE TABLE log (n INT)"];
    let mut f = start([Server::MariaDb; 2], &setup, |_| {}).await?;
    f.cluster.add_worker("w2", &[]).await?;
    let on_source = [
        "INSERT INTO big SELECT seq, REPEAT('x', 20000) FROM seq_1_to_500",
        "INSERT INTO log VALUES (1)",
        "INSERT INTO big SELECT seq, REPEAT('x', 20000) FROM seq_501_to_1000",
    ];
    let on_target =
        ["INSERT INTO big SELECT seq, '' FROM seq_301_to_311", "INSERT INTO big VALUES (1000, '')"];
    let failed = provoke(&f, &on_target, &on_source).await?;
    assert_eq!(counts(&failed), ["`shop`.`big` 1000/0/0", "`shop`.`log` 1/0/0"]);
    // The rows of the parts that are already applied are no conflicts.
    assert_eq!(f.target.value::<String>("SELECT MIN(id) FROM shop.big").await?, "1");
    assert!(
        failed["duplicates"][0]["targetRow"][0] == "301" && failed["omittedDuplicates"] == "2",
        "{failed}"
    );

    let mut blocker = f.target.conn().await?;
    blocker.query_drop("BEGIN; SELECT * FROM shop.big WHERE id = 1000 FOR UPDATE").await?;
    f.cluster.dmctl(&["binlog", "overwrite", TASK]).await?.success()?;
    wait_until(TIMEOUT, "half of the rows", async || {
        Ok(f.target.value::<String>("SELECT COUNT(*) FROM shop.log").await? == "1")
    })
    .await?;
    assert_eq!(f.cluster.bound_worker(SOURCE).await?.as_deref(), Some("w1"));
    f.cluster.kill9("w1")?;
    f.target.run(&[&format!("KILL {}", blocker.id())]).await?;
    wait_resolved(&f).await?;
    f.wait_equal(TIMEOUT, &["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_row_of_the_source_is_never_overwritten() -> Result<()> {
    let setup = [
        "CREATE TABLE shard_1 (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE shard_2 LIKE shard_1",
        "CREATE TABLE stricter LIKE shard_1",
        "CREATE TABLE coarser (id CHAR(1) COLLATE utf8mb4_bin PRIMARY KEY, v INT)",
        "INSERT INTO shard_1 VALUES (1, 1)",
        "INSERT INTO stricter VALUES (1, 1)",
        "INSERT INTO coarser VALUES ('a', 1)",
    ];
    let f = start([Server::MariaDb; 2], &setup, |task| {
        task.instance.push("route-rules: [r]".to_owned());
        let route =
            "{schema-pattern: shop, table-pattern: 'shard_*', target-schema: shop, target-table: merged}";
        task.extra.push(format!("routes: {{r: {route}}}"));
    })
    .await?;
    let changes = [
        "ALTER TABLE stricter ADD UNIQUE (v)",
        "ALTER TABLE coarser MODIFY id CHAR(1) COLLATE utf8mb4_general_ci",
    ];
    commit(&f.target, &changes).await?;
    for rows in ["shard_2 VALUES (1, 2)", "stricter VALUES (2, 1)", "coarser VALUES ('A', 2)"] {
        // The master cannot check an operator that is set before the failure, so the worker must keep the row.
        let end: Option<(String, u64, String, String)> =
            f.source.conn().await?.query_first("SHOW MASTER STATUS").await?;
        let position = end.map(|(file, pos, ..)| format!("{file}:{pos}")).unwrap_or_default();
        f.cluster.dmctl(&["binlog", "overwrite", TASK, "-b", &position]).await?.success()?;
        let failed = provoke(&f, &[], &[&format!("INSERT INTO {rows}")]).await?;
        assert!(failed["position"] == position && failed["canOverwrite"] == false, "{failed}");
        assert_contains(
            &f.cluster.dmctl(&["binlog", "overwrite", TASK]).await?.stdout,
            &["another row of a source"],
        );
        run_remedy(&f, "skip").await?;
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn conflicts_are_overwritten_from_mysql_57_to_80() -> Result<()> {
        overwrite_all_kinds_of_conflicts([Server::MySql57, Server::MySql80]).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_overwrite_is_rejected_until_all_members_are_upgraded() -> Result<()> {
        let earliest = Release::V0_1.programs()?;
        let installed = InstalledPrograms::new(&earliest)?;
        let programs = Some(installed.path().to_owned());
        let options = ClusterOptions { masters: 3, workers: 1, programs, ..ClusterOptions::default() };
        let mut f = Fixture::start_with(FixtureOptions::new(options)).await?;
        f.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
        f.create_source(SOURCE).await?;
        f.start_task(TASK, SOURCE, &["shop"]).await?;
        installed.install("dm-master", &bin_dir()?)?;
        installed.install("dmctl", &bin_dir()?)?;
        let masters = f.cluster.names(true);
        masters.iter().try_for_each(|master| f.cluster.kill9(master))?;
        for (upgraded, advice) in
            [(&masters[..2], "Upgrade all masters"), (&masters[2..], "Upgrade all workers")]
        {
            upgraded.iter().try_for_each(|master| f.cluster.restart(master))?;
            f.wait_replicating(TIMEOUT, TASK, SOURCE).await?;
            wait_until(TIMEOUT, advice, async || {
                let response =
                    f.cluster.dmctl(&["binlog", "overwrite", TASK, "-b", "binlog.999999:4"]).await?;
                Ok(response.stdout.contains(advice))
            })
            .await?;
            assert!(!has_operators(&f).await?);
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn conflicts_are_overwritten_from_mysql_84_to_mariadb() -> Result<()> {
        overwrite_all_kinds_of_conflicts([Server::MySql84, Server::MariaDb]).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn conflicts_are_overwritten_from_mariadb_to_mysql_57() -> Result<()> {
        overwrite_all_kinds_of_conflicts([Server::MariaDb, Server::MySql57]).await
    }
}
