//! Describes what a rule changes, and which of those changes a target table lacks.

use super::{
    TableRule,
    charset::{UTF8MB4, is_binary_collation},
    indexes::has_same_parts,
    types,
};
use crate::{
    Column, ColumnFit, Dialect, TableModel,
    charset::normalise_collation,
    model::{format_key, same_name},
    quote_identifier,
};

impl TableRule {
    /// Returns one line for each change of a table. Columns that only get another collation share a line.
    pub fn changes(&self, source: &TableModel) -> Vec<String> {
        let expected = self.apply(source);
        let mut lines = Vec::new();
        if let Some(collation) = &expected.collation
            && expected.collation != source.collation
        {
            lines.push(format!("the default collation becomes {collation}"));
        }

        let mut conversions: Vec<(String, Vec<String>)> = Vec::new();
        for column in &source.columns {
            let name = quote_identifier(&column.name);
            let Some(target) = expected.column(&column.name) else {
                lines.push(format!("column {name} is excluded"));
                continue;
            };

            if !types::has_same_type(column, target) {
                let [from, to] = [column, target].map(types::describe);
                lines.push(format!("column {name} changes from {from} to {to}"));
            } else if !types::has_same_storage(column, target) {
                let [from, to] = [column, target].map(|c| c.effective_collation().or(c.charset.as_deref()));
                let change = format!("from {} to {}", from.unwrap_or_default(), to.unwrap_or_default());
                match conversions.iter_mut().find(|(known, _)| *known == change) {
                    Some((_, names)) => names.push(name),
                    None => conversions.push((change, vec![name])),
                }
            }
        }
        for (change, names) in conversions {
            lines.push(match names.as_slice() {
                [name] => format!("column {name} is converted {change}"),
                _ => format!("columns {} are converted {change}", names.join(", ")),
            });
        }

        for key in source.keys.iter().filter(|key| self.excluded_in_key(key).is_some()) {
            let is_kept = expected.keys.iter().any(|own| same_name(&own.name, &key.name));
            let change = if is_kept { "loses its excluded columns" } else { "is dropped" };
            lines.push(format!("index {} {change}", quote_identifier(&key.name)));
        }
        for index in self.derived_indexes(source).iter().filter(|index| self.indexes.contains(index)) {
            lines.push(format!("{} is added", index.definition()));
        }
        lines
    }

    /// Returns the results of the rule that a target table lacks. A collation is required only if it is binary, or if the
    /// user has named it. `dialect` may have replaced the named one.
    pub fn missing_results(
        &self,
        source: &TableModel,
        target: &TableModel,
        dialect: &Dialect,
    ) -> Vec<String> {
        let expected = self.apply(source);
        let mut missing = Vec::new();

        for name in self.excluded.iter().filter(|name| target.column(name).is_some()) {
            missing.push(format!("the target has the excluded column {}", quote_identifier(name)));
        }

        // Later columns inherit the table's default.
        if self.charset.is_some()
            && expected.charset.as_deref() == Some(UTF8MB4)
            && let Some(actual) = target.charset.as_deref().filter(|actual| *actual != UTF8MB4)
        {
            missing.push(format!("the default character set is {actual} on the target instead of {UTF8MB4}"));
        }

        for (original, wanted) in self.copied_columns(source).zip(&expected.columns) {
            if let Some(actual) = target.column(&wanted.name)
                && !(has_type(original, wanted, actual)
                    && self.has_charset(original, wanted, actual, dialect))
            {
                let name = quote_identifier(&wanted.name);
                let [actual, wanted] = [actual, wanted].map(types::describe);
                missing.push(format!("column {name} is {actual} on the target instead of {wanted}"));
            }
        }

        for index in self.derived_indexes(source).iter().filter(|index| self.indexes.contains(index)) {
            // A server prints no prefix that is as long as its column.
            let mut printed = index.key.clone();
            for part in &mut printed.parts {
                let length = part.column.as_deref().and_then(|name| target.column(name)?.ty.length);
                part.prefix.take_if(|prefix| Some(*prefix) == length);
            }
            if !target.keys.iter().any(|key| has_same_parts(key, &index.key) || has_same_parts(key, &printed))
            {
                missing.push(format!("the target lacks the added {}", format_key(&index.key)));
            }
        }
        missing
    }

    /// Returns whether the target's column `actual` has the converted character set and collation of `wanted`.
    fn has_charset(&self, original: &Column, wanted: &Column, actual: &Column, dialect: &Dialect) -> bool {
        let Some(rule) = &self.charset else { return true };
        let is_converted = original.ty.kind.has_charset() && wanted.charset.as_deref() == Some(UTF8MB4);
        if !is_converted || actual.charset.is_none() {
            return true;
        }
        if actual.charset != wanted.charset {
            return false;
        }

        let (Some(collation), Some(found)) = (wanted.effective_collation(), actual.effective_collation())
        else {
            return true;
        };
        if rule.collation.is_some() {
            let clause = format!("COLLATE {collation}");
            let translated = dialect.translate(&clause, |_, _| {});
            return normalise_collation(translated.trim_start_matches("COLLATE ")) == found;
        }

        !is_binary_collation(collation)
            || is_binary_collation(found)
            || types::has_same_storage(original, wanted)
    }
}

/// Returns whether the target's column `actual` is at least as wide as the rule has made the source's column.
fn has_type(original: &Column, wanted: &Column, actual: &Column) -> bool {
    let wanted = Column { charset: actual.charset.clone(), ..wanted.clone() };
    types::has_same_type(original, &wanted)
        || matches!(types::type_fit(&wanted, actual), Ok(ColumnFit::Same | ColumnFit::Wider))
}
