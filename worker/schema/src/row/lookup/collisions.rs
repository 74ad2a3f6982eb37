//! Finds two rows that differ on the source, but have the same value in a unique key of the target.
//!
//! Only the target knows its collations, and the source may lack them. The keys of the rejected rows are therefore sent
//! to the target in a query, which returns their weights and the stored rows that equal them.

use std::collections::HashMap;

use dm_binlog::Value;

use super::{coarse_keys::SourceComparison, unique_keys::UniqueKey};
use crate::{
    model::{Column, TableModel, TypeKind},
    quote_identifier, quote_string,
    row::{
        change::RowImage,
        columns::plan::{ColumnPlan, StringEncoding},
        values::{byte_literal::introducer, literal::push_value},
        writer::{
            display::{display_value, select_for_display},
            row_writer::RowWriter,
        },
    },
};

/// A row that enters or leaves a table. Its values are those of `CollatedKeys::format_row`.
#[derive(Debug, Clone)]
pub enum KeyChange {
    /// The row is inserted, or is the result of an UPDATE.
    Added(Vec<u8>),
    /// The row is deleted, or is about to be updated.
    Removed(Vec<u8>),
}

/// Two rows with the same value in a unique key of the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyCollision {
    /// The name of the index.
    pub index: String,
    /// The target's collations under which the values are equal.
    pub collations: Vec<String>,
    /// The columns of the index and of the primary key in each row.
    pub rows: [String; 2],
}

/// The keys that are unique on both servers, and in which the target's collation may treat more values as equal.
#[derive(Debug, Clone)]
pub struct CollatedKeys {
    table: String,
    /// The columns of these keys and of the key that identifies a row.
    columns: Vec<KeyColumn>,
    keys: Vec<CollatedKey>,
}

#[derive(Debug, Clone)]
struct KeyColumn {
    /// The position in the `plans` argument of [`CollatedKeys::new`].
    position: usize,
    /// A plan whose literals of text have an introducer.
    plan: ColumnPlan,
    target: Column,
}

#[derive(Debug, Clone)]
struct CollatedKey {
    name: String,
    parts: Vec<CollatedPart>,
    /// The columns by which a row is shown, as indexes into [`CollatedKeys::columns`].
    shown: Vec<usize>,
}

#[derive(Debug, Clone)]
struct CollatedPart {
    /// The index into [`CollatedKeys::columns`].
    column: usize,
    prefix: Option<u32>,
    source: Option<SourceComparison>,
}

impl CollatedKeys {
    /// Returns the keys whose columns all have a value among `plans`.
    pub(super) fn new(source: &TableModel, target: &TableModel, plans: &[ColumnPlan]) -> Self {
        let mut found = Self { table: target.name.quoted(), columns: Vec::new(), keys: Vec::new() };
        let identity = target.identity_key().map(|(_, columns)| columns).unwrap_or_default();
        let identity =
            Vec::from_iter(identity.iter().filter_map(|&i| found.add_column(&target.columns[i], plans)));

        for key in UniqueKey::for_table(source, target) {
            if !key.is_unique_on_source || key.parts.iter().all(|part| part.source.is_none()) {
                continue;
            }
            let parts = key.parts.iter().map(|part| {
                let column = found.add_column(target.column(&source.columns[part.column].name)?, plans)?;
                Some(CollatedPart { column, prefix: part.prefix, source: part.source })
            });
            let Some(parts) = parts.collect::<Option<Vec<_>>>() else { continue };

            let mut shown = identity.clone();
            shown.extend(parts.iter().map(|part| part.column).filter(|column| !identity.contains(column)));
            found.keys.push(CollatedKey { name: key.name, parts, shown });
        }
        found
    }

    /// Returns the index of a column in `self.columns`, or `None` if no plan has its value.
    fn add_column(&mut self, target: &Column, plans: &[ColumnPlan]) -> Option<usize> {
        let position = plans.iter().position(|plan| target.is_named(&plan.name) && !plan.excluded)?;
        if let Some(known) = self.columns.iter().position(|column| column.position == position) {
            return Some(known);
        }

        let mut plan = plans[position].clone();
        if let (StringEncoding::Same, Some(charset)) = (&plan.encoding, &target.charset) {
            plan.encoding = StringEncoding::Introduced(introducer(charset));
        }
        self.columns.push(KeyColumn { position, plan, target: target.clone() });
        Some(self.columns.len() - 1)
    }

