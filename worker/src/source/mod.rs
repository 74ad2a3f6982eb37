//! Access to the source database: SQL connections, replication connections, and queries about its identity
//! and its binlog.
mod binlog;
mod binlog_end;
mod connect;
mod definitions;
mod end_reader;
mod exact_definition;
mod gtids_at;
mod identity;
mod location;
mod logged;
mod proof;
mod source_gtids;
mod start_position;
mod start_time;

pub use binlog::{binlog_failure, can_log_in, connect_binlog, damaged, hold_binlog, next_event, open_binlog};
pub use binlog_end::{BinlogEnd, binlog_end, list_binlog_files};
pub use connect::{connect, reader};
pub use definitions::{Definition, Definitions};
pub use end_reader::{EndReader, SourceEnd};
pub use exact_definition::{ExactDefinition, exact_definition};
pub use gtids_at::gtids_at;
pub use identity::SourceIdentity;
pub use location::ServerLocation;
pub use logged::logged;
pub use proof::{AppliedEvent, BinlogStart, ReachedFile, SourceProof, fingerprint, read_start};
pub use source_gtids::{SourceGtids, domain_of};
pub use start_position::{effective_start, has_binlog_from};
pub use start_time::{created, find_start_time, in_range, takes_start_time};
