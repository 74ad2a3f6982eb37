//! Finds the end of a transaction without interpreting its contents. This is enough for a transaction that a
//! binlog operator skips or replaces, or that may already be applied.
use dm_binlog::{Event, EventHeader, QueryEvent};
use dm_schema::TableName;
use dm_worker_db::failure::Failure;

use super::{Assembler, Transaction};
use crate::transaction::{
    operators::replaces_event,
    row_values::without_row_values,
    statement::{SourceSyntax, logged_sql_mode, parse_statement},
    text,
    xid::parse_xa_resolution,
};

impl Assembler {
    /// Returns whether the contents of the open transaction are being ignored.
    pub(super) fn skips_contents(&self) -> bool {
        let Some(open) = &self.open else { return false };
        open.deferred_failure.is_some() || open.operator.as_ref().is_some_and(replaces_event)
    }

    /// Defers `failure`, which `event` has caused, and skips to the end of the open transaction.
    ///
    /// A transaction that is already applied need not be understood. The user may have skipped it, which only
    /// the executed set records. In position mode, membership is not known before the end, so the failure is
    /// kept in the transaction.
    pub fn defer_failure(
        &mut self,
        failure: Failure,
        header: &EventHeader,
        event: &Event<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        if let Some(open) = &mut self.open {
            open.deferred_failure = Some(Box::new(failure));
        }
        self.skip_event(header, event).map_err(|failure| self.first_failure(failure))
    }

    /// Removes and returns the deferred failure of the open transaction, which is the root cause. Without
    /// one, returns `failure` with its binlog location.
    pub(super) fn first_failure(&mut self, failure: Failure) -> Failure {
        match self.open.as_mut().and_then(|open| open.deferred_failure.take()) {
            Some(first) => *first,
            None => self.add_location_from(self.current_start().0, failure),
        }
    }

    /// Discards the open transaction when a new binlog file starts: the server crashed while writing it, so
    /// it was never committed. Fails if the transaction has a deferred failure, because its end may then have
    /// been missed.
    pub(super) fn discard_unfinished(&mut self) -> Result<(), Failure> {
        if self.open.as_ref().is_some_and(|open| open.deferred_failure.is_some()) {
            return Err(self.unterminated_transaction_error());
        }
        self.open = None;
        Ok(())
    }

    /// Consumes an event of a skipped transaction, and returns the transaction if the event ends it.
    pub(super) fn skip_event(
        &mut self,
        header: &EventHeader,
        event: &Event<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        let hides_values = self.hides_row_values();
        let Some(open) = &mut self.open else { return Ok(None) };

        open.skipped_unknown_tables |= !open.events.is_empty() || matches!(event, Event::Payload(_));
        if !self.keeps_skipped_rows {
            // Drop the events that were buffered before the binlog operator matched.
            open.events.clear();
        }

        let ends = match event {
            Event::Xid(_) | Event::XaPrepare(_) | Event::Payload(_) => true,
            Event::TableMap(map) => {
                open.skipped_tables.insert(TableName::new(map.schema_lossy(), map.table_lossy()));
                false
            }
            Event::Rows(rows) => open.is_single_statement() && rows.ends_statement(),
            Event::Query(query) => skip_query(open, header, query, &self.author, hides_values),
            // Another transaction or file starts before this transaction has ended.
            Event::Gtid(_) | Event::AnonymousGtid(_) | Event::MariaGtid(_) | Event::Format(_) => {
                return Err(self.unterminated_transaction_error());
            }
            _ => false,
        };
        if ends { self.finish_transaction().map(Some) } else { Ok(None) }
    }
}

