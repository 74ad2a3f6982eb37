//! Translates the source's DDL statements and table definitions into the target's dialect.
mod rename;

use dm_binlog::Flavor;
use dm_proto::error::{Code, Scope};
use dm_schema::{
    DefaultCollations, Dialect, ExtractedColumn, ServerVersion, SqlMode, TableModel, TableName,
    becomes_innodb, charset::default_collation, collation::KnownCollations, convert_to_innodb,
    is_transactional,
};
use dm_target::{DdlTracking, Feature, Profile};
use dm_worker_db::failure::Failure;
use tracing::warn;

use crate::{context::SubtaskContext, rules::Rules, transaction::abbreviate_sql};

pub use self::rename::{DEFINITION_SESSION, rename_definition};

/// The collation that servers omit from the definitions they print. A server with another default prints it.
const IMPLICIT_COLLATIONS: DefaultCollations<'_> =
    DefaultCollations { utf8mb4: Some("utf8mb4_general_ci"), database: None };

/// Returns the dialect that translates the statements in a subtask's binlog.
pub fn binlog_dialect(context: &SubtaskContext) -> Dialect {
    let source = &context.identity;
    let mut dialect = definition_dialect(source.flavor, &context.profile);
    dialect.servers.source = ServerVersion::parse(source.flavor, &source.version);
    dialect
}

/// Returns the dialect that translates `SHOW CREATE` output. The source's version does not matter: a server
/// prints only what is in effect, and a dump may come from another version.
pub fn definition_dialect(source: Flavor, target: &Profile) -> Dialect {
    let flavor = if target.mariadb { Flavor::MariaDb } else { Flavor::MySql };
    let mut dialect = Dialect::between(source, flavor, KnownCollations::new(target.collations.clone()));

    // All versions of MySQL and MariaDB have the same default collation for latin1, so another one reveals a target
    // with different defaults.
    dialect.different_default_collations = target
        .default_collations
        .get("latin1")
        .is_some_and(|own| Some(own.as_str()) != default_collation("latin1"));
    dialect.different_alter_algorithms = target.lacks.contains(&Feature::AlterAlgorithms);

    dialect.servers.target = match target.ddl {
        DdlTracking::Jobs => ServerVersion::TiDb,
        DdlTracking::UserLock => ServerVersion::parse(flavor, &target.version),
    };
    dialect.servers.implicit_timestamps = target.implicit_timestamps;
    dialect.servers.tablespaces = target.tablespaces.as_slice().into();
    dialect.old_type_names |= target.version.starts_with("5.");
    dialect
}

/// Translates a statement into the target's dialect, and replaces non-transactional engines with InnoDB. Logs
/// a warning for each substitution or omission.
pub fn translate(dialect: &Dialect, sql: &str) -> String {
    let warned = |from: &str, to: &str| {
        warn!(from, to, "the target does not support a collation of the source; using the closest collation");
    };
    let adapted = dialect.adapt(sql, |what| log_omission(what, sql));
    let sql = dialect.translate(&adapted, warned);

    let first_line = sql.lines().next().unwrap_or_default();
    let replaced = |what: &str| warn!(what, statement = %abbreviate_sql(first_line), "using InnoDB on the target for a non-transactional source table");
    convert_to_innodb(&sql, replaced).into_owned()
}

/// Logs a part of a statement that the translation has omitted.
pub fn log_omission(what: &str, sql: &str) {
    let first_line = sql.lines().next().unwrap_or_default();
    warn!(what, statement = %abbreviate_sql(first_line), "omitting a part of the definition that the target does not support");
}

/// Converts the source's `SHOW CREATE` output into the statement that creates the object on the target.
pub fn target_definition(
    create: &str,
    source: &TableName,
    to: &TableName,
    rules: &Rules,
    dialect: &Dialect,
) -> Result<String, Failure> {
    Ok(translate(dialect, &route_definition(create, source, to, rules)?))
}

/// Returns the same statement as [`target_definition`], but passes omissions to `omitted` and logs nothing.
pub fn preview_target_definition(
    create: &str,
    (source, to): (&TableName, &TableName),
    rules: &Rules,
    dialect: &Dialect,
    omitted: impl FnMut(&str),
) -> Result<String, Failure> {
    let routed = route_definition(create, source, to, rules)?;
    let adapted = dialect.adapt(&routed, omitted);
    Ok(convert_to_innodb(&dialect.translate(&adapted, |_, _| {}), |_| {}).into_owned())
}

/// Rewrites a definition with explicit collations and with the target's names.
fn route_definition(
    create: &str,
    source: &TableName,
    to: &TableName,
    rules: &Rules,
) -> Result<String, Failure> {
    let explicit = IMPLICIT_COLLATIONS.make_explicit(create, SqlMode::default());
    let reshaped = rules.transform.rule_for(source).rewrite_definition(&explicit).map_err(|error| {
        Failure::new(Code::TransformRefused, format!("cannot apply the task's rules to {source}: {error}"))
    })?;
    rename_definition(&reshaped, source, to, rules)
}

/// Returns the failure for a missing target table to which a route adds columns. The operator must create
/// such a table.
pub fn missing_extract_table_error(
    source: &TableName,
    target: &TableName,
    extracted: &[ExtractedColumn],
) -> Failure {
    let columns = extracted.iter().map(|e| e.column.as_str()).collect::<Vec<_>>().join(", ");
    Failure::new(
        Code::ExtractTarget,
        format!("table {target} does not exist on the target, and cannot be created automatically because a route \
         adds columns to the rows of {source}: {columns}"),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "Create {target} on the target like {source}, with the additional columns {columns}, which \
         usually belong in the primary key. Then run `resume-task`."
    ))
}

/// Returns the reason why a table cannot be migrated exactly, such as system versioning or its storage
/// engine. Returns `None` for a supported table.
pub fn unsupported_table_reason(model: &TableModel) -> Option<String> {
    if model.system_versioned {
        return Some("the table is system-versioned, and its history cannot be replicated".to_owned());
    }
    let engine = model.engine.as_deref()?;
    if is_transactional(engine) || becomes_innodb(engine) {
        return None;
    }
    Some(format!("the table's engine {engine} does not store its own rows"))
}
