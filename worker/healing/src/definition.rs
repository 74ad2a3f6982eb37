//! Compares a target table with the table that the load would create from the source's definition.
//!
//! Servers print the same definition differently. The target therefore creates the expected table under a scratch
//! name, and prints both.
use dm_proto::error::Code;
use dm_schema::{
    ColumnAttribute, Difference, SqlMode, TableModel, TableName, TableOption,
    diff::{DefinitionPair, compare_definitions},
    lex::tokenize_or_empty,
    quote_identifier,
};
use dm_table_state::PrintedDefinition;
use dm_worker_check::print_on_target;
use dm_worker_core::{
    context::SubtaskContext,
    rules::Rules,
    tables::{parse_definition, parse_printed, printed_definition},
    translation::{definition_dialect, preview_target_definition, unsupported_table_reason},
};
use dm_worker_db::failure::Failure;

/// The table that the target creates from a source table's definition.
pub(crate) struct ExpectedTable {
    model: TableModel,
    printed: String,
    is_renamed: bool,
}

impl ExpectedTable {
    /// Fails with [`Code::DefinitionRejected`] if the target cannot create the table.
    pub(crate) async fn create(
        context: &SubtaskContext,
        source: &TableName,
        target: &TableName,
        source_create: &str,
    ) -> Result<Self, Failure> {
        let rejected = |cause: String| {
            Failure::new(Code::DefinitionRejected, format!("the target cannot create {target}")).cause(cause)
        };

        let dialect = definition_dialect(context.identity.flavor, &context.profile);
        let rules = Rules::for_attempt(context)?;
        let sql = match preview_target_definition(source_create, (source, target), &rules, &dialect, |_| {}) {
            Err(failure) if failure.error.is(Code::TransformRefused) => {
                return Err(rejected(failure.message_with_cause()));
            }
            sql => sql?,
        };
        let translated = parse_definition(&sql, target)?;
        if let Some(reason) = unsupported_table_reason(&translated).or_else(|| dialect.rejection_reason(&sql))
        {
            return Err(rejected(reason));
        }

        let trial = match print_on_target(context, &sql).await {
            // The account is not required to have REFERENCES in the meta schema, so retry without the foreign keys.
            Err(failure) if failure.lacks_privilege() => {
                print_on_target(context, &without_foreign_keys(&sql)).await
            }
            trial => trial,
        };
        let printed = trial?.map_err(|error| rejected(error.to_string()))?;

        // The scratch table refers to no real parent, so the foreign keys come from the translated definition.
        let model = TableModel {
            name: target.clone(),
            foreign_keys: translated.foreign_keys,
            ..parse_printed(context, &printed, target)?
        };

        Ok(Self { model, printed, is_renamed: source.table != target.table })
    }

    /// Returns whether a table that the target has printed has nothing that this one lacks, and lacks nothing.
    pub(crate) fn is_identical(&self, context: &SubtaskContext, actual: &PrintedDefinition) -> bool {
        let expected = printed_definition(context, &self.printed, &self.model.name);
        actual.change_since(&expected.fingerprint).is_none()
    }

