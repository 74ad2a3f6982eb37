//! The values on which expressions operate.
use std::borrow::Cow;
use std::cmp::Ordering;

use dm_binlog::{Value, inflate_column};

use super::now::pack_timestamp;
use super::number::ExactNumber;
use super::operand::{ComparisonType, OperandType, fits_double};
use super::temporal::{pack_datetime, pack_time};
use crate::{model::TypeKind, row::uuid_text};

/// A value in the form in which it is compared.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Scalar<'a> {
    Null,
    Int(i128),
    Exact(ExactNumber),
    Double(f64),
    Bytes(Cow<'a, [u8]>),
    Packed(i64),
}

pub(super) const TYPE_MISMATCH: &str = "the value does not match the type of its column";
const ROUNDED_COMPARISON: &str = "the source rounds a number of more than 15 digits when comparing it with a string; write the literal \
 without quotes";

impl<'a> Scalar<'a> {
    /// Converts a value of a row image. `labels` are the members of an ENUM or SET column.
    pub(super) fn from_value(
        ty: &OperandType,
        labels: &'a [String],
        value: &Value<'a>,
    ) -> Result<Self, &'static str> {
        Ok(match *value {
            Value::Null => Scalar::Null,
            Value::Int(n) => Scalar::Int(n.into()),
            Value::UInt(n) | Value::Bit(n) => Scalar::Int(n.into()),
            Value::Year(y) => Scalar::Int(y.into()),
            Value::Float(x) => Scalar::Double(x.into()),
            Value::Double(x) => Scalar::Double(x),
            Value::Decimal(d) => {
                let mut text = Vec::with_capacity(70);
                d.write_text(&mut text);
                Scalar::Exact(ExactNumber::parse(&text).ok_or(TYPE_MISMATCH)?)
            }
            Value::Bytes(bytes) => Scalar::zero_padded(ty, bytes.into()),
            Value::CompressedBytes(bytes) => {
                Scalar::zero_padded(ty, inflate_column(bytes).map_err(|_| TYPE_MISMATCH)?.into())
            }
            Value::Enum(index) if ty.is_number() => Scalar::Int(index.into()),
            Value::Set(mask) if ty.is_number() => Scalar::Int(mask.into()),
            Value::Set(mask) => {
                let members = labels.iter().zip(0..u64::BITS).filter(|(_, bit)| mask >> bit & 1 == 1);
                let labels: Vec<_> = members.map(|(label, _)| label.as_str()).collect();
                Scalar::Bytes(labels.join(",").into_bytes().into())
            }
            Value::Enum(0) => Scalar::Bytes(Cow::Borrowed(b"")),
            Value::Enum(n) => {
                let label = labels.get(usize::from(n) - 1).ok_or(TYPE_MISMATCH)?;
                Scalar::Bytes(label.as_bytes().into())
            }
            Value::Date { .. } | Value::DateTime { .. } => {
                Scalar::Packed(pack_datetime(value).ok_or(TYPE_MISMATCH)?)
            }
            Value::Timestamp { secs: 0, micros: 0, .. } => Scalar::Packed(0),
            Value::Timestamp { secs, micros, .. } => {
                Scalar::Packed(pack_timestamp(i64::from(secs), i64::from(micros)))
            }
            Value::Time { .. } => Scalar::Packed(pack_time(value).ok_or(TYPE_MISMATCH)?),
            _ => return Err(TYPE_MISMATCH),
        })
    }

    /// Restores the trailing zero bytes of a BINARY value, which the binlog omits.
    fn zero_padded(ty: &OperandType, bytes: Cow<'a, [u8]>) -> Self {
        match ty {
            OperandType::Address(TypeKind::Uuid) => {
                let stored = std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0));
                Scalar::Bytes(uuid_text(&stored).into_bytes().into())
            }
            OperandType::Address(TypeKind::Inet4) => Self::zero_padded(&OperandType::Bytes(4), bytes),
            OperandType::Address(_) => Self::zero_padded(&OperandType::Bytes(16), bytes),
            OperandType::Bytes(length) if bytes.len() < *length => {
                let mut bytes = bytes.into_owned();
                bytes.resize(*length, 0);
                Scalar::Bytes(bytes.into())
            }
            _ => Scalar::Bytes(bytes),
        }
    }

    pub(super) fn to_exact(&self) -> Result<Cow<'_, ExactNumber>, &'static str> {
        match self {
            Scalar::Int(n) => Ok(Cow::Owned(ExactNumber::from_integer(*n))),
            Scalar::Exact(n) => Ok(Cow::Borrowed(n)),
            _ => Err(TYPE_MISMATCH),
        }
    }

    pub(super) fn to_double(&self) -> Result<f64, &'static str> {
        match self {
            Scalar::Double(x) => Ok(*x),
            other => other.to_exact()?.to_double().ok_or(TYPE_MISMATCH),
        }
    }

    /// Returns whether a number is non-zero, or `None` for NULL.
    pub(super) fn to_bool(&self) -> Result<Option<bool>, &'static str> {
        Ok(Some(match self {
            Scalar::Null => return Ok(None),
            Scalar::Double(x) => *x != 0.0,
            other => !other.to_exact()?.is_zero(),
        }))
    }

    /// Returns whether two non-NULL values are equal. Fails if the source's result is not certain.
    pub(super) fn equal(&self, other: &Self, comparison: ComparisonType) -> Result<bool, &'static str> {
        match (comparison, self, other) {
            (ComparisonType::Text(collation), Scalar::Bytes(a), Scalar::Bytes(b)) => collation.equal(a, b),
            (ComparisonType::Unordered, a, b) => Ok(a == b),
            _ => Ok(self.order(other, comparison)? == Ordering::Equal),
        }
    }

    /// Orders two non-NULL values. Fails if the source's result is not certain.
    pub(super) fn order(&self, other: &Self, comparison: ComparisonType) -> Result<Ordering, &'static str> {
        match (comparison, self, other) {
            (ComparisonType::Exact, Scalar::Int(a), Scalar::Int(b)) => Ok(a.cmp(b)),
            (ComparisonType::Packed, Scalar::Packed(a), Scalar::Packed(b)) => Ok(a.cmp(b)),
            (ComparisonType::Text(collation), Scalar::Bytes(a), Scalar::Bytes(b)) => collation.order(a, b),
            (ComparisonType::Unordered, ..) => {
                Err("the order of UUIDs depends on the server's version; use = or <>")
            }
            (ComparisonType::Within(distance), a, b)
                if (a.to_double()? - b.to_double()?).abs() < distance =>
            {
                Ok(Ordering::Equal)
            }
            (ComparisonType::Double | ComparisonType::Within(_), a, b) => {
                a.to_double()?.partial_cmp(&b.to_double()?).ok_or(TYPE_MISMATCH)
            }
            (ComparisonType::Exact | ComparisonType::ExactAsDouble, a, b) => {
                let a = a.to_exact()?;
                let b = b.to_exact()?;
                if comparison == ComparisonType::ExactAsDouble && !(fits_double(&a) && fits_double(&b)) {
                    return Err(ROUNDED_COMPARISON);
                }
                Ok(a.compare(&b))
            }
            _ => Err(TYPE_MISMATCH),
        }
    }
}
