//! Plans, once per table, how each column is written.

use std::sync::Arc;

use dm_binlog::{Value, inflate_column};

use super::{
    fit::{ColumnFit, describe_column_type},
    latin1::Latin1Check,
    members::MemberLabels,
    omitted_value::OmittedValue,
    value_check::{ValueCheck, has_portable_text},
    value_rules::{TextReading, ValueRules, as_utf8},
};
use crate::{
    charset::normalise_charset,
    model::{Column, TableModel, TypeKind},
    quote::quote_identifier,
    row::{
        error::{Misfit, MisfitKind, WriteError},
        values::{
            byte_literal::introducer,
            digits::{split_at_byte, strip_zerofill, trim_trailing_zeros},
        },
    },
    transcode::Transcoder,
};

/// How byte strings of a column become literals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StringEncoding {
    /// The stored bytes as they are: the session's charset is binary, and both sides have the same charset.
    Same,
    /// Written as `_charset'..'`, which the target converts.
    Introduced(String),
    /// Converted here and written as `_utf8mb4'..'`. The mismatch is reported for a value that cannot be
    /// converted.
    Transcoded(Transcoder, Arc<Misfit>),
    /// A vector as `'[1,2]'`.
    VectorText,
    /// `_binary'..'`.
    Binary,
    /// Written as `_binary'..'`, padded to this length with the zero bytes that the binlog omits.
    Padded(usize),
    /// UUID bytes as the server stores them.
    Uuid,
    /// IPv4 address bytes.
    Inet4,
    /// IPv6 address bytes.
    Inet6,
}

impl StringEncoding {
    /// Returns whether the literals have one of the [`WARNING_INTRODUCERS`].
    pub(crate) fn causes_warnings(&self) -> bool {
        matches!(self, Self::Introduced(introducer) if WARNING_INTRODUCERS.contains(&introducer.as_str()))
    }
}

/// How one source column is written to the target.
#[derive(Debug, Clone)]
pub(crate) struct ColumnPlan {
    pub name: String,
    /// The quoted name of the target column.
    pub quoted: Vec<u8>,
    pub source_kind: TypeKind,
    pub target_kind: TypeKind,
    pub target_charset: Option<String>,
    pub encoding: StringEncoding,
    pub fit: ColumnFit,
    /// The check of each value, if the target column is narrower.
    pub value_check: Option<Arc<ValueCheck>>,
    /// The values of an ENUM or SET are written as these labels instead of as numbers.
    pub labels: Option<Arc<MemberLabels>>,
    /// The error for a byte above 0x7F in an ascii column, if the target rejects such bytes.
    pub not_ascii: Option<Arc<Misfit>>,
    /// The check of each value, if the reading of a latin1 column rejects some.
    pub latin1_check: Option<Arc<Latin1Check>>,
    /// The offset from UTC, in minutes, of the session that writes the value. It is 0 except for TIMESTAMP columns.
    pub offset: i16,
    /// Whether a numeric or temporal value is written to a text column.
    pub quoted_value: bool,
    /// Whether the value is never written or matched, because the target computes it or the column is excluded.
    pub generated: bool,
    /// Whether the value must not be shown either. The target need not have the column.
    pub excluded: bool,
    /// The column is AUTO_INCREMENT on the target.
    pub auto_increment: bool,
    /// The value for an INSERT whose image omits the column.
    pub omitted_value: OmittedValue,
    /// Whether the target column has `ON UPDATE CURRENT_TIMESTAMP`.
    pub on_update_now: bool,
    /// Whether the value on the target may differ. Such a column is not used to match rows, and every change
    /// sets it.
    pub unreliable: bool,
    /// Whether JSON numbers may be written with other digits that denote the same DOUBLE. A dump file keeps the source's.
    pub respells_numbers: bool,
    /// The D of a source's DOUBLE(M,D), if the target stores its values differently. MySQL stores 1.14 in such a
    /// column as 1.1400000000000001, but prints 1.14, which a load copies.
    pub printed_decimals: Option<usize>,
    /// Whether the target stores -0 as 0.
    pub drops_sign_of_zero: bool,
}

/// Returns the plans of all source columns in order. Fails if a target column is missing or incompatible.
pub(crate) fn plan_columns(
    source: &TableModel,
    target: &TableModel,
    rules: &ValueRules,
) -> Result<Vec<ColumnPlan>, WriteError> {
    source.columns.iter().map(|column| plan_column(source, column, target, rules)).collect()
}

