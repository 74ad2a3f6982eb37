//! Checks that a binlog stream omits nothing. The check reads only the events' headers, ROTATE events and GTIDs, and shares no
//! state with the code that fetches or applies the events.
use std::fmt;

use crate::{BinlogPosition, Decoder, Event, EventHeader, Flavor, Gtid, GtidSet, split_file_name, type_code};

/// The size of MariaDB's START_ENCRYPTION event, which some versions do not send. No transaction is that small.
const START_ENCRYPTION_BYTES: u32 = 40;

/// A position at which a stream has omitted or repeated events without a reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The position at which the next event had to start, modulo 4 GiB.
    pub expected: BinlogPosition,
    pub found: BinlogPosition,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the binlog stream continues at {} instead of {}", self.found.text(), self.expected.text())
    }
}

/// The end of the current file, as far as the stream has seen it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum FileEnd {
    Open,
    /// A ROTATE event has named the next file.
    Rotated(String),
    /// The file has ended with a STOP event, or the caller has confirmed that it is complete.
    Complete,
}

/// Follows one stream. Each event must start where the previous one has ended.
#[derive(Debug)]
pub struct StreamContinuity {
    decoder: Decoder,
    /// The transactions that the server was asked to omit. All are in its binlog, so this ends when the stream is idle.
    omitted_gtids: Option<GtidSet>,
    last_gtid: Option<Gtid>,
    /// The first gap since that transaction which those GTIDs may explain.
    requested_gap: Option<Gap>,
    file: String,
    /// The lower 32 bits of the next event's position, which is all that a header has.
    next: u32,
    file_end: FileEnd,
    /// The gap after a file that has no end. Only a crash explains it, which the next file's first event must show.
    unexplained_end: Option<Gap>,
    follows_format: bool,
    /// The bytes that remain of an event which arrives in parts.
    unread_event_bytes: usize,
}

impl StreamContinuity {
    /// Creates the check for a stream that has asked the server to omit these transactions.
    pub fn after_gtids(omitted: &GtidSet) -> Self {
        let start = BinlogPosition::first_event("");
        Self { omitted_gtids: Some(omitted.clone()), ..Self::at_position(omitted.flavor(), &start) }
    }

    pub fn at_position(flavor: Flavor, start: &BinlogPosition) -> Self {
        Self {
            decoder: Decoder::new(flavor),
            omitted_gtids: None,
            last_gtid: None,
            requested_gap: None,
            file: start.file.clone(),
            next: start.pos as u32,
            file_end: FileEnd::Open,
            unexplained_end: None,
            follows_format: false,
            unread_event_bytes: 0,
        }
    }

    /// Records that the stream has stepped over this many bytes that hold no event of the source.
    pub fn skip_padding(&mut self, bytes: u64) {
        self.next = self.next.wrapping_add(bytes as u32);
    }

    /// Records that the current file is known to have no further events.
    pub fn confirm_file_end(&mut self) {
        if self.file_end == FileEnd::Open {
            self.file_end = FileEnd::Complete;
        }
    }

    /// Checks the next event, or the next part of one. Leaves a corrupt event to the decoder of the stream.
    pub fn check(&mut self, part: &[u8]) -> Result<(), Gap> {
        if self.unread_event_bytes > 0 {
            self.unread_event_bytes = self.unread_event_bytes.saturating_sub(part.len());
            return Ok(());
        }
        let Ok(header) = EventHeader::parse(part) else { return Ok(()) };
        self.unread_event_bytes = (header.event_size as usize).saturating_sub(part.len());

        match header.type_code {
            type_code::ROTATE => self.check_rotate(&header, part),
            type_code::FORMAT_DESCRIPTION => self.check_format(&header, part),
            type_code::HEARTBEAT | type_code::HEARTBEAT_V2 => self.check_heartbeat(&header, part),
            type_code::GTID | type_code::GTID_TAGGED | type_code::MARIA_GTID => {
                self.check_position(&header)?;
                self.check_gtid(part)
            }
            _ => self.check_position(&header),
        }
    }

    fn check_position(&mut self, header: &EventHeader) -> Result<(), Gap> {
        // MariaDB 11.4 logs the events inside a transaction without a position. Its commit then checks their sizes.
        let previous_end = if self.next == 4 { 4 } else { u64::from(self.next) + (1 << 32) };
        let Some(end) = header.end_position_low_bits(previous_end) else { return Ok(()) };
        let start = end.wrapping_sub(header.event_size);
        let omitted_bytes = start.wrapping_sub(self.next);

        let is_encryption_header = self.follows_format && omitted_bytes <= START_ENCRYPTION_BYTES;
        self.follows_format = false;
        if omitted_bytes != 0 && !is_encryption_header {
            let gap = self.gap_to(&self.file, start);
            if self.omitted_gtids.is_none() || continues_transaction(header) {
                return Err(gap);
            }
            self.requested_gap.get_or_insert(gap);
        }

        self.next = end;
        if header.type_code == type_code::STOP {
            self.file_end = FileEnd::Complete;
        }
        Ok(())
    }

