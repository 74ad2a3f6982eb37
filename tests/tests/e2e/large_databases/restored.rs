//! `dmctl migrate` skips the copy after a restore, and a verification that is recent enough.
use anyhow::{Context, Result, ensure};
use dm_tests::{DatabaseOptions, Server};
use mysql_async::Row;
use tokio::process::Command;

use super::table;
use crate::migrate::user::User;

/// The rows before each DDL statement fit no definition that the source still has.
const CHANGES: [&str; 10] = [
    "USE shop",
    "UPDATE big SET k = -1 WHERE id < 5",
    "ALTER TABLE big CHANGE id k INT, CHANGE k id INT",
    "INSERT INTO orders VALUES (4, 'before')",
    "ALTER TABLE orders ADD total INT DEFAULT 7 FIRST, MODIFY note TEXT",
    "INSERT INTO orders VALUES (1, 5, 'after')",
    "INSERT INTO old VALUES (1)",
    "RENAME TABLE old TO renamed",
    "CREATE TABLE added (id INT PRIMARY KEY)",
    "INSERT INTO added VALUES (1)",
];

async fn user_with_tables(server: Server) -> Result<User> {
    let user = User::privileged([server; 2], DatabaseOptions::default()).await?;
    user.source
        .run(&[
            "USE shop",
            "CREATE TABLE big (id INT PRIMARY KEY, k INT) SELECT id, 10 * id k FROM orders",
            "CREATE TABLE old (id INT PRIMARY KEY)",
        ])
        .await?;
    Ok(user)
}

