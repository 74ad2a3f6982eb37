//! Columns whose values are taken from names: DM's `extract-table`, `extract-schema`, `extract-source`.

use regex::Regex;

use super::pattern::FilterError;
use crate::{name::TableName, row::ExtractedColumn};

/// The name from which a value is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NamePart {
    /// The name of the source table.
    Table,
    /// The name of the source database.
    Schema,
    /// The source's id.
    Source,
}

/// An extraction rule from the task file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtractRule {
    /// The name to which the regular expression is applied.
    pub from: NamePart,
    /// An unanchored, case-sensitive regular expression.
    pub regexp: String,
    /// The target column that receives the value.
    pub column: String,
}

#[derive(Debug, Clone)]
pub(super) struct Extractor {
    rule: ExtractRule,
    regexp: Regex,
}

impl Extractor {
    pub(super) fn new(rule: &ExtractRule) -> Result<Self, FilterError> {
        let regexp = Regex::new(&rule.regexp)
            .map_err(|e| FilterError::Regex { pattern: rule.regexp.clone(), reason: e.to_string() })?;
        Ok(Extractor { rule: rule.clone(), regexp })
    }

    /// Computes the value of the target column from the name of a source table or the source ID.
    pub(super) fn extract(&self, table: &TableName, source: &str) -> ExtractedColumn {
        let name = match self.rule.from {
            NamePart::Table => &table.table,
            NamePart::Schema => &table.schema,
            NamePart::Source => source,
        };

        // The value is the concatenation of all capture groups.
        let found = self.regexp.captures(name);
        let unmatched = found.is_none();
        let groups = found.iter().flat_map(|groups| groups.iter().skip(1).flatten());
        let value = groups.map(|group| group.as_str()).collect();
        ExtractedColumn { column: self.rule.column.clone(), value, unmatched }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_of_the_first_match_are_the_value() {
        let value = |from, regexp: &str| {
            let rule = ExtractRule { from, regexp: regexp.to_owned(), column: "c".to_owned() };
            let found =
                Extractor::new(&rule).unwrap().extract(&TableName::new("shop_07", "T_12_a"), "mysql-3");
            (found.value, found.unmatched)
        };
        assert_eq!(value(NamePart::Table, r"_(\d+)_(.*)"), ("12a".to_owned(), false));
        assert_eq!(value(NamePart::Schema, r"shop_(.*)"), ("07".to_owned(), false));
        assert_eq!(value(NamePart::Source, r"(\d)|(x)"), ("3".to_owned(), false));
        assert_eq!(value(NamePart::Table, r"t_(.*)"), (String::new(), true));
        assert_eq!(value(NamePart::Table, r"T(x?)"), (String::new(), false));
    }
}
