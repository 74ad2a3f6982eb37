//! Formats rows that were read with SELECT as input for `LOAD DATA`.

use crate::{
    model::TypeKind,
    name::TableName,
    quote::push_load_data_field,
    row::{
        columns::plan::{ColumnPlan, StringEncoding},
        error::WriteError,
        values::{
            json_numbers::{escape_unit_separators, needs_expression},
            literal::remap_member_number,
        },
    },
    transcode::Transcoder,
};

/// Turns text protocol rows into the input of `LOAD DATA LOCAL`, which is cheaper for the server than INSERT.
/// It needs the same session settings as [`crate::row::LoadWriter`].
///
/// LOCAL downgrades errors to warnings, so the caller must treat every warning and every missing row as an
/// error.
#[derive(Debug, Clone)]
pub struct LoadDataWriter {
    table: TableName,
    columns: Vec<ColumnPlan>,
    /// The conversion that the worker performs on the text of each column.
    transcoders: Vec<Option<Transcoder>>,
    statement: Vec<u8>,
}

impl LoadDataWriter {
    /// Creates a writer. `assigned` are the assignments for target-only columns. Returns `None` if the server
    /// would misread the lines or warn about valid ones.
    pub(crate) fn new(target: &TableName, columns: &[ColumnPlan], assigned: &[String]) -> Option<Self> {
        // An empty line is ambiguous in a single-column table, and a number that is stored as text may have
        // leading zeros, so such tables need INSERT. So do columns whose members are written by label.
        if columns.len() < 2 || columns.iter().any(|plan| plan.quoted_value || plan.labels.is_some()) {
            return None;
        }

        let transcoders = Vec::from_iter(columns.iter().map(field_transcoder));
        let mut fields = Vec::new();
        let mut assigned = assigned.to_vec();
        for (number, plan) in columns.iter().enumerate() {
            let column = String::from_utf8_lossy(&plan.quoted);
            let variable = format!("@f{number}");
            match field_conversion(plan, &variable) {
                FieldConversion::Unsupported => return None,
                FieldConversion::Direct => fields.push(column.into_owned()),
                FieldConversion::Expression(value) => {
                    assigned.push(format!("{column}={value}"));
                    fields.push(variable);
                }
            }
        }

        let set = if assigned.is_empty() { String::new() } else { format!(" SET {}", assigned.join(",")) };
        let statement = format!(
            "LOAD DATA LOCAL INFILE 'rows' INTO TABLE {} CHARACTER SET binary FIELDS TERMINATED BY '\\t' ESCAPED BY '\\\\' \
             LINES TERMINATED BY '\\n' ({}){set}",
            target.quoted(),
            fields.join(",")
        );
        Some(Self {
            table: target.clone(),
            columns: columns.to_vec(),
            transcoders,
            statement: statement.into_bytes(),
        })
    }

    /// Returns the `LOAD DATA` statement.
    pub fn statement(&self) -> &[u8] {
        &self.statement
    }

    /// Returns whether a line can represent this row exactly. Other rows need an INSERT.
    pub fn supports_row<B: AsRef<[u8]>>(&self, values: &[Option<B>]) -> bool {
        let needs_insert = |plan: &ColumnPlan, text: &[u8]| match plan.target_kind {
            TypeKind::Json => needs_expression(text),
            // An ascii column of the source can hold other bytes, which the target must judge.
            _ if matches!(&plan.encoding, StringEncoding::Introduced(name) if name == "_ascii") => {
                !text.is_ascii()
            }
            // MariaDB ignores NO_AUTO_VALUE_ON_ZERO in a LOAD DATA with a SET clause, and would renumber the row.
            _ => plan.auto_increment && !text.iter().any(|digit| matches!(digit, b'1'..=b'9')),
        };
        let mut fields = self.columns.iter().zip(values);
        !fields.any(|(plan, value)| value.as_ref().is_some_and(|text| needs_insert(plan, text.as_ref())))
    }

