//! The reasons why a rule cannot apply to a table, or no longer applies after a statement.

use super::{
    TableRule,
    column_edits::{ColumnPair, changes_bytes},
    expressions::{depends_on_charset, has_changed_comparison, restricts_bytes},
    indexes::{key_columns, mentions_column},
    types::{self, StatedAttributes, Widening},
};
use crate::{
    Column, ColumnFit, Generated, SqlMode, TableDefaults, TableModel,
    alter_table::{Operation, Renamed},
    ddl::{DdlStatement, quote_names},
    dialect::{Edits, Outline},
    lex::{Cursor, Token, tokenize_or_empty},
    model::{initial_value::InitialValue, same_name},
    quote_identifier,
};

impl TableRule {
    /// Returns the reasons why the rule must not be used to copy a table. A table that has been copied may acquire some
    /// of them without harm, for example if the source drops a widened column.
    pub fn problems(&self, source: &TableModel) -> Vec<String> {
        let mut problems = Vec::new();

        let mut unknown: Vec<&str> =
            self.named_columns().filter(|name| source.column(name).is_none()).collect();
        unknown.sort_unstable();
        unknown.dedup();
        problems
            .extend(unknown.iter().map(|name| format!("the table has no column {}", quote_identifier(name))));

        for widening in &self.widenings {
            if let Some(column) = source.column(&widening.column) {
                problems.extend(self.widening_problem(source, column, widening));
                problems
                    .extend(widening.stated.as_ref().and_then(|stated| attribute_problem(column, stated)));
            }
        }
        for index in &self.indexes {
            if source.keys.iter().any(|key| same_name(&key.name, &index.key.name)) {
                let name = quote_identifier(&index.key.name);
                problems.push(format!(
                    "the table already has an index {name}; give the added index another name"
                ));
            }
        }

        problems.extend(self.exclusion_problems(source));
        problems.extend(self.generated_column_problems(source));
        problems
    }

    /// Returns the [`Self::problems`] of the output of SHOW CREATE TABLE, and those of its CHECK constraints and
    /// partitioning, which a model lacks.
    pub fn definition_problems(&self, create: &str) -> Vec<String> {
        if self.is_identity() {
            return Vec::new();
        }
        match TableModel::parse_create(create, SqlMode::default(), "", &TableDefaults::default()) {
            Ok(source) => {
                let mut problems = self.problems(&source);
                problems.extend(self.excluded_in_clauses(create));
                problems.extend(self.check_constraint_problem(create, &source));
                problems
            }
            Err(error) => vec![error.to_string()],
        }
    }

    /// Returns the reason why the rule no longer applies after a statement. `before` and `after` are the source's
    /// definitions of its subject.
    pub fn forbidden_change(
        &self,
        statement: &DdlStatement,
        before: Option<&TableModel>,
        after: Option<&TableModel>,
    ) -> Option<String> {
        if self.is_identity() {
            return None;
        }
        if let Some(reason) = self.forbidden_rename(statement) {
            return Some(reason);
        }
        if let Some(reason) = self.excluded_in_clauses(statement.canonical()) {
            return Some(reason);
        }
        if let Some(reason) =
            after.and_then(|table| self.check_constraint_problem(statement.canonical(), table))
        {
            return Some(reason);
        }

        let lasting_problems = |table: Option<&TableModel>| match table {
            Some(table) => [
                self.exclusion_problems(table),
                self.generated_column_problems(table),
                self.type_conflicts(table),
            ]
            .concat(),
            None => Vec::new(),
        };
        let known = lasting_problems(before);
        lasting_problems(after).into_iter().find(|problem| !known.contains(problem))
    }

    /// Returns whether a row can be in another partition on the target than on the source. `create` is the source's
    /// SHOW CREATE TABLE.
    pub fn repartitions(&self, create: &str) -> bool {
        let tokens = tokenize_or_empty(create, SqlMode::default());
        let clause = partitioning(&tokens);
        if self.is_identity() || clause.is_empty() {
            return false;
        }
        let Ok(source) = TableModel::parse_create(create, SqlMode::default(), "", &TableDefaults::default())
        else {
            return true;
        };

        // KEY hashes the stored bytes, and takes the columns of a unique key if it lists none.
        let hashes_bytes = clause.iter().any(|token| token.is_word("KEY"));
        let lists_no_column = clause.windows(2).any(|pair| pair[0].is_punct('(') && pair[1].is_punct(')'));
        source.columns.iter().any(|column| {
            let target = self.target_column(&source, column);
            let is_used = mentions_column(clause, &column.name)
                || (lists_no_column && source.unique_keys().any(|key| key.has_column(&column.name)));
            let keeps_number = column.ty.kind.is_integer() && target.ty.kind.is_integer() && !hashes_bytes;
            is_used && !keeps_number && !types::has_same_storage(column, &target)
        })
    }

    /// Returns the columns that the user's rules name.
    fn named_columns(&self) -> impl Iterator<Item = &str> {
        let widenings = self.widenings.iter().filter(|widening| widening.stated.is_some());
        (widenings.map(|widening| widening.column.as_str()))
            .chain(self.indexes.iter().flat_map(|index| key_columns(&index.key)))
            .chain(self.excluded.iter().map(String::as_str))
    }

