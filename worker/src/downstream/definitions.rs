//! Table definitions, read at the target.
use std::{collections::BTreeSet, sync::Arc};

use dm_proto::{
    config::Endpoint,
    error::{Code, Scope},
};
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName, normalise_charset, quote_string, shown};
use dm_target::{Feature, Profile};
use mysql_async::{Conn, Row, prelude::Queryable};

use crate::{
    context::SubtaskContext,
    database,
    failure::{Failure, Next, from_mysql},
};

const DEADLINE: std::time::Duration = std::time::Duration::from_secs(10);
/// MariaDB opens every table that it has to list foreign keys.
const LISTING: std::time::Duration = std::time::Duration::from_secs(120);

/// Reads on a connection that is opened when it is first needed and again after an error.
pub struct TargetDefinitions {
    target: Endpoint,
    profile: Arc<Profile>,
    conn: Option<Conn>,
}

impl TargetDefinitions {
    pub fn new(context: &SubtaskContext) -> Self {
        Self { target: context.subtask.target.clone(), profile: Arc::clone(&context.profile), conn: None }
    }

    /// Adds to a definition what its text leaves to the server.
    pub fn on_server(&self, mut model: TableModel) -> TableModel {
        model.utf8_only = !self.profile.converts_text;
        for column in &mut model.columns {
            let Some(charset) = &column.charset else { continue };
            let is_binary = |(own, default): (&String, &String)| {
                default.ends_with("_bin") && normalise_charset(own) == *charset
            };
            if !self.profile.applies_collations {
                column.collation = Some(format!("{charset}_nopad_bin"));
            } else if column.collation.is_none() && self.profile.default_collations.iter().any(is_binary) {
                column.collation = Some(format!("{charset}_bin"));
            }
        }
        model
    }

    pub(super) fn target(&self) -> &Endpoint {
        &self.target
    }

    /// `SHOW CREATE TABLE` text; `None` when the table does not exist.
    pub async fn read(&mut self, name: &TableName) -> Result<Option<String>, Failure> {
        self.read_in(name, None).await
    }

    /// As a session shows it that has its time zone by this statement: defaults of TIMESTAMP columns depend on that.
    pub async fn read_in(&mut self, name: &TableName, zone: Option<&str>) -> Result<Option<String>, Failure> {
        within(&format!("fail to read the definition of {name}"), self.try_read(name, zone)).await
    }

    /// The definition parsed, under the name that was asked for.
    pub async fn model(&mut self, name: &TableName) -> Result<Option<TableModel>, Failure> {
        let Some(create) = self.read(name).await? else { return Ok(None) };
        let model =
            TableModel::parse_create(&create, SqlMode::default(), &name.schema, &TableDefaults::default())
                .map_err(|e| {
                    Failure::new(Code::DdlUnparseable, format!("the definition of {name} at the target"))
                        .scope(Scope::Downstream)
                        .cause(e)
                })?;
        Ok(Some(self.on_server(model.renamed(name.clone()))))
    }

    /// The same of a table that has to be there.
    pub async fn existing(&mut self, name: &TableName) -> Result<TableModel, Failure> {
        self.model(name).await?.ok_or_else(|| {
            Failure::new(Code::LoadFailed, format!("{name} is gone at the target")).scope(Scope::Downstream)
        })
    }

    /// Every foreign key of the target: child, parent, whether a rule of it changes rows of the child.
    pub async fn foreign_keys(&mut self) -> Result<Vec<(TableName, TableName, bool)>, Failure> {
        let doing = "fail to read the foreign keys of the target";
        let work = async {
            // A connection of its own: it is asked for seldom, and the other one may have been closed meanwhile.
            let failed = |e: mysql_async::Error| from_mysql(&e, Scope::Downstream, doing);
            let mut conn = database::open(&self.target).await.map_err(failed)?;
            let keys = database::foreign_keys(&mut conn).await.map_err(failed)?;
            // Read-only: how it is closed changes nothing.
            let _ = conn.disconnect().await;
            Ok(keys)
        };
        let listed: Vec<(TableName, TableName, bool)> = within_time(LISTING, doing, work).await?;
        if !self.profile.lacks.contains(&Feature::ListedParents) {
            return Ok(listed);
        }
        let mut keys = Vec::new();
        for child in listed.into_iter().map(|(child, ..)| child).collect::<BTreeSet<_>>() {
            for key in self.model(&child).await?.map(|model| model.foreign_keys).unwrap_or_default() {
                let parent =
                    TableName::new(key.parent_schema.as_ref().unwrap_or(&child.schema), key.parent_table);
                keys.push((child.clone(), parent, key.cascades));
            }
        }
        Ok(keys)
    }

