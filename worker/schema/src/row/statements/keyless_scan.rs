//! Applies many changes to a table without a key in one scan (docs/internals/decisions/007-merging.md).
//!
//! The changes are sorted by the hashes of their before images, and numbered from 1: these are the *slots*. Identical
//! rows have adjacent slots, and a user variable counts how many of them are free. A target row matches only if it can
//! take a slot. So if the statement matches as many rows as there are slots, each change has found a row of its own.

use super::{
    row_hash::{DIGEST_LENGTH, HashInput, RowHash, is_listable},
    scan_lookup::KeylessScan,
    set_clause::Selector,
    sorted_rows::{SortedRows, push_all, push_integer, push_list},
};
use crate::{
    model::{TableModel, TypeKind, same_name},
    row::writer::{
        fragments::{EncodedChange, RowKind, SqlFragments},
        row_writer::{ExpectedResult, RowWriter},
    },
};

/// Fewer changes are as fast with a statement each, which needs no hashes.
const MIN_ROWS: usize = 4;

/// Different rows with the same digest are compared one by one, so many of them could make a statement time out.
const MAX_ROWS_PER_DIGEST: usize = 100;
const SLOT: &[u8] = b"@dm_slot";
/// The assignments to user variables in [`Slots::take_sql`].
const ASSIGNMENTS: u64 = 4;

/// The statements that apply several changes to a table without a key.
#[derive(Debug)]
pub struct ScanStatement {
    /// Initialises the user variables.
    pub setup: Vec<u8>,
    /// The UPDATE or DELETE.
    pub sql: Vec<u8>,
    /// Its expected result. After any other result, the changes must be repeated with a statement each.
    pub expected: ExpectedResult,
    /// The number of warnings that its assignments to user variables cause.
    pub deprecation_warnings: u64,
}

/// The before image of one change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RowIdentity<'f> {
    checksum: i128,
    digest: &'f [u8],
    condition: &'f [u8],
}

/// The before images of a statement, in the order of their slots.
struct Slots<'f> {
    rows: Vec<RowIdentity<'f>>,
}

impl Slots<'_> {
    /// Returns the digits of each counter, and the text of all counters. Each slot has a counter. Among identical rows,
    /// the first counter holds the number of these rows and the others are 0: the rows A, A, B give `201`.
    fn counters(&self) -> (usize, String) {
        let counts = || self.rows.chunk_by(PartialEq::eq).map(<[_]>::len);
        let width = counts().max().unwrap_or(0).to_string().len();
        let text =
            counts().map(|count| format!("{count:0width$}") + &"0".repeat(width * (count - 1))).collect();
        (width, text)
    }

    /// Returns an expression for the first slot of the current row, which is 0 or NULL if the row has none. Returns
    /// `None` if more than `MAX_ROWS_PER_DIGEST` different rows share a digest.
    fn first_slot_sql(&self, scan: &KeylessScan) -> Option<Vec<u8>> {
        let mut out = [b"(LOCATE(", scan.hash.digest_sql.as_slice(), b",_binary'"].concat();
        for row in &self.rows {
            out.extend_from_slice(row.digest);
        }
        // The search starts after the slots with a smaller checksum.
        push_all(
            &mut out,
            &[format!("',1+{DIGEST_LENGTH}*INTERVAL(").as_bytes(), &scan.hash.checksum_sql, b","],
        );
        push_list(&mut out, b",", &self.rows, |out, row| push_integer(out, row.checksum + 1));
        out.extend_from_slice(format!("))+{}) DIV {DIGEST_LENGTH}", DIGEST_LENGTH - 1).as_bytes());
        if scan.compared.is_empty() {
            return Some(out);
        }

        // Rows with the same digest may still differ in the compared columns, which a CASE tells apart.
        out.splice(0..0, *b"CAST(ELT(");
        let mut slot = 1;
        for similar in self.rows.chunk_by(|a, b| a.digest == b.digest) {
            out.extend_from_slice(b",CASE");
            for (n, identical) in similar.chunk_by(PartialEq::eq).enumerate() {
                if n == MAX_ROWS_PER_DIGEST {
                    return None;
                }
                push_all(&mut out, &[b" WHEN ", identical[0].condition, format!(" THEN {slot}").as_bytes()]);
                slot += identical.len();
            }
            push_all(&mut out, &[b" END", &b",0".repeat(similar.len() - 1)]);
        }
        out.extend_from_slice(b") AS SIGNED)");
        Some(out)
    }

    /// Returns an expression that takes the row's last free slot from the variable `counters`, or is NULL if there is
    /// none. Unlike AND, a CASE guarantees the order of evaluation.
    fn take_sql(first_slot: &[u8], counters: &str, width: usize) -> Vec<u8> {
        let counter = format!("{counters},(@dm_slot-1)*{width}+1,{width}");
        let rest = format!(
            ",0))=0 THEN NULL WHEN (@dm_free:=CAST(SUBSTRING({counter}) AS SIGNED))=0 THEN NULL \
             WHEN LENGTH({counters}:=INSERT({counter},LPAD(@dm_free-1,{width},'0')))>0 THEN (@dm_slot:=@dm_slot+@dm_free-1) END"
        );
        [b"CASE WHEN (@dm_slot:=IFNULL(", first_slot, rest.as_bytes()].concat()
    }
}

