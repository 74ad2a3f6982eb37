//! Decides whether redefining a column leaves its stored values as they are.

use super::{
    column::{Column, Generated},
    types::{ColumnType, TypeKind},
};

/// Returns whether redefining the column `old` as `new` leaves every stored value as it is.
pub fn keeps_values(old: &Column, new: &Column) -> bool {
    let is_recomputed = new.generated == Generated::Stored
        && (old.generated != new.generated || old.expression.0 != new.expression.0);
    // NULL, and zero in an AUTO_INCREMENT column, are replaced.
    let is_filled = (old.nullable && !new.nullable) || (new.auto_increment && !old.auto_increment);
    let keeps_charset = old.charset == new.charset
        || matches!(
            (old.charset.as_deref(), new.charset.as_deref()),
            (Some("utf8" | "utf8mb3"), Some("utf8mb4"))
        );

    new.generated == Generated::Virtual
        || (!is_recomputed && !is_filled && keeps_charset && is_same_or_wider(&old.ty, &new.ty))
}

fn is_same_or_wider(old: &ColumnType, new: &ColumnType) -> bool {
    use TypeKind::*;
    let ascends = |kinds: &[TypeKind]| {
        let rank = |ty: &ColumnType| kinds.iter().position(|kind| *kind == ty.kind);
        rank(old).is_some() && rank(old) < rank(new)
    };
    if old.kind != new.kind {
        return (ascends(&[TinyInt, SmallInt, MediumInt, Int, BigInt]) && (old.unsigned || !new.unsigned))
            || [TinyText, VarChar].iter().any(|first| ascends(&[*first, Text, MediumText, LongText]))
            || [TinyBlob, VarBinary].iter().any(|first| ascends(&[*first, Blob, MediumBlob, LongBlob]));
    }

    let scale = |ty: &ColumnType| ty.decimals.unwrap_or(0);
    let integer_digits = |ty: &ColumnType| ty.length.unwrap_or(10).saturating_sub(scale(ty));
    old.unsigned == new.unsigned
        && match old.kind {
            Decimal => scale(old) <= scale(new) && integer_digits(old) <= integer_digits(new),
            Char | VarChar | VarBinary | Bit => old.length.unwrap_or(1) <= new.length.unwrap_or(1),
            Time | DateTime | Timestamp => old.length.unwrap_or(0) <= new.length.unwrap_or(0),
            Enum | Set => new.labels.starts_with(&old.labels),
            // A longer BINARY is padded, and FLOAT(M,D) is rounded, so these types must stay exactly the same.
            Binary | Float | Double | Vector => old == new,
            _ => true,
        }
}
