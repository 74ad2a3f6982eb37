//! Referential actions for a target that runs them as ordinary UPDATE statements.
//!
//! InnoDB leaves `ON UPDATE CURRENT_TIMESTAMP` columns alone when a foreign key changes a child row. TiDB sets them. So
//! the worker changes such child rows itself, with foreign key checks off, before it changes the parent row. The
//! target's own action then finds no rows.

use crate::{
    lex::tokenize,
    model::{ForeignKey, TableModel},
    name::TableName,
    quote::quote_identifier,
    sql_mode::SqlMode,
};

/// InnoDB fails a statement whose cascades are nested more deeply, so the source has logged none.
const MAX_DEPTH: usize = 15;
/// Limits the work for one row where several cycles of `ON DELETE CASCADE` multiply the paths.
const MAX_PATHS: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReferentialAction {
    Restrict,
    Cascade,
    SetNull,
}

/// One foreign key. Names are quoted, and column names are in lower case.
#[derive(Debug, Clone)]
pub(crate) struct ForeignKeyLink {
    parent: String,
    pub child: String,
    pub referenced: Vec<String>,
    pub columns: Vec<String>,
    pub on_delete: ReferentialAction,
    on_update: ReferentialAction,
    /// The child's `ON UPDATE CURRENT_TIMESTAMP` columns.
    timestamps: Vec<String>,
    /// Whether updating child rows may set a timestamp in the child or its descendants.
    update_matters: bool,
    /// Whether deleting parent rows may set such a timestamp.
    delete_matters: bool,
}

impl ForeignKey {
    /// Returns the referenced columns if the key has `ON DELETE CASCADE`.
    pub fn columns_of_delete_cascade(&self) -> Option<Vec<String>> {
        let tokens = tokenize(&self.reference_tail.0, SqlMode::default()).ok()?;
        if !tokens.windows(2).any(|pair| pair[0].is_word("DELETE") && pair[1].is_word("CASCADE")) {
            return None;
        }
        self.referenced_columns()
    }

    /// Returns the referenced columns, or `None` if they cannot be parsed.
    pub fn referenced_columns(&self) -> Option<Vec<String>> {
        let tokens = tokenize(&self.reference_tail.0, SqlMode::default()).ok()?;
        let list = tokens.iter().take_while(|token| !token.is_punct(')'));
        Some(list.filter_map(|token| Some(token.identifier()?.into_owned())).collect())
    }

    /// Returns the referenced columns, which are those of the primary key of `parent` if the key lists none.
    pub fn referenced_columns_in(&self, parent: &TableModel) -> Vec<String> {
        if self.reference_tail.0.trim_start().starts_with('(') {
            return self.referenced_columns().unwrap_or_default();
        }
        let parts = parent.primary_key().into_iter().flat_map(|key| &key.parts);
        parts.filter_map(|part| part.column.clone()).collect()
    }
}

impl ForeignKeyLink {
    /// Parses the referenced columns and the actions of a foreign key of `child`.
    pub(crate) fn from_foreign_key(child: &TableModel, key: &ForeignKey) -> Option<Self> {
        let quoted = |name: &str| quote_identifier(&name.to_lowercase());

        // The text reads `(columns) ON DELETE action ON UPDATE action`.
        let tokens = tokenize(&key.reference_tail.0, SqlMode::default()).ok()?;
        let list = tokens.iter().take_while(|token| !token.is_punct(')'));
        let action = |event: &str| {
            let at = tokens.iter().position(|token| token.is_word(event));
            match at.and_then(|at| tokens.get(at + 1..)) {
                Some([word, ..]) if word.is_word("CASCADE") => ReferentialAction::Cascade,
                Some([_, word, ..]) if word.is_word("NULL") => ReferentialAction::SetNull,
                _ => ReferentialAction::Restrict,
            }
        };

        let parent =
            TableName::new(key.parent_schema.as_ref().unwrap_or(&child.name.schema), &key.parent_table);
        let timestamps: Vec<_> =
            child.columns.iter().filter(|c| c.on_update_now).map(|c| quoted(&c.name)).collect();
        Some(Self {
            parent: parent.quoted(),
            child: child.name.quoted(),
            referenced: list.filter_map(|token| Some(quoted(&token.identifier()?))).collect(),
            columns: key.columns.iter().map(|name| quoted(name)).collect(),
            on_delete: action("DELETE"),
            on_update: action("UPDATE"),
            update_matters: !timestamps.is_empty(),
            delete_matters: false,
            timestamps,
        })
    }

    pub(crate) fn refers_to(&self, table: &str) -> bool {
        self.parent.to_lowercase() == table.to_lowercase()
    }
}

/// A quoted column name in lower case, and its new value.
pub(crate) type Assignment = (String, Vec<u8>);

/// The foreign keys below one table.
#[derive(Debug, Clone)]
pub(crate) struct Cascades {
    links: Vec<ForeignKeyLink>,
}

/// The rows of one table that a change reaches.
struct AffectedRows<'a> {
    table: &'a str,
    condition: Vec<u8>,
    /// Their new values, or `None` if they are deleted.
    assignments: Option<Vec<Assignment>>,
    /// Whether the worker updates these rows with foreign key checks off. It must then perform every action below them
    /// too.
    is_unchecked: bool,
    /// The tables that were updated on the way here. InnoDB treats a second update of one as RESTRICT.
    updated: Vec<&'a str>,
    depth: usize,
}

