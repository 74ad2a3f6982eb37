//! Runs the queries that the DDL rules need.
use std::{collections::BTreeMap, time::Duration};

use dm_dial::Query as _;
use dm_proto::error::Code;
use dm_schema::{Dialect, quote_string};
use mysql_async::Conn;

use super::{
    facts::{Answers, Facts, Question, Side, Stop},
    zone_rules::{ZoneRules, read_zone},
};
use crate::{
    catalog::{Occupancy, table_occupancy},
    connection::QueryTimeout,
    context::SubtaskContext,
    failure::Failure,
    source, target, translation,
    unit::sync::apply_state::ApplyState,
};

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// A scan reads a whole table, as the ALTER TABLE after it will.
const SCAN_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(6 * 3600));

/// Evaluates DDL rules, and runs the queries that they request.
pub struct RuleRunner<'a> {
    context: &'a SubtaskContext,
    dialect: Dialect,
    /// The time zones that have been read; `None` for a name that the server does not know.
    time_zones: BTreeMap<(Side, String), Option<ZoneRules>>,
}

impl<'a> RuleRunner<'a> {
    pub fn new(context: &'a SubtaskContext) -> Self {
        Self { context, dialect: translation::of(context), time_zones: BTreeMap::new() }
    }

    /// Returns the translation from the source's SQL dialect to the target's.
    pub fn dialect(&self) -> &Dialect {
        &self.dialect
    }

    /// Calls a rule repeatedly, fetching the missing fact each time, until the rule returns a result or
    /// rejects the statement.
    pub async fn run<T>(
        &mut self,
        state: &mut ApplyState<'_>,
        rule: impl Fn(&Facts<'_>) -> Result<T, Stop>,
    ) -> Result<T, Failure> {
        let mut cache = Answers::default();
        loop {
            let facts = Facts {
                catalog: state.catalog(),
                source: &self.context.identity,
                target: &self.context.profile,
                dialect: &self.dialect,
                task_time_zone: self.context.subtask.timezone.as_deref(),
                answers: &cache,
            };
            match rule(&facts) {
                Ok(decision) => return Ok(decision),
                Err(Stop::Refuse(failure)) => return Err(*failure),
                Err(Stop::Ask(request)) => self.ask(state, request, &mut cache).await?,
            }
        }
    }

    /// Queries the source or the target for one fact, and stores the result in `cache`.
    async fn ask(
        &mut self,
        state: &mut ApplyState<'_>,
        request: Question,
        cache: &mut Answers,
    ) -> Result<(), Failure> {
        let servers = &mut state.tables_mut().servers;
        match request {
            Question::SourceTable(name) => {
                let model = servers.source_model(&name).await?;
                cache.source_tables.insert(name, model);
            }
            Question::SourceTableNames => cache.source_table_names = Some(servers.source.tables().await?),
            Question::SourceCharsets => {
                cache.source_charsets = Some(servers.source.schema_charsets().await?);
            }
            Question::SourceText(name) => {
                let text = servers.source.read(&name).await?.map(|definition| definition.create);
                cache.source_texts.insert(name, text);
            }
            Question::SourceGlobal(variable) => {
                let sql = format!("SHOW GLOBAL VARIABLES WHERE Variable_name = {}", quote_string(variable));
                let message = format!("cannot read the global variable {variable} on the source");
                let mut conn = connect(self.context, Side::Source).await?;
                let mut rows: Vec<(String, String)> =
                    query_timeout(Side::Source).query(&message, conn.query(sql)).await?;
                close(conn).await;
                cache.source_globals.insert(variable, rows.pop().map(|(_, value)| value));
            }
            Question::TimeZone(side, name) => {
                let key = (side, name);
                if !self.time_zones.contains_key(&key) {
                    let message = format!("cannot read the rules of time zone {}", key.1);
                    let mut conn = connect(self.context, side).await?;
                    let rules = query_timeout(side).query(&message, read_zone(&mut conn, &key.1)).await?;
                    close(conn).await;
                    self.time_zones.insert(key, rules);
                }
                cache.time_zones.clone_from(&self.time_zones);
            }
            Question::TargetScan(scan) => {
                let sql = &scan.query;
                state.drain().await?;
                let message =
                    format!("cannot check the rows that a DDL statement converts on the target: [{sql}]");
                let mut conn = connect(self.context, Side::Target).await?;
                if let Some(setup) = &scan.setup {
                    query_timeout(Side::Target).query(&message, conn.query_drop(setup.as_str())).await?;
                }
                let rows = SCAN_TIMEOUT.query(&message, conn.query(sql.as_str())).await?;
                close(conn).await;
                cache.target_scans.insert(scan, rows);
            }
            Question::TargetTable(name) => {
                let model = servers.target.model(&name).await?;
                cache.target_tables.insert(name, model);
            }
            Question::TargetText { table, zone } => {
                let text = servers.target.read_in(&table, zone.as_deref()).await?;
                cache.target_texts.insert((table, zone), text);
            }
            Question::TargetDatabase(schema) => {
                let contents = servers.target.contents(&schema).await?;
                cache.target_databases.insert(schema, contents);
            }
            Question::TargetRows(name) => {
                // Rows from before the statement may still be in flight.
                state.drain().await?;
                let mut conn = target::connect(&self.context.subtask).await?;
                let message = format!("cannot check whether table {name} on the target is empty");
                let timeout = query_timeout(Side::Target).with_code(Code::LoadFailed);
                let occupancy = timeout.query(&message, table_occupancy(&mut conn, &name.quoted())).await?;
                close(conn).await;
                cache.target_rows.insert(name, occupancy == Occupancy::HasRows);
            }
            Question::OtherSources => cache.other_sources = Some(servers.others.now().await?),
        }
        Ok(())
    }
}

/// Opens a new connection to the source or the target.
async fn connect(context: &SubtaskContext, side: Side) -> Result<Conn, Failure> {
    match side {
        Side::Source => source::connect(&context.source).await,
        Side::Target => target::connect(&context.subtask).await,
    }
}

/// Closes a connection that has only read, so that a failure to close it loses nothing.
async fn close(conn: Conn) {
    drop(tokio::time::timeout(QUERY_TIMEOUT, conn.disconnect()).await);
}

/// Returns the timeout for a short query on one of the servers.
fn query_timeout(side: Side) -> QueryTimeout {
    match side {
        Side::Source => QueryTimeout::source(QUERY_TIMEOUT),
        Side::Target => QueryTimeout::target(QUERY_TIMEOUT),
    }
}