/// Returns an error for each source column that is missing or incompatible on the target. Columns that are
/// merely narrower there are not included: see [`narrower_columns`].
pub fn incompatible_columns(source: &TableModel, target: &TableModel, rules: &ValueRules) -> Vec<WriteError> {
    source.columns.iter().filter_map(|column| plan_column(source, column, target, rules).err()).collect()
}

/// Returns the columns of which the target can hold some values, but not all.
pub fn narrower_columns(source: &TableModel, target: &TableModel, rules: &ValueRules) -> Vec<Misfit> {
    let plans = source.columns.iter().filter_map(|column| plan_column(source, column, target, rules).ok());
    plans.filter_map(|plan| Some(plan.value_check?.misfit.clone())).collect()
}

impl ColumnPlan {
    /// Returns the plan that only keeps the position of an excluded column in the source's rows.
    fn for_excluded(column: &Column) -> Self {
        Self {
            name: column.name.clone(),
            quoted: quote_identifier(&column.name).into_bytes(),
            source_kind: column.ty.kind,
            target_kind: column.ty.kind,
            target_charset: None,
            encoding: StringEncoding::Binary,
            fit: ColumnFit::Same,
            value_check: None,
            labels: None,
            not_ascii: None,
            latin1_check: None,
            offset: 0,
            quoted_value: false,
            generated: true,
            excluded: true,
            auto_increment: false,
            omitted_value: OmittedValue::Generated,
            on_update_now: false,
            unreliable: false,
            respells_numbers: false,
            printed_decimals: None,
            drops_sign_of_zero: false,
        }
    }

    /// Sets the session's UTC offset, for which TIMESTAMP literals are written.
    pub(crate) fn set_offset(&mut self, minutes: i16) {
        if self.target_kind == TypeKind::Timestamp {
            self.offset = minutes;
        }
    }

    /// Returns the conversion of the source's strings to UTF-8, for messages.
    pub(crate) fn source_transcoder(&self) -> Transcoder {
        match &self.encoding {
            StringEncoding::Same => {
                self.target_charset.as_deref().map_or(Transcoder::Utf8, Transcoder::for_charset)
            }
            StringEncoding::Introduced(introducer) => {
                Transcoder::for_charset(introducer.trim_start_matches('_'))
            }
            StringEncoding::Transcoded(transcoder, _) => *transcoder,
            _ => Transcoder::Utf8,
        }
    }

    /// Rejects a binlog value that the target cannot store unchanged.
    pub(crate) fn check_value(&self, value: &Value<'_>) -> Result<(), WriteError> {
        match (value, &self.encoding) {
            (Value::Bytes(bytes), _) => self.check_characters(bytes)?,
            (Value::CompressedBytes(bytes), form)
                if self.not_ascii.is_some()
                    || self.latin1_check.is_some()
                    || matches!(form, StringEncoding::Transcoded(..)) =>
            {
                self.check_characters(&inflate_column(bytes)?)?
            }
            _ => {}
        }
        fail_on_misfit(self.value_check.as_ref().and_then(|check| check.value_misfit(value)))
    }

    /// Rejects a value from SELECT that the target cannot store unchanged.
    pub(crate) fn check_text(&self, text: Option<&[u8]>) -> Result<(), WriteError> {
        if let Some(text) = text {
            self.check_characters(text)?;
        }

        let Some(check) = &self.value_check else { return Ok(()) };
        let is_number = self.source_kind.is_integer() || self.source_kind == TypeKind::Decimal;
        let text = if is_number { text.map(strip_zerofill) } else { text };
        fail_on_misfit(check.text_misfit(text))
    }

    /// Rejects a string that contradicts the reading of its latin1 column. Also rejects a string that is invalid ASCII
    /// or cannot be converted to UTF-8, if the target requires either.
    fn check_characters(&self, stored: &[u8]) -> Result<(), WriteError> {
        if let Some(check) = &self.latin1_check {
            fail_on_misfit(check.misfit(stored))?;
        }
        if let Some(misfit) = &self.not_ascii
            && !stored.is_ascii()
        {
            return Err(WriteError::DoesNotFit(Box::new(Misfit::clone(misfit))));
        }
        if let StringEncoding::Transcoded(transcoder, misfit) = &self.encoding
            && transcoder.to_utf8(stored).is_none()
        {
            return Err(WriteError::DoesNotFit(Box::new(Misfit::clone(misfit))));
        }
        Ok(())
    }

