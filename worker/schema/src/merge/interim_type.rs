//! Finds a type that holds the values of two others. The shards of one source cannot wait for each other, so the target
//! needs such a type while they change, for example, from INT to INT UNSIGNED.

use super::{
    alter_statement::AlterStatement,
    compatibility::{fits, has_same_type},
    shard_merge::{OtherShard, ShardMerge},
};
use crate::model::{Column, ColumnType, TypeKind};

const MAX_DECIMAL_DIGITS: u32 = 65;
const MAX_INTEGER_CHARS: u32 = 20;

impl ShardMerge {
    /// Returns the clause that gives the column an interim type, if every source has reached the same change and only
    /// its later shards have not.
    pub(super) fn use_interim_type(
        &mut self,
        alter: &AlterStatement,
        requested: &Column,
        existing: &Column,
    ) -> Option<String> {
        let is_on_the_way = |other: &OtherShard| {
            let Some(own) = other.column(&existing.name) else { return false };
            other.writer_is_informed && (!other.is_waiting || has_same_type(own, requested))
        };
        if existing.is_generated() || requested.is_generated() || !self.others.iter().all(is_on_the_way) {
            return None;
        }

        let interim = interim_column(existing, requested)?;
        self.mark_unreliable(&existing.name, keeps_identity(existing, requested)).ok()?;
        self.try_apply(alter, format!("MODIFY COLUMN {}", interim.definition())).ok()
    }
}

/// Returns whether a key column still identifies its rows on the target after only the shard has changed its type. In
/// strict mode, an integer that does not fit fails the statement.
pub(super) fn keeps_identity(old: &Column, new: &Column) -> bool {
    fits(old, new)
        || (old.ty.kind.is_integer() && new.ty.kind.is_integer() && (new.nullable || !old.nullable))
}

/// Returns `existing` with the narrowest usual type that also holds the values of `requested`.
pub(super) fn interim_column(existing: &Column, requested: &Column) -> Option<Column> {
    let old = &existing.ty;
    let new = &requested.ty;
    let length = old.length.max(new.length);
    let sized = |kind, length| ColumnType { length, ..ColumnType::plain(kind) };
    let added_members = new.labels.iter().filter(|label| !old.labels.contains(label));

    let types = [
        ColumnType { labels: old.labels.iter().chain(added_members).cloned().collect(), ..old.clone() },
        new.clone(),
        ColumnType::plain(TypeKind::BigInt),
        ColumnType {
            decimals: old.decimals.max(new.decimals),
            ..sized(TypeKind::Decimal, Some(MAX_DECIMAL_DIGITS))
        },
        sized(TypeKind::VarChar, length.max(Some(MAX_INTEGER_CHARS))),
        sized(TypeKind::VarBinary, length.max(Some(1))),
    ];

    let charsets = [existing, requested].map(|column| (column.charset.clone(), column.collation.clone()));
    let charsets =
        charsets.into_iter().filter(|(name, _)| name.is_some()).chain([(Some("utf8mb4".to_owned()), None)]);

    let mut candidates = charsets.flat_map(|(charset, collation)| {
        types.clone().map(|ty| Column {
            // No shard relies on the default, and the last one sets its own.
            default: None,
            nullable: existing.nullable || requested.nullable,
            charset: charset.clone(),
            collation: collation.clone(),
            ty,
            ..existing.clone()
        })
    });

    candidates.find(|column| {
        fits(existing, column)
            && fits(requested, column)
            && (!column.auto_increment || column.ty.kind.is_integer())
    })
}