    /// Rejects a gap before a transaction if its GTID shows that a predecessor is missing which was not to be omitted. If the
    /// source merely lacks that GTID, the next stream begins after `last_gtid`, and so does not see the same gap.
    fn check_gtid(&mut self, event: &[u8]) -> Result<(), Gap> {
        let Some(omitted) = &self.omitted_gtids else { return Ok(()) };
        let gtid = match self.decoder.decode(event) {
            Ok((_, Event::Gtid(event))) => event.gtid,
            Ok((_, Event::MariaGtid(event))) => Some(event.gtid),
            _ => None,
        };

        let missing = match (&self.last_gtid, &gtid) {
            (Some(last), Some(next)) => skipped_gtid(last, next),
            _ => None,
        };
        self.last_gtid = gtid;
        match (self.requested_gap.take(), missing) {
            (Some(gap), Some(missing)) if !omitted.contains(&missing) => Err(gap),
            _ => Ok(()),
        }
    }

    /// A heartbeat has the position up to which the server has sent its binlog.
    fn check_heartbeat(&mut self, header: &EventHeader, event: &[u8]) -> Result<(), Gap> {
        let Ok((_, Event::Heartbeat(file))) = self.decoder.decode(event) else { return Ok(()) };
        if *file != *self.file.as_bytes() {
            return Ok(());
        }

        let omitted_bytes = header.log_pos.wrapping_sub(self.next);
        // A position beyond 4 GiB is not in the header.
        let is_ahead = header.log_pos != 0 && (START_ENCRYPTION_BYTES + 1..1 << 31).contains(&omitted_bytes);
        if is_ahead {
            let gap = self.gap_to(&self.file, header.log_pos);
            if self.omitted_gtids.is_none() {
                return Err(gap);
            }
            self.requested_gap.get_or_insert(gap);
            self.next = header.log_pos;
        } else if omitted_bytes == 0 {
            // The server is waiting at the end of its binlog.
            self.omitted_gtids = None;
        }
        Ok(())
    }

    fn check_rotate(&mut self, header: &EventHeader, event: &[u8]) -> Result<(), Gap> {
        let Ok((_, Event::Rotate(rotate))) = self.decoder.decode(event) else { return Ok(()) };
        let file = String::from_utf8_lossy(rotate.file).into_owned();
        let start = rotate.position as u32;

        if header.next_position().is_some() {
            self.check_position(header)?;
            self.file_end = FileEnd::Rotated(file);
            return Ok(());
        }

        // This is the artificial event that names the file of the following events.
        let gap = self.gap_to(&file, start);
        if file == self.file {
            return if start == self.next || self.omitted_gtids.is_some() { Ok(()) } else { Err(gap) };
        }

        let previous_end = std::mem::replace(&mut self.file_end, FileEnd::Open);
        let is_first_file = self.file.is_empty();
        if !is_first_file && goes_back(&self.file, &file) {
            return Err(gap);
        }
        // A server that omits transactions may omit entire files.
        if !is_first_file && self.omitted_gtids.is_none() {
            match previous_end {
                FileEnd::Rotated(announced) if announced != file => return Err(gap),
                FileEnd::Rotated(_) | FileEnd::Complete => {}
                FileEnd::Open => self.unexplained_end = Some(gap),
            }
        }

        self.file = file;
        self.next = start;
        Ok(())
    }

    fn check_format(&mut self, header: &EventHeader, event: &[u8]) -> Result<(), Gap> {
        let Ok((_, Event::Format(format))) = self.decoder.decode(event) else { return Ok(()) };
        let is_startup = format.created != 0;
        if let Some(gap) = self.unexplained_end.take()
            && !is_startup
        {
            return Err(gap);
        }

        // A stream that starts later in the file gets this event too.
        if self.next == 4 {
            self.next += header.event_size;
        }
        self.follows_format = true;
        Ok(())
    }

    fn gap_to(&self, file: &str, pos: u32) -> Gap {
        Gap {
            expected: BinlogPosition::new(&self.file, self.next.into()),
            found: BinlogPosition::new(file, pos.into()),
        }
    }
}

/// Returns whether an event can only follow another event of its transaction.
fn continues_transaction(header: &EventHeader) -> bool {
    matches!(header.type_code, type_code::XID | type_code::TABLE_MAP | type_code::TRANSACTION_PAYLOAD)
}

