//! Gives a verdict on the latin1 columns that are converted, from their definitions and a sample of their values.
//!
//! The sample only spares the user a copy that would stop. The task itself checks every value that it writes.
use std::time::{Duration, Instant};

use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::{
    Column, Latin1Class, TableModel, TableName, TextReading, ValueRules, classify_latin1, quote_identifier,
    show_latin1_readings,
};
use dm_worker_core::{
    rules::Rules,
    tables::{latin1_choice_advice, latin1_definition_advice, not_utf8_advice},
};
use dm_worker_db::failure::{Failure, from_mysql};
use mysql_async::{Conn, Row};

use super::{ITEM, tables::SourceTable};
use crate::{
    context::CheckContext,
    items::{CheckItems, format_entries},
};

/// The informational item that reports a sample without findings.
const VERDICT_ITEM: &str = "transform_latin1";
/// The rows that are read from each end of a table.
const SAMPLE_ROWS: usize = 1000;
const MAX_VALUE_BYTES: usize = 2048;
/// No further table is sampled after this time.
const SAMPLE_TIME: Duration = Duration::from_secs(10);

/// The columns that have one kind of problem.
#[derive(Default)]
struct ColumnFindings {
    /// The column that the advice uses as its example.
    first: Option<(TableName, String)>,
    entries: Vec<String>,
}

impl ColumnFindings {
    fn add(&mut self, table: &TableName, column: &str, detail: &str) {
        self.first.get_or_insert_with(|| (table.clone(), column.to_owned()));
        self.entries.push(format!("{table}.{} ({detail})", quote_identifier(column)));
    }

    fn report(
        &self,
        items: &mut CheckItems,
        code: Code,
        subject: &str,
        advice: impl Fn(&TableName, &str) -> String,
    ) {
        let Some((table, column)) = &self.first else { return };
        let failure = Failure::new(code, format!("{subject}: {}", format_entries(&self.entries)));
        items.fail(ITEM, &failure.workaround(advice(table, column)));
    }
}

#[derive(Default)]
struct Findings {
    misplaced_choices: ColumnFindings,
    definitions: ColumnFindings,
    suspects: ColumnFindings,
    not_utf8: ColumnFindings,
    sampled_columns: usize,
    /// The sampled columns that have a value outside ASCII. The sample says nothing about the others.
    columns_beyond_ascii: usize,
}

/// Refuses the choices that cannot be exact, and names the columns that need a choice.
pub(super) async fn check_latin1(
    context: &mut CheckContext<'_>,
    rules: &Rules,
    tables: &[SourceTable],
    items: &mut CheckItems,
) {
    // The source of a task that resumes may have changed its columns since, which the task replicates. The task also
    // stops by itself at each value that the sample could find.
    if context.resumes {
        return;
    }

    let mut findings = Findings::default();
    let mut unsampled = Vec::new();
    let started = Instant::now();
    for SourceTable { model, .. } in tables {
        let values = match rules.value_rules(&model.name) {
            Ok(values) => values,
            Err(failure) => return items.fail(ITEM, &failure),
        };
        findings.check_definition(model, &values);

        let columns = Vec::from_iter(model.columns.iter().filter(|column| needs_sample(column, &values)));
        if columns.is_empty() {
            continue;
        }
        if started.elapsed() > SAMPLE_TIME {
            unsampled.push(format!("{} (the time for samples is over)", model.name));
            continue;
        }
        match read_sample(context.source, rules, model, &columns).await {
            Ok(rows) => findings.check_sample(&model.name, &columns, &values, &rows),
            Err(failure) => unsampled.push(format!("{} ({})", model.name, failure.message_with_cause())),
        }
    }

    findings.report(items);
    if !unsampled.is_empty() {
        items.warn(
            ITEM,
            format!("the latin1 columns of some tables were not sampled: {}", format_entries(&unsampled)),
            "No action is needed. The task stops at a value that needs a choice between latin1 and UTF-8.",
        );
    }
}

fn needs_sample(column: &Column, values: &ValueRules) -> bool {
    column.ty.kind.is_text()
        && !column.is_generated()
        && !values.is_excluded(&column.name)
        && values.reading_of(column) != TextReading::Convert
}

impl Findings {
    fn check_definition(&mut self, model: &TableModel, values: &ValueRules) {
        for (name, _) in &values.readings {
            match model.column(name) {
                None => self.misplaced_choices.add(&model.name, name, "no such column"),
                Some(column) if column.charset.as_deref() != Some("latin1") => {
                    self.misplaced_choices.add(&model.name, name, "not latin1");
                }
                Some(_) => {}
            }
        }

        for column in model.columns.iter().filter(|column| !values.is_excluded(&column.name)) {
            let reading = values.reading_of(column);
            if let Some(problem) = reading.definition_problem(column) {
                self.definitions.add(&model.name, &column.name, &problem.text);
            }
        }
    }

