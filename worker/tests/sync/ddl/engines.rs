//! Non-transactional tables become InnoDB tables with the same rows on the target.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, SubtaskReport};
use dm_tests::{Database, Flavor, SOURCE_USER, Server};
use mysql_async::prelude::Queryable;
use tokio::task::JoinHandle;

use crate::{
    harness::{
        fixture::{WorkerFixture, assert_no_rows, assert_same_rows, run_pre_check},
        leader::Leader,
    },
    repair::operators::wait_for_stop_point,
};

const TIMEOUT: Duration = Duration::from_secs(120);
const TABLES: [&str; 4] = ["posts", "names", "log", "cache"];

/// Creates MyISAM tables with one, two and no unique keys, and a MEMORY table, each with 2^`doublings` rows.
async fn create_tables(source: &Database, doublings: usize) -> Result<()> {
    let mut statements = vec![
        "SET max_heap_table_size = 268435456, tmp_table_size = 268435456".to_owned(),
        "CREATE DATABASE forum CHARACTER SET latin1".to_owned(),
        "CREATE TABLE forum.posts (id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, v INT, t TEXT, FULLTEXT KEY (t), KEY (v)) \
         ENGINE=MyISAM ROW_FORMAT=DYNAMIC CHECKSUM=1 DELAY_KEY_WRITE=1"
            .to_owned(),
        "CREATE TABLE forum.names (id INT PRIMARY KEY, v INT NOT NULL UNIQUE, t VARCHAR(99)) ENGINE=MyISAM ROW_FORMAT=FIXED".to_owned(),
        "CREATE TABLE forum.log (id INT, v INT, t VARCHAR(99)) ENGINE=MyISAM".to_owned(),
        "CREATE TABLE forum.cache (id INT PRIMARY KEY, v INT, t CHAR(9)) ENGINE=MEMORY".to_owned(),
        "CREATE TABLE forum.safe (id INT PRIMARY KEY, v INT) ENGINE=InnoDB".to_owned(),
        "INSERT INTO forum.posts (v, t) VALUES (1, REPEAT('word ', 20))".to_owned(),
    ];
    for _ in 0..doublings {
        statements.push("INSERT INTO forum.posts (v, t) SELECT v + id, t FROM forum.posts".to_owned());
    }
    for table in &TABLES[1..] {
        let numbered = "SELECT id, id * 2, 'x' FROM forum.posts";
        statements.push(format!("INSERT INTO forum.{table} {numbered}"));
    }
    source.run(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await
}

/// Writes to all tables until `stop` is set. The task returns the number of statements that changed rows.
fn spawn_writer(source: &Database, stop: &Arc<AtomicBool>) -> JoinHandle<Result<u64>> {
    let (opts, stop) = (source.opts(), Arc::clone(stop));
    tokio::spawn(async move {
        let mut conn = mysql_async::Conn::new(opts).await?;
        let (mut n, mut changed) = (0_u64, 0);
        let mut pace = crate::harness::pace::per_second(200);
        while !stop.load(Ordering::Relaxed) {
            pace.tick().await;
            n += 1;
            let (table, id) = (TABLES[(n % 4) as usize], n.wrapping_mul(7919) % 70_000);
            // A statement may fail with a duplicate key, as an application's might.
            let sql = match n % 11 {
                0..=2 => format!("DELETE FROM forum.{table} WHERE id = {id} LIMIT 1"),
                3 | 4 => format!("INSERT INTO forum.{table} (id, v, t) VALUES ({id}, {}, 'new')", 2 * id),
                5 => format!(
                    "UPDATE forum.{table} SET id = id + 70000, v = v + 140000 WHERE id = {id} LIMIT 1"
                ),
                6 => format!(
                    "UPDATE forum.{table} SET id = id - 70000, v = v - 140000 WHERE id > 70000 LIMIT 1"
                ),
                7 => format!("REPLACE INTO forum.{table} (id, v, t) VALUES ({id}, {}, 'again')", 2 * id + 1),
                8 => format!("INSERT INTO forum.safe VALUES ({n}, {id})"),
                _ => format!("UPDATE forum.{table} SET t = 't{n}' WHERE id BETWEEN {id} AND {id} + 5"),
            };
            changed += u64::from(conn.query_drop(sql).await.is_ok() && conn.affected_rows() > 0);
        }
        conn.disconnect().await?;
        Ok(changed)
    })
}

/// Compares all tables. Those in `emptied` must have no rows.
async fn assert_replicated_as_innodb(fixture: &WorkerFixture, emptied: &[&str]) -> Result<()> {
    fixture.wait_caught_up().await?;
    for table in TABLES {
        let sql = format!("SELECT COUNT(*), SUM(CRC32(CONCAT_WS('|', id, v, t))) FROM forum.{table}");
        assert_same_rows(fixture, &sql, &sql).await?;
        let sql = format!("SELECT id, v, t, COUNT(*) FROM forum.{table} GROUP BY id, v, t");
        if emptied.contains(&table) {
            assert_no_rows(fixture, &sql, &sql).await?;
        } else {
            assert_same_rows(fixture, &sql, &sql).await?;
        }
    }
    let sql = "SELECT DISTINCT ENGINE FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'forum'";
    assert_eq!(fixture.target.rows(sql).await?, ["'InnoDB'"]);
    Ok(())
}

async fn load_during_writes(source: Flavor, target: Flavor, interrupt: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    // The manual requires this privilege for non-transactional tables only.
    fixture
        .source
        .run(&["SET sql_log_bin = 0", &format!("GRANT LOCK TABLES ON `%`.* TO {SOURCE_USER}")])
        .await?;
    create_tables(&fixture.source, if interrupt { 16 } else { 14 }).await?;
    fixture.load_first();
    if interrupt {
        // Throttle the load so that it can be interrupted.
        fixture.set_rules("    loader-config-name: l\n", "loaders:\n  l:\n    max-rows-per-second: 40000\n");
    }
    let stop = Arc::new(AtomicBool::new(false));
    let writers = [spawn_writer(&fixture.source, &stop), spawn_writer(&fixture.source, &stop)];
    let leader: Leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let leader = if interrupt {
        let half_done = |s: &SubtaskReport| {
            s.load.as_ref().is_some_and(|l| l.rows_done > 120_000 && l.rows_done < l.rows_total)
        };
        leader.wait_for_subtask("rows are loaded", TIMEOUT, half_done).await?;
        fixture.worker().kill9()?;
        drop(leader);
        fixture.start_worker()?;
        fixture.set_rules("", "");
        let leader = fixture.leader(2).await?;
        leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
        leader
    } else {
        leader
    };
    leader.wait_for_subtask("the load is done", TIMEOUT, |s| s.unit == "Sync").await?;
    stop.store(true, Ordering::Relaxed);
    let mut changed = 0;
    for writer in writers {
        changed += writer.await??;
    }
    assert!(changed > 20, "{changed} changes");
    assert_replicated_as_innodb(&fixture, &[]).await?;
    let log = std::fs::read_to_string(fixture.log_path())?;
    assert!(log.contains("using InnoDB on the target"), "{log}");
    // Changes after the load are replicated too.
    fixture
        .source
        .run(&[
            "UPDATE forum.log SET v = 5 WHERE id < 100",
            "DELETE FROM forum.cache",
            "TRUNCATE forum.names",
        ])
        .await?;
    assert_replicated_as_innodb(&fixture, &["cache", "names"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn non_transactional_tables_are_copied_from_mysql() -> Result<()> {
    load_during_writes(Flavor::MySql, Flavor::MariaDb, false).await
}

/// Replicates DDL on non-transactional tables, and DDL that names an engine unknown to the source.
async fn replicate_engine_ddl(source: Flavor, target: Flavor) -> Result<()> {
    let fixture = WorkerFixture::start(source, target, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let mut conn = fixture.source.conn().await?;
    for sql in [
        "CREATE DATABASE forum",
        "CREATE TABLE forum.a (g INT NOT NULL, n INT NOT NULL AUTO_INCREMENT, engine VARCHAR(9), PRIMARY KEY (g, n)) ENGINE = MyISAM",
        "INSERT INTO forum.a (g) VALUES (1), (1), (2)",
        "ALTER TABLE forum.a ADD t TEXT, ADD FULLTEXT KEY (t), ROW_FORMAT=FIXED",
        "CREATE TABLE forum.h (id INT PRIMARY KEY, v INT, KEY (v) USING BTREE) ENGINE=MEMORY MAX_ROWS=100",
        "INSERT INTO forum.h VALUES (1, 1)",
        "ALTER TABLE forum.h ENGINE=MyISAM",
        "CREATE TABLE forum.copy LIKE forum.h",
        "INSERT INTO forum.copy SELECT * FROM forum.h",
        "SET default_storage_engine = MyISAM",
        "CREATE TABLE forum.d (id INT, v INT)",
        "INSERT INTO forum.d VALUES (1, 1), (1, 1)",
        "SET default_storage_engine = InnoDB, sql_mode = ''",
        "CREATE TABLE forum.unknown (id INT) ENGINE=NoSuchEngine",
        "INSERT INTO forum.unknown VALUES (1)",
        "ALTER TABLE forum.unknown ENGINE=NoSuchEngine, ADD v INT",
    ] {
        conn.query_drop(sql).await.with_context(|| sql.to_owned())?;
    }
    conn.disconnect().await?;
    fixture.wait_caught_up().await?;
    for table in ["a", "h", "copy", "d", "unknown"] {
        let sql = format!("SELECT * FROM forum.{table}");
        assert_same_rows(&fixture, &sql, &sql).await?;
    }
    let sql = "SELECT DISTINCT ENGINE FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'forum'";
    assert_eq!(fixture.target.rows(sql).await?, ["'InnoDB'"]);
    let seen = leader.wait_for_subtask("synced", Duration::from_secs(30), |s| s.sync.is_some()).await?;
    assert!(seen.errors.is_empty() && seen.sync.is_some_and(|s| s.rows_missed == 0));
    Ok(())
}

/// After a restart, MySQL 5.7 logs a DELETE statement for each MEMORY table, in the transaction that first opens it.
#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_mysql_57_empties_its_memory_tables_on_the_target() -> Result<()> {
    const MEMORY_TABLES: [&str; 5] = ["alone", "quoted", "joined_1", "joined_2", "written"];
    // With GTIDs, the source would reject a transaction that writes to tables of both engines.
    let mut fixture = WorkerFixture::start(Server::MySql57, Server::MySql80, false).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE d", "CREATE TABLE d.safe (id INT PRIMARY KEY)"]).await?;
    for table in MEMORY_TABLES {
        let create = format!("CREATE TABLE d.{table} (id INT PRIMARY KEY) ENGINE=MEMORY");
        fixture.source.run(&[&create, &format!("INSERT INTO d.{table} VALUES (1), (2)")]).await?;
    }
    fixture.wait_caught_up().await?;

    // A running worker could be the first to open the tables.
    fixture.pause(&leader).await?;
    fixture.source.stop().await?;
    fixture.source.restart().await?;
    fixture
        .source
        .run(&[
            "INSERT INTO d.alone VALUES (1)",
            "BEGIN",
            "INSERT INTO d.safe VALUES (1)",
            "SELECT * FROM d.joined_1, d.joined_2",
            "INSERT INTO d.safe VALUES (2)",
            "COMMIT",
            "INSERT INTO d.joined_1 VALUES (2)",
            "BEGIN",
            "INSERT INTO d.safe VALUES (3)",
            "SELECT * FROM d.written",
            "INSERT INTO d.written VALUES (7)",
            "COMMIT",
            "SET sql_mode = ANSI_QUOTES",
            "SELECT * FROM d.quoted",
        ])
        .await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    for table in ["alone", "joined_1", "safe"] {
        let sql = format!("SELECT * FROM d.{table}");
        assert_same_rows(&fixture, &sql, &sql).await?;
    }
    for table in ["joined_2", "quoted"] {
        let sql = format!("SELECT * FROM d.{table}");
        assert_no_rows(&fixture, &sql, &sql).await?;
    }

    // The source has logged the new row of `written` before the DELETE, so the task must not vouch for such tables.
    let logged = fixture.source.rows("SHOW BINLOG EVENTS IN 'binlog.000002'").await?;
    let position_of = |text: &str| -> Result<u64> {
        let event = logged.iter().find(|event| event.contains(text)).context("no such event")?;
        Ok(event.split(", ").nth(1).context("no position")?.trim_matches('\'').parse()?)
    };
    assert!(position_of("(d.written)")? < position_of("DELETE FROM `d`.`written`")?);
    let doubted = "SELECT table_name FROM dm_meta.t1_verification WHERE record LIKE '%of the MEMORY table%'";
    assert_eq!(fixture.target.rows(doubted).await?, ["'joined_1'", "'joined_2'", "'written'"]);

    // A client's DELETE with the same text could fire triggers and cascades.
    fixture.source.run(&["SET binlog_format = STATEMENT", "DELETE FROM `d`.`safe`"]).await?;
    wait_for_stop_point(&leader, 36014).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_mysql_57_does_not_empty_an_archive_of_a_memory_table() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql57, Server::MySql80, false).await?;
    let filter = "filters:\n  f: {schema-pattern: d, table-pattern: t, events: [delete], action: Ignore}\n";
    fixture.set_rules("    filter-rules: [f]\n", filter);
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let changes = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY) ENGINE=MEMORY",
        "INSERT INTO d.t VALUES (1), (2)",
        "DELETE FROM d.t WHERE id = 1",
    ];
    fixture.source.run(&changes).await?;
    fixture.wait_caught_up().await?;

    fixture.source.stop().await?;
    fixture.source.restart().await?;
    fixture.source.run(&["INSERT INTO d.t VALUES (3)"]).await?;

    wait_for_stop_point(&leader, 51163).await?;
    assert_eq!(fixture.target.rows("SELECT id FROM d.t").await?, ["'1'", "'2'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pre_check_names_non_transactional_tables() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE forum",
            "CREATE TABLE forum.a (g INT NOT NULL, n INT NOT NULL AUTO_INCREMENT, PRIMARY KEY (g, n)) ENGINE=Aria TRANSACTIONAL=0",
            "INSERT INTO forum.a (g) VALUES (1), (1), (2)",
        ])
        .await?;
    fixture.load_first();
    let items = run_pre_check(&fixture).await?.items;
    let warned = |text: &str| items.iter().any(|i| i.state == "warning" && i.message.contains(text));
    assert!(warned("`forum`.`a` (Aria)") && warned("n of `forum`.`a`"), "{items:?}");
    assert!(items.iter().all(|i| i.state != "failure"), "{items:?}");
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["INSERT INTO forum.a (g) VALUES (1), (2)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM forum.a", "SELECT * FROM forum.a").await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn ddl_on_non_transactional_tables_from_mariadb() -> Result<()> {
        replicate_engine_ddl(Flavor::MariaDb, Flavor::MySql).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_load_of_non_transactional_tables_resumes() -> Result<()> {
        load_during_writes(Flavor::MariaDb, Flavor::MariaDb, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn non_transactional_tables_are_copied_from_mariadb() -> Result<()> {
        load_during_writes(Flavor::MariaDb, Flavor::MySql, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ddl_on_non_transactional_tables_from_mysql() -> Result<()> {
        replicate_engine_ddl(Flavor::MySql, Flavor::MariaDb).await
    }
}
