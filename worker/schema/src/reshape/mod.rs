//! Derives the definition of a target table from that of its source table, by the rules of a task's `transform`.
//!
//! [`TableRule::apply`] is the function `f` from a source table to its target table. It converts the text columns, then
//! widens types, omits the excluded columns and adds indexes. It is total: a part of the rule that no longer fits the
//! source's table has no effect, so a source column that outgrows its rule keeps its own type. A statement after
//! which neither type holds the other is forbidden.
//!
//! Statements are edited token by token. A rewritten statement `S'` is returned only if the models confirm that
//! `f(before).apply(S') == f(before.apply(S))`, and if the target converts the existing values as the source does.

mod alter;
mod charset;
mod column_edits;
mod expressions;
mod foreign_keys;
mod indexes;
mod kept_types;
mod parse;
mod problems;
mod proof;
mod results;
mod rewrite;
#[cfg(test)]
mod tests;
mod types;

pub use charset::{CharsetRule, has_same_equality};
pub use foreign_keys::{ForeignKeyMismatch, foreign_key_mismatches};
pub use kept_types::{KeptTypes, wider_target_columns};
pub use proof::Strictness;
pub use types::keeps_representation;

use self::{indexes::AddedIndex, types::Widening};
use crate::{
    Column, TableModel,
    model::{resolve_type_by_length, same_name},
};

/// The rules for the definition of one table or database. The default changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableRule {
    charset: Option<CharsetRule>,
    widenings: Vec<Widening>,
    indexes: Vec<AddedIndex>,
    excluded: Vec<String>,
}

/// The reason why a rule is invalid, or cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReshapeError {
    /// The rule has a clause that is not supported.
    #[error("{0}")]
    InvalidRule(String),
    /// The statement changes what a rule refers to, for example by renaming a column.
    #[error("{0}")]
    ForbiddenChange(String),
    /// No statement is known that has the required result on the target. A new copy of the table has that result.
    #[error("{0}")]
    Unproven(String),
}

impl TableRule {
    /// Returns whether the target's table is a plain copy.
    pub fn is_identity(&self) -> bool {
        self.charset.is_none() && !self.has_table_rules()
    }

    /// Returns whether the rule names columns or indexes, so that it applies to one table only.
    pub fn has_table_rules(&self) -> bool {
        !self.widenings.is_empty() || !self.indexes.is_empty() || !self.excluded.is_empty()
    }

    /// Returns the conversion of the table's text, if any.
    pub fn charset(&self) -> Option<&CharsetRule> {
        self.charset.as_ref()
    }

    /// Returns the columns that the target's table lacks.
    pub fn excluded_columns(&self) -> &[String] {
        &self.excluded
    }

    /// Returns whether the target's table lacks this column.
    pub fn is_excluded(&self, column: &str) -> bool {
        self.excluded.iter().any(|excluded| same_name(excluded, column))
    }

    /// Returns the definition that the target's table must have, in the source's dialect and under the source's name.
    pub fn apply(&self, source: &TableModel) -> TableModel {
        let mut target = source.clone();
        if self.is_identity() {
            return target;
        }

        if let Some(rule) = &self.charset {
            rule.convert_names(&mut target.charset, &mut target.collation);
        }
        target.columns =
            self.copied_columns(source).map(|column| self.target_column(source, column)).collect();
        target.keys = self.source_keys(source).cloned().collect();
        target.keys.extend(self.derived_indexes(source).into_iter().map(|index| index.key));
        target
    }

    fn copied_columns<'t>(&self, source: &'t TableModel) -> impl Iterator<Item = &'t Column> {
        source.columns.iter().filter(|column| !self.is_excluded(&column.name))
    }

    /// Returns the target's column for a column of `table`.
    fn target_column(&self, table: &TableModel, column: &Column) -> Column {
        let converted = self.converted_column(column);
        let Some(widening) = self.widening(&column.name) else { return converted };
        let stated = self.with_stated_type(table, &converted, widening);
        if widening.is_original || types::is_wider(&converted, &stated) { stated } else { converted }
    }

    fn converted_column(&self, column: &Column) -> Column {
        let mut converted = column.clone();
        if let Some(rule) = &self.charset {
            rule.convert_column(&mut converted);
        }
        converted
    }

    fn widening(&self, column: &str) -> Option<&Widening> {
        self.widenings.iter().find(|widening| same_name(&widening.column, column))
    }

    /// Returns a converted column of `table` with the type that a rule states, whether or not that type is wider.
    fn with_stated_type(&self, table: &TableModel, converted: &Column, widening: &Widening) -> Column {
        let mut column = Column { ty: widening.ty.clone(), ..converted.clone() };

        if !column.ty.kind.has_charset() {
            column.charset = None;
            column.collation = None;
        } else if !converted.ty.kind.has_charset() {
            column.charset.clone_from(&table.charset);
            column.collation.clone_from(&table.collation);
            if let Some(rule) = &self.charset {
                rule.convert_names(&mut column.charset, &mut column.collation);
            }
        }

        if widening.charset.is_some() && (widening.charset != column.charset || widening.collation.is_some())
        {
            column.charset.clone_from(&widening.charset);
            column.collation.clone_from(&widening.collation);
        }
        resolve_type_by_length(&mut column);
        column
    }
}
