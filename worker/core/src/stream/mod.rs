//! Streams binlog events from a source or its relay log, reading ahead of the consumer.
mod feed;
mod last_event;
mod reader;

pub use feed::BinlogFeed;
pub use last_event::LastEvent;
pub use reader::BinlogReader;
