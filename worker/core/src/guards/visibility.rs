//! The objects that an account cannot see, and the grants that would reveal them.
use std::collections::BTreeSet;

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_worker_db::{
    catalog,
    connection::BatchQuery,
    failure::{Failure, from_mysql, server_role},
    privileges::Grants,
};

use super::{hazard::format_name_list, migrated::MigratedTables};
use crate::rules::Rules;

/// The name in `ignore-checking-items`.
pub const ITEM: &str = "catalog_visibility";
/// Limits the size of a finding. The next check advises the remaining statements.
pub const MAX_ADVISED_GRANTS: usize = 50;
/// Represents any name that neither a filter nor a grant mentions.
const ANY_NAME: &str = "\u{1}";

/// Returns the databases of the source that the account can see.
pub async fn read_schemas(source: &mut impl BatchQuery) -> Result<Vec<String>, Failure> {
    let schemas = catalog::list_visible_databases(source).await;
    schemas.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot list the source's databases"))
}

/// Builds the finding that an account cannot see `what` in `objects`, with advice to grant `privileges`.
/// Returns `None` if `objects` is empty.
pub fn visibility_finding(
    grants: &Grants,
    scope: Scope,
    what: &str,
    privileges: &[&str],
    objects: &[TableName],
) -> Option<Failure> {
    if objects.is_empty() {
        return None;
    }

    let server = server_role(scope);
    let names: Vec<String> = objects.iter().map(ToString::to_string).collect();
    let account = grants.account();
    let message =
        format!("account {account} cannot see {what} of {} on the {server}", format_name_list(&names));

    let grant = |object: &TableName| {
        if object.is_schema() {
            grants.grant_on_schema(privileges, &object.schema)
        } else {
            format!("GRANT {} ON {} TO {account}", privileges.join(", "), object.quoted())
        }
    };
    let statements = objects.iter().take(MAX_ADVISED_GRANTS).map(grant).collect();
    Some(Failure::new(Code::CatalogNotVisible, message).advise_grants(scope, statements))
}

/// Returns findings for the migrated databases in which the target account cannot see triggers or events.
pub fn hidden_triggers_and_events(grants: &Grants, migrated: &MigratedTables) -> Vec<Failure> {
    let lacking = |sees: &dyn Fn(&TableName) -> bool| -> Vec<TableName> {
        migrated.target_schemas().into_iter().map(TableName::schema_only).filter(|name| !sees(name)).collect()
    };
    let triggers = lacking(&|name| grants.sees_triggers(name));
    let events = lacking(&|name| grants.sees_events(&name.schema));

    let mut findings = Vec::new();
    findings.extend(visibility_finding(grants, Scope::Downstream, "the triggers", &["TRIGGER"], &triggers));
    findings.extend(visibility_finding(grants, Scope::Downstream, "the events", &["EVENT"], &events));
    findings
}

/// Returns a finding that names the databases and tables that the task selects and the source account cannot
/// read completely, or `None` if there are none.
///
/// `schemas` are the databases that the account can see.
pub fn hidden_tables(
    grants: &Grants,
    schemas: &[String],
    subtask: &SubtaskConfig,
    rules: &Rules,
) -> Option<Failure> {
    let list = &subtask.block_allow;
    let same = |a: &str, b: &str| a == b || (!subtask.case_sensitive && a.to_lowercase() == b.to_lowercase());
    let invisible = named_schemas(subtask).filter(|name| !schemas.iter().any(|schema| same(schema, name)));
    let candidates: BTreeSet<&str> =
        schemas.iter().chain(invisible).map(String::as_str).chain(grants.revoked_schemas()).collect();

    let mut hidden = BTreeSet::new();
    for schema in candidates.into_iter().filter(|schema| !grants.has_on_schema(schema, &["SELECT"])) {
        // The task's own checkpoints may be on the same server, and the source account need not read them.
        if schema == subtask.meta_schema {
            continue;
        }
        if rules.allow.allows_table(schema, ANY_NAME) {
            hidden.insert(TableName::schema_only(schema));
            continue;
        }
        for pattern in list.do_tables.iter().map(|table| &table.table) {
            let table = TableName::new(schema, pattern);
            if is_literal(pattern)
                && rules.migrates(&table)
                && !grants.can_select(&table, subtask.case_sensitive)
            {
                hidden.insert(table);
            }
        }
        if rules.allow.selects_by_pattern(schema) {
            hidden.insert(TableName::schema_only(schema));
        }
    }

    if hidden.is_empty() && grants.lacks_select() {
        // Patterns name no database, so nothing was found above although the account can read no table. A diff of no
        // tables must not count as equal, so the patterns are reported instead.
        return hidden_databases(grants, subtask);
    }

    let hidden: Vec<TableName> = hidden.into_iter().collect();
    let failure =
        visibility_finding(grants, Scope::Upstream, "all tables and columns", &["SELECT"], &hidden)?;
    let remedy = format!(
        "{} The load would skip hidden tables. To migrate only some tables, list them in `do-tables`.",
        failure.error.workaround
    );
    Some(failure.workaround(remedy))
}

/// Returns a finding if the task's patterns may select databases that the source account cannot see at all.
pub fn hidden_databases(grants: &Grants, subtask: &SubtaskConfig) -> Option<Failure> {
    let list = &subtask.block_allow;
    let mut patterns: Vec<&str> = list.do_dbs.iter().map(String::as_str).collect();
    if patterns.is_empty() {
        patterns.extend(list.do_tables.iter().map(|table| table.schema.as_str()));
    }
    if patterns.is_empty() {
        patterns.push("*");
    }

    let is_covered = |pattern: &&str| {
        let has_no_sample = pattern.starts_with('~') || pattern.contains('[');
        let sample = if has_no_sample { ANY_NAME.to_owned() } else { pattern.replace(['*', '?'], ANY_NAME) };
        is_literal(pattern) || grants.has_on_schema(&sample, &["SELECT"])
    };
    let pattern = patterns.into_iter().find(|pattern| !is_covered(pattern))?;

    let account = grants.account();
    let message = format!(
        "account {account} cannot see every database of the source that may match `{pattern}`, and the task skips \
         hidden databases"
    );
    let remedy = format!(
        "Name the databases in `do-dbs`, or run \"GRANT SELECT ON *.* TO {account};\" on the source."
    );
    Some(Failure::new(Code::CatalogNotVisible, message).scope(Scope::Upstream).workaround(remedy))
}

/// Returns the source databases that the block-allow-list names without a wildcard.
pub fn named_schemas(subtask: &SubtaskConfig) -> impl Iterator<Item = &String> {
    let list = &subtask.block_allow;
    list.do_dbs.iter().chain(list.do_tables.iter().map(|table| &table.schema)).filter(|name| is_literal(name))
}

/// Returns whether a filter pattern is a plain name, without wildcards or a regular expression.
fn is_literal(pattern: &str) -> bool {
    !pattern.starts_with('~') && !pattern.contains(['*', '?', '['])
}
