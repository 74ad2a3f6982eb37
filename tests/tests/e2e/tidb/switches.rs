//! Tests that each switch of the stand-in breaks a client that relies on a feature that TiDB lacks. The other
//! modules run the product with the switches enabled.
use anyhow::{Result, ensure};
use dm_tests::{StandIn, Switch, wait_until};
use futures::{StreamExt as _, stream};
use mysql_async::{Conn, Opts, OptsBuilder, Row, prelude::Queryable as _};

use super::commands::{TIMEOUT, TargetCommands as _, sorted_rows, start_stand_in};

const LOAD: &str = "LOAD DATA LOCAL INFILE 'rows' INTO TABLE d.t (id)";

/// Runs `sql`, and returns the first value of the result, the server's error number, or `lost` for any other
/// error.
async fn first_value_or_error(conn: &mut Conn, sql: &str) -> String {
    conn.set_infile_handler(async { Ok(stream::iter([Ok("1\n".into())]).boxed()) });
    let query = async {
        let row: Option<Row> = conn.query_first(sql).await?;
        Ok(row.and_then(|row| row.get::<Option<String>, _>(0)?).unwrap_or_default())
    };
    query.await.unwrap_or_else(|error| match error {
        mysql_async::Error::Server(error) => error.code.to_string(),
        _ => "lost".to_owned(),
    })
}

