//! Applies the savepoint statements in the binlog to the buffered events of a transaction.
use dm_schema::{
    SqlMode,
    collation::Fold,
    lex::{Cursor, tokenize},
};
use dm_worker_db::failure::Failure;

use super::spool::{Spool, SpoolMark};

/// A savepoint, and the state of the spool when it was set.
#[derive(Debug)]
struct Savepoint {
    name: String,
    mark: SpoolMark,
}

enum SavepointAction {
    Set,
    RollBackTo,
    Release,
}

/// The savepoints of one transaction.
#[derive(Debug, Default)]
pub(crate) struct Savepoints(Vec<Savepoint>);

impl Savepoints {
    /// Records a SAVEPOINT, or discards the later `events` for a ROLLBACK TO. RELEASE SAVEPOINT has no
    /// effect. Returns `false` if the statement cannot be parsed, or rolls back to an unknown or ambiguous
    /// savepoint.
    ///
    /// Servers normally remove rolled-back rows from the binlog. If the transaction has created a temporary
    /// table, they log all rows, followed by `ROLLBACK TO`.
    pub(crate) fn apply_statement(
        &mut self,
        text: &str,
        mode: SqlMode,
        events: &mut Spool,
    ) -> Result<bool, Failure> {
        let Some((verb, name)) = parse_savepoint_statement(text, mode) else { return Ok(false) };
        match verb {
            SavepointAction::Set => {
                self.0.retain(|earlier| earlier.name.to_lowercase() != name.to_lowercase());
                self.0.push(Savepoint { name, mark: events.mark() });
            }
            SavepointAction::RollBackTo => {
                let Some(at) = self.find_by_name(&name) else { return Ok(false) };
                events.roll_back_to(self.0[at].mark)?;
                self.0.truncate(at + 1);
            }
            SavepointAction::Release => {}
        }
        Ok(true)
    }

    /// Returns the index of the savepoint that `name` refers to, or `None` if it is unknown or ambiguous.
    ///
    /// MariaDB 11.5 and later distinguish 'é' from 'e' in names, and other servers do not. The source did
    /// find the savepoint, so a name that differs only in accents matches if there is no exact match.
    fn find_by_name(&self, name: &str) -> Option<usize> {
        let exact = self.0.iter().rposition(|s| s.name.to_lowercase() == name.to_lowercase());
        let ignoring_accents = self.0.iter().rposition(|s| fold_name(&s.name) == fold_name(name));

        let is_ambiguous = exact.is_some() && exact != ignoring_accents;
        if is_ambiguous { None } else { ignoring_accents }
    }
}

fn parse_savepoint_statement(text: &str, mode: SqlMode) -> Option<(SavepointAction, String)> {
    let tokens = tokenize(text, mode).ok()?;
    let mut c = Cursor::new(&tokens);
    let verb = if c.eat_word("SAVEPOINT") {
        SavepointAction::Set
    } else if c.eat_words(&["RELEASE", "SAVEPOINT"]) {
        SavepointAction::Release
    } else if c.eat_word("ROLLBACK") {
        c.eat_word("WORK");
        if !c.eat_word("TO") {
            return None;
        }
        // A final SAVEPOINT is the name, not the keyword.
        if c.peek_at(1).is_some() {
            c.eat_word("SAVEPOINT");
        }
        SavepointAction::RollBackTo
    } else {
        return None;
    };

    let name = c.eat_identifier()?.into_owned();
    c.at_end().then_some((verb, name))
}

