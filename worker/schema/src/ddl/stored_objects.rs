//! Statements about views, triggers, routines and events, which are not replicated.

use super::names::table_name;
use super::statement::{DdlKind, DdlStatement};
use crate::lex::{Cursor, tokenize};
use crate::name::TableName;
use crate::sql_mode::SqlMode;

/// A type of stored object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum StoredObject {
    View,
    Trigger,
    Procedure,
    Function,
    Event,
    /// MariaDB's package of routines.
    Package,
}

impl StoredObject {
    /// All types, in the order of their discriminants.
    pub const ALL: [Self; 6] =
        [Self::View, Self::Trigger, Self::Procedure, Self::Function, Self::Event, Self::Package];

    /// Returns the SQL keyword in lower case.
    pub const fn name(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Trigger => "trigger",
            Self::Procedure => "procedure",
            Self::Function => "function",
            Self::Event => "event",
            Self::Package => "package",
        }
    }
}

impl DdlStatement {
    /// Returns the stored object that a skipped statement creates, alters, renames or drops.
    pub fn stored_object(&self, mode: SqlMode, default_schema: &str) -> Option<(StoredObject, TableName)> {
        let DdlKind::Skip(what) = self.kind else { return None };
        let object = StoredObject::ALL.into_iter().find(|object| what.ends_with(object.name()))?;
        let tokens = tokenize(self.canonical(), mode).ok()?;
        let mut c = Cursor::new(&tokens);
        if !c.eat_words(&["RENAME", "TABLE"]) {
            c.go_to(tokens.iter().position(|token| token.is_word(object.name()))? + 1);
        }
        if object == StoredObject::Package {
            c.eat_word("BODY");
        }
        if !c.eat_words(&["IF", "EXISTS"]) {
            c.eat_words(&["IF", "NOT", "EXISTS"]);
        }
        Some((object, table_name(&mut c, default_schema).ok()?.name))
    }

    /// Turns the statement into one that is not replicated; `what` names the kind of object.
    pub fn skip(&mut self, what: &'static str) {
        *self = super::canonical::plain(DdlKind::Skip(what), self.canonical());
    }
}