/// Returns the requests that demonstrate `switch`, and the result of the last one with the switch off and on.
/// A request that starts with `+` uses a second connection.
fn switch_test_case(switch: Switch) -> Option<(Vec<&'static str>, [&'static str; 2])> {
    Some(match switch {
        Switch::EagerSubqueries => (vec!["SET @a = IF(1, 1, (SELECT 1 UNION ALL SELECT 2))"], ["", "1242"]),
        Switch::ParseFirst => (vec!["SET @a = 1; nonsense", "SELECT @a"], ["1", ""]),
        Switch::SeveralServers => (vec!["SELECT @@hostname = CONCAT('tidb-', CONNECTION_ID())"], ["0", "1"]),
        Switch::WideIds => (vec!["SELECT CONNECTION_ID() < 1 << 32"], ["1", "0"]),
        Switch::SilentKill => (vec!["KILL 999999"], ["1094", ""]),
        Switch::AnonymousLocks => {
            (vec!["+SELECT GET_LOCK('a', 60)", "SELECT IS_USED_LOCK('a') > 1"], ["1", "0"])
        }
        Switch::FadingLocks => (vec!["+SELECT GET_LOCK('b', 60)", "SELECT GET_LOCK('b', 4)"], ["0", "1"]),
        Switch::UncountedLoad => (vec![LOAD, "SELECT ROW_COUNT()"], ["1", "0"]),
        Switch::CommittingLoad => (vec!["BEGIN", LOAD, "ROLLBACK", "SELECT COUNT(*) FROM d.t"], ["0", "1"]),
        Switch::JobList => (
            vec![
                "DROP /* m */ TABLE d.t",
                "SELECT STATE FROM information_schema.ddl_jobs WHERE QUERY LIKE '% m %'",
            ],
            ["1109", "synced"],
        ),
        Switch::SeparateChanges => (vec!["ALTER TABLE d.t ADD b INT, ADD c INT AFTER b"], ["", "1054"]),
        Switch::FewCollations => (vec!["SET collation_server = 255"], ["", "1273"]),
        Switch::OldCollations => (vec!["ALTER TABLE d.t COLLATE utf8mb4_0900_ai_ci"], ["", "1273"]),
        Switch::BinaryDefaults => (
            vec!["ALTER TABLE d.t ADD c TEXT CHARSET utf8mb4", "SELECT COLLATION(MAX(c)) FROM d.t"],
            ["utf8mb4_0900_ai_ci", "utf8mb4_bin"],
        ),
        Switch::RawLatin1 => (
            vec![
                "ALTER TABLE d.t ADD c TEXT CHARSET latin1",
                "INSERT INTO d.t VALUES (1, '', _latin1 X'E9')",
            ],
            ["", "1366"],
        ),
        Switch::RowLimit => (vec!["INSERT INTO d.t VALUES (1, REPEAT('x', 7000000))"], ["", "8025"]),
        Switch::CommitConflicts => (vec!["COMMIT"; 11], ["", "8028"]),
        Switch::UnknownCommits => (vec!["COMMIT"; 53], ["", "lost"]),
        Switch::FoldedNames => (vec!["CREATE TABLE d.u (a INT)", "CREATE TABLE d.U (a INT)"], ["", "1050"]),
        Switch::NoGapLocks => (
            vec![
                "+BEGIN; SELECT * FROM d.t FOR UPDATE",
                "SET innodb_lock_wait_timeout = 1",
                "INSERT INTO d.t VALUES (1, '')",
            ],
            ["1205", ""],
        ),
        Switch::OptimisticBegin => (vec!["BEGIN", "SELECT * FROM d.t FOR UPDATE"], ["", "1105"]),
        Switch::AutoRandom => (
            vec!["CREATE TABLE d.u (a BIGINT /*T! AUTO_RANDOM */)", "INSERT INTO d.u VALUES (1)"],
            ["", "8216"],
        ),
        Switch::VisibleColumns => {
            (vec!["CREATE TABLE d.u (a INT, b INT /*!80023 INVISIBLE */)"], ["", "1064"])
        }
        Switch::MislistedParents => (
            vec![
                "SET foreign_key_checks = 0",
                "ALTER TABLE d.t ADD FOREIGN KEY (id) REFERENCES e.p (id)",
                "SELECT UNIQUE_CONSTRAINT_SCHEMA FROM information_schema.REFERENTIAL_CONSTRAINTS",
            ],
            ["e", "d"],
        ),
        Switch::NoForeignKeys => (vec!["SELECT @@GLOBAL.tidb_enable_foreign_key"], ["1", "0"]),
        Switch::NumbersAsLabels => (
            vec![
                "CREATE TABLE d.u (e ENUM('0', '1'))",
                "INSERT INTO d.u VALUES ('0')",
                "UPDATE d.u SET e = 1",
                "SELECT e FROM d.u",
            ],
            ["0", "1"],
        ),
        Switch::KeptConstraints => (
            vec![
                "CREATE TABLE d.u (a INT, UNIQUE KEY k (a))",
                "ALTER TABLE d.u DROP CONSTRAINT k",
                "INSERT INTO d.u VALUES (1), (1)",
            ],
            ["", "1062"],
        ),
        Switch::OtherPartitions => (
            vec![
                "CREATE TABLE d.u (a INT) PARTITION BY LINEAR HASH (a) PARTITIONS 3",
                "INSERT INTO d.u VALUES (3)",
                "ALTER TABLE d.u TRUNCATE PARTITION p0",
                "SELECT COUNT(*) FROM d.u",
            ],
            ["1", "0"],
        ),
        Switch::CascadeTimestamps => (
            vec![
                "CREATE TABLE d.u (t INT, at DATETIME ON UPDATE NOW(), FOREIGN KEY (t) REFERENCES d.t (id) ON UPDATE CASCADE)",
                "INSERT INTO d.t VALUES (1, '')",
                "INSERT INTO d.u VALUES (1, NULL)",
                "UPDATE d.t SET id = 2 WHERE id = 1",
                "SELECT at IS NULL FROM d.u",
            ],
            ["1", "0"],
        ),
        Switch::ForgottenTls => (
            vec![
                "CREATE USER IF NOT EXISTS tls REQUIRE SSL",
                "ALTER USER tls ACCOUNT UNLOCK",
                "SELECT ssl_type FROM mysql.user WHERE User = 'tls'",
            ],
            ["ANY", ""],
        ),
        Switch::NearestDoubles => (
            vec![
                "CREATE TABLE d.u (a DOUBLE(10,2))",
                "INSERT INTO d.u VALUES (1.14)",
                "SELECT a + 0e0 FROM d.u",
            ],
            ["1.1400000000000001", "1.14"],
        ),
        Switch::UnsignedZeros => (
            vec!["CREATE TABLE d.u (a DOUBLE)", "INSERT INTO d.u VALUES (-0e0)", "SELECT a FROM d.u"],
            ["-0", "0"],
        ),
        Switch::RequiredDefaults => (
            vec!["CREATE TABLE d.u (a INT, g INT AS (a + 1) STORED NOT NULL)", "UPDATE d.u SET g = DEFAULT"],
            ["", "1364"],
        ),
        Switch::NoDatadir => (vec!["SELECT @@datadir IS NULL"], ["0", "1193"]),
        Switch::SingleTransactionOption => {
            (vec!["START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY"], ["", "1064"])
        }
        Switch::NoFulltextIndex => (vec!["CREATE FULLTEXT INDEX f ON d.t (v)"], ["", "8200"]),
        Switch::StatisticsTimeouts => (vec!["DELETE FROM d.t", "SELECT @@warning_count"], ["0", "1"]),
        // These switches need a killed client or a large request. See `ddl_jobs`, `limits` and the test
        // below.
        Switch::DetachedDdl | Switch::KillCancelsJob | Switch::TransactionLimit | Switch::OrphanedPackets => {
            return None;
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn each_switch_changes_what_a_client_sees() -> Result<()> {
    let (mysql, ..) = start_stand_in(&[]).await?;
    for (switch, (requests, expected)) in
        Switch::ALL.iter().filter_map(|switch| Some((*switch, switch_test_case(*switch)?)))
    {
        for (on, expected) in [false, true].into_iter().zip(expected) {
            mysql
                .run(&[
                    "DROP DATABASE IF EXISTS d",
                    "CREATE DATABASE d",
                    "CREATE TABLE d.t (id INT PRIMARY KEY, v LONGTEXT)",
                ])
                .await?;
            let tidb = StandIn::start(mysql.port(), &[]).await?;
            tidb.set(Switch::FewCollations, switch == Switch::OldCollations);
            tidb.set(switch, on);
            let opts: Opts = OptsBuilder::from_opts(mysql.opts()).tcp_port(tidb.port()).into();
            let mut conns = [Conn::new(opts.clone()).await?, Conn::new(opts).await?];
            let mut last = String::new();
            for request in &requests {
                last = first_value_or_error(
                    &mut conns[usize::from(request.starts_with('+'))],
                    request.trim_start_matches('+'),
                )
                .await;
            }
            assert_eq!(last, expected, "{switch:?} {on}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fence_rejects_a_request_that_outlives_its_worker() -> Result<()> {
    let (mysql, tidb, opts) = start_stand_in(&Switch::tidb_8()).await?;
    super::commands::with_target(opts, async |m| {
        m.run_on_source(&["CREATE TABLE t (v INT)"]).await?;
        m.start_task_with("", "").await?;
        m.wait_for_status("\"synced\":true").await?;
        tidb.hold_statement("`lane` = 0 AND `epoch`");
        m.run_on_source(&["INSERT INTO t VALUES (1)"]).await?;
        wait_until(TIMEOUT, "the request to reach the target", async || Ok(tidb.is_holding())).await?;
        m.kill_worker().await?;
        m.assert_tables_equal(&["t"]).await?;
        let before = tidb.hits(Switch::OrphanedPackets);
        tidb.release();
        wait_until(TIMEOUT, "the request's swap and guard", async || {
            Ok(tidb.hits(Switch::OrphanedPackets) >= before + 2)
        })
        .await?;
        // If the request's transaction has locked the lane's row, this waits until it ends.
        sorted_rows(&mysql.opts(), &format!("SELECT 1 FROM {}_meta.t_lane FOR UPDATE", m.database())).await?;
        ensure!(m.query_target("SELECT v FROM ~.t").await? == ["'1'"], "the row was applied twice");
        Ok(())
    })
    .await
}
