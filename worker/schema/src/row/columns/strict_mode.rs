//! Handles source values that strict mode rejects: the ENUM error value (index 0), and truncated results of
//! generated columns.
//!
//! Such rows are written without strict mode, so that the server only warns. All other values must then be
//! verified to fit, or their truncation must be detectable from the warning count.

use std::ops::AddAssign;

use dm_binlog::Value;

use super::{
    fit::ColumnFit,
    plan::{ColumnPlan, StringEncoding, needs_warning_check},
};
use crate::{
    Transcoder,
    model::{Column, ColumnType, TableModel, TypeKind},
};

/// The properties of rows that decide whether they are written in strict mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StrictModeNeeds {
    /// The number of written ENUM values with index 0.
    enum_zeros: u64,
    /// Whether the target might not store some value unchanged.
    unverified: bool,
}

impl StrictModeNeeds {
    /// Returns whether there is an ENUM value with index 0, which strict mode rejects.
    pub(crate) fn has_enum_zeros(self) -> bool {
        self.enum_zeros > 0
    }
}

impl AddAssign for StrictModeNeeds {
    fn add_assign(&mut self, other: Self) {
        self.enum_zeros += other.enum_zeros;
        self.unverified |= other.unverified;
    }
}

/// Whether a statement runs in strict mode, and how many warnings it must produce.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ExecutionMode {
    /// Whether strict mode must be off.
    pub non_strict: bool,
    /// The warning count if every value is stored unchanged, or `None` if the count is not checked.
    pub warnings: Option<u64>,
}

/// The properties of a table that decide when strict mode can be turned off.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StrictModePolicy {
    /// Whether a column differs on the target, so that a warning means that a value was truncated.
    checks_warnings: bool,
    /// Whether only values can cause warnings.
    warnings_are_reliable: bool,
    /// Whether the target can store every verified value.
    holds_verified_values: bool,
    /// Whether the target has generated columns, all of which match the source's.
    has_matching_generated_columns: bool,
}

impl StrictModePolicy {
    /// Derives the policy of a table. `columns` are the plans of all source columns.
    pub(crate) fn for_table(source: &TableModel, target: &TableModel, columns: &[ColumnPlan]) -> Self {
        // MariaDB raises a note when a full-row condition casts the 64th bit of a SET, so the warning count of a table
        // with 64 members in a SET is not reliable.
        let causes_note = |column: &Column| column.ty.kind == TypeKind::Set && column.ty.labels.len() == 64;
        let warnings_are_reliable = !columns.iter().any(|plan| plan.encoding.causes_warnings())
            && !target.columns.iter().any(causes_note);

        let has_target_only_column = target
            .columns
            .iter()
            .any(|column| !column.is_generated() && source.column(&column.name).is_none());
        let holds_verified_values =
            columns.iter().filter(|plan| !plan.generated).all(holds_valid_values) && !has_target_only_column;

        let mut generated = target.columns.iter().filter(|column| column.is_generated()).peekable();
        let matches_source = |column: &Column| {
            source
                .column(&column.name)
                .is_some_and(|own| own.is_generated() && same_type(&own.ty, &column.ty))
        };
        let has_matching_generated_columns = generated.peek().is_some() && generated.all(matches_source);

        Self {
            checks_warnings: needs_warning_check(columns),
            warnings_are_reliable,
            holds_verified_values,
            has_matching_generated_columns,
        }
    }

    /// Returns whether values are verified here, because the warning count cannot be used.
    fn verifies_values(self) -> bool {
        self.holds_verified_values && (self.has_matching_generated_columns || !self.warnings_are_reliable)
    }

    /// Returns whether a binlog value requires strict mode to be off (ENUM index 0) or might be altered
    /// without it.
    pub(crate) fn needs_of_value(self, plan: &ColumnPlan, value: &Value<'_>) -> StrictModeNeeds {
        let unverified = self.verifies_values()
            && match value {
                Value::Bytes(bytes) if plan.source_kind.is_text() => !is_valid_text(plan, bytes),
                Value::CompressedBytes(_) => true,
                Value::Timestamp { secs, .. } => i32::try_from(*secs).is_err(),
                _ => false,
            };
        StrictModeNeeds { enum_zeros: u64::from(matches!(value, Value::Enum(0))), unverified }
    }

    /// Returns whether a value from SELECT requires strict mode to be off (ENUM index 0) or might be altered
    /// without it.
    pub(crate) fn needs_of_selected(self, plan: &ColumnPlan, text: &[u8]) -> StrictModeNeeds {
        let unverified = self.verifies_values()
            && match plan.source_kind {
                kind if kind.is_text() => !is_valid_text(plan, text),
                // The limit is the maximum TIMESTAMP of MySQL, and of MariaDB before 11.5.
                TypeKind::Timestamp => text > b"2038-01-19 03:14:07.999999".as_slice(),
                _ => false,
            };
        StrictModeNeeds {
            enum_zeros: u64::from(plan.source_kind == TypeKind::Enum && text == b"0"),
            unverified,
        }
    }