    /// Removes trailing fractional zeros, and midnight for a DATE, if the target column is narrower. Some
    /// servers warn about truncating them.
    pub(crate) fn trim_insignificant_zeros<'t>(&self, text: &'t [u8]) -> &'t [u8] {
        use TypeKind::*;
        let has_fraction = matches!(self.source_kind, Decimal | Time | DateTime | Timestamp);
        if self.value_check.is_none() || !has_fraction || self.target_kind.is_text() {
            return text;
        }

        let (whole, fraction) = split_at_byte(text, b'.');
        let text = match trim_trailing_zeros(fraction).len() {
            0 => whole,
            digits => &text[..whole.len() + 1 + digits],
        };
        if self.target_kind == Date { text.strip_suffix(b" 00:00:00").unwrap_or(text) } else { text }
    }
}

fn fail_on_misfit(misfit: Option<Misfit>) -> Result<(), WriteError> {
    misfit.map_or(Ok(()), |misfit| Err(WriteError::DoesNotFit(Box::new(misfit))))
}

/// Plans how a source column is written to the target column with the same name. Fails if that column is
/// missing or incompatible.
fn plan_column(
    source: &TableModel,
    column: &Column,
    target: &TableModel,
    rules: &ValueRules,
) -> Result<ColumnPlan, WriteError> {
    if rules.is_excluded(&column.name) {
        return Ok(ColumnPlan::for_excluded(column));
    }

    let other = target.column(&column.name).ok_or_else(|| WriteError::NoTargetColumn {
        table: target.name.quoted(),
        column: column.name.clone(),
    })?;
    let misfit = |kind, reason| Misfit {
        source_table: source.name.quoted(),
        column: column.name.clone(),
        source_type: describe_column_type(column),
        table: target.name.quoted(),
        target_column: other.name.clone(),
        target_type: describe_column_type(other),
        kind,
        reason,
        ..Misfit::default()
    };

    let reading = rules.reading_for(column, other);
    if let Some(problem) = reading.definition_problem(column) {
        return Err(WriteError::DoesNotFit(Box::new(misfit(problem.kind, problem.text))));
    }
    let omitted_value = OmittedValue::for_column(column, other).for_target(target);
    let relabelled = (reading == TextReading::KeepBytes).then(|| as_utf8(column));
    let column = relabelled.as_ref().unwrap_or(column);

    let is_ascii = column.ty.kind.is_text() && column.charset.as_deref() == Some("ascii");
    // MySQL 5.7 and MariaDB store any byte in an ascii column, so the source may have values that the target rejects.
    // A latin1 column stores those bytes unchanged.
    let rejects_non_ascii = is_ascii && target.validates_ascii && other.charset.as_deref() != Some("latin1");
    let not_ascii = rejects_non_ascii.then(|| {
        let remedy = if other.charset.as_deref() == Some("utf8mb4") {
            // The column is being converted, which another character set on the target would undo.
            "The byte encodes no character, so it cannot be converted. Replace it on the source.".to_owned()
        } else {
            format!(
                "Change column {} of {} on the target to CHARACTER SET latin1, which stores the bytes unchanged, then resume the task.",
                quote_identifier(&other.name),
                target.name.quoted()
            )
        };
        let reason = "the value has a byte above 0x7F, which is not ASCII and which the target rejects";
        Arc::new(Misfit { remedy: Some(remedy), ..misfit(MisfitKind::Encoding, reason.to_owned()) })
    });

    let needs_utf8 = |charset| target.utf8_only || (target.lacks_gb18030 && charset == "gb18030");
    let encoding = match column.charset.as_deref().unwrap_or("utf8mb4") {
        charset if needs_utf8(charset) && column.ty.kind.is_text() && !other.ty.kind.is_binary() => {
            let reason = format!(
                "the target requires UTF-8 text, and a value in {charset} cannot be converted exactly; \
                 convert the source column to utf8mb4"
            );
            StringEncoding::Transcoded(
                Transcoder::for_charset(charset),
                Arc::new(misfit(MisfitKind::Encoding, reason)),
            )
        }
        _ if target.utf8_only && other.ty.kind == TypeKind::Vector => StringEncoding::VectorText,
        _ => choose_encoding(column, other),
    };

    let (fit, value_check) = match ColumnFit::between(column, other) {
        Ok(fit) => (fit, None),
        Err(reason) => {
            let misfit = misfit(reason.kind, reason.text);
            let value_check = ValueCheck::for_columns(column, other, misfit.clone());
            let (fit, value_check) = value_check.ok_or_else(|| WriteError::DoesNotFit(Box::new(misfit)))?;
            (fit, Some(Arc::new(value_check)))
        }
    };

    // MySQL's stored value of a DOUBLE(M,D) can differ from its printed text (see `printed_decimals`). A plain DOUBLE
    // does not round like that, and TiDB (`utf8_only`) rounds to the number that is closest to the text.
    let has_other_rounding =
        column.ty.kind == TypeKind::Double && (other.ty.decimals.is_none() || target.utf8_only);
    let printed_decimals = if has_other_rounding { column.ty.decimals } else { None };

    Ok(ColumnPlan {
        name: column.name.clone(),
        quoted: quote_identifier(&other.name).into_bytes(),
        printed_decimals: printed_decimals.map(|digits| digits as usize),
        drops_sign_of_zero: target.utf8_only,
        source_kind: column.ty.kind,
        target_kind: other.ty.kind,
        target_charset: other.charset.clone(),
        encoding,
        fit,
        value_check,
        labels: MemberLabels::for_column(column, other, target.utf8_only).map(Arc::new),
        not_ascii,
        latin1_check: Latin1Check::new(reading, misfit).map(Arc::new),
        offset: 0,
        quoted_value: !column.ty.kind.is_text()
            && has_portable_text(column.ty.kind)
            && other.ty.kind.is_text(),
        generated: other.is_generated(),
        excluded: false,
        auto_increment: other.auto_increment,
        omitted_value,
        on_update_now: other.on_update_now,
        unreliable: false,
        respells_numbers: false,
    })
}

