//! What keeps added tables from being loaded while the task's other tables stand at an earlier position of the binlog.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName, ddl::DdlStatement};
use mysql_async::Conn;

use super::addition::{Addition, Changed, changed_by};
use crate::{
    catalog::{self, Occupancy},
    checkpoint::reload_advice::load_anew,
    connection::QueryTimeout,
    context::foreign_key_checks,
    failure::{Failure, from_mysql},
    rules::Rules,
    source::SourceIdentity,
    transaction::text::short,
};

/// The remedy where the obstacle is in the part of the binlog that the task has still to read.
pub const CATCH_UP: &str = "Please start the task with its former block-allow-list, wait until `query-status` says `synced`, and add the tables then.";

const OCCUPANCY_TIMEOUT: QueryTimeout =
    QueryTimeout::target(Duration::from_secs(30)).with_code(Code::LoadFailed);

pub struct Obstacle {
    pub why: String,
    pub remedy: Remedy,
}

/// What the operator can do about an [`Obstacle`].
pub enum Remedy {
    /// Load all tables of the task again.
    ReloadTask,
    Other(String),
}

impl Remedy {
    /// Returns the text for the workaround of an error.
    pub fn into_text(self) -> String {
        match self {
            Self::ReloadTask => load_anew().to_owned(),
            Self::Other(text) => text,
        }
    }
}

/// The added tables, each with its name at the target.
pub struct Candidates<'a> {
    pub rules: &'a Addition,
    targets: BTreeMap<TableName, TableName>,
}

impl<'a> Candidates<'a> {
    pub fn new(rules: &'a Addition, tables: &BTreeSet<TableName>) -> Result<Self, Failure> {
        let mut targets = BTreeMap::new();
        for name in tables {
            targets.extend(rules.newer.target_of(name)?.map(|to| (name.clone(), to)));
        }
        Ok(Self { rules, targets })
    }

    /// A statement that the stream would execute over rows which were copied after it.
    pub fn statement(&self, statement: &[DdlStatement]) -> Option<Obstacle> {
        let merged_with = |name: &TableName| {
            let target = self.rules.former.target_of(name).ok()??;
            self.targets.iter().find(|(_, to)| same(to, &target)).map(|(added, _)| added)
        };
        let added = match self.rules.changed(statement, &self.rules.newer, self.targets.keys()) {
            Changed::Both(added) => added,
            Changed::Others => statement.iter().flat_map(changed_by).find_map(merged_with)?,
            Changed::Added => return None,
        };
        let sql = short(&statement.iter().map(DdlStatement::canonical).collect::<Vec<_>>().join("; "));
        let why = format!(
            "the task has still to execute a statement that concerns {added} and tables that it had before: {sql}"
        );
        Some(Obstacle { why, remedy: Remedy::Other(CATCH_UP.to_owned()) })
    }

    /// A setting of the task under which the load would leave a table out, or the stream would write over what it has copied. `all`: the
    /// source's tables.
    pub fn setting(&self, subtask: &SubtaskConfig, all: &[TableName]) -> Result<Option<Obstacle>, Failure> {
        if let Some(name) = self.targets.keys().find(|name| !self.rules.newer.copies(name)) {
            let remedy = Remedy::Other(
                "Please name the added tables in `extra-args` of the `mydumpers` block, too.".to_owned(),
            );
            return Ok(Some(Obstacle { why: format!("`extra-args` leaves {name} out of the copy"), remedy }));
        }
        let fed = self.rules.former.feeders(all.iter().filter(|_| subtask.syncer.safe_mode))?;
        Ok(self.targets.values().find(|to| fed.iter().any(|(_, fed)| same(fed, to))).map(|to| Obstacle {
            why: format!("in safe mode earlier changes of another shard could replace copied rows of {to}"),
            remedy: Remedy::Other(
                "Please take `safe-mode` out of the task until it is `synced` with the added tables."
                    .to_owned(),
            ),
        }))
    }

    /// A foreign key on which the target acts: an earlier change of one table would meet later rows of the other.
    pub async fn foreign_key(
        &self,
        source: &mut Conn,
        identity: &SourceIdentity,
        subtask: &SubtaskConfig,
    ) -> Result<Option<Obstacle>, Failure> {
        let checked = foreign_key_checks(subtask);
        if identity.logs_cascades() && !checked {
            return Ok(None);
        }
        let keys = catalog::foreign_keys(source).await;
        let keys =
            keys.map_err(|e| from_mysql(&e, Scope::Upstream, "fail to read the foreign keys of the source"))?;
        let joins = |added, other| self.targets.contains_key(added) && self.rules.former.migrates(other);
        let mut acting = keys.iter().filter(|(_, _, cascades)| checked || *cascades);
        Ok(acting.find(|(a, b, _)| joins(a, b) || joins(b, a)).map(|(child, parent, _)| Obstacle {
            why: format!("the target acts on a foreign key of {child} to {parent}, and both have to be copied at one moment"),
            remedy: Remedy::ReloadTask,
        }))
    }

    /// Rows at the target that may be those of an added table from an earlier time. `all`: the source's tables; `met`: those that the task
    /// has had once.
    pub async fn former_rows(
        &self,
        target: &mut Conn,
        all: &[TableName],
        others: &[SubtaskConfig],
        met: &BTreeSet<TableName>,
    ) -> Result<Option<Obstacle>, Failure> {
        let others: Vec<Rules> = others.iter().map(Rules::new).collect::<Result<_, _>>()?;
        let fed = self.rules.former.feeders(all.iter())?;
        let mut filled = BTreeSet::new();
        for (name, to) in &self.targets {
            if target_occupancy(target, to).await? != Occupancy::HasRows {
                continue;
            }
            let merged =
                fed.iter().any(|(_, fed)| same(fed, to)) || others.iter().any(|rules| rules.may_feed(to));
            if !merged {
                filled.insert(to.quoted());
            } else if met.contains(name) || !has_key(target, to).await? {
                let why =
                    format!("{to} may have rows of {name} from an earlier time among those of other tables");
                return Ok(Some(Obstacle { why, remedy: Remedy::ReloadTask }));
            }
        }
        let filled = Vec::from_iter(filled).join(", ");
        Ok((!filled.is_empty()).then(|| Obstacle {
            why: format!("the target has rows in {}", short(&filled)),
            remedy: Remedy::Other(format!("If these rows are an earlier copy, please execute this at the target first: DROP TABLE {filled};")),
        }))
    }
}

/// Without one, rows that a load has left there which was given up would come a second time, unseen.
async fn has_key(target: &mut Conn, table: &TableName) -> Result<bool, Failure> {
    let message = format!("cannot read the definition of table {table} from the target");
    let create = catalog::show_create(target, "TABLE", &table.quoted()).await;
    let create = create.map_err(|e| from_mysql(&e, Scope::Downstream, message))?.unwrap_or_default();
    let model =
        TableModel::parse_create(&create, SqlMode::default(), &table.schema, &TableDefaults::default());
    Ok(model.is_ok_and(|model| model.identity_key().is_some()))
}

/// Whether two names may mean one table of the target.
pub fn same(a: &TableName, b: &TableName) -> bool {
    a.schema.eq_ignore_ascii_case(&b.schema) && a.table.eq_ignore_ascii_case(&b.table)
}

/// Checks whether a target table exists and contains rows.
pub async fn target_occupancy(conn: &mut Conn, table: &TableName) -> Result<Occupancy, Failure> {
    let message = format!("cannot check whether table {table} is empty on the target");
    OCCUPANCY_TIMEOUT.query(&message, catalog::table_occupancy(conn, &table.quoted())).await
}
