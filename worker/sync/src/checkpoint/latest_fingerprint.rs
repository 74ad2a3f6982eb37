//! Chooses the source fingerprint for the next checkpoint: that of a recently applied transaction.

use dm_binlog::{BinlogLocation, BinlogPosition, Gtid};
use dm_target::{ExecutedSet, TxnId};
use dm_worker_core::checkpoint::ResumeLocation;
use dm_worker_db::source::{AppliedEvent, ReachedFile, SourceFingerprint};
use parking_lot::{Mutex, MutexGuard};

/// A completely read transaction that can become the source fingerprint once it is applied.
#[derive(Debug, Clone)]
pub(crate) struct FingerprintCandidate {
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

impl FingerprintCandidate {
    fn into_fingerprint(self) -> SourceFingerprint {
        let text = |gtid: Option<Gtid>| gtid.map(|g| g.to_string()).unwrap_or_default();
        SourceFingerprint {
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
            ..SourceFingerprint::default()
        }
    }
}

#[derive(Debug, Default)]
struct Slots {
    /// The candidate that becomes the fingerprint when it is applied.
    waiting: Option<FingerprintCandidate>,
    /// The newest candidate, which moves to `waiting` once that candidate is applied.
    newest: Option<FingerprintCandidate>,
    /// The oldest and the newest resume location that are not stored yet.
    locations: Vec<ResumeLocation>,
    /// The current fingerprint.
    last: Option<SourceFingerprint>,
    /// Whether the current fingerprint has not been stored yet.
    changed: bool,
}

impl Slots {
    /// Moves the newest location that is applied into the fingerprint.
    fn promote_location(&mut self, executed: &ExecutedSet) {
        let Some(last) = &mut self.last else { return };
        let applied = self.locations.iter().take_while(|location| location.is_applied(executed)).count();
        if let Some(ResumeLocation { position, gtids }) = self.locations.drain(..applied).next_back() {
            let resume_at = Some(BinlogLocation { position, gtids: gtids.to_string() });
            self.changed |= last.resume_at != resume_at;
            last.resume_at = resume_at;
        }
    }
}

/// The current source fingerprint and two candidates for the next, which is enough to keep up with the
/// stream.
#[derive(Debug, Default)]
pub(crate) struct LatestFingerprint {
    slots: Mutex<Slots>,
}

impl LatestFingerprint {
    /// Sets the stored fingerprint, which must be of the same server.
    pub(crate) fn initialise(&self, fingerprint: Option<SourceFingerprint>) {
        self.lock().last = fingerprint;
    }

    /// Moves the stored fingerprint to the identity that its server has now.
    pub(crate) fn follow_identity(&self, server: &str) {
        let mut slots = self.lock();
        if let Some(last) = slots.last.as_mut().filter(|last| last.server != server) {
            server.clone_into(&mut last.server);
            slots.changed = true;
        }
    }

    /// Adds to the fingerprint that the stream has reached `file`, which has the creation time `created`.
    pub(crate) fn record_rotation(&self, file: &str, created: u32) {
        let mut slots = self.lock();
        let Some(last) = &mut slots.last else { return };
        let known = last.reached.as_ref().map_or(&last.file, |reached| &reached.file);

        // A resumed stream may read earlier files again, which must not move `reached` back.
        if known != file && !is_later_file(known, file) && created > 0 {
            last.reached = Some(ReachedFile { file: file.to_owned(), created });
            slots.changed = true;
        }
    }

    /// Adds the candidate for the transaction that was read last.
    pub(crate) fn offer(&self, candidate: FingerprintCandidate) {
        let mut slots = self.lock();
        let slot = if slots.waiting.is_none() { &mut slots.waiting } else { &mut slots.newest };
        *slot = Some(candidate);
    }

