//! Transactions that an operator skips or replaces, or that may be applied already: only their ends are looked for.
use dm_binlog::{Event, EventHeader};

use super::{Assembler, Transaction};
use crate::{
    failure::Failure,
    transaction::{operators::replaces_event, statement::statement, text, xid::decision},
};

impl Assembler {
    /// True inside a transaction whose contents do not matter.
    pub(super) fn skips_contents(&self) -> bool {
        self.open
            .as_ref()
            .is_some_and(|t| t.misread.is_some() || t.operator.as_ref().is_some_and(replaces_event))
    }

    /// The open transaction may be applied: then this event, which was not understood, and the rest of it need not be. A
    /// person may have skipped it, and nobody knows of that any more than the executed set. What was wrong goes with the
    /// transaction, for in position mode its end names it.
    pub fn skip_applied(
        &mut self,
        failure: Failure,
        header: &EventHeader,
        event: &Event<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        if let Some(open) = &mut self.open {
            open.misread = Some(Box::new(failure));
        }
        self.skip_event(header, event).map_err(|failure| self.first_failure(failure))
    }

    /// What was not understood before says more than that its transaction has no end.
    pub(super) fn first_failure(&mut self, failure: Failure) -> Failure {
        match self.open.as_mut().and_then(|open| open.misread.take()) {
            Some(first) => *first,
            None => self.located_from(self.start().0, failure),
        }
    }

    /// A server begins a file. What is open belongs to one that died in the middle of writing it, and was never committed;
    /// unless its end was not understood.
    pub(super) fn forget_unfinished(&mut self) -> Result<(), Failure> {
        if self.open.as_ref().is_some_and(|open| open.misread.is_some()) {
            return Err(self.no_end());
        }
        self.open = None;
        Ok(())
    }

    /// Takes one event of such a transaction; gives it at its end.
    pub(super) fn skip_event(
        &mut self,
        header: &EventHeader,
        event: &Event<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        let author = self.author.clone();
        let Some(open) = &mut self.open else { return Ok(None) };
        // What was held before the operator met it.
        open.events.clear();
        let ends = match event {
            Event::Xid(_) | Event::XaPrepare(_) | Event::Payload(_) => true,
            Event::Rows(rows) => open.standalone && !open.begun && rows.ends_statement(),
            Event::Query(query) => {
                let (text, garbled) = text::of_query(query);
                let upper = text.trim().to_ascii_uppercase();
                let starts = |words: &[&str]| words.iter().any(|w| upper.starts_with(w));
                if upper == "BEGIN" || starts(&["XA START", "XA BEGIN"]) {
                    open.begun = true;
                    false
                } else if upper == "COMMIT" || upper == "ROLLBACK" || starts(&["XA COMMIT", "XA ROLLBACK"]) {
                    // A prepared transaction that it decides goes with it.
                    open.xa = decision(&text);
                    true
                } else {
                    if open.ddl.is_none() {
                        open.passed = text.clone().into_owned();
                        open.schema = String::from_utf8_lossy(query.schema).into_owned();
                        open.ddl = statement(query, &text, garbled, &author, header, open.begun).ok();
                    }
                    !open.begun
                }
            }
            // Another transaction begins inside this one, or another file.
            Event::Gtid(_) | Event::AnonymousGtid(_) | Event::MariaGtid(_) | Event::Format(_) => {
                return Err(self.no_end());
            }
            _ => false,
        };
        if ends { self.finish().map(Some) } else { Ok(None) }
    }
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