/// Returns a comparison key for `name` that ignores case and accents.
fn fold_name(name: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for c in name.chars().flat_map(char::to_lowercase) {
        let before = out.len();
        if !c.is_ascii() {
            Fold::General.push_char(c, &mut out);
        }
        if out.len() == before {
            out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::transaction::{
        Transaction,
        spool::{SpooledEvent, SpooledRows, tests::table},
        spool_space::SpoolSpace,
    };

    /// Builds a transaction with a numbered event before and after each statement, and returns the events
    /// that remain.
    fn remaining_events(mode: u64, statements: &[&str]) -> Option<Vec<u8>> {
        let none = Arc::default;
        let room = Arc::new(SpoolSpace::new(std::env::temp_dir(), 1 << 30, 1 << 20, none(), none()));
        let mut t = Transaction::default();
        let push = |t: &mut Transaction, n: u8| {
            let held = SpooledEvent::Rows(SpooledRows {
                resets_omitted: false,
                table: table(0),
                event: Bytes::from(vec![n]),
            });
            t.events.push(held, &room).unwrap();
        };
        push(&mut t, 0);
        for (n, sql) in statements.iter().enumerate() {
            if !t.savepoints.apply_statement(sql, SqlMode::from_bits(mode), &mut t.events).unwrap() {
                return None;
            }
            push(&mut t, n as u8 + 1);
        }
        let mut reader = t.events.read().unwrap();
        let mut out = Vec::new();
        while let Some(held) = reader.next_event().unwrap() {
            match held {
                SpooledEvent::Rows(rows) => out.push(rows.event[0]),
                SpooledEvent::Excluded(passed) => panic!("{passed:?}"),
            }
        }
        Some(out)
    }

    #[test]
    fn rollback_to_a_savepoint_discards_later_events() {
        let statements = ["SAVEPOINT `a`", "SAVEPOINT `b`", "RELEASE SAVEPOINT `b`", "ROLLBACK TO `A`"];
        assert_eq!(remaining_events(0, &statements), Some(vec![0, 4]));
        assert_eq!(remaining_events(0, &[&statements[..], &["ROLLBACK TO `b`"]].concat()), None);
        assert_eq!(
            remaining_events(0, &[&statements[..], &["ROLLBACK TO SAVEPOINT a"]].concat()),
            Some(vec![0, 5])
        );
        // Setting a savepoint again moves it.
        assert_eq!(
            remaining_events(0, &["SAVEPOINT a", "SAVEPOINT A", "ROLLBACK WORK TO a"]),
            Some(vec![0, 1, 3])
        );
    }

    #[test]
    fn quoted_names_are_compared_in_full() {
        assert_eq!(
            remaining_events(0, &["SAVEPOINT `x b`", "SAVEPOINT `y b`", "ROLLBACK TO `x b`"]),
            Some(vec![0, 3])
        );
        assert_eq!(
            remaining_events(0, &["SAVEPOINT `x`", "SAVEPOINT `x `", "ROLLBACK TO `x`"]),
            Some(vec![0, 3])
        );
        assert_eq!(
            remaining_events(0, &["SAVEPOINT `a``b`", "SAVEPOINT `b`", "ROLLBACK TO `A``b`"]),
            Some(vec![0, 3])
        );
        let quoted = ["SAVEPOINT \"q\"\"`z\"", "SAVEPOINT \"z\"", "ROLLBACK TO \"Q\"\"`Z\""];
        assert_eq!(remaining_events(SqlMode::ANSI_QUOTES, &quoted), Some(vec![0, 3]));
        assert_eq!(
            remaining_events(0, &["SAVEPOINT `savepoint`", "ROLLBACK TO `savepoint`"]),
            Some(vec![0, 2])
        );
        assert_eq!(
            remaining_events(0, &["SAVEPOINT `日本`", "SAVEPOINT `中国`", "ROLLBACK TO `日本`"]),
            Some(vec![0, 3])
        );
    }

    #[test]
    fn names_that_differ_only_in_accents_can_be_ambiguous() {
        assert_eq!(remaining_events(0, &["SAVEPOINT `é`", "ROLLBACK TO `É`"]), Some(vec![0, 2]));
        assert_eq!(remaining_events(0, &["SAVEPOINT `é`", "ROLLBACK TO `e`"]), Some(vec![0, 2]));
        assert_eq!(
            remaining_events(0, &["SAVEPOINT `é`", "SAVEPOINT `e`", "ROLLBACK TO `e`"]),
            Some(vec![0, 1, 3])
        );
        assert_eq!(remaining_events(0, &["SAVEPOINT `é`", "SAVEPOINT `e`", "ROLLBACK TO `é`"]), None);
    }
}
