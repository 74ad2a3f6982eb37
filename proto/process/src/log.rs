//! The log of a master or worker: DM's lines, in a file that is rotated.
use std::io::{self, Write};

use dm_proto::config::LogConfig;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{
    EnvFilter, Layer,
    filter::{FilterExt, FilterFn},
    layer::SubscriberExt,
    util::SubscriberInitExt,
};

use crate::{
    line::{LogLines, is_context},
    rotating_file::RotatingFile,
};

/// Starts logging for the process, to standard error when no file is named. The environment variable `RUST_LOG` wins over `filter`.
pub fn start_log(config: &LogConfig, filter: &str) -> io::Result<()> {
    let given = std::env::var("RUST_LOG").ok().filter(|given| !given.is_empty());
    let filter = EnvFilter::try_new(given.as_deref().unwrap_or(filter)).map_err(io::Error::other)?;
    // Whatever the filter says of events: a line is not complete without the object that it is about.
    let context = FilterFn::new(is_context).with_max_level_hint(LevelFilter::ERROR);
    let out: Box<dyn Write + Send> = match &config.file {
        Some(path) => Box::new(RotatingFile::open(path)?),
        None => Box::new(io::stderr()),
    };
    let lines = LogLines::new(config.json, out).with_filter(filter.or(context));
    tracing_subscriber::registry().with(lines).try_init().map_err(io::Error::other)
}
