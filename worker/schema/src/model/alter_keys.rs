//! Applies index changes: CREATE INDEX, DROP INDEX and the corresponding ALTER TABLE clauses.

use super::{
    column::same_name,
    error::ModelError,
    key::Key,
    key_parser::parse_key_parts,
    parse_helpers::{parse_identifier, syntax_error},
    table::TableModel,
    verbatim::Verbatim,
};
use crate::{
    alter_table::{AlterClause, Dropped, Operation},
    lex::Cursor,
};

impl TableModel {
    /// Applies a CREATE INDEX, with the cursor after CREATE. Returns the name of an implicit index that it
    /// replaces.
    pub(super) fn create_index(&mut self, c: &mut Cursor<'_, '_>) -> Result<Option<String>, ModelError> {
        let replace = c.eat_words(&["OR", "REPLACE"]);
        c.eat_any_word(&["ONLINE", "OFFLINE"]);
        let unique = c.eat_word("UNIQUE");
        let keyword = Verbatim(c.peek().map(|t| t.text.to_owned()).unwrap_or_default());
        let special = !unique && c.eat_any_word(&["FULLTEXT", "SPATIAL", "VECTOR"]);
        if !c.eat_word("INDEX") {
            return Err(syntax_error(c, "expected CREATE INDEX"));
        }

        let if_not_exists = c.eat_words(&["IF", "NOT", "EXISTS"]);
        let key_name = parse_identifier(c)?;
        if c.eat_any_word(&["USING", "TYPE"]) {
            c.take();
        }

        if !c.eat_word("ON") {
            return Err(syntax_error(c, "expected ON"));
        }
        parse_identifier(c)?;
        if c.eat_punct('.') {
            parse_identifier(c)?;
        }
        let parts = parse_key_parts(c)?;

        if self.keys.iter().any(|k| same_name(&k.name, &key_name)) {
            if replace {
                self.drop_key(&key_name, true)?;
            } else if if_not_exists {
                return Ok(None);
            }
        }
        self.add_key(Key { name: key_name, unique, primary: false, special, keyword, parts, implicit: false })
    }

    /// Applies a DROP INDEX, with the cursor after DROP.
    pub(super) fn drop_index(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        c.eat_any_word(&["ONLINE", "OFFLINE"]);
        if !c.eat_word("INDEX") {
            return Err(syntax_error(c, "expected DROP INDEX"));
        }
        let if_exists = c.eat_words(&["IF", "EXISTS"]);
        self.drop_key(&parse_identifier(c)?, if_exists)
    }

    /// Drops an index. A missing index is an error, unless `if_exists` is set or the table has foreign keys.
    pub(super) fn drop_key(&mut self, key: &str, if_exists: bool) -> Result<(), ModelError> {
        let before = self.keys.len();
        self.keys.retain(|k| !same_name(&k.name, key));
        // The server may have given an implicit foreign key index a name that the model does not know, so an unknown
        // name is accepted if the table has foreign keys.
        if self.keys.len() == before && !if_exists && self.foreign_keys.is_empty() {
            return Err(ModelError::NoKey { table: self.quoted_name(), key: key.to_owned() });
        }
        Ok(())
    }

    /// Applies DROP FOREIGN KEY, DROP CHECK or DROP CONSTRAINT.
    pub(super) fn drop_constraint(&mut self, clause: &AlterClause<'_>) -> Result<(), ModelError> {
        let key = parse_identifier(&mut clause.operands())?;
        self.drop_foreign_key(&key);
        if clause.operation != Operation::Drop(Dropped::ForeignKey) {
            // DROP CONSTRAINT also drops a unique key of that name.
            self.keys.retain(|k| !(k.unique && same_name(&k.name, &key)));
        }
        Ok(())
    }

    /// Applies `RENAME INDEX old TO new`.
    pub(super) fn rename_key(&mut self, clause: &AlterClause<'_>) -> Result<(), ModelError> {
        let c = &mut clause.operands();
        let old = parse_identifier(c)?;
        c.eat_word("TO");
        let new = parse_identifier(c)?;

        let table = self.quoted_name();
        match self.keys.iter_mut().find(|k| same_name(&k.name, &old)) {
            Some(key) => {
                key.name = new;
                // The server treats a renamed index as user-defined.
                key.implicit = false;
                Ok(())
            }
            None if clause.is_conditional || !self.foreign_keys.is_empty() => Ok(()),
            None => Err(ModelError::NoKey { table, key: old }),
        }
    }

    /// Applies an `ALTER [COLUMN]` clause, which changes a default or the visibility.
    pub(super) fn apply_alter_column(
        &mut self,
        sql: &str,
        clause: &AlterClause<'_>,
    ) -> Result<(), ModelError> {
        let c = &mut clause.operands();
        let column = parse_identifier(c)?;
        if clause.is_conditional && self.column_index(&column).is_none() {
            return Ok(());
        }
        let index = self.require_column(&column)?;
        let column = &mut self.columns[index];

        if c.eat_words(&["DROP", "DEFAULT"]) {
            column.default = None;
        } else if c.eat_words(&["SET", "INVISIBLE"]) {
            column.invisible = true;
        } else if c.eat_words(&["SET", "VISIBLE"]) {
            column.invisible = false;
        } else if c.eat_words(&["SET", "DEFAULT"]) {
            let start = c.offset();
            c.skip_item();
            column.default = sql.get(start..c.offset()).map(|t| t.trim_end().to_owned());
        } else {
            return Err(syntax_error(c, "unknown ALTER COLUMN clause"));
        }
        Ok(())
    }
}
