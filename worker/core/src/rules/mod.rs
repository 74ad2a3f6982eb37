//! Decides which tables and rows a subtask migrates, and what the tables are called on the target.
mod conditions;
mod expressions;
pub(crate) mod hashes;
mod lookalikes;
mod online_names;
pub(crate) mod row_filter;
mod stored;
mod transform;

pub use self::{
    expressions::RowImageKind,
    stored::{load_rules_text, load_selection, parse_rules_text, rules_text},
    transform::{DROP_PARENT_ADVICE, TEXT_CASCADES_ADVICE, TEXT_CASCADES_ITEM, TransformRules},
};
pub(crate) use self::{
    hashes::{hash_table_rules, hash_task_rules},
    row_filter::RowFilter,
};

use std::collections::BTreeSet;

use dm_proto::{
    config::{CopiedTables, CopyRule, ExtractFrom, FilterConfig, SubtaskConfig},
    error::{Code, Error},
};
use dm_schema::{
    BlockAllowList, BlockAllowRules, CopySelection, EVENT_NAMES, EventFilter, EventRule, EventTypes,
    ExtractRule, ExtractedColumn, FilterAction, FilterDecision, FilterError, NamePart, OnlineNames,
    OnlineRole, RouteRule, Router, SqlMode, TableModel, TableName, TablePattern,
    ddl::{DdlKind, DdlStatement, quote_names},
    target_databases,
};
use dm_target::MetaTable;
use dm_worker_db::failure::Failure;

use self::expressions::ExpressionRules;
use crate::status::Lookalikes;

/// The compiled block-allow list, routes and filters of a subtask. Load and sync share this type because they
/// must agree on every table.
pub struct Rules {
    pub allow: BlockAllowList,
    pub router: Router,
    pub events: EventFilter,
    pub expressions: ExpressionRules,
    pub transform: TransformRules,
    online: OnlineNames,
    pub lookalikes: Lookalikes,
    selection: CopySelection,
    /// The task's previous rules, if the load copies only the tables that the current rules add.
    previous_rules: Option<Box<Self>>,
    /// The only tables that the load copies, if they are known.
    loaded_tables: Option<BTreeSet<TableName>>,
    /// The SQL condition that loaded rows must satisfy.
    condition: Option<String>,
    /// The task's `timezone` setting.
    time_zone: Option<String>,
    pub source_id: String,
    /// The name of the meta schema on the target.
    meta_schema: String,
    /// The task's name, with which the names of its tables in the meta schema begin.
    task: String,
}

/// The role of a table in an online schema change (gh-ost, pt-online-schema-change) of a migrated table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OnlineDdlRole {
    /// The table is not part of an online schema change.
    Ordinary,
    /// The table will replace the given table.
    Shadow(TableName),
    /// The table is the tool's changelog, or the old table after the swap.
    Trash,
}

impl Rules {
    pub fn new(subtask: &SubtaskConfig) -> Result<Self, Failure> {
        let list = &subtask.block_allow;
        let patterns = |tables: &[dm_proto::config::TablePattern]| -> Vec<TablePattern> {
            tables.iter().map(|t| TablePattern { schema: t.schema.clone(), table: t.table.clone() }).collect()
        };
        let rules = BlockAllowRules {
            do_dbs: list.do_dbs.clone(),
            do_tables: patterns(&list.do_tables),
            ignore_dbs: list.ignore_dbs.clone(),
            ignore_tables: patterns(&list.ignore_tables),
        };

        let routes: Vec<RouteRule> = subtask
            .routes
            .iter()
            .map(|r| RouteRule {
                schema_pattern: r.schema_pattern.clone(),
                table_pattern: r.table_pattern.clone().unwrap_or_default(),
                target_schema: r.target_schema.clone(),
                target_table: r.target_table.clone().unwrap_or_default(),
                extract: r.extract.iter().map(to_extract_rule).collect(),
            })
            .collect();
        let online: (&[String], &[String]) = match &subtask.online_ddl {
            Some(online) => (&online.shadow, &online.trash),
            None => (&[], &[]),
        };

        Ok(Self {
            events: compile_event_filters(&subtask.filters, subtask.case_sensitive)?,
            expressions: ExpressionRules::new(&subtask.expressions, subtask.case_sensitive)?,
            transform: TransformRules::new(subtask)?,
            selection: compile_load_selection(&subtask.mydumper.tables, subtask.case_sensitive)?,
            condition: subtask.mydumper.condition.clone(),
            time_zone: subtask.timezone.clone(),
            source_id: subtask.source_id.clone(),
            meta_schema: subtask.meta_schema.clone(),
            task: subtask.task.clone(),
            ..Self::from_table_rules(&rules, &routes, online, subtask.case_sensitive)?
        })
    }