    /// Returns the strict mode needs of a statement from a dump file that has `enum_zeros` ENUM values with
    /// index 0.
    pub(crate) fn needs_of_dump_statement(
        self,
        columns: &[ColumnPlan],
        text: &[u8],
        enum_zeros: u64,
    ) -> StrictModeNeeds {
        let verified = |plan: &ColumnPlan| match plan.source_kind {
            kind if kind.is_text() => {
                charset_validator(plan.target_charset.as_deref()).is_some_and(|is_valid| is_valid(text))
            }
            // The statement is not parsed, so any quoted text that sorts after a year 2038 counts as out of range.
            TypeKind::Timestamp => !text.windows(5).any(|part| part[0] == b'\'' && part[1..] >= b"2038"[..]),
            _ => true,
        };
        StrictModeNeeds { enum_zeros, unverified: self.verifies_values() && !columns.iter().all(verified) }
    }

    /// Chooses how to run a statement whose rows have these combined needs.
    pub(crate) fn execution_mode(self, needs: StrictModeNeeds) -> ExecutionMode {
        let wants_non_strict = self.has_matching_generated_columns || needs.enum_zeros > 0;
        if wants_non_strict && self.verifies_values() && !needs.unverified {
            // The values are known to fit, so the warnings need not be counted.
            ExecutionMode { non_strict: true, warnings: None }
        } else if needs.enum_zeros > 0 && self.warnings_are_reliable {
            // Each ENUM value with index 0 causes one warning. Any further warning means that a value was changed.
            ExecutionMode { non_strict: true, warnings: Some(needs.enum_zeros) }
        } else {
            // If warnings are unreliable, stay in strict mode, which rejects an ENUM value with index 0.
            ExecutionMode { non_strict: false, warnings: self.checks_warnings.then_some(0) }
        }
    }
}

/// Returns whether the target column stores every value of the source that is valid in itself.
fn holds_valid_values(plan: &ColumnPlan) -> bool {
    // MariaDB stores JSON as LONGTEXT.
    let is_json_as_text = plan.source_kind == TypeKind::Json
        && plan.target_kind == TypeKind::LongText
        && plan.target_charset.as_deref() == Some("utf8mb4");
    // Text that is converted to UTF-8 may exceed the byte limit of the same type.
    let may_grow = matches!(plan.encoding, StringEncoding::Transcoded(from, _) if from != Transcoder::Utf8);
    (plan.fit == ColumnFit::Same || is_json_as_text) && !may_grow
}

/// Returns whether two types are identical except for the display width of an integer.
fn same_type(a: &ColumnType, b: &ColumnType) -> bool {
    let size = |ty: &ColumnType| if ty.kind.is_integer() { (None, None) } else { (ty.length, ty.decimals) };
    a.kind == b.kind && a.unsigned == b.unsigned && size(a) == size(b) && a.labels == b.labels
}

/// Returns a function that checks whether bytes are valid in the character set, or `None` if that needs a
/// decoder. The function also suits a whole statement that contains the bytes.
fn charset_validator(charset: Option<&str>) -> Option<fn(&[u8]) -> bool> {
    Some(match charset.unwrap_or("utf8mb4") {
        "utf8mb4" => |bytes| std::str::from_utf8(bytes).is_ok(),
        "utf8mb3" => |bytes| std::str::from_utf8(bytes).is_ok() && bytes.iter().all(|b| *b < 0xf0),
        "ascii" => <[u8]>::is_ascii,
        "latin1" | "latin2" | "latin5" | "latin7" | "cp1250" | "cp1251" | "cp1256" | "cp1257" | "cp850"
        | "cp852" | "cp866" | "koi8r" | "koi8u" | "greek" | "hebrew" | "binary" => |_| true,
        _ => return None,
    })
}

