//! Definitions of one server family at the other.
use dm_binlog::Flavor;
use dm_schema::{Dialect, charset::default_collation, collation::KnownCollations, with_innodb};
use dm_target::{Feature, Profile};
use tracing::warn;

use crate::{context::SubtaskContext, unit::sync::short};

/// From a subtask's source to its target.
pub fn of(context: &SubtaskContext) -> Dialect {
    between(context.identity.flavor, &context.profile)
}

pub fn between(source: Flavor, target: &Profile) -> Dialect {
    let flavor = if target.mariadb { Flavor::MariaDb } else { Flavor::MySql };
    let mut dialect = Dialect::between(source, flavor, KnownCollations::new(target.collations.clone()));
    // The one that all versions of MySQL and MariaDB agree on.
    dialect.other_defaults = target
        .default_collations
        .get("latin1")
        .is_some_and(|own| Some(own.as_str()) != default_collation("latin1"));
    dialect.other_algorithms = target.lacks.contains(&Feature::AlterAlgorithms);
    dialect.all_visible = target.lacks.contains(&Feature::InvisibleColumns);
    dialect.old_type_names |= target.version.starts_with("5.");
    dialect
}

/// The statement in the target's dialect, for tables that take part in transactions.
pub fn translate(dialect: &Dialect, sql: &str) -> String {
    let warned = |from: &str, to: &str| {
        warn!(from, to, "the target does not know a collation of the source and gets the closest one");
    };
    let sql = dialect.translate(sql, warned);
    let of = sql.lines().next().unwrap_or_default();
    let replaced = |what: &str| warn!(what, statement = %short(of), "the target's table is InnoDB, the source's has no transactions");
    with_innodb(&sql, replaced).into_owned()
}
