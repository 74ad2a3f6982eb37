//! Which tables a subtask handles, and under which name they stand at the target.
pub mod expressions;
pub mod row_filter;
pub mod stored;
use dm_proto::{
    config::{CopiedTables, CopyRule, ExtractFrom, FilterConfig, SubtaskConfig},
    error::{Code, Error},
};
use dm_schema::{
    BlockAllowList, BlockAllowRules, CopySelection, EVENT_NAMES, EventFilter, EventRule, EventTypes,
    ExtractRule, Extracted, FilterAction, FilterError, NamePart, OnlineNames, OnlineRole, RouteRule, Router,
    TableModel, TableName, TablePattern, Verdict, databases,
    ddl::{DdlKind, DdlStatement, quote_names},
};

use self::expressions::ExpressionRules;
use crate::failure::Failure;

const META_TABLE_SUFFIXES: [&str; 8] = [
    "_checkpoint",
    "_ddl",
    "_definition",
    "_lane",
    "_load",
    "_syncer_checkpoint",
    "_validation",
    "_validation_error",
];

/// The block-allow-list and the routes of one subtask, compiled. Load and sync must agree on every table.
pub struct Rules {
    pub(crate) allow: BlockAllowList,
    pub(crate) router: Router,
    pub(crate) events: EventFilter,
    pub(crate) expressions: ExpressionRules,
    online: OnlineNames,
    selection: CopySelection,
    /// A task's former rules, where only what the present ones add is copied.
    copied_before: Option<Box<Self>>,
    /// SQL that holds for the rows of a copy.
    condition: Option<String>,
    /// Of the task.
    time_zone: Option<String>,
    pub(crate) source_id: String,
    /// At the target.
    meta_schema: String,
    /// The task's name, with which the names of its tables in the meta schema begin.
    task: String,
}

