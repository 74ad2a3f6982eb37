//! Decides how one column is selected on each server, so that its values can be compared.

use super::{canonical::CanonicalForm, printable::hex_literal};
use crate::{
    Column, TableModel, TextReading, Transcoder, TypeKind, quote_identifier,
    row::values::digits::decode_vector,
};

/// The decisions about a column that the shards and the target share.
#[derive(Debug, Clone, Copy)]
pub(super) struct ColumnRules {
    form: CanonicalForm,
    /// Whether text is selected as UTF-8 instead of as it is stored.
    pub converted: bool,
    /// How the shards' latin1 text is read.
    pub reading: TextReading,
    /// Whether an ENUM or SET has an empty member, whose text is the same as that of the number 0.
    has_empty_member: bool,
    pub nullable: bool,
    /// Whether a value may contain commas that make its end ambiguous in a list.
    pub needs_length: bool,
    /// Whether equal values usually have the same text on all servers.
    pub prints_alike: bool,
    /// Whether comparing the column with a literal is certain to select the same rows on all servers.
    pub sorts_alike: bool,
}

impl ColumnRules {
    /// Derives the rules from the column's definitions in the shards and in the target `table`.
    pub(super) fn new(shards: &[&Column], target: &Column, table: &TableModel, reading: TextReading) -> Self {
        let columns = [shards, &[target]].concat();
        let has_one_kind = shards.iter().all(|column| column.ty.kind == target.ty.kind);
        let has_empty_member = has_one_kind && columns.iter().any(|column| empty_member(column).is_some());
        let form = choose_form(&columns, target, table.utf8_only);

        let is_parsed = has_empty_member || matches!(form, CanonicalForm::Json | CanonicalForm::Members);
        let keeps_bytes = |column: &&Column| {
            let from = stored_charset(column);
            let to = stored_charset(target);
            // The load does not convert ascii to latin1, so that bytes above 0x7F survive.
            from == to || matches!((from, to), ("ascii", "latin1") | ("binary", _) | (_, "binary"))
        };
        let is_json = has_one_kind && target.ty.kind == TypeKind::Json;
        let needs_conversion = is_parsed || table.utf8_only || !shards.iter().all(keeps_bytes);

        Self {
            form,
            converted: needs_conversion && reading != TextReading::KeepBytes,
            reading,
            has_empty_member,
            nullable: columns.iter().any(|column| column.nullable),
            needs_length: !is_json && !columns.iter().all(|column| is_scalar(column.ty.kind)),
            prints_alike: shards.iter().all(|column| prints_alike(form, column, target)),
            sorts_alike: form != CanonicalForm::Unpadded
                && shards.iter().all(|column| sorts_alike(column, target, table)),
        }
    }
}

/// Chooses the canonical form for all definitions of a column, which include `target`.
fn choose_form(columns: &[&Column], target: &Column, is_tidb: bool) -> CanonicalForm {
    let all = |wanted: fn(TypeKind) -> bool| columns.iter().all(|column| wanted(column.ty.kind));
    let any = |wanted: fn(TypeKind) -> bool| columns.iter().any(|column| wanted(column.ty.kind));
    let is_reordered =
        |column: &&Column| !column.ty.members_agree(&target.ty) || empty_member(column).is_some();

    if all(|kind| kind == TypeKind::Json) && !is_tidb {
        CanonicalForm::SortedJson
    } else if any(|kind| kind == TypeKind::Json) {
        CanonicalForm::Json
    } else if all(TypeKind::is_integer) {
        CanonicalForm::Unfilled
    } else if all(is_exact_number) || (target.ty.kind == TypeKind::Decimal && any(TypeKind::is_text)) {
        CanonicalForm::Decimal
    } else if all(|kind| is_exact_number(kind) || kind.is_float()) {
        CanonicalForm::Float
    } else if all(is_temporal) {
        CanonicalForm::Temporal
    } else if all(|kind| kind == TypeKind::Set) && columns.iter().any(is_reordered) {
        CanonicalForm::Members
    } else if all(|kind| kind == TypeKind::Binary)
        && columns.iter().any(|column| column.ty.length != target.ty.length)
    {
        CanonicalForm::Unpadded
    } else if is_tidb && target.ty.kind == TypeKind::Vector {
        CanonicalForm::VectorText
    } else {
        CanonicalForm::Bytes
    }
}