impl RowWriter {
    /// Lets changes of a table without a key share a scan. The target must evaluate user variables row by row. Call
    /// this after [`Self::set_unreliable_columns`].
    pub fn enable_scans(&mut self, target: &TableModel, warns_of_assignments: bool) {
        if !self.is_keyless() || self.needs_offsets() {
            return;
        }

        let plans = &self.columns;
        let matched: Vec<usize> =
            (0..plans.len()).filter(|&i| !plans[i].generated && !plans[i].unreliable).collect();

        let mut indexes = Vec::new();
        for key in target.keys.iter().filter(|key| !key.special) {
            let position = |name: &String| matched.iter().copied().find(|&i| same_name(&plans[i].name, name));
            let mut index: Vec<_> =
                key.parts.iter().map_while(|part| position(part.column.as_ref()?)).collect();
            if let Some(end) = index.iter().position(|&i| !is_listable(&plans[i])) {
                let kind = plans[index[end]].target_kind;
                if !kind.is_text() && !matches!(kind, TypeKind::Enum | TypeKind::Set) {
                    // A statement for one row can use this index, which may be far faster than a scan, so scans stay
                    // disabled for the table.
                    return;
                }
                index.truncate(end);
            }
            if !index.is_empty() {
                indexes.push(index);
            }
        }

        let is_compared =
            |i: &usize| matches!(HashInput::for_column(&plans[*i]), None | Some(HashInput::Rounded));
        let compared = matched.iter().copied().filter(is_compared).collect();
        self.scan = RowHash::new(plans, &matched).map(|hash| KeylessScan {
            hash,
            compared,
            indexes,
            warns_of_assignments,
        });
    }

    /// Returns the scan for mergeable changes of a table without a key, or `None` if each change needs its own
    /// statement. No change may concern a row that another of them writes.
    pub fn scan_statement(
        &self,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
    ) -> Option<ScanStatement> {
        let scan = self.scan.as_ref()?;
        if changes.len() < MIN_ROWS {
            return None;
        }

        let identify = |change: &EncodedChange| {
            let digest = fragments.get(change.lookup);
            Some(RowIdentity {
                checksum: change.number?,
                digest,
                condition: fragments.get(change.lookup + 1),
            })
        };

        // Slots are taken from the end, so the first of several identical rows gets the first change.
        let mut rows: Vec<_> =
            changes.iter().rev().map(|change| Some((identify(change)?, change))).collect::<Option<_>>()?;
        rows.sort_by_key(|(identity, _)| *identity);
        let slots = Slots { rows: rows.iter().map(|(identity, _)| *identity).collect() };
        let first_slot = slots.first_slot_sql(scan)?;
        let (width, counters) = slots.counters();

        let mut sql = Vec::new();
        let mut assignments = ASSIGNMENTS;
        if changes[0].kind == RowKind::Delete {
            push_all(&mut sql, &[b"DELETE FROM ", &self.table]);
        } else {
            // The server may find all rows before it updates any, so SET takes the slots again. If it evaluated
            // this expression twice for a row, the slots would run out, and the subquery would fail.
            let take = Slots::take_sql(&first_slot, "@dm_unset", width);
            let take = [b"COALESCE(", take.as_slice(), b",(SELECT 1 UNION ALL SELECT 2))"].concat();
            let sorted = SortedRows::new(SLOT, (1..).zip(rows.iter().map(|(_, change)| *change)).collect())?;
            push_all(&mut sql, &[b"UPDATE ", &self.table]);
            let selector = Selector { sorted: &sorted, first_operand: &take };
            if self.push_set_clause(&mut sql, fragments, changes, Some(selector)) {
                assignments += ASSIGNMENTS;
            }
        }

        sql.extend_from_slice(b" WHERE ");
        scan.push_index_conditions(&mut sql, &self.columns, fragments, changes);
        push_all(&mut sql, &[b"CASE WHEN ", &scan.hash.checksum_sql, b" IN ("]);
        push_list(&mut sql, b",", &slots.rows, |out, row| push_integer(out, row.checksum));
        sql.push(b')');
        for condition in &self.default_conditions {
            push_all(&mut sql, &[b" AND ", condition.as_bytes()]);
        }

        let take = Slots::take_sql(&first_slot, "@dm_unmatched", width);
        push_all(&mut sql, &[b" THEN ", &take, format!(" END LIMIT {}", changes.len()).as_bytes()]);

        let deprecation_warnings = if scan.warns_of_assignments { assignments } else { 0 };
        let mut expected = self.expected_result(changes);
        expected.mode.warnings = expected.mode.warnings.map(|warnings| warnings + deprecation_warnings);
        let setup = format!("SET @dm_slot=0,@dm_free=0,@dm_unmatched='{counters}',@dm_unset='{counters}'")
            .into_bytes();
        Some(ScanStatement { setup, sql, expected, deprecation_warnings })
    }
}