    /// Formats the key columns of a row as a list of literals. `push_literal` appends nothing for NULL.
    pub(crate) fn format_row(
        &self,
        mut push_literal: impl FnMut(&mut Vec<u8>, usize, &ColumnPlan),
    ) -> Vec<u8> {
        let mut row = Vec::new();
        for KeyColumn { position, plan, .. } in &self.columns {
            row.push(b',');
            let start = row.len();
            push_literal(&mut row, *position, plan);
            if row.len() == start {
                row.extend_from_slice(b"NULL");
            }
        }
        row
    }

    /// Returns a search for each key.
    pub fn searches(&self) -> Vec<CollisionSearch<'_>> {
        self.keys.iter().map(|key| CollisionSearch { table: self, key, changed: HashMap::new() }).collect()
    }
}

impl RowWriter {
    /// Returns the keys in which distinct rows of the source can collide, if the table has any.
    pub fn collated_keys(&self) -> Option<&CollatedKeys> {
        self.coarse_keys.as_ref().map(|keys| keys.collated.as_ref())
    }

    /// Returns the effect of a row change on the [`Self::collated_keys`].
    pub fn key_changes(
        &self,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
    ) -> Vec<KeyChange> {
        let Some(keys) = self.collated_keys() else { return Vec::new() };
        // An after image may omit the columns that the UPDATE does not change.
        let format = |image: RowImage<'_, '_>| {
            keys.format_row(|out, position, plan| {
                let push = |value: &Value<'_>| {
                    let mut literal = Vec::new();
                    push_value(&mut literal, plan, value).ok().map(|_| literal)
                };
                let literal = match (image.get(position), before.and_then(|before| before.get(position))) {
                    (Some(Some(value)), _) => push(value),
                    (_, Some(Some(value))) => push(value),
                    _ => None,
                };
                out.extend(literal.unwrap_or_default());
            })
        };

        let removed = before.map(|image| KeyChange::Removed(format(image)));
        removed.into_iter().chain(after.map(|image| KeyChange::Added(format(image)))).collect()
    }
}

/// A row as the target's response describes it.
#[derive(Clone)]
struct ComparedRow {
    /// The key in a form that is equal only for rows that the source takes for equal too.
    source_key: Vec<u8>,
    shown: String,
}

/// Follows a sequence of changes in one key, until one of them collides with an earlier change or a stored row.
pub struct CollisionSearch<'a> {
    table: &'a CollatedKeys,
    key: &'a CollatedKey,
    /// The row that has each weight after the changes so far. `None` hides a stored row that a change has removed.
    changed: HashMap<Vec<u8>, Option<ComparedRow>>,
}

