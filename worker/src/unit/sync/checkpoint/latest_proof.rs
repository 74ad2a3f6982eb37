//! Which transaction is the proof of the next checkpoint: the newest one that is applied.

use dm_binlog::Gtid;
use dm_target::{ExecutedSet, TxnId};
use parking_lot::{Mutex, MutexGuard};

use crate::source::{AppliedEvent, ReachedFile, SourceProof};

/// A transaction that has been read whole.
#[derive(Debug, Clone)]
pub struct ProofCandidate {
    pub txn: TxnId,
    pub gtid: Option<Gtid>,
    pub before: Option<Gtid>,
    pub server: String,
    pub file: String,
    pub created: u32,
    pub begin: u64,
    pub end: u64,
    pub hash: u64,
    pub committed: u64,
}

impl ProofCandidate {
    fn proof(self) -> SourceProof {
        let text = |gtid: Option<Gtid>| gtid.map(|g| g.to_string()).unwrap_or_default();
        SourceProof {
            server: self.server,
            file: self.file,
            created: self.created,
            applied: Some(AppliedEvent {
                gtid: text(self.gtid),
                before: text(self.before),
                begin: self.begin,
                end: self.end,
                hash: self.hash,
                committed: self.committed,
                settled: false,
            }),
            reached: None,
        }
    }
}

#[derive(Debug, Default)]
struct Slots {
    /// Waits until it is applied.
    waiting: Option<ProofCandidate>,
    /// The newest one after it.
    newest: Option<ProofCandidate>,
    /// The present proof.
    last: Option<SourceProof>,
    /// It is not stored yet.
    news: bool,
}

/// Two candidates are enough: the one that waits becomes the proof, the newest one waits next.
#[derive(Debug, Default)]
pub struct LatestProof {
    slots: Mutex<Slots>,
}

impl LatestProof {
    /// What is stored of the same server.
    pub fn begin(&self, proof: Option<SourceProof>) {
        self.lock().last = proof;
    }

    /// The source has gone on to this file, and has nothing more.
    pub fn reached(&self, file: &str, created: u32) {
        let mut slots = self.lock();
        let Some(last) = &mut slots.last else { return };
        let known = last.reached.as_ref().map_or(&last.file, |reached| &reached.file);
        if known != file && created > 0 {
            last.reached = Some(ReachedFile { file: file.to_owned(), created });
            slots.news = true;
        }
    }

    pub fn offer(&self, candidate: ProofCandidate) {
        let mut slots = self.lock();
        let slot = if slots.waiting.is_none() { &mut slots.waiting } else { &mut slots.newest };
        *slot = Some(candidate);
    }

    /// The newest candidate that is in the set, or the same proof with the file that was reached since; only an applied
    /// transaction may be a proof, since a source may lose in a crash what was read and not applied.
    pub fn applied(&self, executed: &ExecutedSet) -> Option<SourceProof> {
        let mut slots = self.lock();
        while let Some(waiting) = slots.waiting.take_if(|c| executed.contains(&c.txn)) {
            slots.last = Some(waiting.proof());
            slots.news = true;
            slots.waiting = slots.newest.take();
        }
        let news = std::mem::take(&mut slots.news);
        slots.last.clone().filter(|_| news)
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }
}

#[cfg(test)]
mod tests {
    use dm_binlog::BinlogPosition;

    use super::*;

    fn candidate(pos: u64) -> ProofCandidate {
        ProofCandidate {
            txn: TxnId::Position { generation: 1, end: BinlogPosition::new("b.000001", pos) },
            gtid: None,
            before: None,
            server: String::new(),
            file: "b.000001".to_owned(),
            created: 1,
            begin: pos - 1,
            end: pos,
            hash: 0,
            committed: 0,
        }
    }

    #[test]
    fn the_newest_applied_transaction_is_the_proof_in_the_end() {
        let latest = LatestProof::default();
        let at = |pos| {
            let proof = latest.applied(&ExecutedSet::up_to_position(1, BinlogPosition::new("b.000001", pos)));
            proof.map(|p| p.applied.unwrap().end)
        };
        for pos in 11..=20 {
            latest.offer(candidate(pos));
        }
        assert_eq!(at(10), None);
        assert_eq!(at(15), Some(11));
        latest.offer(candidate(21));
        assert_eq!(at(20), Some(20));
        assert_eq!(at(20), None);
        assert_eq!(at(21), Some(21));
    }

    #[test]
    fn an_idle_source_adds_the_file_that_it_has_gone_on_to() {
        let latest = LatestProof::default();
        latest.reached("b.000002", 7);
        let set = ExecutedSet::up_to_position(1, BinlogPosition::new("b.000001", 11));
        assert_eq!(latest.applied(&set), None, "there is nothing to add it to");
        latest.offer(candidate(11));
        assert_eq!(latest.applied(&set).unwrap().reached, None);
        latest.reached("b.000001", 1);
        assert_eq!(latest.applied(&set), None);
        latest.reached("b.000002", 7);
        latest.reached("b.000002", 7);
        let proof = latest.applied(&set).unwrap();
        assert_eq!((proof.applied.unwrap().end, proof.reached.unwrap().created), (11, 7));
        assert_eq!(latest.applied(&set), None, "written once");
    }
}
