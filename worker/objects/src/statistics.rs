//! Refreshes the optimizer's statistics of loaded tables, so that the application's first queries get good plans.
use std::{collections::BTreeMap, time::Duration};

use dm_dial::Query as _;
use dm_schema::{TableName, quote_identifier};
use dm_worker_core::{context::SubtaskContext, guards::MigratedTables, rules::Rules};
use dm_worker_db::{connection::QueryTimeout, failure::Failure, server::ServerInfo, source};
use futures::future::BoxFuture;
use mysql_async::{Conn, Error};
use tracing::{info, warn};

use super::{
    privileges::ACCESS_DENIED,
    server::{SOURCE_TIMEOUT, TARGET_TIMEOUT, connect_target},
};

/// The timeout is long, because building a histogram can need a scan of its table.
const ANALYZE_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(3600));
const ERROR_MESSAGE: &str = "cannot refresh the statistics of the loaded tables";
const MYSQL_HISTOGRAMS_SQL: &str = "SELECT SCHEMA_NAME, TABLE_NAME, COLUMN_NAME, \
    CAST(JSON_EXTRACT(HISTOGRAM, '$.\"number-of-buckets-specified\"') AS UNSIGNED) \
    FROM information_schema.COLUMN_STATISTICS";
const MARIADB_HISTOGRAMS_SQL: &str =
    "SELECT db_name, table_name, column_name, hist_size FROM mysql.column_stats WHERE hist_size > 0";

/// The number of buckets for each column that has a histogram.
type Histograms = BTreeMap<String, u32>;

/// Analyses the tables that `rules` load, and builds the histograms that they have on the source. Errors are
/// only logged, because statistics do not affect the data.
pub fn refresh_statistics<'a>(context: &'a SubtaskContext, rules: &'a Rules) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        if !context.subtask.objects.is_empty()
            && let Err(failure) = Box::pin(analyze_tables(context, rules)).await
        {
            warn!(%failure, "run ANALYZE TABLE on the target before the switch");
        }
    })
}

async fn analyze_tables(context: &SubtaskContext, rules: &Rules) -> Result<(), Failure> {
    let mut source = source::connect(&context.source).await?;
    let migrated = SOURCE_TIMEOUT.run(ERROR_MESSAGE, MigratedTables::read(&mut source, rules)).await?;
    let mut histograms = SOURCE_TIMEOUT.query(ERROR_MESSAGE, read_histograms(&mut source)).await?;
    drop(source);

    let mut tables: BTreeMap<TableName, Histograms> = BTreeMap::new();
    for table in migrated.tables.into_iter().filter(|table| rules.selects_for_load(&table.source)) {
        tables.entry(table.target).or_default().extend(histograms.remove(&table.source).unwrap_or_default());
    }

    info!(tables = tables.len(), "refreshing the statistics on the target");
    let mut target = connect_target(&context.subtask).await?;
    let facts = TARGET_TIMEOUT.query(ERROR_MESSAGE, ServerInfo::read(&mut target)).await?;
    for (table, histograms) in &tables {
        for sql in analyze_statements(&facts, table, histograms) {
            ANALYZE_TIMEOUT.query(ERROR_MESSAGE, analyze(&mut target, &sql)).await?;
        }
    }
    Ok(())
}

/// Runs ANALYZE TABLE, and logs its errors, most of which are rows of its result.
async fn analyze(target: &mut Conn, sql: &str) -> mysql_async::Result<()> {
    let errors: Vec<String> = match target.query::<(String, String, String, String), _>(sql).await {
        Err(Error::Server(error)) => vec![error.message],
        rows => rows?
            .into_iter()
            .filter(|(_, _, message_type, _)| message_type.eq_ignore_ascii_case("error"))
            .map(|(.., message)| message)
            .collect(),
    };
    for error in errors {
        warn!(sql, error, "cannot refresh the statistics of a table");
    }
    Ok(())
}

async fn read_histograms(source: &mut Conn) -> mysql_async::Result<BTreeMap<TableName, Histograms>> {
    let facts = ServerInfo::read(source).await?;
    let sql = if facts.is_mariadb() {
        MARIADB_HISTOGRAMS_SQL
    } else if facts.is_mysql_since([8]) {
        MYSQL_HISTOGRAMS_SQL
    } else {
        return Ok(BTreeMap::new());
    };

    let rows: Vec<(String, String, String, u32)> = match source.query(sql).await {
        Err(Error::Server(error)) if ACCESS_DENIED.contains(&error.code) => {
            warn!(%error, "the source's histograms are not recreated, because its account cannot list them");
            Vec::new()
        }
        rows => rows?,
    };

    let mut tables: BTreeMap<TableName, Histograms> = BTreeMap::new();
    for (schema, table, column, buckets) in rows {
        tables.entry(TableName::new(schema, table)).or_default().insert(column, buckets);
    }
    Ok(tables)
}

/// Returns the statements for one table. MySQL 5.7 has no histograms, and TiDB builds them without being asked.
fn analyze_statements(target: &ServerInfo, table: &TableName, histograms: &Histograms) -> Vec<String> {
    let mut statements = vec![format!("ANALYZE TABLE {table}")];
    if target.is_mariadb() && !histograms.is_empty() {
        let columns: Vec<String> = histograms.keys().map(|column| quote_identifier(column)).collect();
        statements.push(format!(
            "ANALYZE TABLE {table} PERSISTENT FOR COLUMNS ({}) INDEXES ()",
            columns.join(", ")
        ));
    } else if target.is_mysql_since([8]) {
        let mut by_size: BTreeMap<u32, Vec<String>> = BTreeMap::new();
        for (column, buckets) in histograms {
            by_size.entry(*buckets).or_default().push(quote_identifier(column));
        }
        statements.extend(by_size.iter().map(|(buckets, columns)| {
            format!("ANALYZE TABLE {table} UPDATE HISTOGRAM ON {} WITH {buckets} BUCKETS", columns.join(", "))
        }));
    }
    statements
}