/// Introducers whose use alone causes a warning on some servers.
pub(crate) const WARNING_INTRODUCERS: [&str; 5] = ["_ucs2", "_macroman", "_macce", "_dec8", "_hp8"];

/// Returns whether statements must be checked for warnings: a column differs on the target, and a warning can
/// only mean that a value was changed. With identical columns, the check would only cost time.
pub(crate) fn needs_warning_check(plans: &[ColumnPlan]) -> bool {
    let written = || plans.iter().filter(|plan| !plan.generated);
    written().any(|plan| plan.fit != ColumnFit::Same)
        && !written().any(|plan| plan.encoding.causes_warnings())
}

/// Chooses how the stored bytes of `source` become literals for `target`.
fn choose_encoding(source: &Column, target: &Column) -> StringEncoding {
    let kind = source.ty.kind;
    match kind {
        TypeKind::Uuid => return StringEncoding::Uuid,
        TypeKind::Inet4 => return StringEncoding::Inet4,
        TypeKind::Inet6 => return StringEncoding::Inet6,
        TypeKind::Binary => return StringEncoding::Padded(source.ty.length.unwrap_or(1) as usize),
        _ => {}
    }

    // Servers reject a binary string as JSON, so the literal needs the introducer of a character set.
    if kind == TypeKind::Json || target.ty.kind == TypeKind::Json {
        let charset = source.charset.as_deref().unwrap_or("utf8mb4");
        return StringEncoding::Introduced(introducer(charset));
    }
    if kind.is_text() {
        // MariaDB would take a binary string for the stored bytes of these types.
        if matches!(target.ty.kind, TypeKind::Uuid | TypeKind::Inet4 | TypeKind::Inet6) {
            return StringEncoding::Introduced(introducer("utf8mb4"));
        }
        return match (&source.charset, &target.charset) {
            // ASCII needs no conversion, and bytes above 0x7F would not survive one.
            (Some(from), Some(to)) if from == "ascii" && to == "latin1" => StringEncoding::Same,
            (Some(from), Some(to)) if normalise_charset(from) != normalise_charset(to) => {
                StringEncoding::Introduced(introducer(from))
            }
            // No conversion is needed. That includes an unspecified character set: it is inherited, and both tables
            // were created from the same definition.
            _ => StringEncoding::Same,
        };
    }
    StringEncoding::Binary
}
