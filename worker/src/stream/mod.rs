//! The events of a source's binlog, from the source itself or from its relay log, read ahead of whoever uses them.
mod feed;
mod last_event;
mod reader;

pub use feed::Feed;
pub use last_event::LastEvent;
pub use reader::Reader;
