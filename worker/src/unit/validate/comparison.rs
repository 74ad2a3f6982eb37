//! Looks at rows at both ends, and proves which of them differ.
//!
//! A look asks source and target one after the other, so a row that changes meanwhile seems to differ. What is the same is done
//! with. For the rest a proof asks the source (S), waits until the target has everything that the source had then, asks the
//! target (D) and the source again, and waits until our own stream has read everything of that time. Columns that no change has
//! touched since the proof began have stood still: there S and D have to agree.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_proto::worker::{RowError, RowErrorKind};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use time::OffsetDateTime;
use tokio::time::MissedTickBehavior;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    ends::{Columns, End, Trouble},
    pending::{Judgement, MISSING, RowId},
    tables::{Comparable, Way},
    validator::Validator,
};
use crate::failure::Failure;

/// Rows that are looked at before others are chosen.
const ROUND: usize = 10_000;
/// Rows of one proof; their values are held meanwhile.
const PROOF: usize = 500;
/// Between two looks at how far the others are.
const POLL: Duration = Duration::from_millis(50);
/// With more rows than this nobody waits for the next round.
const MANY: usize = 50_000;

type Row = (Arc<RowId>, u64);

/// What one end has said of a row.
#[derive(Debug, Clone)]
enum Answer {
    Row(Option<Columns>),
    /// It could not be asked now.
    None,
}

