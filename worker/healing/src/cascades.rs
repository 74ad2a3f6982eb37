//! Counts the rows that the unapplied deletes in a table's ancestors remove from it through `ON DELETE CASCADE`.
//!
//! The binlog does not have these rows. The target does, or else the backlog inserts them, so the deleted keys identify
//! them. Wherever the count is inexact it is too high, because healing must not stop for the task's own rows.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_binlog::{RowsEvent, RowsKind, Value};
use dm_schema::{TableModel, TableName, TypeKind, quote_identifier};
use dm_worker_core::{context::SubtaskContext, tables::TableRegistry, target_server::TargetCatalog};
use dm_worker_db::failure::Failure;

/// The limit of the key values that are kept in memory and sent in one query. Beyond it, the count is unknown.
const MAX_KEY_BYTES: usize = 1 << 20;
/// The limit of the foreign keys that the query follows. Beyond it, the count is unknown.
const MAX_FOREIGN_KEYS: usize = 32;

/// A foreign key with `ON DELETE CASCADE`, between tables of the target.
struct Cascade {
    child: TableName,
    columns: Vec<String>,
    parent: TableName,
    referenced: Vec<String>,
    /// The row constructors of the parent rows that the backlog deletes, or moves to where a delete may reach them.
    deleted: BTreeSet<String>,
}

/// The effect of the backlog on one target table.
pub(crate) struct PendingCascades {
    table: TableName,
    /// The foreign keys of the table and of its ancestors.
    cascades: Vec<Cascade>,
    /// The foreign key values of each row that the backlog inserts or gives another parent.
    attached_rows: Vec<Vec<String>>,
    /// The definitions of the source tables, by their name and their number of columns.
    models: BTreeMap<(TableName, usize), Option<Arc<TableModel>>>,
    key_bytes: usize,
    has_deletes: bool,
    is_unknown: bool,
}

impl PendingCascades {
    /// Reads the foreign keys of `table` and of its ancestors from the target.
    pub(crate) async fn new(registry: &mut TableRegistry, table: &TableName) -> Result<Self, Failure> {
        let mut cascades: Vec<Cascade> = Vec::new();
        let mut seen = BTreeSet::from([table.folded()]);
        let mut unread = vec![table.clone()];

        while let Some(child) = unread.pop() {
            let Some(model) = registry.servers.target.read_model(&child).await? else { continue };

            for key in &model.foreign_keys {
                let Some(referenced) = key.columns_of_delete_cascade() else { continue };
                let parent =
                    TableName::new(key.parent_schema.as_ref().unwrap_or(&child.schema), &key.parent_table);

                if seen.insert(parent.folded()) {
                    unread.push(parent.clone());
                }
                cascades.push(Cascade {
                    child: child.clone(),
                    columns: key.columns.clone(),
                    parent,
                    referenced,
                    deleted: BTreeSet::new(),
                });
            }
        }

        Ok(Self {
            table: table.clone(),
            is_unknown: cascades.len() > MAX_FOREIGN_KEYS,
            cascades,
            attached_rows: Vec::new(),
            models: BTreeMap::new(),
            key_bytes: 0,
            has_deletes: false,
        })
    }

    /// Records an unapplied event of table `source`, which is routed to `target`. `is_counted` means that the count of the
    /// source's rows includes its transaction.
    pub(crate) async fn observe(
        &mut self,
        registry: &mut TableRegistry,
        source: &TableName,
        target: &TableName,
        rows: &RowsEvent<'_>,
        is_counted: bool,
    ) -> Result<(), Failure> {
        let is_parent = self.cascades.iter().any(|key| is_same(&key.parent, target));
        let is_table = is_same(&self.table, target) && !self.cascades.is_empty();

        self.has_deletes |= is_parent && rows.kind == RowsKind::Delete;
        // A new row of a parent cannot cause a cascade.
        let is_relevant = is_table || (is_parent && rows.kind != RowsKind::Write);
        if self.is_unknown || !is_relevant {
            return Ok(());
        }

        let layout = (source.clone(), rows.table.columns.len());
        if !self.models.contains_key(&layout) {
            let model = logged_model(registry, source, rows).await?;
            self.models.insert(layout.clone(), model.map(Arc::new));
        }

        let model = self.models.get(&layout).cloned().flatten();
        let recorded = model.and_then(|model| self.record_rows(&model, target, rows, is_counted));
        self.is_unknown = recorded.is_none() || self.key_bytes > MAX_KEY_BYTES;
        Ok(())
    }

