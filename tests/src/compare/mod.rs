//! Compares the data of two servers, treating each table as a multiset of rows.

mod row;
mod table;

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, Result, ensure};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Opts};

pub use table::TableDiff;

use crate::Database;

/// The differences between a source and a target.
#[derive(Debug, Default)]
pub struct Diff {
    /// Tables (`schema.table`) that only the source has.
    pub only_in_source: Vec<String>,
    /// Tables that only the target has.
    pub only_in_target: Vec<String>,
    /// Tables that exist on both servers but differ in columns or rows.
    pub tables: Vec<TableDiff>,
    /// Schemas that have no table on either server, or do not exist. Usually the test has misspelled the name.
    pub schemas_without_tables: Vec<String>,
    /// How many tables were compared.
    pub tables_compared: usize,
    /// How many rows of the source were compared.
    pub rows_compared: u64,
}

impl Diff {
    /// Returns whether the comparison found tables in each schema, and no difference.
    ///
    /// A test that expects a schema without tables checks [`Self::schemas_without_tables`] instead.
    pub fn is_equal(&self) -> bool {
        self.schemas_without_tables.is_empty()
            && self.only_in_source.is_empty()
            && self.only_in_target.is_empty()
            && self.tables.is_empty()
    }
}

impl fmt::Display for Diff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} tables, {} rows compared", self.tables_compared, self.rows_compared)?;
        for schema in &self.schemas_without_tables {
            writeln!(f, "neither server has a table in {schema}")?;
        }
        for table in &self.only_in_source {
            writeln!(f, "only in source: {table}")?;
        }
        for table in &self.only_in_target {
            writeln!(f, "only in target: {table}")?;
        }
        for table in &self.tables {
            write!(f, "{table}")?;
        }
        if self.is_equal() { writeln!(f, "equal") } else { Ok(()) }
    }
}

/// Compares these schemas of two servers; see [`compare`].
pub async fn compare_databases(source: &Database, target: &Database, schemas: &[&str]) -> Result<Diff> {
    compare(source.opts(), target.opts(), schemas).await
}

/// Compares `schemas` on two servers, treating each table as a multiset of rows.
///
/// Values are compared byte for byte, without collations or rounding, and include generated and invisible
/// columns. JSON is compared by value, because MariaDB preserves its text and MySQL does not. Memory use is
/// bounded regardless of table size. Neither server may be modified during the comparison.
pub async fn compare(source: Opts, target: Opts, schemas: &[&str]) -> Result<Diff> {
    ensure!(!schemas.is_empty(), "the comparison has no schema");
    let mut sides = (connect(source).await?, connect(target).await?);
    let mut diff = Diff::default();
    for schema in schemas {
        let source_tables = columns_by_table(&mut sides.0, schema).await?;
        let mut target_tables = columns_by_table(&mut sides.1, schema).await?;
        if source_tables.is_empty() && target_tables.is_empty() {
            diff.schemas_without_tables.push((*schema).to_owned());
        }
        for (name, columns) in source_tables {
            let Some(target_columns) = target_tables.remove(&name) else {
                diff.only_in_source.push(format!("{schema}.{name}"));
                continue;
            };
            let full_name = format!("{schema}.{name}");
            let compared = table::compare(&mut sides, schema, &name, &columns, &target_columns).await;
            let (rows, found) = compared.with_context(|| format!("cannot compare table {full_name}"))?;
            diff.tables_compared += 1;
            diff.rows_compared += rows;
            diff.tables.extend(found);
        }
        diff.only_in_target.extend(target_tables.into_keys().map(|name| format!("{schema}.{name}")));
    }
    sides.0.disconnect().await?;
    sides.1.disconnect().await?;
    Ok(diff)
}

/// Opens a connection that returns values without character set conversion.
async fn connect(opts: Opts) -> Result<Conn> {
    let mut conn = Conn::new(opts).await?;
    conn.query_drop("SET character_set_results=NULL, time_zone='+00:00', sql_mode=''").await?;
    Ok(conn)
}

/// Returns the columns (name and data type) of every base table in a schema.
async fn columns_by_table(conn: &mut Conn, schema: &str) -> Result<BTreeMap<String, Vec<(String, String)>>> {
    // MariaDB and MySQL 5.7 open the tables of all databases, unless each side of the join names one.
    let rows: Vec<(Vec<u8>, Vec<u8>, Vec<u8>)> = conn
        .exec(
            "SELECT c.table_name, c.column_name, c.data_type FROM information_schema.columns c \
             JOIN information_schema.tables t ON t.table_schema = c.table_schema AND t.table_name = c.table_name \
             WHERE c.table_schema = ? AND t.table_schema = ? AND t.table_type = 'BASE TABLE' \
             ORDER BY c.table_name, c.ordinal_position",
            (schema, schema),
        )
        .await?;
    let mut tables: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
    for (table, column, data_type) in rows {
        let columns = tables.entry(String::from_utf8(table)?).or_default();
        columns.push((String::from_utf8(column)?, String::from_utf8(data_type)?.to_lowercase()));
    }
    Ok(tables)
}
