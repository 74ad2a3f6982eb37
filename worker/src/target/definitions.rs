//! Table definitions, read at the target.
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::error::{Code, Scope};
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName, normalise_charset, quote_string};
use dm_target::{DdlTracking, Feature, Profile};
use mysql_async::prelude::FromRow;

use crate::{
    catalog::{self, definition_from_result, show_create_table_sql},
    connection::{Ask as _, Found, QueryTimeout, Reading, typed},
    context::SubtaskContext,
    failure::Failure,
};

pub(super) const QUERY_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(10));
/// MariaDB opens every table that it has to list foreign keys.
const LIST_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(120));
/// So long a definition counts that was read ahead.
const FRESH: Duration = Duration::from_secs(10);

/// Reads on the attempt's reading connection.
pub struct TargetDefinitions {
    pub(super) reading: Reading,
    profile: Arc<Profile>,
    /// Read ahead, and when; each is given once.
    ahead: HashMap<TableName, (Instant, String)>,
    /// Child and parent of each foreign key with a referential action, as [`Self::foreign_keys`] has last read them from a TiDB.
    cascading: Vec<(TableName, TableName)>,
}

impl TargetDefinitions {
    pub fn new(context: &SubtaskContext) -> Self {
        Self {
            reading: context.reading.clone(),
            profile: Arc::clone(&context.profile),
            ahead: HashMap::new(),
            cascading: Vec::new(),
        }
    }

    /// Adds to a definition what its text leaves to the server.
    pub fn on_server(&self, mut model: TableModel) -> TableModel {
        model.utf8_only = !self.profile.converts_text;
        model.lacks_gb18030 = self.profile.mariadb;
        model.validates_ascii =
            !self.profile.mariadb && !model.utf8_only && !self.profile.version.starts_with("5.");
        for column in &mut model.columns {
            let Some(charset) = &column.charset else { continue };
            let is_binary = |(own, default): (&String, &String)| {
                default.ends_with("_bin") && normalise_charset(own) == *charset
            };
            if !self.profile.applies_collations {
                column.collation = Some(format!("{charset}_nopad_bin"));
            } else if column.collation.is_none() && self.profile.default_collations.iter().any(is_binary) {
                column.collation = Some(format!("{charset}_bin"));
            }
        }
        model
    }

    /// Before the first of these tables is read: unless that has been done, reads all of them together.
    pub async fn read_ahead(&mut self, mut names: Vec<&TableName>) -> Result<(), Failure> {
        let is_fresh = |name: &&TableName| self.ahead.get(name).is_some_and(|(at, _)| at.elapsed() < FRESH);
        if names.first().is_none_or(is_fresh) {
            return Ok(());
        }
        names.sort_unstable();
        names.dedup();
        let questions: Vec<String> = names.iter().map(|name| show_create_table_sql(name)).collect();
        let message = "cannot read the table definitions of the target";
        let found = LIST_TIMEOUT.query(message, self.reading.each(&questions)).await?;
        let named = |(name, found): (&TableName, Found)| {
            Some((name.clone(), (Instant::now(), definition_from_result(found)?)))
        };
        self.ahead.retain(|_, (at, _)| at.elapsed() < FRESH);
        self.ahead.extend(names.into_iter().zip(found).filter_map(named));
        Ok(())
    }

    /// `SHOW CREATE TABLE` text; `None` when the table does not exist.
    pub async fn read(&mut self, name: &TableName) -> Result<Option<String>, Failure> {
        match self.ahead.remove(name) {
            Some((at, create)) if at.elapsed() < FRESH => Ok(Some(create)),
            _ => self.read_in(name, None).await,
        }
    }

    /// As a session shows it that has its time zone by this statement: defaults of TIMESTAMP columns depend on that.
    pub async fn read_in(&mut self, name: &TableName, zone: Option<&str>) -> Result<Option<String>, Failure> {
        let statements = match zone {
            None => vec![show_create_table_sql(name)],
            Some(zone) => {
                vec![zone.to_owned(), show_create_table_sql(name), "SET time_zone = '+00:00'".to_owned()]
            }
        };
        let message = format!("cannot read the definition of table {name} on the target");
        let found = QUERY_TIMEOUT.query(&message, self.reading.each(&statements)).await?;
        Ok(found.into_iter().nth(usize::from(zone.is_some())).and_then(definition_from_result))
    }

