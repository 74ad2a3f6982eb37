//! Tests of the rules without servers. The tests in `worker/tests/sync/transform` use real servers.

mod reports;
mod statements;

use super::{CharsetRule, TableRule};
use crate::{SqlMode, TableDefaults, TableModel};

/// Builds a rule from parts such as `utf8mb4`, `utf8mb4_bin`, `-card` and `MODIFY id BIGINT`, separated by `;`.
fn try_rule(parts: &str) -> Result<TableRule, super::ReshapeError> {
    let mut charset = None;
    let mut alter = Vec::new();
    let mut excluded = Vec::new();
    for part in parts.split("; ").filter(|part| !part.is_empty()) {
        if part.starts_with("utf8") {
            charset = Some(CharsetRule { collation: part.contains('_').then(|| part.to_owned()) });
        } else if let Some(column) = part.strip_prefix('-') {
            excluded.push(column.to_owned());
        } else {
            alter.push(part.to_owned());
        }
    }
    TableRule::new(charset, &alter, &excluded)
}

fn rule(parts: &str) -> TableRule {
    try_rule(parts).unwrap()
}

fn parse_table(create: &str) -> TableModel {
    TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

fn latin1_create(definitions: &str) -> String {
    format!("CREATE TABLE t ({definitions}) CHARSET=latin1")
}

fn table(definitions: &str) -> TableModel {
    parse_table(&latin1_create(definitions))
}

/// Asserts that `found` has one item for each part of `expected`, which are separated by `|`, and that it contains the part.
#[track_caller]
fn assert_items(found: &[String], expected: &str, case: &str) {
    let parts: Vec<&str> = expected.split('|').filter(|part| !part.is_empty()).collect();
    let is_match =
        found.len() == parts.len() && found.iter().zip(&parts).all(|(item, part)| item.contains(part));
    assert!(is_match, "{case}: {found:#?}");
}
