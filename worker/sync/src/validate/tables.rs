//! Determines which tables are validated, which key identifies their rows, and how the rows are compared.
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use dm_binlog::TableMap;
use dm_proto::worker::{RowError, ValidatedTable};
use dm_schema::{
    Incomparable, RowComparer, RowFinder, SqlMode, TableDefaults, TableModel, TableName, ValueRules,
    create_table_from_map, ddl::DdlStatement,
};
use dm_worker_core::{
    context::SubtaskContext, rules::Rules, tables::removed_names, target_server::TargetCatalog,
    transaction::charset_of_collation,
};
use dm_worker_db::{failure::Failure, source::SourceCatalog};

use super::table_comparer::TableComparer;

/// Mismatching definitions are read again after this delay, because the sync unit may not have applied a DDL
/// yet.
const DEFINITION_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Rows that cannot be compared for this long are abandoned.
const INCOMPARABLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The most tables that a report lists. Stopped tables and tables with a message come first.
const MAX_REPORTED_TABLES: usize = 1000;
/// This many dropped or renamed tables stay in the report, which tells of their changes that were not compared.
const MAX_REMOVED_TABLES: usize = 100;
/// The cache of table maps is cleared when it reaches this size.
const MAX_CACHED_TABLE_MAPS: usize = 4096;

/// A temporary reason why a table's rows cannot be compared.
#[derive(Debug)]
struct ValidationObstacle {
    reason: String,
    first_seen: Instant,
    last_seen: Instant,
}

/// The validation state of one table.
#[derive(Debug)]
struct TableState {
    source: TableName,
    target: TableName,
    /// Why the table was not validated when its rows last arrived.
    stopped: Option<String>,
    comparable: Option<Arc<TableComparer>>,
    obstacle: Option<ValidationObstacle>,
    /// The number of changes that were not compared.
    skipped_changes: u64,
    /// The latest reason for not comparing a change.
    skip_reason: String,
}

/// How the validator handles the row events of a table.
#[derive(Debug, Clone)]
pub(super) enum RowEventHandling {
    /// The rows are tracked, under this table number and key.
    Track { table: u32, finder: Arc<RowFinder> },
    /// The table is validated, but these rows cannot be compared.
    CountAsSkipped { table: u32, reason: &'static str },
    /// The table is not validated.
    Ignore,
}

/// Whether the rows of a table can be compared.
#[derive(Debug, Clone)]
pub(super) enum TableReadiness {
    Ready(Arc<TableComparer>),
    RetryLater,
    Abandon,
}

/// All tables of one subtask whose rows have changed.
pub(super) struct ValidatedTables {
    rules: Rules,
    others: Vec<Rules>,
    source: SourceCatalog,
    target: TargetCatalog,
    compares_all_columns: bool,
    /// The tables by number. A number is not used again, because pending rows may still have it.
    states: BTreeMap<u32, TableState>,
    numbers: HashMap<TableName, u32>,
    next_number: u32,
    /// The numbers of the tables that the source has dropped or renamed, the oldest first.
    removed: VecDeque<u32>,
    by_map: HashMap<u64, (Arc<TableMap>, RowEventHandling)>,
    /// The cached list of the source's tables, for finding those that share a target.
    listed: Option<Vec<TableName>>,
}

fn parse_definition(name: &TableName, create: &str) -> Result<TableModel, String> {
    TableModel::parse_create(create, SqlMode::default(), &name.schema, &TableDefaults::default())
        .map(|model| model.renamed(name.clone()))
        .map_err(|error| format!("cannot parse the table's definition: {error}"))
}

impl ValidatedTables {
    pub(super) fn new(context: &SubtaskContext, compares_all_columns: bool) -> Result<Self, Failure> {
        Ok(Self {
            rules: Rules::for_attempt(context)?,
            others: context.other_subtasks.iter().map(Rules::new).collect::<Result<_, _>>()?,
            source: SourceCatalog::new(Arc::clone(&context.source)),
            target: TargetCatalog::new(context),
            compares_all_columns,
            states: BTreeMap::new(),
            numbers: HashMap::new(),
            next_number: 0,
            removed: VecDeque::new(),
            by_map: HashMap::new(),
            listed: None,
        })
    }

    /// Discards all cached definitions, because any table may have changed.
    pub(super) fn invalidate_all(&mut self) {
        self.by_map.clear();
        self.listed = None;
        for state in self.states.values_mut() {
            state.comparable = None;
        }
    }

