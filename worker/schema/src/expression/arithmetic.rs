//! Arithmetic with the range limits of the servers' numeric types.
use super::number::Exact;
use super::scalar::{DAMAGED, Scalar};
use super::tree::Arithmetic;

/// The type in which the servers perform an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// BIGINT or BIGINT UNSIGNED.
    Int {
        unsigned: bool,
    },
    /// DECIMAL, with the scale of each operand. The scales are equal except in a multiplication, and no
    /// digits are lost.
    Decimal {
        scales: [usize; 2],
    },
    Double,
}

const RANGE: &str =
    "the result is out of the range of BIGINT (or BIGINT UNSIGNED), which is also an error on the source";
const DOUBLE_RANGE: &str = "the result is out of the range of DOUBLE, which is also an error on the source";
const NEGATIVE_ZERO: &str =
    "the result is a negative DECIMAL zero, which is less than zero in MariaDB but not in MySQL";
const DIGITS: &str = "the result has too many digits";

type Value = Result<Scalar<'static>, &'static str>;

/// Applies an arithmetic operator to two non-NULL numbers. Fails if the result is out of range or differs
/// between servers.
pub(super) fn compute(operator: Arithmetic, form: Form, a: &Scalar<'_>, b: &Scalar<'_>) -> Value {
    match form {
        Form::Int { unsigned } => {
            match whole(operator, units(a, 0)?, units(b, 0)?)? {
                // MySQL 9.7 reports the minimum BIGINT as out of range when it results from DIV.
                Some(n) if operator == Arithmetic::Divide && n == i128::from(i64::MIN) => Err(RANGE),
                Some(n) => in_range(n, unsigned),
                None => Ok(Scalar::Null),
            }
        }
        Form::Decimal { scales: [scale, other] } => {
            let (a, b) = (units(a, scale)?, units(b, other)?);
            let Some(n) = whole(operator, a, b)? else { return Ok(Scalar::Null) };
            if operator == Arithmetic::Remainder && n == 0 && a < 0 {
                return Err(NEGATIVE_ZERO);
            }
            let scale = if operator == Arithmetic::Multiply { scale + other } else { scale };
            decimal(n, scale)
        }
        Form::Double => {
            let (a, b) = (a.double()?, b.double()?);
            double(match operator {
                Arithmetic::Add => a + b,
                Arithmetic::Subtract => a - b,
                Arithmetic::Multiply => a * b,
                Arithmetic::Remainder if b == 0.0 => return Ok(Scalar::Null),
                Arithmetic::Remainder => a % b,
                Arithmetic::Divide => return Err(DAMAGED),
            })
        }
    }
}

/// Applies an operator to two integers. Returns `None`, which stands for NULL, for a division by zero.
fn whole(operator: Arithmetic, a: i128, b: i128) -> Result<Option<i128>, &'static str> {
    let result = match operator {
        Arithmetic::Add => a.checked_add(b),
        Arithmetic::Subtract => a.checked_sub(b),
        Arithmetic::Multiply => a.checked_mul(b),
        Arithmetic::Divide | Arithmetic::Remainder if b == 0 => return Ok(None),
        Arithmetic::Divide => a.checked_div(b),
        Arithmetic::Remainder => a.checked_rem(b),
    };
    result.map(Some).ok_or(RANGE)
}

/// Returns the exact number `value` multiplied by 10 to the power of `scale`.
fn units(value: &Scalar<'_>, scale: usize) -> Result<i128, &'static str> {
    match value {
        Scalar::Int(n) if scale == 0 => Ok(*n),
        other => other.exact()?.units(scale).ok_or(DIGITS),
    }
}

fn in_range(n: i128, unsigned: bool) -> Value {
    let fits = if unsigned { u64::try_from(n).is_ok() } else { i64::try_from(n).is_ok() };
    if fits { Ok(Scalar::Int(n)) } else { Err(RANGE) }
}

/// Returns the DECIMAL that is `units` divided by 10 to the power of `scale`.
fn decimal(units: i128, scale: usize) -> Value {
    // Trailing zeros do not count towards the limit on digits.
    let (mut units, mut scale) = (units, scale);
    while scale > 0 && units % 10 == 0 {
        (units, scale) = (units / 10, scale - 1);
    }
    Exact::of_units(units, scale).map(Scalar::Exact).ok_or(DIGITS)
}

fn double(x: f64) -> Value {
    if x.is_finite() { Ok(Scalar::Double(x)) } else { Err(DOUBLE_RANGE) }
}

/// Returns the absolute value of a non-NULL number.
pub(super) fn absolute(form: Form, value: &Scalar<'_>) -> Value {
    match form {
        Form::Int { unsigned } => in_range(units(value, 0)?.abs(), unsigned),
        Form::Decimal { .. } => Ok(Scalar::Exact(value.exact()?.absolute())),
        Form::Double => double(value.double()?.abs()),
    }
}

/// The direction in which a number is rounded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rounding {
    Down,
    Up,
    /// To the nearest number with this many decimal places, with halves rounded away from zero.
    Nearest(usize),
}

/// Rounds a non-NULL exact number of at most 38 digits.
pub(super) fn rounded(rounding: Rounding, value: &Scalar<'_>) -> Value {
    let n = value.exact()?;
    let scale = n.scale();
    let kept = if let Rounding::Nearest(digits) = rounding { digits } else { 0 };
    let units = n.units(scale).ok_or(DIGITS)?;
    let Some(dropped) = scale.checked_sub(kept).filter(|d| *d > 0) else { return decimal(units, scale) };
    let unit = u32::try_from(dropped).ok().and_then(|d| 10_i128.checked_pow(d)).ok_or(DIGITS)?;
    let down = units.div_euclid(unit);
    let rest = units.rem_euclid(unit);
    let up = match rounding {
        Rounding::Down => false,
        Rounding::Up => rest > 0,
        Rounding::Nearest(_) => {
            let other = unit - rest;
            rest > other || rest == other && !n.is_negative()
        }
    };
    decimal(if up { down + 1 } else { down }, kept)
}
