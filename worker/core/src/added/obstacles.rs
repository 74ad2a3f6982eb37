//! Finds reasons why added tables cannot be loaded while the task's other tables are at an earlier binlog
//! position.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName, ddl::DdlStatement};
use dm_worker_db::{
    catalog::{self, ForeignKeyEdge, Occupancy},
    connection::QueryTimeout,
    failure::{Failure, from_mysql},
    server::ServerInfo,
};
use mysql_async::Conn;

use super::rule_change::{AffectedTables, RuleChange, objects_changed_by};
use crate::{
    checkpoint::reload_instructions, context::foreign_key_checks, rules::Rules, transaction::abbreviate_sql,
};

/// The workaround for an obstacle in the unread part of the binlog.
pub(super) const CATCH_UP_WORKAROUND: &str = "Start the task with its previous block-allow-list, wait until `query-status` reports `synced`, and then \
 add the tables.";

const OCCUPANCY_TIMEOUT: QueryTimeout =
    QueryTimeout::target(Duration::from_secs(30)).with_code(Code::LoadFailed);

/// A reason why the added tables cannot be loaded.
pub(super) struct LoadObstacle {
    pub reason: String,
    pub remedy: Remedy,
}

/// What the operator can do about a [`LoadObstacle`].
pub(super) enum Remedy {
    /// Load all tables of the task again.
    ReloadTask,
    Other(String),
}

impl Remedy {
    /// Returns the text for the workaround of an error.
    pub(super) fn into_text(self) -> String {
        match self {
            Self::ReloadTask => reload_instructions().to_owned(),
            Self::Other(text) => text,
        }
    }
}

/// The added tables, each with its name on the target.
pub(super) struct LoadCandidates<'a> {
    pub rules: &'a RuleChange,
    targets: BTreeMap<TableName, TableName>,
}

impl<'a> LoadCandidates<'a> {
    /// Resolves the target name of each added table under the new rules.
    pub(super) fn new(rules: &'a RuleChange, tables: &BTreeSet<TableName>) -> Result<Self, Failure> {
        let mut targets = BTreeMap::new();
        for name in tables {
            targets.extend(rules.newer.target_of(name)?.map(|to| (name.clone(), to)));
        }
        Ok(Self { rules, targets })
    }

    /// Returns why the added tables cannot be loaded yet, if a DDL statement that is still to be replicated
    /// affects both an added and a previously migrated table, directly or through a shared target table.
    /// Replication would execute it on rows that were copied after it ran on the source.
    pub(super) fn statement_obstacle(&self, statement: &[DdlStatement]) -> Option<LoadObstacle> {
        let merged_with = |name: &TableName| {
            let target = self.rules.previous.target_of(name).ok()??;
            self.targets.iter().find(|(_, to)| may_be_same_table(to, &target)).map(|(added, _)| added)
        };
        let added = match self.rules.affected_tables(statement, &self.rules.newer, self.targets.keys()) {
            AffectedTables::Both(added) => added,
            AffectedTables::Others => statement.iter().flat_map(objects_changed_by).find_map(merged_with)?,
            AffectedTables::Added => return None,
        };

        let sql =
            abbreviate_sql(&statement.iter().map(DdlStatement::canonical).collect::<Vec<_>>().join("; "));
        let reason = format!(
            "a DDL statement that is not yet replicated affects both {added} and previously migrated \
             tables: {sql}"
        );
        Some(LoadObstacle { reason, remedy: Remedy::Other(CATCH_UP_WORKAROUND.to_owned()) })
    }

    /// Returns an obstacle if a task setting would exclude an added table from the load.
    pub(super) fn setting_obstacle(&self) -> Option<LoadObstacle> {
        let name = self.targets.keys().find(|name| !self.rules.newer.selects_for_load(name))?;
        let remedy =
            Remedy::Other("Also list the added tables in `extra-args` of the `mydumpers` block.".to_owned());
        Some(LoadObstacle { reason: format!("`extra-args` excludes {name} from the copy"), remedy })
    }