    /// Discards the cached definitions of the named tables, and returns their table numbers.
    pub(super) fn invalidate(&mut self, names: &[TableName]) -> Vec<u32> {
        let altered: Vec<_> = names.iter().map(TableName::folded).collect();
        // One of the tables may be new, and share its target with other tables, so the table list is read again.
        self.listed = None;
        self.by_map.clear();

        let mut numbers = Vec::new();
        for (number, state) in &mut self.states {
            if altered.contains(&state.source.folded()) {
                state.comparable = None;
                numbers.push(*number);
            }
        }
        numbers
    }

    /// Records the tables that a statement drops or renames, and forgets the oldest such tables. The pending rows of a
    /// forgotten table are abandoned.
    pub(super) fn record_removals(&mut self, parts: &[DdlStatement]) {
        for name in removed_names(parts) {
            let numbers = if name.is_schema() {
                let in_database = self.states.iter().filter(|(_, state)| state.source.schema == name.schema);
                Vec::from_iter(in_database.map(|(number, _)| *number))
            } else {
                Vec::from_iter(self.numbers.get(name).copied())
            };
            self.removed.retain(|number| !numbers.contains(number));
            self.removed.extend(numbers);
        }

        let surplus = self.removed.len().saturating_sub(MAX_REMOVED_TABLES);
        for number in self.removed.drain(..surplus) {
            if let Some(state) = self.states.remove(&number) {
                self.numbers.remove(&state.source);
            }
        }
    }

    /// Records why a table is not validated, or that it is validated again.
    fn set_stopped(&mut self, number: u32, reason: Option<String>) {
        if let Some(state) = self.states.get_mut(&number) {
            state.stopped = reason;
        }
    }

    /// Returns whether the rows of a table map are tracked, and by which key. The result is cached.
    pub(super) async fn handling_for(&mut self, map: &Arc<TableMap>) -> Result<RowEventHandling, Failure> {
        if let Some((cached, handling)) = self.by_map.get(&map.table_id)
            && cached == map
        {
            return Ok(handling.clone());
        }

        let handling = self.resolve(map).await?;
        if self.by_map.len() >= MAX_CACHED_TABLE_MAPS {
            self.by_map.clear();
        }
        self.by_map.insert(map.table_id, (Arc::clone(map), handling.clone()));
        Ok(handling)
    }

    /// Determines the handling of a table map from the rules and the source's current definition.
    async fn resolve(&mut self, map: &TableMap) -> Result<RowEventHandling, Failure> {
        let name = TableName::new(map.schema_lossy(), map.table_lossy());
        let Some(target) = self.rules.target_of(&name)? else { return Ok(RowEventHandling::Ignore) };
        let number = self.register_table(&name, target);

        let stop = |tables: &mut Self, reason: &str| {
            tables.set_stopped(number, Some(reason.to_owned()));
            Ok(RowEventHandling::Ignore)
        };
        let skip = |reason| Ok(RowEventHandling::CountAsSkipped { table: number, reason });

        if !self.rules.keeps_all_rows(&name) {
            return stop(
                self,
                "filters exclude some of the table's rows, so the expected contents of the target are unknown",
            );
        }

        let Some(definition) = self.source.read_definition(&name).await? else {
            return skip("the table no longer exists on the source");
        };
        let model = match parse_definition(&name, &definition.create) {
            Ok(model) => model,
            Err(reason) => return stop(self, &reason),
        };
        if model.sequence {
            // The single row of a sequence on the target may be slightly older than the source's, so it is not
            // compared.
            return Ok(RowEventHandling::Ignore);
        }

        let values = self.rules.value_rules(&name)?;
        let Some(finder) = self.finder_for(model.clone(), &values) else {
            return stop(self, "no primary key, and no unique key of NOT NULL columns");
        };
        // The table may have gained a key, or lost a filter, since its validation was stopped.
        self.set_stopped(number, None);

        let finder = Arc::new(finder);
        if finder.key_matches_map(&model, map) {
            return Ok(RowEventHandling::Track { table: number, finder });
        }
        if map.columns_error.is_some() {
            return skip("their row events cannot be decoded");
        }

        // The rows predate an ALTER, but the event's metadata may identify the key.
        let logged_model = create_table_from_map(map, charset_of_collation)
            .and_then(|create| parse_definition(&name, &create).ok());
        let logged_finder = logged_model.and_then(|model| self.finder_for(model, &values));
        match logged_finder {
            Some(logged) if logged.key_columns().eq(finder.key_columns()) => {
                Ok(RowEventHandling::Track { table: number, finder: Arc::new(logged) })
            }
            _ => skip("they were logged before the table's key was altered"),
        }
    }

