//! Applies ALTER TABLE, CREATE INDEX and DROP INDEX to a table model.

use super::alter_columns::{Changes, Outcome};
use super::column::Column;
use super::error::ModelError;
use super::pieces::{charset_word, name, syntax};
use super::string_size::{by_length, converted};
use super::table::TableModel;
use super::types_parser::to_binary;
use crate::charset::{charset_of_collation, normalise_charset, normalise_collation};
use crate::lex::{Cursor, tokenize};
use crate::name::TableName;
use crate::sql_mode::SqlMode;

/// The first keywords of clauses that do not affect the model.
const SKIPPED: [&str; 54] = [
    "ALGORITHM",
    "LOCK",
    "FORCE",
    "ORDER",
    "ENABLE",
    "DISABLE",
    "COMMENT",
    "AUTO_INCREMENT",
    "ROW_FORMAT",
    "KEY_BLOCK_SIZE",
    "STATS_PERSISTENT",
    "STATS_AUTO_RECALC",
    "STATS_SAMPLE_PAGES",
    "PARTITION",
    "REORGANIZE",
    "COALESCE",
    "TRUNCATE",
    "REMOVE",
    "REBUILD",
    "OPTIMIZE",
    "ANALYZE",
    "CHECK",
    "REPAIR",
    "MAX_ROWS",
    "MIN_ROWS",
    "AVG_ROW_LENGTH",
    "CHECKSUM",
    "PACK_KEYS",
    "DELAY_KEY_WRITE",
    "COMPRESSION",
    "ENCRYPTION",
    "INSERT_METHOD",
    "TABLESPACE",
    "CONNECTION",
    "WITH",
    "WITHOUT",
    "SECONDARY_LOAD",
    "SECONDARY_UNLOAD",
    "SECONDARY_ENGINE",
    "SECONDARY_ENGINE_ATTRIBUTE",
    "ENGINE_ATTRIBUTE",
    "AUTOEXTEND_SIZE",
    "PAGE_CHECKSUM",
    "PAGE_COMPRESSED",
    "PAGE_COMPRESSION_LEVEL",
    "TRANSACTIONAL",
    "ENCRYPTED",
    "ENCRYPTION_KEY_ID",
    "ITEF_QUOTES",
    "DATA",
    "INDEX",
    "PASSWORD",
    "STORAGE",
    "UNION",
];

/// One pass over the clauses of an ALTER TABLE. The server applies clauses in this order, regardless of how
/// they are ordered in the statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Drops indexes and constraints, so that their names can be reused.
    Drops,
    /// Renames the table and sets its options, from which new columns inherit.
    Options,
    /// Changes existing columns, which are referred to by their names before the statement.
    Columns,
    /// Inserts new and moved columns. `AFTER` refers to columns by their new names.
    Places,
    /// Adds and changes indexes, before the foreign keys that may use them.
    Keys,
    ForeignKeys,
}

impl Pass {
    const ALL: [Pass; 6] =
        [Pass::Drops, Pass::Options, Pass::Columns, Pass::Places, Pass::Keys, Pass::ForeignKeys];

    /// Returns the pass that handles the clause at the cursor.
    fn of(c: &Cursor<'_, '_>) -> Pass {
        let mut c = c.clone();
        if c.eat_word("DROP") {
            let keys = ["INDEX", "KEY", "PRIMARY", "FOREIGN", "CONSTRAINT", "CHECK"];
            return if c.is_any_word(&keys) { Pass::Drops } else { Pass::Columns };
        }
        if c.is_any_word(&["MODIFY", "CHANGE"]) || c.is_words(&["RENAME", "COLUMN"]) {
            return Pass::Columns;
        }
        if c.is_any_word(&["ADD", "ALTER"])
            || c.is_words(&["RENAME", "INDEX"])
            || c.is_words(&["RENAME", "KEY"])
        {
            return Pass::Keys;
        }
        Pass::Options
    }
}

