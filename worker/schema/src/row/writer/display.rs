//! Formats a binlog row and a target row for the operator, so that equal values have equal text.

use dm_binlog::Value;

use super::row_writer::RowWriter;
use crate::{
    model::{TableModel, TypeKind},
    quote::quote_string,
    row::{
        change::RowImage,
        columns::plan::{ColumnPlan, StringEncoding},
        diff::hex_literal,
        error::WriteError,
        values::literal::{member_label, push_member_number, push_value},
    },
};

/// The characters of a text, or the digits of a binary value, that are shown.
const MAX_VALUE_CHARS: usize = 200;

impl RowWriter {
    fn displayed_columns(&self) -> impl Iterator<Item = &ColumnPlan> {
        self.columns.iter().filter(|plan| !plan.excluded)
    }

    /// Returns the names of the columns in a displayed row.
    pub fn column_names(&self) -> Vec<String> {
        self.displayed_columns().map(|plan| plan.name.clone()).collect()
    }

    /// Formats a row image as SQL literals. `target` provides the members of ENUM and SET columns.
    pub fn display_source_row(
        &self,
        image: RowImage<'_, '_>,
        target: &TableModel,
    ) -> Result<Vec<String>, WriteError> {
        let display = |(plan, value): (&ColumnPlan, &Option<Value<'_>>)| match value {
            None => Ok("(not logged)".to_owned()),
            Some(Value::Null) => Ok("NULL".to_owned()),
            Some(value @ (Value::Enum(_) | Value::Set(_))) => {
                Ok(display_text(&member_text(plan, value, target)))
            }
            Some(value) => display_logged_value(plan, value),
        };
        self.columns.iter().zip(image).filter(|(plan, _)| !plan.excluded).map(display).collect()
    }

    /// Formats the values that [`Self::conflict_query`] has selected as SQL literals.
    pub fn display_target_row(&self, row: &[Option<Vec<u8>>]) -> Vec<String> {
        let display = |(plan, value): (&ColumnPlan, &Option<Vec<u8>>)| {
            value.as_ref().map_or_else(|| "NULL".to_owned(), |value| display_value(plan.target_kind, value))
        };
        self.displayed_columns().zip(row).map(display).collect()
    }

    pub(crate) fn display_select_list(&self) -> String {
        let select =
            |plan: &ColumnPlan| select_for_display(plan.target_kind, &String::from_utf8_lossy(&plan.quoted));
        self.displayed_columns().map(select).collect::<Vec<_>>().join(",")
    }
}

/// Returns the expression that selects a value of this type for [`display_value`].
pub(crate) fn select_for_display(kind: TypeKind, column: &str) -> String {
    // The additional character shows whether the value is longer.
    let length = MAX_VALUE_CHARS + 1;
    match kind {
        TypeKind::Bit => format!("{column}+0"),
        // A server prints only six digits of a FLOAT, so the addition converts it to a DOUBLE.
        TypeKind::Float => format!("{column}+0e0"),
        kind if is_bytes(kind) => format!("LEFT(CAST({column} AS BINARY),{length})"),
        _ => format!("LEFT(CONVERT({column} USING utf8mb4),{length})"),
    }
}

fn is_bytes(kind: TypeKind) -> bool {
    kind.is_binary() || matches!(kind, TypeKind::Geometry | TypeKind::Vector)
}

fn display_logged_value(plan: &ColumnPlan, value: &Value<'_>) -> Result<String, WriteError> {
    let mut text = Vec::new();
    if matches!(plan.encoding, StringEncoding::Uuid | StringEncoding::Inet4 | StringEncoding::Inet6) {
        push_value(&mut text, plan, value)?;
        return Ok(String::from_utf8_lossy(&text).trim_start_matches("_utf8mb4").to_owned());
    }

    value.write_text(&mut text)?;
    if let StringEncoding::Padded(length) = plan.encoding {
        text.resize(length.max(text.len()), 0);
    }

    Ok(match plan.source_transcoder().to_utf8(&text) {
        Some(utf8) => display_value(plan.target_kind, &utf8),
        None => display_bytes(&text),
    })
}

/// Returns the labels of an ENUM or SET value.
fn member_text(plan: &ColumnPlan, value: &Value<'_>, target: &TableModel) -> String {
    member_label(plan, value).unwrap_or_else(|| {
        let mut digits = Vec::new();
        push_member_number(&mut digits, plan, value);
        let number: u64 = String::from_utf8_lossy(&digits).parse().unwrap_or_default();

        let is_member = |index: u32| match value {
            Value::Enum(_) => number == u64::from(index) + 1,
            _ => number.checked_shr(index).is_some_and(|bits| bits & 1 == 1),
        };
        let labels = target.column(&plan.name).into_iter().flat_map(|column| &column.ty.labels);
        let members = labels.zip(0..).filter(|(_, index)| is_member(*index));
        members.map(|(label, _)| label.as_str()).collect::<Vec<_>>().join(",")
    })
}

pub(crate) fn display_value(kind: TypeKind, value: &[u8]) -> String {
    if is_bytes(kind) {
        return display_bytes(value);
    }
    let Ok(text) = std::str::from_utf8(value) else { return display_bytes(value) };

    let number = match kind {
        TypeKind::Float => text.parse::<f32>().ok().map(|number| format!("{number:?}")),
        TypeKind::Double => text.parse::<f64>().ok().map(|number| format!("{number:?}")),
        TypeKind::Decimal | TypeKind::Bit => Some(text.to_owned()),
        _ if kind.is_integer() => text.parse::<i128>().ok().map(|number| number.to_string()),
        _ => None,
    };
    number.unwrap_or_else(|| display_text(text))
}

fn display_text(text: &str) -> String {
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => quote_string(&text[..end]) + "...",
        None => quote_string(text),
    }
}

fn display_bytes(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(MAX_VALUE_CHARS / 2));
    hex_literal(shown) + if rest.is_empty() { "" } else { "..." }
}
