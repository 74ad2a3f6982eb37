//! Settings of `dmctl diff` (`diff`).

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{TaskMode, non_empty, parse_duration};
use crate::error::{Code, Error};

const MAX_CONNECTIONS: u32 = 32;
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// When a task compares all its rows automatically, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiffConfig {
    /// Whether a diff starts when the load has finished.
    pub after_load: bool,
    /// Whether the task verifies and heals the tables that DDL or a missed row may have made differ.
    pub auto_repair: bool,
    /// The share of the time for the background verification.
    pub background: BackgroundShare,
    /// The time from the end of one diff to the start of the next.
    pub interval: Option<Duration>,
    /// The number of connections that read rows, on each of source and target.
    pub connections: u32,
    /// How rows are compared.
    pub method: DiffMethod,
}

/// The value of `background`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackgroundShare {
    /// The key is absent. The task verifies with the default share, except where reading can hurt.
    #[default]
    Default,
    Off,
    /// The task verifies all that it can, for this many thousandths of the time.
    PerMille(u32),
}

impl BackgroundShare {
    const DEFAULT_PER_MILLE: u32 = 50;
    /// Describes the valid values.
    pub const SYNTAX: &str = "`off`, or a share from 0.1% to 100%";

    /// Parses `off` or a percentage such as `2.5%`.
    pub fn parse(text: &str) -> Option<Self> {
        // Tools that follow YAML 1.1 rewrite `off` as `false`.
        if ["off", "false"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
            return Some(Self::Off);
        }

        let percent: f64 = text.strip_suffix('%')?.trim_end().parse().ok()?;
        if percent == 0.0 {
            return Some(Self::Off);
        }
        if !(0.1..=100.0).contains(&percent) {
            return None;
        }
        Some(Self::PerMille((percent * 10.0).round() as u32))
    }

    /// Returns the share in thousandths, or `None` if the verification is off.
    pub fn per_mille(self) -> Option<u32> {
        match self {
            Self::Default => Some(Self::DEFAULT_PER_MILLE),
            Self::Off => None,
            Self::PerMille(share) => Some(share),
        }
    }
}

/// How a diff finds out that a range of rows is equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiffMethod {
    /// Measures both methods and uses the faster one.
    #[default]
    Auto,
    /// Reads the rows.
    Rows,
    /// Has the servers compute checksums, and reads the rows only if they differ.
    Checksum,
}

