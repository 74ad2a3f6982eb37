//! Finds the rows that lose their parent, because the new collation distinguishes two values that are equal on the source.
//!
//! The load does not check foreign keys, and a join on the target would miss such a row. A sample can only find some
//! of these rows, so a warning states the rest of the risk.
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use dm_dial::Query as _;
use dm_proto::error::Scope;
use dm_schema::{
    Column, ForeignKey, TableModel, TableName, collation::KnownCollations, quote_identifier,
    reshape::has_same_equality,
};
use dm_worker_core::rules::Rules;
use dm_worker_db::failure::{Failure, from_mysql};
use mysql_async::Conn;
use tracing::info;

use super::{ITEM, advice::refusal, tables::SourceTable};
use crate::{
    context::CheckContext,
    items::{CheckItems, format_entries},
};

/// The child rows that are compared with their parents.
const SAMPLE_ROWS: usize = 10_000;
/// The pairs of different spellings that the target compares.
const MAX_PAIRS: usize = 200;
const QUERY_TIME_LIMIT: Duration = Duration::from_secs(2);
/// No further foreign key is sampled after this time.
const SAMPLING_TIME_LIMIT: Duration = Duration::from_secs(10);
/// `a` with `A`, and `a` with a trailing space, in hexadecimal digits. These variants are common in real data.
const COMMON_VARIANTS: [(&str, &str); 2] = [("61", "41"), ("61", "6120")];

/// A column of a foreign key whose values are compared by other rules on the target.
struct TextReference<'t> {
    child: &'t TableName,
    parent: &'t TableName,
    key: &'t ForeignKey,
    /// All columns of the key, each with the column that it references. The names are quoted.
    joined: Vec<(String, String)>,
    /// The index of this column in `joined`.
    position: usize,
    /// The column's collation, as the target spells it.
    collation: String,
}

enum SampleResult {
    LosesParent,
    /// Every row was checked, and keeps its parent.
    Complete,
    Partial,
}

pub(super) async fn check_text_references(
    context: &mut CheckContext<'_>,
    rules: &Rules,
    tables: &[SourceTable],
    items: &mut CheckItems,
) {
    let known = KnownCollations::new(context.servers.profile.collations.clone());
    let started = Instant::now();

    let mut broken = Vec::new();
    let mut endangered = Vec::new();
    for reference in find_references(rules, &known, tables) {
        let mut result = SampleResult::Partial;
        if started.elapsed() < SAMPLING_TIME_LIMIT {
            match reference.sample(context).await {
                Ok(found) => result = found,
                // The table may be locked or slow, which must not keep the task from starting.
                Err(failure) => info!(%failure, "a foreign key cannot be sampled"),
            }
        }

        match result {
            SampleResult::LosesParent => broken.push(reference),
            SampleResult::Complete => {}
            SampleResult::Partial => {
                match distinguishes_any(context.target, &reference.collation, &COMMON_VARIANTS).await {
                    Ok(true) => endangered.push(reference),
                    Ok(false) => {}
                    Err(failure) => return items.fail(ITEM, &failure),
                }
            }
        }
    }

    if let Some(first) = broken.first() {
        let message = format!(
            "rows would lose their parent, whose key is spelled differently and no longer equal: {}",
            describe(&broken)
        );
        let advice = format!(
            "Choose another collation, or give the rows the exact keys of their parents on the source, as in: \"{};\"",
            first.respelling_sql()
        );
        items.add(refusal(message, &advice));
    }
    if let Some(first) = endangered.first() {
        let message = format!(
            "a row loses its parent if their keys differ in case or trailing spaces, and not all rows were checked: {}",
            describe(&endangered)
        );
        let advice = format!(
            "If the application may have stored such rows, give them the exact keys of their parents on the source, as \
             in: \"{};\"",
            first.respelling_sql()
        );
        items.warn(ITEM, message, advice);
    }
}

fn find_references<'t>(
    rules: &Rules,
    known: &KnownCollations,
    tables: &'t [SourceTable],
) -> Vec<TextReference<'t>> {
    let models: HashMap<TableName, &TableModel> =
        tables.iter().map(|table| (table.model.name.folded(), &table.model)).collect();

    let mut references = Vec::new();
    for child in tables.iter().map(|table| &table.model) {
        for key in &child.foreign_keys {
            let schema = key.parent_schema.as_ref().unwrap_or(&child.name.schema);
            let Some(&parent) = models.get(&TableName::new(schema, &key.parent_table).folded()) else {
                continue;
            };
            let pairs = key.columns.iter().zip(key.referenced_columns_in(parent));
            let joined = Vec::from_iter(
                pairs.map(|(own, referenced)| (quote_identifier(own), quote_identifier(&referenced))),
            );

            for (position, name) in key.columns.iter().enumerate().take(joined.len()) {
                let Some(wanted) = child.column(name).and_then(|column| changed_collation(rules, column))
                else {
                    continue;
                };
                // Another check reports a collation that the target lacks.
                let Some(collation) = known.server_spelling(&wanted).or_else(|| known.closest(&wanted))
                else {
                    continue;
                };
                references.push(TextReference {
                    child: &child.name,
                    parent: &parent.name,
                    key,
                    joined: joined.clone(),
                    position,
                    collation: collation.to_owned(),
                });
            }
        }
    }
    references
}