/// Returns the GTID before `next` if it belongs between these two of one sequence.
fn skipped_gtid(last: &Gtid, next: &Gtid) -> Option<Gtid> {
    match (last, next) {
        (Gtid::MySql { sid: last_sid, tag: last_tag, gno: last }, Gtid::MySql { sid, tag, gno })
            if last_sid == sid && last_tag == tag && gno.saturating_sub(*last) > 1 =>
        {
            Some(Gtid::MySql { sid: *sid, tag: tag.clone(), gno: gno - 1 })
        }
        (Gtid::MariaDb { domain: last_domain, seq: last, .. }, Gtid::MariaDb { domain, server, seq })
            if last_domain == domain && seq.saturating_sub(*last) > 1 =>
        {
            Some(Gtid::MariaDb { domain: *domain, server: *server, seq: seq - 1 })
        }
        _ => None,
    }
}

/// Returns whether `next` is an earlier file of the same sequence, as after a reset of the binlog.
fn goes_back(file: &str, next: &str) -> bool {
    let Some((base, number)) = split_file_name(file) else { return false };
    split_file_name(next).is_some_and(|(next_base, next_number)| next_base == base && next_number < number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: u8, end: u32, body: &[u8]) -> Vec<u8> {
        let size = 19 + body.len() as u32;
        [&[1, 0, 0, 0, kind, 1, 0, 0, 0], &size.to_le_bytes()[..], &end.to_le_bytes(), &[0, 0], body].concat()
    }

    /// Returns an event of 100 bytes.
    fn ending_at(kind: u8, end: u32) -> Vec<u8> {
        event(kind, end, &[0; 81])
    }

    fn rotate(file: &str, end: u32) -> Vec<u8> {
        event(type_code::ROTATE, end, &[&4_u64.to_le_bytes(), file.as_bytes()].concat())
    }

    fn first_gap(start: Option<u64>, events: &[Vec<u8>]) -> Option<String> {
        let mut continuity = match start {
            Some(pos) => StreamContinuity::at_position(Flavor::MySql, &BinlogPosition::new("b.000002", pos)),
            None => StreamContinuity::after_gtids(&GtidSet::new(Flavor::MySql)),
        };
        let events = [&[rotate("b.000002", 0)][..usize::from(start.is_none())], events].concat();
        events.iter().find_map(|event| continuity.check(event).err()).map(|gap| gap.found.to_string())
    }

    #[test]
    fn only_a_request_by_gtid_explains_a_gap_and_only_between_transactions() {
        let events = |kind| [ending_at(type_code::XID, 1100), ending_at(kind, 1500)];
        assert_eq!(first_gap(Some(1000), &events(type_code::GTID)).as_deref(), Some("b.000002:1400"));

        let by_gtid = |kind| [[ending_at(type_code::GTID, 1000)].as_slice(), &events(kind)].concat();
        assert_eq!(first_gap(None, &by_gtid(type_code::GTID)), None);
        assert!(first_gap(None, &by_gtid(type_code::XID)).is_some());
    }

    #[test]
    fn a_request_by_gtid_explains_no_gap_once_the_stream_has_been_idle() {
        let events = |heartbeat_at| {
            let heartbeat = event(type_code::HEARTBEAT, heartbeat_at, b"b.000002");
            [ending_at(type_code::GTID, 1000), heartbeat, ending_at(type_code::GTID, 1500)]
        };
        assert_eq!(first_gap(None, &events(1400)), None);
        assert!(first_gap(None, &events(1000)).is_some());
    }

    #[test]
    fn a_repeated_event_is_a_gap() {
        let xid = ending_at(type_code::XID, 1100);
        assert!(first_gap(Some(1000), &[xid.clone(), xid]).is_some());
    }

    #[test]
    fn positions_wrap_at_4_gib_and_may_be_absent_inside_a_transaction() {
        let events = |end| {
            [
                ending_at(type_code::GTID, 50),
                ending_at(type_code::TABLE_MAP, 0),
                ending_at(type_code::XID, end),
            ]
        };
        assert_eq!(first_gap(Some((1 << 32) - 50), &events(250)), None);
        assert!(first_gap(Some((1 << 32) - 50), &events(350)).is_some());
    }

    #[test]
    fn the_next_file_must_be_the_announced_one() {
        let events = |next| [rotate("b.000003", 1035), rotate(next, 0)];
        assert_eq!(first_gap(Some(1000), &events("b.000003")), None);
        assert!(first_gap(Some(1000), &events("b.000004")).is_some());
    }

    #[test]
    fn a_restart_may_change_the_name_but_not_go_back() {
        let events = |next| [ending_at(type_code::STOP, 1100), rotate(next, 0)];
        assert_eq!(first_gap(Some(1000), &events("a.000001")), None);
        assert!(first_gap(Some(1000), &events("b.000001")).is_some());
    }
}
