//! Finds the time zone in which the source has computed a row's stored generated columns.
//!
//! `d DATE AS (DATE(ts)) STORED` depends on the time zone of the session that wrote the row, which neither the table nor
//! a row event records. The target computes the column again, so the row has to be written with an offset that gives the
//! same values. Any such offset will do.

use std::ops::Range;

use dm_binlog::Value;

use crate::{
    lex::{Token, TokenKind, tokenize},
    model::{Column, Generated, TableModel, TypeKind},
    quote::{quote_identifier, quote_string},
    row::{
        change::RowImage,
        columns::{
            fit::describe_column_type,
            plan::{ColumnPlan, StringEncoding},
        },
        error::{Misfit, MisfitKind, WriteError},
        values::{byte_literal::introducer, literal::push_value},
    },
    sql_mode::SqlMode,
};

/// The offsets from UTC in minutes that are in use and that every supported server accepts. UTC comes first.
const OFFSETS: [i16; 37] = [
    0, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 660, 720, 780, -60, -120, -180, -240, -300, -360,
    -420, -480, -540, -600, -660, -720, 210, 270, 330, 345, 390, 525, 570, 630, -150, -210, -570,
];
/// Limits the expansion of virtual columns that refer to each other.
const MAX_NESTING: usize = 8;
/// The functions that are evaluated without a server, and the part of `YYYY-MM-DD hh:mm:ss` that each returns.
const SIMPLE_FUNCTIONS: [(&str, Range<usize>); 5] =
    [("date", 0..10), ("year", 0..4), ("month", 5..7), ("dayofmonth", 8..10), ("hour", 11..13)];

/// A part of an SQL condition.
#[derive(Debug, Clone)]
enum ConditionPart {
    Text(String),
    /// A quoted TIMESTAMP column, which is shifted by the offset.
    Timestamp(String),
}

/// A column that the condition reads.
#[derive(Debug, Clone)]
struct InputColumn {
    /// Its position in the source's rows.
    index: usize,
    column: Column,
    plan: ColumnPlan,
    source_labels: Vec<String>,
}

impl InputColumn {
    /// Returns `None` if the source lacks the column, or if the servers would shift it differently.
    fn new(column: &Column, source: &TableModel, plans: &[ColumnPlan]) -> Option<Self> {
        let index = source.column_index(&column.name)?;
        let mut plan = plans.get(index)?.clone();
        // If a column is a TIMESTAMP on only one server, the other does not convert it between time zones.
        if (plan.source_kind == TypeKind::Timestamp) != (plan.target_kind == TypeKind::Timestamp) {
            return None;
        }

        if plan.encoding == StringEncoding::Same
            && let Some(charset) = &column.charset
        {
            plan.encoding = StringEncoding::Introduced(introducer(charset));
        }
        let source_labels = source.columns[index].ty.labels.clone();
        Some(Self { index, column: column.clone(), plan, source_labels })
    }
}

/// A generated column that is one of [`SIMPLE_FUNCTIONS`] of a TIMESTAMP column.
#[derive(Debug, Clone)]
struct SimpleGeneratedColumn {
    result: usize,
    timestamp: usize,
    part: Range<usize>,
}

/// The search for one table.
#[derive(Debug, Clone)]
pub(crate) struct ZoneSearch {
    /// True if every affected column has the value that its expression gives.
    condition: Vec<ConditionPart>,
    inputs: Vec<InputColumn>,
    /// Set if all affected columns are simple.
    simple: Option<Vec<SimpleGeneratedColumn>>,
    misfit: Misfit,
}

/// Builds the condition from a definition that a server has printed, in which exactly the column names are quoted.
struct ConditionBuilder<'m> {
    printed: &'m TableModel,
    fragments: Vec<ConditionPart>,
    read: Vec<&'m Column>,
}

impl<'m> ConditionBuilder<'m> {
    fn push_text(&mut self, text: impl Into<String>) {
        self.fragments.push(ConditionPart::Text(text.into()));
    }

    /// Appends a column reference and records that the condition reads the column.
    fn push_column(&mut self, column: &'m Column) {
        let name = quote_identifier(&column.name);
        let is_timestamp = column.ty.kind == TypeKind::Timestamp;
        self.fragments.push(if is_timestamp {
            ConditionPart::Timestamp(name)
        } else {
            ConditionPart::Text(name)
        });
        self.read.push(column);
    }