    fn forbidden_rename(&self, statement: &DdlStatement) -> Option<String> {
        self.named_columns().next()?;
        let alter = statement.alter_table()?;
        if alter.moves_partition() {
            return Some(
                "the statement moves rows between a table that a rule names and another table".to_owned(),
            );
        }
        for clause in alter.possible_clauses() {
            if matches!(clause.operation, Operation::Change | Operation::Rename(Renamed::Column))
                && let Some((old, new)) = clause.name().zip(clause.new_name())
                && !same_name(&old, &new)
                && let Some(named) =
                    self.named_columns().find(|name| same_name(name, &old) || same_name(name, &new))
            {
                let [old, new, named] = [&old, &new, named].map(quote_identifier);
                return Some(format!(
                    "the statement renames column {old} to {new}, and a rule names {named}"
                ));
            }
        }
        None
    }

    fn widening_problem(&self, table: &TableModel, column: &Column, widening: &Widening) -> Option<String> {
        let converted = self.converted_column(column);
        let stated = self.with_stated_type(table, &converted, widening);
        let name = quote_identifier(&column.name);

        // A conversion of single columns would bypass the checks of latin1 values and of colliding keys.
        let keeps_collation = stated.charset == converted.charset
            && stated.effective_collation() == converted.effective_collation();
        if column.ty.kind.has_charset() && stated.ty.kind.has_charset() && !keeps_collation {
            return Some(format!("MODIFY cannot change the character set or collation of column {name}"));
        }
        if types::has_same_type(&converted, &stated) || types::is_wider(&converted, &stated) {
            return None;
        }

        let reason = match types::type_fit(&converted, &stated) {
            Err(reason) => format!(": {reason}"),
            Ok(ColumnFit::Members(_)) => ": new members must follow the existing ones".to_owned(),
            Ok(_) => String::new(),
        };
        let [from, to] = [&converted, &stated].map(types::describe);
        Some(format!("{to} is not wider than the type {from} of column {name}{reason}"))
    }

    /// Returns the columns whose type neither fits into the type of their rule nor has outgrown it.
    fn type_conflicts(&self, source: &TableModel) -> Vec<String> {
        let mut conflicts = Vec::new();
        for widening in self.widenings.iter().filter(|widening| widening.stated.is_some()) {
            let Some(column) = source.column(&widening.column) else { continue };
            let converted = self.converted_column(column);
            let stated = self.with_stated_type(source, &converted, widening);
            if types::is_wider(&converted, &stated) || types::type_fit(&stated, &converted).is_ok() {
                continue;
            }

            let name = quote_identifier(&widening.column);
            let [own, ruled] = [&converted, &stated].map(types::describe);
            conflicts.push(format!(
                "column {name} becomes {own}, its rule states {ruled}, and neither type holds all values of the other"
            ));
        }
        conflicts
    }

    /// Returns the reasons why the target cannot do without the excluded columns.
    pub(super) fn exclusion_problems(&self, source: &TableModel) -> Vec<String> {
        let mut problems = Vec::new();
        for column in source.columns.iter().filter(|column| self.is_excluded(&column.name)) {
            if let Some(reason) = self.reason_to_keep(source, column) {
                problems.push(format!(
                    "column {} cannot be excluded, because {reason}",
                    quote_identifier(&column.name)
                ));
            }
        }
        problems
    }

    fn reason_to_keep(&self, source: &TableModel, column: &Column) -> Option<String> {
        let is_in = |expression: &str| {
            mentions_column(&tokenize_or_empty(expression, SqlMode::default()), &column.name)
        };

        for key in source.unique_keys() {
            if key.has_column(&column.name) || key.parts.iter().any(|part| is_in(&part.expression.0)) {
                let name = quote_identifier(&key.name);
                let key =
                    if key.primary { "the primary key".to_owned() } else { format!("the unique key {name}") };
                return Some(format!("it is part of {key}"));
            }
        }
        if source.foreign_keys.iter().flat_map(|key| &key.columns).any(|name| column.is_named(name)) {
            return Some("it is part of a foreign key".to_owned());
        }
        if source.identity_key().is_none() {
            return Some(
                "the table has no primary key or NOT NULL unique key to identify its rows".to_owned(),
            );
        }
        if column.generated == Generated::RowPeriod {
            return Some("system versioning uses it".to_owned());
        }

        let user = self.copied_columns(source).find(|other| {
            is_in(&other.expression.0)
                || other
                    .default
                    .as_deref()
                    .is_some_and(|text| !text.eq_ignore_ascii_case("NULL") && is_in(text))
        })?;
        Some(format!("the expression of column {} uses it", quote_identifier(&user.name)))
    }

