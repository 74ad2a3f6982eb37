//! Finds the binlog position for `start-task --start-time`.
use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use dm_binlog::{BinlogPosition, Event};
use dm_dial::Query as _;
use dm_proto::{
    config::{SourceConfig, TaskMode},
    error::{Code, Scope},
};
use dm_replication::StartAt;
use dm_schema::quote_string;
use tracing::info;

use super::{BinlogScan, connect};
use crate::{
    connection::QueryTimeout,
    failure::{Failure, from_mysql},
    server::ServerInfo,
};

const QUERY_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(30));

/// A start time as the source interprets it, with the source's clock and binlog files.
struct StartTime {
    /// The start time. All times in this module are Unix times in seconds.
    moment: u64,
    now: u64,
    files: Vec<String>,
}

/// Fails if a start time is given for a task that is not incremental.
pub fn check_start_time_allowed(mode: TaskMode, start_time: &str) -> Result<(), Failure> {
    if start_time.is_empty() || mode == TaskMode::Incremental {
        return Ok(());
    }
    let message = "`--start-time` cannot be used with a task that copies the tables first";
    Err(Failure::new(Code::StartTimeInvalid, message)
        .workaround("Set `task-mode: incremental`, or start the task without `--start-time`."))
}

/// Returns the binlog position of the first transaction at or after the time in `text`, or the end of the
/// binlog if there is none yet. Fails if the time is in the future or precedes the oldest binlog file.
pub async fn position_at_start_time(
    source: &SourceConfig,
    identity: &ServerInfo,
    text: &str,
) -> Result<BinlogPosition, Failure> {
    let (moment, files) = resolve_start_time(source, identity, text).await?;

    // Search for the last file that was created before the start time. `files[..low]` are older than that
    // time, which is known for the first file, and `files[high..]` are not.
    let mut low = 1;
    let mut high = files.len();
    while low < high {
        let middle = low + (high - low) / 2;
        match files.get(middle) {
            Some(file) if binlog_file_create_time(source, identity, file).await? < moment => low = middle + 1,
            _ => high = middle,
        }
    }

    let file = files.get(low - 1).ok_or_else(|| {
        Failure::internal("the search for the start time ended outside the list of binlog files")
    })?;
    let position = scan_to_time(source, identity, file, moment).await?;
    info!(start_time = text, place = %position.text(), "found the binlog position for the start time");
    Ok(position)
}

/// Returns the position of the first transaction that the source still has, or the end of its binlog.
pub async fn oldest_position(
    source: &SourceConfig,
    identity: &ServerInfo,
) -> Result<BinlogPosition, Failure> {
    // An empty name requests the oldest file.
    scan_to_time(source, identity, "", 0).await
}

/// Returns the start time in `text` as a Unix time, together with the source's binlog files.
///
/// Fails if the time is in the future or precedes the oldest file. Starting at that file would silently skip
/// the purged transactions.
pub async fn resolve_start_time(
    source: &SourceConfig,
    identity: &ServerInfo,
    text: &str,
) -> Result<(u64, Vec<String>), Failure> {
    let StartTime { moment, now, files } = QUERY_TIMEOUT
        .run("cannot look up the start time on the source", query_start_time(source, text))
        .await?;
    if moment > now {
        return Err(Failure::new(Code::StartTimeTooLate, format!("`--start-time {text}` is in the future")));
    }

    let Some(first) = files.first() else {
        return Err(Failure::new(
            Code::StartTimeTooLate,
            "cannot look up the start time: the source has no binlog files",
        )
        .workaround("Enable binary logging on the source (`log_bin`)."));
    };

    let begins = binlog_file_create_time(source, identity, first).await?;
    if begins < moment {
        return Ok((moment, files));
    }

    let oldest = format_start_time(begins + 1);
    let message = format!(
        "`--start-time {text}` is earlier than the oldest binlog file of the source, {first}, which \
         begins at {oldest}"
    );
    Err(Failure::new(Code::SourceLacksTransactions, message).workaround(format!(
        "If the target already has all earlier changes, use `--start-time {oldest}`. Otherwise copy the \
         tables again: set `task-mode: all` and run `start-task --remove-meta`."
    )))
}

/// Formats a Unix time in a form that `--start-time` accepts.
pub fn format_start_time(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| DateTime::from_timestamp(seconds, 0));
    time.unwrap_or_default().to_rfc3339_opts(SecondsFormat::Secs, true)
}

/// Converts `text` to a Unix time on the source, and reads the source's clock and its list of binlog files.
async fn query_start_time(source: &SourceConfig, text: &str) -> Result<StartTime, Failure> {
    let invalid = || {
        Failure::new(Code::StartTimeInvalid, format!("`--start-time {text}` is not a valid date and time"))
    };
    let (local, offset) = parse_start_time(text).ok_or_else(invalid)?;

    let mut conn = connect(source).await?;
    let failed = |e: mysql_async::Error| {
        from_mysql(&e, Scope::Upstream, "cannot look up the start time on the source")
    };
    if offset.is_none() {
        // As in DM, a time without an offset is in the source's time zone.
        conn.query_drop("SET time_zone = @@GLOBAL.time_zone").await.map_err(failed)?;
    }
    let times: Option<(Option<f64>, u64)> = conn
        .query_first(format!("SELECT UNIX_TIMESTAMP({}) + 0e0, UNIX_TIMESTAMP()", quote_string(&local)))
        .await
        .map_err(failed)?;
    let (seconds, now) = times.ok_or_else(invalid)?;
    let seconds = seconds.filter(|s| *s > 0.0).ok_or_else(invalid)?;

    let files = super::list_binlog_files(&mut conn).await.map_err(failed)?;
    // Nothing was written, so an error while disconnecting does not matter.
    let _ = conn.disconnect().await;

    let files = files.into_iter().map(|(name, _)| name).collect();
    let moment = seconds as i64 - offset.unwrap_or(0);
    Ok(StartTime { moment: u64::try_from(moment).map_err(|_| invalid())?, now, files })
}