    /// Describes the first difference from a table that the target has printed.
    pub(crate) fn deviation(
        &self,
        context: &SubtaskContext,
        actual_sql: &str,
    ) -> Result<Option<String>, Failure> {
        let expected = &self.model;
        let actual = &parse_printed(context, actual_sql, &expected.name)?;
        let pair = DefinitionPair {
            expected,
            expected_sql: &self.printed,
            actual,
            actual_sql,
            extracted: &[],
            merged: false,
        };

        let lacking = compare_definitions(&pair).differences.into_iter().next();
        // TiDB discards parts of a definition, depending on the statement that has added them. There, only what the
        // target lacks counts, and the stricter comparisons below are skipped.
        if lacking.is_some() || actual.utf8_only {
            return Ok(lacking.map(|sentence| sentence.trim_end_matches('.').to_owned()));
        }

        // The comparison reports only what the second table lacks, so the reverse finds what the target has in addition.
        let reversed = DefinitionPair {
            expected: actual,
            expected_sql: actual_sql,
            actual: expected,
            actual_sql: &self.printed,
            ..pair
        };
        let has_more = !compare_definitions(&reversed).differences.is_empty();

        // The generated name of a foreign key contains the name of its table, so the names are compared only if the
        // table has the same name on both servers.
        let has_other_names = !self.is_renamed && foreign_key_names(expected) != foreign_key_names(actual);

        if let Some(difference) = expected.diff(actual).into_iter().find_map(describe) {
            return Ok(Some(difference));
        }
        if has_more || has_other_names {
            return Ok(Some("Its constraints differ".to_owned()));
        }
        Ok(None)
    }
}

/// Removes the foreign keys from a printed definition, which has their indexes separately.
fn without_foreign_keys(sql: &str) -> String {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let mut kept = sql.to_owned();

    // Removing the last key first keeps the positions of the earlier tokens valid.
    for (at, head) in tokens.windows(4).enumerate().rev() {
        let starts_foreign_key =
            head[0].is_punct(',') && head[1].is_word("CONSTRAINT") && head[3].is_word("FOREIGN");
        if !starts_foreign_key {
            continue;
        }

        // The key ends at the next comma of the list, or at the parenthesis that closes the list.
        let mut depth = 0;
        let next = tokens[at + 1..].iter().find(|token| {
            depth += i32::from(token.is_punct('(')) - i32::from(token.is_punct(')'));
            depth < 0 || (depth == 0 && token.is_punct(','))
        });
        if let Some(next) = next {
            kept.replace_range(head[0].start..next.start, "");
        }
    }
    kept
}

fn foreign_key_names(table: &TableModel) -> Vec<String> {
    let mut names =
        Vec::from_iter(table.foreign_keys.iter().filter_map(|key| Some(key.name.as_ref()?.to_lowercase())));
    names.sort();
    names
}

/// Describes a difference that applications or later statements can notice, and returns `None` for any other.
fn describe(difference: Difference<'_>) -> Option<String> {
    let (kind, name) = match difference {
        Difference::ColumnChanged { old, attribute: ColumnAttribute::Length, .. }
            if old.ty.kind.is_integer() =>
        {
            return None;
        }
        // On MariaDB, the load makes an invisible column of MySQL visible, whereas DDL keeps it as it is. A column that
        // is invisible only in the actual table is therefore accepted.
        Difference::ColumnChanged { new, attribute: ColumnAttribute::Invisible, .. } if new.invisible => {
            return None;
        }
        // The text of an expression depends on the session that has defined it, so only literal defaults are compared.
        Difference::ColumnChanged { old, new, attribute: ColumnAttribute::Default }
            if [old, new]
                .iter()
                .any(|column| column.default.as_ref().is_none_or(|text| text.ends_with(')'))) =>
        {
            return None;
        }
        Difference::ColumnChanged { new, attribute, .. } => {
            return Some(format!("Column {} differs ({attribute:?})", quote_identifier(&new.name)));
        }
        Difference::ColumnRemoved(column)
        | Difference::ColumnAdded(column)
        | Difference::ColumnMoved(column) => ("Column", &column.name),
        Difference::KeyRemoved(key) | Difference::KeyAdded(key) | Difference::KeyRenamed { new: key, .. } => {
            ("Index", &key.name)
        }
        Difference::OptionChanged(TableOption::Charset | TableOption::Collation) => {
            return Some("Its default collation differs".to_owned());
        }
        Difference::ForeignKeyRemoved(_) | Difference::ForeignKeyAdded(_) | Difference::OptionChanged(_) => {
            return None;
        }
    };
    Some(format!("{kind} {} differs", quote_identifier(name)))
}
