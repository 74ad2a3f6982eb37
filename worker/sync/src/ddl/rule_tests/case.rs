//! Passes the statement of one case through the rules, in the order of the executor.
use dm_binlog::{BinlogPosition, Flavor};
use dm_proto::config::TaskConfig;
use dm_schema::{ServerVersion, SqlMode, ddl::parse};
use dm_target::TxnId;
use dm_worker_core::{
    checkpoint::StoredTables,
    rules::Rules,
    tables::SchemaTracker,
    transaction::{SessionVariables, Statement, Transaction},
    translation::definition_dialect,
};
use dm_worker_db::failure::Failure;

use super::servers::{DATABASE, Servers, Tables, parse_table};
use crate::ddl::{
    adapt::{remaining_steps, rewrite::rewrite_for_target},
    facts::{FactCache, FactRequest, Facts, RuleError},
    normalise::view_renames::skip_view_renames,
    plan::Plan,
    planning::event::plan_event,
    transform::guard::check_rules_still_apply,
};

const STRICT_TRANS_TABLES: u64 = 1 << 21;
/// 2025-01-01 00:00:00 UTC.
const EVENT_TIME: u32 = 1_735_689_600;

#[derive(Default)]
pub(super) struct Case {
    servers: Servers,
    /// The source's tables before the statement, as the task has stored them.
    tracked_tables: Tables,
    instance_lines: String,
    task_lines: String,
    heals: bool,
    lists_warnings: bool,
    earlier_statements: Vec<String>,
    sql: String,
    non_strict: bool,
    implicit_timestamps: bool,
    time_zone: Option<String>,
    variables: SessionVariables,
    error_code: u16,
}

impl Case {
    /// Applies one line of a case.
    pub(super) fn set(&mut self, line: &str) {
        let (word, value) = line.split_once(' ').unwrap_or((line, ""));
        let pair = || value.split_once(' ').unwrap();
        match word {
            // The servers.
            "servers" => self.servers.set_versions(pair().0, pair().1),
            "source-global" => self.servers.source_variables.push((pair().0.to_owned(), pair().1.to_owned())),
            "table" => {
                add_table(&mut self.tracked_tables, value);
                add_table(&mut self.servers.source_tables, value);
                add_table(&mut self.servers.target_tables, value);
            }
            "source-table" => add_table(&mut self.servers.source_tables, value),
            "target-table" => add_table(&mut self.servers.target_tables, value),
            "target-has-zones" => self.servers.target_has_zones = true,
            "matching-rows" => self.servers.scanned_rows.push((1, 1)),
            "row-at" => self.servers.scanned_rows.push((value.parse().unwrap(), value.parse().unwrap())),
            // The task.
            "instance" => self.instance_lines += &format!("    {value}\n"),
            "task" => self.task_lines += &format!("{value}\n"),
            "heals" => self.heals = true,
            "warnings" => self.lists_warnings = true,
            // An earlier statement changes the task's catalog, but not the servers.
            "earlier" => self.earlier_statements.push(value.to_owned()),
            // The event.
            "sql" => value.clone_into(&mut self.sql),
            "non-strict" => self.non_strict = true,
            "implicit-timestamps" => self.implicit_timestamps = true,
            "time-zone" => self.time_zone = Some(value.to_owned()),
            "locale" => self.variables.lc_time_names = Some(value.parse().unwrap()),
            "increment" => self.variables.auto_increment = Some((value.parse().unwrap(), 1)),
            "no-foreign-key-checks" => self.variables.foreign_key_checks_off = true,
            "failed-with" => self.error_code = value.parse().unwrap(),
            _ => panic!("unknown setting: {line}"),
        }
    }

    /// Returns the lines of the result.
    pub(super) fn run(&self) -> Vec<String> {
        assert!(!self.sql.is_empty(), "a case has no statement");
        let mut lines = Vec::new();
        let mut catalog = self.catalog();
        for sql in &self.earlier_statements {
            catalog.apply(self.plan(&catalog, &self.statement(sql), &mut lines).unwrap().pending);
        }
        match self.plan(&catalog, &self.statement(&self.sql), &mut lines) {
            Err(failure) => lines.push(format!("stop {}: {}", failure.error.code, failure.error.message)),
            Ok(plan) if plan.steps.is_empty() => lines.push("skip".to_owned()),
            Ok(plan) => {
                let plain_session = self.plain_session();
                for step in plan.steps {
                    lines.extend(step.session.into_iter().filter(|set| !plain_session.contains(set)));
                    lines.push(format!("run {}", String::from_utf8(step.sql).unwrap()));
                }
                lines.extend(plan.doubt.map(|reason| format!("verify: {reason}")));
                if self.lists_warnings {
                    let warnings = plan.notes.iter().filter(|note| note.is_warning);
                    lines.extend(warnings.map(|note| format!("warn: {}", note.text)));
                }
            }
        }
        lines
    }

