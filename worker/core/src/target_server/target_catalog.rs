//! Reads table definitions and foreign keys from the target.
use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use dm_proto::error::{Code, Scope};
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName, normalise_charset, quote_string};
use dm_target::{DdlTracking, Feature, Profile};
use dm_worker_db::{
    catalog::{self, ForeignKeyEdge, definition_from_result, show_create_table_sql},
    connection::{BatchQuery as _, QueryTimeout, SharedConnection, convert_rows},
    failure::{Failure, UNPARSEABLE_TARGET_TABLE_WORKAROUND},
};
use mysql_async::prelude::FromRow;
use parking_lot::Mutex;

use crate::context::SubtaskContext;

pub(super) const QUERY_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(10));
/// The timeout for lists, which is long because MariaDB opens every table to list foreign keys.
const LIST_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(120));
/// How long a prefetched definition stays valid.
const MAX_PREFETCH_AGE: Duration = Duration::from_secs(10);

type ReusedDefinitions = Mutex<HashMap<TableName, Option<String>>>;

/// Runs catalog queries on the target, with timeouts, over the attempt's shared connection.
pub struct TargetCatalog {
    pub(super) connection: SharedConnection,
    profile: Arc<Profile>,
    /// The prefetched definitions, each with the time of reading. An entry is used only once.
    prefetched: HashMap<TableName, (Instant, String)>,
    /// The foreign keys with a referential action, as [`Self::foreign_keys`] last read them from TiDB.
    cascading: Vec<ForeignKeyEdge>,
    /// The definitions that have been read since [`Self::reuse_definitions`], while its result exists.
    reused: Weak<ReusedDefinitions>,
}

impl TargetCatalog {
    pub fn new(context: &SubtaskContext) -> Self {
        Self {
            connection: context.target_connection.clone(),
            profile: Arc::clone(&context.profile),
            prefetched: HashMap::new(),
            cascading: Vec::new(),
            reused: Weak::new(),
        }
    }

