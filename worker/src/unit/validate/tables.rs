//! Which tables are compared, by which key their rows are known, and how both ends are asked for them.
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

/// Definitions that do not fit are read again after this time: the target's follows with the sync unit.
const AGAIN: Duration = Duration::from_secs(1);
/// Rows that can't be compared for so long are given up.
const PATIENCE: Duration = Duration::from_secs(300);
/// Tables that are reported; those with a message come first.
const REPORTED: usize = 1000;
/// Table maps with a known answer; forgotten whole beyond this.
const REMEMBERED: usize = 4096;

/// How rows of one table are compared.
#[derive(Debug)]
pub struct Comparable {
    pub comparer: RowComparer,
    /// Rows of other tables of the task may stand in the target's: one that is gone here may be theirs.
    pub shared: bool,
    /// All columns are compared.
    pub whole: bool,
    pub source: TableName,
    pub target: TableName,
}

/// What is known of one table.
#[derive(Debug)]
struct Known {
    source: TableName,
    target: TableName,
    /// Why nothing of it was compared when its rows came last.
    stopped: Option<String>,
    comparable: Option<Arc<Comparable>>,
    /// Since when it can't be compared, why, and when that was found last.
    trouble: Option<(Instant, String, Instant)>,
    /// Changes that were not compared, and why the last of them was not.
    left_out: (u64, String),
}