    /// Columns to which these foreign keys refer, given by child and parent.
    pub async fn referenced_columns(&self, keys: &[(TableName, TableName)]) -> Result<Vec<String>, Failure> {
        let doing = "fail to read to which columns foreign keys of the target refer";
        let work = async {
            let failed = |e: mysql_async::Error| from_mysql(&e, Scope::Downstream, doing);
            let mut conn = database::open(&self.target).await.map_err(failed)?;
            let mut columns: Vec<String> = Vec::new();
            for (child, parent) in keys {
                // By the child's name, or the server would open every table that it has.
                let [schema, table, parent_schema, parent_table] =
                    [&child.schema, &child.table, &parent.schema, &parent.table]
                        .map(|name| quote_string(name));
                let listed_as = if self.profile.lacks.contains(&Feature::ListedParents) {
                    &schema
                } else {
                    &parent_schema
                };
                let sql = format!(
                    "SELECT REFERENCED_COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE \
                     WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME = {table} \
                     AND REFERENCED_TABLE_SCHEMA IN ({parent_schema}, {listed_as}) AND REFERENCED_TABLE_NAME = {parent_table}"
                );
                columns.extend(conn.query::<String, _>(sql).await.map_err(failed)?);
            }
            // Read-only: how it is closed changes nothing.
            let _ = conn.disconnect().await;
            Ok(columns)
        };
        within(doing, work).await
    }

    async fn try_read(&mut self, name: &TableName, zone: Option<&str>) -> Result<Option<String>, Failure> {
        let failed = |e: &mysql_async::Error| {
            from_mysql(e, Scope::Downstream, format!("fail to read the definition of {name}"))
        };
        // An idle connection may have been closed by the server meanwhile: one fresh attempt.
        for fresh in [false, true] {
            let mut conn = match self.conn.take().filter(|_| !fresh) {
                Some(conn) => conn,
                None => database::open(&self.target).await.map_err(|e| failed(&e))?,
            };
            match show(&mut conn, name, zone).await {
                Ok(row) => {
                    self.conn = Some(conn);
                    let create = row.and_then(|r| r.get_opt::<String, _>(1)).and_then(Result::ok);
                    return Ok(create.map(|create| shown(&create).into_owned()));
                }
                Err(mysql_async::Error::Server(e)) if matches!(e.code, 1146 | 1049) => {
                    self.conn = Some(conn);
                    return Ok(None);
                }
                Err(e) if fresh => return Err(failed(&e)),
                Err(_) => {}
            }
        }
        Ok(None)
    }
}

async fn show(conn: &mut Conn, name: &TableName, zone: Option<&str>) -> mysql_async::Result<Option<Row>> {
    let show = format!("SHOW CREATE TABLE {}", name.quoted());
    let Some(zone) = zone else { return conn.query_first(show).await };
    conn.query_drop(zone).await?;
    let row = conn.query_first(show).await;
    conn.query_drop("SET time_zone = '+00:00'").await?;
    row
}

/// A target that hangs must not be waited for in silence.
pub(super) async fn within<T>(
    doing: &str,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    within_time(DEADLINE, doing, work).await
}

async fn within_time<T>(
    limit: std::time::Duration,
    doing: &str,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(limit, work).await {
        Ok(done) => done,
        Err(_) => Err(Failure::new(Code::DatabaseQuery, doing)
            .scope(Scope::Downstream)
            .cause(format!("no answer within {limit:?}"))
            .next(Next::Unreachable)),
    }
}
