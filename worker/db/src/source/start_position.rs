//! Resolves and checks a configured start position.
use dm_binlog::{BinlogPosition, Event, FIRST_EVENT_POS, Flavor, GtidSet};
use dm_proto::{
    config::{SourceConfig, StartPosition},
    error::Code,
};
use dm_replication::StartAt;

use super::BinlogScan;
use crate::{failure::Failure, server::ServerInfo};

/// Reduces a start position to either its GTID set or its file and offset.
///
/// If both are given, the GTID set is used when the source has `enable-gtid`, as in DM. Fails if only a GTID
/// set is given and the source does not use GTIDs.
pub fn effective_start(
    start: &StartPosition,
    source: &SourceConfig,
    identity: &ServerInfo,
) -> Result<StartPosition, Failure> {
    match start {
        StartPosition { gtid: Some(_), file, .. }
            if identity.uses_gtids(source) && (source.enable_gtid || file.is_none()) =>
        {
            Ok(StartPosition { file: None, pos: FIRST_EVENT_POS, gtid: start.gtid.clone() })
        }
        StartPosition { file: Some(_), .. } => Ok(StartPosition { gtid: None, ..start.clone() }),
        StartPosition { file: None, .. } => {
            let (code, setting) = match identity.flavor {
                Flavor::MySql => (Code::CheckGtidMode, "gtid_mode"),
                Flavor::MariaDb => (Code::GtidStrictModeOff, "gtid_strict_mode"),
            };
            let message =
                format!("the start position has only a GTID set, but {setting} is not ON on the source");
            Err(Failure::new(code, message).workaround(format!(
                "Set {setting}=ON on the source, or specify `binlog-name` and `binlog-pos` in `meta`."
            )))
        }
    }
}

/// Checks that the source can still stream its binlog from `start`.
pub async fn check_binlog_available(
    source: &SourceConfig,
    identity: &ServerInfo,
    start: &StartPosition,
) -> Result<(), Failure> {
    let start = effective_start(start, source, identity)?;
    let at = match &start.gtid {
        Some(set) => StartAt::Gtid(GtidSet::parse(identity.flavor, set).map_err(|e| {
            let message = format!(
                "the start position `{set}` is not a valid GTID set for a {} source",
                identity.flavor
            );
            Failure::new(Code::GtidUnparseable, message)
                .workaround(
                    "Correct `binlog-gtid` in the task's `meta`. If the task starts from a checkpoint of \
                     DM, check that the source is the server that DM replicated from.",
                )
                .cause(e)
        })?),
        None => StartAt::at_or_before(BinlogPosition::new(
            start.file.unwrap_or_default(),
            start.pos.max(FIRST_EVENT_POS),
        )),
    };

    let mut scan = BinlogScan::open(source, identity, at).await?;
    loop {
        let (_, event) = scan.next(|| "at the start position").await?;
        // The server sends these events before it has checked the position, so only a later event proves that the
        // position is available. The ignorable event belongs to an encrypted binlog.
        if !matches!(event, Event::Rotate(_) | Event::Format(_) | Event::Unknown { ignorable: true, .. }) {
            break;
        }
    }
    scan.close().await;
    Ok(())
}