    /// Compiles rules that only select and route tables, without any filters. `online` holds the name
    /// patterns of shadow tables and of trash tables.
    pub fn from_table_rules(
        list: &BlockAllowRules,
        routes: &[RouteRule],
        online: (&[String], &[String]),
        case_sensitive: bool,
    ) -> Result<Self, Failure> {
        let invalid = |e: FilterError| {
            Failure::from(Error::new(Code::RouteInvalid, e.to_string())).workaround(
                "Correct the reported rule in the task's `block-allow-list`, `routes`, \
                 `shadow-table-rules` or `trash-table-rules`.",
            )
        };
        let (shadow, trash) = online;
        Ok(Self {
            allow: BlockAllowList::new(list, case_sensitive).map_err(invalid)?,
            router: Router::new(routes, case_sensitive).map_err(invalid)?,
            events: compile_event_filters(&[], case_sensitive)?,
            expressions: ExpressionRules::new(&[], case_sensitive)?,
            online: online_names::compile_online_names(shadow, trash).map_err(invalid)?,
            transform: TransformRules::default(),
            selection: CopySelection::default(),
            lookalikes: Lookalikes::default(),
            previous_rules: None,
            loaded_tables: None,
            condition: None,
            time_zone: None,
            source_id: String::new(),
            meta_schema: String::new(),
            task: String::new(),
        })
    }

    /// Restricts the load to the tables that these rules migrate and `previous` did not.
    pub fn loading_only_added_tables(self, previous: Self) -> Self {
        Self { previous_rules: Some(Box::new(previous.with_lookalikes(&self.lookalikes))), ..self }
    }

    /// Restricts the load to these tables.
    pub fn loading_only(self, tables: BTreeSet<TableName>) -> Self {
        Self { loaded_tables: Some(tables), ..self }
    }

    /// Returns whether changes of a source table or database are replicated.
    pub fn migrates(&self, source: &TableName) -> bool {
        // A table with ambiguous routes counts as migrated, so that its first event stops the task.
        !matches!(self.target_of(source), Ok(None))
    }

