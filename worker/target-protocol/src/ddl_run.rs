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
    literal::{quote_identifier, text_literal},
    meta_rows::session_text,
    profile::DdlTracking,
    request::Request,
    session,
    shared::{ControlLane, Shared},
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

    /// Executes `step` on `link` between its intent record and its done record. The last step adds its transaction to
    /// the executed set.
    async fn run_with_intent(
        &self,
        link: &mut Link,
        step: DdlStep,
        layout: DdlLayout<'_>,
    ) -> Result<(), TargetError> {
        let stored_intent = self.state().stored_intent.take();
        let record = match stored_intent {
            None => self.store_intent(link, step).await?,
            Some(record) if record.txn == step.txn && record.sql == step.sql => record,
            Some(record) => {
                let message = format!("another statement has followed the intent of {}", record.txn_text);
                return Err(TargetError::Misuse { message });
            }
        };

        if let Err(error) = self.run_statement(link, &record, layout).await {
            if error.is_permanent_rejection() {
                self.record_rejection(&record).await?;
            }
            return Err(error);
        }
        hold(Failpoint::AfterStatement);

        if self.postpone_done(&record)? {
            return self.restore_session(link, &record).await;
        }
        let (done, restored) =
            tokio::join!(self.record_ddl_done(&record), self.restore_session(link, &record));
        done?;
        hold(Failpoint::AfterDone);
        restored?;

        if record.last
            && let Some(txn) = record.txn
        {
            self.state().add_applied(txn)?;
        }
        Ok(())
    }

    /// Leaves the done record to the next control request if another statement is waiting. Returns whether it has.
    fn postpone_done(&self, record: &DdlRecord) -> Result<bool, TargetError> {
        let mut state = self.state();
        // A batch in flight could commit a watermark that includes the transaction. A crash must also be able to
        // find out that the statement has run.
        let may_postpone = state.expects_ddl
            && state.in_flight == 0
            && record.last
            && record.class == DdlClass::Decidable
            && record.jobs.is_none()
            && !self.spec.breaks_ddl_set();
        let Some(txn) = &record.txn else { return Ok(false) };
        if may_postpone {
            state.add_applied(txn.clone())?;
            state.ddl_done.push((txn.clone(), record.txn_text.clone()));
            state.postponed_done = Some(record.clone());
        }
        Ok(may_postpone)
    }

    /// Returns the record for `step`, with the current definitions of its objects.
    pub(crate) async fn build_record(
        &self,
        link: &mut Link,
        step: DdlStep,
    ) -> Result<DdlRecord, TargetError> {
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
        Ok(DdlRecord {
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
        })
    }

    /// Commits the intent of `step` on the control lane, and sets up the session of `link` for it.
    async fn store_intent(&self, link: &mut Link, step: DdlStep) -> Result<DdlRecord, TargetError> {
        let record = self.build_record(link, step).await?;
        let storing = self.with_control_lane(async |shared, control| {
            let statements = shared.intent_statements(&record, control.seq);
            if statements.is_empty() {
                return Ok(());
            }
            let fill = |request: &mut Request| {
                for sql in &statements {
                    request.record(sql);
                }
            };
            shared.send_control_request(control, &[], fill).await
        });

        hold(Failpoint::BeforeIntent);
        // Session settings have no lasting effect, so they are sent concurrently with the records.
        let (stored, session_set) = tokio::join!(storing, self.set_session(link, &record));
        stored?;
        hold(Failpoint::AfterIntent);
        session_set?;
        Ok(record)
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

        self.state().add_applied(txn.clone())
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
}

/// Returns a statement up to its first parenthesis, string or line break. That names the table, but cannot
/// expose a password in `CONNECTION = '..'`.
fn loggable_prefix(sql: &[u8]) -> String {
    let end = sql.iter().position(|byte| b"('\"\n".contains(byte)).unwrap_or(sql.len());
    String::from_utf8_lossy(&sql[..end.min(300)]).trim_end().to_owned()
}
