//! Writes the statements that make one row of the target equal to the source's.
//!
//! The statements mean the same under `SET NAMES binary` and `SET NAMES utf8mb4`, so they can also run from a file.

use std::sync::Arc;

use super::{
    RowValues, ShardDefinition, Side, TableComparison,
    conditions::{ValueSearch, conjunction},
    printable::{hex_literal, with_printable_strings},
    row_text,
};
use crate::{
    Column, ExecutionMode, Generated, Key, StrictModeNeeds, TableModel, TypeKind, WriteError,
    charset::is_wide_charset,
    quote_identifier,
    row::{
        columns::{
            extracted::append_extracted_columns,
            plan::{ColumnPlan, StringEncoding, plan_columns},
            strict_mode::StrictModePolicy,
        },
        generated_columns::zone_search::ZoneSearch,
        load::insert::select_expression,
        values::literal::{push_selected, shift_timestamp_literal},
    },
};

/// Longer strings are not repeated in a condition for the sake of an index. This is InnoDB's limit for a key.
const MAX_INDEXED_BYTES: usize = 3072;

/// A statement that matches one row, unless the row has changed or the guard is false.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairStatement {
    /// The statement, without a semicolon.
    pub sql: String,
    /// How the statement must run.
    pub mode: ExecutionMode,
    /// The UTC offset in minutes that the session needs, so that generated columns get the source's values.
    pub utc_offset: i16,
    /// The condition for the row that the statement deletes or overwrites, if it does.
    pub changed_row: Option<String>,
}

#[derive(Debug)]
enum ValueOrigin {
    /// The item of a selected row at this position.
    Item(usize),
    /// The literal of an extracted column.
    Constant(String),
}

#[derive(Debug)]
struct WrittenColumn {
    plan: ColumnPlan,
    /// The column's number in the comparison.
    compared: Option<usize>,
    origin: ValueOrigin,
}

/// Formats the values of one source table as the load does.
#[derive(Debug)]
struct ShardWriter {
    columns: Vec<WrittenColumn>,
    extra_items: String,
    item_count: usize,
    strict_mode: StrictModePolicy,
    /// The search whose result is the last item.
    zone_search: Option<ZoneSearch>,
}

impl ShardWriter {
    fn new(
        comparison: &TableComparison,
        side: Side,
        shard: &ShardDefinition,
        target: &TableModel,
    ) -> Result<Self, WriteError> {
        let source = &shard.model;
        let (extended, constants) = append_extracted_columns(source, target, &shard.values.extracted)?;
        let plans = plan_columns(&extended, target, &shard.values)?;
        let extended = shard.values.as_received(extended, target);
        let mut writer = Self {
            columns: Vec::new(),
            extra_items: String::new(),
            item_count: comparison.column_names().len(),
            strict_mode: StrictModePolicy::for_table(&extended, target, &plans),
            zone_search: ZoneSearch::for_table(source, target, source, &plans),
        };

        for (position, plan) in plans.into_iter().enumerate().filter(|(_, plan)| !plan.generated) {
            let compared = comparison.column_number(&plan.name);
            let origin = if let Some(extracted) = position.checked_sub(source.columns.len()) {
                let mut literal = Vec::new();
                constants[extracted].push_literal(&mut literal, &plan)?;
                ValueOrigin::Constant(with_printable_strings(&literal))
            } else {
                let expression = select_expression(&plan);
                // A value that the comparison selects in the same form is not selected twice.
                let shared = compared.filter(|n| comparison.columns(side)[*n].expression == expression);
                ValueOrigin::Item(shared.unwrap_or_else(|| writer.add_item(&expression)))
            };
            writer.columns.push(WrittenColumn { plan, compared, origin });
        }

        if let Some(expression) = writer.zone_search.as_ref().map(ZoneSearch::offset_expression) {
            writer.add_item(&expression);
        }
        Ok(writer)
    }

    /// Adds an item to the select list, and returns its position.
    fn add_item(&mut self, expression: &str) -> usize {
        self.extra_items.extend([",", expression]);
        self.item_count += 1;
        self.item_count - 1
    }

