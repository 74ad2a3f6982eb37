//! Detects MariaDB GTIDs that are out of order.
//!
//! Sequence numbers increase within a domain only if `gtid_strict_mode` enforces it. Otherwise a new
//! transaction can have a number that counts as applied, and would be skipped silently.
use std::collections::BTreeSet;

use dm_binlog::{Gtid, MariaDbGtidPos};
use dm_worker_db::source::gtid_domain;

/// The last GTID of each replication domain, in binlog order.
#[derive(Debug)]
pub struct GtidOrder {
    last: MariaDbGtidPos,
    /// The domains in which the stream has not reached its start GTID yet.
    before_start: BTreeSet<u32>,
    /// Whether the stream contains the transactions before the start GTIDs.
    has_events_before_start: bool,
}

impl GtidOrder {
    /// Creates the checker for a stream that starts at the file position whose GTID position is `gtids`.
    pub fn starting_at(gtids: MariaDbGtidPos) -> Self {
        Self { last: gtids, before_start: BTreeSet::new(), has_events_before_start: false }
    }

    /// Creates the checker for a stream that is requested by GTID. Each domain may start at another file position.
    pub fn starting_after(gtids: MariaDbGtidPos) -> Self {
        let before_start = gtids.iter().filter_map(|gtid| gtid_domain(&gtid)).collect();
        Self { before_start, ..Self::starting_at(gtids) }
    }

    /// Tolerates transactions before the start GTIDs that the stream has not reached. A relay log returns
    /// the whole first file, whereas a source omits them.
    pub fn allow_events_before_start(&mut self) {
        self.has_events_before_start = true;
    }

    /// Marks the domains whose start GTID is in a GTID_LIST event as having reached their start.
    pub fn record_gtid_list(&mut self, listed: &[Gtid]) {
        self.before_start
            .retain(|domain| self.last.last_in_domain(*domain).is_some_and(|start| !listed.contains(&start)));
    }

    /// Records that the stream is at the end of the source's binlog, and so has passed all start GTIDs.
    pub fn record_binlog_end(&mut self) {
        self.before_start.clear();
    }

    /// Returns the GTID position that equals the stream's file position, or `None` while a start GTID is ahead.
    pub fn gtid_position(&self) -> Option<&MariaDbGtidPos> {
        self.before_start.is_empty().then_some(&self.last)
    }

    /// Records `gtid`, or returns the previous GTID of its domain as the error if `gtid` is not higher. The
    /// caller must pass every transaction, applied or not, in binlog order.
    pub fn check(&mut self, gtid: &Gtid) -> Result<(), Gtid> {
        let Gtid::MariaDb { domain, server, seq } = *gtid else { return Ok(()) };
        let may_precede_start = self.before_start.remove(&domain) && self.has_events_before_start;

        match self.last.last_in_domain(domain) {
            Some(previous @ Gtid::MariaDb { seq: last, .. }) if seq <= last => {
                if !may_precede_start {
                    return Err(previous);
                }
                // The event precedes the domain's start GTID, so the start is still ahead.
                if seq < last {
                    self.before_start.insert(domain);
                }
            }
            _ => self.last.add(domain, server, seq),
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn gtid(domain: u32, seq: u64) -> Gtid {
        Gtid::MariaDb { domain, server: 1, seq }
    }

    fn order() -> GtidOrder {
        GtidOrder::starting_after(MariaDbGtidPos::parse("0-1-10,7-1-3").unwrap())
    }

    #[test]
    fn relay_log_events_before_the_start_are_accepted() {
        let mut order = order();
        order.allow_events_before_start();
        order.record_gtid_list(&[gtid(0, 8), gtid(7, 3)]);
        for (domain, seq, in_order) in
            [(0, 9, true), (7, 2, false), (0, 10, true), (0, 9, false), (0, 11, true)]
        {
            assert_eq!(order.check(&gtid(domain, seq)).is_ok(), in_order, "{domain}-{seq}");
        }
    }

    #[test]
    fn a_reconnect_tolerates_no_lower_gtid_in_a_domain_that_has_started() {
        let mut order = order();
        order.check(&gtid(0, 11)).unwrap();
        order.allow_events_before_start();
        assert_eq!(order.check(&gtid(0, 9)), Err(gtid(0, 11)));
        assert_eq!(order.check(&gtid(0, 11)), Err(gtid(0, 11)));
        assert_eq!(order.gtid_position(), None);
        order.check(&gtid(7, 3)).unwrap();
        assert_eq!(order.gtid_position().unwrap().to_string(), "0-1-11,7-1-3");
    }
}