/// Returns the collation that a column gets, unless it compares values as before.
fn changed_collation(rules: &Rules, column: &Column) -> Option<String> {
    let before = column.effective_collation()?;
    let after = rules.transform.converted_collation(before);
    (after != before && !has_same_equality(before, &after)).then_some(after)
}

impl TextReference<'_> {
    async fn sample(&self, context: &mut CheckContext<'_>) -> Result<SampleResult, Failure> {
        let Self { child, parent, .. } = self;
        let (own, referenced) = &self.joined[self.position];
        let failed = |error| from_mysql(&error, Scope::Upstream, format!("cannot read the rows of {child}"));
        let select = format!(
            "/*M! SET STATEMENT max_statement_time = {} FOR */ SELECT /*+ MAX_EXECUTION_TIME({}) */",
            QUERY_TIME_LIMIT.as_secs(),
            QUERY_TIME_LIMIT.as_millis()
        );

        // The source may lack the new collation, so it only finds the candidates, and the target compares them.
        let columns = Vec::from_iter(self.joined.iter().map(|(own, _)| own.as_str())).join(", ");
        let variants = format!(
            "{select} DISTINCT HEX(CONVERT(c.{own} USING utf8mb4)), HEX(CONVERT(p.{referenced} USING utf8mb4)) \
             FROM (SELECT {columns} FROM {child} LIMIT {SAMPLE_ROWS}) c JOIN {parent} p ON {} LIMIT {MAX_PAIRS}",
            self.variant_condition()
        );
        let variants: Vec<(String, String)> = context.source.query(variants).await.map_err(failed)?;
        let variants = Vec::from_iter(variants.iter().map(|(own, other)| (own.as_str(), other.as_str())));
        if distinguishes_any(context.target, &self.collation, &variants).await? {
            return Ok(SampleResult::LosesParent);
        }

        let next_row = format!("{select} 1 FROM {child} LIMIT 1 OFFSET {SAMPLE_ROWS}");
        let next_row: Option<u8> = context.source.query_first(next_row).await.map_err(failed)?;
        if next_row.is_none() && variants.len() < MAX_PAIRS {
            return Ok(SampleResult::Complete);
        }
        Ok(SampleResult::Partial)
    }

    /// Returns the condition that joins a child row `c` to its parent `p`, if this column is spelled differently.
    fn variant_condition(&self) -> String {
        let mut terms =
            Vec::from_iter(self.joined.iter().map(|(own, referenced)| format!("c.{own} = p.{referenced}")));
        let (own, referenced) = &self.joined[self.position];
        terms.push(format!("HEX(c.{own}) <> HEX(p.{referenced})"));
        terms.join(" AND ")
    }

    fn respelling_sql(&self) -> String {
        let Self { child, parent, .. } = self;
        let (own, referenced) = &self.joined[self.position];
        format!(
            "UPDATE {child} c JOIN {parent} p ON {} SET c.{own} = p.{referenced}",
            self.variant_condition()
        )
    }
}

/// Returns whether the two strings of any pair differ under a collation. The strings are UTF-8 in hexadecimal digits.
async fn distinguishes_any(
    target: &mut Conn,
    collation: &str,
    pairs: &[(&str, &str)],
) -> Result<bool, Failure> {
    if pairs.is_empty() {
        return Ok(false);
    }

    let differs =
        |(one, other): &(&str, &str)| format!("_utf8mb4 X'{one}' COLLATE {collation} <> _utf8mb4 X'{other}'");
    let query = format!("SELECT {}", Vec::from_iter(pairs.iter().map(differs)).join(" OR "));
    let result: Option<u8> = target.query_first(query).await.map_err(|error| {
        from_mysql(&error, Scope::Downstream, format!("cannot compare values under {collation}"))
    })?;
    Ok(result == Some(1))
}

fn describe(references: &[TextReference<'_>]) -> String {
    let entry = |reference: &TextReference<'_>| {
        let TextReference { child, collation, .. } = reference;
        let name = quote_identifier(reference.key.name.as_deref().unwrap_or_default());
        format!("{child}.{} (foreign key {name}, {collation})", reference.joined[reference.position].0)
    };
    format_entries(&Vec::from_iter(references.iter().map(entry)))
}
