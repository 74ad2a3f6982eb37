//! Triggers and events on the target.
use std::collections::HashSet;

use dm_dial::error_number::ER_EVENTS_DB_ERROR;
use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_schema::{SqlMode, TableName, is_system_schema, lex::tokenize_or_empty};
use dm_target::{GUARDED_TASK_COMMENT, MetaTable};
use dm_worker_db::{
    catalog,
    connection::{BatchQuery, StatementRows, convert_rows},
    failure::{Failure, from_mysql},
};
use mysql_async::{Error, prelude::FromRow};

use super::migrated::MigratedTables;
use crate::rules::Rules;

/// This query needs no privilege, and takes the same time for any number of tables.
const COUNTERS_SQL: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Com_create_trigger', 'Com_drop_trigger', \
     'Com_create_event', 'Com_alter_event', 'Com_alter_table', 'Executed_triggers')";
const LOWER_CASE_NAMES_SQL: &str = "SHOW VARIABLES WHERE Variable_name = 'lower_case_table_names'";
const TRIGGERS_SQL: &str = "SELECT EVENT_OBJECT_SCHEMA, EVENT_OBJECT_TABLE, TRIGGER_NAME, CONCAT(CREATED) \
     FROM information_schema.TRIGGERS";
const EVENTS_SQL: &str = "SELECT EVENT_SCHEMA, EVENT_NAME, EVENT_DEFINITION, LAST_EXECUTED IS NOT NULL \
     FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'";
const READ_ERROR_MESSAGE: &str = "cannot list the triggers and events of the target";

/// How many statements of each kind the target has executed. TiDB has no such counters and reports zeros.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StatementCounts {
    pub create_trigger: u64,
    pub drop_trigger: u64,
    pub create_or_alter_event: u64,
    pub alter_table: u64,
    /// How often any trigger has fired. Only MariaDB counts this.
    pub executed_triggers: Option<u64>,
}

impl StatementCounts {
    /// Reads the statement counters from the target's global status.
    pub async fn read(target: &mut impl BatchQuery) -> Result<Self, Failure> {
        Ok(Self::from_status_rows(
            &target.query_rows(COUNTERS_SQL.to_owned()).await.map_err(|e| read_failure(&e))?,
        ))
    }

    fn from_status_rows(rows: &[(String, u64)]) -> Self {
        let find = |name: &str| rows.iter().find(|(counter, _)| counter == name).map(|(_, n)| *n);
        let count = |name: &str| find(name).unwrap_or(0);
        Self {
            create_trigger: count("Com_create_trigger"),
            drop_trigger: count("Com_drop_trigger"),
            create_or_alter_event: count("Com_create_event") + count("Com_alter_event"),
            alter_table: count("Com_alter_table"),
            executed_triggers: find("Executed_triggers"),
        }
    }
}

/// The name of a trigger and the time of its creation, which changes when the trigger is replaced.
pub(super) type TriggerVersion = (TableName, Option<String>);

struct Event {
    name: TableName,
    body: String,
    has_run: bool,
}

/// Every trigger and enabled event that the target account can see.
pub struct TriggersAndEvents {
    /// The statement counters, which are read before the objects.
    pub counts: StatementCounts,
    /// The task was first started by a release that did not have these checks.
    pub legacy_task: bool,
    folds_names: bool,
    /// The table and the name of each trigger.
    triggers: Vec<(TableName, String)>,
    /// Includes the triggers of system databases and of write barriers.
    pub(super) trigger_versions: HashSet<TriggerVersion>,
    events: Vec<Event>,
    /// The databases that a write barrier protects, also from the events of other databases.
    barred_schemas: HashSet<String>,
}

/// The triggers and events that concern a task.
#[derive(Default)]
pub struct Offenders {
    pub triggers: Vec<String>,
    pub events: Vec<String>,
    /// One of the events has been executed.
    pub event_has_run: bool,
}

