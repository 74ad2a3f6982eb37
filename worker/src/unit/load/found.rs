//! What the target has under a table's name before the load begins.
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use mysql_async::Conn;

use super::deadline::{ANSWER, SCAN, within};
use crate::{
    catalog::Ask as _,
    context::SubtaskContext,
    failure::{Failure, from_mysql},
};

/// A key refuses rows that are there already; without one they would be there twice, and nobody would be told.
pub fn not_twice(target: &TableName) -> Failure {
    Failure::new(
        Code::LoadFailed,
        format!("{target} has rows at the target and no key: those copied now could not be told from them"),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "Please empty {target} at the target if it holds an earlier copy, then execute `resume-task`."
    ))
}

/// What is at the target under a table's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    Nothing,
    Empty,
    Rows,
}

/// The name is quoted.
pub async fn look(conn: &mut Conn, quoted: &str) -> Result<Found, Failure> {
    let doing = format!("look whether {quoted} is empty");
    let looking = async {
        match conn.query_first::<u8, _>(format!("SELECT 1 FROM {quoted} LIMIT 1")).await {
            Ok(row) => Ok(if row.is_none() { Found::Empty } else { Found::Rows }),
            Err(mysql_async::Error::Server(e)) if matches!(e.code, 1049 | 1146) => Ok(Found::Nothing),
            Err(e) => Err(from_mysql(&e, Scope::Downstream, doing.clone())),
        }
    };
    within(&doing, ANSWER, looking).await.map_err(|failure| failure.scope(Scope::Downstream))
}

/// The same of many tables.
pub async fn look_at_all(context: &SubtaskContext, tables: &[&TableName]) -> Result<Vec<Found>, Failure> {
    let doing = "look which tables of the target are empty";
    let looking = async {
        let any_row = |table: &TableName| format!("SELECT 1 FROM {} LIMIT 1", table.quoted());
        let rows = context.reading.clone().of_tables(tables, any_row).await;
        rows.map_err(|e| from_mysql(&e, Scope::Downstream, doing))
    };
    let rows = within(doing, SCAN, looking).await.map_err(|failure| failure.scope(Scope::Downstream))?;
    let found = |rows: Option<Vec<_>>| match rows {
        None => Found::Nothing,
        Some(rows) if rows.is_empty() => Found::Empty,
        Some(_) => Found::Rows,
    };
    Ok(rows.into_iter().map(found).collect())
}