impl Cascades {
    /// Collects the cascading foreign keys of the tables. Returns `None` if no referential action can set a
    /// timestamp.
    pub(crate) fn from_descendants(descendants: &[TableModel]) -> Option<Self> {
        let keys =
            descendants.iter().flat_map(|child| child.foreign_keys.iter().map(move |key| (child, key)));
        let mut links: Vec<_> = keys
            .filter(|(_, key)| key.cascades)
            .filter_map(|(child, key)| ForeignKeyLink::from_foreign_key(child, key))
            .collect();

        // Each round carries the flags at least one level up.
        for _ in 0..=MAX_DEPTH {
            for n in 0..links.len() {
                let link = &links[n];
                let below = || links.iter().filter(|next| next.refers_to(&link.child));
                let update_matters = link.update_matters
                    || below()
                        .any(|next| next.on_update != ReferentialAction::Restrict && next.update_matters);
                let delete_matters = match link.on_delete {
                    ReferentialAction::Restrict => false,
                    ReferentialAction::Cascade => below().any(|next| next.delete_matters),
                    ReferentialAction::SetNull => update_matters,
                };
                links[n].update_matters = update_matters;
                links[n].delete_matters = delete_matters;
            }
        }

        links.iter().any(|link| link.update_matters).then_some(Self { links })
    }

    /// Returns the UPDATE statements for child tables that must run before the row matching `condition` gets
    /// `assignments`, or is deleted if that is `None`. Returns `None` if the cascades have more than
    /// [`MAX_PATHS`] paths.
    pub(crate) fn statements(
        &self,
        table: &str,
        condition: &[u8],
        assignments: Option<Vec<Assignment>>,
    ) -> Option<Vec<Vec<u8>>> {
        let updated = if assignments.is_some() { vec![table] } else { Vec::new() };
        let rows = AffectedRows {
            table,
            condition: condition.to_vec(),
            assignments,
            is_unchecked: false,
            updated,
            depth: 0,
        };

        let mut statements = Vec::new();
        let mut paths_left = MAX_PATHS;
        self.push_child_updates(&rows, &mut statements, &mut paths_left)?;
        Some(statements)
    }

    /// Recursively appends the UPDATE statements for the descendants of `rows`. Deeper tables come first,
    /// because their rows are found through the old values of their ancestors. Returns `None` if `paths_left`
    /// runs out.
    fn push_child_updates<'a>(
        &'a self,
        rows: &AffectedRows<'a>,
        statements: &mut Vec<Vec<u8>>,
        paths_left: &mut usize,
    ) -> Option<()> {
        if rows.depth >= MAX_DEPTH {
            return Some(());
        }

        for link in self.links.iter().filter(|link| link.refers_to(rows.table)) {
            let Some(children) = rows.children(link) else { continue };
            *paths_left = paths_left.checked_sub(1)?;
            self.push_child_updates(&children, statements, paths_left)?;

            let Some(assignments) = &children.assignments else { continue };
            let assigned =
                assignments.iter().map(|(column, value)| [column.as_bytes(), b"=", value].concat());
            // Assigning a timestamp to itself keeps the server from setting it.
            let is_kept = |name: &&String| assignments.iter().all(|(column, _)| column != *name);
            let kept =
                link.timestamps.iter().filter(is_kept).map(|name| format!("{name}={name}").into_bytes());
            let list = assigned.chain(kept).collect::<Vec<_>>().join(&b',');

            statements.push(
                [b"UPDATE ", link.child.as_bytes(), b" SET ", &list, b" WHERE ", &children.condition]
                    .concat(),
            );
        }
        Some(())
    }
}

impl<'a> AffectedRows<'a> {
    /// Returns the child rows that `link` changes, or `None` if the target's own action gives the right result.
    fn children(&self, link: &'a ForeignKeyLink) -> Option<Self> {
        let nulls = || link.columns.iter().map(|column| (column.clone(), b"NULL".to_vec())).collect();
        let assignments: Option<Vec<Assignment>> = match &self.assignments {
            None if !link.delete_matters => return None,
            None if link.on_delete == ReferentialAction::SetNull => Some(nulls()),
            None => None,
            Some(assignments) => {
                let new_value = |(column, referenced): (&String, &String)| {
                    let (_, value) = assignments.iter().find(|(assigned, _)| assigned == referenced)?;
                    Some((column.clone(), value.clone()))
                };
                let changed: Vec<_> =
                    link.columns.iter().zip(&link.referenced).filter_map(new_value).collect();
                let acts = !changed.is_empty() && link.on_update != ReferentialAction::Restrict;
                let is_repeated = self.updated.iter().any(|table| table.eq_ignore_ascii_case(&link.child));
                if !acts || is_repeated || !(link.update_matters || self.is_unchecked) {
                    return None;
                }
                Some(if link.on_update == ReferentialAction::SetNull { nulls() } else { changed })
            }
        };

        // The derived table allows an UPDATE to read its own table.
        let columns = link.columns.join(",");
        let referenced = link.referenced.join(",");
        let head =
            format!("({columns}) IN (SELECT * FROM (SELECT DISTINCT {referenced} FROM {} WHERE ", self.table);

        let mut updated = self.updated.clone();
        if assignments.is_some() {
            updated.push(link.child.as_str());
        }

        Some(Self {
            table: &link.child,
            condition: [head.as_bytes(), &self.condition, b") parents)"].concat(),
            is_unchecked: assignments.is_some(),
            assignments,
            updated,
            depth: self.depth + 1,
        })
    }
}
