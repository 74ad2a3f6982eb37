//! Tracks the GTID set of a stream that starts at the beginning of a binlog file.
use crate::{Decoder, Event, EventHeader, Flavor, Gtid, GtidSet, type_code as code};

/// Collects the GTIDs of the transactions whose last event has been read.
#[derive(Debug, Clone)]
pub struct GtidTracker {
    pub set: GtidSet,
    current_gtid: Option<Gtid>,
    /// Whether `BEGIN` has been read, so that an ordinary statement does not end the transaction.
    in_transaction: bool,
}

impl GtidTracker {
    pub fn new(flavor: Flavor) -> Self {
        Self { set: GtidSet::new(flavor), current_gtid: None, in_transaction: false }
    }

    /// Updates the GTID set with the next raw event. Ignores events that cannot be decoded.
    pub fn observe(&mut self, decoder: &mut Decoder, header: &EventHeader, bytes: &[u8]) {
        match header.type_code {
            code::XID | code::XA_PREPARE | code::TRANSACTION_PAYLOAD => self.end_transaction(),
            code::GTID
            | code::GTID_TAGGED
            | code::PREVIOUS_GTIDS
            | code::QUERY
            | code::MARIA_QUERY_COMPRESSED
            | code::MARIA_GTID
            | code::MARIA_GTID_LIST => {
                if let Ok((_, event)) = decoder.decode(bytes) {
                    self.observe_decoded(&event);
                }
            }
            _ => {}
        }
    }

    /// Updates the GTID set and the current transaction with a decoded event.
    fn observe_decoded(&mut self, event: &Event<'_>) {
        match event {
            Event::PreviousGtids(set) => self.set.union(&GtidSet::MySql(set.clone())),
            Event::MariaGtidList(list) => self.set.union(&GtidSet::MariaDb(list.position())),
            Event::Gtid(event) => {
                self.current_gtid = event.gtid.clone();
                self.in_transaction = false;
            }
            // MariaDB logs no BEGIN after its GTID event.
            Event::MariaGtid(event) => {
                self.current_gtid = Some(event.gtid.clone());
                self.in_transaction = !event.is_standalone();
            }
            Event::Query(query) => {
                let is = |word: &str| query.query.eq_ignore_ascii_case(word.as_bytes());
                let begins =
                    is("BEGIN") || query.query.get(..8).is_some_and(|q| q.eq_ignore_ascii_case(b"XA START"));
                if begins {
                    self.in_transaction = true;
                } else if !self.in_transaction || is("COMMIT") || is("ROLLBACK") {
                    self.end_transaction();
                }
            }
            _ => {}
        }
    }

    /// Adds the GTID of the current transaction, if it has one, to the set.
    fn end_transaction(&mut self) {
        self.in_transaction = false;
        if let Some(gtid) = self.current_gtid.take() {
            self.set.add(&gtid);
        }
    }
}
