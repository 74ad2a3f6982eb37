//! The single queries that list, lock and print the source's tables, and the failures that concurrent DDL causes.
use dm_dial::{Query as _, error_number::ER_TABLE_DEF_CHANGED};
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use dm_worker_db::{
    catalog::{self, TableSize},
    connection::{is_missing_object, is_missing_object_code},
    failure::{Failure, RetryPolicy, from_mysql},
};
use mysql_async::Conn;

use super::{QUERY_TIMEOUT, SCAN_TIMEOUT};

/// The workaround for DDL that ran on the source during a load or a dump.
pub const CONCURRENT_DDL_WORKAROUND: &str = "Avoid DDL on the migrated tables until they are copied. If the \
    task stays paused, run `resume-task`.";

/// Lists the source's base tables with their estimated sizes, sorted by name.
pub async fn list_tables(conn: &mut Conn) -> Result<Vec<TableSize>, Failure> {
    SCAN_TIMEOUT
        .query(
            "cannot list the tables on the source",
            catalog::list_table_sizes(conn, catalog::Databases::All),
        )
        .await
}

/// Takes a table's metadata lock, which blocks DDL on the table until the connection's snapshot closes.
///
/// Reads up to `rows` rows. A table that was created after the snapshot is detected only if `rows` is at
/// least 1.
pub(crate) async fn lock_definition(conn: &mut Conn, source: &TableName, rows: u8) -> Result<(), Failure> {
    open_table(conn, source, &rows.to_string()).await.map(drop)
}

/// Takes a table's metadata lock like `lock_definition`, and returns whether the table has more than `rows`
/// rows in the snapshot.
pub async fn lock_and_probe_size(conn: &mut Conn, source: &TableName, rows: u64) -> Result<bool, Failure> {
    open_table(conn, source, &format!("1 OFFSET {rows}")).await
}

/// Selects from a table with the given LIMIT clause, and returns whether the result has a row.
async fn open_table(conn: &mut Conn, source: &TableName, limit: &str) -> Result<bool, Failure> {
    let message = format!("cannot open table {source} on the source");
    let opening = async {
        let sql = format!("SELECT HIGH_PRIORITY 1 FROM {} LIMIT {limit}", source.quoted());
        match conn.query_first::<u8, _>(sql).await {
            Ok(row) => Ok(row.is_some()),
            Err(mysql_async::Error::Server(e))
                if is_missing_object_code(e.code) || e.code == ER_TABLE_DEF_CHANGED =>
            {
                Err(table_changed_error(source))
            }
            Err(e) => Err(definition_query_error(&e, &message)),
        }
    };
    QUERY_TIMEOUT.run(&message, opening).await
}

/// Returns the output of `SHOW CREATE` for an object on the source. `kind` is a keyword such as `TABLE`.
pub async fn show_create(conn: &mut Conn, kind: &str, quoted_name: &str) -> Result<String, Failure> {
    let message =
        format!("cannot read the definition of {} {quoted_name} from the source", kind.to_lowercase());
    let reading = async {
        catalog::show_create(conn, kind, quoted_name).await.map_err(|e| definition_query_error(&e, &message))
    };
    let create = QUERY_TIMEOUT.run(&message, reading).await?;
    create.ok_or_else(|| {
        Failure::new(Code::LoadFailed, message)
            .scope(Scope::Upstream)
            .cause("SHOW CREATE returned no definition")
    })
}

/// Converts the error of a query about a definition into a failure. A missing object was dropped after it was
/// listed, so the failure is retryable: the next attempt lists the tables again.
pub(crate) fn definition_query_error(error: &mysql_async::Error, message: &str) -> Failure {
    let failure = from_mysql(error, Scope::Upstream, message);
    if is_missing_object(error) { failure.retry_policy(RetryPolicy::Retry) } else { failure }
}

/// Returns the retryable failure for a table that DDL has changed. The next attempt opens a new snapshot.
pub fn table_changed_error(name: &TableName) -> Failure {
    let message =
        format!("source table {name} was created, altered or dropped after the snapshot was opened");
    Failure::new(Code::LoadFailed, message)
        .workaround(CONCURRENT_DDL_WORKAROUND)
        .scope(Scope::Upstream)
        .retry_policy(RetryPolicy::Retry)
}