/// Consumes a QUERY event of the skipped transaction `open`, and returns whether the event ends it.
fn skip_query(
    open: &mut Transaction,
    header: &EventHeader,
    query: &QueryEvent<'_>,
    syntax: &SourceSyntax,
    hides_values: bool,
) -> bool {
    let (mut text, garbled) = text::decode_query(query);
    if hides_values {
        text = without_row_values(text, logged_sql_mode(query, syntax));
    }
    let upper = text.trim().to_ascii_uppercase();
    let starts_with_any = |prefixes: &[&str]| prefixes.iter().any(|prefix| upper.starts_with(prefix));

    if upper == "BEGIN" || starts_with_any(&["XA START", "XA BEGIN"]) {
        open.begun = true;
        return false;
    }

    if upper == "COMMIT" || upper == "ROLLBACK" || starts_with_any(&["XA COMMIT", "XA ROLLBACK"]) {
        // The prepared XA transaction that this statement resolves is skipped with it.
        open.xa = parse_xa_resolution(&text);
        open.skipped_unknown_tables |= upper.starts_with("XA COMMIT");
        return true;
    }

    let is_first = open.ddl.is_none();
    if is_first {
        open.skipped_sql = text.clone().into_owned();
        open.schema = String::from_utf8_lossy(query.schema).into_owned();
        open.ddl = parse_statement(query, &text, garbled, syntax, header, open.begun).ok();
    }

    let is_parsed = is_first && open.ddl.is_some();
    let changes_no_table = starts_with_any(&["SAVEPOINT", "ROLLBACK TO", "XA END"]);
    open.skipped_unknown_tables |= !is_parsed && !changes_no_table;
    !open.begun
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use bytes::Bytes;
    use dm_binlog::{
        BinlogPosition, ChecksumAlgorithm, Decoder, Flavor, FormatDescription, Gtid, MySqlGtidEvent,
        QueryEvent, StatusVars,
    };
    use dm_proto::{
        error::Code,
        worker::{ErrorOperator, OperatorKind},
    };

    use super::*;

    fn header(log_pos: u32) -> EventHeader {
        EventHeader { timestamp: 1, type_code: 2, server_id: 1, event_size: 50, log_pos, flags: 0 }
    }

    fn query(sql: &str) -> Event<'_> {
        Event::Query(QueryEvent {
            thread_id: 1,
            exec_secs: 0,
            error_code: 0,
            schema: b"d",
            query: Cow::Borrowed(sql.as_bytes()),
            vars: StatusVars::default(),
        })
    }

    fn assembler_with(operators: &[ErrorOperator]) -> Assembler {
        let mut assembler = Assembler::new(BinlogPosition::new("b.000001", 100), std::sync::Arc::default());
        assembler.set_operators(operators.into());
        assembler
    }

    fn skip(pos: u64, gtid: &str) -> ErrorOperator {
        ErrorOperator {
            id: 1,
            kind: OperatorKind::OperatorSkip.into(),
            file: "b.000001".to_owned(),
            pos,
            gtid: gtid.to_owned(),
            ..ErrorOperator::default()
        }
    }

    fn feed(
        assembler: &mut Assembler,
        log_pos: u32,
        event: &Event<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        assembler.push_event(&mut Decoder::new(Flavor::MariaDb), &header(log_pos), event, &Bytes::new())
    }

    /// Feeds an event that fails and defers the failure, as the pipeline does for a transaction that may be
    /// applied.
    fn skip_applied(
        assembler: &mut Assembler,
        log_pos: u32,
        event: &Event<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        let failure = feed(assembler, log_pos, event).unwrap_err();
        assembler.defer_failure(failure, &header(log_pos), event)
    }

    const UNPARSEABLE_DDL: &str = "RENAME TABLE d.t";

    #[test]
    fn unparseable_statement_fails_unless_an_operator_matches_its_start() {
        let mut assembler = assembler_with(&[]);
        assert!(feed(&mut assembler, 150, &query(UNPARSEABLE_DDL)).is_err());
        assert_eq!(assembler.current_start().0.pos, 100);
        for (pos, met) in [(100, true), (99, false), (120, false)] {
            let mut assembler = assembler_with(&[skip(pos, "")]);
            let passed = feed(&mut assembler, 150, &query(UNPARSEABLE_DDL));
            assert_eq!(passed.is_ok(), met, "{pos}");
            if let Ok(Some(transaction)) = passed {
                assert_eq!(transaction.skipped_sql, UNPARSEABLE_DDL);
                assert!(transaction.ddl.is_none() && transaction.operator.is_some());
                assert_eq!((transaction.start.pos, transaction.end.pos), (100, 150));
            }
        }
    }

    #[test]
    fn skip_covers_exactly_one_event_group() {
        // The operator names the second event, as DM's users do.
        let mut assembler = assembler_with(&[skip(150, "")]);
        assert!(feed(&mut assembler, 150, &query("BEGIN")).unwrap().is_none());
        assert!(feed(&mut assembler, 200, &query("INSERT INTO d.t VALUES (1)")).unwrap().is_none());
        let transaction = feed(&mut assembler, 250, &Event::Xid(7)).unwrap().unwrap();
        assert!(transaction.operator.is_some() && transaction.events.is_empty());
        let next = feed(&mut assembler, 300, &query("DROP TABLE d.t")).unwrap().unwrap();
        assert!(next.operator.is_none() && next.ddl.is_some());
    }

    #[test]
    fn failure_is_deferred_to_the_end_of_a_possibly_applied_transaction() {
        let mut assembler = assembler_with(&[]);
        assert!(feed(&mut assembler, 150, &query("BEGIN")).unwrap().is_none());
        let change = query("INSERT INTO d.t VALUES (1)");
        assert!(feed(&mut assembler, 200, &change).is_err());
        assert!(skip_applied(&mut assembler, 200, &change).unwrap().is_none());
        assert!(feed(&mut assembler, 250, &change).unwrap().is_none());
        let transaction = feed(&mut assembler, 300, &Event::Xid(7)).unwrap().unwrap();
        assert_eq!((transaction.start.pos, transaction.end.pos), (100, 300));
        let misread = transaction.deferred_failure.unwrap();
        assert!(
            misread.error.is(Code::DmlStatement),
            "it counts if the transaction is not applied: {misread}"
        );
        assert!(feed(&mut assembler, 350, &query("BEGIN")).unwrap().is_none());
        assert!(feed(&mut assembler, 400, &change).is_err(), "the next one counts");
    }

    /// A standalone statement is the last event of its transaction.
    #[test]
    fn unparseable_statement_still_yields_its_transaction() {
        let mut assembler = assembler_with(&[]);
        let transaction = skip_applied(&mut assembler, 150, &query(UNPARSEABLE_DDL)).unwrap().unwrap();
        assert_eq!((transaction.start.pos, transaction.end.pos), (100, 150));
        assert!(transaction.deferred_failure.unwrap().error.is(Code::DdlUnparseable));
    }

    #[test]
    fn deferred_failure_is_reported_if_the_transaction_has_no_end() {
        let change = query("INSERT INTO d.t VALUES (1)");
        let next = Event::AnonymousGtid(MySqlGtidEvent {
            gtid: None,
            flags: 0,
            last_committed: 0,
            sequence_number: 0,
            immediate_commit_us: 0,
            original_commit_us: 0,
            transaction_length: 0,
        });
        let file = Event::Format(FormatDescription {
            binlog_version: 4,
            server_version: String::new(),
            created: 0,
            checksum: ChecksumAlgorithm::None,
        });
        for (log_pos, event) in [(250, next), (120, file)] {
            let mut assembler = assembler_with(&[]);
            assert!(feed(&mut assembler, 150, &query("BEGIN")).unwrap().is_none());
            assert!(skip_applied(&mut assembler, 200, &change).unwrap().is_none());
            let failure = skip_applied(&mut assembler, log_pos, &event).unwrap_err();
            assert!(failure.error.is(Code::DmlStatement), "{failure}");
            assert_eq!(assembler.current_start().0.pos, 100);
        }
    }

    #[test]
    fn operator_with_a_gtid_matches_only_that_transaction() {
        let name = "3e11fa47-71ca-11e1-9e33-c80aa9429562:7";
        let gtid = Gtid::parse(Flavor::MySql, name).unwrap();
        let assembler = assembler_with(&[skip(100, name)]);
        let position = assembler.current_start().0.clone();
        assert!(crate::transaction::operators::find_operator(&[skip(100, name)], &position, None).is_none());
        assert!(
            crate::transaction::operators::find_operator(&[skip(900, name)], &position, Some(&gtid))
                .is_some()
        );
    }
}