impl CollisionSearch<'_> {
    /// Returns the target's query for the next `changes`. Its result is the input of [`Self::examine`].
    pub fn query(&self, changes: &[KeyChange]) -> Vec<u8> {
        let columns = &self.table.columns;
        let changed = |index: usize| as_stored(&columns[index].target, &format!("d.c{index}"));
        let stored = |index: usize| format!("t.{}", quote_identifier(&columns[index].target.name));

        let mut weights = Vec::new();
        let mut equal = Vec::new();
        let mut present = Vec::new();
        for part in &self.key.parts {
            let value = part.indexed_prefix(changed(part.column));
            weights.push(weight(&columns[part.column].target, &value));
            equal.push(format!("{}={value}", part.indexed_prefix(stored(part.column))));
            present.push(format!("d.c{} IS NOT NULL", part.column));
        }

        let names: String = (0..columns.len()).map(|index| format!(",NULL c{index}")).collect();
        let mut sql = format!(
            "SELECT d.n,CONCAT_WS(',',{}),{},{} FROM (SELECT NULL n{names}",
            weights.join(","),
            self.select_list(&|index| columns[index].with_labels(changed(index))),
            self.select_list(&stored)
        )
        .into_bytes();
        for (number, KeyChange::Added(row) | KeyChange::Removed(row)) in changes.iter().enumerate() {
            sql.extend_from_slice(format!(" UNION ALL SELECT {number}").as_bytes());
            sql.extend_from_slice(row);
        }

        let equal = equal.join(" AND ");
        let present = present.join(" AND ");
        let rest = format!(") d LEFT JOIN {} t ON {equal} WHERE {present} ORDER BY d.n", self.table.table);
        sql.extend_from_slice(rest.as_bytes());
        sql
    }

    /// Returns the expressions for a [`ComparedRow`]. The first is NULL if the row does not exist.
    fn select_list(&self, operand: &dyn Fn(usize) -> String) -> String {
        let compared = self.key.parts.iter().filter_map(|part| {
            Some(format!("HEX({})", part.source?.operand(&part.indexed_prefix(operand(part.column)))))
        });
        let mut list = vec![format!("CONCAT({})", Vec::from_iter(compared).join(",',',"))];
        for &index in &self.key.shown {
            list.push(select_for_display(self.table.columns[index].target.ty.kind, &operand(index)));
        }
        list.join(",")
    }

    /// Examines the result of the [`Self::query`] for `changes`, and returns the first collision.
    pub fn examine(
        &mut self,
        changes: &[KeyChange],
        result: &[Vec<Option<Vec<u8>>>],
    ) -> Option<KeyCollision> {
        for row in result {
            let [Some(number), Some(weight), both @ ..] = row.as_slice() else { continue };
            let (changed, stored) = both.split_at(both.len() / 2);
            let Some(changed) = self.read_row(changed) else { continue };

            let number = String::from_utf8_lossy(number).parse().unwrap_or(usize::MAX);
            if !matches!(changes.get(number), Some(KeyChange::Added(_))) {
                self.changed.insert(weight.clone(), None);
                continue;
            }

            let earlier = self.changed.insert(weight.clone(), Some(changed.clone()));
            if let Some(other) = earlier.unwrap_or_else(|| self.read_row(stored))
                && other.source_key != changed.source_key
            {
                return Some(self.collision([other.shown, changed.shown]));
            }
        }
        None
    }

    fn read_row(&self, values: &[Option<Vec<u8>>]) -> Option<ComparedRow> {
        let (source_key, values) = values.split_first()?;
        let show = |(&index, value): (&usize, &Option<Vec<u8>>)| {
            let column = &self.table.columns[index].target;
            let value =
                value.as_ref().map_or("NULL".to_owned(), |value| display_value(column.ty.kind, value));
            format!("{}={value}", quote_identifier(&column.name))
        };
        let shown = Vec::from_iter(self.key.shown.iter().zip(values).map(show)).join(", ");
        Some(ComparedRow { source_key: source_key.clone()?, shown })
    }

    fn collision(&self, rows: [String; 2]) -> KeyCollision {
        let coarser = self.key.parts.iter().filter(|part| part.source.is_some());
        let mut collations = Vec::from_iter(coarser.filter_map(|part| {
            let column = &self.table.columns[part.column].target;
            column.collation.clone().or_else(|| column.charset.clone())
        }));
        collations.dedup();
        KeyCollision { index: self.key.name.clone(), collations, rows }
    }
}

impl KeyColumn {
    /// Returns the labels of an ENUM or SET `value`, whose literal is usually its number.
    fn with_labels(&self, value: String) -> String {
        let function = match self.target.ty.kind {
            _ if self.plan.labels.is_some() => return value,
            TypeKind::Enum => "ELT",
            TypeKind::Set => "MAKE_SET",
            _ => return value,
        };
        let labels = Vec::from_iter(self.target.ty.labels.iter().map(|label| quote_string(label)));
        format!("{function}({value},{})", labels.join(","))
    }
}

impl CollatedPart {
    fn indexed_prefix(&self, operand: String) -> String {
        match self.prefix {
            Some(length) => format!("LEFT({operand},{length})"),
            None => operand,
        }
    }
}

/// Returns `value` in the character set and collation of a text column.
fn as_stored(column: &Column, value: &str) -> String {
    match (&column.charset, &column.collation) {
        (Some(charset), collation) if column.ty.kind.is_text() => {
            let collate = collation.as_ref().map(|name| format!(" COLLATE {name}")).unwrap_or_default();
            format!("(CONVERT({value} USING {charset}){collate})")
        }
        _ => value.to_owned(),
    }
}

/// Returns an expression that is the same for the values that `column` treats as equal.
fn weight(column: &Column, value: &str) -> String {
    if column.ty.kind.is_text() {
        // A PAD SPACE collation ignores trailing spaces, but WEIGHT_STRING does not.
        format!("HEX(WEIGHT_STRING(IF({value}=RTRIM({value}),RTRIM({value}),{value})))")
    } else {
        format!("HEX(CAST({value} AS BINARY))")
    }
}
