//! Checks a move between Galera nodes that number their GTIDs independently.
//!
//! Without `wsrep_gtid_mode`, one statement under `wsrep_on=OFF` shifts all later GTIDs of a node. The XID of a
//! transaction is the cluster's own sequence number, so its commit event is the same on every node.

use std::time::Duration;

use dm_binlog::{Decoder, Event, Flavor, Gtid, hash_event};
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_target::ExecutedSet;
use dm_worker_db::{
    connection::QueryTimeout,
    failure::Failure,
    source::{
        AppliedEvent, SourceFingerprint, SourceGtids, connect_binlog, corrupt_event_failure, next_event,
    },
};

use crate::context::SubtaskContext;

const SEARCH_TIMEOUT: QueryTimeout =
    QueryTimeout::source(Duration::from_secs(60)).with_code(Code::BinlogRead);

/// Fails unless the last applied transaction has the same GTID on the current node as on the `previous` one.
pub(super) async fn check_same_numbering(
    context: &SubtaskContext,
    previous: &str,
    fingerprint: Option<SourceFingerprint>,
    executed: &ExecutedSet,
) -> Result<(), Failure> {
    let source = SourceGtids::read(&context.source, &context.identity).await?;

    if let Some(applied) = fingerprint.and_then(|fingerprint| fingerprint.applied)
        && let Ok(gtid) = Gtid::parse(Flavor::MariaDb, &applied.gtid)
        && matches!(executed, ExecutedSet::MariaDb(set) if set.last().any(|last| last == gtid))
        && source.contains(&gtid)
    {
        let search = has_commit_event(context, &source, &gtid, &applied);
        let message = "cannot find the last applied transaction in the source's binlog";
        match SEARCH_TIMEOUT.run(message, search).await {
            Ok(true) => return Ok(()),
            Err(failure) if !failure.error.is(Code::SourceLacksTransactions) => return Err(failure),
            Ok(false) | Err(_) => {}
        }
    }

    Err(other_node_failure(context, previous))
}

/// Returns the failure for GTIDs that were read on the `previous` node.
pub(super) fn other_node_failure(context: &SubtaskContext, previous: &str) -> Failure {
    let message = format!(
        "the source has moved from Galera node {previous} to {}, whose GTIDs are not known to name the same \
         transactions, because wsrep_gtid_mode is OFF",
        context.identity.unique_id()
    );
    Failure::new(Code::SourceIdentityChanged, message)
}

/// Returns whether the transaction `gtid` on the current node ends with the `applied` event.
async fn has_commit_event(
    context: &SubtaskContext,
    source: &SourceGtids,
    gtid: &Gtid,
    applied: &AppliedEvent,
) -> Result<bool, Failure> {
    let before = Gtid::parse(Flavor::MariaDb, &applied.before).ok();
    let start = StartAt::Gtid(source.set_without(gtid, before.as_ref()));
    let mut client = connect_binlog(&context.source, &context.identity, start).await?;

    let mut decoder = Decoder::new(Flavor::MariaDb);
    let mut is_inside = false;
    loop {
        let bytes = next_event(&mut client).await?;
        let (header, event) = decoder.decode(&bytes).map_err(|e| corrupt_event_failure(gtid, e))?;
        match event {
            Event::MariaGtid(next) if !is_inside => is_inside = next.gtid == *gtid,
            Event::MariaGtid(_) | Event::Heartbeat(_) => return Ok(false),
            _ if is_inside && hash_event(&header, &bytes, decoder.checksum()) == applied.hash => {
                return Ok(true);
            }
            _ => {}
        }
    }
}
