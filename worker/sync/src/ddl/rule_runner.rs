//! Runs the queries that the DDL rules need.
use std::{collections::BTreeMap, time::Duration};

use dm_dial::Query as _;
use dm_proto::error::Code;
use dm_schema::{Dialect, TableName, quote_string};
use dm_worker_core::{context::SubtaskContext, tables::read_facts_for_ddl, target_server, translation};
use dm_worker_db::{
    catalog::{Occupancy, table_occupancy},
    connection::QueryTimeout,
    failure::Failure,
    source,
};
use mysql_async::Conn;

use super::{
    facts::{FactCache, FactRequest, Facts, RuleError, Side, TargetScan},
    later_ddl::read_later_ddl,
    zone_rules::{ZoneRules, read_zone_rules},
};
use crate::apply_state::ApplyState;

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout is long, because a scan reads a whole table, as the ALTER TABLE after it will.
pub(super) const SCAN_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(6 * 3600));

/// Evaluates DDL rules, and runs the queries that they request.
pub(crate) struct RuleRunner<'a> {
    context: &'a SubtaskContext,
    dialect: Dialect,
    /// The time zones that have been read; `None` for a name that the server does not know.
    time_zones: BTreeMap<(Side, String), Option<ZoneRules>>,
}

impl<'a> RuleRunner<'a> {
    pub(crate) fn new(context: &'a SubtaskContext) -> Self {
        Self { context, dialect: translation::binlog_dialect(context), time_zones: BTreeMap::new() }
    }

