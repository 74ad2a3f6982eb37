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
    charset::{charset_of_collation, normalise_charset, normalise_collation},
    lex::{Cursor, tokenize},
    name::TableName,
    sql_mode::SqlMode,
};

/// The first keywords of clauses that do not affect the model.
pub(super) const IGNORED_CLAUSES: [&str; 54] = [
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
    "IETF_QUOTES",
    "DATA",
    "INDEX",
    "PASSWORD",
    "STORAGE",
    "UNION",
];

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

    /// Returns the pass that handles the clause at the cursor.
    fn for_clause(c: &Cursor<'_, '_>) -> AlterPass {
        let mut c = c.clone();
        if c.eat_word("DROP") {
            let keys = ["INDEX", "KEY", "PRIMARY", "FOREIGN", "CONSTRAINT", "CHECK"];
            return if c.is_any_word(&keys) { AlterPass::Drops } else { AlterPass::Columns };
        }
        if c.is_any_word(&["MODIFY", "CHANGE"]) || c.is_words(&["RENAME", "COLUMN"]) {
            return AlterPass::Columns;
        }
        if c.is_any_word(&["ADD", "ALTER"])
            || c.is_words(&["RENAME", "INDEX"])
            || c.is_words(&["RENAME", "KEY"])
        {
            return AlterPass::Keys;
        }
        AlterPass::Options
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
        let added = next.apply(sql, &mut Cursor::new(&tokens), mode)?.added_columns;
        Ok(added.iter().filter_map(|name| next.column(name)).cloned().collect())
    }

    /// Returns the indexes whose names the statement reuses without dropping them. On the source, these were
    /// implicit foreign key indexes, which the server replaces silently.
    pub(super) fn implicitly_replaced_keys(
        &self,
        sql: &str,
        mode: SqlMode,
    ) -> Result<Vec<String>, ModelError> {
        let tokens = tokenize(sql, mode)?;
        Ok(self.clone().apply(sql, &mut Cursor::new(&tokens), mode)?.replaced_keys)
    }

    /// Applies the statement in place. On an error, the model may be partly changed.
    fn apply(
        &mut self,
        sql: &str,
        c: &mut Cursor<'_, '_>,
        mode: SqlMode,
    ) -> Result<AlterOutcome, ModelError> {
        if c.eat_word("CREATE") {
            let replaced_keys = self.create_index(c)?.into_iter().collect();
            return Ok(AlterOutcome { replaced_keys, ..AlterOutcome::default() });
        }
        if c.eat_word("DROP") {
            c.eat_any_word(&["ONLINE", "OFFLINE"]);
            if !c.eat_word("INDEX") {
                return Err(syntax_error(c, "expected DROP INDEX"));
            }
            let if_exists = c.eat_words(&["IF", "EXISTS"]);
            let key = parse_identifier(c)?;
            return self.drop_key(&key, if_exists).map(|()| AlterOutcome::default());
        }
        skip_alter_header(c)?;
        let start = c.index();
        let mut changes = AlterState::new(self, mode);
        for pass in AlterPass::ALL {
            if pass == AlterPass::Positions {
                changes.apply_column_changes(self)?;
            }
            c.seek(start);
            while !c.at_end() && !c.is_punct(';') {
                if starts_trailing_clause(c) {
                    break;
                }
                self.apply_clause(sql, c, mode, pass, &mut changes)?;
                c.skip_item();
                if !c.eat_punct(',') {
                    break;
                }
            }
        }
        Ok(changes.outcome)
    }

    /// Applies the part of the clause at the cursor that belongs to `pass`.
    fn apply_clause(
        &mut self,
        sql: &str,
        c: &mut Cursor<'_, '_>,
        mode: SqlMode,
        pass: AlterPass,
        changes: &mut AlterState,
    ) -> Result<(), ModelError> {
        let clause_pass = AlterPass::for_clause(c);
        match pass {
            AlterPass::Drops | AlterPass::Options if clause_pass != pass => Ok(()),
            AlterPass::Drops => {
                c.take();
                self.drop_key_or_constraint(c)
            }
            AlterPass::Options => {
                changes.converts |= c.is_words(&["CONVERT", "TO"]);
                self.apply_options(c)
            }
            AlterPass::Columns if clause_pass == pass => changes.record_column_change(self, sql, c, mode),
            AlterPass::Positions if c.is_any_word(&["MODIFY", "CHANGE"]) => {
                changes.insert_moved_column(self, c)
            }
            AlterPass::Positions if c.is_word("ADD") => changes.apply_add_clause(self, sql, c, mode),
            AlterPass::Keys if clause_pass == pass && !c.is_word("ADD") => {
                if c.eat_word("RENAME") {
                    return self.rename_key(c);
                }
                c.take();
                self.apply_alter_column(sql, c)
            }
            AlterPass::Keys | AlterPass::ForeignKeys => {
                changes.add_queued_keys(self, pass == AlterPass::ForeignKeys)
            }
            _ => Ok(()),
        }
    }

    /// Applies RENAME TO, CONVERT TO or table options. Several options may follow each other without commas.
    fn apply_options(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        if c.eat_word("RENAME") {
            return self.rename_to(c);
        }
        if c.is_words(&["CONVERT", "TO"]) {
            self.convert_charset(c)?;
        } else if c.is_any_word(&["EXCHANGE", "DISCARD", "IMPORT"]) || c.is_word("CONVERT") {
            return Ok(());
        }
        while !c.at_end() && !c.is_punct(',') {
            if self.parse_option(c)? {
                continue;
            }
            // MariaDB's engine-defined options (`name = value`) do not affect rows either.
            if c.is_any_word(&IGNORED_CLAUSES) || c.peek_at(1).is_some_and(|t| t.is_punct('=')) {
                c.skip_item_options();
            } else {
                return Err(syntax_error(c, "unknown ALTER TABLE clause"));
            }
        }
        Ok(())
    }

    /// Parses the rest of a `RENAME [TO]` clause and renames the table.
    fn rename_to(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        if !c.eat_any_word(&["TO", "AS"]) {
            c.eat_punct('=');
        }
        let mut target = TableName::new(self.name.schema.clone(), parse_identifier(c)?);
        if c.eat_punct('.') {
            target = TableName::new(target.table, parse_identifier(c)?);
        }
        self.rename(target);
        Ok(())
    }

    /// Applies `CONVERT TO CHARACTER SET x [COLLATE y]` to the table and all its character columns.
    fn convert_charset(&mut self, c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
        c.seek(c.index() + 2);
        if !c.eat_words(&["CHARACTER", "SET"]) && !c.eat_word("CHARSET") {
            return Err(syntax_error(c, "expected CHARACTER SET"));
        }
        let charset = normalise_charset(&parse_name_or_string(c)?);
        let mut collation = None;
        if c.eat_word("COLLATE") {
            c.eat_punct('=');
            collation = Some(normalise_collation(&parse_name_or_string(c)?));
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
                column.ty.kind = type_after_charset_conversion(column.ty.kind, old, new);
                // The length of `TEXT(n)` only described the previous type.
                column.ty.length.take_if(|_| column.ty.kind.is_sized_text());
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

/// Advances the cursor to the first clause of an ALTER TABLE. Fails for any other statement.
pub(super) fn skip_alter_header(c: &mut Cursor<'_, '_>) -> Result<(), ModelError> {
    if !c.eat_word("ALTER") {
        return Err(syntax_error(c, "expected ALTER TABLE"));
    }
    c.eat_any_word(&["ONLINE", "OFFLINE"]);
    c.eat_word("IGNORE");
    if !c.eat_word("TABLE") {
        return Err(syntax_error(c, "expected ALTER TABLE"));
    }
    c.eat_words(&["IF", "EXISTS"]);
    parse_identifier(c)?;
    if c.eat_punct('.') {
        parse_identifier(c)?;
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
pub(super) fn starts_trailing_clause(c: &Cursor<'_, '_>) -> bool {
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
