//! Decides whether a merged table is the union of its shards.
use std::collections::BTreeSet;

use crate::differential::{
    oracle::{Oracle, row_difference},
    snapshot::{Column, Definition, Property, Table, quote},
};

/// Returns whether all shards have the same definition.
pub(super) fn have_same_definition(shards: &[Table]) -> bool {
    let expressions = |shard: &Table| {
        let generated = shard.definition.create.lines().filter(|line| line.contains(" GENERATED ALWAYS AS "));
        BTreeSet::from_iter(generated.map(|line| line.trim_end_matches(',').to_owned()))
    };
    shards.windows(2).all(|pair| {
        pair[0].definition.properties == pair[1].definition.properties
            && expressions(&pair[0]) == expressions(&pair[1])
    })
}

/// Describes how the target's column names differ from those of the shards, if they all have the same definition. The
/// target may keep old values in a column that the followed `advice` has named.
pub(super) fn column_differences(shards: &[Table], merged: &Table, advice: &str) -> Option<String> {
    let [expected, mut actual] = [shards.first()?, merged].map(|table| {
        BTreeSet::from_iter(table.definition.columns.iter().map(|column| column.name.to_lowercase()))
    });
    actual.retain(|name| !(name.ends_with("_old") && advice.contains(name)));
    (have_same_definition(shards) && expected != actual)
        .then(|| format!("columns: {expected:?} on the shards, {actual:?} on the target"))
}

/// Describes how the target's definition differs from that of the shards, if they all have the same. It leaves out
/// the columns that `findings` name.
pub(super) fn definition_differences(
    oracle: &Oracle,
    shards: &[Table],
    merged: &Table,
    findings: &str,
) -> Vec<String> {
    let Some(first) = shards.first().map(|shard| &shard.definition) else { return Vec::new() };
    if shards.iter().any(|shard| shard.definition.properties != first.properties) {
        return Vec::new();
    }
    let has_partitions = !merged.definition.partitions.is_empty();
    let [expected, actual] =
        [first, &merged.definition].map(|definition| merged_part(definition, has_partitions, findings));
    let mut found = oracle.definition_differences(&expected, &actual);
    if !found.is_empty() {
        found.push(format!("shards: {}\ntarget: {}", first.create, merged.definition.create));
    }
    found
}

/// Returns the part of a definition that `docs/reference/merged-shards.md` promises. Indexes count by their content.
fn merged_part(definition: &Definition, has_partitions: bool, findings: &str) -> Definition {
    let properties = definition.properties.iter().filter_map(|((object, property), value)| match property {
        Property::Index => {
            let kind = if object == "index PRIMARY" { "primary" } else { "secondary" };
            Some(((format!("{kind} {value}"), *property), "exists".to_owned()))
        }
        Property::ColumnOrder | Property::EnforcedChecks | Property::ForeignKey | Property::Comment => None,
        Property::Partitions if !has_partitions => None,
        _ if object.starts_with("index ") || findings.contains(&quote(object)) => None,
        _ => Some(((object.clone(), *property), value.clone())),
    });
    Definition { properties: properties.collect(), ..Definition::default() }
}

/// Describes how the target's rows differ from those of the shards. It compares the columns that have the same type on
/// a shard and on the target, unless `findings` name them.
pub(super) fn row_differences(shards: &[Table], merged: &Table, findings: &str) -> Vec<String> {
    let id = |row: &String| row.split('\t').find(|field| field.starts_with("id=")).map(str::to_owned);
    let mut found = Vec::new();
    let expected: usize = shards.iter().map(|shard| shard.rows.len()).sum();
    if merged.rows.len() != expected {
        found.push(format!("rows: {expected} on the shards, {} on the target", merged.rows.len()));
    }
    for shard in shards {
        let columns = &shard.definition.columns;
        let is_named = |column: &Column| findings.contains(&quote(&column.name));
        let is_comparable = |column: &Column| {
            let [own, other] = [shard, merged].map(|table| {
                let property = |property| table.definition.properties.get(&(column.name.clone(), property));
                (property(Property::Type), property(Property::Collation).map(|name| name.split('_').next()))
            });
            !is_named(column) && own == other
        };
        // A generated column may depend on any other.
        let compares_generated = columns.iter().all(is_comparable);
        let compared = columns.iter().filter(|c| is_comparable(c) && (compares_generated || !c.generated));
        let names = BTreeSet::from_iter(compared.map(|column| column.name.as_str()));
        let ids = BTreeSet::from_iter(shard.rows.iter().map(id));
        let [own, other] = [shard, merged].map(|table| {
            let project = |row: &String| {
                let is_compared =
                    |field: &&str| field.split_once('=').is_some_and(|(name, _)| names.contains(name));
                Vec::from_iter(BTreeSet::from_iter(row.split('\t').filter(is_compared))).join("\t")
            };
            let mut rows =
                Vec::from_iter(table.rows.iter().filter(|row| ids.contains(&id(row))).map(project));
            rows.sort();
            rows
        });
        found.extend(row_difference(&own, &other));
    }
    found
}
