//! Finds the target tables whose changes must stay in order because foreign keys connect them.
use std::collections::{HashMap, HashSet};

use dm_proto::error::Scope;
use dm_schema::{TableModel, TableName};
use dm_worker_db::{catalog::ForeignKeyEdge, failure::Failure, source};

use super::linked_tables::LinkedTables;
use crate::{
    context::SubtaskContext,
    guards::{
        cascades::{self, LostCascade, RiskyChanges},
        condition_cascades::{lost_through_dropped_keys, read_lost_to_conditions},
        with_guard_timeout,
    },
    rules::Rules,
    target_server::TargetCatalog,
};

/// A parent with more descendants does not merge its deletions, because reading their definitions would delay its rows.
const MAX_DESCENDANTS: usize = 20;

/// A lazily loaded cache of the target's foreign keys.
pub(super) struct ForeignKeys {
    /// `None` until a table needs the keys.
    graph: Option<ForeignKeyGraph>,
    /// Derived from the keys when a transaction first needs it.
    risky: Option<RiskyChanges>,
    /// Whether the target sessions have `foreign_key_checks` on.
    checked: bool,
}

struct ForeignKeyGraph {
    links: LinkedTables,
    /// The conflict token of each table's group.
    groups: HashMap<TableName, u64>,
    /// The keys with a cascading action.
    cascading: Vec<ForeignKeyEdge>,
    /// The keys that refer to each table (in lower case).
    by_parent: HashMap<TableName, Vec<ForeignKeyEdge>>,
}

impl ForeignKeyGraph {
    /// Builds the graph. Groups without a cascading key are kept only if the target's sessions have
    /// `foreign_key_checks` on, which `checked` says.
    fn new(keys: Vec<ForeignKeyEdge>, checked: bool) -> Self {
        let links = LinkedTables::new(&keys);
        let groups = links.group_tokens(keys.iter().filter(|key| checked || key.cascades));
        let cascading = keys.iter().filter(|key| key.cascades).cloned().collect();

        let mut by_parent: HashMap<_, Vec<_>> = HashMap::new();
        for key in &keys {
            by_parent.entry(key.parent.folded()).or_default().push(key.clone());
        }
        Self { links, groups, cascading, by_parent }
    }
}

impl ForeignKeys {
    /// Creates an empty cache. `checked` is whether the target sessions have `foreign_key_checks` on.
    pub(super) fn new(checked: bool) -> Self {
        Self { graph: None, risky: None, checked }
    }

    async fn graph(&mut self, definitions: &mut TargetCatalog) -> Result<&ForeignKeyGraph, Failure> {
        Ok(match &mut self.graph {
            Some(graph) => graph,
            unread => unread.insert(ForeignKeyGraph::new(definitions.foreign_keys().await?, self.checked)),
        })
    }

    /// Returns whether the `targets` of a DDL statement, which are in lower case, may take part in a foreign key.
    pub(super) fn connects(&self, targets: &[TableName]) -> bool {
        if targets.len() > 1 {
            return true;
        }
        let Some(graph) = &self.graph else { return false };
        targets.iter().any(|target| graph.by_parent.contains_key(target))
    }

    /// Works like [`LinkedTables::connected_to`] with the cached keys.
    pub(super) async fn connected_tables(
        &mut self,
        targets: &[TableName],
        definitions: &mut TargetCatalog,
    ) -> Result<Vec<TableName>, Failure> {
        Ok(self.graph(definitions).await?.links.connected_to(targets))
    }

    /// Clears the cache, because DDL may have changed the keys.
    pub(super) fn invalidate(&mut self) {
        self.graph = None;
        self.risky = None;
    }

    /// Forgets what depends on the columns of the keys' tables, but keeps the keys.
    pub(super) fn invalidate_columns(&mut self) {
        self.risky = None;
    }

    /// Returns the updates and deletes of parent tables whose cascading actions the target would miss because
    /// of the task's filters. The result is cached.
    pub(super) async fn risky_changes(
        &mut self,
        context: &SubtaskContext,
        rules: &Rules,
        definitions: &mut TargetCatalog,
    ) -> Result<&RiskyChanges, Failure> {
        if self.risky.is_none() {
            let keys = self.graph(definitions).await?;
            let finding = find_risky_changes(&keys.cascading, context, rules);
            self.risky = Some(
                with_guard_timeout(Scope::Upstream, "cannot read the foreign keys of the source", finding)
                    .await?,
            );
        }
        Ok(self.risky.get_or_insert_default())
    }

