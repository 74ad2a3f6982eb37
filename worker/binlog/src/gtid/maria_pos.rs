//! A MariaDB GTID position.

use std::collections::BTreeMap;
use std::fmt;

use super::{Gtid, GtidParseError};
use crate::Flavor;

/// A MariaDB GTID position: the last transaction of each domain, which implies all earlier transactions of
/// that domain.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct MariaDbGtidPos {
    /// The server id and the sequence number of each domain's last transaction.
    domains: BTreeMap<u32, (u32, u64)>,
}

impl MariaDbGtidPos {
    /// Parses the server's text, e.g. `0-11-60,7-99-2`. When a domain is named twice (as in
    /// `gtid_binlog_state`) the greater sequence number counts.
    pub fn parse(text: &str) -> Result<Self, GtidParseError> {
        let mut pos = Self::default();
        for part in text.split(',').map(str::trim).filter(|p| !p.is_empty()) {
            if let Gtid::MariaDb { domain, server, seq } = Gtid::parse(Flavor::MariaDb, part)? {
                pos.add(domain, server, seq);
            }
        }
        Ok(pos)
    }

    /// Returns whether no domain has a position.
    pub fn is_empty(&self) -> bool {
        self.domains.is_empty()
    }

    /// Returns whether the position has reached this sequence number of the domain.
    pub fn contains(&self, domain: u32, seq: u64) -> bool {
        self.domains.get(&domain).is_some_and(|(_, last)| *last >= seq)
    }

    /// Advances the domain to the given transaction, unless it is already further ahead.
    pub fn add(&mut self, domain: u32, server: u32, seq: u64) {
        let (last_server, last_seq) = self.domains.entry(domain).or_insert((server, seq));
        if *last_seq <= seq {
            *last_server = server;
            *last_seq = seq;
        }
    }

    /// Advances each domain to its position in `other`, if that is further ahead.
    pub fn union(&mut self, other: &Self) {
        for (domain, (server, seq)) in &other.domains {
            self.add(*domain, *server, *seq);
        }
    }

    /// Removes the domains in which `other` is at the same position or ahead.
    pub fn subtract(&mut self, other: &Self) {
        self.domains.retain(|domain, (_, seq)| !other.contains(*domain, *seq));
    }

    /// Returns whether `other` is at the same position or ahead in every domain.
    pub fn is_subset_of(&self, other: &Self) -> bool {
        self.domains.iter().all(|(domain, (_, seq))| other.contains(*domain, *seq))
    }

    /// Returns the last transaction of a domain.
    pub fn last_in_domain(&self, domain: u32) -> Option<Gtid> {
        self.domains.get(&domain).map(|(server, seq)| Gtid::MariaDb { domain, server: *server, seq: *seq })
    }

    /// Returns the last transaction of every domain.
    pub fn iter(&self) -> impl Iterator<Item = Gtid> + '_ {
        self.domains.iter().map(|(&domain, &(server, seq))| Gtid::MariaDb { domain, server, seq })
    }
}

impl fmt::Display for MariaDbGtidPos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, gtid) in self.iter().enumerate() {
            if i > 0 {
                f.write_str(",")?;
            }
            write!(f, "{gtid}")?;
        }
        Ok(())
    }
}