    /// Returns the source and target name of each of `tables` that the load copies. During a load of added
    /// tables, the result has all migrated tables instead.
    pub fn routed_tables<'n>(
        &self,
        tables: impl Iterator<Item = &'n TableName>,
    ) -> Result<Vec<(TableName, TableName)>, Failure> {
        let mut routed = Vec::new();
        for table in tables {
            let target = match self.previous_rules {
                Some(_) => self.target_of(table)?,
                None => self.load_target_of(table)?,
            };
            routed.extend(target.map(|target| (table.clone(), target)));
        }
        Ok(routed)
    }

    /// Returns `false` if this load copies only added tables and `source` is not one of them.
    fn needs_load(&self, source: &TableName) -> bool {
        self.previous_rules
            .as_ref()
            .is_none_or(|previous| self.migrates(source) && !previous.migrates(source))
    }

    /// Returns whether the rules allow any source table to be written to `target`. An empty table name stands
    /// for a database.
    pub fn may_write_to(&self, target: &TableName) -> bool {
        let is_written_under_own_name = if target.is_schema() {
            self.target_databases(target).is_ok_and(|found| found.contains(target))
        } else {
            let keeps_name =
                |to: Result<Option<TableName>, Failure>| to.is_ok_and(|to| to.as_ref() == Some(target));
            keeps_name(self.possible_target_of(target)) || keeps_name(self.load_target_of(target))
        };
        is_written_under_own_name || self.routes_to(target)
    }

    /// Returns whether a route rule has `target` as its destination.
    pub fn routes_to(&self, target: &TableName) -> bool {
        self.router.may_route_to(target)
    }

    /// Returns a table's role in an online schema change.
    pub fn online_ddl_role(&self, source: &TableName) -> OnlineDdlRole {
        let role = self.role_by_name(source);
        let is_lookalike = role != OnlineDdlRole::Ordinary && self.lookalikes.contains(source);
        if is_lookalike { OnlineDdlRole::Ordinary } else { role }
    }

    /// Infers a table's role in an online schema change from its name. The table is ordinary if the table
    /// that it would belong to is not migrated.
    fn role_by_name(&self, source: &TableName) -> OnlineDdlRole {
        let role = self.online.role(&source.table);
        if role == OnlineRole::Real {
            return OnlineDdlRole::Ordinary;
        }

        let mut originals = self.possible_originals(source).into_iter();
        let migrated_original = originals.find(|real| self.allow.allows_table(&real.schema, &real.table));
        match (role, migrated_original) {
            (OnlineRole::Shadow(_), Some(real)) => OnlineDdlRole::Shadow(real),
            (OnlineRole::Trash(_), Some(_)) => OnlineDdlRole::Trash,
            _ => OnlineDdlRole::Ordinary,
        }
    }

    /// Returns the name of a source table on the target, or `None` if the table is excluded or belongs to an
    /// online schema change. For a database, returns the first of [`Rules::target_databases`].
    pub fn target_of(&self, source: &TableName) -> Result<Option<TableName>, Failure> {
        if source.is_schema() {
            return Ok(self.target_databases(source)?.into_iter().next());
        }
        if !self.allow.allows_table(&source.schema, &source.table)
            || self.online_ddl_role(source) != OnlineDdlRole::Ordinary
        {
            return Ok(None);
        }
        self.route(source)
    }

    /// Returns the target table that a source table is loaded into, or `None` if the load skips it. The
    /// changes of a skipped table may still be replicated.
    pub fn load_target_of(&self, source: &TableName) -> Result<Option<TableName>, Failure> {
        if !self.selects_for_load(source) || self.online_ddl_role(source) != OnlineDdlRole::Ordinary {
            return Ok(None);
        }
        self.route(source)
    }

    /// Returns a table's name on the target, or `None` if that is the name of one of this task's meta tables.
    /// The source has tables of these names if it is also the target, or the target of another task with the
    /// same name. After a switch back, it also has the meta tables of the reverse task.
    fn route(&self, source: &TableName) -> Result<Option<TableName>, Failure> {
        let target = self.router.route_name(source).map_err(|e| ambiguous_route_error(source, &e))?;
        let mut owners = MetaTable::ALL.iter().filter_map(|kind| kind.task_of(&target.table));
        let is_meta_table = target.schema == self.meta_schema
            && owners.any(|task| task == self.task || task.contains("_reverse"));
        if is_meta_table { Ok(None) } else { Ok(Some(target)) }
    }

    /// Returns whether the load selects a table, even if its name looks like that of an online schema change.
    pub fn selects_for_load(&self, source: &TableName) -> bool {
        self.selection.includes(&self.allow, &source.schema, &source.table)
            && self.needs_load(source)
            && self.loaded_tables.as_ref().is_none_or(|tables| tables.contains(source))
    }

    /// Returns the SQL conditions that a table's rows must satisfy to be loaded: the expression filters,
    /// `where` and the row condition.
    pub fn load_conditions(&self, model: &TableModel) -> Result<Vec<String>, Failure> {
        let mut conditions = self.expressions.load_conditions(model, self.time_zone.as_deref())?;
        conditions.extend(self.where_condition());
        conditions.extend(self.transform.bind_condition(model)?.map(|condition| condition.to_sql()));
        Ok(conditions)
    }

    /// Returns the `where` setting of the task's mydumper block in parentheses. A newline terminates any
    /// trailing comment.
    pub fn where_condition(&self) -> Option<String> {
        self.condition.as_ref().map(|sql| format!("({sql}\n)"))
    }

    /// Returns the target databases that receive the tables of a source database, except for the meta schema.
    /// A statement on the source database applies to all of them.
    pub fn target_databases(&self, source: &TableName) -> Result<Vec<TableName>, Failure> {
        let found = target_databases(&self.allow, &self.router, &source.schema)
            .map_err(|e| ambiguous_route_error(source, &e))?;
        let others = found.into_iter().filter(|name| !name.eq_ignore_ascii_case(&self.meta_schema));
        Ok(others.map(TableName::schema_only).collect())
    }

    /// Returns the databases that the load creates on the target for a source database, even if it has no
    /// tables. Returns none if an event filter excludes `CREATE DATABASE`, or if the task migrated the
    /// database before tables were added.
    pub fn databases_to_create(&self, schema: &str) -> Result<Vec<String>, Failure> {
        let source = TableName::schema_only(schema);
        let statement = format!("CREATE DATABASE {source}");
        let decision = self.events.decide_schema(schema, DdlKind::CreateDatabase, &[&statement]);
        if decision != FilterDecision::Keep || !self.needs_load(&source) {
            return Ok(Vec::new());
        }

        Ok(self.target_databases(&source)?.into_iter().map(|target| target.schema).collect())
    }

    /// Returns a DDL statement with its tables renamed by the routes. All identifiers are quoted, because the
    /// target may have other reserved words. Tables that are not migrated (the parent of a foreign key, the
    /// table after LIKE) keep their names.
    pub fn rewrite_for_target(&self, part: &DdlStatement) -> Result<String, Failure> {
        let mut failure = None;
        let target = |name: &TableName| match self.target_of(name)? {
            None => self.load_target_of(name),
            target => Ok(target),
        };
        let sql = part.rewrite(|name| match target(name) {
            Ok(Some(target)) => target,
            Ok(None) => name.clone(),
            Err(error) => {
                failure = Some(error);
                name.clone()
            }
        });

        match failure {
            Some(failure) => Err(failure),
            None => Ok(quote_names(&sql).into_owned()),
        }
    }

    /// Returns the columns that the `extract-*` rules of a table's route fill on the target, with their
    /// values.
    pub fn extracted_columns(&self, source: &TableName) -> Result<Vec<ExtractedColumn>, Failure> {
        self.router.extracted_columns(source, &self.source_id).map_err(|e| ambiguous_route_error(source, &e))
    }
}

