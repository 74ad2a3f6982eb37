//! Lets the differential test observe a task with `auto-repair`.
use std::{
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    time::Duration,
};

use anyhow::Result;
use dm_proto::{
    error::Code,
    worker::{ProcessError, SubtaskReport},
};
use dm_tests::pairs;

use super::regressions::assert_outcomes;
use crate::harness::{fixture::WorkerFixture, leader::Leader};

/// Waits for the end of the healing. A task that gives up reports the table first, and its error once it has stopped.
pub(super) async fn wait_for_result(leader: &Leader) -> Result<SubtaskReport> {
    let report = leader.wait_until_healed().await?;
    if !report.findings.iter().any(|finding| finding.message.contains("healing has failed twice")) {
        return Ok(report);
    }
    leader
        .wait_for_subtask("the task to stop", Duration::from_secs(60), |subtask| !subtask.errors.is_empty())
        .await
}

/// Returns the task's error, or else its finding about a table that it has left to the user.
pub(super) fn needs_operator(report: SubtaskReport) -> Option<ProcessError> {
    let codes = [Code::TablesDiffer, Code::VerificationNeeded].map(Code::number);
    // The oracle must still see a difference that only the background verification has noticed.
    let is_only_reported = report
        .verification
        .as_ref()
        .is_some_and(|tables| tables.outdated == 0 && tables.different == tables.found_in_background);
    let findings =
        report.findings.into_iter().filter(|finding| codes.contains(&finding.code) && !is_only_reported);
    report.errors.into_iter().chain(findings).next()
}

/// Returns whether a task has stopped because its target cannot store the source's definition or rows.
pub(super) fn is_unstorable(error: &ProcessError, script: &[String]) -> bool {
    let codes = [Code::DefinitionRejected, Code::ValueNotRepresentable].map(Code::number);
    // MariaDB can store a system-versioned table, which only the product rejects.
    let rejects_table = error.workaround.contains("the target cannot create")
        || error.raw_cause.contains("SYSTEM VERSIONING");
    let lacks_collation = script.iter().any(|line| line.starts_with("-- warning collations"));
    codes.contains(&error.code)
        || rejects_table
        || error.raw_cause.contains("Check constraint")
        || error.message.starts_with("cannot create ")
        || error.message.contains("only a MariaDB target supports sequences")
        || (lacks_collation && error.raw_cause.contains("Duplicate entry"))
}

/// Returns the source names of the tables that the status shows as outdated or different.
pub(super) fn unverified_tables(report: &SubtaskReport) -> Vec<String> {
    let tables = report.verification.iter().flat_map(|verification| &verification.tables);
    tables
        .filter(|table| table.state != "never-verified")
        .map(|table| table.table.replacen("r1.", "d1.", 1))
        .collect()
}

