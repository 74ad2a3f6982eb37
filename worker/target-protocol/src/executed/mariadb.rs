//! Executed set of MariaDB GTIDs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dm_binlog::{Gtid, MariaDbGtidPos};

/// Consecutive sequence numbers of one domain and server. The first number is the key in the map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    last: u64,
    server: u32,
}

/// The applied MariaDB GTIDs: a low watermark for each domain, and explicit members above it.
///
/// The order between domains is never used. Sequence numbers of a domain only increase (`gtid_strict_mode`),
/// and only consecutive numbers are merged into a run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MariaDbExecuted {
    low: MariaDbGtidPos,
    done: BTreeMap<u32, BTreeMap<u64, Run>>,
    /// The domain and sequence number of pending transactions. They need not be stored, because the domain's
    /// watermark stays below them.
    holes: BTreeSet<(u32, u64)>,
}

impl MariaDbExecuted {
    /// Creates the set of all transactions up to each domain's position in `low`.
    pub fn up_to(low: MariaDbGtidPos) -> Self {
        Self { low, ..Self::default() }
    }

    /// Returns the position of each domain up to which all transactions are applied.
    pub fn low(&self) -> &MariaDbGtidPos {
        &self.low
    }

    /// Returns the GTID at each domain's watermark and at the end of each range of consecutive GTIDs above
    /// it. These include each server's last known member.
    pub fn last(&self) -> impl Iterator<Item = Gtid> + '_ {
        let runs = self.done.iter().flat_map(|(&domain, runs)| {
            runs.values().map(move |r| Gtid::MariaDb { domain, server: r.server, seq: r.last })
        });
        self.low.iter().chain(runs)
    }

    /// Returns a copy without the members above the watermarks.
    pub(super) fn low_only(&self) -> Self {
        Self::up_to(self.low.clone())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.low.is_empty() && self.done.is_empty()
    }

    pub(super) fn contains(&self, domain: u32, server: u32, seq: u64) -> bool {
        if self.low.contains(domain, seq) {
            return true;
        }
        self.done
            .get(&domain)
            .and_then(|runs| runs.range(..=seq).next_back())
            .is_some_and(|(_, run)| seq <= run.last && run.server == server)
    }

    /// Returns the sequence number at the domain's watermark, or 0 if the domain has none.
    fn low_sequence(&self, domain: u32) -> u64 {
        self.low.last_in_domain(domain).map_or(0, sequence_number)
    }

    pub(super) fn insert(&mut self, domain: u32, server: u32, seq: u64) {
        self.insert_run(domain, server, seq, seq);
    }

    /// Adds the sequence numbers `first..=last`, except those that the domain's watermark covers.
    fn insert_run(&mut self, domain: u32, server: u32, first: u64, mut last: u64) {
        let mut first = first.max(self.low_sequence(domain).saturating_add(1));
        if first > last {
            return;
        }

        let runs = self.done.entry(domain).or_default();
        // Merge adjacent or overlapping runs of the same server.
        if let Some((&run_first, run)) = runs.range(..=first).next_back()
            && run.server == server
            && run.last.saturating_add(1) >= first
        {
            first = run_first;
            last = last.max(run.last);
        }
        let touching: Vec<u64> = runs
            .range(first..=last.saturating_add(1))
            .filter(|(_, run)| run.server == server)
            .map(|(&run_first, _)| run_first)
            .collect();
        for run_first in touching {
            if let Some(run) = runs.remove(&run_first) {
                last = last.max(run.last);
            }
        }

        runs.insert(first, Run { last, server });
    }

    /// Marks a pending transaction, which the domain's watermark must not pass.
    pub(super) fn mark_hole(&mut self, domain: u32, seq: u64) {
        self.holes.insert((domain, seq));
    }

    /// Adds a transaction. Also moves the domain's watermark to it, unless an earlier transaction of the
    /// domain is marked as pending.
    pub(super) fn advance(&mut self, domain: u32, server: u32, seq: u64) {
        if self.low.contains(domain, seq) {
            return;
        }

        self.holes.remove(&(domain, seq));
        if self.holes.range((domain, 0)..(domain, seq)).next().is_some() {
            self.insert(domain, server, seq);
        } else {
            self.low.add(domain, server, seq);
            self.drop_below_low(domain);
        }

        // Absorb the run that followed a filled hole.
        let next = self.low_sequence(domain).saturating_add(1);
        if let Some(run) = self.done.get(&domain).and_then(|runs| runs.get(&next)).copied() {
            self.low.add(domain, run.server, run.last);
            self.drop_below_low(domain);
        }
    }

    /// Drops the explicit members that the domain's watermark covers.
    fn drop_below_low(&mut self, domain: u32) {
        let low = self.low_sequence(domain);
        let Some(runs) = self.done.get_mut(&domain) else { return };
        let above = runs.split_off(&low.saturating_add(1));
        // A run that begins below and ends above the low keeps its end.
        let tail = runs.iter().next_back().filter(|(_, r)| r.last > low).map(|(_, r)| *r);

        *runs = above;
        if let Some(run) = tail {
            runs.insert(low + 1, run);
        }
        if runs.is_empty() {
            self.done.remove(&domain);
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.low.union(&other.low);
        let domains: Vec<u32> = self.done.keys().copied().collect();
        for domain in domains {
            self.drop_below_low(domain);
        }

        for (&domain, runs) in &other.done {
            for (&first, run) in runs {
                self.insert_run(domain, run.server, first, run.last);
            }
        }
    }

    /// Removes the GTIDs above the watermarks that `covered` contains.
    pub(super) fn prune(&mut self, covered: &Self) {
        let mut kept = Self::up_to(self.low.clone());
        for (&domain, runs) in &self.done {
            let low = covered.low_sequence(domain);
            for (&first, run) in runs {
                let mut at = first.max(low.saturating_add(1));
                // Remove the ranges that are explicit members of `covered`.
                if let Some(theirs) = covered.done.get(&domain) {
                    for (&their_first, their_run) in
                        theirs.iter().filter(|(_, other)| other.server == run.server)
                    {
                        if their_run.last < at || their_first > run.last {
                            continue;
                        }
                        if their_first > at {
                            kept.insert_run(domain, run.server, at, their_first - 1);
                        }
                        at = their_run.last.saturating_add(1);
                    }
                }
                if at <= run.last {
                    kept.insert_run(domain, run.server, at, run.last);
                }
            }
        }

        self.done = kept.done;
    }

    /// Parses the stored form, `watermarks;domain-server-first:last,...`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (low, done) = text.split_once(';').unwrap_or((text, ""));
        let mut set = Self::up_to(MariaDbGtidPos::parse(low).map_err(|e| e.to_string())?);
        for part in done.split(',').filter(|p| !p.is_empty()) {
            let bad = || format!("invalid GTID range {part:?}");
            let mut fields = part.splitn(3, '-');
            let domain = fields.next().and_then(|x| x.parse().ok()).ok_or_else(bad)?;
            let server = fields.next().and_then(|x| x.parse().ok()).ok_or_else(bad)?;
            let run = fields.next().ok_or_else(bad)?;
            let (first, last) = run.split_once(':').unwrap_or((run, run));

            let first = first.parse().map_err(|_| bad())?;
            let last = last.parse().map_err(|_| bad())?;
            if first > last {
                return Err(bad());
            }
            set.insert_run(domain, server, first, last);
        }
        Ok(set)
    }
}

fn sequence_number(gtid: dm_binlog::Gtid) -> u64 {
    match gtid {
        dm_binlog::Gtid::MariaDb { seq, .. } => seq,
        dm_binlog::Gtid::MySql { gno, .. } => gno,
    }
}

impl fmt::Display for MariaDbExecuted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.low)?;
        let mut separator = ';';
        for (domain, runs) in &self.done {
            for (first, run) in runs {
                write!(f, "{separator}{domain}-{}-{first}", run.server)?;
                if run.last > *first {
                    write!(f, ":{}", run.last)?;
                }
                separator = ',';
            }
        }
        Ok(())
    }
}
