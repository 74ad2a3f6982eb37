//! The members of ENUM and SET columns on the source and on the target.
//!
//! `SHOW CREATE TABLE` prints `?` for each character of a member that is outside the Basic Multilingual Plane, so a
//! label that contains `?` may stand for another label.

use crate::model::{Column, ColumnType, TypeKind};

/// Collations with these name parts tell supplementary characters apart. The others give them all one weight.
const DISTINGUISHING_COLLATIONS: [&str; 4] = ["_bin", "_0900_", "_520_", "_uca1400_"];

impl ColumnType {
    /// Returns whether the ENUM or SET members match at each position that both types have, allowing for
    /// characters that are printed as `?`.
    pub fn members_agree(&self, other: &Self) -> bool {
        self.labels.iter().zip(&other.labels).all(|(one, other)| may_be_equal(one, other))
    }
}

/// Returns whether a character is outside the Basic Multilingual Plane.
fn is_supplementary(c: char) -> bool {
    c.len_utf16() > 1
}

/// Removes trailing spaces from a member, as servers do.
fn trim_label(label: &str) -> &str {
    label.trim_end_matches(' ')
}

/// Returns a label as `SHOW CREATE TABLE` prints it.
fn printed_label(label: &str) -> String {
    label.replace(is_supplementary, "?")
}

/// Returns whether two labels are equal, or one may be the printed form of the other.
fn may_be_equal(one: &str, other: &str) -> bool {
    let prints_as = |label: &str, text: &str| {
        // The model holds a member that is not UTF-8 as its hexadecimal digits after a replacement character.
        text.contains('?') && (label.starts_with(char::REPLACEMENT_CHARACTER) || printed_label(label) == text)
    };
    let one = trim_label(one);
    let other = trim_label(other);
    one == other || prints_as(one, other) || prints_as(other, one)
}

/// Returns the target's position, from 0, of each member of the source. `None` means that the target lacks the member,
/// or that several of its members could be meant.
pub(crate) fn target_member_positions(from: &ColumnType, to: &ColumnType) -> Vec<Option<u16>> {
    // As long as both lists agree, a member keeps its position even if its label is ambiguous.
    let common =
        from.labels.iter().zip(&to.labels).take_while(|(one, other)| may_be_equal(one, other)).count();
    let only_match = |label: &str| {
        let mut candidates = to.labels.iter().enumerate().filter(|(_, other)| may_be_equal(label, other));
        let (position, _) = candidates.next()?;
        candidates.next().is_none().then_some(position)
    };

    let mut positions = Vec::with_capacity(from.labels.len());
    for (n, label) in from.labels.iter().enumerate() {
        let position = if n < common { Some(n) } else { only_match(label) };
        positions.push(position.and_then(|position| u16::try_from(position).ok()));
    }
    positions
}

/// The labels by which values of a column are written, where numbers are not safe.
#[derive(Debug, Clone)]
pub(crate) struct MemberLabels {
    is_set: bool,
    /// For each member of the source, its position on the target and its label.
    members: Vec<(Option<u16>, String)>,
}

impl MemberLabels {
    /// Returns the labels if a column must be written by label and each label is unambiguous.
    ///
    /// Labels are needed in two cases. On TiDB, an UPDATE matches a number against the labels first, so a number could
    /// select another member. And a target's definition does not show whether it has a member with supplementary
    /// characters, but the target rejects the label if it lacks that member.
    pub(crate) fn for_column(source: &Column, target: &Column, is_tidb: bool) -> Option<Self> {
        let from = &source.ty;
        let to = &target.ty;
        let is_needed = is_tidb || from.labels.iter().any(|label| label.contains(is_supplementary));
        if !is_needed || from.kind != to.kind || from.labels.is_empty() {
            return None;
        }

        let member = |(position, label): (Option<u16>, &String)| {
            let other = position.and_then(|n| to.labels.get(usize::from(n)));
            let label = other.filter(|other| other.contains(is_supplementary)).unwrap_or(label);
            (position, trim_label(label).to_owned())
        };
        let members: Vec<_> =
            target_member_positions(from, to).into_iter().zip(&from.labels).map(member).collect();

        let labels = Self { is_set: from.kind == TypeKind::Set, members };
        labels.are_unambiguous(target.collation.as_deref().unwrap_or_default()).then_some(labels)
    }

    /// Returns whether each label selects exactly one member under the target's collation.
    fn are_unambiguous(&self, collation: &str) -> bool {
        let distinguishes = DISTINGUISHING_COLLATIONS.iter().any(|part| collation.contains(part));
        let mut seen = std::collections::HashSet::new();
        for (_, label) in &self.members {
            if label.starts_with(char::REPLACEMENT_CHARACTER) || (self.is_set && label.is_empty()) {
                return false;
            }
            let compared = if distinguishes { label.clone() } else { printed_label(label) };
            if !seen.insert(compared) {
                return false;
            }
        }
        true
    }

    /// Returns the text of the source's ENUM index or SET bit mask, or `None` if no text means that value.
    pub(crate) fn text(&self, number: u64) -> Option<String> {
        if self.is_set {
            let bits = self.members.iter().zip(0..u64::BITS).filter(|(_, bit)| number >> bit & 1 == 1);
            let mut members: Vec<_> = bits.map(|(member, _)| member).collect();
            // A condition compares this text with the text that the target returns, so the members are sorted into
            // the target's order.
            members.sort();
            return Some(members.iter().map(|(_, label)| label.as_str()).collect::<Vec<_>>().join(","));
        }

        match usize::try_from(number).ok()?.checked_sub(1) {
            Some(n) => self.members.get(n).map(|(_, label)| label.clone()),
            // Index 0 is written as the empty text, because a text that is no member stores index 0. That does not
            // work if the empty text is a member.
            None => self.members.iter().all(|(_, label)| !label.is_empty()).then(String::new),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SqlMode, TableDefaults, TableModel};

    fn column(ty: &str) -> Column {
        let sql = format!("CREATE TABLE t (c {ty})");
        TableModel::parse_create(&sql, SqlMode::default(), "d", &TableDefaults::default())
            .unwrap()
            .columns
            .remove(0)
    }

    #[test]
    fn printed_members_match_by_position_or_not_at_all() {
        let found = |from, to| target_member_positions(&column(from).ty, &column(to).ty);
        assert_eq!(found("ENUM('?','?')", "ENUM('?','?')"), [Some(0), Some(1)]);
        assert_eq!(found("ENUM('👍','👎')", "ENUM('?','?','x')"), [Some(0), Some(1)]);
        assert_eq!(found("ENUM('👍','👎')", "ENUM('👎','👍')"), [Some(1), Some(0)]);
        assert_eq!(found("ENUM('?','?')", "ENUM('x','?','?')"), [None, None]);
    }

    #[test]
    fn labels_are_used_only_where_they_select_one_member() {
        let labels = |ty| MemberLabels::for_column(&column(ty), &column(ty), false);
        assert_eq!(labels("SET('👍','a','👎') COLLATE utf8mb4_bin").unwrap().text(5).unwrap(), "👍,👎");
        assert!(labels("ENUM('👍','👎') COLLATE utf8mb4_general_ci").is_none());
        assert!(labels("ENUM('a','b')").is_none());
    }
}
