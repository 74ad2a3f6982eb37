//! Asks the servers for what the rules of a DDL have to know.
use std::{collections::BTreeMap, time::Duration};

use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::{Dialect, quote_string};
use mysql_async::Conn;

use super::{
    facts::{Answers, Facts, Question, Side, Stop},
    zone_rules::{ZoneRules, read_zone},
};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next, from_mysql},
    source, target,
    unit::{
        load::{Found, dialect, look},
        sync::apply_state::ApplyState,
    },
};

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// A scan reads a whole table, as the ALTER TABLE after it will.
const SCAN_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// Evaluates DDL rules, and runs the queries that they request.
pub struct RuleRunner<'a> {
    context: &'a SubtaskContext,
    dialect: Dialect,
    /// The time zones that have been read; `None` for a name that the server does not know.
    time_zones: BTreeMap<(Side, String), Option<ZoneRules>>,
}

impl<'a> RuleRunner<'a> {
    pub fn new(context: &'a SubtaskContext) -> Self {
        Self { context, dialect: dialect::of(context), time_zones: BTreeMap::new() }
    }

    /// Returns the translation from the source's SQL dialect to the target's.
    pub fn dialect(&self) -> &Dialect {
        &self.dialect
    }

    /// Calls a rule until it has all answers that it needs.
    pub async fn run<T>(
        &mut self,
        state: &mut ApplyState<'_>,
        rule: impl Fn(&Facts<'_>) -> Result<T, Stop>,
    ) -> Result<T, Failure> {
        let mut answers = Answers::default();
        loop {
            let facts = Facts {
                catalog: state.catalog(),
                source: &self.context.identity,
                target: &self.context.profile,
                dialect: &self.dialect,
                task_time_zone: self.context.subtask.timezone.as_deref(),
                answers: &answers,
            };
            match rule(&facts) {
                Ok(decision) => return Ok(decision),
                Err(Stop::Refuse(failure)) => return Err(*failure),
                Err(Stop::Ask(question)) => self.ask(state, question, &mut answers).await?,
            }
        }
    }

    async fn ask(
        &mut self,
        state: &mut ApplyState<'_>,
        question: Question,
        answers: &mut Answers,
    ) -> Result<(), Failure> {
        let servers = &mut state.tables_mut().servers;
        match question {
            Question::SourceTable(name) => {
                let model = servers.source_model(&name).await?;
                answers.source_tables.insert(name, model);
            }
            Question::SourceTableNames => answers.source_table_names = Some(servers.source.tables().await?),
            Question::SourceCharsets => {
                answers.source_charsets = Some(servers.source.schema_charsets().await?);
            }
            Question::SourceText(name) => {
                let text = servers.source.read(&name).await?.map(|definition| definition.create);
                answers.source_texts.insert(name, text);
            }
            Question::SourceGlobal(variable) => {
                let sql = format!("SHOW GLOBAL VARIABLES WHERE Variable_name = {}", quote_string(variable));
                let doing = format!("fail to read the source's {variable}");
                let mut conn = connect(self.context, Side::Source).await?;
                let mut rows: Vec<(String, String)> =
                    within(QUERY_TIMEOUT, Side::Source, doing, conn.query(sql)).await?;
                close(conn).await;
                answers.source_globals.insert(variable, rows.pop().map(|(_, value)| value));
            }
            Question::TimeZone(side, name) => {
                let key = (side, name);
                if !self.time_zones.contains_key(&key) {
                    let doing = format!("fail to read the rules of time zone {}", key.1);
                    let mut conn = connect(self.context, side).await?;
                    let rules = within(QUERY_TIMEOUT, side, doing, read_zone(&mut conn, &key.1)).await?;
                    close(conn).await;
                    self.time_zones.insert(key, rules);
                }
                answers.time_zones.clone_from(&self.time_zones);
            }
            Question::TargetScan(scan) => {
                let sql = &scan.query;
                state.drain().await?;
                let doing = format!("fail to examine the rows that a DDL statement converts: [{sql}]");
                let mut conn = connect(self.context, Side::Target).await?;
                if let Some(setup) = &scan.setup {
                    within(QUERY_TIMEOUT, Side::Target, doing.clone(), conn.query_drop(setup.as_str()))
                        .await?;
                }
                let rows = within(SCAN_TIMEOUT, Side::Target, doing, conn.query(sql.as_str())).await?;
                close(conn).await;
                answers.target_scans.insert(scan, rows);
            }
            Question::TargetTable(name) => {
                let model = servers.target.model(&name).await?;
                answers.target_tables.insert(name, model);
            }
            Question::TargetText { table, zone } => {
                let text = servers.target.read_in(&table, zone.as_deref()).await?;
                answers.target_texts.insert((table, zone), text);
            }
            Question::TargetDatabase(schema) => {
                let contents = servers.target.contents(&schema).await?;
                answers.target_databases.insert(schema, contents);
            }
            Question::TargetRows(name) => {
                // Rows from before the statement may be on their way.
                state.drain().await?;
                let mut conn = target::connect(&self.context.subtask).await?;
                let found = look(&mut conn, &name.quoted()).await?;
                close(conn).await;
                answers.target_rows.insert(name, found == Found::Rows);
            }
            Question::OtherSources => answers.other_sources = Some(servers.others.now().await?),
        }
        Ok(())
    }
}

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

async fn within<T>(
    limit: Duration,
    side: Side,
    doing: String,
    query: impl Future<Output = mysql_async::Result<T>>,
) -> Result<T, Failure> {
    let scope = if side == Side::Source { Scope::Upstream } else { Scope::Downstream };
    match tokio::time::timeout(limit, query).await {
        Ok(result) => result.map_err(|error| from_mysql(&error, scope, doing)),
        Err(_) => Err(Failure::new(Code::DatabaseQuery, doing)
            .scope(scope)
            .cause(format!("no answer within {limit:?}"))
            .next(Next::Unreachable)),
    }
}
