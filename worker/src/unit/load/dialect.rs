//! Definitions of one server family at the other.
use dm_binlog::Flavor;
use dm_proto::error::Scope;
use dm_schema::{Dialect, collation::KnownCollations, with_innodb};
use mysql_async::{Conn, prelude::Queryable};
use tracing::warn;

use super::deadline::{ANSWER, within};
use crate::{
    context::SubtaskContext,
    database, downstream,
    failure::{Failure, from_mysql},
    unit::sync::short,
};

/// What both ends are, and the target's collations: it is asked.
pub async fn look(context: &SubtaskContext) -> Result<Dialect, Failure> {
    let doing = "ask the target for its version and collations";
    let asking = async {
        let mut conn = downstream::connect(&context.subtask).await?;
        let dialect = of_target(context.identity.flavor, &mut conn).await;
        // It was only read from.
        drop(conn.disconnect().await);
        dialect.map_err(|e| from_mysql(&e, Scope::Downstream, doing))
    };
    within(doing, ANSWER, asking).await.map_err(|failure| failure.scope(Scope::Downstream))
}

/// The same over an open connection.
pub async fn of_target(source: Flavor, target: &mut Conn) -> mysql_async::Result<Dialect> {
    let version: Option<String> = target.query_first("SELECT VERSION()").await?;
    let mariadb = version.is_some_and(|v| v.to_lowercase().contains("mariadb"));
    let known = database::collations(target).await?.into_iter().map(|(_, name)| name);
    let flavor = if mariadb { Flavor::MariaDb } else { Flavor::MySql };
    Ok(Dialect::between(source, flavor, KnownCollations::new(known)))
}

/// The statement in the target's dialect, for tables that take part in transactions.
pub fn translate(dialect: &Dialect, sql: &str) -> String {
    let warned = |from: &str, to: &str| {
        warn!(from, to, "the target does not know a collation of the source and gets the closest one");
    };
    let sql = dialect.translate(sql, warned);
    let of = sql.lines().next().unwrap_or_default();
    let replaced = |what: &str| warn!(what, statement = %short(of), "the target's table is InnoDB, the source's has no transactions");
    with_innodb(&sql, replaced).into_owned()
}