    /// Completes a table model with the target's behaviour that the definition does not show: its character
    /// set support and its effective collations.
    pub fn with_server_defaults(&self, mut model: TableModel) -> TableModel {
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

    /// Reads each definition only once, until the result is dropped or [`Self::stop_reuse`] is called.
    pub fn reuse_definitions(&mut self) -> Arc<impl Send + Sync + use<>> {
        let definitions = Arc::new(ReusedDefinitions::default());
        self.reused = Arc::downgrade(&definitions);
        definitions
    }

    pub fn stop_reuse(&mut self) {
        self.reused = Weak::new();
    }

    /// Reads the definitions of these tables in one batch for later calls. Does nothing if the first table is
    /// already prefetched.
    pub async fn prefetch_definitions(&mut self, mut names: Vec<&TableName>) -> Result<(), Failure> {
        let is_fresh = |name: &&TableName| {
            self.prefetched.get(name).is_some_and(|(at, _)| at.elapsed() < MAX_PREFETCH_AGE)
        };
        if names.first().is_none_or(is_fresh) {
            return Ok(());
        }

        names.sort_unstable();
        names.dedup();
        let names = Vec::from_iter(names.into_iter().cloned());
        let results = self.read_definitions(&names).await?;

        self.prefetched.retain(|_, (at, _)| at.elapsed() < MAX_PREFETCH_AGE);
        for (name, create) in names.into_iter().zip(results) {
            if let Some(create) = create {
                self.prefetched.insert(name, (Instant::now(), create));
            }
        }
        Ok(())
    }

    /// Reads the `CREATE TABLE` statements of several tables in one batch. A missing table has none.
    pub async fn read_definitions(&mut self, names: &[TableName]) -> Result<Vec<Option<String>>, Failure> {
        let queries: Vec<String> = names.iter().map(show_create_table_sql).collect();
        let message = "cannot read the table definitions of the target";
        let results = LIST_TIMEOUT.query(message, self.connection.query_batch(&queries)).await?;
        Ok(results.into_iter().map(definition_from_result).collect())
    }

    /// Returns the `CREATE TABLE` statement of a table on the target, or `None` if the table does not exist.
    /// Consumes a prefetched definition instead of querying if it is younger than `MAX_PREFETCH_AGE`.
    pub async fn read_definition(&mut self, name: &TableName) -> Result<Option<String>, Failure> {
        match self.prefetched.remove(name) {
            Some((at, create)) if at.elapsed() < MAX_PREFETCH_AGE => Ok(Some(create)),
            _ => self.read_definition_in_zone(name, None).await,
        }
    }

    /// Returns the `CREATE TABLE` statement of a table, or `None` if the table does not exist.
    /// `set_time_zone` is a statement to run first, because TIMESTAMP defaults are printed in the session's
    /// time zone.
    pub async fn read_definition_in_zone(
        &mut self,
        name: &TableName,
        set_time_zone: Option<&str>,
    ) -> Result<Option<String>, Failure> {
        let reused = if set_time_zone.is_none() { self.reused.upgrade() } else { None };
        if let Some(known) = reused.as_ref().and_then(|reused| reused.lock().get(name).cloned()) {
            return Ok(known);
        }

        let statements = match set_time_zone {
            None => vec![show_create_table_sql(name)],
            Some(set_time_zone) => vec![
                set_time_zone.to_owned(),
                show_create_table_sql(name),
                "SET time_zone = '+00:00'".to_owned(),
            ],
        };

        let message = format!("cannot read the definition of table {name} on the target");
        let results = QUERY_TIMEOUT.query(&message, self.connection.query_batch(&statements)).await?;
        let show_create_index = if set_time_zone.is_some() { 1 } else { 0 };
        let definition = results.into_iter().nth(show_create_index).and_then(definition_from_result);

        if let Some(reused) = reused {
            reused.lock().insert(name.clone(), definition.clone());
        }
        Ok(definition)
    }

    /// Runs the queries on the target and returns all their rows in one list. A query on a missing table
    /// yields no rows. A failure gets `message` as its text.
    pub async fn query_all<T: FromRow>(&self, message: &str, queries: &[String]) -> Result<Vec<T>, Failure> {
        let work = async {
            let results = self.connection.clone().query_batch(queries).await?;
            convert_rows(results.into_iter().flatten().flatten().collect())
        };
        QUERY_TIMEOUT.query(message, work).await
    }

    /// Counts the rows of a table, up to `limit`. A missing table has none.
    pub async fn count_rows(&self, table: &TableName, limit: u64) -> Result<u64, Failure> {
        let message = format!("cannot count the rows of {table} on the target");
        LIST_TIMEOUT.query(&message, catalog::count_rows(&mut self.connection.clone(), table, limit)).await
    }

    /// Reads and parses the definition of a table on the target, or returns `None` if the table does not
    /// exist. The model keeps the spelling of `name`.
    pub async fn read_model(&mut self, name: &TableName) -> Result<Option<TableModel>, Failure> {
        let Some(create) = self.read_definition(name).await? else { return Ok(None) };
        let model =
            TableModel::parse_create(&create, SqlMode::default(), &name.schema, &TableDefaults::default())
                .map_err(|e| {
                    Failure::new(
                        Code::DdlUnparseable,
                        format!("cannot parse the definition of table {name} on the target"),
                    )
                    .workaround(UNPARSEABLE_TARGET_TABLE_WORKAROUND)
                    .without_skip()
                    .scope(Scope::Downstream)
                    .cause(e)
                })?;
        Ok(Some(self.with_server_defaults(model.renamed(name.clone()))))
    }

    /// Reads and parses the definition of a table on the target. Fails if the table does not exist.
    pub async fn read_existing_model(&mut self, name: &TableName) -> Result<TableModel, Failure> {
        self.read_model(name).await?.ok_or_else(|| {
            Failure::new(Code::LoadFailed, format!("table {name} no longer exists on the target"))
                .workaround(
                    "Find out what dropped or renamed the table on the target. Restore the table with the \
                     rows that it had and run `resume-task`, or reload the task's tables.",
                )
                .scope(Scope::Downstream)
        })
    }

    /// Lists the target's foreign keys.
    pub async fn foreign_keys(&mut self) -> Result<Vec<ForeignKeyEdge>, Failure> {
        let message = "cannot read the foreign keys of the target";
        let listed =
            LIST_TIMEOUT.query(message, catalog::list_referential_constraints(&mut self.connection)).await?;
        if !self.profile.lacks.contains(&Feature::ListedParents) {
            return Ok(listed);
        }

        // The list of this target lacks the parents' databases, so the keys are read from the definitions.
        let children: BTreeSet<_> = listed.into_iter().map(|key| key.child).collect();
        let mut keys = Vec::new();
        for child in children {
            let Some(model) = self.read_model(&child).await? else { continue };
            for key in model.foreign_keys {
                let parent =
                    TableName::new(key.parent_schema.as_ref().unwrap_or(&child.schema), key.parent_table);
                keys.push(ForeignKeyEdge { child: child.clone(), parent, cascades: key.cascades });
            }
        }

        self.cascading = keys.iter().filter(|key| key.cascades).cloned().collect();
        Ok(keys)
    }

    /// Returns the tables that foreign key cascades reach from `table`, directly or indirectly. The result is
    /// empty unless the target is TiDB, whose cascades set `ON UPDATE CURRENT_TIMESTAMP` columns. Call
    /// [`Self::foreign_keys`] first.
    pub async fn cascade_descendants(&mut self, table: &TableName) -> Result<Vec<TableModel>, Failure> {
        if self.profile.ddl != DdlTracking::Jobs {
            return Ok(Vec::new());
        }

        let mut descendants = BTreeSet::new();
        let mut parents = vec![table];
        while let Some(parent) = parents.pop() {
            let parent = parent.quoted().to_lowercase();
            for key in &self.cascading {
                if key.parent.quoted().to_lowercase() == parent && descendants.insert(key.child.clone()) {
                    parents.push(&key.child);
                }
            }
        }

        let mut models = Vec::new();
        for name in descendants {
            models.extend(self.read_model(&name).await?);
        }
        Ok(models)
    }

    /// Returns the parent columns that the foreign keys between the tables of `keys` reference.
    pub async fn referenced_columns(&self, keys: &[&ForeignKeyEdge]) -> Result<Vec<String>, Failure> {
        let message = "cannot read the referenced columns of foreign keys on the target";
        let build_sql = |ForeignKeyEdge { child, parent, .. }: &ForeignKeyEdge| {
            // Filter by the child table, because the server would otherwise open every table.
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
        let queries: Vec<String> = keys.iter().copied().map(build_sql).collect();
        self.query_all(message, &queries).await
    }
}
