//! A statement together with the source's definitions before and after it.
use dm_schema::{
    SqlMode, TableModel, TableName,
    ddl::{DdlKind, DdlStatement, Rewritten, TableObjects},
    reshape::Strictness,
};
use dm_worker_core::{
    checkpoint::{StoredOnlineDdl, StoredTable},
    tables::SchemaTracker,
};

/// The effect of one statement on its table on the source. A definition is `None` if it is unknown, or does not exist.
pub(crate) struct TableChange<'a> {
    pub part: &'a DdlStatement,
    pub before: Option<TableModel>,
    pub after: Option<TableModel>,
    pub strictness: Strictness,
    /// Whether an online schema change has copied the rows, which omits those that violate a new unique key.
    pub is_online: bool,
}

impl<'a> TableChange<'a> {
    /// Describes an ordinary statement. `before` is the definition of its subject at this position of the binlog.
    pub(crate) fn new(
        catalog: &SchemaTracker,
        part: &'a DdlStatement,
        mode: SqlMode,
        before: Option<&StoredTable>,
    ) -> Self {
        let is_strict = mode.is_strict() && !part.ignores_duplicates();
        let strictness = if is_strict { Strictness::Strict } else { Strictness::Unknown };
        let mut change = Self { part, before: None, after: None, strictness, is_online: false };

        match part.kind {
            DdlKind::CreateTable => change.after = created_model(catalog, part, mode),
            DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => {
                change.before = before.and_then(|table| table.model().ok());
                change.after = change.before.as_ref().and_then(|model| altered_model(model, part, mode));
            }
            _ => {}
        }
        change
    }

    /// Describes the `statements` that an online schema change replays, each with its `sql_mode`. `original` is the
    /// table before the first of them.
    pub(crate) fn of_replay(
        statements: &'a [(DdlStatement, u64)],
        original: Option<TableModel>,
    ) -> Vec<Self> {
        let mut changes = Vec::new();
        let mut current = original;
        for (part, mode) in statements {
            let before = current;
            current = before.as_ref().and_then(|model| altered_model(model, part, SqlMode::from_bits(*mode)));
            // The tools copy the rows with INSERT IGNORE, which is never strict.
            changes.push(Self {
                part,
                before,
                after: current.clone(),
                strictness: Strictness::Unknown,
                is_online: true,
            });
        }
        changes
    }
}

/// Returns the table `real` as it was before its online schema change. `included` returns whether a stored definition
/// was read after the swap.
pub(crate) fn model_before_swap(
    catalog: &SchemaTracker,
    real: &TableName,
    change: Option<&StoredOnlineDdl>,
    included: impl Fn(&StoredTable) -> bool,
) -> Option<TableModel> {
    // The tools create the shadow table as a copy, so it shows an original whose definition is not tracked.
    let initial = change.and_then(|change| change.shadow.initial.as_deref());
    let stored = catalog.get(real).into_iter().chain(initial).find(|table| !included(table))?;
    Some(stored.model().ok()?.renamed(real.clone()))
}

fn created_model(catalog: &SchemaTracker, part: &DdlStatement, mode: SqlMode) -> Option<TableModel> {
    let name = part.subject()?;
    let stored = StoredTable {
        mode: mode.for_canonical_sql().bits(),
        charset: catalog.charset(&name.schema).unwrap_or_default().to_owned(),
        ..StoredTable::from_create(name, part.canonical().to_owned())
    };
    stored.model().ok()
}

fn altered_model(before: &TableModel, part: &DdlStatement, mode: SqlMode) -> Option<TableModel> {
    let mut after = before.clone();
    let mode = mode.for_canonical_sql();
    match TableObjects::from_model(before.clone()).resolve_conditions(part.canonical()) {
        Rewritten::Unchanged => after.apply_alter(part.canonical(), mode).ok()?,
        Rewritten::Text(sql) => after.apply_alter(&sql, mode).ok()?,
        Rewritten::Empty => {}
    }
    Some(after)
}