fn ambiguous_route_error(source: &TableName, error: &FilterError) -> Failure {
    Failure::from(Error::new(
        Code::RouteAmbiguous,
        format!("cannot determine the target name of source table or database {source}: {error}"),
    ))
    .workaround("Make the task's routes unambiguous, then start the task again.")
}

/// Compiles the table selection of the mydumper block's `extra-args`.
fn compile_load_selection(tables: &CopiedTables, case_sensitive: bool) -> Result<CopySelection, Failure> {
    let pattern = |rule: &CopyRule| {
        (rule.copies, TablePattern { schema: rule.tables.schema.clone(), table: rule.tables.table.clone() })
    };
    let rules: Option<Vec<_>> = tables.rules.as_ref().map(|rules| rules.iter().map(pattern).collect());
    CopySelection::new(&tables.databases, rules.as_deref(), case_sensitive).map_err(|e| {
        Failure::from(Error::new(Code::ConfigYaml, format!("invalid table pattern in `extra-args`: {e}")))
            .workaround("Correct the pattern in `extra-args` of the task's `mydumpers`.")
    })
}

fn to_extract_rule(config: &dm_proto::config::ExtractConfig) -> ExtractRule {
    ExtractRule {
        from: match config.from {
            ExtractFrom::Table => NamePart::Table,
            ExtractFrom::Schema => NamePart::Schema,
            ExtractFrom::Source => NamePart::Source,
        },
        regexp: config.regexp.clone(),
        column: config.column.clone(),
    }
}

