//! Selects the transactions that can later show that the source still has the same binlog.
use dm_binlog::{Event, EventHeader, Flavor, LAST_32_BIT_POSITION};
use dm_target::{ExecutedSet, TxnId};
use dm_worker_core::transaction::{Assembler, Transaction, XaStep};
use dm_worker_db::{
    failure::Failure,
    server::ServerInfo,
    source::{SourceCatalog, SourceFingerprint},
};

use super::{
    domains::{DomainTracker, GtidOccurrence},
    latest_fingerprint::FingerprintCandidate,
};

/// The event that completes a transaction.
#[derive(Clone, Copy)]
pub(crate) struct FinalEvent {
    /// The offset of the event in its binlog file.
    pub begin: u64,
    pub hash: u64,
}

/// Creates a fingerprint candidate for each transaction that can be requested from the source by position.
pub(crate) struct FingerprintCandidates {
    /// The identity of the source server.
    server: String,
    flavor: Flavor,
    by_position: bool,
    domains: DomainTracker,
    /// The creation time of the current binlog file.
    created: u32,
    /// The original commit time of the current transaction.
    committed: u64,
    /// A file that may exceed 4 GiB, so that the positions of its events are ambiguous.
    ambiguous_file: String,
}

impl FingerprintCandidates {
    pub(crate) fn new(identity: &ServerInfo, executed: &ExecutedSet) -> Self {
        Self {
            server: identity.unique_id(),
            flavor: identity.flavor,
            by_position: matches!(executed, ExecutedSet::Position(_)),
            domains: DomainTracker::new(executed),
            created: 0,
            committed: 0,
            ambiguous_file: String::new(),
        }
    }

    /// Returns the creation time of the current binlog file, or 0 before its first event.
    pub(crate) fn file_created_at(&self) -> u32 {
        self.created
    }

    /// Returns the fingerprint of the current binlog file, whose name is `file`.
    pub(crate) fn file_fingerprint(&self, file: &str) -> SourceFingerprint {
        SourceFingerprint {
            server: self.server.clone(),
            file: file.to_owned(),
            created: self.created,
            ..SourceFingerprint::default()
        }
    }

    /// Records the file creation time or the commit time that an event carries.
    pub(crate) fn record_times(&mut self, header: &EventHeader, event: &Event<'_>) {
        match event {
            Event::Format(_) => self.created = header.timestamp,
            Event::Gtid(gtid) => self.committed = gtid.original_commit_us,
            // A MariaDB replica logs the time of a transaction's last statement as its commit time.
            Event::MariaGtid(_) | Event::Query(_) | Event::Rows(_) if self.flavor == Flavor::MariaDb => {
                self.committed = u64::from(header.timestamp);
            }
            _ => {}
        }
    }

    /// Returns the fingerprint candidate for the transaction that was just read, if it is suitable. Fails if the
    /// source has another GTID in place of an applied one.
    pub(crate) async fn candidate_for(
        &mut self,
        transaction: &Transaction,
        txn: &TxnId,
        FinalEvent { begin, hash }: FinalEvent,
        assembler: &mut Assembler,
        source: &mut SourceCatalog,
    ) -> Result<Option<FingerprintCandidate>, Failure> {
        let gtid = transaction.gtid.clone();
        let end = &transaction.end;
        let committed = std::mem::take(&mut self.committed);

        let before = match &gtid {
            Some(gtid) if self.by_position => self.domains.record(gtid),
            Some(gtid) => match self.domains.check_and_record(gtid)? {
                GtidOccurrence::New(before) => before,
                GtidOccurrence::AlreadyApplied => return Ok(None),
            },
            None => None,
        };

        if matches!(transaction.xa, Some(XaStep::Prepare(_))) {
            return Ok(None);
        }
        // An event that cannot be requested by position is useless, so the previous fingerprint stays.
        let contains_event =
            transaction.start.file == end.file && transaction.start.pos <= begin && begin < end.pos;
        if !contains_event
            || end.pos > LAST_32_BIT_POSITION
            || end.file.is_empty()
            || self.created == 0
            || !self.has_exact_positions(&end.file, assembler, source).await?
        {
            return Ok(None);
        }

        Ok(Some(FingerprintCandidate {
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
    pub(crate) async fn has_exact_positions(
        &mut self,
        file: &str,
        assembler: &mut Assembler,
        source: &mut SourceCatalog,
    ) -> Result<bool, Failure> {
        if self.by_position || !assembler.is_position_ambiguous() {
            return Ok(true);
        }
        if self.ambiguous_file == file {
            return Ok(false);
        }

        match source.binlog_file_size(file).await? {
            Some(size) if size <= LAST_32_BIT_POSITION => {
                assembler.confirm_position();
                Ok(true)
            }
            _ => {
                file.clone_into(&mut self.ambiguous_file);
                Ok(false)
            }
        }
    }
}