impl TableModel {
    /// Applies an ALTER TABLE, CREATE INDEX or DROP INDEX to the model, including `RENAME TO`. On an error,
    /// such as an unknown clause, the model is unchanged.
    pub fn apply_alter(&mut self, sql: &str, mode: SqlMode) -> Result<(), ModelError> {
        let tokens = tokenize(sql, mode)?;
        let mut next = self.clone();
        next.apply(sql, &mut Cursor::new(&tokens), mode)?;
        *self = next;
        Ok(())
    }

    /// Returns the columns that an ALTER TABLE would add to this table.
    pub fn columns_added(&self, sql: &str, mode: SqlMode) -> Result<Vec<Column>, ModelError> {
        let tokens = tokenize(sql, mode)?;
        let mut next = self.clone();
        let added = next.apply(sql, &mut Cursor::new(&tokens), mode)?.added;
        Ok(added.iter().filter_map(|name| next.column(name)).cloned().collect())
    }

    /// Returns the indexes whose names the statement reuses without dropping them. On the source, these were
    /// implicit foreign key indexes, which the server replaces silently.
    pub(super) fn keys_in_the_way(&self, sql: &str, mode: SqlMode) -> Result<Vec<String>, ModelError> {
        let tokens = tokenize(sql, mode)?;
        Ok(self.clone().apply(sql, &mut Cursor::new(&tokens), mode)?.gave_way)
    }

    /// Applies the statement in place. On an error, the model may be partly changed.
    fn apply(&mut self, sql: &str, c: &mut Cursor<'_, '_>, mode: SqlMode) -> Result<Outcome, ModelError> {
        if c.eat_word("CREATE") {
            let replaced_keys = self.create_index(c)?.into_iter().collect();
            return Ok(Outcome { gave_way: replaced_keys, ..Outcome::default() });
        }
        if c.eat_word("DROP") {
            c.eat_any_word(&["ONLINE", "OFFLINE"]);
            if !c.eat_word("INDEX") {
                return Err(syntax(c, "expected DROP INDEX"));
            }
            let if_exists = c.eat_words(&["IF", "EXISTS"]);
            let key = name(c)?;
            return self.drop_key(&key, if_exists).map(|()| Outcome::default());
        }
        head(c)?;
        let start = c.index();
        let mut changes = Changes::of(self, mode);
        for pass in Pass::ALL {
            if pass == Pass::Places {
                changes.settle(self)?;
            }
            c.go_to(start);
            while !c.at_end() && !c.is_punct(';') {
                if names_list(c) {
                    break;
                }
                self.specification(sql, c, mode, pass, &mut changes)?;
                c.skip_item();
                if !c.eat_punct(',') {
                    break;
                }
            }
        }
        Ok(changes.outcome)
    }

    /// Applies the part of the clause at the cursor that belongs to `pass`.
    fn specification(
        &mut self,
        sql: &str,
        c: &mut Cursor<'_, '_>,
        mode: SqlMode,
        pass: Pass,
        changes: &mut Changes,
    ) -> Result<(), ModelError> {
        let clause_pass = Pass::of(c);
        match pass {
            Pass::Drops | Pass::Options if clause_pass != pass => Ok(()),
            Pass::Drops => {
                c.take();
                self.drop_named(c)
            }
            Pass::Options => {
                changes.converts |= c.is_words(&["CONVERT", "TO"]);
                self.options_changed(c)
            }
            Pass::Columns if clause_pass == pass => changes.existing(self, sql, c, mode),
            Pass::Places if c.is_any_word(&["MODIFY", "CHANGE"]) => changes.place(self, c),
            Pass::Places if c.is_word("ADD") => changes.add(self, sql, c, mode),
            Pass::Keys if clause_pass == pass && !c.is_word("ADD") => {
                if c.eat_word("RENAME") {
                    return self.rename_key(c);
                }
                c.take();
                self.alter_part(sql, c)
            }
            Pass::Keys | Pass::ForeignKeys => changes.keys(self, pass == Pass::ForeignKeys),
            _ => Ok(()),
        }
    }

