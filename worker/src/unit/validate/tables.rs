//! Determines which tables are validated, which key identifies their rows, and how the rows are compared.
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_binlog::TableMap;
use dm_proto::worker::{RowError, ValidatedTable};
use dm_schema::{
    Incomparable, RowComparer, RowFinder, SqlMode, TableDefaults, TableModel, TableName, create_from_events,
};

use crate::{
    context::SubtaskContext, failure::Failure, rules::Rules, source::Definitions, target::TargetDefinitions,
    transaction::text::charset_of,
};

/// Mismatching definitions are read again after this delay, because the sync unit may not have applied a DDL
/// yet.
const AGAIN: Duration = Duration::from_secs(1);
/// Rows that cannot be compared for this long are abandoned.
const PATIENCE: Duration = Duration::from_secs(300);
/// Tables with a message are reported first.
const REPORTED: usize = 1000;
/// The cache is cleared when it reaches this size.
const REMEMBERED: usize = 4096;

/// How rows of one table are compared.
#[derive(Debug)]
pub struct Comparable {
    pub comparer: RowComparer,
    /// Whether other tables also write to the target table, so that an extra row there may be theirs.
    pub shared: bool,
    pub whole: bool,
    pub source: TableName,
    pub target: TableName,
}

/// The validation state of one table.
#[derive(Debug)]
struct Known {
    source: TableName,
    target: TableName,
    /// Why the table was not validated when its rows last arrived.
    stopped: Option<String>,
    comparable: Option<Arc<Comparable>>,
    /// A temporary obstacle to comparing: when it was first seen, its reason, and when it was last seen.
    trouble: Option<(Instant, String, Instant)>,
    /// The number of changes that were not compared, and the latest reason.
    left_out: (u64, String),
}

