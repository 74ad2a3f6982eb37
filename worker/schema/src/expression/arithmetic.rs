//! Arithmetic with the range limits of the servers' numeric types.
use super::number::ExactNumber;
use super::scalar::{Scalar, TYPE_MISMATCH};
use super::tree::ArithmeticOp;

/// The type in which the servers perform an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NumericType {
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

const BIGINT_OUT_OF_RANGE: &str =
    "the result is out of the range of BIGINT (or BIGINT UNSIGNED), which is also an error on the source";
const DOUBLE_OUT_OF_RANGE: &str =
    "the result is out of the range of DOUBLE, which is also an error on the source";
const NEGATIVE_ZERO: &str =
    "the result is a negative DECIMAL zero, which is less than zero in MariaDB but not in MySQL";
const TOO_MANY_DIGITS: &str = "the result has too many digits";

type NumericResult = Result<Scalar<'static>, &'static str>;

/// Applies an arithmetic operator to two non-NULL numbers. Fails if the result is out of range or differs
/// between servers.
pub(super) fn compute(
    operator: ArithmeticOp,
    form: NumericType,
    a: &Scalar<'_>,
    b: &Scalar<'_>,
) -> NumericResult {
    match form {
        NumericType::Int { unsigned } => {
            match compute_integers(operator, scaled_integer(a, 0)?, scaled_integer(b, 0)?)? {
                // MySQL 9.7 reports the minimum BIGINT as out of range when it results from DIV, so it fails here too.
                Some(n) if operator == ArithmeticOp::Divide && n == i128::from(i64::MIN) => {
                    Err(BIGINT_OUT_OF_RANGE)
                }
                Some(n) => checked_bigint(n, unsigned),
                None => Ok(Scalar::Null),
            }
        }
        NumericType::Decimal { scales: [scale, other] } => {
            let a = scaled_integer(a, scale)?;
            let b = scaled_integer(b, other)?;
            let Some(n) = compute_integers(operator, a, b)? else { return Ok(Scalar::Null) };
            if operator == ArithmeticOp::Remainder && n == 0 && a < 0 {
                return Err(NEGATIVE_ZERO);
            }
            let scale = if operator == ArithmeticOp::Multiply { scale + other } else { scale };
            decimal_from_scaled(n, scale)
        }
        NumericType::Double => {
            let a = a.to_double()?;
            let b = b.to_double()?;
            checked_double(match operator {
                ArithmeticOp::Add => a + b,
                ArithmeticOp::Subtract => a - b,
                ArithmeticOp::Multiply => a * b,
                ArithmeticOp::Remainder if b == 0.0 => return Ok(Scalar::Null),
                ArithmeticOp::Remainder => a % b,
                ArithmeticOp::Divide => return Err(TYPE_MISMATCH),
            })
        }
    }
}

/// Applies an operator to two integers. Returns `None`, which stands for NULL, for a division by zero.
fn compute_integers(operator: ArithmeticOp, a: i128, b: i128) -> Result<Option<i128>, &'static str> {
    let result = match operator {
        ArithmeticOp::Add => a.checked_add(b),
        ArithmeticOp::Subtract => a.checked_sub(b),
        ArithmeticOp::Multiply => a.checked_mul(b),
        ArithmeticOp::Divide | ArithmeticOp::Remainder if b == 0 => return Ok(None),
        ArithmeticOp::Divide => a.checked_div(b),
        ArithmeticOp::Remainder => a.checked_rem(b),
    };
    result.map(Some).ok_or(BIGINT_OUT_OF_RANGE)
}

/// Returns the exact number `value` multiplied by 10 to the power of `scale`.
fn scaled_integer(value: &Scalar<'_>, scale: usize) -> Result<i128, &'static str> {
    match value {
        Scalar::Int(n) if scale == 0 => Ok(*n),
        other => other.to_exact()?.to_scaled(scale).ok_or(TOO_MANY_DIGITS),
    }
}

fn checked_bigint(n: i128, unsigned: bool) -> NumericResult {
    let fits = if unsigned { u64::try_from(n).is_ok() } else { i64::try_from(n).is_ok() };
    if fits { Ok(Scalar::Int(n)) } else { Err(BIGINT_OUT_OF_RANGE) }
}

/// Returns the DECIMAL that is `units` divided by 10 to the power of `scale`.
fn decimal_from_scaled(mut units: i128, mut scale: usize) -> NumericResult {
    // Trailing zeros do not count towards the limit on digits.
    while scale > 0 && units % 10 == 0 {
        units /= 10;
        scale -= 1;
    }
    ExactNumber::from_scaled(units, scale).map(Scalar::Exact).ok_or(TOO_MANY_DIGITS)
}

fn checked_double(x: f64) -> NumericResult {
    if x.is_finite() { Ok(Scalar::Double(x)) } else { Err(DOUBLE_OUT_OF_RANGE) }
}

/// Returns the absolute value of a non-NULL number.
pub(super) fn absolute(form: NumericType, value: &Scalar<'_>) -> NumericResult {
    match form {
        NumericType::Int { unsigned } => checked_bigint(scaled_integer(value, 0)?.abs(), unsigned),
        NumericType::Decimal { .. } => Ok(Scalar::Exact(value.to_exact()?.absolute())),
        NumericType::Double => checked_double(value.to_double()?.abs()),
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
pub(super) fn round_exact(rounding: Rounding, value: &Scalar<'_>) -> NumericResult {
    let n = value.to_exact()?;
    let scale = n.scale();
    let kept = if let Rounding::Nearest(digits) = rounding { digits } else { 0 };
    let units = n.to_scaled(scale).ok_or(TOO_MANY_DIGITS)?;
    if scale <= kept {
        return decimal_from_scaled(units, scale);
    }

    let dropped = u32::try_from(scale - kept).map_err(|_| TOO_MANY_DIGITS)?;
    let unit = 10_i128.checked_pow(dropped).ok_or(TOO_MANY_DIGITS)?;
    let down = units.div_euclid(unit);
    let rest = units.rem_euclid(unit);
    let up = match rounding {
        Rounding::Down => false,
        Rounding::Up => rest > 0,
        Rounding::Nearest(_) => {
            let other = unit - rest;
            rest > other || (rest == other && !n.is_negative())
        }
    };
    decimal_from_scaled(if up { down + 1 } else { down }, kept)
}