    /// Adds the stream's current location, which is stored once everything before it is applied.
    pub(crate) fn offer_location(&self, location: ResumeLocation) {
        let mut slots = self.lock();
        // The oldest location stays, so that one is eventually applied however fast new locations arrive.
        slots.locations.truncate(1);
        slots.locations.push(location);
    }

    /// Sets the fingerprint unless there is one of the current server.
    pub(crate) fn set_if_missing(&self, fingerprint: SourceFingerprint) {
        self.lock().last.get_or_insert(fingerprint);
    }

    /// Promotes the candidates that are in `executed`, and returns the fingerprint if it has changed since
    /// the last call.
    ///
    /// Only an applied transaction qualifies, because a source that crashes may lose transactions that were
    /// merely read.
    pub(crate) fn take_update(&self, executed: &ExecutedSet) -> Option<SourceFingerprint> {
        let mut slots = self.lock();
        while let Some(waiting) = slots.waiting.take_if(|candidate| executed.contains(&candidate.txn)) {
            let SourceFingerprint { resume_at, reached, .. } = slots.last.take().unwrap_or_default();
            let reached = reached.filter(|reached| is_later_file(&reached.file, &waiting.file));
            slots.last = Some(SourceFingerprint { resume_at, reached, ..waiting.into_fingerprint() });
            slots.changed = true;
            slots.waiting = slots.newest.take();
        }
        slots.promote_location(executed);

        if !slots.changed {
            return None;
        }
        slots.changed = false;
        slots.last.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }
}

fn is_later_file(file: &str, other: &str) -> bool {
    BinlogPosition::first_event(file).is_after(&BinlogPosition::first_event(other))
}

#[cfg(test)]
mod tests {
    use dm_binlog::BinlogPosition;

    use super::*;

    fn candidate(pos: u64) -> FingerprintCandidate {
        FingerprintCandidate {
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
    fn newest_applied_transaction_eventually_becomes_the_fingerprint() {
        let latest = LatestFingerprint::default();
        let at = |pos| {
            let fingerprint =
                latest.take_update(&ExecutedSet::up_to_position(1, BinlogPosition::new("b.000001", pos)));
            fingerprint.map(|p| p.applied.unwrap().end)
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
    fn rotation_of_an_idle_source_is_added_to_the_fingerprint() {
        let latest = LatestFingerprint::default();
        latest.record_rotation("b.000002", 7);
        let set = ExecutedSet::up_to_position(1, BinlogPosition::new("b.000001", 11));
        assert_eq!(latest.take_update(&set), None, "there is nothing to add it to");
        latest.offer(candidate(11));
        assert_eq!(latest.take_update(&set).unwrap().reached, None);
        latest.record_rotation("b.000001", 1);
        assert_eq!(latest.take_update(&set), None);
        latest.record_rotation("b.000002", 7);
        latest.record_rotation("b.000002", 7);
        let fingerprint = latest.take_update(&set).unwrap();
        assert_eq!((fingerprint.applied.unwrap().end, fingerprint.reached.unwrap().created), (11, 7));
        assert_eq!(latest.take_update(&set), None, "written once");
    }

    #[test]
    fn the_reached_file_stays_until_one_of_its_transactions_is_applied() {
        let latest = LatestFingerprint::default();
        latest.initialise(Some(candidate(10).into_fingerprint()));
        let reached_at = |file, pos| {
            let executed = ExecutedSet::up_to_position(1, BinlogPosition::new(file, pos));
            latest.take_update(&executed).unwrap().reached.map(|reached| reached.file)
        };

        latest.offer(candidate(11));
        latest.record_rotation("b.000003", 7);
        latest.record_rotation("b.000002", 5);
        assert_eq!(reached_at("b.000001", 11).as_deref(), Some("b.000003"));

        let txn = TxnId::Position { generation: 1, end: BinlogPosition::new("b.000003", 20) };
        latest.offer(FingerprintCandidate { txn, file: "b.000003".to_owned(), ..candidate(20) });
        assert_eq!(reached_at("b.000003", 20), None);
    }
}
