//! Audits the lane rows in the target's binlog, which records their changes in commit order.
use std::{
    collections::{HashMap, HashSet},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use dm_tests::{Database, within};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::system::TASK;

const READ_BINLOG_TIMEOUT: Duration = Duration::from_secs(600);
/// The column numbers in the lane table, counted from 1.
const SOURCE: usize = 1;
const STREAM: usize = 2;
const LANE: usize = 3;
const EPOCH: usize = 5;
const ATTEMPT: usize = 6;
const SEQ: usize = 7;

/// The result of an audit.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Audit {
    /// The number of lane row changes, from batches and takeovers.
    pub writes: u64,
    pub findings: Vec<String>,
}

/// Audits all binlog files of the target. They are decoded by the server's `mysqlbinlog`, which shares no
/// code with raft-dm.
pub(super) async fn audit_binlog(target: &Database) -> Result<Audit> {
    let words = target.mysqlbinlog_command()?;
    let (program, args) = words.split_first().context("no program")?;
    let mut command = tokio::process::Command::new(program);
    command.args(args);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot run {program}"))?;

    let mut lines = BufReader::new(child.stdout.take().context("no output")?).split(b'\n');
    let mut lanes = LaneAuditor::default();
    let reading = async {
        while let Some(line) = lines.next_segment().await? {
            lanes.parse_line(&String::from_utf8_lossy(&line));
        }
        lanes.end_row();
        let status = child.wait().await?;
        ensure!(status.success(), "cannot read the target's binlog: {status}");
        anyhow::Ok(())
    };
    within(READ_BINLOG_TIMEOUT, "read the target's binlog", reading).await?;

    Ok(lanes.audit)
}

