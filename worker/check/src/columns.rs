//! Pre-check that the target's columns can store the values of the source's columns.
mod advice;

use dm_binlog::Flavor;
use dm_proto::{
    config::{SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName, TypeKind, becomes_innodb, extracted_column_errors,
    has_unchecked_generated_columns, incompatible_columns, narrower_columns,
};
use dm_target::Profile;
use dm_worker_core::{guards::format_name_list, rules::Rules, translation::missing_extract_table_error};
use dm_worker_db::{
    catalog::{self, definition_from_result, show_create_table_sql},
    failure::{Failure, from_mysql, server_role},
    problem::Problem,
    server::ServerInfo,
};
use mysql_async::Conn;

use super::{CatalogCache, CheckItems, Servers, unsupported_tables::UnsupportedTables};

pub(super) const ITEM: &str = "target_columns";
/// The limit of tables to compare. The task compares the remaining tables when their first row arrives.
const MAX_COMPARED_TABLES: usize = 1000;

const MAX_MESSAGE_ENTRIES: usize = 20;

/// Compares the columns of each (source, target) pair of tables. For a target table that does not exist,
/// reports what the target could not create.
///
/// If the task `resumes` from a checkpoint, a mismatch is only a warning, because the unread binlog may
/// contain the DDL that resolves it.
pub async fn check_columns(
    subtask: &SubtaskConfig,
    resumes: bool,
    rules: &Rules,
    pairs: &[(TableName, TableName)],
    source: (&mut Conn, &mut CatalogCache),
    target: (&mut Conn, Servers<'_>),
    items: &mut CheckItems,
) {
    if let Err(failure) = compare_tables(subtask, resumes, rules, pairs, source, target, items).await {
        items.fail(ITEM, &failure);
    }
}

/// Compares each (source, target) pair of tables, and adds pre-check items for incompatible columns, missing
/// keys and storage engines. Stops with a warning at [`MAX_COMPARED_TABLES`]. Fails if
/// a definition cannot be read.
///
/// If the task `resumes` from a checkpoint, an incompatible table is only a warning.
async fn compare_tables(
    subtask: &SubtaskConfig,
    resumes: bool,
    rules: &Rules,
    pairs: &[(TableName, TableName)],
    (source, cache): (&mut Conn, &mut CatalogCache),
    (target, servers): (&mut Conn, Servers<'_>),
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let profile = servers.profile;
    let source_flavor = servers.source.flavor;
    let mut keyless_on_target = Vec::new();
    let mut unchecked = Vec::new();
    let (mut errors, mut warnings, mut keyless) = (Vec::new(), Vec::new(), Vec::new());
    let mut narrow = Vec::new();
    let mut advice = advice::ColumnAdvice::default();
    let (mut non_transactional, mut grouped_counters, mut text_foreign_keys) =
        (Vec::new(), Vec::new(), Vec::new());
    let mut full_text = Vec::new();
    let mut unsupported = UnsupportedTables::default();
    let (names, targets): (Vec<_>, Vec<_>) =
        pairs.iter().take(MAX_COMPARED_TABLES).map(|(name, to)| (name, to)).unzip();
    let compared = names.len();
    let on_source = cache.read_definitions(source, &names).await;
    let on_source = on_source
        .map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the definitions of the source's tables"))?;
    let on_target = catalog::query_each_table(target, &targets, show_create_table_sql).await;
    let on_target = on_target.map_err(|e| {
        from_mysql(&e, Scope::Downstream, "cannot read the definitions of the target's tables")
    })?;
    for ((name, to), (create, on_target)) in pairs.iter().zip(on_source.into_iter().zip(on_target)) {
        let extracted = rules.extracted_columns(name)?;
        let Some(create) = create else { continue };
        let model = parse_definition(&create, name, Scope::Upstream)?;
        cache.insert_definition(name, &create);
        if unsupported.add_if_unsupported(name, &model) {
            continue;
        }
        if model.identity_key().is_none() {
            keyless.push(name.to_string());
        }
        if has_unchecked_generated_columns(&model) {
            unchecked.push(name.to_string());
        }
        if let Some(engine) = model.engine.as_deref().filter(|engine| becomes_innodb(engine)) {
            non_transactional.push(format!("{name} ({engine})"));
            full_text.extend(create.contains("\n  FULLTEXT KEY ").then(|| name.to_string()));
        }
        if (source_flavor, servers.target.flavor) == (Flavor::MySql, Flavor::MariaDb)
            && has_text_foreign_key(&model)
        {
            text_foreign_keys.push(name.to_string());
        }
        grouped_counters
            .extend(model.grouped_auto_increment_column().map(|column| format!("{column} of {name}")));
        let existing = definition_from_result(on_target)
            .map(|create| parse_definition(&create, to, Scope::Downstream))
            .transpose()?;
        if existing.as_ref().unwrap_or(&model).identity_key().is_none() {
            keyless_on_target.push(to.to_string());
        }
        match existing {
            // The binlog has the DDL that the source has run since the backup.
            Some(_) if subtask.is_restored => {}
            Some(other) => {
                let other = other.renamed(to.clone());
                advice.add_missing_columns(&model, &other, &extracted);
                errors.extend(incompatible_columns(&model, &other).iter().map(ToString::to_string));
                narrow.extend(narrower_columns(&model, &other).iter().map(ToString::to_string));
                errors.extend(
                    extracted_column_errors(&model, &other, &extracted).iter().map(ToString::to_string),
                );
            }
            None if !extracted.is_empty() => {
                errors.push(missing_extract_table_error(name, to, &extracted).error.message.clone());
                advice.add_missing_table(to, &extracted);
            }
            None => {
                // Without a load, either the operator or a DDL statement in the binlog creates the table.
                let missing =
                    if subtask.task_mode == TaskMode::Incremental { &mut warnings } else { &mut errors };
                let (rejected, ignored) = super::profile::unsupported_features(profile, &model, &create);
                missing.extend(
                    unsupported_features(servers.target, &model, source_flavor, profile)
                        .into_iter()
                        .chain(rejected),
                );
                warnings.extend(ignored);
                warnings.extend(invisible_column_warnings(servers.target, &model));
            }
        }
    }
    let unsupported = unsupported.into_problem();
    let supports_all = unsupported.is_none();
    if let Some(mut problem) = unsupported {
        // Without a load, the task stops only if such a table is written.
        if resumes || subtask.task_mode == TaskMode::Incremental {
            problem.tolerate();
            items.add(problem);
        } else {
            items.add(problem.with_code(Code::CheckFailed));
        }
    }
    if compared < pairs.len() {
        items.warn(
            ITEM,
            format!("only {compared} of {} tables were compared", pairs.len()),
            "No action is needed. The task compares each remaining table when its first row arrives, and \
             stops if the table is incompatible.",
        );
    }
    super::clusters::check_group_keys(servers.target, &keyless_on_target, items);
    if !keyless.is_empty() {
        let tables = format_entries(&keyless);
        items.warn(
            "table_keys",
            format!("tables without a primary key or a unique index on NOT NULL columns: {tables}"),
            "No rows are lost or duplicated, but changes to these tables are applied serially. Add a \
             primary key to large tables.",
        );
    }
    if !unchecked.is_empty() {
        items.warn(
            "table_keys",
            format!(
                "the target computes the stored generated columns of these tables, and without a key of ordinary columns the \
                 worker cannot compare the values with the source's: {}",
                format_entries(&unchecked)
            ),
            "Add a primary key on the source, or create the tables on the target with ordinary columns in their place.",
        );
    }
    if !non_transactional.is_empty() {
        items.warn(
            "table_engine",
            format!(
                "non-transactional tables become InnoDB tables on the target: {}",
                format_entries(&non_transactional)
            ),
            "ROLLBACK then undoes their changes, and COUNT(*) reads the table. During the load, writes to those \
             without a key block until their rows have been read.",
        );
    }
    items.list_mut().extend(describe_full_text_change("table_engine", &full_text));
    if !text_foreign_keys.is_empty() {
        items.pass_with_message(
            "foreign_keys",
            format!(
                "tables with foreign keys on text columns: {}. MySQL can change the character set or \
             collation of such columns with foreign_key_checks=0, but MariaDB cannot. Such a statement \
             stops the task, and the error names the key to drop on the target",
                format_entries(&text_foreign_keys)
            ),
        );
    }
    if !grouped_counters.is_empty() {
        items.warn(
            "table_engine",
            format!(
                "these AUTO_INCREMENT columns are numbered per group of a composite key, which InnoDB does \
             not support: {}",
                format_entries(&grouped_counters)
            ),
            "All rows keep their values, and the column gets its own index on the target. New rows on the \
             target are numbered differently, so have the application set the column explicitly.",
        );
    }
    if !warnings.is_empty() {
        items.warn(
            ITEM,
            format_entries(&warnings),
            "If this matters, create the tables on the target manually.",
        );
    }
    if errors.is_empty() && !narrow.is_empty() {
        items.warn(
            ITEM,
            format_entries(&narrow),
            "No action is needed as long as all values fit. Values are never truncated: the task stops at \
             the first value that does not fit, and reports it.",
        );
        return Ok(());
    }
    if resumes && !errors.is_empty() {
        items.warn(
            ITEM,
            format_entries(&errors),
            "No action is needed if the source table was altered while the task was stopped, because the \
             task will apply the same change. Otherwise the task stops at the first row of the table.",
        );
        return Ok(());
    }
    if errors.is_empty() && !supports_all {
        return Ok(());
    }
    items.require(ITEM, errors.is_empty(), || {
        Failure::new(Code::CheckFailed, format_entries(&errors))
            .scope(Scope::Downstream)
            .workaround(advice.into_workaround(errors.len()))
    });
    Ok(())
}

/// Returns whether a foreign key of the table includes a column with a character set.
fn has_text_foreign_key(model: &TableModel) -> bool {
    let columns = model.foreign_keys.iter().flat_map(|key| &key.columns);
    columns.filter_map(|name| model.column(name)).any(|column| column.ty.kind.has_charset())
}

/// Joins entries with semicolons for a message, and replaces the entries beyond the limit with their count.
pub(super) fn format_entries(all: &[String]) -> String {
    let mut text = all.iter().take(MAX_MESSAGE_ENTRIES).cloned().collect::<Vec<_>>().join("; ");
    if all.len() > MAX_MESSAGE_ENTRIES {
        text.push_str(&format!("; and {} more", all.len() - MAX_MESSAGE_ENTRIES));
    }
    text
}

/// Describes the column types and indexes of a source table that the target cannot create. `from`
/// is the flavour of the source.
fn unsupported_features(
    target: &ServerInfo,
    model: &TableModel,
    from: Flavor,
    profile: &Profile,
) -> Vec<String> {
    let server = target.product_name();
    let unknown = |kind: TypeKind| match (target.flavor, kind) {
        (_, TypeKind::Vector) => !profile.vectors,
        (Flavor::MySql, kind) => {
            matches!(kind, TypeKind::Uuid | TypeKind::Inet4 | TypeKind::Inet6 | TypeKind::Xml)
        }
        _ => false,
    };
    let columns = model.columns.iter().filter(|c| unknown(c.ty.kind)).map(|c| {
        let kind = format!("{:?}", c.ty.kind).to_uppercase();
        format!("the target ({server}) does not support type {kind}: column {} of {}", c.name, model.name)
    });
    // A key part without a column is an expression on MySQL, and a WITHOUT OVERLAPS period on MariaDB.
    let other = |k: &&dm_schema::Key| target.flavor != from && k.parts.iter().any(|p| p.column.is_none());
    let what = if from == Flavor::MySql { "on expressions" } else { "WITHOUT OVERLAPS" };
    let keys = model.keys.iter().filter(other).map(|k| {
        format!("the target ({server}) does not support indexes {what}: index {} of {}", k.name, model.name)
    });
    columns.chain(keys).collect()
}

/// Describes the invisible columns of a source table that may become visible on the target.
fn invisible_column_warnings(target: &ServerInfo, model: &TableModel) -> Vec<String> {
    // MySQL prints INVISIBLE inside a version comment, which MariaDB skips.
    let visible =
        |c: &&dm_schema::Column| target.flavor == Flavor::MariaDb && c.invisible && !c.is_generated();
    model
        .columns
        .iter()
        .filter(visible)
        .map(|c| format!("invisible column {} of {} may be visible on a MariaDB target", c.name, model.name))
        .collect()
}

/// Reads and parses the definition of a table. Returns `None` if the table does not exist.
pub(super) async fn read_table_model(
    conn: &mut Conn,
    name: &TableName,
    scope: Scope,
) -> Result<Option<TableModel>, Failure> {
    let failed = |e| {
        from_mysql(
            &e,
            scope,
            format!("cannot read the definition of table {name} on the {}", server_role(scope)),
        )
    };
    let create = catalog::table_definition(conn, name).await.map_err(failed)?;
    create.map(|create| parse_definition(&create, name, scope)).transpose()
}

fn parse_definition(create: &str, name: &TableName, scope: Scope) -> Result<TableModel, Failure> {
    TableModel::parse_create(create, SqlMode::default(), &name.schema, &TableDefaults::default()).map_err(
        |e| {
            Failure::new(
                Code::DdlUnparseable,
                format!("cannot parse the definition of table {name} on the {}", server_role(scope)),
            )
            .scope(scope)
            .cause(e)
            .workaround(
                "Exclude the table with block-allow-list, or report a bug and include the output of \
                     SHOW CREATE TABLE.",
            )
        },
    )
}

/// Warns about `tables` whose FULLTEXT indexes move from MyISAM or Aria to InnoDB.
pub fn describe_full_text_change(name: &str, tables: &[String]) -> Option<Problem> {
    let message = format!(
        "FULLTEXT searches change with InnoDB on {}: a required stopword or short word, as in '+history +of +glass', finds \
         nothing, and a MATCH on only some columns of an index fails with error 1191",
        format_name_list(tables)
    );
    let advice = "Test the searches. Each column list in a MATCH needs its own FULLTEXT index.";
    (!tables.is_empty()).then(|| Problem::warning(name, message, advice).into_consequence())
}
