//! Lets the differential test judge the background verification.
use std::{
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    time::Duration,
};

use anyhow::{Context as _, Result};
use dm_tests::{BackgroundLog, pairs, wait_until};
use mysql_async::{Conn, Row, Value, prelude::Queryable as _};

use super::{outcome::Outcome, servers::Servers};

const PASS_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for one more complete pass, and returns the alarms after `offset` in the worker's log. The oracle has found no
/// difference at any comparison of the case, so an alarm is false unless the oracle cannot see its cause.
pub(super) async fn find_false_alarms(servers: &Servers, offset: u64) -> Result<Vec<String>> {
    let wanted = read_log(servers, offset)?.passes + 2;
    let is_off = || {
        let background = servers.report().and_then(|report| report.verification?.background);
        background.is_some_and(|background| background.state == "off")
    };
    wait_until(PASS_TIMEOUT, "a complete pass", async || {
        Ok(is_off() || read_log(servers, offset)?.passes >= wanted)
    })
    .await?;

    let mut false_alarms = Vec::new();
    for line in read_log(servers, offset)?.alarms {
        if !differs_for_applications(servers, &line).await? {
            false_alarms.push(format!("false alarm: {line}"));
        }
    }
    Ok(false_alarms)
}

/// Returns whether the table of an alarm has virtual columns whose values depend on a global variable that the case has
/// changed. An application then reads other values on each server. The oracle cannot see that, because its sessions keep
/// the default variables.
async fn differs_for_applications(servers: &Servers, alarm: &str) -> Result<bool> {
    let (_, rest) = alarm.split_once("[table=").context("the alarm names no table")?;
    let (on_target, _) = rest.split_once("] [").context("the alarm names no table")?;
    let on_target = on_target.trim_matches('"');
    let on_source = on_target.replace("`r1`.", "`d1`.");

    let mut changes = Vec::new();
    for (server, table) in
        [(&servers.fixture.source, on_source.as_str()), (&servers.fixture.target, on_target)]
    {
        let mut conn = server.conn().await?;
        conn.query_drop("SET sql_select_limit = 1000000, sql_big_selects = 1").await?;
        let Some(inherited) = reopen_and_read(&mut conn, table).await? else { return Ok(false) };
        conn.query_drop("SET default_week_format = 0, div_precision_increment = 4, lc_time_names = 'en_US'")
            .await?;
        let default = reopen_and_read(&mut conn, table).await?;
        changes.push(Some(inherited) != default);
    }
    Ok(changes.contains(&true))
}

/// Returns a table's rows, or `None` if it has been dropped. A server binds the variables when a session opens the table.
async fn reopen_and_read(conn: &mut Conn, table: &str) -> Result<Option<Vec<Vec<Value>>>> {
    const NO_SUCH_TABLE: [u16; 2] = [1049, 1146];
    conn.query_drop(format!("FLUSH LOCAL TABLES {table}")).await?;
    match conn.query::<Row, _>(format!("SELECT * FROM {table}")).await {
        Err(mysql_async::Error::Server(error)) if NO_SUCH_TABLE.contains(&error.code) => Ok(None),
        rows => Ok(Some(rows?.into_iter().map(Row::unwrap).collect())),
    }
}

/// Returns the worker's log after `offset`.
pub(super) fn read_log_text(servers: &Servers, offset: u64) -> Result<String> {
    let mut file = File::open(servers.fixture.log_path())?;
    let mut text = Vec::new();
    file.seek(SeekFrom::Start(offset))?;
    file.read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

fn read_log(servers: &Servers, offset: u64) -> Result<BackgroundLog> {
    let mut log = BackgroundLog::default();
    log.read(&read_log_text(servers, offset)?);
    Ok(log)
}

/// The oracle does not compare the marker table, so it takes a true alarm about that table for a false one.
#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_fails_a_case_that_ends_equal() -> Result<()> {
    let mut servers = Servers::start(pairs::MARIADB_TO_MARIADB, true).await?;
    let script = "verify
        CREATE DATABASE d1;; CREATE TABLE d1.t (id INT PRIMARY KEY)
        start";
    assert!(matches!(servers.replay(script).await?, Outcome::Equal));

    let outcome = servers.replay(&format!("{script}\non-target DELETE FROM marker.m")).await?;
    assert!(
        matches!(&outcome, Outcome::Different(found) if found[0].starts_with("false alarm")),
        "{outcome}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_about_a_virtual_column_that_applications_read_differently_is_true() -> Result<()> {
    let mut servers = Servers::start(pairs::MARIADB_TO_MARIADB, true).await?;
    let script = "verify
        target-global default_week_format = 3
        CREATE DATABASE d1;; CREATE TABLE d1.t (id INT PRIMARY KEY, day DATE, week INT AS (WEEK(day)))
        INSERT INTO d1.t (id, day) VALUES (1, '2025-01-15')
        start";

    assert!(matches!(servers.replay(script).await?, Outcome::Equal));
    assert_eq!(read_log(&servers, 0)?.alarms.len(), 1);
    Ok(())
}
