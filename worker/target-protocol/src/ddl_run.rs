//! Executes a DDL statement between its intent record and its done record.

use bytes::Bytes;
use dm_dial::error_number::GUARD_FAILED;
use dm_failpoints::{Failpoint, hold};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    DdlClass,
    ddl::{DdlDecision, DdlJobs, DdlRecord, DdlStep, Guards},
    ddl_jobs::session_moved_error,
    ddl_pool::PooledDdl,
    error::TargetError,
    link::{Link, RequestError},
    literal::{self, quote_identifier, text_literal},
    meta_rows::{definitions_text, origins_marker_sql, session_text},
    names::CONTROL_LANE,
    profile::DdlTracking,
    request::Request,
    session,
    shared::{ControlLane, Shared},
    spec::MAIN_STREAM,
    txn::TxnId,
};

/// The statements in the SQL of one DDL record.
pub(crate) enum DdlLayout<'a> {
    /// The statements begin at these byte offsets, and run on the DDL connection.
    Serial(&'a [usize]),
    Pooled(PooledDdl<'a>),
}

impl Shared {
    /// Stores the intent, executes the statement and records it as done. The caller must have drained the
    /// affected tables, and must not write to them until this function returns.
    pub(crate) async fn run_ddl(&self, step: DdlStep) -> Result<(), TargetError> {
        self.run_ddl_statements(step, DdlLayout::Serial(&[0])).await
    }

    /// Works like [`Self::run_ddl`] for SQL with several statements.
    pub(crate) async fn run_ddl_statements(
        &self,
        step: DdlStep,
        layout: DdlLayout<'_>,
    ) -> Result<(), TargetError> {
        self.with_ddl_link(async |shared, link| shared.run_with_intent(link, step, layout).await).await
    }

    /// Stores an intent record with the current definitions, executes `step` on `link` and marks the record
    /// as done. The last step adds its transaction to the executed set.
    async fn run_with_intent(
        &self,
        link: &mut Link,
        step: DdlStep,
        layout: DdlLayout<'_>,
    ) -> Result<(), TargetError> {
        let txn_text = match &step.txn {
            Some(txn) => txn.to_string(),
            // DDL of the load has no transaction. This id is unique, because storing the intent increments
            // `seq`.
            None => {
                let seq = self.with_control_lane(async |_, control| Ok(control.seq)).await?;
                format!("load:{:016x}:{seq}", self.attempt)
            }
        };

        let mut before = Vec::with_capacity(step.objects.len());
        for object in &step.objects {
            before.push((object.clone(), self.read_definition(link, object).await?));
        }
        let jobs = match self.spec.profile.ddl {
            DdlTracking::UserLock => None,
            DdlTracking::Jobs => {
                Some(DdlJobs::new(&self.spec, &step.sql).bind_to_connection(link, &self.spec).await?)
            }
        };
        let record = DdlRecord {
            txn_text,
            txn: step.txn,
            ordinal: step.ordinal,
            last: step.last,
            hash: xxh3_64(&step.sql),
            class: step.class,
            sql: step.sql,
            session: step.session,
            before,
            done: false,
            jobs,
        };

        let intent = self.intent_sql(&record);
        let origins = record.txn.as_ref().and_then(|txn| self.state().ddl_origins.get(txn).cloned());
        let origins = origins.unwrap_or_default();
        hold(Failpoint::BeforeIntent);
        // Session settings have no lasting effect, so they are sent concurrently with the records.
        let (stored, session_set) =
            tokio::join!(self.store_intent(&intent, &origins), self.set_session(link, &record));
        stored?;
        hold(Failpoint::AfterIntent);
        session_set?;

        if let Err(error) = self.run_statement(link, &record, layout).await {
            if error.is_permanent_rejection() {
                self.record_rejection(&record).await?;
            }
            return Err(error);
        }
        hold(Failpoint::AfterStatement);

        let (done, restored) =
            tokio::join!(self.record_ddl_done(&record), self.restore_session(link, &record));
        done?;
        hold(Failpoint::AfterDone);
        restored?;

        if record.last
            && let Some(txn) = record.txn
        {
            let mut state = self.state();
            let number = state.tracker.push(vec![txn], None)?;
            state.tracker.ack(number)?;
            state.stats.transactions += 1;
        }
        Ok(())
    }

    /// Commits `intent`, the INSERT that announces a DDL statement, on the control lane. The same transaction
    /// writes `origins` (see [`crate::Batch::origins`]) to the target's binlog.
    async fn store_intent(&self, intent: &[u8], origins: &[u8]) -> Result<(), TargetError> {
        if self.spec.breaks_intent() {
            return Ok(());
        }
        self.with_control_lane(async |shared, control| {
            let marker = origins_marker_sql(&shared.spec, &shared.names, CONTROL_LANE, control.seq, origins);
            let fill = |request: &mut Request| {
                request.record(intent);
                if let Some(marker) = &marker {
                    request.record(marker);
                }
            };
            shared.send_control_request(control, &[], fill).await
        })
        .await
    }

    /// Makes the intent of a rejected statement repeatable, because the statement is known not to have run.
    ///
    /// The definitions cannot show this later. Some statements do not change them, and the user's fix of the table
    /// would pass for the statement's result.
    async fn record_rejection(&self, record: &DdlRecord) -> Result<(), TargetError> {
        // No update is needed for a statement of the load, which recovers its own statements, or for a job, whose
        // outcome is in the server's job list.
        if record.txn.is_none() || record.jobs.is_some() || record.class == DdlClass::Repeatable {
            return Ok(());
        }

        let sql = format!(
            "UPDATE {} SET `class` = '{}' WHERE {}",
            self.names.ddl,
            DdlClass::Repeatable.as_str(),
            self.intent_condition(record)
        );
        self.with_control_lane(async |shared, control| {
            shared.send_control_request(control, &[], |request| request.record(sql.as_bytes())).await
        })
        .await
    }

    /// Runs an unfinished DDL statement again if `decision` requires it, and records it as done.
    pub(crate) async fn resolve_ddl(
        &self,
        record: &DdlRecord,
        decision: DdlDecision,
    ) -> Result<(), TargetError> {
        if decision == DdlDecision::Run {
            self.with_ddl_link(async |shared, link| shared.run_again(link, record.clone()).await).await?;
            hold(Failpoint::AfterStatement);
        }

        self.record_ddl_done(record).await?;
        hold(Failpoint::AfterDone);

        let mut state = self.state();
        if record.last
            && let Some(txn) = &record.txn
        {
            state.tracker.insert(txn)?;
            state.stats.transactions += 1;
        }
        state.has_unfinished_ddl = false;
        Ok(())
    }

    /// Adds `txn` to the executed set without running it. The next checkpoint deletes its DDL records, if
    /// any.
    pub(crate) async fn record_skipped(
        &self,
        control: &mut ControlLane,
        txn: &TxnId,
    ) -> Result<(), TargetError> {
        hold(Failpoint::BeforeSkip);
        self.send_control_request(control, &[txn], |_| {}).await?;
        hold(Failpoint::AfterSkip);

        let mut state = self.state();
        let number = state.tracker.push(vec![txn.clone()], None)?;
        state.tracker.ack(number)?;
        state.stats.transactions += 1;
        Ok(())
    }

    /// Deletes the intent record of an unfinished DDL statement without marking its transaction as applied.
    pub(crate) async fn forget_unfinished(
        &self,
        control: &mut ControlLane,
        record: &DdlRecord,
    ) -> Result<(), TargetError> {
        let sql = format!("DELETE FROM {} WHERE {}", self.names.ddl, self.intent_condition(record));
        hold(Failpoint::BeforeForget);
        self.send_control_request(control, &[], |request| request.record_exactly(sql.as_bytes(), 1)).await?;
        hold(Failpoint::AfterForget);
        self.state().has_unfinished_ddl = false;
        Ok(())
    }

    /// Executes an unfinished DDL statement, or its remaining parts, under the existing intent record.
    async fn run_again(&self, link: &mut Link, mut record: DdlRecord) -> Result<(), TargetError> {
        if let Some(jobs) = record.jobs.take() {
            // The next owner has to wait for this connection, so store its id in the intent record.
            record.jobs = Some(jobs.bind_to_connection(link, &self.spec).await?);
            let session = text_literal(&session_text(&record));
            let sql = format!(
                "UPDATE {} SET `session` = {session} WHERE {}",
                self.names.ddl,
                self.intent_condition(&record)
            );
            hold(Failpoint::BeforeIntent);
            self.with_control_lane(async |shared, control| {
                shared
                    .send_control_request(control, &[], |request| request.record_exactly(sql.as_bytes(), 1))
                    .await
            })
            .await?;
            hold(Failpoint::AfterIntent);
        }

        self.set_session(link, &record).await?;
        self.run_statement(link, &record, DdlLayout::Serial(&[0])).await?;
        self.restore_session(link, &record).await
    }

    /// Runs the `SET` and `USE` statements that the DDL of `record` needs.
    pub(crate) async fn set_session(&self, link: &mut Link, record: &DdlRecord) -> Result<(), TargetError> {
        // A replica with `replicate-do-db` filters DDL by the default database, so select the table's database. The
        // database of a missing table may be missing too, so such a table counts only if the statement creates it.
        let creates = record.sql.get(..6).is_some_and(|verb| verb.eq_ignore_ascii_case(b"CREATE"));
        let table = record
            .before
            .iter()
            .find(|(object, definition)| object.table.is_some() && (creates || definition.is_some()));

        let mut statements = Vec::new();
        if let Some((object, _)) = table {
            statements.push(format!("USE {}", quote_identifier(&object.schema)));
        }
        statements.extend_from_slice(&record.session);

        if !statements.is_empty() {
            link.execute(statements.join(";").as_bytes(), self.spec.limits.statement).await?;
        }
        Ok(())
    }

    /// Restores the usual session variables after [`Self::set_session`].
    async fn restore_session(&self, link: &mut Link, record: &DdlRecord) -> Result<(), TargetError> {
        if !record.session.is_empty() {
            let settings = session::after_ddl(&self.spec, &record.session).join(";");
            link.execute(settings.as_bytes(), self.spec.limits.statement).await?;
        }
        Ok(())
    }

    /// Executes the SQL of `record`, part by part if the server runs DDL as jobs, and records the time taken.
    async fn run_statement(
        &self,
        link: &mut Link,
        record: &DdlRecord,
        layout: DdlLayout<'_>,
    ) -> Result<(), TargetError> {
        hold(Failpoint::BeforeDdl);
        let started = tokio::time::Instant::now();
        match (&record.jobs, layout) {
            (None, DdlLayout::Pooled(ddl)) => Box::pin(self.run_pooled(link, record, ddl)).await?,
            (None, DdlLayout::Serial(starts)) => self.send_ddl(link, record, &record.sql, starts).await?,
            (Some(jobs), _) => {
                for (part, request) in
                    (jobs.executed..).zip(jobs.remaining_requests(&record.sql, self.spec.profile.guard))
                {
                    self.send_ddl(link, record, &request, &[0])
                        .await
                        .map_err(|error| jobs.add_progress_to_error(part, error))?;
                }
            }
        }

        self.state().times.add_ddl(started.elapsed());
        Ok(())
    }

    /// Sends `sql`, whose statements begin at the offsets `starts`, and records which of them is rejected.
    async fn send_ddl(
        &self,
        link: &mut Link,
        record: &DdlRecord,
        sql: &[u8],
        starts: &[usize],
    ) -> Result<(), TargetError> {
        let sent = self.send_ddl_with_retries(link, record, sql, starts, Guards::None).await;
        self.state().rejected_statement = sent.as_ref().err().map_or(0, |e| e.statement);
        sent.map_err(|e| e.error)
    }

    /// Sends `sql`, whose statements begin at the offsets `starts`. After a lock conflict it retries from the failed
    /// statement, unless the server runs DDL as jobs.
    pub(crate) async fn send_ddl_with_retries(
        &self,
        link: &mut Link,
        record: &DdlRecord,
        sql: &[u8],
        starts: &[usize],
        guards: Guards,
    ) -> Result<(), RequestError> {
        let results_per_statement = match guards {
            Guards::None => 1,
            Guards::PerStatement => 2,
        };
        let started = tokio::time::Instant::now();
        let mut executed = 0;
        let mut last_warned_statement = None;
        // TRUNCATE has to wait for as long as the load builds an index of its table. The retry limit therefore does not
        // apply while a build is running, except to the builds themselves.
        let is_index_build = record.txn.is_none() && record.class == DdlClass::Neither;
        let waits_for_index = || !is_index_build && self.state().index_builds > 0;

        loop {
            let remaining = &sql[starts.get(executed).copied().unwrap_or(0)..];
            let results = link.send_request(remaining, &Bytes::new(), self.spec.limits.ddl).await;
            executed += results.as_ref().err().map_or(0, |e| e.statement / results_per_statement);
            match results.map_err(|e| e.error) {
                Ok(_) => return Ok(()),
                Err(TargetError::Sql { code: GUARD_FAILED, .. }) if record.jobs.is_some() => {
                    return Err(RequestError { statement: executed, error: session_moved_error(link) });
                }
                // Another session locks the table, and the statement has changed nothing. With DDL jobs a
                // retry is unsafe, because only the job list shows whether a job has started.
                Err(error)
                    if error.is_conflict()
                        && record.jobs.is_none()
                        && (started.elapsed() < self.spec.limits.retry || waits_for_index()) =>
                {
                    self.state().stats.retries += 1;
                    if last_warned_statement != Some(executed) {
                        last_warned_statement = Some(executed);
                        let waiting = &sql[starts.get(executed).copied().unwrap_or(0)..];
                        // The statement may follow its guard.
                        let waiting = waiting
                            .splitn(results_per_statement, |byte| *byte == b';')
                            .last()
                            .unwrap_or(waiting);
                        self.warn_of_lock(link, &loggable_prefix(waiting), &error);
                    }
                    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                }
                Err(error) => {
                    let is_concurrent_ddl = !is_index_build && *self.ddl_open.borrow();
                    if is_concurrent_ddl && matches!(error, TargetError::Sql { .. }) {
                        self.state().rejected_transactions = record.txn.iter().cloned().collect();
                    }
                    return Err(RequestError { statement: executed, error });
                }
            }
        }
    }

    /// Marks the intent record as done, or deletes it for DDL of the load. The last statement also records
    /// its transaction as applied.
    async fn record_ddl_done(&self, record: &DdlRecord) -> Result<(), TargetError> {
        let intent = self.intent_condition(record);
        let mut applied = Vec::new();
        if record.last && !self.spec.breaks_ddl_set() {
            applied.extend(&record.txn);
        }
        let sql = if record.txn.is_some() {
            format!("UPDATE {} SET `state` = 'done' WHERE {intent}", self.names.ddl)
        } else {
            format!("DELETE FROM {} WHERE {intent}", self.names.ddl)
        };
        let records = if self.spec.breaks_intent() { 0 } else { 1 };

        self.with_control_lane(async |shared, control| {
            shared
                .send_control_request(control, &applied, |request| {
                    request.record_exactly(sql.as_bytes(), records)
                })
                .await
        })
        .await?;

        if let Some(txn) = &record.txn {
            self.state().ddl_done.push((txn.clone(), record.txn_text.clone()));
        }
        Ok(())
    }

    /// Returns the WHERE condition that matches the row of `record` while its state is `intent`.
    fn intent_condition(&self, record: &DdlRecord) -> String {
        format!(
            "`source_id` = {} AND `stream` = {MAIN_STREAM} AND `txn` = {} AND `ordinal` = {} AND `state` = 'intent'",
            text_literal(&self.spec.source_id),
            text_literal(&record.txn_text),
            record.ordinal
        )
    }

    /// Returns the INSERT that stores `record` in state `intent`.
    fn intent_sql(&self, record: &DdlRecord) -> Vec<u8> {
        let mut sql = format!(
            "INSERT INTO {} (`source_id`, `stream`, `txn`, `ordinal`, `last`, `hash`, `class`, `state`, `sql_text`, \
             `session`, `definitions`) VALUES ({}, {MAIN_STREAM}, {}, {}, {}, {}, '{}', 'intent', ",
            self.names.ddl,
            text_literal(&self.spec.source_id),
            text_literal(&record.txn_text),
            record.ordinal,
            u8::from(record.last),
            record.hash,
            record.class.as_str(),
        )
        .into_bytes();
        literal::blob(&mut sql, &record.sql);
        sql.extend_from_slice(b", ");
        literal::text(&mut sql, &session_text(record));
        sql.extend_from_slice(b", ");
        literal::text(&mut sql, &definitions_text(&record.before));
        sql.push(b')');
        sql
    }
}

/// Returns a statement up to its first parenthesis, string or line break. That names the table, but cannot
/// expose a password in `CONNECTION = '..'`.
fn loggable_prefix(sql: &[u8]) -> String {
    let end = sql.iter().position(|byte| b"('\"\n".contains(byte)).unwrap_or(sql.len());
    String::from_utf8_lossy(&sql[..end.min(300)]).trim_end().to_owned()
}
