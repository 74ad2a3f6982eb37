//! Findings about missed rows, failed resumes and the health of a source.
use anyhow::{Result, ensure};
use dm_proto::{
    FindingKind,
    pb::{SourceHealth, SubtaskState},
};
use dm_tests::{DatabaseOptions, Migration, pairs::MARIADB_TO_MARIADB, wait_until, within};

use super::commands::{AdviceCommands as _, TABLE, TIMEOUT, prepare, run, start};

#[tokio::test]
async fn missed_rows_are_named() -> Result<()> {
    let m = start(MARIADB_TO_MARIADB).await?;
    run(&m.target, "DELETE FROM $t WHERE id = 2").await?;
    run(&m.source, "UPDATE $t SET `resume-task` = 'confidential' WHERE id = 2").await?;
    let finding = m.wait_finding(FindingKind::RowsMissed, &format!("{TABLE}: 1")).await?;
    let log = m.cluster.member(&m.cluster.names(false)[0])?.log_text()?;
    ensure!(log.contains(&format!("{TABLE} with `id`=2")) && !log.contains("confidential"), "{log}");
    m.follow(&finding.advice).await?;
    m.wait_recovered().await
}

#[tokio::test]
async fn a_resume_without_a_repair_keeps_the_incident() -> Result<()> {
    let m = start(MARIADB_TO_MARIADB).await?;
    run(&m.target, "INSERT INTO $t (id, n) VALUES (3, 0)").await?;
    run(&m.source, "INSERT INTO $t (id, n) VALUES (3, 3)").await?;
    let first = m.wait_finding(FindingKind::TaskError, "1062").await?;
    // The lock prolongs the time in which the unit runs without an error.
    let mut holder = Some(run(&m.target, "LOCK TABLES $t WRITE").await?);
    let observe = async {
        loop {
            let overview = m.overview().await?;
            let state = overview.subtasks[0].state();
            match state {
                SubtaskState::Blocked => holder = None,
                // An overloaded machine delays the reports.
                SubtaskState::StateUnknown => {}
                _ => ensure!(
                    state != SubtaskState::Replicating
                        && overview
                            .findings
                            .iter()
                            .any(|f| (f.code, f.since_ms) == (first.code, first.since_ms)),
                    "{overview:#?}"
                ),
            }
            if state == SubtaskState::Failed && holder.is_none() {
                return anyhow::Ok(());
            }
        }
    };
    tokio::try_join!(within(TIMEOUT, "the second failure", observe), m.operate("resume-task"))?;

    run(&m.target, "DELETE FROM $t WHERE id = 3").await?;
    m.run_in_shell(&first.remedies.iter().find(|remedy| remedy.action == "resume").unwrap().command).await?;
    m.wait_recovered().await?;
    ensure!(m.overview().await?.findings.iter().all(|finding| finding.code != first.code));
    Ok(())
}

async fn wait_health(m: &Migration, health: SourceHealth) -> Result<()> {
    wait_until(TIMEOUT, health.as_str_name(), async || {
        let overview = m.overview().await?;
        let has_finding = overview.findings.iter().any(|f| f.kind() == Some(FindingKind::SourceUnhealthy));
        Ok(overview.sources[0].health() == health && has_finding == (health == SourceHealth::Unhealthy))
    })
    .await
}

#[tokio::test]
async fn the_health_of_a_source_follows_its_server() -> Result<()> {
    let mut m = prepare(MARIADB_TO_MARIADB, DatabaseOptions::default()).await?;
    wait_health(&m, SourceHealth::HealthUnknown).await?;
    m.begin().await?;
    m.wait_recovered().await?;
    // A paused task has no error, so only the worker's poll can notice the outage.
    for command in ["query-status", "pause-task"] {
        wait_health(&m, SourceHealth::Healthy).await?;
        m.operate(command).await?;
        m.source.stop().await?;
        m.operate("query-status").await?;
        wait_health(&m, SourceHealth::Unhealthy).await?;
        m.follow(&m.wait_finding(FindingKind::SourceUnhealthy, "cannot connect").await?.advice).await?;
        m.source.restart().await?;
    }
    wait_health(&m, SourceHealth::Healthy).await?;
    m.operate("stop-task").await?;
    wait_health(&m, SourceHealth::HealthUnknown).await
}
