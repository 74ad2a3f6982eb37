//! Applies ALTER TABLE, CREATE INDEX and DROP INDEX to a table model.

use super::{
    alter_columns::{AlterOutcome, AlterState},
    column::Column,
    error::ModelError,
    parse_helpers::{parse_identifier, parse_name_or_string, syntax_error},
    string_size::{resolve_type_by_length, type_after_charset_conversion},
    table::TableModel,
    types_parser::convert_to_binary_type,
};
use crate::{
    alter_table::{
        AlterClause, AlterError, AlterTable, Altered, Dropped, Operation, Renamed, UNMODELLED_OPTIONS,
    },
    charset::{charset_of_collation, normalise_charset, normalise_collation},
    lex::{Cursor, Token, tokenize},
    name::TableName,
    sql_mode::SqlMode,
};

pub(super) const UNKNOWN_CLAUSE: &str = "unknown ALTER TABLE clause";

/// One pass over the clauses of an ALTER TABLE. The server applies clauses in this order, regardless of how
/// they are ordered in the statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AlterPass {
    /// Drops indexes and constraints, so that their names can be reused.
    Drops,
    /// Renames the table and sets its options, from which new columns inherit.
    Options,
    /// Changes existing columns, which are referred to by their names before the statement.
    Columns,
    /// Inserts new and moved columns. `AFTER` refers to columns by their new names.
    Positions,
    /// Adds and changes indexes, before the foreign keys that may use them.
    Keys,
    ForeignKeys,
}

impl AlterPass {
    const ALL: [AlterPass; 6] = [
        AlterPass::Drops,
        AlterPass::Options,
        AlterPass::Columns,
        AlterPass::Positions,
        AlterPass::Keys,
        AlterPass::ForeignKeys,
    ];
}

impl TableModel {
    /// Applies an ALTER TABLE, CREATE INDEX or DROP INDEX to the model, including `RENAME TO`. On an error,
    /// such as an unknown clause, the model is unchanged.
    pub fn apply_alter(&mut self, sql: &str, mode: SqlMode) -> Result<(), ModelError> {
        let mut next = self.clone();
        next.apply(sql, mode)?;
        *self = next;
        Ok(())
    }

    /// Returns the columns that an ALTER TABLE would add to this table.
    pub fn columns_added(&self, sql: &str, mode: SqlMode) -> Result<Vec<Column>, ModelError> {
        let mut next = self.clone();
        let added = next.apply(sql, mode)?.added_columns;
        Ok(added.iter().filter_map(|name| next.column(name)).cloned().collect())
    }

    /// Returns the indexes whose names the statement reuses without dropping them. On the source, these were
    /// implicit foreign key indexes, which the server replaces silently.
    pub(super) fn implicitly_replaced_keys(
        &self,
        sql: &str,
        mode: SqlMode,
    ) -> Result<Vec<String>, ModelError> {
        Ok(self.clone().apply(sql, mode)?.replaced_keys)
    }

    /// Applies the statement in place. On an error, the model may be partly changed.
    fn apply(&mut self, sql: &str, mode: SqlMode) -> Result<AlterOutcome, ModelError> {
        let tokens = tokenize(sql, mode)?;
        let c = &mut Cursor::new(&tokens);
        if c.eat_word("CREATE") {
            let replaced_keys = self.create_index(c)?.into_iter().collect();
            return Ok(AlterOutcome { replaced_keys, ..AlterOutcome::default() });
        }
        if c.eat_word("DROP") {
            self.drop_index(c)?;
            return Ok(AlterOutcome::default());
        }

        let alter = AlterTable::from_tokens(&tokens).map_err(|error| header_error(error, &tokens))?;
        let mut changes = AlterState::new(self, mode);
        for pass in AlterPass::ALL {
            if pass == AlterPass::Positions {
                changes.apply_column_changes(self)?;
            }
            for clause in &alter.clauses {
                self.apply_clause(sql, clause, mode, pass, &mut changes)?;
            }
        }
        Ok(changes.outcome)
    }