    /// Appends the expression of a generated column, converted as the column stores it. Returns `None`,
    /// leaving the builder incomplete, if the expression or its type is not supported.
    fn push_expression(&mut self, column: &Column, nesting: usize) -> Option<()> {
        if nesting >= MAX_NESTING {
            return None;
        }
        let (before, after) = cast_to_column_type(column)?;

        let text = &column.expression.0;
        let mut copied = 0;
        self.push_text(before);
        for token in tokenize(text, SqlMode::default()).ok()? {
            // UNIX_TIMESTAMP reads the stored value, which no offset changes. The condition shifts every TIMESTAMP
            // column, so it cannot represent this function.
            if token.is_word("unix_timestamp") {
                return None;
            }
            if token.kind != TokenKind::QuotedIdent {
                continue;
            }
            self.push_text(&text[copied..token.start]);
            copied = token.end;
            match self.printed.column(&token.identifier()?)? {
                input if input.generated == Generated::Virtual => self.push_expression(input, nesting + 1)?,
                input => self.push_column(input),
            }
        }
        self.push_text(format!("{}{after}", &text[copied..]));
        Some(())
    }

    /// Returns the condition for one stored column, if it depends on the time zone and can be evaluated.
    fn condition(printed: &'m TableModel, column: &'m Column) -> Option<Self> {
        let mut builder = Self { printed, fragments: Vec::new(), read: Vec::new() };
        builder.push_expression(column, 0)?;
        builder.push_text(" <=> ");
        builder.push_column(column);

        let depends_on_zone = builder.read.iter().any(|column| column.ty.kind == TypeKind::Timestamp);
        let is_supported = builder
            .read
            .iter()
            .all(|c| cast_to_column_type(c).is_some() || c.ty.kind.is_float() || c.ty.kind == TypeKind::Enum);
        (depends_on_zone && is_supported).then_some(builder)
    }
}

/// Returns the text before and after an expression that converts it to the column's type.
fn cast_to_column_type(column: &Column) -> Option<(&'static str, String)> {
    let ty = &column.ty;
    let cast = |to: String| Some(("CAST(", format!(" AS {to})")));
    match ty.kind {
        TypeKind::Date => cast("DATE".to_owned()),
        TypeKind::DateTime | TypeKind::Timestamp => cast(format!("DATETIME({})", ty.length.unwrap_or(0))),
        TypeKind::Time => cast(format!("TIME({})", ty.length.unwrap_or(0))),
        TypeKind::Decimal => cast(format!("DECIMAL(65,{})", ty.decimals.unwrap_or(0))),
        kind if kind.is_integer() || kind == TypeKind::Year => cast("DECIMAL(65,0)".to_owned()),
        kind if kind.is_text() => {
            Some(("CONVERT(", format!(" USING {}){}", column.charset.as_deref()?, collate_clause(column))))
        }
        _ => None,
    }
}

pub(crate) fn collate_clause(column: &Column) -> String {
    column.collation.as_ref().map(|name| format!(" COLLATE {name}")).unwrap_or_default()
}

impl SimpleGeneratedColumn {
    /// Recognises a generated column that applies one of [`SIMPLE_FUNCTIONS`] to a single column.
    fn parse(source: &TableModel, column: &Column) -> Option<Self> {
        let tokens = tokenize(&column.expression.0, SqlMode::default()).ok()?;
        let words: Vec<&Token<'_>> = tokens.iter().filter(|t| !t.is_punct('(') && !t.is_punct(')')).collect();
        let (function, argument) = match words[..] {
            [function, argument] => (function, argument),
            [cast, argument, _, to] if cast.is_word("cast") && to.is_word("date") => (to, argument),
            _ => return None,
        };
        let (_, part) = SIMPLE_FUNCTIONS.iter().find(|(name, _)| function.is_word(name))?;
        Some(Self {
            result: source.column_index(&column.name)?,
            timestamp: source.column_index(&argument.identifier()?)?,
            part: part.clone(),
        })
    }

    /// Returns whether the function gives the row's stored value at this UTC offset. Returns `false` if that
    /// cannot be determined.
    fn matches_at_offset(&self, row: &[Option<Value<'_>>], offset: i16) -> bool {
        let text = |value: Value<'_>| {
            let mut text = Vec::new();
            value.write_text(&mut text).ok().map(|()| text)
        };
        let digits =
            |text: &[u8]| text.iter().copied().skip_while(|digit| *digit == b'0').collect::<Vec<_>>();

        match (row[self.timestamp], row[self.result]) {
            (Some(Value::Null), Some(Value::Null)) => true,
            (Some(Value::Timestamp { secs: secs @ 1.., .. }), Some(result)) if result != Value::Null => {
                let local = secs.checked_add_signed(i32::from(offset) * 60);
                let local = local.and_then(|secs| text(Value::Timestamp { secs, micros: 0, fsp: 0 }));
                local
                    .zip(text(result))
                    .is_some_and(|(local, result)| digits(&local[self.part.clone()]) == digits(&result))
            }
            _ => false,
        }
    }
}

