//! Keeps the types that the user has widened on the target by hand.
//!
//! MODIFY and CHANGE repeat a column's type even if they only change its comment or default, so they would narrow the
//! target's column again.

use super::{
    CharsetRule, Strictness, TableRule,
    charset::UTF8MB4,
    types::{self, Widening},
};
use crate::{
    Column, Key, SqlMode, TableModel,
    alter_table::{AlterTable, Dropped, Operation},
    ddl::DdlStatement,
    model::same_name,
    quote_identifier,
};

/// The effect of a statement on the columns that are wider on the target than the rule requires.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeptTypes {
    /// The rule with which [`TableRule::rewrite_statement`] keeps the types of the columns in `kept`.
    pub rule: TableRule,
    /// The columns whose type the statement repeats.
    pub kept: Vec<String>,
    /// A description of each column whose wider type is lost, because the statement changes the type or does not suit it.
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

impl KeptTypes {
    /// Also keeps the types of a reverse task's `target` from which the rule `reversed` has derived the types that the
    /// statement repeats. Otherwise the target's column would grow, and the rule would then require a still wider one.
    pub fn keep_original_types(
        &mut self,
        reversed: &TableRule,
        statement: &DdlStatement,
        [before, after]: [&TableModel; 2],
        target: &TableModel,
    ) {
        let Some(alter) = statement.alter_table() else { return };
        for [old, new] in redefined_columns(&alter, [before, after]) {
            let Some(original) = target.column(&old.name) else { continue };

            let is_derived = !types::has_same_type(original, old)
                && types::has_same_type(&reversed.target_column(target, original), old);
            // A type is kept by the column's name, so it would also narrow another column that has one of the names.
            let shares_name = !same_name(&old.name, &new.name)
                && (after.column(&old.name).is_some() || before.column(&new.name).is_some());
            if !is_derived || shares_name || !types::has_same_storage(old, new) {
                continue;
            }

            for column in [old, new] {
                self.rule.keep(Widening {
                    column: column.name.clone(),
                    ty: types::normalised(&original.ty),
                    charset: original.charset.clone(),
                    collation: original.effective_collation().map(str::to_owned),
                    stated: None,
                    is_original: true,
                });
            }
            self.kept.push(new.name.clone());
        }
    }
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

        for [old, new] in redefined_columns(&alter, [before, after]) {
            let Some(actual) = target.column(&old.name) else { continue };
            if !types::is_wider(&self.target_column(before, old), actual) {
                continue;
            }

            // A model has no character set if it is inherited from an unknown default.
            let keeps_charset = old.charset == new.charset || old.charset.is_none() || new.charset.is_none();
            let expected = self.target_column(after, new);
            // A TEXT or BLOB accepts no index without a prefix, and no default on older servers.
            let is_rejected = actual.ty.kind.is_text_or_blob()
                && !expected.ty.kind.is_text_or_blob()
                && (has_default(new) || gains_full_index(&alter, [before, after], [old, new]));
            if types::has_same_type(old, new)
                && keeps_charset
                && !is_rejected
                && let Some(kept) = kept_type([old, new], &expected, actual)
            {
                result.rule.keep(kept);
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

/// Returns each column that a MODIFY or CHANGE clause redefines, as it is before and after the statement.
fn redefined_columns<'t>(
    alter: &AlterTable<'_>,
    [before, after]: [&'t TableModel; 2],
) -> Vec<[&'t Column; 2]> {
    let mut columns = Vec::new();
    for clause in &alter.clauses {
        if matches!(clause.operation, Operation::Modify | Operation::Change)
            && let Some(old) = clause.name().and_then(|name| before.column(&name))
            && let Some(new) = clause.new_name().and_then(|name| after.column(&name))
        {
            columns.push([old, new]);
        }
    }
    columns
}

/// Returns the type of the target's column `actual`, with the collation that the source's change from `old` to `new`
/// requires. Returns `None` if the column's character set has no such collation.
fn kept_type([old, new]: [&Column; 2], expected: &Column, actual: &Column) -> Option<Widening> {
    let states_collation = old.collation.is_some() || new.collation.is_some();
    let collation = if !states_collation || old.effective_collation() == new.effective_collation() {
        actual.effective_collation().map(str::to_owned)
    } else if actual.charset == expected.charset {
        expected.effective_collation().map(str::to_owned)
    } else if actual.charset.as_deref() == Some(UTF8MB4) && new.charset.is_some() {
        Some(CharsetRule::default().collation_for(new.charset.as_deref(), new.effective_collation()))
    } else {
        return None;
    };

    // The previous name gets no rule, because the statement may give that name to another column.
    Some(Widening {
        column: new.name.clone(),
        ty: types::normalised(&actual.ty),
        charset: actual.charset.clone(),
        collation,
        stated: None,
        is_original: false,
    })
}

fn has_default(column: &Column) -> bool {
    column.default.as_deref().is_some_and(|text| !text.eq_ignore_ascii_case("NULL"))
}

/// Returns whether a statement adds an index that has a column without a prefix.
fn gains_full_index(
    alter: &AlterTable<'_>,
    [before, after]: [&TableModel; 2],
    [old, new]: [&Column; 2],
) -> bool {
    let has_full_column = |key: &Key, column: &Column| {
        !key.special
            && key.parts.iter().any(|part| {
                part.prefix.is_none() && part.column.as_deref().is_some_and(|name| column.is_named(name))
            })
    };
    let is_dropped = |key: &Key| {
        alter.clauses.iter().any(|clause| {
            matches!(clause.operation, Operation::Drop(Dropped::Index))
                && clause.name().is_some_and(|name| same_name(&name, &key.name))
        })
    };

    let remaining = before.keys.iter().filter(|key| has_full_column(key, old) && !is_dropped(key)).count();
    after.keys.iter().filter(|key| has_full_column(key, new)).count() > remaining
}
