//! Places key values in the source's sort order. The source compares the strings whose order is not certain.
use std::{
    cmp::Ordering,
    collections::HashMap,
    ops::Range,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use dm_schema::quote_identifier;
use dm_worker_db::{
    connection::{BatchQuery, SharedConnection},
    failure::Failure,
};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    KeyBound, QUERY_TIMEOUT,
    key_range::{KeyColumn, LiteralKind, SplitKey},
};

/// In these collations, digits precede letters, letters are in the English order, and no two ASCII characters form
/// a contraction.
const ALPHABETICAL_COLLATIONS: [&str; 6] =
    ["general_ci", "swedish_ci", "unicode_ci", "unicode_520_ci", "0900_ai_ci", "uca1400_ai_ci"];
const BINARY_COLLATIONS: [&str; 3] = ["bin", "0900_bin", "nopad_bin"];
const ASCII_SUPERSETS: [&str; 5] = ["ascii", "latin1", "utf8", "utf8mb3", "utf8mb4"];
const COMPARISONS_PER_QUERY: usize = 100;
/// A request stays below any usual `max_allowed_packet`.
const MAX_REQUEST_BYTES: usize = 512 << 10;
const MAX_KNOWN_RESULTS: usize = 200_000;

impl SplitKey {
    /// Compares two values of an ordered key. Returns `None` if only the source can compare them.
    pub fn compare(&self, a: &KeyBound, b: &KeyBound) -> Option<Ordering> {
        let mut values = self.columns.iter().zip(a.0.iter().zip(&b.0));
        match values.find(|(_, (a, b))| a != b) {
            Some((column, (a, b))) => column.compare(a, b),
            None => Some(Ordering::Equal),
        }
    }

    /// Returns a value as a row constructor that compares like the key's columns.
    fn row_sql(&self, value: &KeyBound) -> String {
        let literals = self.columns.iter().zip(&value.0).map(|(column, literal)| {
            match (&column.literal, &column.collation) {
                (LiteralKind::Text(_), Some(collation)) => {
                    format!("{literal} COLLATE {}", quote_identifier(collation))
                }
                // Without its punctuation, a date or a time is a number with the same order.
                (LiteralKind::Quoted, _) => {
                    let sign = if literal.starts_with("'-") { "-" } else { "" };
                    format!("{sign}{}", literal.replace(['\'', '-', ':', ' '], ""))
                }
                _ => literal.clone(),
            }
        });
        format!("({})", Vec::from_iter(literals).join(","))
    }
}

impl KeyColumn {
    /// Compares two different literals.
    fn compare(&self, a: &str, b: &str) -> Option<Ordering> {
        match &self.literal {
            LiteralKind::Integer | LiteralKind::Number | LiteralKind::Quoted => {
                Some(compare_numbers(a.trim_matches('\''), b.trim_matches('\'')))
            }
            // The closing quote precedes all hexadecimal digits, so a prefix sorts first.
            LiteralKind::Bytes => Some(a.cmp(b)),
            LiteralKind::Text(charset) if ASCII_SUPERSETS.contains(&charset.as_str()) => {
                self.compare_ascii(a, b)
            }
            LiteralKind::Text(_) => None,
        }
    }

    /// Compares two text literals if they first differ in a digit or an English letter, and the collation is known.
    fn compare_ascii(&self, a: &str, b: &str) -> Option<Ordering> {
        let rules = match &self.collation {
            Some(name) => {
                let (_charset, rules) = name.split_once('_')?;
                rules
            }
            // The default collations of these character sets are all alphabetical.
            None => "general_ci",
        };

        let mut a = hex::decode(a.split('\'').nth(1)?).ok()?;
        let mut b = hex::decode(b.split('\'').nth(1)?).ok()?;
        if ALPHABETICAL_COLLATIONS.contains(&rules) {
            a.make_ascii_uppercase();
            b.make_ascii_uppercase();
        } else if !BINARY_COLLATIONS.contains(&rules) {
            return None;
        }

        let (a, b) = a.iter().zip(&b).find(|(a, b)| a != b || !a.is_ascii())?;
        if a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric() { Some(a.cmp(b)) } else { None }
    }
}