    /// Records the parent keys that an event deletes or changes, and the rows that it attaches to a parent.
    /// Returns `None` if an image lacks a key, or has a value that cannot be written as a literal here.
    fn record_rows(
        &mut self,
        model: &TableModel,
        target: &TableName,
        rows: &RowsEvent<'_>,
        is_counted: bool,
    ) -> Option<()> {
        let mut cursor = rows.cursor(&model.column_hints());
        while let Some(row) = cursor.advance().ok()? {
            let before = row.before.as_deref();
            let after = row.after.as_deref();
            let is_moved = before
                .zip(after)
                .is_some_and(|(before, after)| self.changes_keys(model, target, before, after));

            if let Some(before) = before
                && (after.is_none() || is_moved)
            {
                for key in self.cascades.iter_mut().filter(|key| is_same(&key.parent, target)) {
                    for image in [Some(before), after].into_iter().flatten() {
                        let values = row_constructor(model, &key.referenced, image)?;
                        self.key_bytes += values.len();
                        key.deleted.insert(values);
                    }
                }
            }

            if let Some(after) = after
                && is_same(&self.table, target)
                && (is_moved || (before.is_none() && is_counted))
            {
                let own_keys = self.cascades.iter().filter(|key| is_same(&key.child, target));
                let parents: Vec<String> =
                    own_keys.map(|key| row_constructor(model, &key.columns, after)).collect::<Option<_>>()?;
                self.key_bytes += parents.iter().map(String::len).sum::<usize>();
                self.attached_rows.push(parents);
            }
        }
        Some(())
    }

    /// Returns whether an UPDATE changes a column on either side of a foreign key.
    fn changes_keys(
        &self,
        model: &TableModel,
        table: &TableName,
        before: Image<'_>,
        after: Image<'_>,
    ) -> bool {
        let own = self.cascades.iter().filter(|key| is_same(&key.child, table)).flat_map(|key| &key.columns);
        let referenced =
            self.cascades.iter().filter(|key| is_same(&key.parent, table)).flat_map(|key| &key.referenced);

        let is_changed = |index: usize| {
            let is_logged = after.get(index).is_some_and(Option::is_some);
            is_logged && after.get(index) != before.get(index)
        };
        own.chain(referenced).filter_map(|name| model.column_index(name)).any(is_changed)
    }

    /// Returns how many rows the cascades remove at most, or `None` if that is unknown.
    pub(crate) async fn count_removed_rows(&self, context: &SubtaskContext) -> Result<Option<u64>, Failure> {
        if !self.has_deletes {
            return Ok(Some(0));
        }
        if self.is_unknown {
            return Ok(None);
        }

        let Some(condition) = self.removal_condition(&self.table, &[]) else { return Ok(None) };

        let sql = format!("SELECT COUNT(*) FROM {} WHERE {condition}", self.table.quoted());
        let message = format!("cannot count the rows of {} that pending cascades remove", self.table);
        let existing: Vec<u64> = TargetCatalog::new(context).query_all(&message, &[sql]).await?;

        Ok(Some(existing.iter().sum::<u64>() + self.count_removed_new_rows()))
    }

