//! Detects MariaDB GTIDs that are out of order.
//!
//! Sequence numbers increase within a domain only if `gtid_strict_mode` enforces it. Otherwise a new
//! transaction can have a number that counts as applied, and would be skipped silently.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::{BinlogPosition, Gtid, GtidSet};
use dm_proto::error::Code;
use dm_replication::StartAt;

use crate::failure::Failure;

/// The last GTID of each replication domain, in binlog order.
#[derive(Debug, Default)]
pub struct GtidOrder {
    last: BTreeMap<u32, Gtid>,
    /// The domains in which the stream has not reached its start GTID yet.
    before_start: BTreeSet<u32>,
}

impl GtidOrder {
    /// Creates the checker for a stream that starts after `start`.
    pub fn starting_after(start: &StartAt) -> Self {
        let mut order = Self::default();
        if let StartAt::Gtid(GtidSet::MariaDb(set)) = start {
            set.iter().for_each(|gtid| order.record(gtid));
        }
        order
    }

    /// Tolerates transactions before the start GTIDs. A relay log returns the whole first file, whereas a
    /// source omits them.
    pub fn allow_events_before_start(&mut self) {
        self.before_start = self.last.keys().copied().collect();
    }

    /// Marks the domains whose start GTID is in the GTID_LIST event of a new binlog file as having reached
    /// their start.
    pub fn record_gtid_list(&mut self, listed: &[Gtid]) {
        self.before_start.retain(|domain| self.last.get(domain).is_some_and(|start| !listed.contains(start)));
    }

    fn record(&mut self, gtid: Gtid) {
        if let Gtid::MariaDb { domain, .. } = gtid {
            self.last.insert(domain, gtid);
        }
    }

    /// Records `gtid`, and fails if it is not higher than the previous GTID of its domain. MySQL GTIDs are
    /// ignored. The caller must pass every transaction, applied or not, in binlog order. `start` is the
    /// transaction's position, for the error.
    pub fn check(&mut self, gtid: &Gtid, start: &BinlogPosition) -> Result<(), Failure> {
        let Gtid::MariaDb { domain, seq, .. } = gtid else { return Ok(()) };
        if self.before_start.contains(domain)
            && let Some(Gtid::MariaDb { seq: first, .. }) = self.last.get(domain)
        {
            if seq >= first {
                self.before_start.remove(domain);
            }
            if seq <= first {
                return Ok(());
            }
        }
        if let Some(before @ Gtid::MariaDb { seq: last, .. }) = self.last.get(domain)
            && seq <= last
        {
            let message = format!(
                "GTIDs are out of order: the source has logged transaction {gtid} after {before}, at {}",
                start.text()
            );
            let meta = format!("meta: {{binlog-name: {}, binlog-pos: {}}}", start.file, start.pos);
            return Err(Failure::new(Code::GtidOutOfOrder, message).workaround(format!(
                "Run `stop-task`. Set `enable-gtid: false` in the source's configuration file and run \
                 `dmctl operate-source update FILE`. Then set `task-mode: incremental` and `{meta}` in the task file \
                 and run `start-task --remove-meta`."
            )));
        }
        self.record(gtid.clone());
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_binlog::Flavor;

    use super::*;

    #[test]
    fn relay_log_events_before_the_start_are_accepted() {
        let gtid = |domain, seq| Gtid::MariaDb { domain, server: 1, seq };
        let mut order = GtidOrder::starting_after(&StartAt::Gtid(
            GtidSet::parse(Flavor::MariaDb, "0-1-10,7-1-3").unwrap(),
        ));
        order.allow_events_before_start();
        order.record_gtid_list(&[gtid(0, 8), gtid(7, 3)]);
        for (domain, seq, in_order) in
            [(0, 9, true), (7, 2, false), (0, 10, true), (0, 9, false), (0, 11, true)]
        {
            assert_eq!(
                order.check(&gtid(domain, seq), &BinlogPosition::default()).is_ok(),
                in_order,
                "{domain}-{seq}"
            );
        }
    }

    #[test]
    fn sequence_numbers_must_increase_within_a_domain() {
        let start = StartAt::Gtid(GtidSet::parse(Flavor::MariaDb, "0-1-10,7-2-3").unwrap());
        let mut order = GtidOrder::starting_after(&start);
        let mut check = |domain, server, seq| {
            order.check(&Gtid::MariaDb { domain, server, seq }, &BinlogPosition::new("b.000002", 400))
        };
        for (domain, server, seq) in [(0, 1, 11), (7, 2, 4), (0, 2, 15), (8, 1, 1)] {
            check(domain, server, seq).unwrap();
        }
        let failure = check(0, 1, 15).unwrap_err();
        assert!(failure.error.message.contains("0-1-15 after 0-2-15"), "{failure}");
        assert!(failure.error.workaround.contains("binlog-name: b.000002, binlog-pos: 400"), "{failure}");
        assert!(check(7, 1, 2).is_err());
    }
}