/// How the validator handles the row events of a table.
#[derive(Debug, Clone)]
pub enum Answer {
    /// The rows are tracked, under this table number and key.
    Rows(u32, Arc<RowFinder>),
    /// The rows are not compared. If the table is otherwise validated, they are counted under this table
    /// number and reason.
    LeaveOut(Option<(u32, &'static str)>),
}

/// Whether the rows of a table can be compared.
#[derive(Debug, Clone)]
pub enum Way {
    Compare(Arc<Comparable>),
    Later,
    GiveUp,
}

/// All tables of one subtask whose rows have changed.
pub struct Tables {
    rules: Rules,
    others: Vec<Rules>,
    source: Definitions,
    target: TargetDefinitions,
    whole: bool,
    known: Vec<Known>,
    numbers: HashMap<TableName, u32>,
    by_map: HashMap<u64, (Arc<TableMap>, Answer)>,
    /// The cached list of the source's tables, for finding those that share a target.
    listed: Option<Vec<TableName>>,
}

fn parse(name: &TableName, create: &str) -> Result<TableModel, String> {
    TableModel::parse_create(create, SqlMode::default(), &name.schema, &TableDefaults::default())
        .map(|model| model.renamed(name.clone()))
        .map_err(|error| format!("cannot parse the table's definition: {error}"))
}

impl Tables {
    pub fn new(context: &SubtaskContext, compares_all_columns: bool) -> Result<Self, Failure> {
        Ok(Self {
            rules: Rules::new(&context.subtask)?,
            others: context.others.iter().map(Rules::new).collect::<Result<_, _>>()?,
            source: Definitions::new(Arc::clone(&context.source)),
            target: TargetDefinitions::new(context),
            whole: compares_all_columns,
            known: Vec::new(),
            numbers: HashMap::new(),
            by_map: HashMap::new(),
            listed: None,
        })
    }

    /// Discards all cached definitions, because any table may have changed.
    pub fn forget_all(&mut self) {
        self.by_map.clear();
        self.listed = None;
        for state in &mut self.known {
            state.comparable = None;
        }
    }

    /// Discards the cached definitions of the named tables, and returns their table numbers.
    pub fn forget(&mut self, names: &[TableName]) -> Vec<u32> {
        let lower = |name: &TableName| (name.schema.to_lowercase(), name.table.to_lowercase());
        let altered: Vec<_> = names.iter().map(lower).collect();
        // One of the tables may be new, and share its target with other tables.
        self.listed = None;
        self.by_map.clear();
        let mut numbers = Vec::new();
        for (number, state) in self.known.iter_mut().enumerate() {
            if altered.contains(&lower(&state.source)) {
                state.comparable = None;
                numbers.push(u32::try_from(number).unwrap_or(u32::MAX));
            }
        }
        numbers
    }

    /// Returns whether the rows of a table map are tracked, and by which key. The result is cached.
    pub async fn rows(&mut self, map: &Arc<TableMap>) -> Result<Answer, Failure> {
        if let Some((cached, handling)) = self.by_map.get(&map.table_id)
            && cached == map
        {
            return Ok(handling.clone());
        }
        let handling = self.resolve(map).await?;
        if self.by_map.len() >= REMEMBERED {
            self.by_map.clear();
        }
        self.by_map.insert(map.table_id, (Arc::clone(map), handling.clone()));
        Ok(handling)
    }

    /// Determines the handling of a table map from the rules and the source's current definition.
    async fn resolve(&mut self, map: &TableMap) -> Result<Answer, Failure> {
        let name = TableName::new(map.schema_lossy(), map.table_lossy());
        let Some(target) = self.rules.target_of(&name)? else { return Ok(Answer::LeaveOut(None)) };
        let number = self.number(&name, target);
        let stop = |tables: &mut Self, reason: &str| {
            tables.known[number as usize].stopped = Some(reason.to_owned());
            Ok(Answer::LeaveOut(None))
        };
        if !self.rules.keeps_all_rows(&name) {
            return stop(
                self,
                "filters exclude some of the table's rows, so the expected contents of the target are unknown",
            );
        }
        let Some(definition) = self.source.read(&name).await? else {
            return Ok(Answer::LeaveOut(Some((number, "the table no longer exists on the source"))));
        };
        let model = match parse(&name, &definition.create) {
            Ok(model) => model,
            Err(reason) => return stop(self, &reason),
        };
        if model.sequence {
            // The single row of a sequence on the target is the source's current or a slightly older one.
            return Ok(Answer::LeaveOut(None));
        }
        let Some(finder) = RowFinder::new(&self.target.on_server(model.clone())) else {
            return stop(self, "no primary key, and no unique key of NOT NULL columns");
        };
        // The table may have gained a key, or lost a filter, since.
        self.known[number as usize].stopped = None;
        let finder = Arc::new(finder);
        if finder.fits(&model, map) {
            return Ok(Answer::Rows(number, finder));
        }
        if map.unreadable.is_some() {
            return Ok(Answer::LeaveOut(Some((number, "their row events cannot be decoded"))));
        }
        // The rows predate an ALTER, but the event's metadata may identify the key.
        let then = create_from_events(map, charset_of).and_then(|create| parse(&name, &create).ok());
        match then.and_then(|model| RowFinder::new(&self.target.on_server(model.clone()))) {
            Some(then) if then.key_columns().eq(finder.key_columns()) => {
                Ok(Answer::Rows(number, Arc::new(then)))
            }
            _ => Ok(Answer::LeaveOut(Some((number, "they were logged before the table's key was altered")))),
        }
    }

    /// Returns the number of a source table, and assigns one if the table is new.
    fn number(&mut self, source: &TableName, target: TableName) -> u32 {
        if let Some(number) = self.numbers.get(source) {
            self.known[*number as usize].target = target;
            return *number;
        }
        let number = u32::try_from(self.known.len()).unwrap_or(u32::MAX);
        self.known.push(Known {
            source: source.clone(),
            target,
            stopped: None,
            comparable: None,
            trouble: None,
            left_out: (0, String::new()),
        });
        self.numbers.insert(source.clone(), number);
        number
    }

    /// Returns the comparer of a table, building it if necessary, or else whether to retry or to abandon its
    /// rows.
    pub async fn way(&mut self, number: u32) -> Result<Way, Failure> {
        let Some(state) = self.known.get(number as usize) else { return Ok(Way::GiveUp) };
        if state.stopped.is_some() {
            return Ok(Way::GiveUp);
        }
        if let Some(comparable) = &state.comparable {
            return Ok(Way::Compare(Arc::clone(comparable)));
        }
        if state.trouble.as_ref().is_some_and(|(_, _, last)| last.elapsed() < AGAIN) {
            return Ok(self.wait(number));
        }
        let (source, target) = (state.source.clone(), state.target.clone());
        match self.comparable(&source, &target).await? {
            Ok(comparable) => {
                let comparable = Arc::new(comparable);
                let state = &mut self.known[number as usize];
                state.comparable = Some(Arc::clone(&comparable));
                Ok(Way::Compare(comparable))
            }
            Err(Incomparable::NoCommonKey { table, key }) => {
                self.known[number as usize].stopped =
                    Some(Incomparable::NoCommonKey { table, key }.to_string());
                Ok(Way::GiveUp)
            }
            Err(error) => {
                self.trouble(number, error.to_string());
                Ok(self.wait(number))
            }
        }
    }

    fn wait(&self, number: u32) -> Way {
        let since = self.known[number as usize].trouble.as_ref().map(|(since, ..)| since.elapsed());
        if since.is_some_and(|since| since >= PATIENCE) { Way::GiveUp } else { Way::Later }
    }

    /// Builds a comparer from the current definitions on both servers. The inner error says why they cannot
    /// be compared.
    async fn comparable(
        &mut self,
        name: &TableName,
        target: &TableName,
    ) -> Result<Result<Comparable, Incomparable>, Failure> {
        let later = |reason: &str| Ok(Err(Incomparable::Definitions(reason.to_owned())));
        let Some(definition) = self.source.read(name).await? else {
            return later("the table no longer exists on the source");
        };
        let model = match parse(name, &definition.create) {
            Ok(model) => model,
            Err(reason) => return later(&reason),
        };
        let Some(on_target) = self.target.read(target).await? else {
            return later("the table does not exist on the target");
        };
        let on_target = match parse(target, &on_target) {
            Ok(model) => self.target.on_server(model),
            Err(reason) => return later(&reason),
        };
        let Some(finder) = RowFinder::new(&self.target.on_server(model.clone())) else {
            return later("the table no longer has a usable key");
        };
        let extracted = self.rules.extracted(name)?;
        let shared = extracted.is_empty() && self.is_shared(name, target).await?;
        Ok(RowComparer::new(&model, &on_target, &extracted, &finder, self.whole).map(|comparer| Comparable {
            comparer,
            shared,
            whole: self.whole,
            source: name.clone(),
            target: target.clone(),
        }))
    }

    /// Returns whether tables other than `name`, of any source, may write to `target`.
    async fn is_shared(&mut self, name: &TableName, target: &TableName) -> Result<bool, Failure> {
        if self.others.iter().any(|rules| rules.may_feed(target)) {
            return Ok(true);
        }
        let listed = match self.listed.take() {
            Some(listed) => listed,
            None => self.source.tables().await?,
        };
        let feeds = |other: &TableName| matches!(self.rules.target_of(other), Ok(Some(t)) if t == *target);
        let shared = listed.iter().any(|other| other != name && feeds(other));
        self.listed = Some(listed);
        Ok(shared)
    }

    /// Records why a table cannot be compared at present. Its definitions are read again before the next
    /// query.
    pub fn trouble(&mut self, number: u32, reason: String) {
        if let Some(state) = self.known.get_mut(number as usize) {
            state.comparable = None;
            let since = state.trouble.as_ref().map_or_else(Instant::now, |(since, ..)| *since);
            state.trouble = Some((since, reason, Instant::now()));
        }
    }

    /// Records that the rows of a table could be read.
    pub fn well(&mut self, number: u32) {
        if let Some(state) = self.known.get_mut(number as usize) {
            state.trouble = None;
        }
    }

    /// Counts `changes` changes of a table as not compared, for `reason`.
    pub fn leave_out(&mut self, number: u32, changes: u64, reason: &str) {
        if let Some(state) = self.known.get_mut(number as usize).filter(|_| changes > 0) {
            state.left_out.0 += changes;
            if state.left_out.1 != reason {
                state.left_out.1 = reason.to_owned();
            }
        }
    }

    /// Returns the state of the tables for the validation report, with stopped tables first.
    pub fn shown(&self, errors: &[RowError]) -> Vec<ValidatedTable> {
        let mut tables: Vec<ValidatedTable> = self.known.iter().map(|state| state.shown(errors)).collect();
        tables.sort_by_key(|table| (!table.stopped, table.message.is_empty()));
        tables.truncate(REPORTED);
        tables
    }
}

impl Known {
    fn shown(&self, errors: &[RowError]) -> ValidatedTable {
        let mut messages = Vec::new();
        messages.extend(self.stopped.clone());
        messages.extend(
            self.trouble.as_ref().map(|(_, reason, _)| format!("the comparison is postponed: {reason}")),
        );
        if self.left_out.0 > 0 {
            messages.push(format!("{} changes were not compared: {}", self.left_out.0, self.left_out.1));
        }
        if self.comparable.as_ref().is_some_and(|c| c.shared) {
            messages.push("deletes are not validated, because a remaining row may belong to other tables with the same \
             target".to_owned());
        }
        let source = self.source.quoted();
        let differs = self.comparable.as_ref().filter(|_| errors.iter().any(|error| error.source == source));
        ValidatedTable {
            columns: differs.map(|table| table.comparer.column_names().to_vec()).unwrap_or_default(),
            source,
            target: self.target.quoted(),
            stopped: self.stopped.is_some(),
            message: messages.join("; "),
        }
    }
}
