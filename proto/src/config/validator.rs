//! Settings of continuous validation (`validators`).

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{non_empty, parse_duration, parse_size};
use crate::error::{Code, Error};

/// How changed rows are compared while a task syncs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatorConfig {
    /// `None` means that validation is off until the operator starts it.
    pub mode: Option<ValidationMode>,
    /// The number of concurrent connections to each of source and target.
    pub connections: u32,
    /// The interval between comparisons of changed rows.
    pub interval: Duration,
    /// How long a row must differ, without changing again, before it is reported as an error.
    pub error_delay: Duration,
    /// The number of rows per query.
    pub batch_rows: u32,
    /// The number of rows awaiting comparison above which the validator stops reading changes.
    pub max_pending_rows: u64,
    /// Like `max_pending_rows`, in bytes.
    pub max_pending_bytes: u64,
}

/// How thoroughly a row is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidationMode {
    /// Checks only whether the row exists.
    Fast,
    /// Compares all columns.
    Full,
}

impl ValidationMode {
    /// Returns the name of the mode as used in files and commands.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Full => "full",
        }
    }

    /// Parses `fast` or `full`.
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
    /// How each changed row is validated. `full` compares all columns. `fast` checks only whether the row
    /// exists. `none` disables validation until `dmctl validation start`. Default: `none`.
    mode: Option<String>,
    /// Number of concurrent connections to each of source and target; at most 32. Default: `4`.
    worker_count: Option<u32>,
    /// Interval between comparisons of changed rows. Default: `10s`.
    validate_interval: Option<String>,
    /// No effect: changes are read continuously.
    check_interval: Option<String>,
    /// How long a row must differ, without changing again, before it is reported as an error. Default: `60s`.
    row_error_delay: Option<String>,
    /// No effect: validation progress is saved with the task's checkpoint.
    meta_flush_interval: Option<String>,
    /// Number of rows per query; at most 1000. Default: `100`.
    batch_query_size: Option<u32>,
    /// Maximum total size of the rows awaiting comparison. At the limit, validation pauses reading changes.
    /// Default: `64MiB`.
    max_pending_row_size: Option<String>,
    /// Maximum number of rows awaiting comparison. Default: `1000000`.
    max_pending_row_count: Option<u64>,
}

impl ValidatorYaml {
    /// Validates the block `name`, fills in defaults and clamps values to their limits.
    pub(crate) fn validate(self, name: &str) -> Result<ValidatorConfig, Error> {
        let default = ValidatorConfig::default();
        let mode = match self.mode.as_deref().unwrap_or("none") {
            "none" | "" => None,
            other => Some(ValidationMode::parse(other).ok_or_else(|| {
                Code::ValidatorModeInvalid.error(format!("validator `{name}`: mode `{other}` is unknown"))
            })?),
        };

        let bad = |key: &str, text: &str, what: &str| {
            Code::ConfigYaml
                .error(format!("validator `{name}`: `{key}: {text}` is not a {what}"))
                .with_workaround(format!("Correct the value of `{key}`, or remove the key."))
        };
        let duration = |key: &str, text: Option<String>, default: Duration| match non_empty(text) {
            Some(text) => parse_duration(&text).ok_or_else(|| bad(key, &text, "duration")),
            None => Ok(default),
        };

        // These keys have no effect, but an invalid value is still reported.
        duration("check-interval", self.check_interval, Duration::ZERO)?;
        duration("meta-flush-interval", self.meta_flush_interval, Duration::ZERO)?;

        let size = non_empty(self.max_pending_row_size);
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
