//! Check for JSON documents that contain values of SQL types, such as the DECIMAL in `JSON_OBJECT('x', 12.50)`.
//!
//! Documents travel as text, from which the target parses a DOUBLE or a string. Most JSON columns are written as text
//! and lose nothing, so the check warns only about the columns in whose first or last rows it has seen such a value.
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use dm_dial::error_number::ER_QUERY_TIMEOUT;
use dm_proto::error::Scope;
use dm_schema::{TableModel, TableName, quote_identifier, quote_string};
use dm_worker_core::{
    guards::{format_name_list, is_ignored},
    rules::Rules,
    tables::parse_definition,
};
use dm_worker_db::{
    catalog,
    connection::{BatchQuery as _, none_if_denied},
    failure::{Failure, from_mysql},
    problem::Problem,
    server::ServerInfo,
};
use mysql_async::Conn;
use serde_json::Value as Json;
use tracing::info;

use crate::{context::CheckContext, items::CheckItems};

pub const ITEM: &str = "json_types";

/// The number of rows that are read from each end of a table.
const SAMPLE_ROWS: usize = 500;
const MAX_DOCUMENT_BYTES: usize = 32 * 1024;
/// The number of paths in a column whose types are queried.
const MAX_PATHS: usize = 200;
/// Only this many elements of an array are examined, so that a long array of numbers does not use up the paths.
const MAX_ARRAY_ELEMENTS: usize = 32;
const QUERY_TIME_LIMIT: Duration = Duration::from_secs(1);
/// No further column is sampled after this time.
const SAMPLING_TIME_LIMIT: Duration = Duration::from_secs(10);

/// The results of `JSON_TYPE` that JSON text cannot express.
const SQL_TYPES: [&str; 8] = ["DECIMAL", "DATE", "DATETIME", "TIMESTAMP", "TIME", "BLOB", "BIT", "OPAQUE"];

/// Warns about the JSON columns of the migrated tables.
pub(crate) async fn check_json_types(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    let CheckContext { subtask, servers, .. } = *context;
    if is_ignored(subtask, ITEM) {
        return;
    }

    // The check of the tables reports invalid rules, and a failure to list the tables.
    let Ok(rules) = Rules::new(subtask) else { return };
    let Ok(mut tables) = context.cache.list_tables(context.source).await else { return };
    tables.retain(|table| rules.migrates(table));

    match find_typed_json(context.source, servers.source, servers.target, &tables).await {
        Ok(warning) => items.list_mut().extend(warning),
        Err(failure) => items.warn_about(ITEM, &failure),
    }
}

/// Returns a warning if a JSON column of `tables` has values that lose their type on the target.
pub async fn find_typed_json(
    conn: &mut Conn,
    source: &ServerInfo,
    target: &ServerInfo,
    tables: &[TableName],
) -> Result<Option<Problem>, Failure> {
    // A MariaDB source stores documents as text, so it has no typed values. A MariaDB target keeps the digits that
    // MySQL prints. Neither needs the check.
    if !source.is_mysql_since([5, 7]) || target.is_mariadb() {
        return Ok(None);
    }

    let columns = sample_columns(conn, tables).await;
    let columns =
        columns.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot sample the source's JSON columns"))?;
    if columns.is_empty() {
        return Ok(None);
    }

    let message = format!(
        "values in these JSON columns lose their SQL types on the target: {}. The DECIMAL 12.50 becomes the DOUBLE 12.5, \
         and temporal and binary values become strings. The diff treats them as equal",
        format_name_list(&columns)
    );
    let advice = "Check that the application depends neither on these types nor on trailing zeros. A number keeps its \
                  digits if it is stored as a string, as in JSON_OBJECT('price', CAST(price AS CHAR)).";
    Ok(Some(Problem::warning(ITEM, message, advice).shown_before_switch()))
}

/// Describes each column in whose sample there are SQL types.
async fn sample_columns(conn: &mut Conn, tables: &[TableName]) -> mysql_async::Result<Vec<String>> {
    let schemas = tables.iter().map(|table| table.schema.clone()).collect();
    let migrated = BTreeSet::from_iter(tables);
    // The target computes generated columns itself, so they lose nothing and are not sampled.
    let condition = "DATA_TYPE = 'json' AND GENERATION_EXPRESSION = ''";
    let mut columns = catalog::list_columns(conn, &schemas, condition).await?;
    columns.retain(|(table, _)| migrated.contains(table));
    columns.sort();

    let started = Instant::now();
    let mut described = Vec::new();
    for (sampled, (table, column)) in columns.iter().enumerate() {
        if started.elapsed() > SAMPLING_TIME_LIMIT {
            info!(sampled, total = columns.len(), "the time for sampling JSON columns is used up");
            break;
        }
        // An account for incremental tasks needs no SELECT, and a table may be locked, so a column is skipped after
        // denied access or a timeout.
        let types = match none_if_denied(sample_types(conn, table, column).await) {
            Err(mysql_async::Error::Server(error)) if error.code == ER_QUERY_TIMEOUT => None,
            result => result?,
        };
        match types {
            None => info!(%table, column, "the JSON column cannot be sampled"),
            Some(types) if types.is_empty() => {}
            Some(types) => {
                described.push(format!("{table}.{} ({})", quote_identifier(column), types.join(", ")))
            }
        }
    }
    Ok(described)
}