impl Validator<'_> {
    /// Looks for ever.
    pub async fn look(&self, found: &tokio::sync::Notify) -> Result<(), Failure> {
        let mut rounds = tokio::time::interval(self.settings.interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = rounds.tick() => {}
                () = self.crowded() => {}
            }
            self.fresh().await?;
            // Each one once, as long as no others wait for their first look.
            let proofs = self.pending().suspects().div_ceil(PROOF);
            for _ in 0..proofs {
                if self.prove().await? {
                    found.notify_one();
                }
                if self.is_crowded() {
                    break;
                }
            }
        }
    }

    async fn crowded(&self) {
        while !self.is_crowded() {
            tokio::time::sleep(POLL).await;
        }
    }

    fn is_crowded(&self) -> bool {
        let fresh = self.pending().fresh();
        fresh > MANY || fresh > 0 && self.is_full()
    }

    /// The first look at rows whose changes are applied.
    async fn fresh(&self) -> Result<(), Failure> {
        let sync = &self.context.status.sync;
        // Those that come meanwhile are left for the next round: proofs have to have their turn.
        let mut left = self.pending().fresh();
        while left > 0 {
            let rows = self.pending().take_fresh(ROUND.min(left), |end| sync.has_applied(end));
            if rows.is_empty() {
                return Ok(());
            }
            left = left.saturating_sub(rows.len());
            let batches = self.batches(rows);
            let connections = self.settings.connections as usize;
            let looks: Vec<_> =
                batches.into_iter().map(|(table, rows)| self.first_look(table, rows).boxed()).collect();
            let looks = stream::iter(looks);
            looks.buffer_unordered(connections).try_collect::<Vec<()>>().await?;
        }
        Ok(())
    }

    fn batches(&self, rows: Vec<Row>) -> Vec<(u32, Vec<Row>)> {
        let mut by_table: BTreeMap<u32, Vec<Row>> = BTreeMap::new();
        for row in rows {
            by_table.entry(row.0.table).or_default().push(row);
        }
        let size = self.settings.batch_rows as usize;
        let cut = |(table, rows): (u32, Vec<Row>)| -> Vec<(u32, Vec<Row>)> {
            rows.chunks(size).map(|chunk| (table, chunk.to_vec())).collect()
        };
        by_table.into_iter().flat_map(cut).collect()
    }

    async fn first_look(&self, table: u32, rows: Vec<Row>) -> Result<(), Failure> {
        let Some(comparable) = self.way(table, &rows).await? else { return Ok(()) };
        let (there, here) = tokio::join!(
            self.ask(End::Target, table, &comparable, &rows),
            self.ask(End::Source, table, &comparable, &rows),
        );
        let (there, here) = (there?, here?);
        let mut pending = self.pending();
        for (n, (row, version)) in rows.iter().enumerate() {
            match differences(&comparable, &here[n], &there[n]) {
                Some(0) => pending.same(row, *version),
                _ => pending.suspect(row),
            }
        }
        Ok(())
    }

    /// How to ask for rows of a table; `None` where they can't be asked for now, or ever.
    async fn way(&self, table: u32, rows: &[Row]) -> Result<Option<Arc<Comparable>>, Failure> {
        let mut tables = self.tables.lock().await;
        let way = tables.way(table).await?;
        let mut pending = self.pending();
        match way {
            Way::Compare(comparable) => return Ok(Some(comparable)),
            Way::Later => rows.iter().for_each(|(row, _)| pending.suspect(row)),
            Way::GiveUp => {
                let left_out = rows.iter().map(|(row, _)| pending.give_up(row)).sum();
                tables.leave_out(table, left_out, "the rows could not be compared");
            }
        }
        Ok(None)
    }

    async fn ask(
        &self,
        end: End,
        table: u32,
        comparable: &Comparable,
        rows: &[Row],
    ) -> Result<Vec<Answer>, Failure> {
        let mut sql = Vec::new();
        for (n, (row, _)) in rows.iter().enumerate() {
            if n > 0 {
                sql.push(b';');
            }
            match end {
                End::Source => comparable.comparer.ask_source(&mut sql, &row.condition),
                End::Target => comparable.comparer.ask_target(&mut sql, &row.condition),
            }
        }
        match self.ends.ask(end, sql, rows.len()).await {
            Ok(answers) => {
                self.tables.lock().await.well(table);
                Ok(answers.into_iter().map(Answer::Row).collect())
            }
            Err(Trouble::Refused(why)) => {
                self.tables.lock().await.trouble(table, why);
                Ok(vec![Answer::None; rows.len()])
            }
            Err(Trouble::Away(failure)) => Err(failure),
        }
    }

    /// True when an error was found.
    async fn prove(&self) -> Result<bool, Failure> {
        let sync = &self.context.status.sync;
        // Far behind, it would take long to learn what has stood still.
        if *self.read.borrow() < sync.places().1 {
            return Ok(false);
        }
        let suspects = self.pending().begin_proof(PROOF);
        if suspects.is_empty() {
            return Ok(false);
        }
        let mut asked = Vec::new();
        for (table, rows) in self.batches(suspects) {
            if let Some(comparable) = self.way(table, &rows).await? {
                asked.push((table, comparable, rows));
            }
        }
        let first = self.ask_all(End::Source, &asked).await?;
        let then = self.ends.binlog_end().await?;
        if !self.until(|| sync.has_applied(&then)).await {
            return Ok(false);
        }
        let target = self.ask_all(End::Target, &asked).await?;
        let second = self.ask_all(End::Source, &asked).await?;
        let now = self.ends.binlog_end().await?;
        if !self.until(|| *self.read.borrow() >= now).await {
            return Ok(false);
        }
        let mut errors = Vec::new();
        let answers = first.iter().zip(&target).zip(&second);
        for ((_, comparable, rows), ((first, target), second)) in asked.iter().zip(answers) {
            for (n, (row, version)) in rows.iter().enumerate() {
                let moved = moved(comparable, &first[n], &second[n]);
                let Some(differs) = differences(comparable, &first[n], &target[n]) else { continue };
                let (clock, delay) = (self.began.elapsed(), self.settings.error_delay);
                let judged = self.pending().judge(row, *version, differs, moved, clock, delay);
                if judged == Judgement::Error {
                    errors.push(self.write(comparable, row, &first[n], &target[n]));
                }
            }
        }
        let found = !errors.is_empty();
        self.sync_link.put(errors);
        if found {
            // In the same packet: who comes after a crash does not find them a second time.
            self.write_progress();
        }
        Ok(found)
    }

    async fn ask_all(
        &self,
        end: End,
        asked: &[(u32, Arc<Comparable>, Vec<Row>)],
    ) -> Result<Vec<Vec<Answer>>, Failure> {
        let ask = |(table, comparable, rows): &'_ (u32, Arc<Comparable>, Vec<Row>)| {
            let (table, comparable, rows) = (*table, Arc::clone(comparable), rows.clone());
            async move { self.ask(end, table, &comparable, &rows).await }.boxed()
        };
        let questions: Vec<_> = asked.iter().map(ask).collect();
        stream::iter(questions).buffered(self.settings.connections as usize).try_collect().await
    }

    /// False when rows wait for room: they go first, and the proof begins anew later.
    async fn until(&self, reached: impl Fn() -> bool) -> bool {
        while !reached() {
            if self.is_crowded() {
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
        true
    }

    fn write(&self, comparable: &Comparable, row: &RowId, source: &Answer, target: &Answer) -> String {
        let (kind, said) = match (source, target) {
            (Answer::Row(None), _) => (RowErrorKind::RowErrorExtra, "the source has deleted the row"),
            (_, Answer::Row(None)) => (RowErrorKind::RowErrorMissing, "the row is missing"),
            _ => (RowErrorKind::RowErrorDifferent, "the row is another one"),
        };
        // Of columns that were not asked for the key has to tell.
        let key = (!comparable.whole).then(|| String::from_utf8_lossy(&row.condition).into_owned());
        // Values stay in the databases.
        warn!(table = %comparable.source, target = %comparable.target, "validation: {said} at the target");
        let error = RowError {
            source: comparable.source.quoted(),
            source_data: shown(source, key.as_deref()),
            target: comparable.target.quoted(),
            target_data: shown(target, key.as_deref()),
            kind: kind.into(),
            found_at_ms: u64::try_from(OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000)
                .unwrap_or_default(),
            ..RowError::default()
        };
        let identity = [comparable.source.quoted().as_bytes(), b"\0", &*row.condition].concat();
        self.store.write_error(xxh3_128(&identity), &error)
    }
}

/// Bits of what is not the same; `None` where one end was not asked.
fn differences(comparable: &Comparable, source: &Answer, target: &Answer) -> Option<u64> {
    let (Answer::Row(source), Answer::Row(target)) = (source, target) else { return None };
    Some(match (source, target) {
        (None, None) => 0,
        // It may be another table's.
        (None, Some(_)) if comparable.shared => 0,
        (None, Some(_)) | (Some(_), None) => MISSING,
        (Some(source), Some(target)) => comparable.comparer.differences(source, target),
    })
}

/// Bits of what the source itself has changed between two answers.
fn moved(comparable: &Comparable, first: &Answer, second: &Answer) -> u64 {
    match (first, second) {
        (Answer::Row(None), Answer::Row(None)) => 0,
        (Answer::Row(Some(first)), Answer::Row(Some(second))) => comparable.comparer.moved(first, second),
        _ => !0,
    }
}

/// DM's form: `[1, a]`, and `[]` for no row.
fn shown(answer: &Answer, key: Option<&str>) -> String {
    const LONGEST: usize = 64;
    let Answer::Row(Some(columns)) = answer else { return "[]".to_owned() };
    if let Some(key) = key {
        return format!("[{key}]");
    }
    let text = |value: &Option<Vec<u8>>| match value {
        None => "NULL".to_owned(),
        Some(bytes) => {
            let text = match std::str::from_utf8(bytes) {
                Ok(text) => text.to_owned(),
                Err(_) => bytes.iter().take(LONGEST).map(|byte| format!("{byte:02x}")).collect(),
            };
            match text.char_indices().nth(LONGEST) {
                Some((end, _)) => format!("{}…", &text[..end]),
                None => text,
            }
        }
    };
    format!("[{}]", columns.iter().map(text).collect::<Vec<_>>().join(", "))
}
