//! Tracks DDL on servers such as TiDB, whose DDL jobs outlive their connection. Each statement carries a
//! marker, so that its outcome can be read from the server's job list.

use crate::ddl::{DdlJobState, DdlJobs};
use crate::error::{Operation, TargetError};
use crate::link::Link;
use crate::profile::Guard;
use crate::spec::TargetSpec;

/// The progress of one DDL statement according to the server's job list.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct JobProgress {
    /// The number of executed parts.
    pub(crate) executed: usize,
    /// The id and state of an unfinished job.
    pub(crate) running: Option<(u64, DdlJobState)>,
}

impl DdlJobs {
    /// Splits a statement that has never been sent into parts if necessary, and assigns it a random marker.
    pub(crate) fn new(spec: &TargetSpec, sql: &[u8]) -> Self {
        let parts = std::str::from_utf8(sql).map(spec.split_ddl).unwrap_or_default();
        Self { marker: format!("raft-dm:{:032x}", rand::random::<u128>()), parts, ..Self::default() }
    }

    /// Records `link` as the only connection that may send this DDL statement or its parts.
    pub(crate) async fn bind_to_connection(
        self,
        link: &mut Link,
        spec: &TargetSpec,
    ) -> Result<Self, TargetError> {
        let own = "SELECT ID, HOST FROM information_schema.processlist WHERE ID = CONNECTION_ID()";
        let (connection, client) =
            link.first(own, spec.limits.statement).await?.ok_or_else(|| session_moved_error(link))?;
        Ok(Self { connection, client, ..self })
    }

    /// Returns a request for each remaining part, or for `unsplit` if there are no parts.
    ///
    /// A proxy may move an idle session to another connection, which no later owner would wait for. The guard
    /// aborts the request on such a connection.
    pub(crate) fn remaining_requests(&self, unsplit: &[u8], guard: Guard) -> Vec<Vec<u8>> {
        let guard = guard.text(&[("CONNECTION_ID()", self.connection)]);
        let parts = if self.parts.is_empty() {
            vec![unsplit]
        } else {
            self.parts.iter().map(String::as_bytes).collect()
        };

        let marked = |(number, sql): (usize, &[u8])| {
            // The marker follows the first keyword, so that the server keeps it in the statement's text.
            let (verb, rest) = sql.split_at(sql.iter().take_while(|b| b.is_ascii_alphabetic()).count());
            [guard.as_bytes(), b";", verb, format!(" /* {}.{number} */", self.marker).as_bytes(), rest]
                .concat()
        };
        parts.into_iter().enumerate().skip(self.executed).map(marked).collect()
    }

    /// Adds the executed and the remaining parts to the error of `part`, unless no part has been executed. An operator
    /// who skips or replaces the statement needs to know the table's state.
    pub(crate) fn add_progress_to_error(&self, part: usize, mut error: TargetError) -> TargetError {
        if let TargetError::Sql { context, .. } = &mut error
            && let Some((done @ [_, ..], left)) = self.parts.split_at_checked(part)
        {
            context.operation = Operation::DdlPart { executed: done.join("; "), remaining: left.join("; ") };
        }
        error
    }

    /// Computes the progress from the id, state and SQL of the statement's jobs.
    fn progress_from_rows(&self, mut rows: Vec<(u64, String, Vec<u8>)>) -> JobProgress {
        // The subjobs of a multi-change ALTER follow their job, with the same id but their own states.
        rows.dedup_by_key(|(id, ..)| *id);

        let mut listed = JobProgress::default();
        for (id, state, text) in rows {
            let text = String::from_utf8_lossy(&text);
            let number =
                (0..self.parts.len()).find(|number| text.contains(&format!("{}.{number} ", self.marker)));
            match state.as_str() {
                // All earlier parts have succeeded, including those that needed no job.
                "synced" => listed.executed = listed.executed.max(number.unwrap_or(0) + 1),
                "cancelled" | "rollback done" => {}
                "paused" => listed.running = Some((id, DdlJobState::Paused)),
                _ => listed.running = Some((id, DdlJobState::Active(state))),
            }
        }
        listed
    }
}

/// Returns the error for a session that a proxy has moved to another connection.
pub(crate) fn session_moved_error(link: &Link) -> TargetError {
    TargetError::connection_unusable(link.role, "the session was moved to another server")
}

/// Reads the progress of `jobs` from `information_schema.ddl_jobs`.
pub(crate) async fn read_job_progress(
    link: &mut Link,
    spec: &TargetSpec,
    jobs: &DdlJobs,
) -> Result<JobProgress, TargetError> {
    let pattern = crate::literal::text_literal(&format!("%{}%", jobs.marker));
    let sql =
        format!("SELECT JOB_ID, STATE, QUERY FROM information_schema.ddl_jobs WHERE QUERY LIKE {pattern}");
    Ok(jobs.progress_from_rows(link.rows(&sql, spec.limits.statement).await?))
}

/// Returns whether the connection that may send the DDL of `jobs` is still open. Returns `None` if it was not
/// found but a server of the cluster did not respond.
pub(crate) async fn is_sender_connected(
    link: &mut Link,
    spec: &TargetSpec,
    jobs: &DdlJobs,
) -> Result<Option<bool>, TargetError> {
    let sql =
        format!("SELECT HOST FROM information_schema.cluster_processlist WHERE ID = {}", jobs.connection);
    let found = link.rows::<String>(&sql, spec.limits.statement).await?.contains(&jobs.client);

    // A server that does not respond causes only a warning, so the connection is known to be closed only if the query
    // raised no warning.
    let is_certain = found || link.warnings() == 0;
    Ok(if is_certain { Some(found) } else { None })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Targets store this format, so it must stay readable.
    const STORED: &str =
        r#"{"marker":"m","connection":7,"client":"h:1","parts":["ALTER a","ALTER b","ALTER c"]}"#;

    #[test]
    fn only_remaining_parts_are_sent() {
        let jobs = DdlJobs { executed: 2, ..serde_json::from_str(STORED).unwrap() };
        let sent =
            "SET @dm = (SELECT 1 UNION ALL SELECT 2 FROM DUAL WHERE CONNECTION_ID() <> 7);ALTER /* m.2 */ c";
        assert_eq!(jobs.remaining_requests(b"", Guard::Union), [sent.as_bytes()]);
        assert_eq!(serde_json::to_string(&jobs).unwrap(), STORED);
    }

    #[test]
    fn subjob_states_are_ignored() {
        let jobs: DdlJobs = serde_json::from_str(STORED).unwrap();
        let row =
            |id, state: &str, part| (id, state.to_owned(), format!("ALTER /* m.{part} */").into_bytes());
        let ended =
            vec![row(9, "rollback done", 2), row(9, "none", 2), row(8, "synced", 1), row(8, "done", 1)];
        assert_eq!(jobs.progress_from_rows(ended), JobProgress { executed: 2, running: None });
        for state in ["queueing", "done", "rollingback", "paused", "of a later version"] {
            let (id, found) = jobs.progress_from_rows(vec![row(1, state, 0)]).running.unwrap();
            assert_eq!((id, found.to_string().as_str()), (1, state));
            assert_eq!(found == DdlJobState::Paused, state == "paused");
        }
    }
}
