//! Settings of continuous validation (`validators`).

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{filled, parse_duration, parse_size};
use crate::error::{Code, Error};

/// How changed rows are compared while a task syncs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatorConfig {
    /// What is compared; `None`: nothing, unless a person starts it.
    pub mode: Option<ValidationMode>,
    /// Connections that read rows at once, at each end.
    pub connections: u32,
    /// Between two looks at the rows that have changed.
    pub interval: Duration,
    /// A row is an error once it has differed for so long, and stood still meanwhile.
    pub error_delay: Duration,
    /// Rows that are asked for at once.
    pub batch_rows: u32,
    /// Changed rows that wait to be compared; with more of them reading waits.
    pub max_pending_rows: u64,
    /// The same in bytes.
    pub max_pending_bytes: u64,
}

/// What of a row is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidationMode {
    /// Whether it is there.
    Fast,
    /// All columns.
    Full,
}

impl ValidationMode {
    /// As files and commands spell it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Full => "full",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Fast, Self::Full].into_iter().find(|mode| mode.as_str() == text)
    }
}

impl Default for ValidatorConfig {
    fn default() -> Self {
        Self {
            mode: None,
            connections: 4,
            interval: Duration::from_secs(10),
            error_delay: Duration::from_secs(60),
            batch_rows: 100,
            max_pending_rows: 1_000_000,
            max_pending_bytes: 64 << 20,
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct ValidatorYaml {
    /// What is compared of each row that changes. `full`: all columns. `fast`: whether the row exists. `none`: nothing, until `dmctl
    /// validation start`. Default: `none`.
    mode: Option<String>,
    /// Connections that read rows at once, at each end; at most 32. Default: `4`.
    worker_count: Option<u32>,
    /// Time between two comparisons of the rows that have changed. Default: `10s`.
    validate_interval: Option<String>,
    /// No effect: changes are read all the time.
    check_interval: Option<String>,
    /// How long a row has to differ, without a change meanwhile, before it counts as an error. Default: `60s`.
    row_error_delay: Option<String>,
    /// No effect: progress is written with that of the task.
    meta_flush_interval: Option<String>,
    /// Rows that are read with one query; at most 1000. Default: `100`.
    batch_query_size: Option<u32>,
    /// Size of the changed rows that may wait to be compared. With more of them, reading changes waits. Default: `64MiB`.
    max_pending_row_size: Option<String>,
    /// The same as a number of rows. Default: `1000000`.
    max_pending_row_count: Option<u64>,
}

impl ValidatorYaml {
    pub(crate) fn validate(self, name: &str) -> Result<ValidatorConfig, Error> {
        let default = ValidatorConfig::default();
        let mode = match self.mode.as_deref().unwrap_or("none") {
            "none" | "" => None,
            other => Some(ValidationMode::parse(other).ok_or_else(|| {
                Code::ValidatorModeInvalid.error(format!("validator `{name}`: mode `{other}` is not known"))
            })?),
        };
        let bad = |key: &str, text: &str, what: &str| {
            Code::ConfigYaml.error(format!("validator `{name}`: `{key}: {text}` is not a {what}"))
        };
        let duration = |key: &str, text: Option<String>, default: Duration| match filled(text) {
            Some(text) => parse_duration(&text).ok_or_else(|| bad(key, &text, "duration")),
            None => Ok(default),
        };
        // Read so that a mistake is told; we look all the time, and write with the task's own checkpoint.
        duration("check-interval", self.check_interval, Duration::ZERO)?;
        duration("meta-flush-interval", self.meta_flush_interval, Duration::ZERO)?;
        let size = filled(self.max_pending_row_size);
        let max_pending_bytes = match &size {
            Some(text) => parse_size(text).ok_or_else(|| bad("max-pending-row-size", text, "size"))?,
            None => default.max_pending_bytes,
        };
        let positive = |value: Option<u32>, default| value.filter(|n| *n > 0).unwrap_or(default);
        Ok(ValidatorConfig {
            mode,
            connections: positive(self.worker_count, default.connections).min(32),
            interval: duration("validate-interval", self.validate_interval, default.interval)?
                .max(Duration::from_millis(100)),
            error_delay: duration("row-error-delay", self.row_error_delay, default.error_delay)?,
            batch_rows: positive(self.batch_query_size, default.batch_rows).min(1000),
            max_pending_rows: self
                .max_pending_row_count
                .filter(|n| *n > 0)
                .unwrap_or(default.max_pending_rows),
            max_pending_bytes: max_pending_bytes.max(1 << 20),
        })
    }
}