/// Returns whether equal values usually have the same text in both columns, which a checksum on the servers needs.
fn prints_alike(form: CanonicalForm, source: &Column, target: &Column) -> bool {
    let from = &source.ty;
    let to = &target.ty;
    match form {
        // ZEROFILL prints 7 like the text `007`, which is another value, so a number never prints like a string.
        CanonicalForm::Bytes => is_scalar(from.kind) == is_scalar(to.kind),
        CanonicalForm::Unfilled | CanonicalForm::SortedJson => true,
        CanonicalForm::Decimal => from.decimals.unwrap_or(0) == to.decimals.unwrap_or(0),
        // In a string, MySQL 8 may round a computed DOUBLE to 15 digits. These digits identify a FLOAT, but not a
        // DOUBLE, so both columns must have the same type.
        CanonicalForm::Float => from.kind == to.kind && from.decimals == to.decimals,
        CanonicalForm::Temporal => {
            (from.kind == TypeKind::Date) == (to.kind == TypeKind::Date)
                && from.length.unwrap_or(0) == to.length.unwrap_or(0)
        }
        CanonicalForm::Members => from.members_agree(to),
        CanonicalForm::Json => from.kind == TypeKind::Json,
        CanonicalForm::Unpadded | CanonicalForm::VectorText => false,
    }
}

/// Returns whether both columns are certain to order their values in the same way. `table` is the target table.
fn sorts_alike(source: &Column, target: &Column, table: &TableModel) -> bool {
    let from = &source.ty;
    let to = &target.ty;
    match from.kind {
        kind if kind.is_integer() => to.kind.is_integer(),
        kind if kind.is_binary() => to.kind.is_binary(),
        TypeKind::Decimal | TypeKind::Year => from.kind == to.kind && from.decimals == to.decimals,
        kind if is_temporal(kind) => kind == to.kind && from.length.unwrap_or(0) == to.length.unwrap_or(0),
        kind if kind.is_text() && kind == to.kind => {
            let collation = target.effective_collation();
            // TiDB has its own implementations of collations, and MariaDB's `0900` collations are aliases for a later
            // Unicode version, so the same name may sort differently there. `utf8_only` means TiDB here, and
            // `lacks_gb18030` means MariaDB.
            let is_imitated = match collation.unwrap_or_default() {
                "utf8mb4_bin" => false,
                name => table.utf8_only || (table.lacks_gb18030 && name.contains("_0900_")),
            };
            source.charset.is_some()
                && source.charset == target.charset
                && source.effective_collation() == collation
                && !is_imitated
        }
        _ => false,
    }
}

/// One compared column in a shard or on the target.
#[derive(Debug)]
pub(super) struct SelectedColumn {
    pub definition: Column,
    pub quoted: String,
    /// The item of the select list.
    pub expression: String,
    pub form: CanonicalForm,
    /// Whether the expression converts the stored text to UTF-8.
    pub converts: bool,
    /// Whether the stored bytes are taken as UTF-8, whatever the column's character set is.
    holds_utf8: bool,
    /// The value of an extracted column in a shard.
    pub constant: Option<Vec<u8>>,
    pub on_tidb: bool,
}