    /// Returns the finder for the rows of a source table, or `None` if no key identifies them.
    fn finder_for(&self, model: TableModel, values: &ValueRules) -> Option<RowFinder> {
        let mask = self.rules.transform.condition_mask(&model);
        Some(RowFinder::new(&self.target.with_server_defaults(model), values)?.with_condition_mask(mask))
    }

    /// Returns the number of a source table, and assigns one if the table is new.
    fn register_table(&mut self, source: &TableName, target: TableName) -> u32 {
        if let Some(&number) = self.numbers.get(source)
            && let Some(state) = self.states.get_mut(&number)
        {
            state.target = target;
            // The table may have been created again, so it does not count as removed.
            self.removed.retain(|removed| *removed != number);
            return number;
        }

        let number = self.next_number;
        self.next_number = number.wrapping_add(1);
        self.states.insert(
            number,
            TableState {
                source: source.clone(),
                target,
                stopped: None,
                comparable: None,
                obstacle: None,
                skipped_changes: 0,
                skip_reason: String::new(),
            },
        );
        self.numbers.insert(source.clone(), number);
        number
    }

    /// Returns the comparer of a table, building it if necessary, or else whether to retry or to abandon its
    /// rows.
    pub(super) async fn readiness(&mut self, number: u32) -> Result<TableReadiness, Failure> {
        let Some(state) = self.states.get(&number) else { return Ok(TableReadiness::Abandon) };
        if state.stopped.is_some() {
            return Ok(TableReadiness::Abandon);
        }
        if let Some(comparable) = &state.comparable {
            return Ok(TableReadiness::Ready(Arc::clone(comparable)));
        }
        if state
            .obstacle
            .as_ref()
            .is_some_and(|obstacle| obstacle.last_seen.elapsed() < DEFINITION_RETRY_DELAY)
        {
            return Ok(self.retry_or_abandon(number));
        }

        let source = state.source.clone();
        let target = state.target.clone();
        match self.build_comparer(&source, &target).await? {
            Ok(comparable) => {
                let comparable = Arc::new(comparable);
                if let Some(state) = self.states.get_mut(&number) {
                    state.comparable = Some(Arc::clone(&comparable));
                }
                Ok(TableReadiness::Ready(comparable))
            }
            Err(error @ Incomparable::NoCommonKey { .. }) => {
                self.set_stopped(number, Some(error.to_string()));
                Ok(TableReadiness::Abandon)
            }
            Err(error) => {
                self.record_obstacle(number, error.to_string());
                Ok(self.retry_or_abandon(number))
            }
        }
    }

    /// Returns `Abandon` if a table could not be compared for [`INCOMPARABLE_TIMEOUT`], and otherwise
    /// `RetryLater`.
    fn retry_or_abandon(&self, number: u32) -> TableReadiness {
        let obstacle = self.states.get(&number).and_then(|state| state.obstacle.as_ref());
        if obstacle.is_some_and(|obstacle| obstacle.first_seen.elapsed() >= INCOMPARABLE_TIMEOUT) {
            TableReadiness::Abandon
        } else {
            TableReadiness::RetryLater
        }
    }

    /// Builds the comparer of a source table whose rows need not have changed.
    pub(super) async fn comparer_of(
        &mut self,
        name: &TableName,
    ) -> Result<Result<TableComparer, Incomparable>, Failure> {
        match self.rules.target_of(name)? {
            Some(target) => self.build_comparer(name, &target).await,
            None => Ok(Err(Incomparable::Definitions("the table is no longer migrated".to_owned()))),
        }
    }

