//! `start-task --start-time`: the first transaction at or after a moment.
use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use dm_binlog::{BinlogPosition, Decoder, Event};
use dm_dial::Query as _;
use dm_proto::{
    config::{SourceConfig, TaskMode},
    error::{Code, Scope},
};
use dm_replication::StartAt;
use dm_schema::quote_string;
use tracing::info;

use super::{
    SourceIdentity,
    binlog::{connect_binlog, damaged, next_event},
    connect,
};
use crate::{
    connection::QueryTimeout,
    failure::{Failure, from_mysql},
};

const QUERY_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(30));

/// What the source says of a start time and of its binlogs.
struct StartTime {
    /// In seconds since 1970, as all times here.
    moment: u64,
    now: u64,
    files: Vec<String>,
}

/// Refuses a start time for a task that begins with a copy.
pub fn takes_start_time(mode: TaskMode, text: &str) -> Result<(), Failure> {
    if text.is_empty() || mode == TaskMode::Incremental {
        return Ok(());
    }
    let message = "`--start-time` is a start in the binlog, and this task copies the tables first";
    Err(Failure::new(Code::StartTimeInvalid, message)
        .workaround("Please set `task-mode: incremental`, or start without `--start-time`."))
}

/// Where the stream has to begin.
pub async fn find_start_time(
    source: &SourceConfig,
    identity: &SourceIdentity,
    text: &str,
) -> Result<BinlogPosition, Failure> {
    let (moment, files) = in_range(source, identity, text).await?;
    // The last file that was made before the moment, which the first one was: `files[..low]` were, `files[high..]` were not.
    let (mut low, mut high) = (1, files.len());
    while low < high {
        let middle = low + (high - low) / 2;
        match files.get(middle) {
            Some(file) if created(source, identity, file).await? < moment => low = middle + 1,
            _ => high = middle,
        }
    }
    let file = files.get(low - 1).ok_or_else(|| Failure::internal("a file that was listed is none"))?;
    let position = scan(source, identity, file, moment).await?;
    info!(start_time = text, place = %position.text(), "the start time is found");
    Ok(position)
}

/// Gives the moment and the binlog files, the first of which was made before it. What was written earlier is gone: a stream that began
/// with the first file would leave it out unseen.
pub async fn in_range(
    source: &SourceConfig,
    identity: &SourceIdentity,
    text: &str,
) -> Result<(u64, Vec<String>), Failure> {
    let StartTime { moment, now, files } =
        QUERY_TIMEOUT.run("cannot look up the start time on the source", ask(source, text)).await?;
    if moment > now {
        return Err(Failure::new(Code::StartTimeTooLate, format!("`--start-time {text}` is in the future")));
    }
    let Some(first) = files.first() else {
        return Err(Failure::new(Code::StartTimeTooLate, "the source has no binlogs"));
    };
    let begins = created(source, identity, first).await?;
    if begins < moment {
        return Ok((moment, files));
    }
    let oldest = shown(begins + 1);
    let message = format!(
        "`--start-time {text}` lies before the source's binlogs, the oldest of which, {first}, begins at {oldest}"
    );
    Err(Failure::new(Code::SourceLacksTransactions, message).workaround(format!(
        "Please give `--start-time {oldest}` if the target has everything from before; else load anew, with `task-mode: all` and `start-task --remove-meta`."
    )))
}

/// As it can be given again.
fn shown(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| DateTime::from_timestamp(seconds, 0));
    time.unwrap_or_default().to_rfc3339_opts(SecondsFormat::Secs, true)
}