    fn with(operators: &[ErrorOperator]) -> Assembler {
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
            sqls: Vec::new(),
        }
    }

    fn feed(
        assembler: &mut Assembler,
        log_pos: u32,
        event: &Event<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        assembler.step(&mut Decoder::new(Flavor::MariaDb), &header(log_pos), event, &Bytes::new())
    }

    /// As the pipeline does with what is not understood where the transaction may be applied.
    fn skip_applied(
        assembler: &mut Assembler,
        log_pos: u32,
        event: &Event<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        let failure = feed(assembler, log_pos, event).unwrap_err();
        assembler.skip_applied(failure, &header(log_pos), event)
    }

    const BROKEN: &str = "RENAME TABLE d.t";

    #[test]
    fn a_statement_that_can_t_be_parsed_stops_where_its_transaction_begins_or_is_passed() {
        let mut assembler = with(&[]);
        assert!(feed(&mut assembler, 150, &query(BROKEN)).is_err());
        assert_eq!(assembler.start().0.pos, 100);
        for (pos, met) in [(100, true), (99, false), (120, false)] {
            let mut assembler = with(&[skip(pos, "")]);
            let passed = feed(&mut assembler, 150, &query(BROKEN));
            assert_eq!(passed.is_ok(), met, "{pos}");
            if let Ok(Some(transaction)) = passed {
                assert_eq!(transaction.passed, BROKEN);
                assert!(transaction.ddl.is_none() && transaction.operator.is_some());
                assert_eq!((transaction.start.pos, transaction.end.pos), (100, 150));
            }
        }
    }

    #[test]
    fn a_whole_group_is_passed_to_its_end_and_no_further() {
        // Met at its second event, as DM's users give it.
        let mut assembler = with(&[skip(150, "")]);
        assert!(feed(&mut assembler, 150, &query("BEGIN")).unwrap().is_none());
        assert!(feed(&mut assembler, 200, &query("INSERT INTO d.t VALUES (1)")).unwrap().is_none());
        let transaction = feed(&mut assembler, 250, &Event::Xid(7)).unwrap().unwrap();
        assert!(transaction.operator.is_some() && transaction.events.is_empty());
        let next = feed(&mut assembler, 300, &query("DROP TABLE d.t")).unwrap().unwrap();
        assert!(next.operator.is_none() && next.ddl.is_some());
    }

    #[test]
    fn what_is_applied_is_passed_to_its_end_though_it_is_not_understood() {
        let mut assembler = with(&[]);
        assert!(feed(&mut assembler, 150, &query("BEGIN")).unwrap().is_none());
        let change = query("INSERT INTO d.t VALUES (1)");
        assert!(feed(&mut assembler, 200, &change).is_err());
        assert!(skip_applied(&mut assembler, 200, &change).unwrap().is_none());
        assert!(feed(&mut assembler, 250, &change).unwrap().is_none());
        let transaction = feed(&mut assembler, 300, &Event::Xid(7)).unwrap().unwrap();
        assert_eq!((transaction.start.pos, transaction.end.pos), (100, 300));
        let misread = transaction.misread.unwrap();
        assert!(
            misread.error.is(Code::DmlStatement),
            "it counts if the transaction is not applied: {misread}"
        );
        assert!(feed(&mut assembler, 350, &query("BEGIN")).unwrap().is_none());
        assert!(feed(&mut assembler, 400, &change).is_err(), "the next one counts");
    }

    /// A single statement is its own end.
    #[test]
    fn a_statement_that_can_t_be_parsed_names_its_transaction_first() {
        let mut assembler = with(&[]);
        let transaction = skip_applied(&mut assembler, 150, &query(BROKEN)).unwrap().unwrap();
        assert_eq!((transaction.start.pos, transaction.end.pos), (100, 150));
        assert!(transaction.misread.unwrap().error.is(Code::DdlUnparseable));
    }

    /// Nothing that was not understood is lost with a transaction whose end is not found.
    #[test]
    fn what_was_not_understood_counts_where_its_transaction_has_no_end() {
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
            let mut assembler = with(&[]);
            assert!(feed(&mut assembler, 150, &query("BEGIN")).unwrap().is_none());
            assert!(skip_applied(&mut assembler, 200, &change).unwrap().is_none());
            let failure = skip_applied(&mut assembler, log_pos, &event).unwrap_err();
            assert!(failure.error.is(Code::DmlStatement), "{failure}");
            assert_eq!(assembler.start().0.pos, 100);
        }
    }

    #[test]
    fn an_operator_with_a_name_meets_that_transaction_only() {
        let name = "3e11fa47-71ca-11e1-9e33-c80aa9429562:7";
        let gtid = Gtid::parse(Flavor::MySql, name).unwrap();
        let assembler = with(&[skip(100, name)]);
        let position = assembler.start().0.clone();
        assert!(crate::transaction::operators::find(&[skip(100, name)], &position, None).is_none());
        assert!(crate::transaction::operators::find(&[skip(900, name)], &position, Some(&gtid)).is_some());
    }
}
