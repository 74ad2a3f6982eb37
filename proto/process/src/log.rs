//! Sets up logging for a master or worker.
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
    log_format::{LogLines, is_context_span},
    rotating_file::RotatingFile,
};

/// Starts logging to the configured file, or to standard error if there is none. `RUST_LOG` overrides
/// `filter`.
pub fn start_log(config: &LogConfig, filter: &str) -> io::Result<()> {
    let given = std::env::var("RUST_LOG").ok().filter(|given| !given.is_empty());
    let filter = EnvFilter::try_new(given.as_deref().unwrap_or(filter)).map_err(io::Error::other)?;
    // Enable context spans regardless of the filter, or lines would lack their task and source.
    let context = FilterFn::new(is_context_span).with_max_level_hint(LevelFilter::ERROR);

    let out: Box<dyn Write + Send> = match &config.file {
        Some(path) => Box::new(RotatingFile::open(path)?),
        None => Box::new(io::stderr()),
    };
    let lines = LogLines::new(config, out).with_filter(filter.or(context));
    tracing_subscriber::registry().with(lines).try_init().map_err(io::Error::other)
}