impl TriggersAndEvents {
    /// Lists the target's triggers outside the system databases and its enabled events. Also reads its
    /// statement counters, and whether a release without these checks first started the task. Lists no events
    /// if the server was started with the event scheduler disabled.
    pub async fn read(target: &mut impl BatchQuery, subtask: &SubtaskConfig) -> Result<Self, Failure> {
        let lane_table = TableName::new(&subtask.meta_schema, MetaTable::Lane.name(&subtask.task));
        let comment = catalog::table_comment_sql(&lane_table);
        let statements =
            [COUNTERS_SQL, &comment, LOWER_CASE_NAMES_SQL, TRIGGERS_SQL, EVENTS_SQL].map(str::to_owned);
        let results = match target.query_batch(&statements).await {
            Err(Error::Server(e)) if e.code == ER_EVENTS_DB_ERROR => {
                target.query_batch(&statements[..statements.len() - 1]).await
            }
            results => results,
        };

        let mut results = results.map_err(|e| read_failure(&e))?.into_iter();
        let counts = StatementCounts::from_status_rows(&rows_or_empty(results.next())?);
        let comments: Vec<String> = rows_or_empty(results.next())?;
        let folds_names: Vec<(String, String)> = rows_or_empty(results.next())?;
        let triggers: Vec<(String, String, String, Option<String>)> = rows_or_empty(results.next())?;
        let events: Vec<(String, String, Option<Vec<u8>>, bool)> = rows_or_empty(results.next())?;

        let trigger_versions = triggers
            .iter()
            .map(|(schema, _, name, created)| (TableName::new(schema, name), created.clone()))
            .collect();
        let (barriers, triggers): (Vec<_>, Vec<_>) =
            triggers.into_iter().partition(|(_, _, name, _)| name.starts_with(catalog::OWN_OBJECT_PREFIX));

        Ok(Self {
            counts,
            trigger_versions,
            barred_schemas: barriers.into_iter().map(|(schema, ..)| schema).collect(),
            legacy_task: comments.iter().any(|comment| !comment.contains(GUARDED_TASK_COMMENT)),
            folds_names: folds_names.iter().any(|(_, value)| value != "0"),
            triggers: triggers
                .into_iter()
                .filter(|(schema, ..)| !is_system_schema(schema))
                .map(|(schema, table, name, _)| (TableName::new(schema, table), name))
                .collect(),
            events: events
                .into_iter()
                .map(|(schema, name, body, has_run)| Event {
                    name: TableName::new(schema, name),
                    body: String::from_utf8_lossy(&body.unwrap_or_default()).into_owned(),
                    has_run,
                })
                .collect(),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.triggers.is_empty() && self.events.is_empty()
    }

    /// Returns the triggers on the target tables of `migrated`, and the events that belong to or mention the
    /// databases of those tables.
    pub fn affecting_tables(&self, migrated: &MigratedTables) -> Offenders {
        let fold = |name: &TableName| if self.folds_names { name.folded() } else { name.clone() };
        let with_schema = |name: &TableName| [fold(name), fold(&TableName::schema_only(&name.schema))];
        let written: HashSet<TableName> =
            migrated.tables.iter().flat_map(|table| with_schema(&table.target)).collect();
        self.select(|name| written.contains(&fold(name)))
    }

    /// Returns the triggers and events that may affect any table to which `rules` route. A load from files
    /// needs this, because its tables need not exist on the source.
    pub fn affecting_rules(&self, rules: &Rules) -> Offenders {
        self.select(|name| rules.may_write_to(name))
    }

    /// Returns the triggers and events that affect an object for which `is_written` is true. The predicate
    /// receives table names and database names.
    fn select(&self, is_written: impl Fn(&TableName) -> bool) -> Offenders {
        let mut offenders = Offenders::default();
        for (table, name) in self.triggers.iter().filter(|(table, _)| is_written(table)) {
            offenders.triggers.push(format!("{} on {table}", TableName::new(&table.schema, name)));
        }

        for event in &self.events {
            // An event of another database reaches a migrated one through a qualified name.
            let tokens = tokenize_or_empty(&event.body, SqlMode::default());
            let qualifiers = tokens
                .windows(2)
                .filter(|pair| pair[1].is_punct('.'))
                .filter_map(|pair| pair[0].identifier())
                .filter(|schema| !self.barred_schemas.contains(schema.as_ref()));
            let mut schemas = qualifiers.chain([event.name.schema.as_str().into()]);
            if schemas.any(|schema| is_written(&TableName::schema_only(schema))) {
                offenders.events.push(event.name.to_string());
                offenders.event_has_run |= event.has_run;
            }
        }

        offenders.triggers.sort();
        offenders.events.sort();
        offenders
    }
}

/// Converts the rows of one statement in a batch. An absent result counts as empty.
fn rows_or_empty<T: FromRow>(result: Option<StatementRows>) -> Result<Vec<T>, Failure> {
    convert_rows(result.flatten().unwrap_or_default()).map_err(|e| read_failure(&e))
}

fn read_failure(error: &Error) -> Failure {
    from_mysql(error, Scope::Downstream, READ_ERROR_MESSAGE)
}
