//! Keeps the types that the user has widened on the target by hand.
//!
//! MODIFY and CHANGE repeat a column's type even if they only change its comment or default, so they would narrow the
//! target's column again.

use super::{
    Strictness, TableRule,
    types::{self, Widening},
};
use crate::{
    SqlMode, TableModel, alter_table::Operation, ddl::DdlStatement, model::same_name, quote_identifier,
};

/// What a statement does to the columns that are wider on the target than the rule requires.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeptTypes {
    /// The rule with which [`TableRule::rewrite_statement`] keeps the types of the columns in `kept`.
    pub rule: TableRule,
    /// The columns whose type the statement repeats.
    pub kept: Vec<String>,
    /// A description of each column whose type the statement changes, so that the target's wider type is lost.
    pub narrowed: Vec<String>,
}

/// Returns the columns whose type or character set holds more values in `target` than in `source`.
pub fn wider_target_columns(source: &TableModel, target: &TableModel) -> Vec<String> {
    let wider = source
        .columns
        .iter()
        .filter(|column| target.column(&column.name).is_some_and(|actual| types::is_wider(column, actual)));
    wider.map(|column| column.name.clone()).collect()
}

impl TableRule {
    /// Compares the columns that a statement redefines with the target's table. `before` and `after` are the source's
    /// definitions.
    pub fn keeping_types(
        &self,
        statement: &DdlStatement,
        before: &TableModel,
        after: &TableModel,
        target: &TableModel,
    ) -> KeptTypes {
        let mut result = KeptTypes { rule: self.clone(), ..KeptTypes::default() };
        let Some(alter) = statement.alter_table() else { return result };

        // A column without a character set in its clause inherits that of the target's table, which may be wider too.
        let mut executed = target.clone();
        let rewritten = self.rewrite_statement(statement, Some(before), Some(after), Strictness::Strict);
        let is_predicted = rewritten.is_ok_and(|sql| {
            sql.is_some_and(|sql| executed.apply_alter(sql.canonical(), SqlMode::default()).is_ok())
        });

        for clause in &alter.clauses {
            if !matches!(clause.operation, Operation::Modify | Operation::Change) {
                continue;
            }
            let old = clause.name().and_then(|name| before.column(&name));
            let new = clause.new_name().and_then(|name| after.column(&name));
            let Some((old, new)) = old.zip(new) else { continue };
            let Some(actual) = target.column(&old.name) else { continue };
            if !types::is_wider(&self.target_column(before, old), actual) {
                continue;
            }

            // A model has no character set if it is inherited from an unknown default.
            let keeps_charset = old.charset == new.charset || old.charset.is_none() || new.charset.is_none();
            let expected = self.target_column(after, new);
            if types::has_same_type(old, new) && keeps_charset {
                // A new collation of the same character set is a change that the statement intends.
                let keeps_collation = types::collation(old) == types::collation(new);
                let collation = if keeps_collation || actual.charset != expected.charset {
                    types::collation(actual)
                } else {
                    types::collation(&expected)
                };
                for column in [old, new] {
                    result.rule.keep(Widening {
                        column: column.name.clone(),
                        ty: types::normalised(&actual.ty),
                        charset: actual.charset.clone(),
                        collation: collation.map(str::to_owned),
                        stated: None,
                    });
                }
                result.kept.push(new.name.clone());
                continue;
            }

            let changed =
                if is_predicted { executed.column(&new.name).unwrap_or(&expected) } else { &expected };
            if types::type_fit(actual, changed).is_err() {
                let name = quote_identifier(&new.name);
                let [from, to] = [actual, changed].map(types::describe);
                result.narrowed.push(format!("column {name} changes from {from} to {to} on the target"));
            }
        }
        result
    }

    fn keep(&mut self, kept: Widening) {
        match self.widenings.iter_mut().find(|own| same_name(&own.column, &kept.column)) {
            // The column remains one that the user's rule names.
            Some(own) => *own = Widening { stated: own.stated.take(), ..kept },
            None => self.widenings.push(kept),
        }
    }
}