/// The answer to a row event.
#[derive(Debug, Clone)]
pub enum Answer {
    /// Its rows are known by this key.
    Rows(u32, Arc<RowFinder>),
    /// They are not compared, and counted where the table is one that is.
    LeaveOut(Option<(u32, &'static str)>),
}

/// How a look at a table's rows can go on.
#[derive(Debug, Clone)]
pub enum Way {
    Compare(Arc<Comparable>),
    /// Not now.
    Later,
    /// Not at all.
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
    /// Tables of the source, for who else feeds a target.
    listed: Option<Vec<TableName>>,
}

fn parse(name: &TableName, create: &str) -> Result<TableModel, String> {
    TableModel::parse_create(create, SqlMode::default(), &name.schema, &TableDefaults::default())
        .map(|model| model.renamed(name.clone()))
        .map_err(|error| format!("its definition can't be read: {error}"))
}

impl Tables {
    /// `whole`: all columns are compared.
    pub fn new(context: &SubtaskContext, whole: bool) -> Result<Self, Failure> {
        Ok(Self {
            rules: Rules::new(&context.subtask)?,
            others: context.others.iter().map(Rules::new).collect::<Result<_, _>>()?,
            source: Definitions::new(Arc::clone(&context.source)),
            target: TargetDefinitions::new(context),
            whole,
            known: Vec::new(),
            numbers: HashMap::new(),
            by_map: HashMap::new(),
            listed: None,
        })
    }

    /// Any definition may be another one now.
    pub fn forget_all(&mut self) {
        self.by_map.clear();
        self.listed = None;
        for known in &mut self.known {
            known.comparable = None;
        }
    }

    /// Those of these tables may be; gives their numbers.
    pub fn forget(&mut self, names: &[TableName]) -> Vec<u32> {
        let lower = |name: &TableName| (name.schema.to_lowercase(), name.table.to_lowercase());
        let altered: Vec<_> = names.iter().map(lower).collect();
        // One of them may be new, and feed a target that others feed.
        self.listed = None;
        self.by_map.clear();
        let mut numbers = Vec::new();
        for (number, known) in self.known.iter_mut().enumerate() {
            if altered.contains(&lower(&known.source)) {
                known.comparable = None;
                numbers.push(u32::try_from(number).unwrap_or(u32::MAX));
            }
        }
        numbers
    }

    /// By which key rows with this map are known.
    pub async fn rows(&mut self, map: &Arc<TableMap>) -> Result<Answer, Failure> {
        if let Some((known, answer)) = self.by_map.get(&map.table_id)
            && known == map
        {
            return Ok(answer.clone());
        }
        let answer = self.resolve(map).await?;
        if self.by_map.len() >= REMEMBERED {
            self.by_map.clear();
        }
        self.by_map.insert(map.table_id, (Arc::clone(map), answer.clone()));
        Ok(answer)
    }

    async fn resolve(&mut self, map: &TableMap) -> Result<Answer, Failure> {
        let name = TableName::new(map.schema_lossy(), map.table_lossy());
        let Some(target) = self.rules.target_of(&name)? else { return Ok(Answer::LeaveOut(None)) };
        let number = self.number(&name, target);
        let stop = |tables: &mut Self, why: &str| {
            tables.known[number as usize].stopped = Some(why.to_owned());
            Ok(Answer::LeaveOut(None))
        };
        if !self.rules.keeps_all_rows(&name) {
            return stop(self, "filters keep rows of it away: what the target should have can't be told");
        }
        let Some(definition) = self.source.read(&name).await? else {
            return Ok(Answer::LeaveOut(Some((number, "the table is gone at the source"))));
        };
        let model = match parse(&name, &definition.create) {
            Ok(model) => model,
            Err(why) => return stop(self, &why),
        };
        if model.sequence {
            // Its only row is at the target what it is at the source, or of a moment ago.
            return Ok(Answer::LeaveOut(None));
        }
        let Some(finder) = RowFinder::new(&self.target.on_server(model.clone())) else {
            return stop(self, "no primary key, and no unique key of NOT NULL columns");
        };
        // It may have got a key, or lost a filter, since.
        self.known[number as usize].stopped = None;
        let finder = Arc::new(finder);
        if finder.fits(&model, map) {
            return Ok(Answer::Rows(number, finder));
        }
        if map.unreadable.is_some() {
            return Ok(Answer::LeaveOut(Some((number, "their events can't be read"))));
        }
        // Of before an ALTER; the events may tell the key themselves.
        let then = create_from_events(map, charset_of).and_then(|create| parse(&name, &create).ok());
        match then.and_then(|model| RowFinder::new(&self.target.on_server(model.clone()))) {
            Some(then) if then.key_columns().eq(finder.key_columns()) => {
                Ok(Answer::Rows(number, Arc::new(then)))
            }
            _ => Ok(Answer::LeaveOut(Some((number, "they are from before its key was altered")))),
        }
    }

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

    /// How rows of a table are looked at now.
    pub async fn way(&mut self, number: u32) -> Result<Way, Failure> {
        let Some(known) = self.known.get(number as usize) else { return Ok(Way::GiveUp) };
        if known.stopped.is_some() {
            return Ok(Way::GiveUp);
        }
        if let Some(comparable) = &known.comparable {
            return Ok(Way::Compare(Arc::clone(comparable)));
        }
        if known.trouble.as_ref().is_some_and(|(_, _, last)| last.elapsed() < AGAIN) {
            return Ok(self.wait(number));
        }
        let (source, target) = (known.source.clone(), known.target.clone());
        match self.comparable(&source, &target).await? {
            Ok(comparable) => {
                let comparable = Arc::new(comparable);
                let known = &mut self.known[number as usize];
                known.comparable = Some(Arc::clone(&comparable));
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

    async fn comparable(
        &mut self,
        name: &TableName,
        target: &TableName,
    ) -> Result<Result<Comparable, Incomparable>, Failure> {
        let later = |why: &str| Ok(Err(Incomparable::Definitions(why.to_owned())));
        let Some(definition) = self.source.read(name).await? else {
            return later("the table is gone at the source");
        };
        let model = match parse(name, &definition.create) {
            Ok(model) => model,
            Err(why) => return later(&why),
        };
        let Some(there) = self.target.read(target).await? else {
            return later("the table is not there at the target");
        };
        let there = match parse(target, &there) {
            Ok(model) => self.target.on_server(model),
            Err(why) => return later(&why),
        };
        let Some(finder) = RowFinder::new(&self.target.on_server(model.clone())) else {
            return later("its key is gone");
        };
        let extracted = self.rules.extracted(name)?;
        let shared = extracted.is_empty() && self.is_shared(name, target).await?;
        Ok(RowComparer::new(&model, &there, &extracted, &finder, self.whole).map(|comparer| Comparable {
            comparer,
            shared,
            whole: self.whole,
            source: name.clone(),
            target: target.clone(),
        }))
    }

    /// Whether other tables feed the target's.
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

    /// A server refused the question: the definitions are read again before the next one.
    pub fn trouble(&mut self, number: u32, why: String) {
        if let Some(known) = self.known.get_mut(number as usize) {
            known.comparable = None;
            let since = known.trouble.as_ref().map_or_else(Instant::now, |(since, ..)| *since);
            known.trouble = Some((since, why, Instant::now()));
        }
    }

    /// Its rows could be read.
    pub fn well(&mut self, number: u32) {
        if let Some(known) = self.known.get_mut(number as usize) {
            known.trouble = None;
        }
    }

    /// So many changes of a table are not compared.
    pub fn leave_out(&mut self, number: u32, changes: u64, why: &str) {
        if let Some(known) = self.known.get_mut(number as usize).filter(|_| changes > 0) {
            known.left_out.0 += changes;
            if known.left_out.1 != why {
                known.left_out.1 = why.to_owned();
            }
        }
    }

    /// For the report.
    pub fn shown(&self, errors: &[RowError]) -> Vec<ValidatedTable> {
        let mut shown: Vec<ValidatedTable> = self.known.iter().map(|known| known.shown(errors)).collect();
        shown.sort_by_key(|table| (!table.stopped, table.message.is_empty()));
        shown.truncate(REPORTED);
        shown
    }
}

impl Known {
    fn shown(&self, errors: &[RowError]) -> ValidatedTable {
        let mut said = Vec::new();
        said.extend(self.stopped.clone());
        said.extend(self.trouble.as_ref().map(|(_, why, _)| format!("its rows wait: {why}")));
        if self.left_out.0 > 0 {
            said.push(format!("{} changes were not compared: {}", self.left_out.0, self.left_out.1));
        }
        if self.comparable.as_ref().is_some_and(|c| c.shared) {
            said.push("rows that stay after a DELETE can't be told from those of other tables".to_owned());
        }
        let source = self.source.quoted();
        let differs = self.comparable.as_ref().filter(|_| errors.iter().any(|error| error.source == source));
        ValidatedTable {
            columns: differs.map(|table| table.comparer.column_names().to_vec()).unwrap_or_default(),
            source,
            target: self.target.quoted(),
            stopped: self.stopped.is_some(),
            message: said.join("; "),
        }
    }
}