    /// Applies the part of a clause that belongs to `pass`.
    fn apply_clause(
        &mut self,
        sql: &str,
        clause: &AlterClause<'_>,
        mode: SqlMode,
        pass: AlterPass,
        changes: &mut AlterState,
    ) -> Result<(), ModelError> {
        use Dropped::{Check, Constraint, ForeignKey, Index, PrimaryKey};

        match (pass, clause.operation) {
            // The model has no partitions and no row order, so these clauses leave it unchanged.
            (_, Operation::Partition(_) | Operation::OrderBy) => Ok(()),

            (AlterPass::Drops, Operation::Drop(PrimaryKey)) => self.drop_key("PRIMARY", false),
            (AlterPass::Drops, Operation::Drop(Index)) => {
                self.drop_key(&parse_identifier(&mut clause.operands())?, clause.is_conditional)
            }
            (AlterPass::Drops, Operation::Drop(ForeignKey | Check | Constraint)) => {
                self.drop_constraint(clause)
            }

            // No form of these clauses is expected to change columns or keys.
            (AlterPass::Options, Operation::Unknown | Operation::TableOptions)
                if clause.start().is_any_word(&["CONVERT", "EXCHANGE"]) =>
            {
                Ok(())
            }
            // Any other unknown clause may change the layout of the rows, which must not be guessed.
            (AlterPass::Options, Operation::Unknown) => Err(syntax_error(&clause.start(), UNKNOWN_CLAUSE)),
            (AlterPass::Options, Operation::Rename(Renamed::Table)) => self.rename_to(&mut clause.operands()),
            (AlterPass::Options, Operation::ConvertCharset) => {
                changes.converts = true;
                let mut c = clause.operands();
                self.convert_charset(&mut c)?;
                self.apply_options(&mut c)
            }
            (
                AlterPass::Options,
                Operation::TableOptions | Operation::Algorithm | Operation::Lock | Operation::Union,
            ) => self.apply_options(&mut clause.start()),

            (AlterPass::Columns, Operation::Drop(Dropped::SystemVersioning)) => {
                self.system_versioned = false;
                Ok(())
            }
            (
                AlterPass::Columns,
                Operation::Drop(Dropped::Column)
                | Operation::Modify
                | Operation::Change
                | Operation::Rename(Renamed::Column),
            ) => changes.record_column_change(self, sql, clause, mode),

            (AlterPass::Positions, Operation::Modify | Operation::Change) => {
                changes.insert_moved_column(self, clause)
            }
            (AlterPass::Positions, Operation::Add(_) | Operation::AddList) => {
                changes.apply_add_clause(self, sql, clause, mode)
            }

            (AlterPass::Keys, Operation::Rename(Renamed::Index)) => self.rename_key(clause),
            (AlterPass::Keys, Operation::Alter(Altered::Column)) => self.apply_alter_column(sql, clause),
            (AlterPass::Keys, Operation::Alter(_)) => Ok(()),
            (AlterPass::Keys, _) => changes.add_queued_keys(self),

            (AlterPass::ForeignKeys, _) => changes.add_queued_foreign_keys(self),

            // The clause belongs to another pass.
            _ => Ok(()),
        }
    }

    /// Applies table options, which may follow each other without commas.
    fn apply_options(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        while !c.at_end() && !c.is_punct(',') {
            if self.parse_option(c)? {
                continue;
            }
            // MariaDB's engine-defined options (`name = value`) do not affect rows either.
            if c.is_any_word(&UNMODELLED_OPTIONS) || c.peek_at(1).is_some_and(|t| t.is_punct('=')) {
                skip_unmodelled_option(c);
            } else {
                return Err(syntax_error(c, UNKNOWN_CLAUSE));
            }
        }
        Ok(())
    }

    /// Parses the name in a `RENAME [TO]` clause and renames the table.
    fn rename_to(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        let mut target = TableName::new(self.name.schema.clone(), parse_identifier(c)?);
        if c.eat_punct('.') {
            target = TableName::new(target.table, parse_identifier(c)?);
        }
        self.rename(target);
        Ok(())
    }

    /// Applies the `CHARACTER SET x [COLLATE y]` after `CONVERT TO` to the table and all its character columns.
    fn convert_charset(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        if !c.eat_words(&["CHARACTER", "SET"]) && !c.eat_word("CHARSET") {
            return Err(syntax_error(c, "expected CHARACTER SET"));
        }
        let charset = normalise_charset(&parse_name_or_string(c)?);
        let mut collation = None;
        if c.eat_word("COLLATE") {
            c.eat_punct('=');
            collation = Some(normalise_collation(&parse_name_or_string(c)?));
        }

        // DEFAULT means the character set of the database, which the model does not know, so it becomes `None`.
        let charset = match (&collation, charset.as_str()) {
            (Some(collation), _) => charset_of_collation(collation).map(str::to_owned).or(Some(charset)),
            (None, "default") => None,
            (None, _) => Some(charset),
        };

        let is_text = |c: &&mut Column| c.ty.kind.has_charset() && c.charset.as_deref() != Some("binary");
        for column in self.columns.iter_mut().filter(is_text) {
            if let (Some(old), Some(new)) = (&column.charset, &charset) {
                column.ty.kind = type_after_charset_conversion(column.ty.kind, old, new);
                // The length of `TEXT(n)` only described the previous type.
                if column.ty.kind.is_sized_text() {
                    column.ty.length = None;
                }
            }
            column.charset.clone_from(&charset);
            column.collation.clone_from(&collation);
            resolve_type_by_length(column);
            if charset.as_deref() == Some("binary") {
                convert_to_binary_type(column);
            }
        }

        self.charset = charset;
        self.collation = collation;
        Ok(())
    }
}

/// Converts the reason why `tokens` are no ALTER TABLE into a syntax error.
fn header_error(error: AlterError, tokens: &[Token<'_>]) -> ModelError {
    match error {
        AlterError::Lex(error) => error.into(),
        AlterError::OtherStatement(index) => syntax_error(&Cursor::at(tokens, index), "expected ALTER TABLE"),
        AlterError::MissingName(index) => syntax_error(&Cursor::at(tokens, index), "expected an identifier"),
    }
}

/// Skips at least one token, and then to the end of the clause or to an option that the model tracks.
fn skip_unmodelled_option(c: &mut Cursor<'_, '_>) {
    const MODELLED_OPTIONS: [&str; 5] = ["CHARACTER", "CHARSET", "COLLATE", "ENGINE", "CONVERT"];

    c.take();
    while !c.at_end() && !c.is_punct(',') && !c.is_punct(')') && !c.is_any_word(&MODELLED_OPTIONS) {
        c.skip_token_or_group();
    }
}