    /// Returns the condition for the present rows of `table` that a cascade reaches. `descendants` holds the tables
    /// through which the recursion has come. Returns `None` if `table` is among them, so that the keys form a cycle.
    fn removal_condition(&self, table: &TableName, descendants: &[&TableName]) -> Option<String> {
        if descendants.iter().any(|descendant| is_same(descendant, table)) {
            return None;
        }
        let mut terms = vec!["FALSE".to_owned()];

        for key in self.cascades.iter().filter(|key| is_same(&key.child, table)) {
            let columns = column_list(&key.columns);
            if !key.deleted.is_empty() {
                let deleted = Vec::from_iter(key.deleted.iter().cloned()).join(",");
                terms.push(format!("({columns}) IN ({deleted})"));
            }

            if self.has_deleted_ancestor(&key.parent) {
                let inner = self.removal_condition(&key.parent, &[descendants, &[table]].concat())?;
                let parents = format!("SELECT {} FROM {}", column_list(&key.referenced), key.parent.quoted());
                terms.push(format!("({columns}) IN ({parents} WHERE {inner})"));
            }
        }

        Some(terms.join(" OR "))
    }

    /// Counts the rows that the backlog attaches to a parent which a delete may reach.
    fn count_removed_new_rows(&self) -> u64 {
        let own_keys = Vec::from_iter(self.cascades.iter().filter(|key| is_same(&key.child, &self.table)));

        // Strings, which are written as `X'..'`, can be equal in a collation although their bytes differ. A row with a
        // string key therefore counts as removed if any of the parent's rows is deleted.
        let is_exact = |values: &str| !values.contains('X');
        let is_removed = |(key, values): (&&Cascade, &String)| {
            self.has_deleted_ancestor(&key.parent)
                || key.deleted.contains(values)
                || (!key.deleted.is_empty() && !is_exact(values))
        };

        let removed =
            self.attached_rows.iter().filter(|parents| own_keys.iter().zip(*parents).any(is_removed));
        removed.count() as u64
    }

    /// Returns whether a cascade may remove rows of `table`.
    fn has_deleted_ancestor(&self, table: &TableName) -> bool {
        let mut seen = BTreeSet::new();
        let mut children = vec![table];

        while let Some(child) = children.pop() {
            for key in self.cascades.iter().filter(|key| is_same(&key.child, child)) {
                if !key.deleted.is_empty() {
                    return true;
                }
                if seen.insert(key.parent.folded()) {
                    children.push(&key.parent);
                }
            }
        }

        false
    }
}

type Image<'r> = &'r [Option<Value<'r>>];

fn is_same(one: &TableName, other: &TableName) -> bool {
    one.folded() == other.folded()
}

fn column_list(names: &[String]) -> String {
    Vec::from_iter(names.iter().map(|name| quote_identifier(name))).join(",")
}

/// Returns the definition with which an event was logged: that of the checkpoint, or else the source's current one.
async fn logged_model(
    registry: &mut TableRegistry,
    source: &TableName,
    rows: &RowsEvent<'_>,
) -> Result<Option<TableModel>, Failure> {
    let fits = |model: &TableModel| model.column_hints().len() == rows.table.columns.len();
    let stored = registry.tracker.get(source).map(|stored| stored.model()).transpose()?;

    if stored.as_ref().is_some_and(fits) {
        return Ok(stored);
    }

    Ok(registry.servers.source_model(source).await?.filter(fits))
}

/// Formats the values of `columns` as in `(1,X'61')`.
fn row_constructor(model: &TableModel, columns: &[String], image: Image<'_>) -> Option<String> {
    let mut literals = Vec::new();
    for name in columns {
        let column = model.column(name)?;
        literals.push(match image.get(model.column_index(name)?)?.as_ref()? {
            Value::Null => "NULL".to_owned(),
            Value::Int(number) => number.to_string(),
            Value::UInt(number) => number.to_string(),
            Value::Bytes(bytes) => {
                let digits = String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
                match (&column.charset, column.ty.kind) {
                    // The binlog omits the trailing zeros of a BINARY value, so the literal is padded again.
                    (_, TypeKind::Binary) => {
                        format!("X'{digits:0<width$}'", width = 2 * column.ty.length.unwrap_or(1) as usize)
                    }
                    (_, TypeKind::VarBinary) => format!("X'{digits}'"),
                    (Some(charset), _) => format!("_{charset} X'{digits}'"),
                    (None, _) => return None,
                }
            }
            _ => return None,
        });
    }

    Some(format!("({})", literals.join(",")))
}
