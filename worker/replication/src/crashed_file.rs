//! Continues a MariaDB stream after a binlog file that a crash has left with an incomplete event.
//!
//! MySQL truncates such a file when it restarts. MariaDB only rolls the transaction back, and then ends every stream that
//! reaches the event with an error.

use dm_binlog::{BinlogPosition, Decoder, Event, Flavor, GtidSet, GtidTracker, split_file_name, type_code};

use crate::config::{ReplicationConfig, StartAt};
use crate::connection::Connection;
use crate::error::{RecoveryAction, ReplicationError};
use crate::event_stream::EventStream;

/// Returns the start of a stream of the files after the event at `truncated`. Returns the stream's own `error` unless
/// the server has discarded that event's transaction, because a damaged file and a wrong start position cause the same
/// error.
pub(crate) async fn start_after(
    config: &ReplicationConfig,
    truncated: &BinlogPosition,
    error: ReplicationError,
) -> Result<StartAt, ReplicationError> {
    match find_next_start(config, truncated).await {
        Ok(Some(start)) => Ok(start),
        Err(lost) if lost.recovery_action() == RecoveryAction::Retry => Err(lost),
        // The server also rejects the request for a next file that does not exist.
        Ok(None) | Err(_) => Err(error),
    }
}

/// Returns where the stream continues, or `None` if continuing could skip a committed transaction.
async fn find_next_start(
    config: &ReplicationConfig,
    truncated: &BinlogPosition,
) -> Result<Option<StartAt>, ReplicationError> {
    let Some((base, number)) = split_file_name(&truncated.file) else { return Ok(None) };
    let next_file = format!("{base}.{:06}", number.saturating_add(1));

    let Some(mut committed) = read_gtids_at_startup(config, &next_file).await? else { return Ok(None) };
    let Some(readable) = read_gtids_before(config, truncated).await? else { return Ok(None) };
    if !committed.is_subset_of(&readable) {
        return Ok(None);
    }

    Ok(Some(match &config.start {
        // Some domain starts in a later file, so the server must keep omitting its transactions.
        StartAt::Gtid(requested) if !requested.is_subset_of(&committed) => {
            committed.union(requested);
            StartAt::Gtid(committed)
        }
        _ => StartAt::beginning_of_file(&next_file),
    }))
}

/// Returns the GTIDs that the server had committed before `file`, or `None` unless it created the file at a startup.
async fn read_gtids_at_startup(
    config: &ReplicationConfig,
    file: &str,
) -> Result<Option<GtidSet>, ReplicationError> {
    let mut stream = open_file(config, file).await?;
    let mut decoder = Decoder::new(Flavor::MariaDb);

    let gtids = loop {
        let bytes = stream.read_event(|_| false).await?;
        match decoder.decode(&bytes).map(|(_, event)| event) {
            Ok(Event::MariaGtidList(list)) => break Some(GtidSet::MariaDb(list.position())),
            Ok(Event::Format(format)) if format.created != 0 => {}
            // The ignorable event is the header of an encrypted binlog.
            Ok(Event::Rotate(_) | Event::Unknown { ignorable: true, .. }) => {}
            _ => break None,
        }
    };

    stream.close().await;
    Ok(gtids)
}

/// Returns the GTIDs of the complete transactions before `truncated`, or `None` unless a stream from the beginning of the
/// file fails at the same event.
async fn read_gtids_before(
    config: &ReplicationConfig,
    truncated: &BinlogPosition,
) -> Result<Option<GtidSet>, ReplicationError> {
    let mut stream = open_file(config, &truncated.file).await?;
    let mut decoder = Decoder::new(Flavor::MariaDb);
    let mut gtids = GtidTracker::new(Flavor::MariaDb);

    let mut files = 0;
    while files <= 1 {
        let bytes = match stream.read_event(|_| false).await {
            Ok(bytes) => bytes,
            Err(error) if error.truncated_event().as_ref() == Some(truncated) => return Ok(Some(gtids.set)),
            Err(error) => return Err(error),
        };
        let Ok(header) = decoder.verify(&bytes) else { break };
        // After a reset of the binlog, no further file may follow.
        if header.type_code == type_code::HEARTBEAT {
            break;
        }
        if decoder.observe_format_description(&bytes).is_some() {
            files += 1;
        }
        gtids.observe(&mut decoder, &header, &bytes);
    }

    stream.close().await;
    Ok(None)
}

async fn open_file(config: &ReplicationConfig, file: &str) -> Result<EventStream, ReplicationError> {
    let config = ReplicationConfig { start: StartAt::beginning_of_file(file), ..config.clone() };
    let conn = Connection::open(&config).await?;
    EventStream::request(conn, &config).await
}
