//! Resumes a MariaDB GTID stream at a file position while the server is the same.
//!
//! MariaDB's search for a GTID assumes that sequence numbers increase. If they do not, the search fails, or
//! silently skips a binlog file that has unapplied transactions.
use std::sync::Arc;

use dm_binlog::{
    BinlogLocation, BinlogPosition, Event, FIRST_EVENT_POS, Gtid, LAST_32_BIT_POSITION, MariaDbGtidPos,
};
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_target::{ExecutedSet, StartPoint};
use dm_worker_db::{
    failure::Failure,
    source::{BinlogScan, SourceCatalog, SourceFingerprint, gtids_at},
};

use super::verify_source::read_from_relay_log;
use crate::context::SubtaskContext;

/// A file position between two transactions, and the last GTID of each domain before it.
#[derive(Debug, Clone)]
pub struct ResumeLocation {
    pub position: BinlogPosition,
    pub gtids: MariaDbGtidPos,
}

impl ResumeLocation {
    /// Returns the location in the `fingerprint` of a MariaDB GTID stream, if the current server or its relay
    /// log still has it.
    pub async fn find(
        context: &SubtaskContext,
        fingerprint: Option<&SourceFingerprint>,
    ) -> Result<Option<Self>, Failure> {
        #[cfg(feature = "test-switches")]
        if crate::test_switches::ignores_source_reset() {
            return Ok(None);
        }

        let own = fingerprint.filter(|fingerprint| context.identity.has_binlog_of(&fingerprint.server));
        let Some(own) = own else { return Ok(None) };

        let stored = match &own.resume_at {
            Some(stored) => Some(stored.clone()),
            None => location_after_applied_event(context, own).await?,
        };
        let Some(BinlogLocation { position, gtids }) = stored else { return Ok(None) };
        let gtids = MariaDbGtidPos::parse(&gtids).map_err(|e| {
            Failure::new(
                Code::CheckpointBroken,
                format!("cannot parse the GTID position {gtids:?} in the checkpoint"),
            )
            .cause(e)
        })?;

        let file_size =
            SourceCatalog::new(Arc::clone(&context.source)).binlog_file_size(&position.file).await?;
        let exists = match file_size {
            Some(size) => size >= position.pos,
            None => read_from_relay_log(context, &position.file, FIRST_EVENT_POS).await.is_some(),
        };
        if exists { Ok(Some(Self { position, gtids })) } else { Ok(None) }
    }

    /// Returns whether every transaction before this location is in `executed`.
    pub fn is_applied(&self, executed: &ExecutedSet) -> bool {
        matches!(executed, ExecutedSet::MariaDb(set) if self.gtids.is_subset_of(set.low()))
    }

    /// Returns whether each of the `wanted` GTIDs is the last of its domain at this location, or follows in the binlog.
    pub async fn binlog_has(&self, context: &SubtaskContext, mut wanted: Vec<Gtid>) -> Result<bool, Failure> {
        wanted.retain(|gtid| self.gtids.iter().all(|last| last != *gtid));
        if wanted.is_empty() {
            return Ok(true);
        }

        let end = SourceCatalog::new(Arc::clone(&context.source)).binlog_end().await?.position;
        let mut at = self.position.clone();
        let mut scan =
            BinlogScan::open(&context.source, &context.identity, StartAt::Position(at.clone())).await?;

        while !wanted.is_empty() && !at.has_reached(&end) {
            let (header, event) = scan.next(|| at.text()).await?;
            at.pos = header.next_position().map_or(at.pos, u64::from);
            match event {
                Event::MariaGtid(found) => wanted.retain(|gtid| *gtid != found.gtid),
                Event::Rotate(rotate) => {
                    at = BinlogPosition::new(String::from_utf8_lossy(rotate.file), rotate.position)
                }
                Event::Heartbeat(_) => break,
                _ => {}
            }
        }

        scan.close().await;
        Ok(wanted.is_empty())
    }
}

/// Derives the location from a fingerprint that stores none, like those of earlier releases.
async fn location_after_applied_event(
    context: &SubtaskContext,
    fingerprint: &SourceFingerprint,
) -> Result<Option<BinlogLocation>, Failure> {
    let Some(applied) = &fingerprint.applied else { return Ok(None) };
    if !applied.settled || applied.end > LAST_32_BIT_POSITION {
        return Ok(None);
    }

    let position = BinlogPosition::new(&fingerprint.file, applied.end);
    match gtids_at(&context.source, &context.identity, &position).await {
        Err(failure) if failure.error.is(Code::PositionBeyondEnd) => Ok(None),
        gtids => Ok(Some(BinlogLocation { position, gtids: gtids? })),
    }
}

/// Makes a new stream start at the file position of `at` if the source may log GTIDs out of order. The position
/// must belong to the current server, and must match the GTIDs of `at`.
pub fn set_first_resume_location(
    context: &SubtaskContext,
    start: &mut StartPoint,
    at: &BinlogLocation,
) -> Result<(), Failure> {
    if matches!(start.executed, ExecutedSet::MariaDb(_))
        && !context.identity.enforces_gtids()
        && at.position.pos <= LAST_32_BIT_POSITION
        && let Some(fingerprint) = SourceFingerprint::parse(&start.source_fingerprint)?
    {
        start.source_fingerprint = SourceFingerprint { resume_at: Some(at.clone()), ..fingerprint }.to_text();
    }
    Ok(())
}
