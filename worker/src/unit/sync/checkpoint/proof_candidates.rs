//! Which transactions can prove later that the source still has the binlog that was read.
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

/// Makes a candidate of each transaction that the source can be asked for later.
pub struct ProofCandidates {
    /// Identity of the source's server.
    server: String,
    by_position: bool,
    domains: Domains,
    /// When the file that is being read was created.
    created: u32,
    /// When the transaction that is being read was committed on its first server.
    committed: u64,
    /// A file that may be larger than 4 GiB: where its events stand is not certain.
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

    /// When the file that is being read was created; 0 before its first event.
    pub fn created(&self) -> u32 {
        self.created
    }

    /// Takes what an event says of times.
    pub fn event(&mut self, header: &EventHeader, event: &Event<'_>) {
        match event {
            Event::Format(_) => self.created = header.timestamp,
            Event::Gtid(gtid) => self.committed = gtid.original_commit_us,
            Event::MariaGtid(_) => self.committed = u64::from(header.timestamp),
            _ => {}
        }
    }

    /// What proves later that the source still has this transaction, which was read last; its last event begins at `begin` and has the
    /// fingerprint `hash`. Fails where the source has another transaction in the place of an applied one.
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
        // What can't be asked for by its position is no proof: an older transaction stays it.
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

    /// Whether events of the file stand where they seem to. They tell the lower 32 bits only: where the source has left out what we have,
    /// the size of its file says whether that was 4 GiB; asked once for a file.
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