/// Replaces the target's data by a backup of the source, and returns the backup's file, offset and GTIDs.
async fn restore_backup(user: &mut User) -> Result<Vec<String>> {
    user.target.kill9()?;
    let data = user.target.dir().join("data");
    std::fs::remove_dir_all(&data)?;
    let backup = [
        format!("--defaults-file={}/my.cnf", user.source.dir().display()),
        format!("--port={}", user.source.port()),
        format!("--password={}", user.source.password()),
    ];
    for args in [
        &[&*backup[0], &backup[1], &backup[2], "--host=127.0.0.1", "--user=root", "--backup"][..],
        &["--no-defaults", "--prepare"],
    ] {
        let output = Command::new("mariadb-backup")
            .args(args)
            .arg("--target-dir")
            .arg(&data)
            .kill_on_drop(true)
            .output()
            .await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    let info = ["xtrabackup", "mariadb_backup"]
        .iter()
        .find_map(|tool| std::fs::read_to_string(data.join(format!("{tool}_binlog_info"))).ok());
    user.target.restart().await?;
    Ok(info.context("the backup has no position")?.split_whitespace().map(str::to_owned).collect())
}

async fn binlog_position(user: &User) -> Result<String> {
    let row: Row = user.source.value("SHOW MASTER STATUS").await?;
    Ok([0, 1].map(|column| row.get::<String, _>(column).unwrap()).join(":"))
}

async fn drop_other_accounts(user: &User) -> Result<()> {
    for server in [&user.source, &user.target] {
        server.run(&["DROP USER dm_source, dm_target"]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_adopted_despite_later_ddl_and_switched() -> Result<()> {
    let mut user = user_with_tables(Server::MariaDb).await?;
    user.source.run(&["CREATE DEFINER = owner TRIGGER shop.mark BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.note = CONCAT(NEW.note, '!')"]).await?;
    let info = restore_backup(&mut user).await?;
    drop_other_accounts(&user).await?;
    user.source.run(&CHANGES).await?;
    user.migrate(&["--once"])?.expect(2, &["--from-position"]).await?;

    let flags = ["--from-position", &info[..2].join(":"), "--cutover", "--yes", "--admin", "root"];
    // The restored trigger would fire a second time.
    user.migrate(&flags)?.expect(2, &["Blocker", "mark"]).await?;
    user.target.run(&["DROP TRIGGER shop.mark"]).await?;
    let output = user.migrate(&flags)?.expect(0, &["Adopted", "all equal"]).await?;
    assert!(!output.contains("Copied"), "{output}");
    user.assert_equal(&["shop"]).await?;
    user.target.wait_for_row("SELECT 1 FROM information_schema.TRIGGERS WHERE TRIGGER_NAME = 'mark'").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_mysql_is_adopted_by_its_gtids() -> Result<()> {
    let mut user = user_with_tables(Server::MySql80).await?;
    let snapshot = user.source.copy_datadir()?;
    user.target = user.source.start_copy(snapshot).await?;
    let gtids: String = user.target.value("SELECT @@gtid_executed").await?;
    user.source.run(&CHANGES).await?;
    user.migrate(&["--once", "--from-gtid", " "])?.expect(2, &["expected the GTID set"]).await?;
    user.migrate(&["--once", "--from-gtid", &gtids])?.expect(0, &["Adopted", "all equal"]).await?;
    user.migrate(&["--once"])?.expect(2, &["--from-gtid"]).await?;
    user.assert_equal(&["shop"]).await
}

/// Follows the guide on a target that has the source's UUID.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_snapshot_needs_its_own_uuid_for_a_start_by_gtid() -> Result<()> {
    const SAME_UUID: &str = "has the source's server_uuid";
    let mut user = user_with_tables(Server::MySql80).await?;
    user.source.run(&["CREATE TRIGGER shop.mark BEFORE INSERT ON shop.old FOR EACH ROW DO 1"]).await?;
    let position = binlog_position(&user).await?;
    let snapshot = user.source.copy_datadir()?;
    user.target = user.source.start_copy(snapshot).await?;
    let uuid_file = user.target.dir().join("data/auto.cnf");
    std::fs::copy(user.source.dir().join("data/auto.cnf"), &uuid_file)?;
    user.target.restart().await?;

    let saved: String = user.target.value("SELECT @@gtid_executed").await?;
    user.target.run(&["DROP TRIGGER shop.mark"]).await?;
    let too_late: String = user.target.value("SELECT @@gtid_executed").await?;
    user.source.run(&["INSERT INTO shop.old VALUES (1)", "INSERT INTO shop.old VALUES (2)"]).await?;
    let migrate = |user: &User, flags: &[&str]| user.migrate(&[&["--objects", "all"], flags].concat());
    migrate(&user, &["--once", "--from-gtid", &too_late])?
        .expect(2, &["Blocker", SAME_UUID, "auto.cnf"])
        .await?;
    migrate(&user, &["--dry-run", "--from-position", &position])?.expect(0, &["Warning", SAME_UUID]).await?;

    std::fs::remove_file(&uuid_file)?;
    user.target.restart().await?;
    let output =
        migrate(&user, &["--once", "--from-gtid", &saved])?.expect(0, &["Adopted", "all equal"]).await?;
    ensure!(!output.contains(SAME_UUID), "{output}");
    user.assert_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_after_ddl_that_loosens_a_table_is_caught_before_a_switch() -> Result<()> {
    let mut user = user_with_tables(Server::MySql80).await?;
    user.source
        .run(&[
            "USE shop",
            "ALTER TABLE big ADD UNIQUE once (k), ADD CONSTRAINT positive CHECK (k > 0)",
            "CREATE TABLE days (day INT PRIMARY KEY) PARTITION BY RANGE (day) (PARTITION a VALUES LESS THAN (10))",
        ])
        .await?;
    let snapshot = user.source.copy_datadir()?;
    user.target = user.source.start_copy(snapshot).await?;
    drop_other_accounts(&user).await?;
    let skipped = [
        "USE shop",
        "DROP INDEX once ON big",
        "ALTER TABLE big DROP CHECK positive, ADD CONSTRAINT not_negative CHECK (k >= 0)",
        "ALTER TABLE days ADD PARTITION (PARTITION b VALUES LESS THAN (20))",
    ];
    user.source.run(&skipped).await?;

    let flags = ["--from-position", &binlog_position(&user).await?, "--cutover", "--yes", "--admin", "root"];
    let differences = ["`once`", "instead of", "Fix the listed table definitions"];
    let output = user.migrate(&flags)?.expect(1, &differences).await?;
    ensure!(output.contains("has no partition for"), "{output}");
    user.target.run(&skipped).await?;
    user.migrate(&flags)?.expect(0, &["all equal", "has switched"]).await?;
    user.target
        .run(&["INSERT INTO shop.big VALUES (8, 10), (9, 0)", "INSERT INTO shop.days VALUES (15)"])
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_position_is_caught_before_a_switch_and_rebuilds_nothing() -> Result<()> {
    let mut user = user_with_tables(Server::MariaDb).await?;
    let early = binlog_position(&user).await?;
    user.source.run(&["INSERT INTO shop.old VALUES (1)"]).await?;
    restore_backup(&mut user).await?;
    drop_other_accounts(&user).await?;
    user.source.run(&["INSERT INTO shop.old VALUES (2)"]).await?;
    let late = binlog_position(&user).await?;
    user.source.run(&["UPDATE shop.old SET id = 3 WHERE id = 2"]).await?;
    for (name, position, code, text) in [
        ("unknown", "binlog.000099:4", 2, "Check the backup's position"),
        ("late", &late, 1, "differs"),
        ("early", &early, 2, "Duplicate"),
    ] {
        // Only the last case may change rows: other lanes can pass the duplicate key.
        assert_eq!(user.target.value::<String>("SELECT GROUP_CONCAT(id) FROM shop.old").await?, "1");
        user.migrate(&[
            "--name",
            name,
            "--from-position",
            position,
            "--cutover",
            "--yes",
            "--admin",
            "root",
        ])?
        .expect(code, &[text])
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_file_cannot_switch_to_restored_tables_without_a_diff() -> Result<()> {
    let mut shop = super::Shop::create((Server::MariaDb, DatabaseOptions::default()), &[]).await?;
    let fixture = &mut shop.fixture;
    let gtids: String = fixture.source.value("SELECT @@gtid_binlog_pos").await?;
    let snapshot = fixture.source.copy_datadir()?;
    fixture.target = fixture.source.start_copy(snapshot).await?;
    let mut task = fixture.task_file("t", "s", &["shop"]);
    task.mode = "incremental".to_owned();
    task.instance.push(format!("meta: {{binlog-gtid: '{gtids}', restored: true}}"));
    fixture.cluster.start_task(&task).await?;
    shop.pass_mark(1).await?;
    for is_blocked in [true, false] {
        let checklist = shop.fixture.cluster.dmctl(&["cutover", "t", "--dry-run"]).await?.stdout;
        assert_eq!(checklist.contains("restored"), is_blocked, "{checklist}");
        assert_eq!(shop.fixture.cluster.dmctl(&["diff", "t"]).await?.code, 0);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_recent_verification_of_all_tables_is_accepted() -> Result<()> {
    const ACCEPTED: &str = "from an earlier run";
    let user = User::new().await?;
    let migrate = async |age: &str, code: i32| {
        // Healing would verify a new table by itself.
        user.migrate(&["--once", "--no-auto-repair", "--max-verification-age", age])?.expect(code, &[]).await
    };
    assert!(!migrate("1h", 0).await?.contains(ACCEPTED));
    user.source.run(&["CREATE TABLE shop.later (id INT PRIMARY KEY)"]).await?;
    assert!(!migrate("1h", 0).await?.contains(ACCEPTED));
    // Only a new comparison can see this write, which is why the flag is not the default.
    user.target.run(&["SET sql_log_bin = 0", "DELETE FROM shop.orders WHERE id = 1"]).await?;
    assert!(migrate("1h", 0).await?.contains(ACCEPTED));
    migrate("1ms", 1).await?;
    migrate("1h", 1).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_estimates_size_duration_and_retention() -> Result<()> {
    let user = User::new().await?;
    user.source
        .run(&[
            "USE shop",
            &table("big", ", PRIMARY KEY (id)", 9000),
            "SET GLOBAL binlog_expire_logs_seconds = 86400",
        ])
        .await?;
    let sql = "SELECT CONCAT(CEIL(DATA_LENGTH / 1048576), ' MiB') FROM information_schema.TABLES WHERE TABLE_NAME = 'big'";
    let size: String = user.source.value(sql).await?;
    let output = user.migrate(&["--dry-run", "--max-rows-per-second", "1"])?.expect(0, &["Estimate"]).await?;
    let text = Vec::from_iter(output.split_whitespace()).join(" ");
    for part in [size.as_str(), "2 h for the copy", "Keep 26 h of binlog", "raise binlog_expire_logs_seconds"]
    {
        assert!(text.contains(part), "{output}");
    }
    Ok(())
}