    /// Records the first sampled value of each column that its reading rejects.
    fn check_sample(&mut self, table: &TableName, columns: &[&Column], values: &ValueRules, rows: &[Row]) {
        for (position, column) in columns.iter().enumerate() {
            let reading = values.reading_of(column);
            let sampled = rows.iter().filter_map(|row| match row.as_ref(position) {
                Some(mysql_async::Value::Bytes(bytes)) => Some(without_split_character(bytes)),
                _ => None,
            });
            let classified = Vec::from_iter(sampled.map(|value| (value, classify_latin1(value))));
            self.sampled_columns += 1;
            self.columns_beyond_ascii += usize::from(!classified.is_empty());

            let Some((value, _)) = classified.iter().find(|(_, class)| reading.rejects(*class)) else {
                continue;
            };
            let mut detail = show_latin1_readings(value);
            let has_class = |wanted| classified.iter().any(|(_, class)| *class == wanted);
            if has_class(Latin1Class::Utf8) && has_class(Latin1Class::Latin1) {
                detail += ", in a column that mixes both, so no choice suits all its values";
            }

            let findings =
                if reading == TextReading::Undecided { &mut self.suspects } else { &mut self.not_utf8 };
            findings.add(table, &column.name, &detail);
        }
    }

    fn report(&self, items: &mut CheckItems) {
        let subject = "a choice between latin1 and UTF-8 names a column that cannot have one";
        self.misplaced_choices.report(items, Code::TransformRefused, subject, |_, _| {
            "Correct the column's name, or remove the choice.".to_owned()
        });

        let subject = "the definitions of some latin1 columns cannot be converted as chosen";
        self.definitions.report(items, Code::TransformRefused, subject, latin1_definition_advice);

        let subject =
            "some latin1 columns have values that look like UTF-8, which the conversion would garble";
        self.suspects.report(items, Code::SuspectLatin1, subject, latin1_choice_advice);

        let subject = "some latin1 columns that are taken as UTF-8 have values that are not valid UTF-8";
        self.not_utf8.report(items, Code::TransformRefused, subject, not_utf8_advice);

        if self.sampled_columns > 0 && self.suspects.entries.is_empty() && self.not_utf8.entries.is_empty() {
            let message = format!(
                "no sampled value would be garbled (columns: {}, with values outside ASCII: {}); the task checks \
                 every value",
                self.sampled_columns, self.columns_beyond_ascii
            );
            items.pass_with_message(VERDICT_ITEM, message);
        }
    }
}

/// Removes the UTF-8 character that the limit of the sample may have split.
fn without_split_character(value: &[u8]) -> &[u8] {
    match std::str::from_utf8(value) {
        Err(error) if value.len() == MAX_VALUE_BYTES && error.error_len().is_none() => {
            &value[..error.valid_up_to()]
        }
        _ => value,
    }
}

/// Reads `columns` in the first rows of a table, and in its last rows, which a newer application may have written.
/// A value is NULL if it is ASCII, or if the task does not copy its row.
async fn read_sample(
    source: &mut Conn,
    rules: &Rules,
    model: &TableModel,
    columns: &[&Column],
) -> Result<Vec<Row>, Failure> {
    // In a WHERE clause, a condition that few rows satisfy would make the source scan the entire table.
    let is_copied: String =
        rules.load_conditions(model)?.iter().map(|condition| format!(" AND {condition}")).collect();
    let item = |column: &&Column| {
        let start = format!("LEFT({},{MAX_VALUE_BYTES})", quote_identifier(&column.name));
        format!(
            "IF(LENGTH(CONVERT({start} USING utf8mb4))>LENGTH({start}){is_copied},CAST({start} AS BINARY),NULL)"
        )
    };
    let select =
        format!("SELECT {} FROM {}", Vec::from_iter(columns.iter().map(item)).join(","), model.name.quoted());
    let failed = |error| from_mysql(&error, Scope::Upstream, "cannot read the rows");

    let mut rows: Vec<Row> = source.query(format!("{select} LIMIT {SAMPLE_ROWS}")).await.map_err(failed)?;
    if rows.len() == SAMPLE_ROWS
        && let Some(order) = reverse_key_order(model)
    {
        let last = format!("{select} ORDER BY {order} LIMIT {SAMPLE_ROWS}");
        rows.extend(source.query::<Row, _>(last).await.map_err(failed)?);
    }
    Ok(rows)
}

/// Returns the ORDER BY list that reads the primary key backwards, or `None` if that would need a sort.
fn reverse_key_order(model: &TableModel) -> Option<String> {
    let key = model.keys.iter().find(|key| key.primary)?;
    let mut items = Vec::new();
    for part in &key.parts {
        if part.prefix.is_some() {
            return None;
        }
        let direction = if part.descending { "ASC" } else { "DESC" };
        items.push(format!("{} {direction}", quote_identifier(part.column.as_deref()?)));
    }
    Some(items.join(","))
}