    /// Appends a row as one line. Fails if a value does not fit its target column.
    pub fn push_row<B: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        values: &[Option<B>],
    ) -> Result<(), WriteError> {
        check_row(&self.table, &self.columns, values)?;

        for (i, (plan, value)) in self.columns.iter().zip(values).enumerate() {
            if i > 0 {
                out.push(b'\t');
            }
            if let (Some(transcoder), Some(text)) = (self.transcoders[i], value) {
                let converted = transcoder.to_utf8(text.as_ref()).ok_or_else(|| WriteError::Value {
                    table: self.table.quoted(),
                    column: plan.name.clone(),
                    reason: "the bytes are not valid in the column's character set".to_owned(),
                })?;
                push_load_data_field(out, &converted);
                continue;
            }
            match value {
                None => out.extend_from_slice(b"\\N"),
                Some(text) if plan.source_kind == TypeKind::Json => {
                    push_load_data_field(out, &escape_unit_separators(text.as_ref()));
                }
                Some(text) => match remap_member_number(plan, text.as_ref()) {
                    Some(number) => out.extend_from_slice(number.to_string().as_bytes()),
                    None => push_load_data_field(out, plan.trim_insignificant_zeros(text.as_ref())),
                },
            }
        }
        out.push(b'\n');
        Ok(())
    }
}

/// Rejects a row that has the wrong number of columns, or a value that does not fit its target column.
pub(crate) fn check_row<B: AsRef<[u8]>>(
    table: &TableName,
    columns: &[ColumnPlan],
    values: &[Option<B>],
) -> Result<(), WriteError> {
    if values.len() != columns.len() {
        return Err(WriteError::ColumnCount {
            table: table.quoted(),
            expected: columns.len(),
            got: values.len(),
        });
    }
    for (plan, value) in columns.iter().zip(values) {
        plan.check_text(value.as_ref().map(AsRef::as_ref))?;
    }
    Ok(())
}

/// How a field of a line gets into its column.
enum FieldConversion {
    /// The field is loaded as it is.
    Direct,
    /// The field is loaded into a user variable, which this expression converts.
    Expression(String),
    /// `LOAD DATA` cannot load the column.
    Unsupported,
}

/// Returns how the worker converts the text of a column to utf8mb4, if it does. That is cheaper than a user variable
/// and an expression on the target.
fn field_transcoder(plan: &ColumnPlan) -> Option<Transcoder> {
    let is_text = plan.source_kind.is_text() && plan.target_kind.is_text();
    if !is_text || plan.target_charset.as_deref() != Some("utf8mb4") {
        return None;
    }

    let StringEncoding::Introduced(introducer) = &plan.encoding else { return None };
    match introducer.as_str() {
        // utf8mb3 is introduced as utf8mb4.
        "_utf8mb4" | "_ascii" => Some(Transcoder::Utf8),
        "_latin1" => Some(Transcoder::for_charset("latin1")),
        _ => None,
    }
}

/// Chooses the conversion for a column. `field` is the user variable that an expression reads.
fn field_conversion(plan: &ColumnPlan, field: &str) -> FieldConversion {
    let converted = |charset: &str| FieldConversion::Expression(format!("CONVERT({field} USING {charset})"));
    match (plan.source_kind, &plan.encoding) {
        // As a string, the number would be read as a member name or as characters, so it is cast to an integer.
        (TypeKind::Bit | TypeKind::Enum | TypeKind::Set, _) => {
            FieldConversion::Expression(format!("CAST({field} AS UNSIGNED)"))
        }
        (_, StringEncoding::Uuid | StringEncoding::Inet4 | StringEncoding::Inet6) => converted("utf8mb4"),
        (_, StringEncoding::Transcoded(..) | StringEncoding::VectorText) => FieldConversion::Unsupported,
        (_, encoding) if encoding.causes_warnings() => FieldConversion::Unsupported,
        _ if field_transcoder(plan).is_some() => FieldConversion::Direct,
        (_, StringEncoding::Introduced(name)) => converted(name.trim_start_matches('_')),
        (TypeKind::Geometry | TypeKind::Vector, _) => FieldConversion::Expression(field.to_owned()),
        _ => FieldConversion::Direct,
    }
}
