//! Objects that the target rejects are found before the copy, and each remedy leads to the switch.

use anyhow::{Result, ensure};
use dm_tests::{DatabaseOptions, Server};

use super::user::{User, run_as};

const SWITCH: [&str; 7] = ["--objects", "all", "--cutover", "--reverse", "--yes", "--admin", "root"];
const SCRATCH_OBJECTS: &str = "SELECT COUNT(*) FROM (SELECT TABLE_NAME n FROM information_schema.TABLES UNION ALL \
    SELECT ROUTINE_NAME FROM information_schema.ROUTINES UNION ALL SELECT EVENT_NAME FROM information_schema.EVENTS) o \
    WHERE n LIKE '%trial%'";

/// MySQL rejects `dead`, `pop`, `quirk` and `sweep`, and accepts the other objects.
async fn with_rejected_objects() -> Result<User> {
    let options = DatabaseOptions::default().line("event-scheduler=ON");
    let user = User::privileged([Server::MariaDb, Server::MySql80], options).await?;
    user.target.run(&["DROP USER owner"]).await?;
    user.source.run(&[
        "USE shop",
        "CREATE TABLE gone (id INT)",
        "CREATE VIEW dead AS SELECT id FROM gone",
        "CREATE PROCEDURE pop() DELETE FROM orders WHERE note = 'hunter2' RETURNING id",
        "CREATE TRIGGER quirk BEFORE UPDATE ON orders FOR EACH ROW FOR i IN 1..2 DO SET NEW.note = i; END FOR",
        "CREATE EVENT sweep ON SCHEDULE EVERY 1 YEAR DO FOR i IN 1..2 DO DO i; END FOR",
        "CREATE TABLE parts (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 2",
        "CREATE FUNCTION Twice(n INT) RETURNS INT DETERMINISTIC RETURN 2 * n",
        "CREATE VIEW a_report AS SELECT twice(n) AS n, parts.id, o.note FROM totals, parts PARTITION (p0) JOIN orders o USING (id)",
        "CREATE TRIGGER mark BEFORE INSERT ON orders FOR EACH ROW SET NEW.note = 'trigger'",
        "CREATE USER app IDENTIFIED BY 'app'",
        "GRANT SELECT ON dead TO app",
        "GRANT INSERT ON orders TO app",
        "GRANT EXECUTE ON PROCEDURE pop TO app",
        "DROP TABLE gone",
    ]).await?;
    Ok(user)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_report_names_all_rejections_and_substitutes_and_exclusions_go_there_and_back() -> Result<()> {
    let user = with_rejected_objects().await?;
    let mut dry_run = user.migrate(&[&SWITCH[..], &["--dry-run"]].concat())?;
    let output = dry_run
        .expect(
            2,
            &["'shop.gone' doesn't exist", "--exclude-objects shop.dead,shop.pop,shop.quirk,shop.sweep\n"],
        )
        .await?;
    ensure!(!output.contains("could not be tried") && !output.contains("trial"));
    let saved = std::fs::read_to_string(dry_run.lines_below("their errors in:")?.concat())?;
    ensure!(saved.contains("Error 1064") && saved.contains("'hunter2' RETURNING id"), "{saved}");
    let databases =
        "SELECT COUNT(*) FROM information_schema.SCHEMATA WHERE SCHEMA_NAME IN ('shop', 'dm_meta')";
    assert_eq!(user.target.value::<u32>(databases).await?, 0);
    user.migrate(&["--once", "--exclude-objects", "dead,pop,typo"])?
        .expect(2, &["match no object", "shop.typo"])
        .await?;

    user.target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE PROCEDURE shop.pop() SELECT 'substitute'",
            // A killed check leaves such objects.
            "CREATE DATABASE dm_meta",
            "CREATE VIEW dm_meta.raft_dm_trial_0123456789abcdef AS SELECT 1",
            "CREATE PROCEDURE dm_meta.raft_dm_trial_0123456789abcdef() DO 1",
        ])
        .await?;
    let run = user.migrate(&[&SWITCH[..], &["--exclude-objects", "dead,shop.quirk,`sweep`,"]].concat())?;
    run.wait_for(&[
        "all equal",
        "has switched",
        "Replaced  procedure shop.pop",
        "Omitted   shop.dead, shop.quirk, shop.sweep",
        "shop_reverse, 0 s behind",
    ])
    .await?;
    assert_eq!(user.target.value::<u32>(SCRATCH_OBJECTS).await?, 0);
    run_as(&user.target, "app", "CALL shop.pop()").await?;

    user.beside(&run, "cutover shop --back --yes")?.expect(0, &[]).await?;
    let originals = "SELECT (SELECT STATUS FROM information_schema.EVENTS), \
        (SELECT COUNT(*) FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = 'shop'), \
        (SELECT COUNT(*) FROM information_schema.ROUTINES WHERE ROUTINE_DEFINITION LIKE '%RETURNING id')";
    assert_eq!(user.source.value::<(String, u32, u32)>(originals).await?, ("ENABLED".to_owned(), 2, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tolerated_objects_are_listed_and_a_view_is_replaced_after_the_copy() -> Result<()> {
    let user = with_rejected_objects().await?;
    user.migrate(&["--once", "--objects", "all"])?.expect(2, &["`--once --allow objects`"]).await?;
    user.migrate(&["--once", "--objects", "all", "--allow", "objects"])?
        .expect(0, &["Omitted", "procedure shop.pop, view shop.dead", "Done"])
        .await?;
    user.target.run(&["CREATE VIEW shop.dead AS SELECT id FROM shop.orders"]).await?;
    let mut run = user.migrate(&[&SWITCH[..], &["--once", "--ignore-checks", "other_objects"]].concat())?;
    let left_behind = "Left behind: event `shop`.`sweep`, procedure `shop`.`pop`, trigger `shop`.`quirk`.";
    run.expect(0, &[left_behind, "has switched", "Replaced  view shop.dead"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_tried_is_one_warning() -> Result<()> {
    let user = User::between([Server::MariaDb; 2].map(|server| (server, DatabaseOptions::default()))).await?;
    user.source.run(&["GRANT ALL ON *.* TO mover"]).await?;
    let on_meta = format!("GRANT {} ON dm_meta.* TO mover", dm_tests::TARGET_PRIVILEGES);
    user.target
        .run(&["GRANT ALL ON shop.* TO mover", "GRANT SELECT, SUPER ON *.* TO mover", &on_meta])
        .await?;
    let mut run = user.migrate(&["--dry-run", "--once"])?;
    let output = run.expect(0, &["could not be tried", "`place`", "`totals`"]).await?;
    assert_eq!(output.matches("Warning").count(), 1);
    user.run_scripts(&run).await?;
    ensure!(!user.migrate(&["--dry-run", "--once"])?.expect(0, &[]).await?.contains("Warning"));
    Ok(())
}

/// MariaDB calls a DETERMINISTIC function with constant arguments to derive the type of a view's column.
#[tokio::test(flavor = "multi_thread")]
async fn trying_a_view_calls_no_function() -> Result<()> {
    const CALLS: &str = "SELECT COUNT(*) FROM audit.calls";
    let user = User::new().await?;
    let counted = "(n INT) RETURNS INT DETERMINISTIC BEGIN INSERT INTO audit.calls VALUES (n); RETURN n; END";
    for server in [&user.source, &user.target] {
        server
            .run(&[
                "CREATE DATABASE audit",
                "CREATE TABLE audit.calls (n INT) ENGINE = MyISAM",
                &format!("CREATE FUNCTION audit.counted{counted}"),
                "CREATE VIEW audit.initials AS SELECT LEFT(USER(), audit.counted(1)) AS c",
                "CREATE FUNCTION audit.width() RETURNS INT DETERMINISTIC RETURN 2",
                "TRUNCATE audit.calls",
            ])
            .await?;
    }
    user.source
        .run(&[
            "USE shop",
            "CREATE FUNCTION last_id() RETURNS INT DETERMINISTIC RETURN (SELECT MAX(id) FROM shop.orders)",
            "CREATE VIEW reading AS SELECT LEFT(note, last_id()) AS c FROM orders",
            "CREATE VIEW nested AS SELECT c FROM reading",
            "CREATE VIEW narrow AS SELECT LEFT(note, audit.width()) AS c FROM orders",
            &format!("CREATE FUNCTION counted{counted}"),
            "CREATE VIEW writing AS SELECT LEFT(note, counted(2)) AS c FROM orders",
        ])
        .await?;
    let output = user.migrate(&["--dry-run", "--once"])?.expect(0, &["Nothing blocks"]).await?;
    ensure!(!output.contains("could not be tried"), "{output}");
    assert_eq!(user.target.value::<u32>(CALLS).await?, 0);

    // These views reach a function that the target already has, and the last one has a namesake there.
    user.source
        .run(&[
            "CREATE VIEW shop.direct AS SELECT SUBSTR(note, audit.counted(3)) AS c FROM shop.orders",
            "CREATE VIEW shop.indirect AS SELECT c FROM audit.initials",
            "CREATE VIEW shop.taken AS SELECT LEFT(USER(), audit.counted(4)) AS c",
        ])
        .await?;
    user.target.run(&["CREATE DATABASE shop", "CREATE VIEW shop.taken AS SELECT 1 AS c"]).await?;
    let mut run = user.migrate(&["--dry-run", "--once"])?;
    run.expect(0, &["`taken` on the target differs", "could not be tried", "`direct`", "`indirect`"]).await?;
    assert_eq!(user.target.value::<u32>(CALLS).await?, 0);

    user.source.run(&["DROP VIEW shop.direct, shop.indirect, shop.taken, shop.writing"]).await?;
    user.migrate(&["--once"])?.expect(0, &["all equal"]).await?;
    assert_eq!(user.target.value::<u32>("SELECT COUNT(*) FROM shop.nested").await?, 3);
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restricted_account_replaces_a_dead_view_of_mysql_and_goes_back() -> Result<()> {
        for servers in [[Server::MySql57, Server::MySql80], [Server::MySql80, Server::MySql84]] {
            let mut user = User::with_vendor_defaults(servers).await?;
            user.source
                .run(&[
                    "USE shop",
                    "CREATE TABLE gone (id INT)",
                    "CREATE VIEW dead AS SELECT id FROM gone",
                    "DROP TABLE gone",
                ])
                .await?;
            ensure!(user.follow_scripts("shop", &SWITCH, 2).await.is_err());
            user.migrate(&SWITCH)?.expect(2, &["--exclude-objects shop.dead", "1 blocker"]).await?;
            user.target.run(&["CREATE DATABASE shop", "CREATE VIEW shop.dead AS SELECT 1 AS id"]).await?;
            let run = user.migrate(&SWITCH)?;
            run.wait_for(&["has switched", "Replaced  view shop.dead", "shop_reverse, 0 s behind"]).await?;
            user.beside(&run, "cutover shop --back --yes --output table")?.expect(0, &[]).await?;
            ensure!(
                user.source.run(&["SELECT * FROM shop.dead"]).await.is_err(),
                "the original was replaced"
            );
        }
        Ok(())
    }
}
