//! Selects the transactions that can later show that the source still has the same binlog.
use dm_binlog::{Event, EventHeader, LAST_32_BIT_POSITION};
use dm_target::{ExecutedSet, TxnId};

use super::{
    domains::{Domains, Met},
    latest_proof::ProofCandidate,
};
use crate::{
    failure::Failure,
    source::{Definitions, SourceIdentity},
    transaction::{
        assembler::{Assembler, Transaction},
        xid::Xa,
    },
};

/// Creates a fingerprint candidate for each transaction that can be requested from the source by position.
pub struct ProofCandidates {
    /// The identity of the source server.
    server: String,
    by_position: bool,
    domains: Domains,
    /// The creation time of the current binlog file.
    created: u32,
    /// The original commit time of the current transaction.
    committed: u64,
    /// A file that may exceed 4 GiB, so that the positions of its events are ambiguous.
    uncertain: String,
}

impl ProofCandidates {
    pub fn new(identity: &SourceIdentity, executed: &ExecutedSet) -> Self {
        Self {
            server: identity.text(),
            by_position: matches!(executed, ExecutedSet::Position(_)),
            domains: Domains::new(executed),
            created: 0,
            committed: 0,
            uncertain: String::new(),
        }
    }

    /// Returns the creation time of the current binlog file, or 0 before its first event.
    pub fn created(&self) -> u32 {
        self.created
    }

    /// Records the file creation time or the commit time that an event carries.
    pub fn event(&mut self, header: &EventHeader, event: &Event<'_>) {
        match event {
            Event::Format(_) => self.created = header.timestamp,
            Event::Gtid(gtid) => self.committed = gtid.original_commit_us,
            Event::MariaGtid(_) => self.committed = u64::from(header.timestamp),
            _ => {}
        }
    }

    /// Returns the fingerprint candidate for the transaction that was just read, if it is suitable. `begin`
    /// and `hash` are the offset and hash of its last event. Fails if the source has another GTID in place of
    /// an applied one.
    pub async fn of(
        &mut self,
        transaction: &Transaction,
        txn: &TxnId,
        (begin, hash): (u64, u64),
        assembler: &mut Assembler,
        source: &mut Definitions,
    ) -> Result<Option<ProofCandidate>, Failure> {
        let (gtid, end) = (transaction.gtid.clone(), &transaction.end);
        let committed = std::mem::take(&mut self.committed);
        let before = match &gtid {
            Some(gtid) if self.by_position => self.domains.follow(gtid),
            Some(gtid) => match self.domains.meet(gtid)? {
                Met::New(before) => before,
                Met::Again => return Ok(None),
            },
            None => None,
        };
        if matches!(transaction.xa, Some(Xa::Prepare(_))) {
            return Ok(None);
        }
        // An event that cannot be requested by position is useless, so the previous fingerprint stays.
        let whole = transaction.start.file == end.file && transaction.start.pos <= begin && begin < end.pos;
        if !whole
            || end.pos > LAST_32_BIT_POSITION
            || end.file.is_empty()
            || self.created == 0
            || !self.is_certain(&end.file, assembler, source).await?
        {
            return Ok(None);
        }
        Ok(Some(ProofCandidate {
            txn: txn.clone(),
            gtid,
            before,
            server: self.server.clone(),
            file: end.file.clone(),
            created: self.created,
            begin,
            end: end.pos,
            hash,
            committed,
        }))
    }

    /// Returns whether the tracked positions in `file` are exact. Events have only the low 32 bits, so after
    /// omitted transactions this depends on the size of the file, which is queried from the source.
    async fn is_certain(
        &mut self,
        file: &str,
        assembler: &mut Assembler,
        source: &mut Definitions,
    ) -> Result<bool, Failure> {
        if self.by_position || !assembler.is_vague() {
            return Ok(true);
        }
        if self.uncertain == file {
            return Ok(false);
        }
        match source.file_bytes(file).await? {
            Some(size) if size <= LAST_32_BIT_POSITION => {
                assembler.set_sure();
                Ok(true)
            }
            _ => {
                file.clone_into(&mut self.uncertain);
                Ok(false)
            }
        }
    }
}