/// Compares numbers, dates or times that have the same number of decimals.
fn compare_numbers(a: &str, b: &str) -> Ordering {
    let by_magnitude = a.len().cmp(&b.len()).then_with(|| a.cmp(b));
    match (a.starts_with('-'), b.starts_with('-')) {
        (false, false) => by_magnitude,
        (true, true) => by_magnitude.reverse(),
        (true, false) => Ordering::Less,
        (false, true) => Ordering::Greater,
    }
}

/// Searches sorted key values, and connects to the source only if that is necessary.
pub struct KeyComparer {
    source: SharedConnection,
    /// The source's results by the hash of their SQL. A caller can therefore compare many keys before it needs them.
    known: Mutex<HashMap<u128, bool>>,
    requests: AtomicU64,
}

impl KeyComparer {
    pub fn new(source: SharedConnection) -> Self {
        Self { source, known: Mutex::default(), requests: AtomicU64::new(0) }
    }

    /// Returns the number of round trips to the source so far.
    pub fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }

    /// Returns, for each of `values`, how many of the sorted `bounds` are lower than the value.
    pub async fn ranks(
        &self,
        key: &SplitKey,
        values: &[&KeyBound],
        bounds: &[KeyBound],
    ) -> Result<Vec<usize>, Failure> {
        let middle = |range: &Range<usize>| range.start.midpoint(range.end);
        let narrow = |range: &mut Range<usize>, is_above: bool| {
            *range = if is_above { middle(range) + 1..range.end } else { range.start..middle(range) };
        };

        // The binary searches advance together, so that each step needs one round trip for all values.
        let mut searches = vec![0..bounds.len(); values.len()];
        loop {
            let mut comparisons = Vec::new();
            for (value, range) in values.iter().zip(&mut searches) {
                while range.start < range.end {
                    let bound = &bounds[middle(range)];
                    if let Some(order) = key.compare(value, bound) {
                        narrow(range, order.is_gt());
                        continue;
                    }

                    let comparison = format!("{} > {}", key.row_sql(value), key.row_sql(bound));
                    let Some(&is_above) = self.known.lock().get(&xxh3_128(comparison.as_bytes())) else {
                        comparisons.push(comparison);
                        break;
                    };
                    narrow(range, is_above);
                }
            }

            if comparisons.is_empty() {
                return Ok(searches.into_iter().map(|range| range.start).collect());
            }

            let results = self.evaluate(&comparisons).await?;
            for (range, is_above) in searches.iter_mut().filter(|range| range.start < range.end).zip(results)
            {
                narrow(range, is_above);
            }
        }
    }

    async fn evaluate(&self, comparisons: &[String]) -> Result<Vec<bool>, Failure> {
        let message = "cannot compare key values on the source";
        let mut results = Vec::new();
        let longest = comparisons.iter().map(String::len).max().unwrap_or(1);
        for request in comparisons.chunks(MAX_REQUEST_BYTES.div_ceil(longest)) {
            let queries = Vec::from_iter(
                request
                    .chunks(COMPARISONS_PER_QUERY)
                    .map(|batch| format!("SELECT CONCAT({}) AS results", batch.join(","))),
            );

            self.requests.fetch_add(1, Relaxed);
            let digits =
                QUERY_TIMEOUT.query(message, self.source.clone().query_each::<String>(&queries)).await?;
            results
                .extend(digits.iter().flatten().flat_map(|digits| digits.chars()).map(|digit| digit == '1'));
        }

        if results.len() != comparisons.len() {
            return Err(Failure::internal(message));
        }

        let mut known = self.known.lock();
        if known.len() + results.len() > MAX_KNOWN_RESULTS {
            known.clear();
        }
        known.extend(comparisons.iter().map(|sql| xxh3_128(sql.as_bytes())).zip(results.iter().copied()));
        Ok(results)
    }
}
