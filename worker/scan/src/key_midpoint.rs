//! Guesses a value between two keys. The guess only starts a search on the source, so a wrong one costs only time.
use super::{
    KeyBound,
    key_range::{LiteralKind, SplitKey},
};

const FIRST_MOMENT: &str = "'0000-01-01 00:00:00'";
/// The end offset of each field in [`FIRST_MOMENT`].
const FIELD_ENDS: [usize; 6] = [5, 8, 11, 14, 17, 20];

impl SplitKey {
    /// Returns values for the columns up to the first in which `low` and `high` differ.
    pub(super) fn midpoint(&self, low: &KeyBound, high: &KeyBound) -> Option<KeyBound> {
        let column = low.0.iter().zip(&high.0).position(|(low, high)| low != high)?;
        let middle = literal_between(&self.columns[column].literal, &low.0[column], &high.0[column])?;
        Some(KeyBound([&low.0[..column], &[middle]].concat()))
    }
}

fn literal_between(kind: &LiteralKind, low: &str, high: &str) -> Option<String> {
    let integer = |text: &str| text.split('.').next()?.parse::<i128>().ok();
    let bytes = |literal: &str| hex::decode(literal.split('\'').nth(1)?).ok();
    match kind {
        LiteralKind::Integer | LiteralKind::Number => {
            Some((integer(low)?.checked_add(integer(high)?)?.div_euclid(2)).to_string())
        }
        LiteralKind::Quoted => date_between(low, high),
        LiteralKind::Bytes => {
            let middle = prefix_between(&bytes(low)?, &bytes(high)?, |low, high| {
                high - high.abs_diff(low).min(high) / 2
            })?;
            Some(format!("X'{}'", hex::encode(middle)))
        }
        LiteralKind::Text(charset)
            if charset.starts_with("utf8") || ["ascii", "latin1"].contains(&charset.as_str()) =>
        {
            let characters = |literal| Some(Vec::from_iter(String::from_utf8(bytes(literal)?).ok()?.chars()));
            let middle = prefix_between(&characters(low)?, &characters(high)?, character_between)?;
            Some(format!("_{charset} X'{}'", hex::encode(String::from_iter(middle))))
        }
        LiteralKind::Text(_) => None,
    }
}

/// Returns the common prefix, followed by an element that is above that of `low`, and at most that of `high`.
fn prefix_between<T: Copy + PartialEq>(low: &[T], high: &[T], between: impl Fn(T, T) -> T) -> Option<Vec<T>> {
    let common = low.iter().zip(high).take_while(|(low, high)| low == high).count();
    let last = *high.get(common)?;
    let middle = match low.get(common) {
        Some(first) => between(*first, last),
        None => last,
    };
    Some([&high[..common], &[middle]].concat())
}

/// Returns a character between `low` and `high`, or else `high`. Only digits and English letters are averaged, because
/// only they have the same order in most collations.
fn character_between(low: char, high: char) -> char {
    let digits = low.to_digit(36).zip(high.to_digit(36)).filter(|(low, high)| low < high);
    let middle =
        digits.and_then(|(low, high)| char::from_digit((low + high).div_ceil(2), 36)).unwrap_or(high);
    if high.is_ascii_uppercase() { middle.to_ascii_uppercase() } else { middle }
}

/// Averages the first field in which two dates differ, and sets the later fields to their lowest values.
fn date_between(low: &str, high: &str) -> Option<String> {
    // A TIME has the same kind of literal as a date, but other fields, so it gets no guess.
    if high.get(5..6)? != "-" {
        return None;
    }

    let end = FIELD_ENDS.into_iter().find(|end| low.get(..*end) != high.get(..*end))?;
    let width = if end == FIELD_ENDS[0] { 4 } else { 2 };
    let field = |text: &str| text.get(end - width..end)?.parse::<u32>().ok();
    let middle = (field(low)? + field(high)?).div_ceil(2);
    Some(format!("{}{middle:0width$}{}", &high[..end - width], &FIRST_MOMENT[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guess_lies_between_its_bounds() {
        let text = LiteralKind::Text("utf8mb4".to_owned());
        for (kind, low, high, middle) in [
            (&LiteralKind::Integer, "-2", "-1", Some("-2")),
            (&LiteralKind::Number, "1.5", "9.5", Some("5")),
            (&LiteralKind::Quoted, "'2019-12-31'", "'2020-03-31'", Some("'2020-01-01 00:00:00'")),
            (&LiteralKind::Quoted, "'2020-01-31'", "'2020-03-31'", Some("'2020-02-01 00:00:00'")),
            (&LiteralKind::Quoted, "'01:00:00'", "'09:00:00'", None),
            (&LiteralKind::Bytes, "X'0700ff'", "X'07ff00'", Some("X'0780'")),
            (&text, "_utf8mb4 X'd0b63030'", "_utf8mb4 X'd0b66666'", Some("_utf8mb4 X'd0b638'")),
        ] {
            assert_eq!(literal_between(kind, low, high).as_deref(), middle);
        }
    }
}
