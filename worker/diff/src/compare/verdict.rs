//! Decides whether the rows that share an identity differ.
use dm_schema::{ROW_EXISTENCE_BIT, diff::Side};

use super::{Action, Comparison, suspects::SuspectRow};
use crate::{
    plan::{Chunk, filters},
    snapshots::{RowChanges, Unsettled},
};

/// How a row differs.
pub(crate) enum DifferenceKind<'a> {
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
pub(crate) struct Difference<'a> {
    pub kind: DifferenceKind<'a>,
    pub count: u64,
    /// Whether a window has changed other columns of the row.
    pub is_active: bool,
}

/// The confirmed differences among the rows of one identity.
pub(crate) struct ConfirmedRows<'a> {
    pub identity: u128,
    pub differences: Vec<Difference<'a>>,
}

/// Why a difference cannot be confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    /// The task is applying a change of the row. A later pair can decide.
    InTransit,
    /// The source has changed the row, and the task is not applying the change.
    NotApplied,
    Filtered,
    /// The row may come from a table that cannot be read, or may have been kept on purpose.
    OtherOrigin,
}

/// The facts about a pair of snapshots that can explain a difference.
pub(super) struct Evidence<'a> {
    pub unsettled: &'a Unsettled,
    /// Whether the target has applied any change of the windows.
    pub is_partly_applied: bool,
    /// Whether the target may rightly have rows that no readable shard has.
    pub may_have_other_rows: bool,
}

/// Identical rows of one shard, and how many of them have no partner on the target yet.
struct SourceRows<'a> {
    shard: usize,
    row: &'a SuspectRow,
    unpaired: u64,
}

/// Identical rows of the target, and how many of them have no partner on a source yet.
struct TargetRows<'a> {
    row: &'a SuspectRow,
    unpaired: u64,
}

/// Returns the differences among rows with one identity that this subtask reports in this chunk.
pub(super) fn find_differences<'a>(
    comparison: Comparison<'_>,
    chunk: &Chunk,
    rows: &'a [SuspectRow],
) -> Vec<Difference<'a>> {
    let Comparison { diff, plan, .. } = comparison;
    let mut sources = Vec::new();
    let mut targets = Vec::new();
    for row in rows {
        match row.side {
            Side::Shard(shard) => sources.push(SourceRows { shard, row, unpaired: row.count }),
            Side::Target => targets.push(TargetRows { row, unpaired: row.count }),
        }
    }

    // Sort the rows, because the workers of all sources must pair them in the same way.
    sources.sort_by_key(|source| (source.row.flags & filters::EXCLUDED, source.shard));
    targets.sort_by_key(|target| &target.row.values);

    // Equal rows cancel each other first. Rows that can still be paired after that have changed.
    let mut found = Vec::new();
    for pairs_equal_rows in [true, false] {
        for source in &mut sources {
            for target in &mut targets {
                let is_equal = target.row.hash == source.row.hash;
                if is_equal != pairs_equal_rows {
                    continue;
                }

                let count = source.unpaired.min(target.unpaired);
                source.unpaired -= count;
                target.unpaired -= count;
                if !is_equal && count > 0 {
                    let shard = source.shard;
                    let columns =
                        plan.comparison.differing_columns(shard, &source.row.values, &target.row.values);
                    let kind =
                        DifferenceKind::Changed { shard, source: source.row, target: target.row, columns };
                    found.push((kind, count));
                }
            }
        }
    }

    // The rows without a partner are missing or extra.
    for SourceRows { shard, row, unpaired } in sources {
        if row.flags & filters::EXCLUDED == 0 {
            found.push((DifferenceKind::Missing { shard, source: row }, unpaired));
        }
    }
    for TargetRows { row, unpaired } in targets {
        found.push((DifferenceKind::Extra { target: row }, unpaired));
    }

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
pub(super) fn confirm(
    comparison: Comparison<'_>,
    evidence: &Evidence<'_>,
    rows: &[SuspectRow],
    differences: &mut [Difference<'_>],
) -> Result<(), Doubt> {
    let plan = comparison.plan;
    let mut changes = RowChanges::default();
    for row in rows {
        evidence.unsettled.add_changes(plan, row.side, &row.values, &mut changes);
    }

    let changed = if changes.is_stalled { Doubt::NotApplied } else { Doubt::InTransit };
    if changes.columns != 0 && comparison.may_hide_differences() {
        return Err(changed);
    }

    // Without a key, a skipped UPDATE leaves one missing and one extra row, so it can explain both kinds of difference.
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
    if comparison.action == Action::None {
        return ROW_EXISTENCE_BIT;
    }
    if evidence.is_partly_applied {
        return !0;
    }

    let compared = &comparison.plan.comparison;
    let column_bit = |name: &String| {
        let column = compared.column_names().iter().position(|own| own.eq_ignore_ascii_case(name))?;
        Some(compared.column_bit(shard, column))
    };

    let mut mask = ROW_EXISTENCE_BIT;
    for part in comparison.plan.shards[shard].model.unique_keys().flat_map(|key| &key.parts) {
        // An expression, or a column that is not compared, may depend on any column, so every change blocks the row.
        mask |= part.column.as_ref().and_then(column_bit).unwrap_or(!0);
    }
    mask
}