/// Returns whether the bytes are known to be valid in the character set of the target column.
pub(crate) fn is_valid_text(plan: &ColumnPlan, bytes: &[u8]) -> bool {
    let charset = plan.target_charset.as_deref();
    match charset_validator(charset) {
        Some(is_valid) => is_valid(bytes),
        None => charset.is_some_and(|name| Transcoder::for_charset(name).to_utf8(bytes).is_some()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::TableDefaults;
    use crate::row::{LoadWriter, RowChange, RowWriter, RowWriterOptions, SqlFragments};
    use crate::sql_mode::SqlMode;

    const STRICT: ExecutionMode = ExecutionMode { non_strict: false, warnings: None };
    const NON_STRICT: ExecutionMode = ExecutionMode { non_strict: true, warnings: None };

    fn with_warnings(n: u64) -> ExecutionMode {
        ExecutionMode { non_strict: true, warnings: Some(n) }
    }

    fn model(sql: &str) -> TableModel {
        TableModel::parse_create(sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
    }

    fn statement_and_mode(w: &RowWriter, changes: &[RowChange<'_, '_>]) -> (String, ExecutionMode) {
        let (mut fragments, mut out) = (SqlFragments::default(), Vec::new());
        let all: Vec<_> = changes.iter().map(|c| w.encode(&mut fragments, *c).unwrap()).collect();
        assert!(
            all.iter().all(|c| all.len() == 1 || c.merges_with(&all[0], &fragments)),
            "they do not merge"
        );
        let terms = w.push_statement(&mut out, &fragments, &all).mode;
        (String::from_utf8_lossy(&out).into_owned(), terms)
    }

    #[test]
    fn text_that_grows_as_utf8_is_never_written_without_strict_mode() {
        let source = model("CREATE TABLE t (a TINYTEXT, n INT AS (LENGTH(a)) STORED) CHARSET latin1");
        for utf8_only in [false, true] {
            let target = TableModel { utf8_only, ..source.clone() };
            let columns =
                crate::row::columns::plan::plan_columns(&source, &target, &crate::ValueRules::default())
                    .unwrap();
            assert_eq!(
                StrictModePolicy::for_table(&source, &target, &columns).holds_verified_values,
                !utf8_only
            );
        }
    }

    #[test]
    fn enum_index_0_is_written_without_strict_mode_and_warnings_are_counted() {
        let source = model("CREATE TABLE t (id INT PRIMARY KEY, e ENUM('a','b'), f ENUM('x') NOT NULL)");
        let w = RowWriter::new(&source, &source, RowWriterOptions::default()).unwrap();
        let row = |id, e, f| [Some(Value::Int(id)), Some(Value::Enum(e)), Some(Value::Enum(f))];
        let (zeros, one, none) = (row(1, 0, 0), row(2, 0, 1), row(3, 2, 1));
        let insert = |after| RowChange::Insert { after };
        let (sql, terms) = statement_and_mode(&w, &[insert(&zeros), insert(&one), insert(&none)]);
        assert_eq!(sql, "INSERT INTO `d`.`t` (`id`,`e`,`f`) VALUES (1,0,0),(2,0,1),(3,2,1)");
        assert_eq!(terms, with_warnings(3));
        assert_eq!(statement_and_mode(&w, &[insert(&none)]).1, STRICT);
        // Only written values count.
        assert_eq!(statement_and_mode(&w, &[RowChange::Update { before: &zeros, after: &none }]).1, STRICT);
        assert_eq!(statement_and_mode(&w, &[RowChange::Delete { before: &zeros }]).1, STRICT);
        let (sql, terms) = statement_and_mode(&w, &[RowChange::Update { before: &none, after: &one }]);
        assert_eq!(
            (sql.as_str(), terms),
            ("UPDATE `d`.`t` SET `id`=2,`e`=0,`f`=1 WHERE `id`=3", with_warnings(1))
        );
        // A multi-row UPDATE would use CASE, which produces different warnings.
        let mut fragments = SqlFragments::default();
        let update = w.encode(&mut fragments, RowChange::Update { before: &one, after: &one }).unwrap();
        assert!(!update.may_merge());

        let load = LoadWriter::new(&source, &source).unwrap();
        let mut needs = load.strict_mode_needs(&[Some("1"), Some("0"), Some("0")]);
        needs += load.strict_mode_needs(&[Some("0"), None, Some("1")]);
        assert_eq!(load.execution_mode(needs), with_warnings(2));
    }

    #[test]
    fn only_generated_columns_may_be_truncated() {
        let create =
            |g: &str| model(&format!("CREATE TABLE t (a VARCHAR(9), s TIMESTAMP NULL{g}) CHARSET utf8mb4"));
        let source = create(", g CHAR(2) AS (a) STORED");
        let terms = |target: &TableModel, text: &[u8], secs| {
            let w = RowWriter::new(&source, target, RowWriterOptions::default()).unwrap();
            let stamp = Value::Timestamp { secs, micros: 0, fsp: 0 };
            let after = [Some(Value::Bytes(text)), Some(stamp), Some(Value::Bytes(b"12"))];
            statement_and_mode(&w, &[RowChange::Insert { after: &after }]).1
        };
        assert_eq!(terms(&source, b"123", 1), NON_STRICT);
        // A server without strict mode would truncate these values.
        assert_eq!(terms(&source, b"\xff", 1), STRICT);
        assert_eq!(terms(&source, b"123", u32::MAX), STRICT);
        assert_eq!(terms(&create(", g CHAR(1) AS (a) STORED"), b"123", 1), STRICT);
        assert_eq!(terms(&create(", g CHAR(2) AS (a) STORED, own INT NOT NULL"), b"123", 1), STRICT);
        let load = LoadWriter::new(&source, &source).unwrap();
        assert_eq!(
            load.execution_mode(load.strict_mode_needs(&[Some("123"), Some("2020-01-01 00:00:00")])),
            NON_STRICT
        );
        assert_eq!(
            load.execution_mode(load.strict_mode_needs(&[Some("123"), Some("2050-01-01 00:00:00")])),
            STRICT
        );
    }
}
