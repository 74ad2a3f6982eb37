//! Exact decimal numbers, stored as digits.
use std::cmp::Ordering;

/// The maximum precision of a DECIMAL.
const MAX_PRECISION: usize = 65;
const MAX_SCALE: usize = 30;

/// A decimal number, without leading zeros in its integer part or trailing zeros in its fraction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExactNumber {
    negative: bool,
    integer: Vec<u8>,
    fraction: Vec<u8>,
}

impl ExactNumber {
    /// Parses `[-]digits[.digits]` within the limits of DECIMAL. Returns `None` for any other form, such as
    /// an exponent.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let (negative, digits) = match text.strip_prefix(b"-") {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        let mut parts = digits.splitn(2, |b| *b == b'.');
        let integer = parts.next()?;
        let fraction = parts.next().unwrap_or_default();
        let all_digits = integer.iter().chain(fraction).all(u8::is_ascii_digit);
        let counted = integer.len() + fraction.len();
        if !all_digits || counted == 0 || counted > MAX_PRECISION || fraction.len() > MAX_SCALE {
            return None;
        }

        let zeros = integer.iter().take_while(|b| **b == b'0').count();
        let kept = fraction.iter().rposition(|b| *b != b'0').map_or(0, |i| i + 1);
        let integer = integer[zeros..].to_vec();
        let fraction = fraction[..kept].to_vec();
        let negative = negative && !(integer.is_empty() && fraction.is_empty());
        Some(Self { negative, integer, fraction })
    }

    pub(super) fn from_integer(n: i128) -> Self {
        let digits = if n == 0 { Vec::new() } else { n.unsigned_abs().to_string().into_bytes() };
        Self { negative: n < 0, integer: digits, fraction: Vec::new() }
    }

    /// Returns `units` divided by 10 to the power of `scale`, or `None` if that exceeds the limits of
    /// DECIMAL.
    pub(super) fn from_scaled(units: i128, scale: usize) -> Option<Self> {
        let digits = format!("{:0>width$}", units.unsigned_abs(), width = scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let sign = if units < 0 { "-" } else { "" };
        Self::parse(format!("{sign}{whole}.{fraction}").as_bytes())
    }

    /// Returns the number multiplied by 10 to the power of `scale`, or `None` if that overflows or is not an
    /// integer.
    pub(super) fn to_scaled(&self, scale: usize) -> Option<i128> {
        let zeros = scale.checked_sub(self.fraction.len())?;
        let mut units: i128 = 0;
        for digit in self.integer.iter().chain(&self.fraction).chain(std::iter::repeat_n(&b'0', zeros)) {
            units = units.checked_mul(10)?.checked_add(i128::from(digit - b'0'))?;
        }
        Some(if self.negative { -units } else { units })
    }

    /// Returns the number of decimal places.
    pub(super) fn scale(&self) -> usize {
        self.fraction.len()
    }

    pub(super) fn is_negative(&self) -> bool {
        self.negative
    }

    pub(super) fn absolute(&self) -> Self {
        Self { negative: false, ..self.clone() }
    }

    pub(super) fn is_zero(&self) -> bool {
        self.integer.is_empty() && self.fraction.is_empty()
    }

    /// Returns the number of stored digits, which is an upper bound on the significant digits.
    pub(super) fn digits(&self) -> usize {
        self.integer.len() + self.fraction.len()
    }

    /// Returns the nearest DOUBLE.
    pub(super) fn to_double(&self) -> Option<f64> {
        let text = [&self.integer[..], b".", &self.fraction[..]].concat();
        let value: f64 = match text.as_slice() {
            b"." => 0.0,
            text => std::str::from_utf8(text).ok()?.parse().ok()?,
        };
        Some(if self.negative { -value } else { value })
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let compare_magnitudes = |a: &Self, b: &Self| {
            let whole = a.integer.len().cmp(&b.integer.len()).then_with(|| a.integer.cmp(&b.integer));
            whole.then_with(|| a.fraction.cmp(&b.fraction))
        };
        match (self.negative, other.negative) {
            (false, false) => compare_magnitudes(self, other),
            (true, true) => compare_magnitudes(other, self),
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_compare_by_value() {
        let sorted =
            ["-100", "-99.5", "-0.01", "0", "0.001", "0.01", "1", "1.5", "9", "10", "18446744073709551616"];
        for (i, a) in sorted.iter().enumerate() {
            for (j, b) in sorted.iter().enumerate() {
                let (x, y) =
                    (ExactNumber::parse(a.as_bytes()).unwrap(), ExactNumber::parse(b.as_bytes()).unwrap());
                assert_eq!(x.compare(&y), i.cmp(&j), "{a} {b}");
            }
        }
        let equal = |a: &str, b: &str| ExactNumber::parse(a.as_bytes()) == ExactNumber::parse(b.as_bytes());
        assert!(equal("-0.00", "0") && equal("007.50", "7.5") && equal(".5", "0.5"));
        assert_eq!(ExactNumber::from_integer(-12), ExactNumber::parse(b"-12").unwrap());
        for bad in ["", ".", "-", "1e3", " 1", "+1", "1.2.3"] {
            assert_eq!(ExactNumber::parse(bad.as_bytes()), None, "{bad}");
        }
    }
}