/// Compiles the binlog event filters. Fails on an unknown event name or an invalid pattern.
pub fn compile_event_filters(filters: &[FilterConfig], case_sensitive: bool) -> Result<EventFilter, Failure> {
    let invalid =
        |name: &str, reason: String| Failure::new(Code::FilterInvalid, format!("filter `{name}`: {reason}"));
    let mut rules = Vec::new();
    for filter in filters {
        // An empty name stands for no event, as in DM.
        let known = |event: &str| event.is_empty() || EVENT_NAMES.contains(&event);
        if let Some(event) = filter.events.iter().find(|e| !known(e)) {
            let known = EVENT_NAMES.join(", ");
            return Err(invalid(
                &filter.name,
                format!("unknown event `{event}`; the valid events are: {known}"),
            ));
        }

        rules.push(EventRule {
            name: filter.name.clone(),
            schema_pattern: filter.schema_pattern.clone(),
            table_pattern: filter.table_pattern.clone().unwrap_or_default(),
            events: filter.events.clone(),
            sql_patterns: filter.sql_patterns.clone(),
            action: match filter.action {
                dm_proto::config::FilterAction::Do => FilterAction::Do,
                dm_proto::config::FilterAction::Ignore => FilterAction::Ignore,
                dm_proto::config::FilterAction::Error => FilterAction::Error,
            },
        });
    }

    let names = || filters.iter().map(|f| f.name.as_str()).collect::<Vec<_>>().join(", ");
    EventFilter::new(&rules, case_sensitive).map_err(|e| invalid(&names(), e.to_string()))
}

impl Rules {
    /// Returns the verdicts of the event filters on INSERT, UPDATE and DELETE for a table, in that order.
    pub fn dml_verdicts(&self, source: &TableName) -> [FilterDecision<'_>; 3] {
        ["insert", "update", "delete"].map(|event| {
            let event = EventTypes::dml(event);
            self.events.decide(&source.schema, &source.table, Some(&event), &[])
        })
    }

    /// Returns whether the task's filters can leave the target without a row that a later change refers to.
    pub fn explains_missed_rows(&self, source: &TableName) -> bool {
        let [insert, update, _delete] = self.dml_verdicts(source);
        [insert, update].iter().any(|verdict| matches!(verdict, FilterDecision::Skip(_)))
            || self.expressions.filter_names(source).next().is_some()
            || self.condition.is_some()
            || !self.selects_for_load(source)
    }

    /// Returns whether an event filter skips statements that remove a table's rows, so that the target keeps them.
    pub fn filters_row_removal(&self, source: &TableName) -> bool {
        let table = source.quoted();
        let statements = [
            format!("TRUNCATE TABLE {table}"),
            format!("DROP TABLE {table}"),
            format!("ALTER TABLE {table} DROP PARTITION p"),
            format!("ALTER TABLE {table} TRUNCATE PARTITION p"),
        ];

        let is_skipped = |part: DdlStatement| {
            EventTypes::for_statement(&part, None).into_iter().any(|types| {
                let decision =
                    self.events.decide(&source.schema, &source.table, Some(&types), &[part.canonical()]);
                matches!(decision, FilterDecision::Skip(_))
            })
        };
        statements
            .iter()
            .flat_map(|sql| dm_schema::ddl::parse(sql, SqlMode::default(), "").unwrap_or_default())
            .any(is_skipped)
    }

    /// Returns whether no event filter, expression filter or `where` condition excludes any row change of a
    /// table. A row condition of the `transform` does not count, because it states which rows the target has.
    pub fn keeps_all_rows(&self, source: &TableName) -> bool {
        self.dml_verdicts(source).iter().all(|verdict| *verdict == FilterDecision::Keep)
            && self.expressions.filter_names(source).next().is_none()
            && self.condition.is_none()
    }
}
