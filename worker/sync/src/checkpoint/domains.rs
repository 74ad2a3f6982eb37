//! Tracks the last GTID of each MariaDB replication domain, and checks that the stream contains the applied
//! GTIDs.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::Gtid;
use dm_proto::error::Code;
use dm_target::ExecutedSet;
use dm_worker_db::failure::Failure;

/// Whether a transaction is new, in a stream that may start before the last applied transaction.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum GtidOccurrence {
    /// The transaction is new. The value is the previous GTID of its domain.
    New(Option<Gtid>),
    /// The transaction was already applied when the stream started.
    AlreadyApplied,
}

/// The last transaction of each domain.
#[derive(Debug, Default)]
pub(super) struct DomainTracker {
    last: BTreeMap<u32, Gtid>,
    /// The domains in which the stream started before the last applied transaction and has not reached it
    /// yet.
    replaying: BTreeSet<u32>,
}

impl DomainTracker {
    /// Starts from the last applied GTID of each domain. Other kinds of executed set have no domains.
    pub(super) fn new(executed: &ExecutedSet) -> Self {
        let mut domains = Self::default();
        if let ExecutedSet::MariaDb(set) = executed {
            for gtid in set.last() {
                domains.record(&gtid);
            }
        }
        domains
    }

    /// Records `gtid` and returns the previous GTID of its domain, without comparing their sequence numbers.
    pub(super) fn record(&mut self, gtid: &Gtid) -> Option<Gtid> {
        let Gtid::MariaDb { domain, .. } = *gtid else { return None };
        self.last.insert(domain, gtid.clone()).filter(|last| last != gtid)
    }

    /// Records `gtid` for a stream in GTID mode, where sequence numbers increase. A stream that starts before
    /// the last applied transaction must reach it, so this fails if the source has another GTID in its place.
    pub(super) fn check_and_record(&mut self, gtid: &Gtid) -> Result<GtidOccurrence, Failure> {
        let Gtid::MariaDb { domain, seq, .. } = *gtid else { return Ok(GtidOccurrence::New(None)) };
        let Some(last) = self.last.get(&domain) else { return Ok(GtidOccurrence::New(self.record(gtid))) };

        let last_seq = if let Gtid::MariaDb { seq, .. } = *last { seq } else { 0 };
        if seq < last_seq {
            self.replaying.insert(domain);
            return Ok(GtidOccurrence::AlreadyApplied);
        }

        let was_replaying = self.replaying.remove(&domain);
        let has_diverged = if seq == last_seq { gtid != last } else { was_replaying };
        if has_diverged {
            return Err(Failure::new(
                Code::SourceLacksTransactions,
                format!(
                    "the source's binlog history has diverged: it has {gtid} in place of {last}, which is \
                 applied on the target"
                ),
            ));
        }

        if seq == last_seq {
            Ok(GtidOccurrence::AlreadyApplied)
        } else {
            Ok(GtidOccurrence::New(self.record(gtid)))
        }
    }
}

#[cfg(test)]
mod tests {
    use dm_binlog::Flavor;

    use super::*;

    fn gtid(text: &str) -> Gtid {
        Gtid::parse(Flavor::MariaDb, text).unwrap()
    }

    fn applied() -> DomainTracker {
        DomainTracker::new(&ExecutedSet::parse("mariadb=0-1-5,1-1-9").unwrap())
    }

    #[test]
    fn replay_ends_with_the_last_applied_transaction() {
        let mut domains = applied();
        for again in ["0-2-3", "0-1-4", "1-1-9", "0-1-5"] {
            assert_eq!(
                domains.check_and_record(&gtid(again)).unwrap(),
                GtidOccurrence::AlreadyApplied,
                "{again}"
            );
        }
        assert_eq!(
            domains.check_and_record(&gtid("0-2-6")).unwrap(),
            GtidOccurrence::New(Some(gtid("0-1-5")))
        );
        assert_eq!(
            domains.check_and_record(&gtid("0-2-9")).unwrap(),
            GtidOccurrence::New(Some(gtid("0-2-6")))
        );
        assert_eq!(
            domains.check_and_record(&gtid("1-1-10")).unwrap(),
            GtidOccurrence::New(Some(gtid("1-1-9")))
        );
        assert_eq!(
            domains.check_and_record(&gtid("7-1-1")).unwrap(),
            GtidOccurrence::New(None),
            "a new domain"
        );
    }

    #[test]
    fn diverged_history_is_rejected() {
        let refused = |stream: &[&str]| {
            let mut domains = applied();
            stream.iter().map(|g| domains.check_and_record(&gtid(g))).find_map(Result::err)
        };
        let failure = refused(&["0-1-4", "0-2-5"]).unwrap();
        assert!(failure.error.is(Code::SourceLacksTransactions), "{failure}");
        assert!(refused(&["0-1-4", "0-1-6"]).is_some(), "the last applied one never came");
        assert!(refused(&["0-1-6", "0-1-7"]).is_none(), "it begins behind what is applied");
    }

    #[test]
    fn decreasing_sequence_numbers_are_accepted_in_position_mode() {
        let mut domains = DomainTracker::default();
        assert_eq!(domains.record(&gtid("0-1-9")), None);
        assert_eq!(domains.record(&gtid("0-2-3")), Some(gtid("0-1-9")));
        assert_eq!(domains.record(&gtid("0-2-4")), Some(gtid("0-2-3")));
    }
}