    /// Builds a comparer from the current definitions on both servers. The inner error says why they cannot
    /// be compared.
    async fn build_comparer(
        &mut self,
        name: &TableName,
        target: &TableName,
    ) -> Result<Result<TableComparer, Incomparable>, Failure> {
        let later = |reason: &str| Ok(Err(Incomparable::Definitions(reason.to_owned())));
        let Some(definition) = self.source.read_definition(name).await? else {
            return later("the table no longer exists on the source");
        };
        let model = match parse_definition(name, &definition.create) {
            Ok(model) => model,
            Err(reason) => return later(&reason),
        };

        let Some(on_target) = self.target.read_definition(target).await? else {
            return later("the table does not exist on the target");
        };
        let on_target = match parse_definition(target, &on_target) {
            Ok(model) => self.target.with_server_defaults(model),
            Err(reason) => return later(&reason),
        };

        let values = self.rules.value_rules(name)?;
        let Some(finder) = self.finder_for(model.clone(), &values) else {
            return later("the table no longer has a usable key");
        };
        let condition = match self.rules.transform.bind_condition(&model) {
            Ok(condition) => condition,
            Err(failure) => return later(&failure.message_with_cause()),
        };

        let shared = values.extracted.is_empty() && self.is_shared(name, target).await?;
        let mut comparer = RowComparer::new(&model, &on_target, &values, &finder, self.compares_all_columns);
        if let (Ok(comparer), Some(condition)) = (&mut comparer, &condition) {
            comparer.restrict_source(condition);
        }
        Ok(comparer.map(|comparer| TableComparer {
            comparer,
            shared,
            compares_all_columns: self.compares_all_columns,
            source: name.clone(),
            target: target.clone(),
        }))
    }

    /// Returns whether tables other than `name`, of any source, may write to `target`.
    async fn is_shared(&mut self, name: &TableName, target: &TableName) -> Result<bool, Failure> {
        if self.others.iter().any(|rules| rules.may_write_to(target)) {
            return Ok(true);
        }

        let listed = match self.listed.take() {
            Some(listed) => listed,
            None => self.source.list_tables().await?,
        };

        let is_routed_here =
            |other: &TableName| matches!(self.rules.target_of(other), Ok(Some(t)) if t == *target);
        let shared = listed.iter().any(|other| other != name && is_routed_here(other));
        self.listed = Some(listed);
        Ok(shared)
    }

    /// Records why a table cannot be compared at present. Its definitions are read again before the next
    /// query.
    pub(super) fn record_obstacle(&mut self, number: u32, reason: String) {
        if let Some(state) = self.states.get_mut(&number) {
            state.comparable = None;
            let first_seen =
                state.obstacle.as_ref().map_or_else(Instant::now, |obstacle| obstacle.first_seen);
            state.obstacle = Some(ValidationObstacle { reason, first_seen, last_seen: Instant::now() });
        }
    }

    /// Records that the rows of a table could be read.
    pub(super) fn clear_obstacle(&mut self, number: u32) {
        if let Some(state) = self.states.get_mut(&number) {
            state.obstacle = None;
        }
    }

    /// Counts `changes` changes of a table as not compared, for `reason`.
    pub(super) fn record_skipped(&mut self, number: u32, changes: u64, reason: &str) {
        if changes > 0
            && let Some(state) = self.states.get_mut(&number)
        {
            state.skipped_changes += changes;
            if state.skip_reason != reason {
                state.skip_reason = reason.to_owned();
            }
        }
    }

    /// Returns the state of up to [`MAX_REPORTED_TABLES`] tables for the validation report, with stopped
    /// tables first. Tables that occur in `errors` include their column names.
    pub(super) fn to_report(&self, errors: &[RowError]) -> Vec<ValidatedTable> {
        let mut tables: Vec<ValidatedTable> =
            self.states.values().map(|state| state.to_report(errors)).collect();
        tables.sort_by_key(|table| (!table.stopped, table.message.is_empty()));
        tables.truncate(MAX_REPORTED_TABLES);
        tables
    }
}

impl TableState {
    fn to_report(&self, errors: &[RowError]) -> ValidatedTable {
        let mut messages = Vec::new();
        messages.extend(self.stopped.clone());
        if let Some(ValidationObstacle { reason, .. }) = &self.obstacle {
            messages.push(format!("the comparison is postponed: {reason}"));
        }
        if self.skipped_changes > 0 {
            messages
                .push(format!("{} changes were not compared: {}", self.skipped_changes, self.skip_reason));
        }
        if self.comparable.as_ref().is_some_and(|c| c.shared) {
            messages.push("deletes are not validated, because a remaining row may belong to other tables with the same \
             target".to_owned());
        }

        let source = self.source.quoted();
        let columns = match &self.comparable {
            Some(table) if errors.iter().any(|error| error.source == source) => {
                table.comparer.column_names().to_vec()
            }
            _ => Vec::new(),
        };
        ValidatedTable {
            columns,
            source,
            target: self.target.quoted(),
            stopped: self.stopped.is_some(),
            message: messages.join("; "),
        }
    }
}
