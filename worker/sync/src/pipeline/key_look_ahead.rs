//! Announces row events to a load before they are applied, so that it can compare all their keys at once.
//!
//! An event that cannot be decoded ends the look-ahead. The stream reports it when it gets there.
use dm_binlog::{Decoder, Event, EventHeader, PayloadEvent};
use dm_worker_core::{
    online_load::OnlineLoad,
    stream::BinlogReader,
    transaction::{SpooledEvent, Transaction},
};
use dm_worker_db::failure::Failure;

/// The look-ahead stops at a larger compressed transaction, which would be decompressed twice.
const MAX_PAYLOAD_BYTES: u64 = 1 << 20;

/// Announces the rows of a transaction to the load, and has the load compare their keys. Returns whether the comparison
/// has needed the source. The next transactions probably need it too, so the caller then looks ahead.
pub(super) async fn compare_own_keys(
    load: &dyn OnlineLoad,
    transaction: &Transaction,
) -> Result<bool, Failure> {
    let mut events = transaction.events.read()?;
    while let Some(event) = events.next_event()? {
        if let SpooledEvent::Rows(rows) = event
            && !rows.decode().is_ok_and(|rows| load.announce_rows(&rows))
        {
            break;
        }
    }
    load.compare_announced_keys().await
}

/// Announces the row events that the reader has received but not yet returned.
pub(super) fn announce_queued_rows(load: &dyn OnlineLoad, mut decoder: Decoder, reader: &mut BinlogReader) {
    for raw in reader.peek() {
        let continues = match decoder.decode(raw) {
            Ok((header, Event::Payload(payload))) => announce_payload(load, &header, &payload),
            Ok((_, event)) => announce_event(load, &event),
            Err(_) => false,
        };
        if !continues {
            return;
        }
    }
}

/// Announces the events of a compressed transaction. Returns whether the look-ahead continues.
fn announce_payload(load: &dyn OnlineLoad, header: &EventHeader, payload: &PayloadEvent<'_>) -> bool {
    if payload.uncompressed_size > MAX_PAYLOAD_BYTES {
        return false;
    }
    let Ok(mut events) = payload.reader(header, MAX_PAYLOAD_BYTES) else { return false };

    loop {
        let Ok(next) = events.advance() else { return false };
        let Some(item) = next else { return true };
        if !announce_event(load, &item.event) {
            return false;
        }
    }
}

/// Announces an event if it has rows. Returns whether the look-ahead continues.
fn announce_event(load: &dyn OnlineLoad, event: &Event<'_>) -> bool {
    match event {
        Event::Rows(rows) => load.announce_rows(rows),
        // After DDL, other bytes could be taken for a key, and would then reach the source as a literal. So the
        // look-ahead ends at any statement that does not control a transaction.
        Event::Query(query) => {
            ["BEGIN", "COMMIT", "SAVEPOINT"].iter().any(|word| query.query.starts_with(word.as_bytes()))
        }
        _ => true,
    }
}