    /// Checks that a row has all items, and returns the UTC offset in which it must be written to `table`.
    fn utc_offset(&self, table: &str, row: &RowValues) -> Result<i16, WriteError> {
        if row.len() < self.item_count {
            return Err(WriteError::ColumnCount {
                table: table.to_owned(),
                expected: self.item_count,
                got: row.len(),
            });
        }

        let Some(search) = &self.zone_search else { return Ok(0) };
        let text = row[self.item_count - 1].as_deref();
        text.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok())
            .ok_or_else(|| search.not_found_error())
    }

    /// Returns the literal of a column in `row`, and adds what the value needs to `needs`.
    fn literal(
        &self,
        column: &WrittenColumn,
        row: &RowValues,
        offset: i16,
        needs: &mut StrictModeNeeds,
    ) -> Result<String, WriteError> {
        let (plan, value) = match &column.origin {
            ValueOrigin::Item(position) => (&column.plan, row[*position].as_deref()),
            ValueOrigin::Constant(literal) => return Ok(literal.clone()),
        };
        plan.check_text(value)?;
        let Some(text) = value else { return Ok("NULL".to_owned()) };
        *needs += self.strict_mode.needs_of_selected(plan, text);

        // A UTF-8 session would convert stored bytes that only look like ASCII, so they are written in hexadecimal.
        let lacks_ascii = plan
            .target_charset
            .as_deref()
            .is_some_and(|charset| is_wide_charset(charset) || charset == "swe7");
        if lacks_ascii && plan.encoding == StringEncoding::Same {
            return Ok(hex_literal(text));
        }

        let mut literal = Vec::new();
        push_selected(&mut literal, plan, text);
        if plan.target_kind == TypeKind::Timestamp {
            shift_timestamp_literal(&mut literal, 0, offset);
        }
        Ok(with_printable_strings(&literal))
    }
}

/// Writes the repair statements of one target table. A `guard` is a further condition for the statement.
#[derive(Debug)]
pub struct RowRepair {
    comparison: Arc<TableComparison>,
    table: String,
    shards: Vec<ShardWriter>,
    /// The quoted columns that have `ON UPDATE CURRENT_TIMESTAMP`.
    auto_updated: Vec<String>,
    /// The target's columns, without the generated ones.
    stored_columns: Vec<Column>,
    indexed: Vec<usize>,
    /// Whether the target computes stored generated columns again for the condition of a DELETE, as MariaDB does.
    recomputes_stored: bool,
    /// The columns for which [`Self::needs_reinsert`] is true.
    reinserted: Vec<usize>,
}

impl RowRepair {
    /// Prepares the repair for the same tables as `comparison`. Fails if the load could not write them either.
    pub fn new(
        comparison: Arc<TableComparison>,
        shards: &[ShardDefinition],
        target: &TableModel,
    ) -> Result<Self, WriteError> {
        let writer = |(n, shard)| ShardWriter::new(&comparison, Side::Shard(n), shard, target);
        let shards = shards.iter().enumerate().map(writer).collect::<Result<_, _>>()?;

        let key_columns = |key: &Key| -> Vec<usize> {
            key.parts.iter().filter_map(|part| comparison.column_number(part.column.as_deref()?)).collect()
        };
        let unique_columns = |key: &Key| {
            // An expression may depend on any column.
            let has_expression = key.parts.iter().any(|part| part.column.is_none());
            if has_expression { (0..comparison.column_names().len()).collect() } else { key_columns(key) }
        };
        let is_restored =
            |column: &Column| column.is_generated() || comparison.column_number(&column.name).is_some();
        let can_reinsert = target.columns.iter().all(is_restored);
        let reinserted =
            if can_reinsert { target.unique_keys().flat_map(unique_columns).collect() } else { Vec::new() };
        let auto_updated = target.columns.iter().filter(|column| column.on_update_now);

        Ok(Self {
            table: target.name.quoted(),
            shards,
            auto_updated: auto_updated.map(|column| quote_identifier(&column.name)).collect(),
            stored_columns: target.columns.iter().filter(|column| !column.is_generated()).cloned().collect(),
            indexed: target.keys.iter().filter(|key| !key.special).flat_map(key_columns).collect(),
            // Only MariaDB lacks gb18030, so that flag identifies a MariaDB target.
            recomputes_stored: target.lacks_gb18030,
            reinserted,
            comparison,
        })
    }

    /// Returns the items that must directly follow the shard's select list, each after a comma.
    pub fn extra_select_items(&self, shard: usize) -> &str {
        &self.shards[shard].extra_items
    }

    /// Returns the statement that inserts a missing row. Fails if a value does not fit its target column.
    pub fn insert(
        &self,
        shard: usize,
        source: &RowValues,
        guard: Option<&str>,
    ) -> Result<RepairStatement, WriteError> {
        let writer = &self.shards[shard];
        let utc_offset = writer.utc_offset(&self.table, source)?;

        let mut needs = StrictModeNeeds::default();
        let names: Vec<_> =
            writer.columns.iter().map(|column| String::from_utf8_lossy(&column.plan.quoted)).collect();
        let values =
            writer.columns.iter().map(|column| writer.literal(column, source, utc_offset, &mut needs));
        let values = values.collect::<Result<Vec<_>, _>>()?.join(",");

        let head = format!("INSERT INTO {} ({})", self.table, names.join(","));
        let sql = match guard {
            Some(guard) => format!("{head} SELECT {values} FROM DUAL WHERE {guard}"),
            None => format!("{head} VALUES ({values})"),
        };
        Ok(RepairStatement {
            sql,
            mode: writer.strict_mode.execution_mode(needs),
            utc_offset,
            changed_row: None,
        })
    }

