//! MariaDB: what the stream has shown of each domain, and that it holds what is applied at the target.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::Gtid;
use dm_proto::error::Code;
use dm_target::ExecutedSet;

use crate::failure::Failure;

/// A transaction of a stream that may begin before what is applied.
#[derive(Debug, PartialEq, Eq)]
pub enum Met {
    /// With the one before it in its domain.
    New(Option<Gtid>),
    /// It comes again: it was applied when the stream began.
    Again,
}

/// The last transaction of each domain.
#[derive(Debug, Default)]
pub struct Domains {
    last: BTreeMap<u32, Gtid>,
    /// Domains in which the stream has begun before the last transaction, and has not come to it yet.
    again: BTreeSet<u32>,
}

impl Domains {
    /// What is applied; nothing of a source that has no domains.
    pub fn new(executed: &ExecutedSet) -> Self {
        let mut domains = Self::default();
        if let ExecutedSet::MariaDb(set) = executed {
            set.last().for_each(|gtid| drop(domains.follow(&gtid)));
        }
        domains
    }

    /// The transaction before this one in its domain, whatever their numbers are.
    pub fn follow(&mut self, gtid: &Gtid) -> Option<Gtid> {
        let Gtid::MariaDb { domain, .. } = *gtid else { return None };
        self.last.insert(domain, gtid.clone()).filter(|last| last != gtid)
    }

    /// The same for a stream that names transactions by GTID: there numbers go up, and what begins before the last applied
    /// transaction has to come to it. Fails where the source has another one in its place.
    pub fn meet(&mut self, gtid: &Gtid) -> Result<Met, Failure> {
        let Gtid::MariaDb { domain, seq, .. } = *gtid else { return Ok(Met::New(None)) };
        let Some(last) = self.last.get(&domain) else { return Ok(Met::New(self.follow(gtid))) };
        let last_seq = if let Gtid::MariaDb { seq, .. } = *last { seq } else { 0 };
        if seq < last_seq {
            self.again.insert(domain);
            return Ok(Met::Again);
        }
        let came_again = self.again.remove(&domain);
        if if seq == last_seq { gtid != last } else { came_again } {
            return Err(Failure::new(
                Code::SourceLacksTransactions,
                format!("the source has {gtid} where {last} is applied at the target"),
            ));
        }
        Ok(if seq == last_seq { Met::Again } else { Met::New(self.follow(gtid)) })
    }
}

#[cfg(test)]
mod tests {
    use dm_binlog::Flavor;

    use super::*;

    fn gtid(text: &str) -> Gtid {
        Gtid::parse(Flavor::MariaDb, text).unwrap()
    }

    fn applied() -> Domains {
        Domains::new(&ExecutedSet::parse("mariadb=0-1-5,1-1-9").unwrap())
    }

    #[test]
    fn what_comes_again_ends_with_the_last_applied_transaction() {
        let mut domains = applied();
        for again in ["0-2-3", "0-1-4", "1-1-9", "0-1-5"] {
            assert_eq!(domains.meet(&gtid(again)).unwrap(), Met::Again, "{again}");
        }
        assert_eq!(domains.meet(&gtid("0-2-6")).unwrap(), Met::New(Some(gtid("0-1-5"))));
        assert_eq!(domains.meet(&gtid("0-2-9")).unwrap(), Met::New(Some(gtid("0-2-6"))));
        assert_eq!(domains.meet(&gtid("1-1-10")).unwrap(), Met::New(Some(gtid("1-1-9"))));
        assert_eq!(domains.meet(&gtid("7-1-1")).unwrap(), Met::New(None), "a new domain");
    }

    #[test]
    fn another_history_is_refused() {
        let refused = |stream: &[&str]| {
            let mut domains = applied();
            stream.iter().map(|g| domains.meet(&gtid(g))).find_map(Result::err)
        };
        let failure = refused(&["0-1-4", "0-2-5"]).unwrap();
        assert!(failure.error.is(Code::SourceLacksTransactions), "{failure}");
        assert!(refused(&["0-1-4", "0-1-6"]).is_some(), "the last applied one never came");
        assert!(refused(&["0-1-6", "0-1-7"]).is_none(), "it begins behind what is applied");
    }

    #[test]
    fn numbers_that_go_back_are_followed_where_places_name_transactions() {
        let mut domains = Domains::default();
        assert_eq!(domains.follow(&gtid("0-1-9")), None);
        assert_eq!(domains.follow(&gtid("0-2-3")), Some(gtid("0-1-9")));
        assert_eq!(domains.follow(&gtid("0-2-4")), Some(gtid("0-2-3")));
    }
}