async fn ask(source: &SourceConfig, text: &str) -> Result<StartTime, Failure> {
    let bad = || Failure::new(Code::StartTimeInvalid, format!("`--start-time {text}` is not a time"));
    let (local, offset) = split(text).ok_or_else(bad)?;
    let mut conn = connect(source).await?;
    let failed = |e: mysql_async::Error| {
        from_mysql(&e, Scope::Upstream, "cannot look up the start time on the source")
    };
    if offset.is_none() {
        // Without a zone it is the source's own time, as in DM.
        conn.query_drop("SET time_zone = @@GLOBAL.time_zone").await.map_err(failed)?;
    }
    let times: Option<(Option<f64>, u64)> = conn
        .query_first(format!("SELECT UNIX_TIMESTAMP({}) + 0e0, UNIX_TIMESTAMP()", quote_string(&local)))
        .await
        .map_err(failed)?;
    let (seconds, now) = times.ok_or_else(bad)?;
    let seconds = seconds.filter(|s| *s > 0.0).ok_or_else(bad)?;
    let files = super::list_binlog_files(&mut conn).await.map_err(failed)?;
    // A reading connection: how it ends changes nothing.
    let _ = conn.disconnect().await;
    let files = files.into_iter().map(|(name, _)| name).collect();
    let moment = seconds as i64 - offset.unwrap_or(0);
    Ok(StartTime { moment: u64::try_from(moment).map_err(|_| bad())?, now, files })
}

/// When the server made a binlog file.
pub async fn created(source: &SourceConfig, identity: &SourceIdentity, file: &str) -> Result<u64, Failure> {
    let reading = async {
        let mut client = connect_binlog(source, identity, StartAt::file(file)).await?;
        let mut decoder = Decoder::new(identity.flavor);
        loop {
            let bytes = next_event(&mut client).await?;
            let (header, event) = decoder.decode(&bytes).map_err(|e| damaged(file, e))?;
            if matches!(event, Event::Format(_)) {
                client.close().await;
                return Ok::<_, Failure>(u64::from(header.timestamp));
            }
        }
    };
    QUERY_TIMEOUT
        .run(&format!("cannot read the creation time of binlog file {file} on the source"), reading)
        .await
}

/// The first transaction at or after the moment, from the beginning of a file on; the end of the binlog where there is none yet.
async fn scan(
    source: &SourceConfig,
    identity: &SourceIdentity,
    file: &str,
    moment: u64,
) -> Result<BinlogPosition, Failure> {
    let mut client = connect_binlog(source, identity, StartAt::file(file)).await?;
    let mut decoder = Decoder::new(identity.flavor);
    let mut at = BinlogPosition { file: file.to_owned(), pos: 4 };
    loop {
        let bytes = next_event(&mut client).await?;
        let (header, event) = decoder.decode(&bytes).map_err(|e| damaged(at.text(), e))?;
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
    client.close().await;
    Ok(at)
}

/// `YYYY-MM-DD hh:mm:ss`, with a blank or `T`, and the offset of a zone in seconds: `Z`, `+hh:mm`, `+hhmm`.
fn split(text: &str) -> Option<(String, Option<i64>)> {
    let text = text.trim();
    let (local, zone) = (text.get(..19)?, text.get(19..)?);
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
            let (hours, minutes): (i64, i64) =
                (digits.get(..2)?.parse().ok()?, digits.get(2..)?.parse().ok()?);
            Some(sign * (hours * 3600 + minutes * 60))
        }
    };
    Some((local.replace('T', " "), offset))
}

#[cfg(test)]
mod tests {
    use super::{shown, split};

    #[test]
    fn a_time_that_is_shown_can_be_given() {
        assert_eq!(shown(1_764_089_100), "2025-11-25T16:45:00Z");
        assert!(split(&shown(1_764_089_100)).is_some());
    }

    #[test]
    fn forms_of_a_start_time() {
        let at = "2026-11-25 16:45:00";
        for (text, offset) in [
            ("2026-11-25 16:45:00", None),
            ("2026-11-25T16:45:00", None),
            ("2026-11-25T16:45:00Z", Some(0)),
            ("2026-11-25 16:45:00+01:30", Some(5400)),
            ("2026-11-25T16:45:00-0100", Some(-3600)),
        ] {
            assert_eq!(split(text), Some((at.to_owned(), offset)), "{text}");
        }
        for bad in [
            "",
            "2026-11-25",
            "2026-11-25 16:45",
            "2026-11-25x16:45:00",
            "2026-11-25 16:45:00+1",
            "2026-11-25 16:45:00 CET",
        ] {
            assert_eq!(split(bad), None, "{bad}");
        }
    }
}