/// Returns the SQL types in the sampled documents of a column.
///
/// The text of a document shows only where such a value may be, so a second query asks the server for the types there.
async fn sample_types(
    conn: &mut Conn,
    table: &TableName,
    column: &str,
) -> mysql_async::Result<Vec<&'static str>> {
    let definition = catalog::table_definition(conn, table).await?;
    let model = definition.and_then(|create| parse_definition(&create, table).ok());
    let mut orders = vec![String::new()];
    orders.extend(model.as_ref().and_then(reverse_order));

    let sample_queries = |item: &str| {
        let hint = format!("/*+ MAX_EXECUTION_TIME({}) */", QUERY_TIME_LIMIT.as_millis());
        Vec::from_iter(
            orders
                .iter()
                .map(|order| format!("SELECT {hint} {item} FROM {table}{order} LIMIT {SAMPLE_ROWS}")),
        )
    };
    let column = quote_identifier(column);

    let short_document = format!("IF(LENGTH({column}) <= {MAX_DOCUMENT_BYTES}, {column}, NULL)");
    let documents = conn.query_each::<Option<Vec<u8>>>(&sample_queries(&short_document)).await?;
    let mut paths = BTreeSet::new();
    // The last rows come first, because they show what the application writes today.
    for text in documents.into_iter().rev().flatten().flatten() {
        if let Ok(document) = serde_json::from_slice::<Json>(&text) {
            collect_candidate_paths(&document, "$", &mut paths);
        }
    }
    if paths.is_empty() {
        return Ok(Vec::new());
    }

    let type_at = |path: &String| format!("JSON_TYPE(JSON_EXTRACT({column}, {}))", quote_string(path));
    let types = format!("CONCAT_WS(' ', {})", Vec::from_iter(paths.iter().map(type_at)).join(", "));
    let rows = conn.query_each::<String>(&sample_queries(&types)).await?;
    let found = BTreeSet::from_iter(rows.iter().flatten().flat_map(|row| row.split(' ')));
    Ok(SQL_TYPES.into_iter().filter(|name| found.contains(name)).collect())
}

/// Returns the clause that reads a table from its end, if its primary key can do that without sorting.
fn reverse_order(table: &TableModel) -> Option<String> {
    let key = table.primary_key()?;
    // A key with a prefix or an expression cannot return the rows in order, so such a key gives `None`.
    table.full_key_columns(key)?;
    let first = key.parts.first()?;
    let direction = if first.descending { "ASC" } else { "DESC" };
    Some(format!(" ORDER BY {} {direction}", quote_identifier(first.column.as_deref()?)))
}

/// Adds the paths of the values that are printed like a value of an SQL type.
fn collect_candidate_paths(value: &Json, path: &str, paths: &mut BTreeSet<String>) {
    if paths.len() >= MAX_PATHS {
        return;
    }
    match value {
        Json::Object(members) => {
            for (key, member) in members {
                collect_candidate_paths(member, &format!("{path}.{}", Json::from(key.as_str())), paths);
            }
        }
        Json::Array(elements) => {
            for (index, element) in elements.iter().take(MAX_ARRAY_ELEMENTS).enumerate() {
                collect_candidate_paths(element, &format!("{path}[{index}]"), paths);
            }
        }
        // Only a number with a fraction is a candidate. A DECIMAL without one arrives as an integer with the same
        // digits.
        Json::Number(number) if number.is_f64() => {
            paths.insert(path.to_owned());
        }
        // MySQL prints an opaque value as a string that begins with `base64:type`.
        Json::String(text) if may_be_temporal(text) || text.starts_with("base64:type") => {
            paths.insert(path.to_owned());
        }
        _ => {}
    }
}

fn may_be_temporal(text: &str) -> bool {
    text.contains(['-', ':'])
        && text.chars().all(|c| c.is_ascii_digit() || matches!(c, '-' | ':' | '.' | ' '))
}
