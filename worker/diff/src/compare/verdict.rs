//! Decides whether the rows that share an identity differ.
use dm_schema::{ROW_EXISTENCE_BIT, diff::Side};

use super::{Action, Comparison, suspects::SuspectRow};
use crate::{
    plan::{Chunk, filters},
    snapshots::{RowChanges, Unsettled},
};

/// How a row differs.
pub enum DifferenceKind<'a> {
    Missing {
        shard: usize,
        source: &'a SuspectRow,
    },
    Extra {
        target: &'a SuspectRow,
    },
    /// The rows have the same key, and differ in `columns`.
    Changed {
        shard: usize,
        source: &'a SuspectRow,
        target: &'a SuspectRow,
        columns: Vec<usize>,
    },
}

/// One or more identical differences.
pub struct Difference<'a> {
    pub kind: DifferenceKind<'a>,
    pub count: u64,
    /// Whether a window has changed other columns of the row.
    pub is_active: bool,
}

/// Why a difference cannot be confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    /// The task is applying a change of the row. A later pair can decide.
    InTransit,
    /// The source has changed the row, and the task is not applying the change.
    NotApplied,
    Filtered,
    /// The row may come from a table that cannot be read, or may have been kept on purpose.
    OtherOrigin,
}

/// The facts about a pair of snapshots that can explain a difference.
pub struct Evidence<'a> {
    pub unsettled: &'a Unsettled,
    /// Whether the target has applied any change of the windows.
    pub is_partly_applied: bool,
    /// Whether the target may rightly have rows that no readable shard has.
    pub may_have_other_rows: bool,
}

/// Returns the differences among rows with one identity that this subtask reports in this chunk.
pub fn find_differences<'a>(
    comparison: Comparison<'_>,
    chunk: &Chunk,
    rows: &'a [SuspectRow],
) -> Vec<Difference<'a>> {
    let Comparison { diff, plan, .. } = comparison;
    let (mut sources, mut targets) = (Vec::new(), Vec::new());
    for row in rows {
        match row.side {
            Side::Shard(shard) => sources.push((shard, row, row.count)),
            Side::Target => targets.push((row, row.count)),
        }
    }
    // The workers of all sources must pair the rows in the same way.
    sources.sort_by_key(|(shard, row, _)| (row.flags & filters::EXCLUDED, *shard));
    targets.sort_by_key(|(row, _)| &row.values);
    let mut found = Vec::new();
    for pairs_equal_rows in [true, false] {
        for (shard, source, on_source) in &mut sources {
            for (target, on_target) in
                targets.iter_mut().filter(|(target, _)| (target.hash == source.hash) == pairs_equal_rows)
            {
                let count = (*on_source).min(*on_target);
                (*on_source, *on_target) = (*on_source - count, *on_target - count);
                if !pairs_equal_rows && count > 0 {
                    let columns = plan.comparison.differing_columns(*shard, &source.values, &target.values);
                    found.push((DifferenceKind::Changed { shard: *shard, source, target, columns }, count));
                }
            }
        }
    }
    let required = sources.into_iter().filter(|(_, row, _)| row.flags & filters::EXCLUDED == 0);
    found.extend(required.map(|(shard, source, count)| (DifferenceKind::Missing { shard, source }, count)));
    found.extend(targets.into_iter().map(|(target, count)| (DifferenceKind::Extra { target }, count)));
    let is_reported = |kind: &DifferenceKind<'_>| match kind {
        DifferenceKind::Extra { .. } => plan.finds_extra_rows,
        DifferenceKind::Missing { shard, .. } | DifferenceKind::Changed { shard, .. } => {
            plan.group.shards[*shard].source == diff.servers.own && chunk.reports_rows_of(*shard)
        }
    };
    found.retain(|(kind, count)| *count > 0 && is_reported(kind));
    found.into_iter().map(|(kind, count)| Difference { kind, count, is_active: false }).collect()
}

/// Checks the `differences` among `rows` against the windows and the filters, and removes the columns that a window
/// has changed.
pub fn confirm(
    comparison: Comparison<'_>,
    evidence: &Evidence<'_>,
    rows: &[SuspectRow],
    differences: &mut [Difference<'_>],
) -> Result<(), Doubt> {
    let (plan, mut changes) = (comparison.plan, RowChanges::default());
    rows.iter().for_each(|row| evidence.unsettled.add_changes(plan, row.side, &row.values, &mut changes));
    let changed = if changes.is_stalled { Doubt::NotApplied } else { Doubt::InTransit };
    if changes.columns != 0 && comparison.may_hide_differences() {
        return Err(changed);
    }
    // Without a key, a skipped UPDATE leaves one missing and one extra row.
    let as_update = if plan.comparison.key_columns().is_empty() { filters::UPDATE_SKIPPED } else { 0 };
    for difference in differences {
        difference.is_active = changes.columns != 0;
        let (is_settled, explaining_flags) = match &mut difference.kind {
            DifferenceKind::Missing { shard, source } => (
                changes.columns & blocking_columns(comparison, evidence, *shard) == 0,
                source.flags & (filters::INSERT_SKIPPED | as_update),
            ),
            DifferenceKind::Extra { .. } if evidence.may_have_other_rows => {
                return Err(Doubt::OtherOrigin);
            }
            DifferenceKind::Extra { target } => {
                (!difference.is_active, target.flags & (filters::DELETE_SKIPPED | as_update))
            }
            DifferenceKind::Changed { shard, source, target, columns } => {
                columns.retain(|column| {
                    changes.columns & (ROW_EXISTENCE_BIT | plan.comparison.column_bit(*shard, *column)) == 0
                });
                (!columns.is_empty(), (source.flags | target.flags) & filters::UPDATE_SKIPPED)
            }
        };
        if !is_settled || (difference.is_active && !plan.comparison.is_unique()) {
            return Err(changed);
        }
        if explaining_flags != 0 {
            return Err(Doubt::Filtered);
        }
    }
    Ok(())
}

/// Returns the mask of the changes that prevent a verdict on a missing row.
///
/// A row that the windows have only updated is certainly missing. It can be inserted only if the task applies those
/// updates afterwards, and if it takes no value of a unique key before another row has released that value.
fn blocking_columns(comparison: Comparison<'_>, evidence: &Evidence<'_>, shard: usize) -> u64 {
    match comparison.action {
        Action::None => ROW_EXISTENCE_BIT,
        _ if evidence.is_partly_applied => !0,
        _ => {
            let (model, compared) = (&comparison.plan.shards[shard].model, &comparison.plan.comparison);
            let bit = |name: &String| {
                Some(compared.column_bit(
                    shard,
                    compared.column_names().iter().position(|own| own.eq_ignore_ascii_case(name))?,
                ))
            };
            let parts = model.unique_keys().flat_map(|key| &key.parts);
            parts
                .fold(ROW_EXISTENCE_BIT, |mask, part| mask | part.column.as_ref().and_then(bit).unwrap_or(!0))
        }
    }
}