    /// Returns the conflict token that `target` shares with the tables connected to it by foreign keys, or
    /// `None` if its changes need no ordering against other tables.
    pub(super) async fn group_token(
        &mut self,
        target: &TableName,
        definitions: &mut TargetCatalog,
    ) -> Result<Option<u64>, Failure> {
        Ok(self.graph(definitions).await?.groups.get(&target.folded()).copied())
    }

    /// Reads the definitions of the tables that a deletion in `target` can change or has to check. Returns `None` if they
    /// are too many or unreadable, or if the keys reach a table twice. That only costs speed. Call
    /// [`Self::group_token`] first.
    pub(super) async fn read_descendants(
        &self,
        target: &TableName,
        definitions: &mut TargetCatalog,
    ) -> Option<Vec<TableModel>> {
        let graph = self.graph.as_ref()?;
        let mut names = Vec::new();
        let mut parents = vec![target];
        while let Some(parent) = parents.pop() {
            for key in graph.by_parent.get(&parent.folded()).into_iter().flatten() {
                if names.len() == MAX_DESCENDANTS || names.contains(&&key.child) {
                    return None;
                }
                names.push(&key.child);
                if key.cascades {
                    parents.push(&key.child);
                }
            }
        }

        let mut models = Vec::new();
        for name in names {
            match definitions.read_model(name).await {
                Ok(model) => models.push(model?),
                Err(error) => {
                    tracing::debug!(%target, %error, "not merging cascading deletions");
                    return None;
                }
            }
        }
        Some(models)
    }

    /// Returns the indexes of the source columns that cascading keys on the target refer to. Returns `None`
    /// if there is no such key. Call [`Self::group_token`] first, which loads
    /// the keys.
    pub(super) async fn referenced_columns(
        &self,
        source: &TableModel,
        target: &TableName,
        definitions: &TargetCatalog,
    ) -> Result<Option<Vec<usize>>, Failure> {
        let cascading = self.graph.iter().flat_map(|graph| &graph.cascading);
        let keys: Vec<_> = cascading.filter(|key| key.parent.folded() == target.folded()).collect();
        if keys.is_empty() {
            return Ok(None);
        }
        let columns = definitions.referenced_columns(&keys).await?;
        Ok(Some(columns.iter().filter_map(|name| source.column_index(name)).collect()))
    }

    /// Returns whether the target sessions have `foreign_key_checks` on.
    pub(super) fn checks_enabled(&self) -> bool {
        self.checked
    }
}

/// Finds the updates and deletes of parent tables whose cascading actions the target would miss because of
/// the task's filters. `target_keys` has the cascading keys on the target.
///
/// The source's catalog may be ahead of the stream, whereas the target's keys are those of the stream's
/// position. The target therefore decides which tables have a cascading key, and the source supplies the
/// actions.
async fn find_risky_changes(
    target_keys: &[ForeignKeyEdge],
    context: &SubtaskContext,
    rules: &Rules,
) -> Result<RiskyChanges, Failure> {
    let subtask = &context.subtask;
    let only_selects_tables = subtask.routes.is_empty()
        && subtask.filters.is_empty()
        && subtask.expressions.is_empty()
        && rules.where_condition().is_none()
        && !rules.transform.has_conditions();
    let suspects: Vec<_> = target_keys
        .iter()
        .filter(|key| rules.may_write_to(&key.child) && !(only_selects_tables && rules.migrates(&key.parent)))
        .collect();
    if suspects.is_empty() {
        return Ok(RiskyChanges::default());
    }

    let mut source = source::connect(&context.source).await?;
    let source_keys = cascades::read_cascading_keys(&mut source).await?;
    let children: HashSet<TableName> = suspects.iter().map(|key| key.child.folded()).collect();
    let mut lost = cascades::lost_to_filters(&source_keys, subtask, rules);
    lost.extend(read_lost_to_conditions(&mut source, &source_keys, rules).await?);
    lost.retain(
        |one| matches!(rules.target_of(&one.child), Ok(Some(child)) if children.contains(&child.folded())),
    );

    lost.extend(lost_through_dropped_keys(&suspects, &source_keys, rules));

    let parents: HashSet<TableName> = source_keys.iter().map(|key| key.parent.folded()).collect();
    for ForeignKeyEdge { child, parent, .. } in suspects {
        if !rules.migrates(parent) && !rules.may_write_to(parent) && !parents.contains(&parent.folded()) {
            lost.extend(LostCascade::for_excluded_parent(child, parent));
        }
    }
    Ok(RiskyChanges::new(&lost, &source_keys, rules))
}
