//! The events of a source's binlog, from the source itself or from its relay log, read ahead of whoever uses them.
mod feed;
mod reader;

pub use feed::Feed;
pub use reader::Reader;
