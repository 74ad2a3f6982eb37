//! Which half of a start position counts, and whether the source still has its binlog from there on.
use dm_binlog::{BinlogPosition, Decoder, Event, Flavor, GtidSet};
use dm_proto::{
    config::{SourceConfig, StartPosition},
    error::Code,
};
use dm_replication::StartAt;

use super::{
    SourceIdentity,
    binlog::{connect_binlog, damaged, next_event},
};
use crate::failure::Failure;

/// As in DM, the GTID set where the source's `enable-gtid` is set, else file and offset. One that is given alone counts as it is.
pub fn effective_start(
    start: &StartPosition,
    source: &SourceConfig,
    identity: &SourceIdentity,
) -> Result<StartPosition, Failure> {
    match start {
        StartPosition { gtid: Some(_), file, .. }
            if identity.names_by_gtid(source) && (source.enable_gtid || file.is_none()) =>
        {
            Ok(StartPosition { file: None, pos: 4, gtid: start.gtid.clone() })
        }
        StartPosition { file: Some(_), .. } => Ok(StartPosition { gtid: None, ..start.clone() }),
        StartPosition { file: None, .. } => {
            let (code, setting) = match identity.flavor {
                Flavor::MySql => (Code::CheckGtidMode, "gtid_mode"),
                Flavor::MariaDb => (Code::GtidStrictModeOff, "gtid_strict_mode"),
            };
            let message =
                format!("the start position is only a GTID set, and {setting} of the source is not ON");
            Err(Failure::new(code, message).workaround(format!(
                "Please set {setting}=ON at the source, or give `binlog-name` and `binlog-pos` in `meta`."
            )))
        }
    }
}

/// Whether the source can send its binlog from there on.
pub async fn has_binlog_from(
    source: &SourceConfig,
    identity: &SourceIdentity,
    start: &StartPosition,
) -> Result<(), Failure> {
    let start = effective_start(start, source, identity)?;
    let at = match &start.gtid {
        Some(set) => StartAt::Gtid(GtidSet::parse(identity.flavor, set).map_err(|e| {
            let message = format!("`{set}` is not a GTID set of a {} source", identity.flavor);
            Failure::new(Code::GtidUnparseable, message).cause(e)
        })?),
        None => StartAt::at_or_before(BinlogPosition::new(start.file.unwrap_or_default(), start.pos.max(4))),
    };
    let mut client = connect_binlog(source, identity, at).await?;
    let mut decoder = Decoder::new(identity.flavor);
    loop {
        let bytes = next_event(&mut client).await?;
        let (_, event) = decoder.decode(&bytes).map_err(|e| damaged("at the start position", e))?;
        // These come before the server has looked for the place; the last one of an encrypted binlog.
        if !matches!(event, Event::Rotate(_) | Event::Format(_) | Event::Unknown { ignorable: true, .. }) {
            break;
        }
    }
    client.close().await;
    Ok(())
}