impl ZoneSearch {
    /// Prepares the search, or returns `None` if no stored generated column has a supported expression that
    /// depends on the time zone. `printed` is `source` or `target`, whichever evaluates the SQL.
    pub(crate) fn for_table(
        source: &TableModel,
        target: &TableModel,
        printed: &TableModel,
        plans: &[ColumnPlan],
    ) -> Option<Self> {
        let mut condition = Vec::new();
        let mut inputs: Vec<InputColumn> = Vec::new();
        let mut simple = Some(Vec::new());
        // The first affected column is named in the error.
        let mut first = None;
        for stored in target.columns.iter().filter(|column| column.generated == Generated::Stored) {
            let Some((own, column)) = source.column(&stored.name).zip(printed.column(&stored.name)) else {
                continue;
            };
            let Some(builder) = ConditionBuilder::condition(printed, column) else { continue };
            let input = |column: &&Column| InputColumn::new(column, source, plans);
            let Some(read) = builder.read.iter().map(input).collect::<Option<Vec<_>>>() else { continue };

            inputs.extend(read);
            if first.is_some() {
                condition.push(ConditionPart::Text(" AND ".to_owned()));
            }
            condition.extend(builder.fragments);
            match (&mut simple, SimpleGeneratedColumn::parse(source, column)) {
                (Some(all), Some(parsed)) => all.push(parsed),
                _ => simple = None,
            }
            first.get_or_insert((own, stored));
        }
        inputs.sort_by_key(|input| input.index);
        inputs.dedup_by_key(|input| input.index);

        let (own, stored) = first?;
        let remedy = format!(
            "On the target, convert the stored generated columns of {} that depend on a TIMESTAMP to \
             ordinary columns (ALTER TABLE .. MODIFY without the AS clause), then resume the task. The \
             columns then receive the source's values.",
            target.name.quoted()
        );
        let misfit = Misfit {
            source_table: source.name.quoted(),
            column: own.name.clone(),
            source_type: describe_column_type(own),
            table: target.name.quoted(),
            target_column: stored.name.clone(),
            target_type: describe_column_type(stored),
            kind: MisfitKind::Generated,
            reason: "no time zone makes the target compute the generated values that the source has stored"
                .to_owned(),
            remedy: Some(remedy),
            ..Misfit::default()
        };
        Some(Self { condition, inputs, simple, misfit })
    }

    /// Returns the error for a row whose generated columns no UTC offset reproduces.
    pub(crate) fn not_found_error(&self) -> WriteError {
        WriteError::DoesNotFit(Box::new(self.misfit.clone()))
    }

    /// Returns an SQL expression for a session in UTC. It yields the first UTC offset, in minutes, that
    /// reproduces a row's stored generated columns, or NULL if none does.
    pub(crate) fn offset_expression(&self) -> String {
        let case = |offset: i16| {
            let text = |fragment: &ConditionPart| match fragment {
                ConditionPart::Timestamp(name) if offset != 0 => {
                    // A zero date has no zone, and the addition gives NULL for it, so COALESCE keeps it unshifted.
                    format!("COALESCE({name} + INTERVAL {offset} MINUTE, {name})")
                }
                ConditionPart::Text(text) | ConditionPart::Timestamp(text) => text.clone(),
            };
            format!(" WHEN {} THEN {offset}", self.condition.iter().map(text).collect::<String>())
        };
        format!("CASE{} END", OFFSETS.map(case).concat())
    }

    /// Returns the UTC offset, in minutes, that reproduces a row's generated columns, or `None` if finding it
    /// needs a query. Returns 0 if the row image lacks a column that the search reads.
    pub(crate) fn known_offset(&self, row: RowImage<'_, '_>) -> Option<i16> {
        if self.inputs.iter().any(|input| row.get(input.index).is_none_or(Option::is_none)) {
            return Some(0);
        }
        let simple = self.simple.as_ref()?;
        OFFSETS.into_iter().find(|offset| simple.iter().all(|column| column.matches_at_offset(row, *offset)))
    }

    /// Returns the select list that stands for a row in a derived table, for a session with the character set utf8mb4.
    pub(crate) fn select_list(&self, row: RowImage<'_, '_>) -> Result<String, WriteError> {
        let mut items = Vec::new();
        for InputColumn { index, column, plan, source_labels } in &self.inputs {
            let literal = match (row.get(*index).copied().flatten().unwrap_or(Value::Null), &plan.encoding) {
                (Value::Bytes(bytes), StringEncoding::Introduced(introducer)) => {
                    let digits: String = bytes.iter().map(|byte| format!("{byte:02X}")).collect();
                    format!("{introducer} X'{digits}'")
                }
                (Value::Enum(number), _) => {
                    let label = usize::from(number).checked_sub(1).and_then(|n| source_labels.get(n));
                    quote_string(label.map_or("", String::as_str))
                }
                (value, _) => {
                    let mut literal = Vec::new();
                    push_value(&mut literal, plan, &value)?;
                    String::from_utf8_lossy(&literal).into_owned()
                }
            };

            // An integer stays an integer: a DECIMAL would divide differently.
            let cast = if column.ty.kind.is_integer() { None } else { cast_to_column_type(column) };
            let (before, after) = cast.unwrap_or_default();
            items.push(format!("{before}{literal}{after} {}", quote_identifier(&column.name)));
        }
        Ok(items.join(", "))
    }
}
