//! Pre-check that the target's columns can store the values of the source's columns.
mod advice;

use dm_binlog::Flavor;
use dm_proto::{
    config::TaskMode,
    error::{Code, Scope},
};
use dm_schema::{
    ExtractedColumn, SqlMode, TableDefaults, TableModel, TableName, TypeKind, ValueRules, becomes_innodb,
    extracted_column_errors, has_unchecked_generated_columns, incompatible_columns, narrower_columns,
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

use self::advice::ColumnAdvice;
use crate::{
    clusters,
    context::{CheckContext, Route, Servers},
    items::{CheckItems, TARGET_COLUMNS as ITEM, format_entries},
    profile,
    unsupported_tables::UnsupportedTables,
};

/// The limit of tables to compare. The task compares the remaining tables when their first row arrives.
const MAX_COMPARED_TABLES: usize = 1000;

/// Compares the source and target tables of each route, and adds items for incompatible columns, missing keys and
/// storage engines. For a target table that does not exist, reports what the target could not create.
///
/// If the task resumes from a checkpoint, a mismatch is only a warning, because the unread binlog may
/// contain the DDL that resolves it.
pub(crate) async fn check_columns(
    context: &mut CheckContext<'_>,
    rules: &Rules,
    routes: &[Route],
    items: &mut CheckItems,
) {
    let compared = routes.len().min(MAX_COMPARED_TABLES);
    let mut findings = match compare_tables(context, rules, &routes[..compared]).await {
        Ok(findings) => findings,
        Err(failure) => return items.fail(ITEM, &failure),
    };

    if let Some(mut problem) = findings.unsupported.into_problem() {
        // Without a load, the task stops only when an unsupported table is written, so a warning is enough.
        if context.resumes || context.subtask.task_mode == TaskMode::Incremental {
            problem.tolerate();
            items.add(problem);
        } else {
            items.add(problem.with_code(Code::CheckFailed));
        }
        findings.columns.has_unsupported_tables = true;
    }
    if compared < routes.len() {
        items.warn(
            ITEM,
            format!("only {compared} of {} tables were compared", routes.len()),
            "No action is needed. The task compares each remaining table when its first row arrives, and \
             stops if the table is incompatible.",
        );
    }
    findings.tables.report(context.servers.target, items);
    findings.columns.report(context.resumes, items);
}

/// What the comparison has found in all tables.
#[derive(Default)]
struct Findings {
    unsupported: UnsupportedTables,
    tables: TableFindings,
    columns: ColumnFindings,
}

/// Reads the definitions on both servers, and compares them. Fails if a definition cannot be read.
async fn compare_tables(
    context: &mut CheckContext<'_>,
    rules: &Rules,
    routes: &[Route],
) -> Result<Findings, Failure> {
    let CheckContext { subtask, servers, .. } = *context;

    let source_names: Vec<&TableName> = routes.iter().map(|route| &route.source).collect();
    let target_names: Vec<&TableName> = routes.iter().map(|route| &route.target).collect();
    let on_source = context.cache.read_definitions(context.source, &source_names).await;
    let on_source = on_source
        .map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the definitions of the source's tables"))?;
    let on_target = catalog::query_each_table(context.target, &target_names, show_create_table_sql).await;
    let on_target = on_target.map_err(|e| {
        from_mysql(&e, Scope::Downstream, "cannot read the definitions of the target's tables")
    })?;

    let mut findings = Findings::default();
    for (route, (create, on_target)) in routes.iter().zip(on_source.into_iter().zip(on_target)) {
        let values = rules.value_rules(&route.source)?;
        let Some(create) = create else { continue };
        let model = parse_definition(&create, &route.source, Scope::Upstream)?;
        context.cache.insert_definition(&route.source, &create);
        if findings.unsupported.add_if_unsupported(&route.source, &model) {
            continue;
        }

        // The item `transform` reports a rule that does not apply to the table.
        let rule = rules.transform.rule_for(&route.source);
        let Ok(create) = rule.rewrite_definition(&create) else { continue };
        let copied = model.without_columns(rule.excluded_columns().iter().map(String::as_str));
        let model = rule.apply(&model);
        findings.tables.add_source_table(&route.source, &model, &create, servers);

        let existing = definition_from_result(on_target)
            .map(|create| parse_definition(&create, &route.target, Scope::Downstream))
            .transpose()?;
        // The load creates a missing table with the source's keys, so the source's definition stands in for it.
        if existing.as_ref().unwrap_or(&model).identity_key().is_none() {
            findings.tables.keyless_on_target.push(route.target.to_string());
        }

        match existing {
            // The target was restored from a backup. The binlog has the DDL that the source has run since then, so the
            // definitions may differ, and are not compared.
            Some(_) if subtask.is_restored => {}
            Some(existing) => {
                // The checklist of the switch says where a reverse task's target is narrower because of the rules.
                let existing = rules.comparable_target(&route.source, &existing)?;
                findings.columns.compare(&copied, &existing.renamed(route.target.clone()), &values)
            }
            None if !values.extracted.is_empty() => {
                findings.columns.add_missing_table(route, &values.extracted)
            }
            None => findings.columns.add_table_to_create(&model, &create, subtask.task_mode, servers),
        }
    }
    Ok(findings)
}

/// The tables whose keys or storage engine have consequences.
#[derive(Default)]
struct TableFindings {
    keyless: Vec<String>,
    keyless_on_target: Vec<String>,
    unchecked_generated_columns: Vec<String>,
    non_transactional: Vec<String>,
    /// The non-transactional tables that have a FULLTEXT index.
    full_text: Vec<String>,
    text_foreign_keys: Vec<String>,
    grouped_counters: Vec<String>,
}

impl TableFindings {
    fn add_source_table(&mut self, name: &TableName, model: &TableModel, create: &str, servers: Servers<'_>) {
        if model.identity_key().is_none() {
            self.keyless.push(name.to_string());
        }
        if has_unchecked_generated_columns(model) {
            self.unchecked_generated_columns.push(name.to_string());
        }

        if let Some(engine) = model.engine.as_deref().filter(|engine| becomes_innodb(engine)) {
            self.non_transactional.push(format!("{name} ({engine})"));
            if create.contains("\n  FULLTEXT KEY ") {
                self.full_text.push(name.to_string());
            }
        }

        let is_mysql_to_mariadb =
            servers.source.flavor == Flavor::MySql && servers.target.flavor == Flavor::MariaDb;
        if is_mysql_to_mariadb && has_text_foreign_key(model) {
            self.text_foreign_keys.push(name.to_string());
        }
        if let Some(column) = model.grouped_auto_increment_column() {
            self.grouped_counters.push(format!("{column} of {name}"));
        }
    }

    fn report(&self, target: &ServerInfo, items: &mut CheckItems) {
        clusters::check_group_keys(target, &self.keyless_on_target, items);
        if !self.keyless.is_empty() {
            let tables = format_entries(&self.keyless);
            items.warn(
                "table_keys",
                format!("tables without a primary key or a unique index on NOT NULL columns: {tables}"),
                "No rows are lost or duplicated, but changes to these tables are applied serially. Add a \
             primary key to large tables.",
            );
        }
        if !self.unchecked_generated_columns.is_empty() {
            items.warn(
            "table_keys",
            format!(
                "the target computes the stored generated columns of these tables, and without a key of ordinary columns the \
                 worker cannot compare the values with the source's: {}",
                format_entries(&self.unchecked_generated_columns)
            ),
            "Add a primary key on the source, or create the tables on the target with ordinary columns in their place.",
        );
        }

        if !self.non_transactional.is_empty() {
            items.warn(
            "table_engine",
            format!(
                "non-transactional tables become InnoDB tables on the target: {}",
                format_entries(&self.non_transactional)
            ),
            "ROLLBACK then undoes their changes, and COUNT(*) reads the table. During the load, writes to those \
             without a key block until their rows have been read.",
        );
        }
        items.list_mut().extend(describe_full_text_change("table_engine", &self.full_text));

        if !self.text_foreign_keys.is_empty() {
            items.pass_with_message(
                "foreign_keys",
                format!(
                    "tables with foreign keys on text columns: {}. MySQL can change the character set or \
             collation of such columns with foreign_key_checks=0, but MariaDB cannot. Such a statement \
             stops the task, and the error names the key to drop on the target",
                    format_entries(&self.text_foreign_keys)
                ),
            );
        }
        if !self.grouped_counters.is_empty() {
            items.warn(
            "table_engine",
            format!(
                "these AUTO_INCREMENT columns are numbered per group of a composite key, which InnoDB does \
             not support: {}",
                format_entries(&self.grouped_counters)
            ),
            "All rows keep their values, and the column gets its own index on the target. New rows on the \
             target are numbered differently, so have the application set the column explicitly.",
        );
        }
    }
}

/// The differences between the source's columns and what the target has or can create.
#[derive(Default)]
struct ColumnFindings {
    errors: Vec<String>,
    warnings: Vec<String>,
    /// The target's columns that can store only some of the source's values.
    narrow: Vec<String>,
    advice: ColumnAdvice,
    /// The item has already reported tables that cannot be replicated, so it must not also pass.
    has_unsupported_tables: bool,
}

impl ColumnFindings {
    /// Compares a source table with its existing target table.
    fn compare(&mut self, source: &TableModel, target: &TableModel, values: &ValueRules) {
        let extracted = &values.extracted;
        self.advice.add_missing_columns(source, target, extracted);
        self.errors.extend(incompatible_columns(source, target, values).iter().map(ToString::to_string));
        self.narrow.extend(narrower_columns(source, target, values).iter().map(ToString::to_string));
        self.errors
            .extend(extracted_column_errors(source, target, extracted).iter().map(ToString::to_string));
    }

    /// Records a target table that the user must create, because its route adds columns.
    fn add_missing_table(&mut self, route: &Route, extracted: &[ExtractedColumn]) {
        let failure = missing_extract_table_error(&route.source, &route.target, extracted);
        self.errors.push(failure.error.message.clone());
        self.advice.add_missing_table(&route.target, extracted);
    }

    /// Records the parts of a source table that the target would reject or ignore.
    fn add_table_to_create(
        &mut self,
        model: &TableModel,
        create: &str,
        mode: TaskMode,
        servers: Servers<'_>,
    ) {
        let lacking = profile::unsupported_features(servers.profile, model, create);
        let mut rejected =
            unsupported_features(servers.target, model, servers.source.flavor, servers.profile);
        rejected.extend(lacking.rejected);

        // Without a load, either the operator or a DDL statement in the binlog creates the table, so what the target
        // would reject is only a warning.
        if mode == TaskMode::Incremental {
            self.warnings.extend(rejected);
        } else {
            self.errors.extend(rejected);
        }
        self.warnings.extend(lacking.ignored);
        self.warnings.extend(invisible_column_warnings(servers.target, model));
    }

    fn report(self, resumes: bool, items: &mut CheckItems) {
        let Self { errors, warnings, narrow, advice, has_unsupported_tables } = self;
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
        } else if resumes && !errors.is_empty() {
            items.warn(
                ITEM,
                format_entries(&errors),
                "No action is needed if the source table was altered while the task was stopped, because the \
             task will apply the same change. Otherwise the task stops at the first row of the table.",
            );
        } else if !errors.is_empty() {
            let failure = Failure::new(Code::CheckFailed, format_entries(&errors))
                .scope(Scope::Downstream)
                .workaround(advice.into_workaround(errors.len()));
            items.fail(ITEM, &failure);
        } else if !has_unsupported_tables {
            items.pass(ITEM);
        }
    }
}

