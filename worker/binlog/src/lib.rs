//! Pure binlog decoding for MySQL and MariaDB: events, row images, GTID sets.
//!
//! Nothing here opens a socket, a file or a clock: bytes go in, values come out. Input is never
//! trusted: every read is bounds-checked, every error carries the offset in the event, and no
//! length found in the input is used to allocate before it has been checked.
//!
//! Start at [`Decoder`]; it turns one whole event (header, body, checksum) into an [`Event`].

mod checksum;
mod column;
mod continuity;
mod decimal;
mod decoder;
mod error;
mod event;
mod event_gtid;
mod event_hash;
mod event_maria;
mod event_payload;
mod event_query;
mod event_small;
mod flavor;
mod fragments;
pub mod gtid;
mod gtid_tracker;
mod header;
mod jsonb;
mod jsonb_container;
mod jsonb_diff;
mod jsonb_opaque;
mod jsonb_path;
mod jsonb_string;
mod old_temporal;
mod payload_parts;
mod position;
mod position64;
mod reader;
mod rows;
mod rows_cursor;
mod rows_image;
mod rows_partial;
mod table_map;
mod table_metadata;
mod temporal;
mod value;
mod value_decode;
mod value_text;

pub use checksum::ChecksumAlgorithm;
pub use column::{ColumnMeta, ColumnType};
pub use continuity::{Gap, StreamContinuity};
pub use decimal::Decimal;
pub use decoder::Decoder;
pub use error::{DecodeError, DecodeErrorKind};
pub use event::{
    Event, FormatDescription, IncidentEvent, IntVar, PayloadEvent, RandEvent, RotateEvent, UserVar, XaPrepare,
};
pub use event_gtid::MySqlGtidEvent;
pub use event_hash::{EventHasher, hash_event};
pub use event_maria::{MariaGtidEvent, MariaGtidList, MariaXid, maria_flags};
pub use event_payload::{PayloadItem, PayloadReader};
pub use event_query::{QueryEvent, StatusVars};
pub use flavor::{Flavor, UnknownFlavor};
pub use fragments::{Fragment, FragmentAssembler};
pub use gtid::{Gtid, GtidParseError, GtidSet, MariaDbGtidPos, MySqlGtidSet, Sid, Tag};
pub use gtid_tracker::GtidTracker;
pub use header::{EventHeader, HEADER_LEN, header_flags, type_code};
pub use jsonb::{jsonb_to_string, jsonb_to_text, push_json_double};
pub use jsonb_diff::changed_json_to_text;
pub use payload_parts::PayloadParts;
pub use position::{BinlogLocation, BinlogPosition, file_number, split_file_name};
pub use position64::{LAST_32_BIT_POSITION, position_after, position_before};
pub use rows::{RowsEvent, RowsKind};
pub use rows_cursor::{ColumnHint, Row, RowCursor};
pub use rows_image::ColumnSet;
pub use table_map::TableMap;
pub use table_metadata::KeyPart;
pub use value::{Value, inflate_column};