    /// Returns the settings that every statement of this source gets.
    fn plain_session(&self) -> Vec<String> {
        let statement = Statement {
            time_zone: None,
            variables: SessionVariables::default(),
            error_code: 0,
            ..self.statement("CREATE TABLE plain (id INT)")
        };
        self.plan(&Self::default().catalog(), &statement, &mut Vec::new()).unwrap().steps.remove(0).session
    }

    fn catalog(&self) -> SchemaTracker {
        let task = format!(
            "name: t\ntask-mode: all\ntarget-database: {{host: h, port: 1, user: u}}\nmysql-instances:\n  - source-id: s\n{}{}",
            self.instance_lines, self.task_lines
        );
        let rules = Rules::new(&TaskConfig::parse(&task).unwrap().subtasks[0]).unwrap();
        let mut stored = StoredTables::default();
        for (name, create) in &self.tracked_tables {
            stored.add_table(name, create.clone());
        }
        SchemaTracker::new(rules, Vec::new(), false, stored)
    }

    fn statement(&self, sql: &str) -> Statement {
        let bits = if self.non_strict { 0 } else { STRICT_TRANS_TABLES };
        let sql_mode = SqlMode::from_bits(bits).with_mariadb(self.servers.source().flavor == Flavor::MariaDb);
        Statement {
            sql: sql.to_owned(),
            schema: DATABASE.to_owned(),
            statements: parse(sql, sql_mode, DATABASE).unwrap(),
            sql_mode,
            timestamp: EVENT_TIME,
            microseconds: 0,
            time_zone: self.time_zone.clone(),
            explicit_timestamps: Some(!self.implicit_timestamps),
            variables: self.variables.clone(),
            effective: false,
            garbled: false,
            error_code: self.error_code,
            printed: None,
        }
    }

    /// Runs the rules until they have all facts, and adds a line to `scans` for each scan.
    fn plan(
        &self,
        catalog: &SchemaTracker,
        statement: &Statement,
        scans: &mut Vec<String>,
    ) -> Result<Plan, Box<Failure>> {
        let source = &self.servers.source();
        let target = &self.servers.target;
        let mut dialect = definition_dialect(source.flavor, target);
        dialect.servers.source = ServerVersion::parse(source.flavor, &source.version);
        let mut cache = FactCache::default();
        loop {
            let facts =
                Facts { catalog, source, target, dialect: &dialect, task_time_zone: None, cache: &cache };
            match apply_rules(&facts, statement, self.heals) {
                Ok(plan) => return Ok(plan),
                Err(RuleError::Rejected(failure)) => return Err(failure),
                Err(RuleError::MissingFact(request)) => {
                    if let FactRequest::TargetScan(scan) = &request {
                        scans.push(format!("scan {}", scan.query));
                    }
                    self.servers.fetch_fact(request, &mut cache);
                }
            }
        }
    }
}

fn apply_rules(facts: &Facts<'_>, statement: &Statement, heals: bool) -> Result<Plan, RuleError> {
    let mut transaction = Transaction::default();
    transaction.end = BinlogPosition { file: "bin.000001".to_owned(), pos: 400 };
    let txn = TxnId::Position { generation: 1, end: transaction.end.clone() };
    check_rules_still_apply(facts, statement, &transaction)?;
    let statement = skip_view_renames(facts, statement)?;
    let mut plan = plan_event(facts, &txn, &statement, &transaction, heals)?;
    plan.steps = rewrite_for_target(facts, plan.steps, &statement)?;
    remaining_steps(facts, plan)
}

/// Adds a table whose definition is the text after `CREATE TABLE`.
fn add_table(tables: &mut Tables, definition: &str) {
    let create = format!("CREATE TABLE {definition}");
    tables.insert(parse_table(&create).name, create);
}