/// Returns the Unix time at which the source created a binlog file.
pub async fn binlog_file_create_time(
    source: &SourceConfig,
    identity: &ServerInfo,
    file: &str,
) -> Result<u64, Failure> {
    let reading = async {
        let mut scan = BinlogScan::open(source, identity, StartAt::beginning_of_file(file)).await?;
        loop {
            let (header, event) = scan.next(|| file).await?;
            if matches!(event, Event::Format(_)) {
                scan.close().await;
                return Ok::<_, Failure>(u64::from(header.timestamp));
            }
        }
    };
    QUERY_TIMEOUT
        .run(&format!("cannot read the creation time of binlog file {file} on the source"), reading)
        .await
}

/// Scans the binlog from the start of `file`, and returns the position of the first transaction at or after
/// the Unix time `moment`. Returns the end of the binlog if there is no such transaction yet.
async fn scan_to_time(
    source: &SourceConfig,
    identity: &ServerInfo,
    file: &str,
    moment: u64,
) -> Result<BinlogPosition, Failure> {
    let mut scan = BinlogScan::open(source, identity, StartAt::beginning_of_file(file)).await?;
    let mut at = BinlogPosition::first_event(file);
    loop {
        let (header, event) = scan.next(|| at.text()).await?;
        match &event {
            Event::Gtid(_) | Event::AnonymousGtid(_) | Event::MariaGtid(_)
                if u64::from(header.timestamp) >= moment =>
            {
                break;
            }
            Event::Rotate(rotate) => {
                at = BinlogPosition {
                    file: String::from_utf8_lossy(rotate.file).into_owned(),
                    pos: rotate.position,
                };
                continue;
            }
            // The server has nothing more to send.
            Event::Heartbeat(_) => break,
            _ => {}
        }
        at.pos = header.next_position().map_or(at.pos, u64::from);
    }
    scan.close().await;
    Ok(at)
}

/// Splits a time into its local part, `YYYY-MM-DD hh:mm:ss`, and its optional UTC offset in seconds. Accepts
/// `T` as the separator, and the offsets `Z`, `+hh:mm` and `+hhmm`. Returns `None` for any other form.
fn parse_start_time(text: &str) -> Option<(String, Option<i64>)> {
    let text = text.trim();
    let local = text.get(..19)?;
    let zone = text.get(19..)?;
    let form = "dddd-dd-dd?dd:dd:dd";
    let fits = local.chars().zip(form.chars()).all(|(c, f)| match f {
        'd' => c.is_ascii_digit(),
        '?' => c == ' ' || c == 'T',
        other => c == other,
    });
    if !fits {
        return None;
    }

    let offset = match zone {
        "" => None,
        "Z" => Some(0),
        zone => {
            let sign = match zone.get(..1)? {
                "+" => 1,
                "-" => -1,
                _ => return None,
            };
            let digits = zone.get(1..)?.replacen(':', "", 1);
            if digits.len() != 4 || !digits.bytes().all(|b| b.is_ascii_digit()) {
                return None;
            }
            let hours: i64 = digits.get(..2)?.parse().ok()?;
            let minutes: i64 = digits.get(2..)?.parse().ok()?;
            Some(sign * (hours * 3600 + minutes * 60))
        }
    };
    Some((local.replace('T', " "), offset))
}

#[cfg(test)]
mod tests {
    use super::{format_start_time, parse_start_time};

    #[test]
    fn a_formatted_start_time_parses() {
        assert_eq!(format_start_time(1_764_089_100), "2025-11-25T16:45:00Z");
        assert!(parse_start_time(&format_start_time(1_764_089_100)).is_some());
    }

    #[test]
    fn parses_each_start_time_format() {
        let at = "2026-11-25 16:45:00";
        for (text, offset) in [
            ("2026-11-25 16:45:00", None),
            ("2026-11-25T16:45:00", None),
            ("2026-11-25T16:45:00Z", Some(0)),
            ("2026-11-25 16:45:00+01:30", Some(5400)),
            ("2026-11-25T16:45:00-0100", Some(-3600)),
        ] {
            assert_eq!(parse_start_time(text), Some((at.to_owned(), offset)), "{text}");
        }
        for bad in [
            "",
            "2026-11-25",
            "2026-11-25 16:45",
            "2026-11-25x16:45:00",
            "2026-11-25 16:45:00+1",
            "2026-11-25 16:45:00 CET",
        ] {
            assert_eq!(parse_start_time(bad), None, "{bad}");
        }
    }
}
