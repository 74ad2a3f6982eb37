//! Decides whether the target equals the source, apart from the translations that `docs/reference/servers.md` lists.
use std::collections::BTreeSet;

use anyhow::Result;
use dm_tests::{Flavor, Pair, Server};

use super::snapshot::{Definition, Observer, Property, Snapshot, Table};

pub(super) struct Oracle {
    pub pair: Pair,
    pub target_collations: BTreeSet<String>,
}

impl Oracle {
    pub(super) async fn new(pair: Pair, target: &mut Observer) -> Result<Self> {
        let collations =
            "SELECT REPLACE(COLLATION_NAME, 'utf8_', 'utf8mb3_') FROM information_schema.COLLATIONS";
        Ok(Self { pair, target_collations: target.column(collations).await?.into_iter().collect() })
    }

    /// Describes every difference between a source and a target that has caught up.
    pub(super) fn differences(&self, source: &Snapshot, target: &Snapshot) -> Vec<String> {
        let mut found = Vec::new();
        for name in source.databases.keys().chain(target.databases.keys()).collect::<BTreeSet<_>>() {
            match (source.databases.get(name), target.databases.get(name)) {
                (Some(left), Some(right)) if self.same_collation(left, right) => {}
                (left, right) => found.push(format!("database {name}: source {left:?}, target {right:?}")),
            }
        }
        for key in source.tables.keys().chain(target.tables.keys()).collect::<BTreeSet<_>>() {
            let name = format!("{}.{}", key.0, key.1);
            match (source.tables.get(key), target.tables.get(key)) {
                (Some(left), Some(right)) => {
                    let mut differences = self.definition_differences(&left.definition, &right.definition);
                    differences.extend(row_difference(&left.rows, &right.rows));
                    if !differences.is_empty() {
                        found.extend(differences.iter().map(|difference| format!("{name}: {difference}")));
                        found.push(format!(
                            "{name}: source: {}\ntarget: {}",
                            left.definition.create, right.definition.create
                        ));
                    }
                }
                (Some(_), None) => found.push(format!("{name}: missing on the target")),
                (None, _) => found.push(format!("{name}: only on the target")),
            }
        }
        found
    }

    /// Describes what a stopped stream has written although the source never had it, or has removed although the
    /// source always had it. `states` are the source's states since the last comparison. Tables and keys advance
    /// independently, so the target need not equal any single state.
    pub(super) fn damage(&self, states: &[Snapshot], target: &Snapshot) -> Vec<String> {
        let mut found = Vec::new();
        for key in
            states.iter().chain([target]).flat_map(|state| state.tables.keys()).collect::<BTreeSet<_>>()
        {
            let name = format!("{}.{}", key.0, key.1);
            let versions: Vec<&Table> = states.iter().filter_map(|state| state.tables.get(key)).collect();
            let always_existed = versions.len() == states.len();
            let Some(table) = target.tables.get(key) else {
                found.extend(always_existed.then(|| format!("{name}: missing on the target")));
                continue;
            };
            let differences =
                |version: &&Table| self.definition_differences(&version.definition, &table.definition);
            match versions.iter().map(differences).min_by_key(Vec::len) {
                Some(closest) => {
                    found.extend(closest.iter().map(|difference| format!("{name}: {difference}")))
                }
                None => found.push(format!("{name}: only on the target")),
            }
            let count = |table: &Table, row: &String| table.rows.iter().filter(|other| *other == row).count();
            let wrong = versions.iter().chain([&table]).flat_map(|version| &version.rows).find(|&row| {
                let counts = || versions.iter().map(|version| count(version, row));
                let least = if always_existed { counts().min().unwrap_or(0) } else { 0 };
                !(least..=counts().max().unwrap_or(0)).contains(&count(table, row))
            });
            found.extend(
                wrong.map(|row| format!("{name}: rows: the target has {} of {row}", count(table, row))),
            );
        }
        found
    }

    /// Describes the rows that a stopped load has written although the source does not have them.
    pub(super) fn load_damage(source: &Snapshot, target: &Snapshot) -> Vec<String> {
        let foreign = target.tables.iter().filter_map(|(key, table)| {
            let known =
                |row: &&String| source.tables.get(key).is_some_and(|original| original.rows.contains(row));
            let row = table.rows.iter().find(|row| !known(row))?;
            Some(format!("{}.{}: rows: only the target has {row}", key.0, key.1))
        });
        foreign.collect()
    }

    pub(super) fn definition_differences(&self, source: &Definition, target: &Definition) -> Vec<String> {
        let keys: BTreeSet<_> = source.properties.keys().chain(target.properties.keys()).collect();
        let differences = keys.into_iter().filter_map(|key| {
            let (object, property) = key;
            let [left, right] =
                [source, target].map(|side| side.properties.get(key).map_or("", String::as_str));
            let column_type =
                source.properties.get(&(object.clone(), Property::Type)).map_or("", String::as_str);
            (left != right && !self.is_translation(*property, left, right, column_type))
                .then(|| format!("definition: {property:?} of '{object}': source '{left}', target '{right}'"))
        });
        differences.collect()
    }

    /// Returns whether the difference in this property is a documented translation between the two servers.
    fn is_translation(&self, property: Property, source: &str, target: &str, column_type: &str) -> bool {
        let is_json = column_type == "json";
        let flavors = (self.pair.0.flavor(), self.pair.1.flavor());
        let to_mariadb = flavors == (Flavor::MySql, Flavor::MariaDb);
        let to_57 = self.pair.1 == Server::MySql57;
        match property {
            Property::Type => to_mariadb && is_json && target == "longtext",
            Property::Collation if is_json => to_mariadb && target == "utf8mb4_bin",
            Property::Collation => self.same_collation(source, target),
            Property::Invisible => (to_mariadb || to_57) && target.is_empty(),
            Property::Default => {
                to_57
                    && column_type.starts_with("timestamp")
                    && source.is_empty()
                    && target.contains("='0000-00-00")
            }
            // MySQL 5.7 has neither.
            Property::Descending | Property::EnforcedChecks => to_57,
            _ => false,
        }
    }

    /// Compares two collations. One that the target lacks may be replaced by another of the same character
    /// set and case sensitivity.
    fn same_collation(&self, source: &str, target: &str) -> bool {
        let traits = |name: &str| (name.split('_').next().map(str::to_owned), name.ends_with("_ci"));
        let missing = self.pair.0 != self.pair.1 && !self.target_collations.contains(source);
        // MariaDB lacks this character set altogether.
        let replaced = source.starts_with("gb18030") && target == "utf8mb4_bin";
        source == target || missing && (replaced || traits(source) == traits(target))
    }
}

pub(super) fn row_difference(source: &[String], target: &[String]) -> Option<String> {
    if source == target {
        return None;
    }
    let missing = source.iter().find(|row| !target.contains(row)).map_or("", String::as_str);
    let fields: Vec<&str> = missing.split('\t').collect();
    let changed = |row: &&String| row.split('\t').filter(|field| !fields.contains(field)).count();
    let closest =
        target.iter().filter(|row| !source.contains(row)).min_by_key(changed).map_or("", String::as_str);
    let only = |row: &str, other: &str| {
        let own = row.split('\t').filter(|field| !other.split('\t').any(|same| same == *field));
        own.collect::<Vec<_>>().join(", ")
    };
    Some(format!(
        "rows: {} on the source, {} on the target; a source row has [{}], the closest target row [{}]",
        source.len(),
        target.len(),
        only(missing, closest),
        only(closest, missing)
    ))
}