    /// Returns the statement that gives `columns` the source's values if they still have those of `target`. Returns
    /// `None` if the target generates all these columns.
    pub fn update(
        &self,
        shard: usize,
        source: &RowValues,
        target: &RowValues,
        columns: &[usize],
        guard: Option<&str>,
    ) -> Result<Option<RepairStatement>, WriteError> {
        let writer = &self.shards[shard];
        let written: Vec<_> = writer
            .columns
            .iter()
            .filter(|column| column.compared.is_some_and(|n| columns.contains(&n)))
            .collect();
        if written.is_empty() {
            return Ok(None);
        }

        let utc_offset = writer.utc_offset(&self.table, source)?;
        let mut needs = StrictModeNeeds::default();
        let mut assignments = Vec::new();
        for column in &written {
            let literal = writer.literal(column, source, utc_offset, &mut needs)?;
            assignments.push(format!("{}={literal}", String::from_utf8_lossy(&column.plan.quoted)));
        }

        // Assigning a timestamp to itself keeps the server from setting it.
        let kept = self
            .auto_updated
            .iter()
            .filter(|name| written.iter().all(|column| column.plan.quoted != name.as_bytes()));
        assignments.extend(kept.map(|name| format!("{name}={name}")));

        let is_unique = self.comparison.is_unique();
        let condition = self.row_condition(target, is_unique.then_some(columns), utc_offset, guard);
        let limit = if is_unique { "" } else { " LIMIT 1" };
        let sql = format!("UPDATE {} SET {} WHERE {condition}{limit}", self.table, assignments.join(","));
        let mode = writer.strict_mode.execution_mode(needs);
        Ok(Some(RepairStatement { sql, mode, utc_offset, changed_row: Some(condition) }))
    }

    /// Returns the statement that deletes one row that has exactly these values.
    pub fn delete(&self, target: &RowValues, guard: Option<&str>) -> RepairStatement {
        let condition = self.row_condition(target, None, 0, guard);
        let sql = format!("DELETE FROM {} WHERE {condition} LIMIT 1", self.table);
        RepairStatement { sql, mode: ExecutionMode::default(), utc_offset: 0, changed_row: Some(condition) }
    }

    /// Returns an SQL expression for a whole row of the target, as in `` `id`=1, `name`='a' ``. In a row of more than
    /// `max_bytes`, each long value is replaced by its length.
    pub fn row_as_text(&self, max_bytes: usize) -> String {
        row_text::row_expression(&self.stored_columns, max_bytes)
    }

    /// Returns whether an UPDATE of these columns may collide with another damaged row in a unique key, and deleting
    /// and inserting the row instead loses nothing.
    pub fn needs_reinsert(&self, columns: &[usize]) -> bool {
        columns.iter().any(|n| self.reinserted.contains(n))
    }

    /// Returns the condition that a target row still has its key and its values in `tested`, or in all columns.
    fn row_condition(
        &self,
        row: &RowValues,
        tested: Option<&[usize]>,
        offset: i16,
        guard: Option<&str>,
    ) -> String {
        let mut terms = Vec::new();
        for (n, column) in self.comparison.columns(Side::Target).iter().enumerate() {
            let value = row[n].as_deref();
            let is_key = self.comparison.key_columns().contains(&n);
            let is_computed = match column.definition.generated {
                Generated::Stored => self.recomputes_stored,
                generated => generated == Generated::Virtual,
            };
            // A computed column follows from the others, and may have another value in the writing session, so it is
            // tested only if it belongs to the key.
            let is_tested = !is_computed && tested.is_none_or(|tested| tested.contains(&n));
            if !is_key && !is_tested {
                continue;
            }

            // The exact comparison of a string cannot use an index, so a comparison by collation precedes it.
            let needs_index = is_key
                || (!self.comparison.is_unique()
                    && self.indexed.contains(&n)
                    && value.is_some_and(|text| text.len() <= MAX_INDEXED_BYTES));
            let is_string = column.kind().has_charset() || column.kind().is_binary();
            if needs_index
                && is_string
                && let ValueSearch::Literal(literal) = column.search(column, value)
            {
                terms.push(format!("{}={literal}", column.quoted));
            }
            terms.push(column.exact_condition(value, offset));
        }

        if let Some(guard) = guard {
            terms.push(format!("({guard})"));
        }
        conjunction(&terms)
    }
}