    /// Calls a rule repeatedly, each time running the server query whose result it lacks, until the rule
    /// returns a result or rejects the statement. A query of the target's rows first waits until all earlier
    /// changes are applied.
    pub(crate) async fn run<T>(
        &mut self,
        state: &mut ApplyState<'_>,
        rule: impl Fn(&Facts<'_>) -> Result<T, RuleError>,
    ) -> Result<T, Failure> {
        let mut cache = FactCache::default();
        loop {
            let facts = Facts {
                catalog: state.catalog(),
                source: &self.context.identity,
                target: &self.context.profile,
                dialect: &self.dialect,
                task_time_zone: self.context.subtask.timezone.as_deref(),
                cache: &cache,
            };
            match rule(&facts) {
                Ok(decision) => return Ok(decision),
                Err(RuleError::Rejected(failure)) => return Err(*failure),
                Err(RuleError::MissingFact(request)) => self.fetch_fact(state, request, &mut cache).await?,
            }
        }
    }

    /// Queries the source or the target for one fact, and stores the result in `cache`.
    async fn fetch_fact(
        &mut self,
        state: &mut ApplyState<'_>,
        request: FactRequest,
        cache: &mut FactCache,
    ) -> Result<(), Failure> {
        let servers = &mut state.tables_mut().servers;
        match request {
            FactRequest::SourceTable(name) => {
                let model = servers.source_model(&name).await?;
                cache.source_tables.insert(name, model);
            }
            FactRequest::SourceTableNames => {
                cache.source_table_names = Some(servers.source.list_tables().await?)
            }
            FactRequest::SourceCharsets => {
                cache.source_charsets = Some(servers.source.schema_charsets().await?);
            }
            FactRequest::SourceCreateTable(name) => {
                let text = servers.read_visible_definition(&name).await?.map(|definition| definition.create);
                cache.source_create_tables.insert(name, text);
            }
            FactRequest::LaterDdl(name) => {
                let until = servers.source.binlog_end().await?.position;
                // Earlier statements on excluded tables enter the executed set only with a batch. Without the drain,
                // the scan would take them for unapplied.
                state.drain().await?;
                let executed = state.target().executed();
                let later = Box::pin(read_later_ddl(self.context, &executed, &until, &name)).await?;
                cache.later_ddl.insert(name, later);
            }
            FactRequest::SourceGlobal(variable) => {
                let value = read_source_global(self.context, variable).await?;
                cache.source_globals.insert(variable, value);
            }
            FactRequest::TimeZone(side, name) => {
                let key = (side, name);
                if !self.time_zones.contains_key(&key) {
                    let rules = read_time_zone(self.context, side, &key.1).await?;
                    self.time_zones.insert(key, rules);
                }
                cache.time_zones.clone_from(&self.time_zones);
            }
            FactRequest::TargetScan(scan) => {
                state.drain().await?;
                let rows = scan_target(self.context, &scan).await?;
                cache.target_scans.insert(scan, rows);
            }
            FactRequest::TargetTable(name) => {
                let model = servers.target.read_model(&name).await?;
                cache.target_tables.insert(name, model);
            }
            FactRequest::TargetCreateTable { table, zone } => {
                let text = servers.target.read_definition_in_zone(&table, zone.as_deref()).await?;
                cache.target_create_tables.insert((table, zone), text);
            }
            FactRequest::TargetDatabase(schema) => {
                let contents = servers.target.database_contents(&schema).await?;
                cache.target_databases.insert(schema, contents);
            }
            FactRequest::TargetHasRows(name) => {
                // Rows from before the statement may still be in flight.
                state.drain().await?;
                let has_rows = has_rows_on_target(self.context, &name).await?;
                cache.target_has_rows.insert(name, has_rows);
            }
            FactRequest::OtherSources => cache.other_sources = Some(servers.others.read_snapshot().await?),
            FactRequest::TargetOnlyRows(tables) => {
                let facts = Box::pin(read_facts_for_ddl(self.context, &tables)).await?;
                cache.table_facts.extend(tables.into_iter().zip(facts));
            }
        }
        Ok(())
    }
}

async fn read_source_global(context: &SubtaskContext, variable: &str) -> Result<Option<String>, Failure> {
    let sql = format!("SHOW GLOBAL VARIABLES WHERE Variable_name = {}", quote_string(variable));
    let message = format!("cannot read the global variable {variable} on the source");

    let mut conn = connect(context, Side::Source).await?;
    let mut rows: Vec<(String, String)> =
        query_timeout(Side::Source).query(&message, conn.query(sql)).await?;
    close(conn).await;
    Ok(rows.pop().map(|(_, value)| value))
}

async fn read_time_zone(
    context: &SubtaskContext,
    side: Side,
    name: &str,
) -> Result<Option<ZoneRules>, Failure> {
    let message = format!("cannot read the rules of time zone {name}");

    let mut conn = connect(context, side).await?;
    let rules = query_timeout(side).query(&message, read_zone_rules(&mut conn, name)).await?;
    close(conn).await;
    Ok(rules)
}

async fn scan_target(context: &SubtaskContext, scan: &TargetScan) -> Result<Vec<(i64, i64)>, Failure> {
    let sql = &scan.query;
    let message = format!("cannot check the rows that a DDL statement converts on the target: [{sql}]");

    let mut conn = connect(context, Side::Target).await?;
    if let Some(setup) = &scan.setup {
        query_timeout(Side::Target).query(&message, conn.query_drop(setup.as_str())).await?;
    }
    let rows = SCAN_TIMEOUT.query(&message, conn.query(sql.as_str())).await?;
    close(conn).await;
    Ok(rows)
}

async fn has_rows_on_target(context: &SubtaskContext, name: &TableName) -> Result<bool, Failure> {
    let message = format!("cannot check whether table {name} on the target is empty");
    let timeout = query_timeout(Side::Target).with_code(Code::LoadFailed);

    let mut conn = connect(context, Side::Target).await?;
    let occupancy = timeout.query(&message, table_occupancy(&mut conn, &name.quoted())).await?;
    close(conn).await;
    Ok(occupancy == Occupancy::HasRows)
}

/// Opens a new connection to the source or the target.
async fn connect(context: &SubtaskContext, side: Side) -> Result<Conn, Failure> {
    match side {
        Side::Source => source::connect(&context.source).await,
        Side::Target => target_server::connect(&context.subtask).await,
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
