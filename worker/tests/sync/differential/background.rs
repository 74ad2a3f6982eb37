//! Lets the differential test judge the background verification.
use std::{
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    time::Duration,
};

use anyhow::Result;
use dm_tests::{BackgroundLog, pairs, wait_until};

use super::{outcome::Outcome, servers::Servers};

const PASS_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for one more complete pass, and returns the alarms after `offset` in the worker's log. The oracle has found no
/// difference at any comparison of the case, so each alarm is false.
pub async fn find_false_alarms(servers: &Servers, offset: u64) -> Result<Vec<String>> {
    let wanted = read_log(servers, offset)?.passes + 2;
    let is_off = || {
        let background = servers.report().and_then(|report| report.verification?.background);
        background.is_some_and(|background| background.state == "off")
    };
    wait_until(PASS_TIMEOUT, "a complete pass", async || {
        Ok(is_off() || read_log(servers, offset)?.passes >= wanted)
    })
    .await?;
    Ok(read_log(servers, offset)?.alarms.into_iter().map(|line| format!("false alarm: {line}")).collect())
}

fn read_log(servers: &Servers, offset: u64) -> Result<BackgroundLog> {
    let mut file = File::open(servers.fixture.log_path())?;
    let mut text = Vec::new();
    file.seek(SeekFrom::Start(offset))?;
    file.read_to_end(&mut text)?;

    let mut log = BackgroundLog::default();
    log.read(&String::from_utf8_lossy(&text));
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
