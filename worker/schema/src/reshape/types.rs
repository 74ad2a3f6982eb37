//! The rule that widens a column, and the relations between two types of one column.

use super::charset::has_same_equality;
use crate::{Column, ColumnFit, ColumnType, Generated, MisfitReason, TypeKind, model::format_data_type};

/// The wider type of one column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Widening {
    pub column: String,
    pub ty: ColumnType,
    pub charset: Option<String>,
    pub collation: Option<String>,
    /// The attributes in the user's clause. It is `None` if the type was taken from the target's table.
    pub stated: Option<StatedAttributes>,
    /// Whether this is the type from before a rule, which a reverse task keeps although it is narrower.
    pub is_original: bool,
}

/// The attributes that a MODIFY clause repeats. They have no effect, but must agree with the source's column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StatedAttributes {
    pub nullable: Option<bool>,
    pub auto_increment: bool,
    pub on_update_now: bool,
    pub default: Option<String>,
}

/// Returns the type in one spelling, without display widths and with default lengths.
pub(super) fn normalised(ty: &ColumnType) -> ColumnType {
    let mut ty = ty.clone();
    match ty.kind {
        TypeKind::Char | TypeKind::Binary | TypeKind::Bit => ty.length = ty.length.or(Some(1)),
        TypeKind::Time | TypeKind::DateTime | TypeKind::Timestamp => ty.length = ty.length.filter(|n| *n > 0),
        TypeKind::Decimal => {
            ty.length = ty.length.filter(|n| *n > 0).or(Some(10));
            ty.decimals = ty.decimals.or(Some(0));
        }
        kind if kind.is_integer() || kind.is_text_or_blob() || kind == TypeKind::Year => ty.length = None,
        _ => {}
    }
    ty
}

pub(super) fn has_same_type(one: &Column, other: &Column) -> bool {
    normalised(&one.ty) == normalised(&other.ty)
}

/// Returns whether two columns have the same type, character set and collation.
pub(super) fn has_same_storage(one: &Column, other: &Column) -> bool {
    has_same_type(one, other)
        && one.charset == other.charset
        && one.effective_collation() == other.effective_collation()
}

/// Returns whether two texts can be equal in one of the columns and different in the other.
pub(super) fn compares_differently(source: &Column, target: &Column) -> bool {
    if !source.ty.kind.has_charset() {
        return false;
    }
    match (source.effective_collation(), target.effective_collation()) {
        (Some(before), Some(after)) => before != after && !has_same_equality(before, after),
        _ => source.charset != target.charset,
    }
}

/// Returns how the type of `to` holds the values of the type of `from`, whatever their other attributes are.
pub(super) fn type_fit(from: &Column, to: &Column) -> Result<ColumnFit, MisfitReason> {
    let [from, to] = [from, to].map(|column| Column {
        ty: normalised(&column.ty),
        nullable: true,
        generated: Generated::No,
        ..column.clone()
    });
    ColumnFit::between(&from, &to)
}

/// Returns whether `to` holds every value of `from`, and more.
pub(super) fn is_wider(from: &Column, to: &Column) -> bool {
    // The JSON type rewrites its values, and is a LONGTEXT on MariaDB.
    if from.ty.kind == TypeKind::Json || to.ty.kind == TypeKind::Json {
        return false;
    }
    match type_fit(from, to) {
        Ok(ColumnFit::Wider) => true,
        Ok(ColumnFit::Same) => from.ty.unsigned && !to.ty.unsigned,
        Ok(ColumnFit::Members(_)) | Err(_) => false,
    }
}

/// Returns whether a value of `from` is printed, rounded and padded in the same way as one of the wider type `to`.
pub fn keeps_representation(from: &Column, to: &Column) -> bool {
    let from = normalised(&from.ty);
    let to = normalised(&to.ty);
    let is_unpadded = |kind: TypeKind| kind.is_binary() && kind != TypeKind::Binary;

    match (from.kind, to.kind) {
        (a, b) if a.is_integer() && b.is_integer() => true,
        (a, b) if a.is_text() && b.is_text() => true,
        (a, b) if is_unpadded(a) && is_unpadded(b) => true,
        (TypeKind::Decimal, TypeKind::Decimal) => from.decimals == to.decimals,
        (TypeKind::Enum, TypeKind::Enum) | (TypeKind::Set, TypeKind::Set) => true,
        _ => from == to,
    }
}

/// Formats a column's type with its character set and collation, as in a column definition.
pub(super) fn describe(column: &Column) -> String {
    let mut text = format_data_type(&Column { ty: normalised(&column.ty), ..column.clone() });
    column.push_charset(&mut text);
    text
}
