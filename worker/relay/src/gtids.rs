//! Tracks the GTID set of a relay log. The set is only reported; no decision depends on it.
use dm_binlog::{Decoder, Event, EventHeader, Flavor, Gtid, GtidSet, type_code as code};

/// Collects the GTIDs of the transactions whose last event has been read.
#[derive(Debug, Clone)]
pub(crate) struct Gtids {
    pub set: GtidSet,
    open: Option<Gtid>,
    /// Whether `BEGIN` has been read, so that an ordinary statement does not end the transaction.
    begun: bool,
}

impl Gtids {
    pub fn new(flavor: Flavor) -> Self {
        Self { set: GtidSet::new(flavor), open: None, begun: false }
    }

    /// Updates the GTID set with the next raw event. Ignores events that cannot be decoded.
    pub fn see(&mut self, decoder: &mut Decoder, header: &EventHeader, bytes: &[u8]) {
        match header.type_code {
            code::XID | code::XA_PREPARE | code::TRANSACTION_PAYLOAD => self.end(),
            code::GTID
            | code::GTID_TAGGED
            | code::PREVIOUS_GTIDS
            | code::QUERY
            | code::MARIA_QUERY_COMPRESSED
            | code::MARIA_GTID
            | code::MARIA_GTID_LIST => {
                if let Ok((_, event)) = decoder.decode(bytes) {
                    self.event(&event);
                }
            }
            _ => {}
        }
    }

    /// Updates the GTID set and the current transaction with a decoded event.
    fn event(&mut self, event: &Event<'_>) {
        match event {
            Event::PreviousGtids(set) => self.set.union(&GtidSet::MySql(set.clone())),
            Event::MariaGtidList(list) => self.set.union(&GtidSet::MariaDb(list.position())),
            Event::Gtid(gtid) => (self.open, self.begun) = (gtid.gtid.clone(), false),
            Event::MariaGtid(gtid) => {
                (self.open, self.begun) = (Some(gtid.gtid.clone()), !gtid.is_standalone());
            }
            Event::Query(query) => {
                let is = |word: &str| query.query.eq_ignore_ascii_case(word.as_bytes());
                let begins =
                    is("BEGIN") || query.query.get(..8).is_some_and(|q| q.eq_ignore_ascii_case(b"XA START"));
                if begins {
                    self.begun = true;
                } else if !self.begun || is("COMMIT") || is("ROLLBACK") {
                    self.end();
                }
            }
            _ => {}
        }
    }

    /// Adds the GTID of the current transaction, if it has one, to the set.
    fn end(&mut self) {
        self.begun = false;
        if let Some(gtid) = self.open.take() {
            self.set.add(&gtid);
        }
    }
}