    /// Returns the rows of all these queries.
    pub async fn evaluate<T: FromRow>(&self, doing: &str, queries: &[String]) -> Result<Vec<T>, Failure> {
        let work = async {
            let results = self.reading.clone().each(queries).await?;
            typed(results.into_iter().flatten().flatten().collect())
        };
        QUERY_TIMEOUT.query(doing, work).await
    }

    /// The definition parsed, under the name that was asked for.
    pub async fn model(&mut self, name: &TableName) -> Result<Option<TableModel>, Failure> {
        let Some(create) = self.read(name).await? else { return Ok(None) };
        let model =
            TableModel::parse_create(&create, SqlMode::default(), &name.schema, &TableDefaults::default())
                .map_err(|e| {
                    Failure::new(Code::DdlUnparseable, format!("the definition of {name} at the target"))
                        .scope(Scope::Downstream)
                        .cause(e)
                })?;
        Ok(Some(self.on_server(model.renamed(name.clone()))))
    }

    /// The same of a table that has to be there.
    pub async fn existing(&mut self, name: &TableName) -> Result<TableModel, Failure> {
        self.model(name).await?.ok_or_else(|| {
            Failure::new(Code::LoadFailed, format!("{name} is gone at the target")).scope(Scope::Downstream)
        })
    }

    /// Every foreign key of the target: child, parent, whether a rule of it changes rows of the child.
    pub async fn foreign_keys(&mut self) -> Result<Vec<(TableName, TableName, bool)>, Failure> {
        let doing = "fail to read the foreign keys of the target";
        let listed =
            LIST_TIMEOUT.query(doing, catalog::list_referential_constraints(&mut self.reading)).await?;
        if !self.profile.lacks.contains(&Feature::ListedParents) {
            return Ok(listed);
        }
        let mut keys = Vec::new();
        for child in listed.into_iter().map(|(child, ..)| child).collect::<BTreeSet<_>>() {
            for key in self.model(&child).await?.map(|model| model.foreign_keys).unwrap_or_default() {
                let parent =
                    TableName::new(key.parent_schema.as_ref().unwrap_or(&child.schema), key.parent_table);
                keys.push((child.clone(), parent, key.cascades));
            }
        }
        self.cascading = keys.iter().filter(|key| key.2).map(|key| (key.0.clone(), key.1.clone())).collect();
        Ok(keys)
    }

    /// Returns the tables that referential actions reach from `table`, if the target's actions set
    /// `ON UPDATE CURRENT_TIMESTAMP` columns. Call [`Self::foreign_keys`] first.
    pub async fn cascade_descendants(&mut self, table: &TableName) -> Result<Vec<TableModel>, Failure> {
        if self.profile.ddl != DdlTracking::Jobs {
            return Ok(Vec::new());
        }
        let (mut found, mut parents) = (BTreeSet::new(), vec![table]);
        while let Some(parent) = parents.pop() {
            let parent = parent.quoted().to_lowercase();
            let children = self.cascading.iter().filter(|(_, other)| other.quoted().to_lowercase() == parent);
            parents.extend(
                children.map(|(child, _)| child).filter(|child| found.insert(TableName::clone(child))),
            );
        }
        let mut models = Vec::new();
        for name in found {
            models.extend(self.model(&name).await?);
        }
        Ok(models)
    }

    /// Columns to which these foreign keys refer, given by child and parent.
    pub async fn referenced_columns(&self, keys: &[(TableName, TableName)]) -> Result<Vec<String>, Failure> {
        let doing = "fail to read to which columns foreign keys of the target refer";
        let question = |(child, parent): &(TableName, TableName)| {
            // By the child's name, or the server would open every table that it has.
            let [schema, table, parent_schema, parent_table] =
                [&child.schema, &child.table, &parent.schema, &parent.table].map(|name| quote_string(name));
            let listed_as =
                if self.profile.lacks.contains(&Feature::ListedParents) { &schema } else { &parent_schema };
            format!(
                "SELECT REFERENCED_COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE \
                 WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME = {table} \
                 AND REFERENCED_TABLE_SCHEMA IN ({parent_schema}, {listed_as}) AND REFERENCED_TABLE_NAME = {parent_table}"
            )
        };
        let questions: Vec<String> = keys.iter().map(question).collect();
        self.evaluate(doing, &questions).await
    }
}