    /// Returns an obstacle if the target enforces a foreign key of a previously migrated table to an added table. The child
    /// would miss the actions of the parent rows that are not copied yet.
    pub(super) async fn foreign_key_obstacle(
        &self,
        source: &mut Conn,
        identity: &ServerInfo,
        subtask: &SubtaskConfig,
    ) -> Result<Option<LoadObstacle>, Failure> {
        let checked = foreign_key_checks(subtask);
        if identity.logs_cascades() && !checked {
            return Ok(None);
        }

        let keys = catalog::list_foreign_keys(source).await;
        let keys = keys
            .map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the foreign keys from the source"))?;

        let breaks_order = |key: &&ForeignKeyEdge| {
            let is_enforced = checked || key.cascades;
            is_enforced && self.targets.contains_key(&key.parent) && self.rules.previous.migrates(&key.child)
        };
        let Some(ForeignKeyEdge { child, parent, .. }) = keys.iter().find(breaks_order) else {
            return Ok(None);
        };
        Ok(Some(LoadObstacle {
            reason: format!(
                "the target enforces a foreign key of {child} to {parent}, so \
                 the parent must be copied before its child"
            ),
            remedy: Remedy::ReloadTask,
        }))
    }

    /// Returns an obstacle if the target contains rows that may be an earlier copy of an added table.
    pub(super) async fn existing_rows_obstacle(
        &self,
        target: &mut Conn,
        source_tables: &[TableName],
        others: &[SubtaskConfig],
        previously_migrated: &BTreeSet<TableName>,
        keeps_target_rows: bool,
    ) -> Result<Option<LoadObstacle>, Failure> {
        let others: Vec<Rules> = others.iter().map(Rules::new).collect::<Result<_, _>>()?;
        let routed = self.rules.previous.routed_tables(source_tables.iter())?;

        let mut non_empty = BTreeSet::new();
        for (name, to) in &self.targets {
            if target_occupancy(target, to).await? != Occupancy::HasRows {
                continue;
            }

            let merged = routed.iter().any(|(_, routed)| may_be_same_table(routed, to))
                || others.iter().any(|rules| rules.may_write_to(to));
            if !merged {
                // An earlier copy of a previously migrated table has missed changes, so its rows must not be kept.
                let is_kept = keeps_target_rows
                    && !previously_migrated.contains(name)
                    && has_identity_key(target, to).await?;
                if !is_kept {
                    non_empty.insert(to.quoted());
                }
            } else if previously_migrated.contains(name) || !has_identity_key(target, to).await? {
                let reason = format!(
                    "target table {to} may contain an earlier copy of {name} mixed with rows of other tables"
                );
                return Ok(Some(LoadObstacle { reason, remedy: Remedy::ReloadTask }));
            }
        }
        if non_empty.is_empty() {
            return Ok(None);
        }

        let non_empty = Vec::from_iter(non_empty).join(", ");
        Ok(Some(LoadObstacle {
            reason: format!("the target already has rows in {}", abbreviate_sql(&non_empty)),
            remedy: Remedy::Other(format!(
                "If these rows are an earlier copy, first run this on the target: DROP TABLE {non_empty};"
            )),
        }))
    }
}

/// Returns whether a target table has a key that identifies its rows. Without such a key, rows from an
/// abandoned load would be duplicated silently.
async fn has_identity_key(target: &mut Conn, table: &TableName) -> Result<bool, Failure> {
    let message = format!("cannot read the definition of table {table} from the target");
    let create = catalog::show_create(target, "TABLE", &table.quoted()).await;
    let create = create.map_err(|e| from_mysql(&e, Scope::Downstream, message))?.unwrap_or_default();
    let model =
        TableModel::parse_create(&create, SqlMode::default(), &table.schema, &TableDefaults::default());
    Ok(model.is_ok_and(|model| model.identity_key().is_some()))
}

/// Returns whether two names may refer to the same target table, which may be case-insensitive.
pub(super) fn may_be_same_table(a: &TableName, b: &TableName) -> bool {
    a.folded() == b.folded()
}

/// Checks whether a target table exists and contains rows.
pub(super) async fn target_occupancy(conn: &mut Conn, table: &TableName) -> Result<Occupancy, Failure> {
    let message = format!("cannot check whether table {table} is empty on the target");
    OCCUPANCY_TIMEOUT.query(&message, catalog::table_occupancy(conn, &table.quoted())).await
}
