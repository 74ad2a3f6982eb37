//! The tables of the source, and their definitions as it prints them.
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName, shown};
use mysql_async::Conn;

use super::deadline::{ANSWER, SCAN, within};
use crate::failure::{Failure, Next, from_mysql};
pub use crate::translation::unfit;

/// A table as the server's statistics have it.
pub struct Listed {
    pub source: TableName,
    pub rows: u64,
    pub row_bytes: u64,
}

/// The source's tables, without views and the like.
pub async fn list(conn: &mut Conn) -> Result<Vec<Listed>, Failure> {
    let doing = "list the source's tables";
    let listing = async {
        conn.query(
            "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_ROWS, AVG_ROW_LENGTH FROM information_schema.TABLES \
             WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') ORDER BY TABLE_SCHEMA, TABLE_NAME",
        )
        .await
        .map_err(|e| from_mysql(&e, Scope::Upstream, doing))
    };
    let listed: Vec<(String, String, Option<u64>, Option<u64>)> = within(doing, SCAN, listing).await?;
    let table = |(schema, table, rows, row_bytes): (String, String, Option<u64>, Option<u64>)| Listed {
        source: TableName::new(schema, table),
        rows: rows.unwrap_or(0),
        row_bytes: row_bytes.unwrap_or(0),
    };
    Ok(listed.into_iter().map(table).collect())
}

/// The model of a definition as the source prints it.
pub fn parse(create: &str, source: &TableName) -> Result<TableModel, Failure> {
    TableModel::parse_create(create, SqlMode::default(), &source.schema, &TableDefaults::default()).map_err(
        |e| {
            Failure::new(Code::LoadFailed, format!("cannot read the definition of {}: {e}", source.quoted()))
                .workaround(
                    "Please exclude the table with block-allow-list, or report its SHOW CREATE TABLE.",
                )
        },
    )
}

/// The definition as the source prints it; `object` is quoted.
pub async fn show_create(conn: &mut Conn, kind: &str, object: &str) -> Result<String, Failure> {
    let sql = format!("SHOW CREATE {kind} {object}");
    let asking = async {
        let row = conn.query_first::<mysql_async::Row, _>(&sql).await;
        row.map_err(|e| failed(&e, &sql))
    };
    let create: Option<Vec<u8>> = within(&sql, ANSWER, asking).await?.and_then(|row| row.get_opt(1)?.ok());
    create.map(|create| shown(&create).into_owned()).ok_or_else(|| {
        Failure::new(Code::LoadFailed, format!("{sql} gave no definition")).scope(Scope::Upstream)
    })
}

pub async fn schemas(conn: &mut Conn) -> Result<Vec<String>, Failure> {
    let doing = "list the source's databases";
    let listing = async {
        // Servers show folders that are no databases, such as `lost+found`, under such names.
        let sql = "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME NOT LIKE '#mysql50#%' ORDER BY SCHEMA_NAME";
        conn.query(sql).await.map_err(|e| from_mysql(&e, Scope::Upstream, doing))
    };
    within(doing, SCAN, listing).await
}

/// What was listed and is gone was dropped meanwhile: another attempt lists the tables anew.
pub fn failed(error: &mysql_async::Error, doing: &str) -> Failure {
    let failure = from_mysql(error, Scope::Upstream, doing);
    match error {
        mysql_async::Error::Server(e) if matches!(e.code, 1049 | 1146) => failure.next(Next::Retry),
        _ => failure,
    }
}

/// Asks for another snapshot.
pub fn changed(name: &TableName) -> Failure {
    let message = format!("{name} was made, altered or dropped since the snapshot was opened");
    Failure::new(Code::LoadFailed, message).scope(Scope::Upstream).next(Next::Retry)
}