    /// Returns the generated columns whose values would differ on the target.
    fn generated_column_problems(&self, source: &TableModel) -> Vec<String> {
        let mut problems = Vec::new();
        for generated in self.copied_columns(source).filter(|column| column.is_generated()) {
            let tokens = tokenize_or_empty(&generated.expression.0, SqlMode::default());
            let changes_result = |column: &&Column| {
                let target = self.target_column(source, column);
                let changes_form = !types::keeps_representation(column, &target);
                if !mentions_column(&tokens, &column.name) {
                    return changes_form && column.name == generated.name;
                }

                let pair = ColumnPair { source: column, target: &target };
                let reads_bytes = generated.ty.kind.is_binary() || depends_on_charset(&tokens);
                changes_form || (reads_bytes && changes_bytes(pair)) || has_changed_comparison(&tokens, pair)
            };
            if let Some(column) = self.copied_columns(source).find(changes_result) {
                let [generated, column] = [&generated.name, &column.name].map(|name| quote_identifier(name));
                problems.push(format!(
                    "the generated column {generated} would have other values with the new type, character set or \
                     collation of column {column}; exclude {generated}"
                ));
            }
        }
        problems
    }

    /// Returns the reason why a CHECK constraint in a statement could reject the converted text of the table `source`.
    fn check_constraint_problem(&self, sql: &str, source: &TableModel) -> Option<String> {
        let tokens = tokenize_or_empty(sql, SqlMode::default());
        let edits = Edits::new(sql, &tokens);
        for at in (0..tokens.len()).filter(|at| edits.is_words(*at, &["CHECK"])) {
            let end = edits.after_parens(at + 1);
            if edits.is_words(end, &["NOT", "ENFORCED"]) {
                continue;
            }

            let condition = tokens.get(at + 1..end).unwrap_or_default();
            for column in self.copied_columns(source) {
                let target = self.target_column(source, column);
                if changes_bytes(ColumnPair { source: column, target: &target })
                    && restricts_bytes(condition, &column.name)
                {
                    return Some(format!(
                        "a CHECK constraint depends on the bytes of column {}, which the conversion changes; drop the \
                         constraint on the source, or make it count characters with CHAR_LENGTH",
                        quote_identifier(&column.name)
                    ));
                }
            }
        }
        None
    }

    /// Returns the reason why a CHECK constraint, period or partitioning in a statement needs an excluded column.
    pub(super) fn excluded_in_clauses(&self, sql: &str) -> Option<String> {
        if self.excluded.is_empty() {
            return None;
        }
        let sql = quote_names(sql);
        let tokens = tokenize_or_empty(&sql, SqlMode::default());
        let edits = Edits::new(&sql, &tokens);
        let outline = Outline::parse(&edits)?;
        let describe = |column: &str, user: &str| {
            format!("column {} cannot be excluded, because {user} uses it", quote_identifier(column))
        };

        for at in 0..tokens.len() {
            let (user, open) = if edits.is_words(at, &["CHECK"]) {
                ("a CHECK constraint", at + 1)
            } else if edits.is_words(at, &["PERIOD", "FOR"]) {
                ("a period", at + 3)
            } else {
                continue;
            };

            // The constraint that MariaDB gives to a JSON column is removed with the column.
            let is_json_check = edits.is_words(open + 1, &["JSON_VALID"])
                && outline.columns.iter().any(|column| {
                    column.clause.range.contains(&at) && self.is_excluded(&edits.name(column.name))
                });
            let operands = tokens.get(open..edits.after_parens(open)).unwrap_or_default();
            if !is_json_check && let Some(column) = self.excluded_in_tokens(operands) {
                return Some(describe(column, user));
            }
        }
        self.excluded_in_tokens(partitioning(&tokens)).map(|column| describe(column, "the partitioning"))
    }
}

/// Returns the tokens of a PARTITION BY clause, up to the definitions of the partitions.
fn partitioning<'t, 'a>(tokens: &'t [Token<'a>]) -> &'t [Token<'a>] {
    let Some(start) = (0..tokens.len()).find(|at| Cursor::at(tokens, *at).is_words(&["PARTITION", "BY"]))
    else {
        return &[];
    };
    let clause = &tokens[start + 2..];
    let end = clause.iter().position(|token| token.is_word("PARTITION"));
    &clause[..end.unwrap_or(clause.len())]
}

/// Returns the attribute of a MODIFY clause that the source's column lacks.
fn attribute_problem(column: &Column, stated: &StatedAttributes) -> Option<String> {
    let with_stated_default = Column { default: stated.default.clone(), ..column.clone() };
    let has_other_default = stated.default.is_some()
        && InitialValue::for_column(&with_stated_default) != InitialValue::for_column(column);

    let attribute = if stated.nullable.is_some_and(|nullable| nullable != column.nullable) {
        if column.nullable { "NOT NULL" } else { "NULL" }
    } else if stated.auto_increment && !column.auto_increment {
        "AUTO_INCREMENT"
    } else if stated.on_update_now && !column.on_update_now {
        "ON UPDATE"
    } else if has_other_default {
        "DEFAULT"
    } else {
        return None;
    };
    Some(format!(
        "{attribute} in the rule for column {} differs from the source; omit it, because MODIFY changes only the type",
        quote_identifier(&column.name)
    ))
}