impl SelectedColumn {
    pub(super) fn new(column: &Column, rules: ColumnRules, constant: Option<Vec<u8>>, on_tidb: bool) -> Self {
        let kind = column.ty.kind;
        let quoted = quote_identifier(&column.name);

        // Converting ascii would only replace invalid bytes with `?`.
        let converts = rules.converted && !matches!(stored_charset(column), "utf8mb4" | "ascii" | "binary");
        let text = if converts { format!("CONVERT({quoted} USING utf8mb4)") } else { quoted.clone() };
        let expression = match (&constant, kind, empty_member(column)) {
            (Some(value), ..) => hex_literal(value),
            // The server prints only six digits of a FLOAT, so the multiplication converts it to a DOUBLE.
            (_, TypeKind::Float, _) => format!("{quoted}*1e0"),
            (_, TypeKind::Bit, _) => format!("CAST({quoted} AS UNSIGNED)"),
            // No member ends with a space, so a space can mark the value whose text would be ambiguous.
            (_, TypeKind::Enum, _) if rules.has_empty_member => format!("IF({quoted}=0,' ',{text})"),
            (_, TypeKind::Set, Some(bit)) if rules.has_empty_member => {
                format!("IF({quoted}>>{bit}&1,CONCAT({text},', '),{text})")
            }
            _ => text,
        };

        let form = match rules.form {
            CanonicalForm::VectorText if !on_tidb => CanonicalForm::Bytes,
            CanonicalForm::Bytes if kind.is_integer() || kind == TypeKind::Decimal => CanonicalForm::Unfilled,
            form => form,
        };

        let holds_utf8 = rules.reading == TextReading::KeepBytes;
        Self { definition: column.clone(), quoted, expression, form, converts, holds_utf8, constant, on_tidb }
    }

    pub(super) fn kind(&self) -> TypeKind {
        self.definition.ty.kind
    }

    /// Returns an expression for the selected value as a binary string. `CAST` would return NULL for a value above
    /// `max_allowed_packet`.
    pub(super) fn binary_expression(&self) -> String {
        match self.kind() {
            kind if kind.is_binary() => self.expression.clone(),
            _ => format!("CONVERT({} USING binary)", self.expression),
        }
    }

    /// Returns a selected value as text, or `None` if it is binary or cannot be decoded.
    pub(super) fn display(&self, value: &[u8]) -> Option<String> {
        let charset = if self.converts || self.holds_utf8 || self.form == CanonicalForm::VectorText {
            "utf8mb4"
        } else if self.kind() == TypeKind::Vector {
            return Some(format!("{:?}", decode_vector(value)));
        } else {
            stored_charset(&self.definition)
        };
        if charset == "binary" {
            return None;
        }
        String::from_utf8(Transcoder::for_charset(charset).to_utf8(value)?.into_owned()).ok()
    }
}

/// Returns the character set of the bytes that SELECT returns for a column, with utf8mb3 as its superset utf8mb4.
pub(super) fn stored_charset(column: &Column) -> &str {
    match (column.ty.kind, column.charset.as_deref()) {
        (kind, _) if kind.is_binary() || matches!(kind, TypeKind::Geometry | TypeKind::Vector) => "binary",
        (kind, Some(charset)) if kind.has_charset() && charset != "utf8mb3" => charset,
        _ => "utf8mb4",
    }
}

/// Returns the position, from 0, of the ENUM or SET member whose label is empty.
fn empty_member(column: &Column) -> Option<usize> {
    column.ty.labels.iter().position(|label| label.trim_end_matches(' ').is_empty())
}

pub(super) fn is_exact_number(kind: TypeKind) -> bool {
    kind.is_integer() || matches!(kind, TypeKind::Decimal | TypeKind::Bit | TypeKind::Year)
}

pub(super) fn is_temporal(kind: TypeKind) -> bool {
    matches!(kind, TypeKind::Date | TypeKind::Time | TypeKind::DateTime | TypeKind::Timestamp)
}

/// Returns whether values of this type are numbers, dates or times.
pub(super) fn is_scalar(kind: TypeKind) -> bool {
    is_exact_number(kind) || kind.is_float() || is_temporal(kind)
}
