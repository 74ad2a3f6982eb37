//! Statements about views, triggers, routines and events, which are not replicated.

use super::names::parse_table_name;
use super::statement::{DdlKind, DdlStatement, SkipReason, StoredObject};
use crate::lex::{Cursor, tokenize};
use crate::name::TableName;
use crate::sql_mode::SqlMode;

impl DdlStatement {
    /// Returns the stored object that a skipped statement creates, alters, renames or drops.
    pub fn stored_object(&self, mode: SqlMode, default_schema: &str) -> Option<(StoredObject, TableName)> {
        let DdlKind::Skip(SkipReason::StoredObject(object)) = self.kind else { return None };
        let tokens = tokenize(self.canonical(), mode).ok()?;
        let mut c = Cursor::new(&tokens);

        if !c.eat_words(&["RENAME", "TABLE"]) {
            c.seek(tokens.iter().position(|token| token.is_word(object.name()))? + 1);
        }
        if object == StoredObject::Package {
            c.eat_word("BODY");
        }
        if !c.eat_words(&["IF", "EXISTS"]) {
            c.eat_words(&["IF", "NOT", "EXISTS"]);
        }

        Some((object, parse_table_name(&mut c, default_schema).ok()?.name))
    }

    /// Turns the statement into one that is not replicated.
    pub fn skip(&mut self, reason: SkipReason) {
        *self = super::canonical::verbatim_statement(DdlKind::Skip(reason), self.canonical());
    }
}
