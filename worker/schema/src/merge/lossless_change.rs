//! Changes a column of a merged table for one shard, without harm to the rows of the other shards.

use super::{
    compatibility::{can_be_omitted, fits},
    interim_type::interim_column,
};
use crate::{model::Column, quote::quote_identifier};

/// The clauses after which a target column accepts a shard's values, and has lost none of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LosslessChange {
    /// The column gets a type that holds both.
    Widen(String),
    /// No type holds both, so the old values move to a column with another name.
    SetAside(String),
}

/// Returns the change of the target column `existing` for a shard that has the column `wanted`. Returns `None` if the
/// shard's own definition loses no value.
pub fn lossless_change(existing: &Column, wanted: &Column) -> Option<LosslessChange> {
    if fits(existing, wanted) {
        return None;
    }
    Some(match common_column(existing, wanted) {
        Some(common) => LosslessChange::Widen(format!("MODIFY COLUMN {}", common.definition())),
        None => {
            LosslessChange::SetAside(format!("{}, {}", set_aside_clause(existing), add_for_one_shard(wanted)))
        }
    })
}

/// Returns the clause that adds a shard's column in such a way that the other shards can omit it.
pub fn add_for_one_shard(column: &Column) -> String {
    format!("ADD COLUMN {}", omittable(column).definition())
}

/// Returns the clause that keeps the values of a column under another name.
pub(super) fn set_aside_clause(existing: &Column) -> String {
    let kept = Column { name: format!("{}_old", existing.name), ..omittable(existing) };
    format!("CHANGE COLUMN {} {}", quote_identifier(&existing.name), kept.definition())
}

/// Returns `existing` with a type that also holds the values of `wanted`, or `None` if no type does. The default is
/// kept, because shards that lack the column rely on it.
pub(super) fn common_column(existing: &Column, wanted: &Column) -> Option<Column> {
    let common = interim_column(existing, wanted)?;
    Some(Column { default: existing.default.clone(), ..common })
}

/// Returns a column that an INSERT may omit. It has no AUTO_INCREMENT, because each shard numbers its own rows.
fn omittable(column: &Column) -> Column {
    let plain = Column { auto_increment: false, ..column.clone() };
    Column { nullable: plain.nullable || !can_be_omitted(&plain), ..plain }
}
