//! Reads result sets of the text protocol.

use std::time::Duration;

use bytes::{Buf as _, Bytes};

use crate::error::ReplicationError;
use crate::packet::{PacketStream, is_eof, status};

/// The size limit of a result set. It is ample, because the queries only read settings.
const MAX_RESULT_BYTES: usize = 16 << 20;
const MAX_COLUMNS: u64 = 4096;
/// Stands for NULL in a row. As the first byte of a response, it requests a file for `LOAD DATA LOCAL`.
const NULL_MARK: u8 = 0xFB;

/// Reads the response to `COM_QUERY` and returns its rows, if any. `None` stands for NULL.
pub(crate) async fn read(
    packets: &mut PacketStream,
    timeout: Duration,
) -> Result<Vec<Vec<Option<Bytes>>>, ReplicationError> {
    let mut first = packets.read(timeout).await?;
    match first.first() {
        Some(&status::OK) => return Ok(Vec::new()),
        Some(&status::ERR) => return Err(ReplicationError::from_packet(&first)),
        Some(&NULL_MARK) | None => {
            return Err(ReplicationError::protocol("the source sent an unexpected response to a query"));
        }
        Some(_) => {}
    }

    let columns = take_lenenc_int(&mut first).ok_or_else(malformed_result_error)?;
    if columns > MAX_COLUMNS {
        return Err(malformed_result_error());
    }
    // Skip the column definitions, which end with an EOF packet.
    while !is_eof(&read_part(packets, timeout).await?) {}

    let mut rows = Vec::new();
    let mut size = 0usize;
    loop {
        let mut packet = read_part(packets, timeout).await?;
        if is_eof(&packet) {
            return Ok(rows);
        }
        size = size.saturating_add(packet.len());
        if size > MAX_RESULT_BYTES {
            return Err(ReplicationError::protocol(
                "a query result from the source is too large for the replication connection",
            ));
        }

        let mut row = Vec::with_capacity(columns as usize);
        for _ in 0..columns {
            row.push(take_value(&mut packet)?);
        }
        rows.push(row);
    }
}

/// Reads the next packet of a result set, and converts an ERR packet to an error.
async fn read_part(packets: &mut PacketStream, timeout: Duration) -> Result<Bytes, ReplicationError> {
    let packet = packets.read(timeout).await?;
    if packet.first() == Some(&status::ERR) {
        Err(ReplicationError::from_packet(&packet))
    } else {
        Ok(packet)
    }
}

/// Removes the next column value from a row packet. Returns `None` for NULL.
fn take_value(packet: &mut Bytes) -> Result<Option<Bytes>, ReplicationError> {
    if packet.first() == Some(&NULL_MARK) {
        packet.advance(1);
        return Ok(None);
    }
    let len = take_lenenc_int(packet).and_then(|n| usize::try_from(n).ok()).filter(|n| *n <= packet.len());
    Ok(Some(packet.split_to(len.ok_or_else(malformed_result_error)?)))
}

/// Removes a length-encoded integer from the start of `packet`. Returns `None` if it is invalid or truncated.
fn take_lenenc_int(packet: &mut Bytes) -> Option<u64> {
    let size = match *packet.first()? {
        n @ 0..=250 => {
            packet.advance(1);
            return Some(u64::from(n));
        }
        252 => 2,
        253 => 3,
        254 => 8,
        _ => return None,
    };
    if packet.len() < 1 + size {
        return None;
    }
    packet.advance(1);
    Some(packet.get_uint_le(size))
}

fn malformed_result_error() -> ReplicationError {
    ReplicationError::protocol("the source sent a malformed query result")
}
