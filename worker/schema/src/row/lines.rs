//! Rows read with SELECT, written as the lines that `LOAD DATA` reads.

use super::error::WriteError;
use super::json_numbers::needs_expression;
use super::literal::renumbered;
use super::plan::{Bytes, ColumnPlan, WARNED_OF};
use crate::model::TypeKind;
use crate::name::TableName;
use crate::quote::push_field;

/// Turns rows of the text protocol into the lines of one `LOAD DATA LOCAL`, which costs the server less than INSERT; for the same
/// sessions as [`super::LoadWriter`].
///
/// LOCAL takes errors for warnings: who runs the statement has to refuse every one, and every missing row.
#[derive(Debug, Clone)]
pub struct LineWriter {
    table: TableName,
    columns: Vec<ColumnPlan>,
    statement: Vec<u8>,
}

impl LineWriter {
    /// `assigned`: what the target's own columns get. `None` where the server would misread lines, or warn of good ones.
    pub(super) fn new(target: &TableName, columns: &[ColumnPlan], assigned: &[String]) -> Option<Self> {
        // An empty line says nothing of its only column, and a number's text may begin with zeros.
        if columns.len() < 2 || columns.iter().any(|plan| plan.quoted_value || plan.labels.is_some()) {
            return None;
        }
        let (mut fields, mut assigned) = (Vec::new(), assigned.to_vec());
        for (number, plan) in columns.iter().enumerate() {
            let column = String::from_utf8_lossy(&plan.quoted);
            let variable = format!("@f{number}");
            match expression(plan, &variable)? {
                None => fields.push(column.into_owned()),
                Some(value) => {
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
        Some(Self { table: target.clone(), columns: columns.to_vec(), statement: statement.into_bytes() })
    }

    /// The statement that reads the lines.
    pub fn statement(&self) -> &[u8] {
        &self.statement
    }

    /// Whether a line can carry this row exactly. Other rows need an INSERT.
    pub fn takes<B: AsRef<[u8]>>(&self, values: &[Option<B>]) -> bool {
        let needs_insert = |plan: &ColumnPlan, text: &[u8]| match plan.target_kind {
            TypeKind::Json => needs_expression(text),
            // MariaDB ignores NO_AUTO_VALUE_ON_ZERO in a LOAD DATA with a SET clause, and would renumber the row.
            _ => plan.auto_increment && !text.iter().any(|digit| matches!(digit, b'1'..=b'9')),
        };
        let mut fields = self.columns.iter().zip(values);
        !fields.any(|(plan, value)| value.as_ref().is_some_and(|text| needs_insert(plan, text.as_ref())))
    }

    /// Appends one line.
    pub fn row<B: AsRef<[u8]>>(&self, out: &mut Vec<u8>, values: &[Option<B>]) -> Result<(), WriteError> {
        check_row(&self.table, &self.columns, values)?;
        for (i, (plan, value)) in self.columns.iter().zip(values).enumerate() {
            if i > 0 {
                out.push(b'\t');
            }
            match value {
                None => out.extend_from_slice(b"\\N"),
                Some(text) => match renumbered(plan, text.as_ref()) {
                    Some(number) => out.extend_from_slice(number.to_string().as_bytes()),
                    None => push_field(out, plan.without_idle_zeros(text.as_ref())),
                },
            }
        }
        out.push(b'\n');
        Ok(())
    }
}

/// Refuses a row that is another table's, and one with a value that would be cut.
pub(super) fn check_row<B: AsRef<[u8]>>(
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

/// How a column gets its value from a field: as it is (`Some(None)`), or by an expression. `None`: not from a line.
fn expression(plan: &ColumnPlan, field: &str) -> Option<Option<String>> {
    let converted = |charset: &str| Some(Some(format!("CONVERT({field} USING {charset})")));
    match (plan.source_kind, &plan.bytes) {
        // As text they are names of members first, or digits.
        (TypeKind::Bit | TypeKind::Enum | TypeKind::Set, _) => {
            Some(Some(format!("CAST({field} AS UNSIGNED)")))
        }
        (_, Bytes::Uuid | Bytes::Inet4 | Bytes::Inet6) => converted("utf8mb4"),
        (_, Bytes::Transcoded(..) | Bytes::VectorText) => None,
        (_, Bytes::Introduced(name)) if WARNED_OF.contains(&name.as_str()) => None,
        (_, Bytes::Introduced(name)) => converted(name.trim_start_matches('_')),
        (TypeKind::Geometry | TypeKind::Vector, _) => Some(Some(field.to_owned())),
        _ => Some(None),
    }
}