/// What a table is to an online schema change of a table that is migrated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Online {
    /// Nothing.
    No,
    /// It is to take the place of this table.
    Shadow(TableName),
    /// The tool's notes, or what is left after the swap.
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
                extract: r.extract.iter().map(extract).collect(),
            })
            .collect();
        let online = subtask
            .online_ddl
            .as_ref()
            .map_or((&[][..], &[][..]), |o| (o.shadow.as_slice(), o.trash.as_slice()));
        Ok(Self {
            events: events(&subtask.filters, subtask.case_sensitive)?,
            expressions: ExpressionRules::new(&subtask.expressions, subtask.case_sensitive)?,
            selection: selection(&subtask.mydumper.tables, subtask.case_sensitive)?,
            condition: subtask.mydumper.condition.clone(),
            time_zone: subtask.timezone.clone(),
            source_id: subtask.source_id.clone(),
            meta_schema: subtask.meta_schema.clone(),
            task: subtask.task.clone(),
            ..Self::of_tables(&rules, &routes, online, subtask.case_sensitive)?
        })
    }

    /// Only what chooses and names tables; `online`: patterns of shadow and of trash tables.
    pub fn of_tables(
        list: &BlockAllowRules,
        routes: &[RouteRule],
        online: (&[String], &[String]),
        case_sensitive: bool,
    ) -> Result<Self, Failure> {
        let broken = |e: FilterError| Failure::from(Error::new(Code::RouteInvalid, e.to_string()));
        let (shadow, trash) = online;
        Ok(Self {
            allow: BlockAllowList::new(list, case_sensitive).map_err(broken)?,
            router: Router::new(routes, case_sensitive).map_err(broken)?,
            events: events(&[], case_sensitive)?,
            expressions: ExpressionRules::new(&[], case_sensitive)?,
            online: OnlineNames::new(shadow, trash).map_err(broken)?,
            selection: CopySelection::default(),
            copied_before: None,
            condition: None,
            time_zone: None,
            source_id: String::new(),
            meta_schema: String::new(),
            task: String::new(),
        })
    }

    /// The same rules for a copy of the tables that they add to these.
    pub fn copying_beyond(self, former: Self) -> Self {
        Self { copied_before: Some(Box::new(former)), ..self }
    }

    /// Whether changes of a table, or of a database, are followed.
    pub fn migrates(&self, source: &TableName) -> bool {
        // With ambiguous routes it is, and stops the task where it is met.
        !matches!(self.target_of(source), Ok(None))
    }

    /// Those of a source's tables whose rows this copy or a former one brings, each with its name at the target.
    pub fn feeders<'n>(
        &self,
        tables: impl Iterator<Item = &'n TableName>,
    ) -> Result<Vec<(TableName, TableName)>, Failure> {
        let mut feeders = Vec::new();
        for table in tables {
            let target = match self.copied_before {
                Some(_) => self.target_of(table)?,
                None => self.copied_as(table)?,
            };
            feeders.extend(target.map(|target| (table.clone(), target)));
        }
        Ok(feeders)
    }

    fn is_to_copy(&self, source: &TableName) -> bool {
        self.copied_before.as_ref().is_none_or(|former| self.migrates(source) && !former.migrates(source))
    }

    /// Whether any table (with an empty table name: any schema) of a source may end in this one of the target, as far as
    /// rules tell.
    pub fn may_feed(&self, target: &TableName) -> bool {
        let by_its_name = match target.is_schema() {
            true => self.databases(target).is_ok_and(|found| found.contains(target)),
            false => {
                let is =
                    |to: Result<Option<TableName>, Failure>| to.is_ok_and(|t| t.as_ref() == Some(target));
                is(self.target_of(target)) || is(self.copied_as(target))
            }
        };
        by_its_name || self.routes_to(target)
    }

    /// Whether a route leads there.
    pub fn routes_to(&self, target: &TableName) -> bool {
        self.router.leads_to(target)
    }

    /// By its name. Where the table that it would belong to is not migrated it is a table like any other.
    pub fn online(&self, source: &TableName) -> Online {
        let migrated = |real: &str| self.allow.allows_table(&source.schema, real);
        match self.online.role(&source.table) {
            OnlineRole::Shadow(real) if migrated(real) => {
                Online::Shadow(TableName::new(&source.schema, real))
            }
            OnlineRole::Trash(real) if migrated(real) => Online::Trash,
            _ => Online::No,
        }
    }

    /// The table's name at the target, or `None` for a table that is not migrated, as those of online schema changes. Of a schema the first
    /// one of [`Rules::databases`].
    pub fn target_of(&self, source: &TableName) -> Result<Option<TableName>, Failure> {
        if source.is_schema() {
            return Ok(self.databases(source)?.into_iter().next());
        }
        if !self.allow.allows_table(&source.schema, &source.table) || self.online(source) != Online::No {
            return Ok(None);
        }
        self.route(source)
    }

    /// The name under which a table is copied; `None` for one that is not, whose changes may be followed all the same.
    pub fn copied_as(&self, source: &TableName) -> Result<Option<TableName>, Failure> {
        if !self.copies(source) || self.online(source) != Online::No {
            return Ok(None);
        }
        self.route(source)
    }

    /// Routes a table, unless it would replace one of this task's meta tables. The source has tables of these names if it
    /// is also the target, or the target of another task with the same name.
    fn route(&self, source: &TableName) -> Result<Option<TableName>, Failure> {
        let target = self.router.route_name(source).map_err(|e| ambiguous(source, &e))?;
        let suffix = target.table.strip_prefix(&self.task).filter(|_| target.schema == self.meta_schema);
        Ok((!suffix.is_some_and(|suffix| META_TABLE_SUFFIXES.contains(&suffix))).then_some(target))
    }

    /// Whether a table is copied, whatever its name says of online schema changes.
    pub fn copies(&self, source: &TableName) -> bool {
        self.selection.takes(&self.allow, &source.schema, &source.table) && self.is_to_copy(source)
    }

    /// What holds for the rows of a table that are copied, in the source's own SQL.
    pub fn copied_rows(&self, model: &TableModel) -> Result<Vec<String>, Failure> {
        let mut conditions = self.expressions.copied(model, self.time_zone.as_deref())?;
        conditions.extend(self.condition());
        Ok(conditions)
    }

    /// `where` of the task's mydumper block. The line ends what may be a comment.
    pub fn condition(&self) -> Option<String> {
        self.condition.as_ref().map(|sql| format!("({sql}\n)"))
    }

    /// The databases of the target that a statement on a database of the source is about: those to which its tables go. Never the one in
    /// which our own records are.
    pub fn databases(&self, source: &TableName) -> Result<Vec<TableName>, Failure> {
        let found =
            databases(&self.allow, &self.router, &source.schema).map_err(|e| ambiguous(source, &e))?;
        let others = found.into_iter().filter(|name| !name.eq_ignore_ascii_case(&self.meta_schema));
        Ok(others.map(TableName::schema_only).collect())
    }

    /// What is made at the target for a database that the source has, whatever it holds.
    pub fn databases_to_make(&self, schema: &str) -> Result<Vec<String>, Failure> {
        let source = TableName::schema_only(schema);
        let statement = format!("CREATE DATABASE {source}");
        let skips = self.events.decide_schema(schema, DdlKind::CreateDatabase, &[&statement]);
        if skips != Verdict::Keep || !self.is_to_copy(&source) {
            return Ok(Vec::new());
        }
        Ok(self.databases(&source)?.into_iter().map(|target| target.schema).collect())
    }

    /// A definition or its change with the names that its tables have at the target, and with all names in quotes: the target may
    /// have other reserved words. Tables that are not migrated (a parent of a foreign key, a LIKE model) keep their own names.
    pub fn rewritten(&self, part: &DdlStatement) -> Result<String, Failure> {
        let mut failure = None;
        let target = |name: &TableName| match self.target_of(name)? {
            None => self.copied_as(name),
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
        failure.map_or_else(|| Ok(quote_names(&sql).into_owned()), Err)
    }

    /// Columns that its route adds at the target, with their values.
    pub fn extracted(&self, source: &TableName) -> Result<Vec<Extracted>, Failure> {
        self.router.extracted(source, &self.source_id).map_err(|e| ambiguous(source, &e))
    }
}

