//! Access to the source database: SQL connections, replication connections, and queries about its binlog.
mod binlog;
mod binlog_scan;
mod binlog_status;
mod connect;
mod end_reader;
mod exact_definition;
mod gtids_at;

mod location;
mod source_catalog;
mod source_fingerprint;
mod source_gtids;
mod start_position;
mod start_time;

pub use binlog::{
    binlog_failure, check_replication_login, connect_binlog, corrupt_event_failure, next_event,
    next_event_part, open_binlog, pin_binlog_file,
};
pub use binlog_scan::BinlogScan;
pub use binlog_status::{BinlogStatus, FileEnd, binlog_status_sql, list_binlog_files, read_binlog_status};
pub use connect::{connect, connect_for_scan};
pub use dm_replication::StartAt;
pub use end_reader::{BinlogEndReader, SourceEnd, read_source_end};
pub use exact_definition::{ExactDefinition, exact_definition};
pub use gtids_at::{gtids_at, query_mariadb_gtids, scan_gtids_up_to};
pub use location::ServerLocation;
pub use source_catalog::{SourceCatalog, SourceDefinition};
pub use source_fingerprint::{
    AppliedEvent, BinlogStart, FirstEvent, ReachedFile, SourceFingerprint, read_stream_start,
};
pub use source_gtids::{SourceGtids, gtid_domain};
pub use start_position::{check_binlog_available, effective_start};
pub use start_time::{
    binlog_file_create_time, check_start_time_allowed, format_start_time, oldest_position,
    position_at_start_time, resolve_start_time,
};