/// Returns whether a foreign key of the table includes a column with a character set.
fn has_text_foreign_key(model: &TableModel) -> bool {
    let columns = model.foreign_keys.iter().flat_map(|key| &key.columns);
    columns.filter_map(|name| model.column(name)).any(|column| column.ty.kind.has_charset())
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
    let is_unknown_type = |kind: TypeKind| match (target.flavor, kind) {
        (_, TypeKind::Vector) => !profile.vectors,
        (Flavor::MySql, kind) => {
            matches!(kind, TypeKind::Uuid | TypeKind::Inet4 | TypeKind::Inet6 | TypeKind::Xml)
        }
        _ => false,
    };
    let columns = model.columns.iter().filter(|c| is_unknown_type(c.ty.kind)).map(|c| {
        let kind = format!("{:?}", c.ty.kind).to_uppercase();
        format!("the target ({server}) does not support type {kind}: column {} of {}", c.name, model.name)
    });

    // A key part without a column is an expression on MySQL, and a WITHOUT OVERLAPS period on MariaDB.
    let is_unknown_key =
        |key: &&dm_schema::Key| target.flavor != from && key.parts.iter().any(|part| part.column.is_none());
    let what = if from == Flavor::MySql { "on expressions" } else { "WITHOUT OVERLAPS" };
    let keys = model.keys.iter().filter(is_unknown_key).map(|k| {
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

pub(crate) fn parse_definition(create: &str, name: &TableName, scope: Scope) -> Result<TableModel, Failure> {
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
    if tables.is_empty() {
        return None;
    }

    let message = format!(
        "FULLTEXT searches change with InnoDB on {}: a required stopword or short word, as in '+history +of +glass', finds \
         nothing, and a MATCH on only some columns of an index fails with error 1191",
        format_name_list(tables)
    );
    let advice = "Test the searches. Each column list in a MATCH needs its own FULLTEXT index.";
    Some(Problem::warning(name, message, advice).shown_before_switch())
}
