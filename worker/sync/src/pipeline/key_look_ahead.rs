//! Announces row events to a load before they are applied, so that it can compare all their keys at once.
//!
//! An event that cannot be decoded ends the look-ahead. The stream reports it when it gets there.
use dm_binlog::{Decoder, Event};
use dm_worker_core::{
    online_load::OnlineLoad,
    stream::BinlogReader,
    transaction::{Transaction, spool::SpooledEvent},
};
use dm_worker_db::failure::Failure;

/// The look-ahead stops at a larger compressed transaction, which would be decompressed twice.
const MAX_PAYLOAD_BYTES: u64 = 1 << 20;

/// Returns whether the keys of a transaction have needed the source, so that those of the next will need it too.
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

pub(super) fn announce_queued_rows(
    load: &dyn OnlineLoad,
    mut decoder: Decoder,
    reader: &mut BinlogReader,
) -> Option<()> {
    let announce = |event: &Event<'_>| match event {
        Event::Rows(rows) => load.announce_rows(rows).then_some(()),
        // After DDL, other bytes could be taken for a key, and would then reach the source as a literal.
        Event::Query(query) => ["BEGIN", "COMMIT", "SAVEPOINT"]
            .iter()
            .any(|word| query.query.starts_with(word.as_bytes()))
            .then_some(()),
        _ => Some(()),
    };
    for raw in reader.peek() {
        match decoder.decode(raw).ok()? {
            (header, Event::Payload(payload)) => {
                (payload.uncompressed_size <= MAX_PAYLOAD_BYTES).then_some(())?;
                let mut events = payload.reader(&header, MAX_PAYLOAD_BYTES).ok()?;
                while let Some(item) = events.advance().ok()? {
                    announce(&item.event)?;
                }
            }
            (_, event) => announce(&event)?,
        }
    }
    Some(())
}