fn ambiguous(source: &TableName, error: &FilterError) -> Failure {
    Failure::from(Error::new(Code::RouteAmbiguous, format!("{source}: {error}")))
        .workaround("Please make the routes of the task unambiguous and start the task again.")
}

fn selection(tables: &CopiedTables, case_sensitive: bool) -> Result<CopySelection, Failure> {
    let pattern = |r: &CopyRule| {
        let (schema, table) = (r.tables.schema.clone(), r.tables.table.clone());
        (r.copies, TablePattern { schema, table })
    };
    let rules: Option<Vec<_>> = tables.rules.as_ref().map(|rules| rules.iter().map(pattern).collect());
    CopySelection::new(&tables.databases, rules.as_deref(), case_sensitive)
        .map_err(|e| Failure::from(Error::new(Code::ConfigYaml, format!("`extra-args`: {e}"))))
}

fn extract(config: &dm_proto::config::ExtractConfig) -> ExtractRule {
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

/// Binlog event filters, compiled.
pub fn events(filters: &[FilterConfig], case_sensitive: bool) -> Result<EventFilter, Failure> {
    let broken =
        |name: &str, why: String| Failure::new(Code::FilterInvalid, format!("filter `{name}`: {why}"));
    let mut rules = Vec::new();
    for filter in filters {
        // An empty name stands for no event, as in DM.
        let known = |event: &str| event.is_empty() || EVENT_NAMES.contains(&event);
        if let Some(event) = filter.events.iter().find(|e| !known(e)) {
            let known = EVENT_NAMES.join(", ");
            return Err(broken(&filter.name, format!("event `{event}` is not known; known are: {known}")));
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
    EventFilter::new(&rules, case_sensitive).map_err(|e| broken(&names(), e.to_string()))
}

impl Rules {
    /// What the event filters say about inserted, updated and deleted rows of a table, in this order.
    pub fn rows_of(&self, source: &TableName) -> [Verdict<'_>; 3] {
        ["insert", "update", "delete"].map(|event| {
            let event = EventTypes::dml(event);
            self.events.decide(&source.schema, &source.table, Some(&event), &[])
        })
    }

    /// No filter keeps a change of its rows away.
    pub fn keeps_all_rows(&self, source: &TableName) -> bool {
        self.rows_of(source).iter().all(|verdict| *verdict == Verdict::Keep)
            && self.expressions.about(source).next().is_none()
            && self.condition.is_none()
    }
}