/// Returns the repairs and rebuilds that the worker has logged after `offset`, as comments of a script.
pub(super) fn read_remedies(fixture: &WorkerFixture, offset: &mut u64) -> Result<Vec<String>> {
    let mut log = File::open(fixture.log_path())?;
    let mut new = Vec::new();
    log.seek(SeekFrom::Start(*offset))?;
    *offset += log.read_to_end(&mut new)? as u64;
    let new = String::from_utf8_lossy(&new);
    let messages = [
        "repairing rows",
        "rebuilding a table",
        "cannot rebuild a table",
        "cannot verify the changed",
        "changed in more than",
    ];
    let remedy =
        |line: &str| Some(format!("-- {}", &line[messages.iter().find_map(|text| line.find(text))?..]));
    Ok(new.lines().filter_map(remedy).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_that_mysql_lacks_are_healed() -> Result<()> {
    let partitioned = "heal
        CREATE TABLE t (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (3), PARTITION b VALUES LESS THAN (9))
        INSERT INTO t VALUES (1), (5)
        start
        ALTER TABLE t CONVERT PARTITION b TO TABLE u
        compare
        ALTER TABLE t CONVERT TABLE u TO PARTITION c VALUES LESS THAN (7)";
    let transient = "heal
        start
        pause
        CREATE TABLE t (a INET6) ;; INSERT INTO t VALUES ('::1') ;; CREATE TABLE u LIKE t ;; DROP TABLE t
        ALTER TABLE u MODIFY a TEXT ;; INSERT INTO u VALUES ('x')";
    let converted = "heal
        CREATE TABLE t (id INT PRIMARY KEY) ;; INSERT INTO t VALUES (1)
        start
        ALTER TABLE t ADD c TEXT DEFAULT (_latin1 X'E9') ;; ALTER TABLE t ALTER c SET DEFAULT NULL";
    let cases = [
        ("a default that the source corrupts", "equal", converted),
        ("a partition becomes a table", "equal", partitioned),
        ("a type that is gone again", "equal", transient),
    ];
    assert_outcomes(pairs::MARIADB_TO_80, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn later_changes_of_an_unverified_table_need_no_operator() -> Result<()> {
    let deleted = "heal
        route
        CREATE TABLE t (id INT PRIMARY KEY) ;; INSERT INTO t VALUES (1), (2), (3)
        start
        pause
        ALTER TABLE t ADD token CHAR(36) DEFAULT (UUID()) ;; DELETE FROM t WHERE id > 1";
    let dropped = "heal
        CREATE TABLE t (id INT) PARTITION BY LIST (id) (PARTITION a VALUES IN (1), PARTITION b VALUES IN (2))
        start
        ALTER TABLE t CONVERT PARTITION b TO TABLE u
        DROP DATABASE d1";
    let cases =
        [("a DELETE that misses", "equal", deleted), ("a dropped converted partition", "equal", dropped)];
    assert_outcomes(pairs::MARIADB_TO_MARIADB, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn healing_needs_no_privilege_beyond_those_of_the_pre_check() -> Result<()> {
    let script = "heal
        target-grant SELECT, INSERT, UPDATE, DELETE, CREATE ON *.*
        CREATE TABLE p (id INT PRIMARY KEY)
        CREATE TABLE t (a INT, b INT, c VARCHAR(3), FOREIGN KEY (a) REFERENCES p (id), FOREIGN KEY (b) REFERENCES p (id))
        start
        ALTER TABLE t ADD d INT";
    let rebuilt = script
        .replace("CREATE ON", "CREATE, DROP ON")
        .replace("ADD d INT", "MODIFY c MEDIUMTEXT, CONVERT TO CHARSET utf8mb4");
    assert_outcomes(pairs::MYSQL_57_TO_80, &[("verified", "equal", script), ("rebuilt", "equal", &rebuilt)])
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn negative_zeros_and_truncated_generated_values_need_no_operator() -> Result<()> {
    let truncated = |column: &str| {
        let insert = "INSERT IGNORE INTO t (c) VALUES ('\"中文\"')";
        format!(
            "CREATE TABLE t (id SERIAL, c {column}, g TINYINT AS (LENGTH(c) * 100) STORED) ;; {insert}\nstart\n{insert}"
        )
    };
    let cases = [
        (
            "loaded JSON",
            "equal",
            "CREATE TABLE t (j JSON) ;; INSERT INTO t VALUES ('[-0.0]'), ('-0.0')\nstart",
        ),
        ("gbk", "equal", &truncated("TEXT CHARSET gbk")),
        ("utf16", "equal", &truncated("TEXT CHARSET utf16")),
    ];
    assert_outcomes(pairs::MYSQL_57_TO_80, &cases).await?;
    let cases = [
        ("default", "equal", "heal\nstart\nCREATE TABLE t (f DOUBLE DEFAULT -0e0)"),
        ("JSON", "equal", &truncated("JSON")),
    ];
    assert_outcomes(pairs::MYSQL_80_TO_MARIADB, &cases).await
}
