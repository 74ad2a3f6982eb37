//! The application's SQL is tried on the target, and its views and stored programs keep their collations.

use anyhow::Result;
use dm_tests::{DatabaseOptions, Server};

use super::user::{SECRET, User};

fn with_digests() -> DatabaseOptions {
    DatabaseOptions::default().line("performance-schema=ON")
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_that_break_from_57_to_84_are_found() -> Result<()> {
    let user = User::privileged([Server::MySql57, Server::MySql84], with_digests()).await?;
    let encoded = format!("UPDATE scores SET name = ENCODE('{SECRET}', name) WHERE id = 0");
    user.source.run(&[
        "REVOKE INSERT, UPDATE, DELETE ON *.* FROM mover", "DROP USER dm_source, dm_target",
        "CREATE DATABASE audit",
        "CREATE TABLE audit.log (id INT)",
        "USE shop",
        "CREATE TABLE scores (id INT PRIMARY KEY, rank INT, name CHAR(9), twice INT AS (id * 2) STORED, KEY (name))",
        "INSERT INTO scores (id, rank, name) VALUES (1, 1, 'a'), (2, 2, 'b')",
        "CREATE PROCEDURE locate_it(g POINT) BEGIN DECLARE t TEXT; SET t = AsText(g); END",
        "CREATE PROCEDURE sound(id INT) BEGIN CREATE TEMPORARY TABLE s (id INT); INSERT INTO s (id) VALUES (id); END",
        "CREATE TRIGGER logged AFTER INSERT ON orders FOR EACH ROW INSERT INTO audit.log VALUES (NEW.id)",
        "SELECT rank FROM scores WHERE name = 'a'",
        &format!("{encoded}; {encoded}"),
        &"SELECT COUNT(*) FROM scores GROUP BY id DESC LIMIT 1;".repeat(3),
        "CREATE TABLE gone (id INT); INSERT INTO gone VALUES (1); SELECT * FROM gone; DROP TABLE gone",
    ]).await?;
    let trigger = "trigger `shop`.`logged` fails";
    user.migrate(&["--cutover", "--dry-run"])?
        .expect(2, &["reserved words", "`rank`", "Blocker", trigger])
        .await?;
    let run = user.migrate(&[])?;
    run.wait_for(&["Not ready", trigger]).await?;
    user.target.run(&["ALTER TABLE shop.scores ALTER INDEX name INVISIBLE, MODIFY twice INT"]).await?;
    let expected = [
        "BLOCKER",
        trigger,
        "ran 3 times fails",
        "GROUP BY `id` DESC",
        "ran 2 times fails",
        "ENCODE",
        "uses an index of `scores` only",
        "procedure `shop`.`locate_it` fails",
        "AsText",
        "ordinary columns",
        "`twice`",
        "`rank`",
        "% of",
    ];
    let output = user.beside(&run, "check-queries shop --output table")?.expect(1, &expected).await?;
    assert!(!output.contains("sound") && !output.contains("gone"));
    user.beside(&run, "cutover shop --yes --admin root")?.expect(1, &[trigger]).await?;
    user.target.run(&["CREATE DATABASE audit", "CREATE TABLE audit.log (id INT)"]).await?;
    user.beside(&run, "cutover shop --yes --admin root")?.expect(0, &[]).await?;
    user.target.run(&["CALL shop.place()"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn logged_queries_are_compared_without_changing_data_or_revealing_literals() -> Result<()> {
    let user = User::privileged([Server::MariaDb, Server::MySql80], with_digests()).await?;
    user.source.run(&[
        "INSERT INTO mysql.time_zone VALUES (9999, 'N')",
        "INSERT INTO mysql.time_zone_name VALUES ('UTC', 9999)",
        "INSERT INTO mysql.time_zone_transition_type VALUES (9999, 0, 0, 0, 'UTC')",
        "USE shop",
        "CREATE TABLE docs (id INT PRIMARY KEY, doc JSON)",
        "INSERT INTO docs VALUES (1, '[1]')",
        "CREATE FUNCTION bump(n INT) RETURNS INT DETERMINISTIC BEGIN INSERT INTO orders VALUES (); RETURN n; END",
        "CREATE FUNCTION spin(n INT) RETURNS INT DETERMINISTIC RETURN SLEEP(n)",
    ]).await?;
    let run = user.migrate(&[])?;
    run.wait_for(&["time zone tables", "JSON columns", "`docs`.`doc`", "ready to switch"]).await?;
    user.source
        .run(&["SET GLOBAL general_log_file = 'general.log', slow_query_log_file = 'slow.log', \
            long_query_time = 0, general_log = 1, slow_query_log = 1"])
        .await?;
    user.source
        .run(&[
            "USE shop",
            &format!("SELECT 1 FROM docs\nWHERE doc = JSON_EXTRACT('[1]', '$') AND doc <> '{SECRET}'"),
            &format!("DELETE FROM orders WHERE note = '{SECRET}' RETURNING id"),
            "SELECT * FROM docs WHERE id = bump(1)",
            "INSERT INTO orders VALUES ()",
            "SELECT * FROM totals",
            "SET GLOBAL general_log = 0, slow_query_log = 0",
        ])
        .await?;
    user.wait_until_equal(&["shop"]).await?;
    let orders = async || user.source.value::<u32>("SELECT n FROM shop.totals").await;
    let before = orders().await?;
    let check =
        |file: &str| user.beside(&run, &format!("check-queries shop --compare-results --queries {file}"));
    for log in ["general", "slow"] {
        let expected = [
            "invalid syntax",
            "RETURNING",
            "returns other rows",
            "(0, against 1)",
            "cover 100 %",
            "compared results: 2",
        ];
        check(&format!("{}/data/{log}.log", user.source.dir().display()))?.expect(1, &expected).await?;
    }
    std::fs::write(user.path("own.sql"), "SELECT spin(9999);\nSELECT 1; DELETE FROM orders;\nCALL place();")?;
    check(&user.path("own.sql"))?.expect(1, &["cover 66 %"]).await?;
    user.source
        .wait_for_row("SELECT 1 FROM information_schema.PROCESSLIST HAVING SUM(STATE <=> 'User sleep') = 0")
        .await?;
    check("/dev/null")?.expect(2, &["the file has none"]).await?;
    assert_eq!(orders().await?, before);
    user.assert_equal(&["shop"]).await?;
    let search = std::process::Command::new("grep")
        .args(["-r", SECRET, &run.after("export DM_DATA_DIR=")?])
        .output()?;
    assert_eq!(search.status.code(), Some(1), "{search:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn views_and_programs_keep_their_collations() -> Result<()> {
    let user = User::privileged([Server::MySql57, Server::MySql80], DatabaseOptions::default()).await?;
    user.target.run(&["CREATE DATABASE shop"]).await?;
    user.source.run(&[
        "SET NAMES utf8mb4",
        "ALTER DATABASE shop CHARACTER SET utf8mb4",
        "USE shop",
        "CREATE TABLE t (id SERIAL, a CHAR(9) CHARSET utf8, u CHAR(9), exact CHAR(9) COLLATE utf8mb4_bin)",
        "INSERT INTO t (a, u, exact) VALUES ('a', 'x', 'a'), ('A', 'X', 'a')",
        "CREATE VIEW mixed AS SELECT DISTINCT CONCAT(a, ' ', u) AS c FROM t",
        "CREATE VIEW bytes AS SELECT id FROM t WHERE a = exact",
        "CREATE FUNCTION declared() RETURNS INT READS SQL DATA
         BEGIN DECLARE x VARCHAR(40) CHARACTER SET utf8mb4 DEFAULT 'x'; RETURN (SELECT COUNT(*) FROM t WHERE u = x); END",
        "CREATE FUNCTION passed(x VARCHAR(40)) RETURNS CHAR(9) READS SQL DATA RETURN (SELECT MIN(u) FROM t WHERE u = x)",
    ]).await?;
    user.migrate(&["--once"])?.expect(0, &["all equal"]).await?;
    let sql = "SELECT (SELECT COUNT(*) FROM shop.mixed), (SELECT COUNT(*) FROM shop.bytes), shop.declared(), \
               (SELECT COUNT(*) FROM shop.t WHERE u = shop.passed('x'))";
    for server in [&user.source, &user.target] {
        assert_eq!(server.value::<(u8, u8, u8, u8)>(sql).await?, (1, 1, 2, 2));
    }
    Ok(())
}
