//! Derives folded forms from the collation weights that a server reports.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write as _;

/// Hexadecimal digits of one weight in collations of Unicode.
const UNICODE_WEIGHT_DIGITS: usize = 4;

/// Weights in hexadecimal by character.
pub(super) type Weights = BTreeMap<u32, String>;

pub(super) fn charset(collation: &str) -> &str {
    collation.split('_').next().unwrap_or_default()
}

/// Returns the number of hexadecimal digits per weight, or 0 if every character has a single weight.
pub(super) fn weight_digits(collation: &str) -> usize {
    if charset(collation).starts_with("utf8") { UNICODE_WEIGHT_DIGITS } else { 0 }
}

pub(super) fn split_weights(weight: &str, unit: usize) -> Vec<&str> {
    match unit {
        0 => vec![weight],
        _ => (0..weight.len()).step_by(unit).map(|at| &weight[at..weight.len().min(at + unit)]).collect(),
    }
}

pub(super) fn is_ideograph(n: u32) -> bool {
    (0x4e00..=0x9fa5).contains(&n)
}

/// The folded forms of known weight sequences.
pub(super) struct WeightFolds<'w> {
    pub unit: usize,
    pub known: HashMap<Vec<&'w str>, String>,
}

impl<'w> WeightFolds<'w> {
    /// Returns the concatenated folded forms of the weights in a weight string.
    pub(super) fn fold(&self, weight: &'w str) -> String {
        let units = split_weights(weight, self.unit);
        let (mut kept, mut at) = (String::new(), 0);
        while at < units.len() {
            let found = [2, 1].into_iter().find_map(|n| Some((n, self.known.get(units.get(at..at + n)?)?)));
            let (taken, text) = found.map_or((1, ""), |(n, text)| (n, text.as_str()));
            kept.push_str(text);
            at += taken;
        }
        kept
    }
}

/// Returns the folded form of every character, keeping only the weights of ASCII letters, digits and
/// ideographs.
pub(super) fn fold_characters(weights: &Weights, unit: usize) -> BTreeMap<u32, String> {
    let mut known = HashMap::new();
    for n in (0x30..=0x39).chain(0x61..=0x7a).chain(0x4e00..=0x9fa5) {
        let Some(weight) = weights.get(&n) else { continue };
        known.insert(split_weights(weight, unit), char::from_u32(n).unwrap().to_string());
    }
    let kept = WeightFolds { unit, known };
    weights.iter().map(|(n, weight)| (*n, kept.fold(weight))).collect()
}

/// Formats the content of `folds.tsv`.
pub(super) fn table_text(columns: &[BTreeMap<u32, String>]) -> String {
    let own = |n: u32| n < 0x80 || is_ideograph(n);
    let codes: BTreeSet<u32> = columns
        .iter()
        .flat_map(|c| c.iter().filter(|(n, k)| !own(**n) && !k.is_empty()).map(|(n, _)| *n))
        .collect();
    let mut text = String::new();
    for n in codes {
        let _ = write!(text, "{n:X}");
        for column in columns {
            let _ =
                write!(text, "\t{}", column.get(&n).filter(|k| !k.is_empty()).map_or("-", String::as_str));
        }
        text.push('\n');
    }
    text
}