/// Source, stream and lane.
type LaneKey = (String, u64, i64);
/// (epoch, attempt, seq) of a row.
type LaneState = (u64, u64, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RowImageClause {
    Other,
    Where,
    Set,
}

/// Tracks the lane rows through the output of `mysqlbinlog`.
#[derive(Debug)]
struct LaneAuditor {
    audit: Audit,
    known: HashMap<LaneKey, LaneState>,
    /// Attempts that have owned a lane.
    seen_attempts: HashSet<(LaneKey, u64)>,
    table: String,
    verb: String,
    part: RowImageClause,
    before: HashMap<usize, String>,
    after: HashMap<usize, String>,
}

impl Default for LaneAuditor {
    fn default() -> Self {
        Self {
            audit: Audit::default(),
            known: HashMap::new(),
            seen_attempts: HashSet::new(),
            table: format!("`dm_meta`.`{TASK}_lane`"),
            verb: String::new(),
            part: RowImageClause::Other,
            before: HashMap::new(),
            after: HashMap::new(),
        }
    }
}

impl LaneAuditor {
    fn parse_line(&mut self, line: &str) {
        let Some(text) = line.strip_prefix("### ") else {
            self.end_row();
            return;
        };

        if let Some((verb, table)) = ["INSERT INTO ", "UPDATE ", "DELETE FROM "]
            .iter()
            .find_map(|verb| Some((verb.trim(), text.strip_prefix(verb)?)))
        {
            self.end_row();
            if table.trim() == self.table {
                verb.clone_into(&mut self.verb);
            }
            return;
        }

        if self.verb.is_empty() {
            return;
        }

        match text.trim() {
            "WHERE" => self.part = RowImageClause::Where,
            "SET" => self.part = RowImageClause::Set,
            column => {
                let Some((n, value)) = column.strip_prefix('@').and_then(|c| c.split_once('=')) else {
                    return;
                };
                let Ok(n) = n.parse::<usize>() else { return };
                let value = value.trim_matches('\'');
                let image =
                    if self.part == RowImageClause::Where { &mut self.before } else { &mut self.after };
                image.insert(n, value.to_owned());
            }
        }
    }

    /// Checks the row change that was just parsed against the lane's previous state, and records any
    /// violation.
    fn end_row(&mut self) {
        let verb = std::mem::take(&mut self.verb);
        let before = std::mem::take(&mut self.before);
        let after = std::mem::take(&mut self.after);
        self.part = RowImageClause::Other;
        if verb.is_empty() {
            return;
        }

        self.audit.writes += 1;
        let has_before = verb != "INSERT INTO";
        let has_after = verb != "DELETE FROM";
        let key_image = if has_after { &after } else { &before };
        let old = if has_before { parse_lane_state(&before) } else { None };
        let new = if has_after { parse_lane_state(&after) } else { None };

        // An unreadable row image is a finding, because skipping it could hide a violation.
        let are_states_readable = old.is_some() == has_before && new.is_some() == has_after;
        let key = if are_states_readable { parse_lane_key(key_image) } else { None };
        let Some(key) = key else {
            self.audit
                .findings
                .push(format!("cannot parse a lane row in the target's binlog: {verb} {before:?} {after:?}"));
            return;
        };

        let known = self.known.get(&key).copied();
        let (source, stream, lane) = &key;
        let name = format!("lane {lane} of {source} (stream {stream})");
        let findings = &mut self.audit.findings;
        let mut report = |what: String| findings.push(format!("{name}: {what}"));

        if known.is_some() && old.is_some() && known != old {
            report(format!(
                "the last write left (epoch, attempt, seq) at {known:?}, but the next change started from \
             {old:?}"
            ));
        }

        let Some(new) = new else {
            self.known.remove(&key);
            return;
        };
        if let Some((old_epoch, old_attempt, old_seq)) = known.or(old) {
            let (epoch, attempt, seq) = new;
            if epoch < old_epoch {
                report(format!("epoch went back from {old_epoch} to {epoch}"));
            }

            // Each takeover has its own random attempt id.
            if attempt != old_attempt && !self.seen_attempts.insert((key.clone(), attempt)) {
                report(format!("attempt {attempt} of epoch {epoch} reappeared"));
            }

            // A takeover changes only the epoch and the attempt. Clearing `low` and `done` changes none
            // of the three.
            let has_same_owner = epoch == old_epoch && attempt == old_attempt;
            let max_seq = if has_same_owner { old_seq + 1 } else { old_seq };
            if verb == "UPDATE" && !(old_seq..=max_seq).contains(&seq) {
                report(format!("seq went from {old_seq} to {seq}"));
            }
        }
        self.known.insert(key, new);
    }
}

fn parse_lane_key(image: &HashMap<usize, String>) -> Option<LaneKey> {
    let lane = image.get(&LANE)?.split(' ').next()?.parse().ok()?;
    Some((image.get(&SOURCE)?.clone(), parse_unsigned(image.get(&STREAM)?)?, lane))
}

fn parse_lane_state(image: &HashMap<usize, String>) -> Option<LaneState> {
    let number = |n| parse_unsigned(image.get(&n)?);
    Some((number(EPOCH)?, number(ATTEMPT)?, number(SEQ)?))
}

/// Parses an unsigned column value. `mysqlbinlog` prints a number whose highest bit is set as negative,
/// followed by the unsigned value in parentheses.
fn parse_unsigned(value: &str) -> Option<u64> {
    let value = match value.split_once(' ') {
        Some((_, reading)) => reading.strip_prefix('(')?.strip_suffix(')')?,
        None => value,
    };
    value.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(lane: i32, owner: LaneState) -> String {
        let (epoch, attempt, seq) = owner;
        // This is how the MySQL and MariaDB tools print a BIGINT.
        let attempt = match attempt.cast_signed() {
            signed @ ..0 => format!("{signed} ({attempt})"),
            _ => attempt.to_string(),
        };
        let lane = if lane < 0 { format!("{lane} (4294967295)") } else { lane.to_string() };
        format!(
            "###   @1='source-1'\n###   @2=0\n###   @3={lane}\n###   @4='c'\n###   @5={epoch}\n###   @6={attempt}\n\
             ###   @7={seq}\n###   @8=1\n###   @9='low'\n###   @10='do\\'ne'\n"
        )
    }

    fn update(lane: i32, old: LaneState, new: LaneState) -> String {
        format!(
            "### UPDATE `dm_meta`.`{TASK}_lane`\n### WHERE\n{}### SET\n{}# at 4\n",
            row(lane, old),
            row(lane, new)
        )
    }

    fn audit(text: &str) -> Audit {
        let mut lanes = LaneAuditor::default();
        text.lines().for_each(|line| lanes.parse_line(line));
        lanes.end_row();
        lanes.audit
    }

    #[test]
    fn a_healthy_binlog_has_no_findings() {
        let text = format!(
            "### INSERT INTO `dm_meta`.`{TASK}_lane`\n### SET\n{}# at 1\n{}{}{}### UPDATE `work1`.`ledger`\n### WHERE\n###   @1=1\n",
            row(-1, (0, 0, 0)),
            update(-1, (0, 0, 0), (1, 1, 0)),
            update(-1, (1, 1, 0), (1, 1, 1)),
            update(-1, (1, 1, 1), (2, 7, 1)),
        );
        assert_eq!(audit(&text), Audit { writes: 4, findings: Vec::new() });
    }

    /// Attempt ids use all 64 bits.
    #[test]
    fn attempts_with_their_first_bit_set_are_read() {
        let (high, higher) = (1 << 63, u64::MAX);
        let first = update(0, (1, 5, 4), (2, high, 4));
        let fine =
            first.clone() + &update(0, (2, high, 4), (2, high, 5)) + &update(0, (2, high, 5), (3, higher, 5));
        assert_eq!(audit(&fine), Audit { writes: 3, findings: Vec::new() });
        let gap = audit(&(first + &update(0, (2, high, 4), (2, high, 6))));
        assert!(gap.findings.join("").contains("seq went from 4 to 6"), "{gap:?}");
    }

    #[test]
    fn a_lane_row_that_cannot_be_read_is_a_finding() {
        let good = update(0, (1, 1, 4), (1, 1, 5));
        for (what, other) in
            [("@6=1", "@6=-1"), ("@7=5", "@7=NULL"), ("###   @5=1\n", ""), ("@7=4", "@7=4 (x)")]
        {
            let audit = audit(&good.replacen(what, other, 1));
            assert!(audit.findings.join("").contains("cannot parse a lane row"), "{what}: {audit:?}");
        }
    }

    #[test]
    fn each_violation_is_found() {
        let found = |text: String| audit(&text).findings.join("\n");
        let first = update(0, (1, 1, 4), (1, 1, 5));
        assert!(found(first.clone() + &update(0, (1, 1, 5), (1, 1, 7))).contains("seq went from 5 to 7"));
        assert!(found(first.clone() + &update(0, (1, 1, 4), (1, 1, 5))).contains("the last write left"));
        assert!(
            found(first.clone() + &update(0, (1, 1, 5), (0, 9, 5))).contains("epoch went back from 1 to 0")
        );
        let back = update(0, (1, 1, 5), (1, 2, 5))
            + &update(0, (1, 2, 5), (1, 3, 5))
            + &update(0, (1, 3, 5), (1, 2, 5));
        assert!(found(first.clone() + &back).contains("attempt 2 of epoch 1 reappeared"));
        assert!(found(first.clone() + &update(0, (1, 1, 5), (1, 2, 6))).contains("seq went from 5 to 6"));
        assert!(
            found(first + "### UPDATE `dm_meta`.`migration_lane`\n### WHERE\n###   @1='x'\n")
                .contains("cannot parse a lane row")
        );
    }
}
