//! Builds the translation from a source to its target, and applies it to statements and to the load's definitions.
mod rename;

use dm_binlog::Flavor;
use dm_proto::error::{Code, Scope};
use dm_schema::{
    Dialect, Extracted, ServerVersion, SqlMode, TableModel, TableName, Unnamed, becomes_innodb,
    charset::default_collation, collation::KnownCollations, is_transactional, with_innodb,
};
use dm_target::{DdlTracking, Feature, Profile};
use tracing::warn;

use crate::{context::SubtaskContext, failure::Failure, rules::Rules, transaction::text::short};

pub use self::rename::{SESSION, rename};

/// What servers leave out of the definitions that they print. Those with another default print it.
const UNNAMED: Unnamed<'_> = Unnamed { utf8mb4: Some("utf8mb4_general_ci"), database: None };

/// The translation of the statements in a subtask's binlog.
pub fn of(context: &SubtaskContext) -> Dialect {
    let source = &context.identity;
    let mut dialect = between(source.flavor, &context.profile);
    dialect.servers.source = ServerVersion::parse(source.flavor, &source.version);
    dialect
}

/// The translation of printed definitions. The source's version does not matter: a server prints only what is in effect,
/// and a dump may come from another version.
pub fn between(source: Flavor, target: &Profile) -> Dialect {
    let flavor = if target.mariadb { Flavor::MariaDb } else { Flavor::MySql };
    let mut dialect = Dialect::between(source, flavor, KnownCollations::new(target.collations.clone()));
    // The one that all versions of MySQL and MariaDB agree on.
    dialect.other_defaults = target
        .default_collations
        .get("latin1")
        .is_some_and(|own| Some(own.as_str()) != default_collation("latin1"));
    dialect.other_algorithms = target.lacks.contains(&Feature::AlterAlgorithms);
    dialect.servers.target = match target.ddl {
        DdlTracking::Jobs => ServerVersion::TiDb,
        DdlTracking::UserLock => ServerVersion::parse(flavor, &target.version),
    };
    dialect.servers.implicit_timestamps = target.implicit_timestamps;
    dialect.servers.tablespaces = target.tablespaces.as_slice().into();
    dialect.old_type_names |= target.version.starts_with("5.");
    dialect
}

/// The statement in the target's dialect, for tables that take part in transactions.
pub fn translate(dialect: &Dialect, sql: &str) -> String {
    let warned = |from: &str, to: &str| {
        warn!(from, to, "the target does not know a collation of the source and gets the closest one");
    };
    let adapted = dialect.adapt(sql, |what| log_omission(what, sql));
    let sql = dialect.translate(&adapted, warned);
    let of = sql.lines().next().unwrap_or_default();
    let replaced = |what: &str| warn!(what, statement = %short(of), "the target's table is InnoDB, the source's has no transactions");
    with_innodb(&sql, replaced).into_owned()
}

/// Logs a part of a statement that the translation has left out.
pub fn log_omission(what: &str, sql: &str) {
    let first_line = sql.lines().next().unwrap_or_default();
    warn!(what, statement = %short(first_line), "a part of the definition is left out: the target does not have it");
}

/// The target's definition for one that the source has printed.
pub fn as_made(
    create: &str,
    source: &TableName,
    to: &TableName,
    rules: &Rules,
    dialect: &Dialect,
) -> Result<String, Failure> {
    Ok(translate(dialect, &routed(create, source, to, rules)?))
}

/// The same text as [`as_made`], without log lines. Omissions are reported to the caller instead.
pub fn preview(
    create: &str,
    (source, to): (&TableName, &TableName),
    rules: &Rules,
    dialect: &Dialect,
    omitted: impl FnMut(&str),
) -> Result<String, Failure> {
    let routed = routed(create, source, to, rules)?;
    let adapted = dialect.adapt(&routed, omitted);
    Ok(with_innodb(&dialect.translate(&adapted, |_, _| {}), |_| {}).into_owned())
}

fn routed(create: &str, source: &TableName, to: &TableName, rules: &Rules) -> Result<String, Failure> {
    rename(&UNNAMED.write_into(create, SqlMode::default()), source, to, rules)
}

/// A table to which a route adds columns is missing.
pub fn no_extract_target(source: &TableName, target: &TableName, extracted: &[Extracted]) -> Failure {
    let columns = extracted.iter().map(|e| e.column.as_str()).collect::<Vec<_>>().join(", ");
    Failure::new(
        Code::ExtractTarget,
        format!("{target} does not exist at the target, and a route adds columns to the rows of {source}: {columns}"),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "Please create {target} at the target like {source}, with the columns {columns} in it and usually in its primary key, then execute `resume-task`."
    ))
}

/// Why a table has no place in a consistent snapshot, or none in a target that keeps every row exactly once.
pub fn unfit(model: &TableModel) -> Option<String> {
    if model.system_versioned {
        return Some("it is system-versioned, and its history can't be replicated".to_owned());
    }
    let engine = model.engine.as_deref()?;
    let own = is_transactional(engine) || becomes_innodb(engine);
    (!own).then(|| format!("the rows of its engine {engine} are not its own"))
}
