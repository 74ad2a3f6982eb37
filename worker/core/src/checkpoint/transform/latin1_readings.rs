//! Finds the values on the target that depend on a latin1 choice which has changed.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_dial::Query as _;
use dm_proto::{
    config::{Endpoint, SourceConfig},
    error::Scope,
};
use dm_schema::{TableName, quote_identifier, quote_string};
use dm_worker_db::{
    catalog,
    connection::{QueryTimeout, connect_for_scan},
    failure::Failure,
    source,
};

use super::{SOURCE_CATALOG_TIMEOUT, TARGET_CATALOG_TIMEOUT, comparison::Comparison};
use crate::rules::Rules;

/// The search for a value outside ASCII may read a complete table.
const SCAN_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(6 * 3600));

/// A table with latin1 columns that were converted and are now taken as UTF-8, or the reverse.
pub(super) struct ReinterpretedTable {
    pub source: TableName,
    pub target: TableName,
    columns: Vec<String>,
}

/// Lists the migrated tables that have such columns on the source.
pub(super) async fn list_reinterpreted_tables(
    source: &SourceConfig,
    comparison: &Comparison<'_>,
    rules: &Rules,
) -> Result<Vec<ReinterpretedTable>, Failure> {
    let mut conn = source::connect(source).await?;
    let listing = async {
        let databases = BTreeSet::from_iter(catalog::list_user_databases(&mut conn).await?);
        catalog::list_columns(&mut conn, &databases, "CHARACTER_SET_NAME = 'latin1'").await
    };
    let columns = SOURCE_CATALOG_TIMEOUT.query("cannot list the source's latin1 columns", listing).await?;

    let mut by_table = BTreeMap::<TableName, Vec<String>>::new();
    for (table, column) in columns {
        if comparison.changes_reading(&table, &column) {
            by_table.entry(table).or_default().push(column);
        }
    }

    let mut tables = Vec::new();
    for (source, columns) in by_table {
        if let Some(target) = rules.target_of(&source)? {
            tables.push(ReinterpretedTable { source, target, columns });
        }
    }
    Ok(tables)
}

impl ReinterpretedTable {
    /// Returns one of the columns that has a character outside ASCII on the target.
    pub(super) async fn find_non_ascii_column(&self, target: &Endpoint) -> Result<Option<String>, Failure> {
        let table = &self.target;
        let mut conn = connect_for_scan(target, Scope::Downstream, "the target").await?;
        let message = format!("cannot search the target's table {table} for values outside ASCII");

        // The target lacks an excluded column, one that the unread binlog adds, and a table that awaits its copy.
        let databases = BTreeSet::from([table.schema.clone()]);
        let condition = format!("TABLE_NAME = {}", quote_string(&table.table));
        let listing = catalog::list_columns(&mut conn, &databases, &condition);
        let existing = TARGET_CATALOG_TIMEOUT.query(&message, listing).await?;
        let existing = BTreeSet::from_iter(existing.iter().map(|(_, column)| column.to_lowercase()));
        let columns =
            Vec::from_iter(self.columns.iter().filter(|column| existing.contains(&column.to_lowercase())));
        if columns.is_empty() {
            return Ok(None);
        }

        let is_not_ascii =
            |column: &&String| format!("LENGTH({0}) <> CHAR_LENGTH({0})", quote_identifier(column));
        let conditions = Vec::from_iter(columns.iter().map(is_not_ascii));
        let sql = format!(
            "SELECT FIELD(1, {}) FROM {} WHERE {} LIMIT 1",
            conditions.join(", "),
            table.quoted(),
            conditions.join(" OR ")
        );
        let number: Option<usize> = SCAN_TIMEOUT.query(&message, conn.query_first(sql)).await?;
        Ok(number.map(|number| columns[number.saturating_sub(1)].clone()))
    }
}