    /// Applies RENAME TO, CONVERT TO or table options. Several options may follow each other without commas.
    fn options_changed(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        if c.eat_word("RENAME") {
            return self.rename_to(c);
        }
        if c.is_words(&["CONVERT", "TO"]) {
            self.convert(c)?;
        } else if c.is_any_word(&["EXCHANGE", "DISCARD", "IMPORT"]) || c.is_word("CONVERT") {
            return Ok(());
        }
        while !c.at_end() && !c.is_punct(',') {
            if self.option(c)? {
                continue;
            }
            // MariaDB's engine-defined options (`name = value`) do not affect rows either.
            if c.is_any_word(&SKIPPED) || c.peek_at(1).is_some_and(|t| t.is_punct('=')) {
                c.skip_item_options();
            } else {
                return Err(syntax(c, "unknown ALTER TABLE clause"));
            }
        }
        Ok(())
    }

    /// Parses the rest of a `RENAME [TO]` clause and renames the table.
    fn rename_to(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        if !c.eat_any_word(&["TO", "AS"]) {
            c.eat_punct('=');
        }
        let mut target = TableName::new(self.name.schema.clone(), name(c)?);
        if c.eat_punct('.') {
            target = TableName::new(target.table, name(c)?);
        }
        self.rename(target);
        Ok(())
    }

    /// Applies `CONVERT TO CHARACTER SET x [COLLATE y]` to the table and all its character columns.
    fn convert(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        c.go_to(c.index() + 2);
        if !c.eat_words(&["CHARACTER", "SET"]) && !c.eat_word("CHARSET") {
            return Err(syntax(c, "expected CHARACTER SET"));
        }
        let charset = normalise_charset(&charset_word(c)?);
        let mut collation = None;
        if c.eat_word("COLLATE") {
            c.eat_punct('=');
            collation = Some(normalise_collation(&charset_word(c)?));
        }
        // DEFAULT means the character set of the database, which the model does not know.
        let charset = match (&collation, charset.as_str()) {
            (Some(collation), _) => charset_of_collation(collation).map(str::to_owned).or(Some(charset)),
            (None, "default") => None,
            (None, _) => Some(charset),
        };
        let is_text = |c: &&mut Column| c.ty.kind.has_charset() && c.charset.as_deref() != Some("binary");
        for column in self.columns.iter_mut().filter(is_text) {
            if let (Some(old), Some(new)) = (&column.charset, &charset) {
                column.ty.kind = converted(column.ty.kind, old, new);
                // The length of `TEXT(n)` only described the previous type.
                column.ty.length.take_if(|_| column.ty.kind.is_sized_text());
            }
            column.charset.clone_from(&charset);
            column.collation.clone_from(&collation);
            by_length(column);
            if charset.as_deref() == Some("binary") {
                to_binary(column);
            }
        }
        self.charset = charset;
        self.collation = collation;
        Ok(())
    }
}

/// Advances the cursor to the first clause of an ALTER TABLE. Fails for any other statement.
pub(super) fn head(c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
    if !c.eat_word("ALTER") {
        return Err(syntax(c, "expected ALTER TABLE"));
    }
    c.eat_any_word(&["ONLINE", "OFFLINE"]);
    c.eat_word("IGNORE");
    if !c.eat_word("TABLE") {
        return Err(syntax(c, "expected ALTER TABLE"));
    }
    c.eat_words(&["IF", "EXISTS"]);
    name(c)?;
    if c.eat_punct('.') {
        name(c)?;
    }
    if c.eat_word("WAIT") {
        c.take();
    } else {
        c.eat_word("NOWAIT");
    }
    Ok(())
}

/// Returns whether a partition operation or ORDER BY starts at the cursor. These clauses have their own
/// comma-separated lists, extend to the end of the statement and do not affect the model.
pub(super) fn names_list(c: &Cursor<'_, '_>) -> bool {
    const VERBS: [&str; 13] = [
        "ADD",
        "DROP",
        "TRUNCATE",
        "REORGANIZE",
        "COALESCE",
        "REBUILD",
        "OPTIMIZE",
        "ANALYZE",
        "CHECK",
        "REPAIR",
        "EXCHANGE",
        "DISCARD",
        "IMPORT",
    ];
    let partition = c.peek_at(1).is_some_and(|t| t.is_word("PARTITION"));
    (c.is_any_word(&VERBS) && partition) || c.is_words(&["PARTITION", "BY"]) || c.is_words(&["ORDER", "BY"])
}
