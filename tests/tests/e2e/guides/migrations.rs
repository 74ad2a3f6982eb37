//! The guides that move one database with `dmctl migrate`.

use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Server};

use super::reader::Reader;
use crate::{
    migrate::user::{Run, User, run_as, run_in_client, sql_below},
    terminal::tmux::unwrap_lines,
};

/// Starts two servers. The source has an application with the account `app`, and the task's accounts have no privileges.
pub(super) async fn start_servers(servers: [Server; 2]) -> Result<User> {
    let options = DatabaseOptions::default().line("log-slave-updates");
    let user = User::between(servers.map(|server| (server, options.clone()))).await?;
    for server in [&user.source, &user.target] {
        server.run(&["DROP USER dm_source, dm_target", "ALTER USER owner ACCOUNT LOCK"]).await?;
    }
    let trigger = "CREATE DEFINER = app TRIGGER shop.mark BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.note = 'new'";
    user.source.run(&["CREATE USER app IDENTIFIED BY 'app'", "GRANT ALL ON shop.* TO app", trigger]).await?;
    Ok(user)
}

/// Runs the next command, and repeats it after each of the at most two scripts that it prints.
pub(super) async fn follow_scripts(reader: &mut Reader<'_>, user: &User) -> Result<Run> {
    let mut run = reader.run_next()?;
    for _ in 0..2 {
        if run.passes_check().await? {
            break;
        }
        user.run_scripts(&run).await?;
        run = reader.repeat()?;
    }
    Ok(run)
}