impl Default for DiffConfig {
    fn default() -> Self {
        Self {
            after_load: false,
            auto_repair: false,
            background: BackgroundShare::Default,
            interval: None,
            connections: 4,
            method: DiffMethod::Auto,
        }
    }
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct DiffYaml {
    /// Start a diff when all sources have finished the load. This happens at most once per start of the task,
    /// and only if a table needs verification. Default: `false`.
    after_load: Option<bool>,
    /// Verify each table after DDL or a missed row, and repair or copy it again if it differs, instead of
    /// stopping. Only for tables whose rows all come from this task. Default: `false`.
    auto_repair: Option<bool>,
    /// Share of the time in which a replicating task compares its tables in the background, from `0.1%` to `100%`, or
    /// `off`. Setting a share also includes the servers, tables and tasks that are excluded by default. Default: 5% with
    /// those exclusions.
    background: Option<String>,
    /// Time from the end of one diff to the automatic start of the next, such as `24h`; at least `1s`. `0s`
    /// disables periodic diffs. Default: `0s`.
    interval: Option<String>,
    /// Number of connections that read rows, on each of source and target; from 1 to 32. Default: `4`.
    connections: Option<u32>,
    /// `rows` reads all rows. `checksum` has the servers compute checksums, and reads rows only where they
    /// differ. `auto` uses the faster method. Default: `auto`.
    method: Option<String>,
}

impl DiffYaml {
    /// Validates the block for a task in `mode`, and fills in defaults.
    pub(crate) fn validate(self, mode: TaskMode) -> Result<DiffConfig, Error> {
        let interval = parse_interval(self.interval)?;

        let connections = self.connections.unwrap_or(DiffConfig::default().connections);
        if !(1..=MAX_CONNECTIONS).contains(&connections) {
            let expected = format!("a number from 1 to {MAX_CONNECTIONS}");
            return Err(invalid_value("connections", &connections.to_string(), &expected));
        }

        let method = match non_empty(self.method).as_deref() {
            None | Some("auto") => DiffMethod::Auto,
            Some("rows") => DiffMethod::Rows,
            Some("checksum") => DiffMethod::Checksum,
            Some(other) => return Err(invalid_value("method", other, "auto, rows or checksum")),
        };

        let after_load = self.after_load.unwrap_or(false);
        // Ignoring these keys would let the user believe that the rows are verified.
        if after_load && matches!(mode, TaskMode::Dump | TaskMode::Incremental) {
            return Err(conflicts_with_mode("after-load", mode, "loads no rows"));
        }
        if interval.is_some() && mode == TaskMode::Dump {
            return Err(conflicts_with_mode("interval", mode, "loads no rows"));
        }
        let auto_repair = self.auto_repair.unwrap_or(false);
        if auto_repair && !mode.syncs() {
            return Err(conflicts_with_mode("auto-repair", mode, "does not replicate"));
        }

        let background = match non_empty(self.background) {
            None => BackgroundShare::Default,
            Some(text) => BackgroundShare::parse(&text)
                .ok_or_else(|| invalid_value("background", &text, BackgroundShare::SYNTAX))?,
        };
        if matches!(background, BackgroundShare::PerMille(_)) && !mode.syncs() {
            return Err(conflicts_with_mode("background", mode, "does not replicate"));
        }

        Ok(DiffConfig { after_load, auto_repair, background, interval, connections, method })
    }
}

/// Returns `None` if periodic diffs are off.
fn parse_interval(text: Option<String>) -> Result<Option<Duration>, Error> {
    let Some(text) = non_empty(text) else { return Ok(None) };
    match parse_duration(&text) {
        Some(Duration::ZERO) => Ok(None),
        Some(interval) if interval >= MIN_INTERVAL => Ok(Some(interval)),
        _ => Err(invalid_value("interval", &text, "a duration of at least 1s, such as 24h")),
    }
}

fn invalid_value(key: &str, value: &str, expected: &str) -> Error {
    Code::ConfigYaml
        .error(format!("diff: `{key}: {value}` is not {expected}"))
        .with_workaround(format!("Correct the value of `{key}`, or remove the key."))
}

fn conflicts_with_mode(key: &str, mode: TaskMode, reason: &str) -> Error {
    Code::ConfigYaml
        .error(format!("diff: `{key}` cannot be used with `task-mode: {}`, which {reason}", mode.as_str()))
        .with_workaround(format!("Remove the key `{key}`."))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::config::TaskConfig;

    fn parse(mode: &str, block: &str) -> Result<DiffConfig, Error> {
        let file = format!(
            "name: t\ntask-mode: {mode}\ntarget-database: {{host: h, port: 1, user: u}}\n\
             mysql-instances: [{{source-id: a}}, {{source-id: b}}]\ndiff: {block}\n"
        );
        Ok(TaskConfig::parse(&file)?.subtasks[1].diff.clone())
    }

    #[test]
    fn settings_and_defaults_are_read() {
        for block in ["", "{}", "{interval: 0s, method: auto}", "{interval: 0}"] {
            assert_eq!(parse("all", block).unwrap(), DiffConfig::default(), "{block}");
        }
        let interval = Some(Duration::from_secs(86_400));
        assert_eq!(
            parse("full", "{after-load: true, interval: 24h, connections: 32, method: checksum}").unwrap(),
            DiffConfig {
                after_load: true,
                auto_repair: false,
                background: BackgroundShare::Default,
                interval,
                connections: 32,
                method: DiffMethod::Checksum
            }
        );
    }

    #[test]
    fn the_background_share_is_read() {
        for (value, per_mille) in
            [("off", None), ("false", None), ("0%", None), ("2.5%", Some(25)), ("", Some(50))]
        {
            let config = parse("all", &format!("{{background: {value}}}")).unwrap();
            assert_eq!(config.background.per_mille(), per_mille, "{value}");
        }
    }

    #[test]
    fn invalid_settings_are_rejected_by_name() {
        for (mode, key, value) in [
            ("all", "interval", "1w"),
            ("all", "interval", "-1h"),
            ("all", "interval", "999ms"),
            ("all", "connections", "0"),
            ("all", "connections", "33"),
            ("all", "method", "crc"),
            ("all", "afterload", "true"),
            ("incremental", "after-load", "true"),
            ("dump", "after-load", "true"),
            ("dump", "interval", "1h"),
            ("full", "auto-repair", "true"),
            ("full", "background", "5%"),
            ("all", "background", "5"),
            ("all", "background", "0.01%"),
            ("all", "background", "101%"),
            ("all", "background", "NaN%"),
        ] {
            let error = parse(mode, &format!("{{{key}: {value}}}")).unwrap_err();
            assert!(error.to_string().contains(key), "{error}");
        }
    }
}
