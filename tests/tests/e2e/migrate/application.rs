//! The application's SQL is tried on the target, and its views and stored programs keep their collations.

use anyhow::{Result, ensure};
use dm_tests::{DatabaseOptions, Server};

use super::{
    consequences::assert_above_prompt,
    user::{SECRET, User},
};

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
async fn a_check_that_has_tried_nothing_is_a_warning_and_our_own_statements_are_not_tried() -> Result<()> {
    const PREDICTED: &str =
        "Warning   no statement of the application can be tried: performance_schema is OFF";
    const UNTRIED: &str = "WARNING  application no statement of the application was tried";
    let stock = (Server::MariaDb, DatabaseOptions::default());
    let user = User::between([stock, (Server::MySql80, with_digests())]).await?;
    user.grant_everything().await?;
    let flags = ["--reverse", "--admin", "root"];

    user.migrate(&["--dry-run"])?.expect(0, &[PREDICTED, "check-queries can try after the copy"]).await?;
    let without_switch = user.migrate(&["--dry-run", "--once"])?.expect(0, &[]).await?;
    ensure!(!without_switch.contains(PREDICTED), "{without_switch}");
    let run = user.migrate(&flags)?;
    run.wait_for(&[PREDICTED, "Copied", "ready to switch"]).await?;
    assert_eq!(run.output()?.matches(PREDICTED).count(), 1);

    let check = |flags: &str| user.beside(&run, &format!("check-queries shop --output table {flags}"));
    check("")?.expect(0, &[UNTRIED, "performance_schema is OFF"]).await?;
    let log = user.path("queries.sql");
    std::fs::write(&log, "SET NAMES utf8mb4;\nSELECT @@version;")?;
    check(&format!("--queries {log}"))?.expect(0, &[UNTRIED, "the log has none"]).await?;
    std::fs::write(&log, "DELETE FROM orders WHERE id = 0;")?;
    let output = check(&format!("--queries {log} --compare-results"))?
        .expect(0, &["WARNING", "no result was compared"])
        .await?;
    ensure!(!output.contains(UNTRIED), "{output}");

    // The task reads the definition of a renamed table in the session of its DDL.
    user.source
        .run(&["USE shop", "CREATE TABLE draft (id INT PRIMARY KEY)", "RENAME TABLE draft TO notes"])
        .await?;
    user.target.wait_for_row("SELECT COUNT(*) FROM shop.notes").await?;
    user.beside(&run, "diff shop")?.expect(0, &[]).await?;
    let switch = "cutover shop --reverse --admin root --yes --output table";
    let output = user.beside(&run, switch)?.expect(0, &[]).await?;
    assert_above_prompt(&output, &[UNTRIED, "restart the application"])?;

    let own = "SELECT 1 FROM performance_schema.events_statements_summary_by_digest \
               WHERE SCHEMA_NAME = 'shop' AND DIGEST_TEXT LIKE 'SHOW CREATE TABLE%draft%'";
    user.target.wait_for_row(own).await?;
    let back = "cutover shop --back --dry-run --verbose --output table";
    let output = user.beside(&run, back)?.expect(0, &["last seen equal", "restart the application"]).await?;
    assert_eq!(output.matches("WARNING").count(), 1, "{output}");
    ensure!(output.contains("has recorded none") && !output.contains("executions on"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_blocks_before_the_copy_if_only_the_target_lacks_its_routine() -> Result<()> {
    for servers in [[Server::MySql57, Server::MySql80], [Server::MariaDb; 2]] {
        let user = User::privileged(servers, with_digests()).await?;
        user.source.run(&[
            "REVOKE INSERT, UPDATE, DELETE, EXECUTE ON *.* FROM mover", "DROP USER dm_source, dm_target",
            "CREATE DATABASE audit",
            "CREATE PROCEDURE audit.note(id INT) DO id",
            "USE shop",
            "CREATE TABLE pairs (id INT PRIMARY KEY)",
            "CREATE TRIGGER broken AFTER DELETE ON orders FOR EACH ROW BEGIN CALL gone(OLD.id); DO lost(OLD.id); \
             INSERT INTO pairs SELECT o.id FROM orders o, dropped d; END",
            "CREATE TRIGGER sound AFTER INSERT ON pairs FOR EACH ROW CALL place()",
            "CREATE TRIGGER noted AFTER INSERT ON orders FOR EACH ROW CALL audit.note(NEW.id)",
        ]).await?;
        let switch = ["--cutover", "--yes", "--admin", "root"];
        let missing = ["trigger `shop`.`noted` fails", "`audit`.`note`", "does not exist"];
        let output = user.migrate(&switch)?.expect(2, &missing).await?;
        ensure!(!output.contains("Copied") && output.matches("Blocker").count() == 1, "{output}");

        let run = user.migrate(&["--admin", "root"])?;
        run.wait_for(&["Not ready", missing[0]]).await?;
        user.target.run(&["CREATE DATABASE audit", "CREATE PROCEDURE audit.note(id INT) DO id"]).await?;
        user.beside(&run, "cutover shop --yes --admin root")?.expect(0, &[]).await?;
        user.target.run(&["INSERT INTO shop.pairs VALUES (1)"]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_judges_existing_tables_and_syntax() -> Result<()> {
    let user = User::privileged([Server::MariaDb, Server::MySql80], with_digests()).await?;
    user.source
        .run(&[
            "USE shop",
            "CREATE TABLE visits (id INT PRIMARY KEY, ip INET6, KEY by_ip (ip))",
            "INSERT INTO visits VALUES (1, '::1') RETURNING id",
        ])
        .await?;
    user.target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.visits (id INT PRIMARY KEY, ip CHAR(39), seen DATE)",
        ])
        .await?;
    let flags = ["--reverse", "--admin", "root"];
    let dry_run = || user.migrate(&[&flags[..], &["--dry-run"]].concat());

    let output =
        dry_run()?.expect(2, &["invalid syntax", "RETURNING", "Blocker   the reverse task", "seen"]).await?;
    ensure!(output.contains("the verification will fail") && output.contains("by_ip"), "{output}");
    user.target.run(&["ALTER TABLE shop.visits DROP seen, ADD KEY by_ip (ip)"]).await?;
    let output = dry_run()?.expect(0, &["Warning   the reverse task", "INET6"]).await?;
    ensure!(!output.contains("the verification will fail"), "{output}");

    // The verification and the switch would refuse these views.
    user.source
        .run(&["CREATE DEFINER = owner VIEW shop.notes AS SELECT note, SYS_GUID() AS id FROM shop.orders"])
        .await?;
    dry_run()?.expect(2, &["Blocker   the target rejects view `shop`.`notes`"]).await?;
    let excluded = ["--exclude-columns", "shop.orders.note", "--once", "--dry-run"];
    user.migrate(&excluded)?.expect(2, &["Blocker   view `shop`.`notes`", "excluded column"]).await?;
    user.source.run(&["DROP VIEW shop.notes"]).await?;

    let run = user.migrate(&[&flags[..], &["--cutover", "--yes"]].concat())?;
    run.wait_for(&["has switched"]).await?;
    user.target.run(&["INSERT INTO shop.visits VALUES (2, '2001:db8::1')"]).await?;
    user.source.wait_for_row("SELECT 1 FROM shop.visits WHERE ip = '2001:db8::1'").await?;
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