/// Places an order, which only `open` may accept.
pub(super) async fn assert_in_charge(open: &Database, closed: &Database) -> Result<()> {
    const ORDER: &str = "INSERT INTO shop.orders VALUES ()";
    ensure!(run_as(closed, "app", ORDER).await.is_err(), "the idle side accepts writes");
    run_as(open, "app", ORDER).await?;
    assert_eq!(open.value::<String>("SELECT note FROM shop.orders ORDER BY id DESC").await?, "new");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn first_migration_from_mysql_80_to_84() -> Result<()> {
    let user = start_servers([Server::MySql80, Server::MySql84]).await?;
    let mut reader = Reader::open("first-migration", &user, &[])?;
    let mut refused = reader.run_next()?;
    reader.assert_shown(&refused.expect(2, &[]).await?)?;
    user.run_scripts(&refused).await?;
    reader.repeat()?.expect(0, &["Checked"]).await?;
    let copied = reader.run_next()?.expect(0, &["all equal"]).await?;
    reader.assert_shown(&copied)?;
    assert_in_charge(&user.source, &user.target).await?;
    let switched = reader.run_next_on_terminal(0).await?;
    reader.assert_shown(&switched)?;
    user.assert_equal(&["shop"]).await?;
    reader.run_next()?.expect(0, &["finished"]).await?;
    assert_in_charge(&user.target, &user.source).await?;
    reader.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_from_mysql_57_to_84() -> Result<()> {
    let user = start_servers([Server::MySql57, Server::MySql84]).await?;
    let players = [
        "SET sql_mode = ''",
        "CREATE TABLE shop.players (id INT PRIMARY KEY, rank INT, day DATE, home POINT) ENGINE = MyISAM",
        "INSERT INTO shop.players VALUES (1, 2, '2020-01-01', NULL), (2, 1, '0000-00-00', NULL)",
    ];
    user.source.run(&players).await?;
    // Each statement is an example of the guide, and the report must contain the text beside it.
    let examples = [
        ("SELECT rank FROM players", "SELECT rank"),
        ("SELECT day FROM players GROUP BY day DESC", "DESC"),
        ("SELECT SQL_CACHE id FROM players", "SQL_CACHE"),
        ("SELECT AsText(home) FROM players", "AsText"),
        ("SELECT @@tx_isolation", "tx_isolation"),
        ("SELECT day, SUM(id) FROM players GROUP BY day", "another order"),
    ];
    let log =
        format!("SET GLOBAL slow_query_log_file = '{}', GLOBAL slow_query_log = ON", user.path("slow.log"));
    let statements = examples.map(|(statement, _)| statement);
    user.source.run(&[&[&log, "USE shop", "SET long_query_time = 0"], &statements[..]].concat()).await?;

    let mut reader = Reader::open("upgrading-mysql", &user, &[])?;
    let mut migration = follow_scripts(&mut reader, &user).await?;
    migration.wait_for(&["Verified", "all equal", "ready to switch"]).await?;
    let report = reader.run_next_on_terminal(1).await?;
    reader.assert_shown(&report)?;
    for (statement, part) in examples {
        ensure!(unwrap_lines(&report).contains(part), "{statement} is not reported");
    }
    reader.run_next()?.expect(0, &["explicit_defaults_for_timestamp"]).await?;
    reader.confirm_next()?.expect(0, &[]).await?;
    assert_in_charge(&user.target, &user.source).await?;
    reader.confirm_next()?.expect(0, &[]).await?;
    user.assert_equal(&["shop"]).await?;
    reader.run_next()?.expect(0, &["finished"]).await?;
    assert_in_charge(&user.source, &user.target).await?;
    migration.expect(0, &["is finished"]).await?;
    reader.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_from_a_replica_of_mysql_57_to_80() -> Result<()> {
    let mut user = start_servers([Server::MySql57, Server::MySql80]).await?;
    user.grant_everything().await?;
    let replica = user.source.start_replica().await?;
    replica.run(&["SET sql_log_bin = 0", "UPDATE shop.orders SET note = 'drifted' WHERE id = 1"]).await?;
    let mut reader = Reader::open("replicas", &user, &[("old-replica", replica.port())])?;
    reader.run_next()?.expect(0, &["all equal"]).await?;
    reader.confirm_next()?.expect(1, &["without a new copy", "drifted"]).await?;
    assert_in_charge(&user.source, &user.target).await?;

    user.target.run(&["UPDATE shop.orders SET note = 'a' WHERE id = 1"]).await?;
    reader.repeat()?.expect(0, &["all equal", "has switched"]).await?;
    user.assert_equal(&["shop"]).await?;
    assert_in_charge(&user.target, &user.source).await?;
    reader.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn night_of_the_switch_on_mariadb() -> Result<()> {
    let user = start_servers([Server::MariaDb; 2]).await?;
    user.grant_everything().await?;
    let migration = user.migrate(&["--objects", "all"])?;
    migration.wait_for(&["ready to switch"]).await?;
    let mut reader = Reader::open("cutover", &user, &[])?;
    reader.export("DM_DATA_DIR", &migration.after("export DM_DATA_DIR=")?);
    reader.run_next()?.expect(0, &["equal"]).await?;
    let checklist = reader.run_next_on_terminal(0).await?;
    reader.assert_shown(&checklist)?;
    let timeline = reader.run_next_on_terminal(0).await?;
    reader.assert_shown(&timeline)?;
    reader.run_next()?.expect(0, &[r#""inCharge": "target""#]).await?;
    assert_in_charge(&user.target, &user.source).await?;
    reader.confirm_next()?.expect(0, &[]).await?;
    user.assert_equal(&["shop"]).await?;
    reader.run_next()?.expect(0, &["finished"]).await?;
    assert_in_charge(&user.source, &user.target).await?;
    reader.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn from_mariadb_to_mysql_80_and_back() -> Result<()> {
    let user = start_servers([Server::MariaDb, Server::MySql80]).await?;
    user.grant_everything().await?;
    let add_device = |id: u8| {
        format!(
            r#"INSERT INTO shop.devices VALUES ('123e4567-e89b-12d3-a456-42665544000{id}', '{{"b": 1.0,  "a": 2}}')"#
        )
    };
    user.source
        .run(&["CREATE TABLE shop.devices (id UUID PRIMARY KEY, settings JSON)", &add_device(1)])
        .await?;
    let mut reader = Reader::open("mariadb-and-mysql", &user, &[])?;
    let refusal = reader.run_next()?.expect(2, &[]).await?;
    reader.assert_shown(&refusal)?;
    reader.run_next_sql(&user.source).await?;
    let mut migration = reader.run_next()?;
    migration.wait_for(&["all equal", "ready to switch"]).await?;
    reader.run_next()?.expect(1, &["JSON"]).await?;
    reader.confirm_next()?.expect(0, &[]).await?;
    assert_in_charge(&user.target, &user.source).await?;
    run_as(&user.target, "app", &add_device(2)).await?;
    reader.confirm_next()?.expect(0, &[]).await?;
    let devices = "SELECT GROUP_CONCAT(id, settings ORDER BY id) FROM shop.devices HAVING COUNT(*) = 2";
    assert_eq!(user.source.value::<String>(devices).await?, user.target.value::<String>(devices).await?);
    reader.run_next()?.expect(0, &["finished"]).await?;
    assert_in_charge(&user.source, &user.target).await?;
    migration.expect(0, &["is finished"]).await?;
    reader.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_migration_is_planned_and_verified_once() -> Result<()> {
    let user = start_servers([Server::MySql57, Server::MySql80]).await?;
    user.grant_everything().await?;
    // The estimate reads only the statistics.
    let statistics = [
        "ALTER TABLE shop.orders STATS_PERSISTENT = 1, STATS_AUTO_RECALC = 0",
        "ANALYZE TABLE shop.orders",
        "UPDATE mysql.innodb_table_stats SET n_rows = 3e9, clustered_index_size = 6e7 WHERE table_name = 'orders'",
        "FLUSH TABLES shop.orders",
        "SET GLOBAL expire_logs_days = 1",
    ];
    user.source.run(&statistics).await?;
    let mut reader = Reader::open("large-databases", &user, &[])?;
    let estimate = reader.run_next()?.expect(0, &[]).await?;
    reader.assert_shown(&estimate)?;
    user.source.run(&["ANALYZE TABLE shop.orders"]).await?;
    reader.run_next()?.expect(0, &["all equal"]).await?;
    let switched = reader.confirm_next()?.expect(0, &["has switched"]).await?;
    reader.assert_shown(&switched)?;
    assert_in_charge(&user.target, &user.source).await?;
    reader.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_is_cleaned_up_and_repeated() -> Result<()> {
    let mut user = start_servers([Server::MariaDb; 2]).await?;
    let flags = ["--objects", "all", "--cutover", "--yes", "--admin", "root"];
    let (mut migration, _) = user.follow_scripts("shop", &flags, 2).await?;
    migration.expect(0, &["has switched"]).await?;
    let mut reader = Reader::open("cleaning-up", &user, &[])?;
    reader.export("DM_DATA_DIR", &migration.after("export DM_DATA_DIR=")?);
    let screen = reader.run_next_on_terminal(0).await?;
    reader.assert_shown(&screen)?;
    let meta_tables =
        "SELECT GROUP_CONCAT(TABLE_NAME) FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'dm_meta'";
    assert_eq!(user.source.value::<Option<String>>(meta_tables).await?, None);
    assert_eq!(user.target.value::<String>(meta_tables).await?, "shop_switched");
    assert_in_charge(&user.target, &user.source).await?;

    let status = reader.run_next_on_terminal(0).await?;
    run_in_client(&user.source, &[], sql_below(&status, "reopens").as_bytes()).await?;
    reader.run_next_sql(&user.target).await?;
    reader.run_next()?.expect(0, &["Copied", "all equal"]).await?;
    assert_in_charge(&user.source, &user.target).await?;
    reader.finish()
}
