//! Splits an ALTER TABLE, CREATE INDEX or DROP INDEX into clauses.

use crate::{
    lex::{Cursor, Token, TokenKind, tokenize},
    model::same_name,
    sql_mode::SqlMode,
};

/// The kind of a clause, with the names that it affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClauseKind {
    AddColumn(String),
    DropColumn(String),
    /// MODIFY, CHANGE or RENAME COLUMN, with the old and the new name.
    ChangeColumn(String, String),
    /// ALTER COLUMN, which changes the default or the visibility.
    AlterColumn(String),
    AddKey,
    DropKey(String),
    RenameKey(String, String),
    AddForeignKey,
    /// A foreign key, a CHECK or a unique key.
    DropConstraint(String),
    AddCheck,
    Partitions,
    /// ALGORITHM or LOCK, which only control how the statement runs.
    AlgorithmOrLock,
    TableOption,
    /// A clause that cannot be handled separately.
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Clause {
    pub text: String,
    pub kind: ClauseKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AlterStatement {
    /// The `ALTER TABLE t` prefix. It is empty for CREATE INDEX and DROP INDEX, whose only clause is the
    /// whole statement.
    head: String,
    pub clauses: Vec<Clause>,
}

impl AlterStatement {
    /// Splits an ALTER TABLE, CREATE INDEX or DROP INDEX into clauses. Returns `None` for other statements
    /// and for invalid syntax.
    pub fn parse(sql: &str) -> Option<Self> {
        let tokens = tokenize(sql, SqlMode::default()).ok()?;
        let text = |from: usize, to: usize| {
            sql.get(tokens.get(from)?.start..tokens.get(to.checked_sub(1)?)?.end).map(str::to_owned)
        };
        let mut c = Cursor::new(&tokens);
        if let Some(kind) = classify_index_statement(&mut c.clone()) {
            return Some(Self {
                head: String::new(),
                clauses: vec![Clause { text: text(0, tokens.len())?, kind }],
            });
        }
        if !c.eat_word("ALTER") {
            return None;
        }
        c.eat_any_word(&["ONLINE", "OFFLINE"]);
        c.eat_word("IGNORE");
        if !c.eat_word("TABLE") {
            return None;
        }
        c.eat_words(&["IF", "EXISTS"]);
        c.eat_identifier()?;
        if c.eat_punct('.') {
            c.eat_identifier()?;
        }
        let head = text(0, c.index())?;
        if c.eat_word("WAIT") {
            c.take();
        } else {
            c.eat_word("NOWAIT");
        }
        let mut clauses = Vec::new();
        while !c.at_end() && !c.is_punct(';') {
            let from = c.index();
            if let Some(kind) = classify_trailing_clause(&c) {
                clauses.push(Clause { text: text(from, tokens.len())?, kind });
                break;
            }
            if eat_add_list_start(&mut c) {
                loop {
                    let from = c.index();
                    c.skip_item();
                    let item = format!("ADD {}", text(from, c.index())?);
                    let kind = classify_clause(&item).unwrap_or(ClauseKind::Other);
                    clauses.push(Clause { text: item, kind });
                    if !c.eat_punct(',') {
                        break;
                    }
                }
                c.eat_punct(')');
            } else {
                c.skip_item();
                let text = text(from, c.index())?;
                let partitions = |t: &Token<'_>| t.is_word("PARTITION") || t.is_word("PARTITIONING");
                let kind = match tokens.get(from..c.index())?.iter().any(partitions) {
                    true => ClauseKind::Other,
                    false => classify_clause(&text).unwrap_or(ClauseKind::Other),
                };
                clauses.push(Clause { text, kind });
            }
            if !c.eat_punct(',') {
                break;
            }
        }
        Some(Self { head, clauses })
    }

    /// Sorts the clauses so that they can be applied one by one. For example, a statement may list an index before
    /// the column that it uses.
    pub fn sort_clauses(&mut self) {
        self.clauses.sort_by_key(|part| match part.kind {
            ClauseKind::DropKey(_) | ClauseKind::DropConstraint(_) => 0,
            ClauseKind::TableOption => 1,
            ClauseKind::ChangeColumn(..) | ClauseKind::DropColumn(_) => 2,
            ClauseKind::AddColumn(_) => 3,
            _ => 4,
        });
    }

    /// Returns `false` for CREATE INDEX and DROP INDEX.
    pub fn is_alter_table(&self) -> bool {
        !self.head.is_empty()
    }

    /// Returns a statement on the same table that has only the given clauses.
    pub fn sql_with(&self, parts: &[String]) -> String {
        if self.head.is_empty() { parts.join("; ") } else { format!("{} {}", self.head, parts.join(", ")) }
    }
}

/// Returns the name that column `name` has after an ALTER TABLE, CREATE INDEX or DROP INDEX. Returns `None` if the
/// statement drops the column, or may do so.
pub fn column_name_after(sql: &str, name: &str) -> Option<String> {
    for clause in AlterStatement::parse(sql)?.clauses {
        // A clause that ends with partitioning options is not classified as a whole.
        match classify_clause(&clause.text) {
            Some(ClauseKind::DropColumn(dropped))
                if clause.kind != ClauseKind::Partitions && same_name(&dropped, name) =>
            {
                return None;
            }
            Some(ClauseKind::ChangeColumn(from, to)) if same_name(&from, name) => return Some(to),
            _ => {}
        }
    }
    Some(name.to_owned())
}

/// Classifies CREATE INDEX and DROP INDEX. Returns `None` for other statements.
fn classify_index_statement(c: &mut Cursor<'_, '_>) -> Option<ClauseKind> {
    let drops = c.is_word("DROP");
    if !c.eat_any_word(&["CREATE", "DROP"]) {
        return None;
    }
    c.eat_words(&["OR", "REPLACE"]);
    c.eat_any_word(&["ONLINE", "OFFLINE"]);
    c.eat_any_word(&["UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"]);
    if !c.eat_word("INDEX") {
        return None;
    }
    c.eat_words(&["IF", "EXISTS"]);
    if drops { eat_name(c).map(ClauseKind::DropKey) } else { Some(ClauseKind::AddKey) }
}

/// Classifies a partition operation or ORDER BY, which have their own lists and extend to the end of the
/// statement. Returns `None` for other clauses.
fn classify_trailing_clause(c: &Cursor<'_, '_>) -> Option<ClauseKind> {
    if c.is_words(&["ORDER", "BY"]) {
        return Some(ClauseKind::TableOption);
    }
    let partitions = c.is_word("PARTITION")
        || c.is_words(&["REMOVE", "PARTITIONING"])
        || c.peek_at(1).is_some_and(|t| t.is_word("PARTITION"));
    partitions.then_some(ClauseKind::Partitions)
}

/// Consumes `ADD [COLUMN] (`, which opens a list of columns and indexes, and returns whether it was present.
fn eat_add_list_start(c: &mut Cursor<'_, '_>) -> bool {
    let mut ahead = c.clone();
    let adds = ahead.eat_word("ADD");
    ahead.eat_word("COLUMN");
    ahead.eat_words(&["IF", "NOT", "EXISTS"]);
    let list = adds && ahead.eat_punct('(');
    if list {
        *c = ahead;
    }
    list
}

fn eat_name(c: &mut Cursor<'_, '_>) -> Option<String> {
    c.eat_identifier().map(std::borrow::Cow::into_owned)
}

/// Classifies one ALTER TABLE clause. Returns `None` if the clause cannot be handled separately.
pub(crate) fn classify_clause(text: &str) -> Option<ClauseKind> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let c = &mut Cursor::new(&tokens);
    let if_exists = |c: &mut Cursor<'_, '_>| c.eat_words(&["IF", "EXISTS"]);
    if c.eat_word("ADD") {
        return classify_add_clause(c);
    }
    if c.eat_word("DROP") {
        if c.eat_words(&["PRIMARY", "KEY"]) {
            return Some(ClauseKind::DropKey("PRIMARY".to_owned()));
        }
        if c.eat_any_word(&["INDEX", "KEY"]) {
            if_exists(c);
            return eat_name(c).map(ClauseKind::DropKey);
        }
        if c.eat_words(&["FOREIGN", "KEY"]) || c.eat_any_word(&["CONSTRAINT", "CHECK"]) {
            if_exists(c);
            return eat_name(c).map(ClauseKind::DropConstraint);
        }
        if c.is_words(&["SYSTEM", "VERSIONING"]) || c.is_words(&["PERIOD", "FOR"]) {
            return None;
        }
        c.eat_word("COLUMN");
        if_exists(c);
        return eat_name(c).map(ClauseKind::DropColumn);
    }
    if c.eat_word("MODIFY") {
        c.eat_word("COLUMN");
        if_exists(c);
        return eat_name(c).map(|name| ClauseKind::ChangeColumn(name.clone(), name));
    }
    if c.eat_word("CHANGE") {
        c.eat_word("COLUMN");
        if_exists(c);
        return Some(ClauseKind::ChangeColumn(eat_name(c)?, eat_name(c)?));
    }
    if c.eat_word("RENAME") {
        let column = c.eat_word("COLUMN");
        if !column && !c.eat_any_word(&["INDEX", "KEY"]) {
            return None;
        }
        if_exists(c);
        let from = eat_name(c)?;
        c.eat_word("TO");
        let to = eat_name(c)?;
        return Some(if column {
            ClauseKind::ChangeColumn(from, to)
        } else {
            ClauseKind::RenameKey(from, to)
        });
    }
    if c.eat_word("ALTER") {
        if c.is_any_word(&["INDEX", "KEY", "CHECK", "CONSTRAINT"]) {
            return Some(ClauseKind::TableOption);
        }
        c.eat_word("COLUMN");
        if_exists(c);
        return eat_name(c).map(ClauseKind::AlterColumn);
    }
    Some(if c.is_any_word(&["ALGORITHM", "LOCK"]) {
        ClauseKind::AlgorithmOrLock
    } else {
        ClauseKind::TableOption
    })
}

/// Classifies an ADD clause, with the cursor after ADD.
fn classify_add_clause(c: &mut Cursor<'_, '_>) -> Option<ClauseKind> {
    if c.eat_word("CONSTRAINT") && !c.is_any_word(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]) {
        c.eat_words(&["IF", "NOT", "EXISTS"]);
        eat_name(c)?;
    }
    if c.is_word("FOREIGN") {
        return Some(ClauseKind::AddForeignKey);
    }
    if c.is_word("CHECK") {
        return Some(ClauseKind::AddCheck);
    }
    let special = |word: &str| ["INDEX", "KEY"].iter().any(|index| c.is_words(&[word, index]));
    if c.is_any_word(&["PRIMARY", "UNIQUE", "KEY", "INDEX", "FULLTEXT", "SPATIAL"]) || special("VECTOR") {
        return Some(ClauseKind::AddKey);
    }
    if c.is_words(&["SYSTEM", "VERSIONING"]) || c.is_words(&["PERIOD", "FOR"]) {
        return None;
    }
    c.eat_word("COLUMN");
    c.eat_words(&["IF", "NOT", "EXISTS"]);
    eat_name(c).map(ClauseKind::AddColumn)
}

/// Returns the byte offset of FIRST or AFTER in a column definition, or its length if it has neither.
fn position_offset(text: &str) -> usize {
    let tokens = tokenize(text, SqlMode::default()).unwrap_or_default();
    match tokens.as_slice() {
        [.., last] if last.is_word("FIRST") => last.start,
        [.., after, _] if after.is_word("AFTER") => after.start,
        _ => text.len(),
    }
}

/// Returns a column clause without FIRST or AFTER.
pub(crate) fn without_position(text: &str) -> String {
    text.get(..position_offset(text)).unwrap_or(text).trim_end().to_owned()
}

/// Returns a column clause with its DEFAULT set to `value`.
pub(super) fn with_default(text: &str, value: &str) -> String {
    let (definition, place) = text.split_at(position_offset(text));
    let definition = without_default(definition).unwrap_or_else(|| definition.to_owned());
    format!("{} DEFAULT {value} {place}", definition.trim_end()).trim_end().to_owned()
}

/// Returns a column clause with NULL in place of NOT NULL.
pub(super) fn as_nullable(text: &str) -> String {
    let tokens = tokenize(text, SqlMode::default()).unwrap_or_default();
    let mut c = Cursor::new(&tokens);
    while !c.at_end() && !c.is_words(&["NOT", "NULL"]) {
        c.skip_token_or_group();
    }
    let mut text = text.to_owned();
    if let Some((not, null)) = c.peek().zip(c.peek_at(1)) {
        text.replace_range(not.start..null.start, "");
    }
    text
}

/// Returns a column clause with an explicit character set, unless it has one.
pub(super) fn with_charset(text: &str, charset: &str, collation: Option<&str>) -> String {
    const CHARSETS: [&str; 8] =
        ["CHARSET", "COLLATE", "ASCII", "UNICODE", "NCHAR", "NVARCHAR", "NATIONAL", "BINARY"];
    const TYPES: [&str; 10] = [
        "CHAR",
        "CHARACTER",
        "VARCHAR",
        "VARYING",
        "TINYTEXT",
        "TEXT",
        "MEDIUMTEXT",
        "LONGTEXT",
        "ENUM",
        "SET",
    ];
    let tokens = tokenize(&text[..position_offset(text)], SqlMode::default()).unwrap_or_default();
    let mut c = Cursor::new(&tokens);
    let mut type_end = None;
    while !c.at_end() {
        if c.is_any_word(&CHARSETS) || c.is_words(&["CHARACTER", "SET"]) {
            return text.to_owned();
        }
        if c.eat_any_word(&TYPES) {
            c.skip_parens();
            type_end = Some(c.end_of_last());
        } else {
            c.skip_token_or_group();
        }
    }
    let Some((head, tail)) = type_end.map(|end| text.split_at(end)) else { return text.to_owned() };
    let collation = collation.map(|name| format!(" COLLATE {name}")).unwrap_or_default();
    format!("{head} CHARACTER SET {charset}{collation}{tail}")
}

/// Returns a column definition without its DEFAULT, or `None` if it has none.
fn without_default(definition: &str) -> Option<String> {
    let tokens = tokenize(definition, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    while !c.at_end() && !c.is_word("DEFAULT") {
        c.skip_token_or_group();
    }
    let start = c.peek()?.start;
    c.take();
    while c.eat_punct('-') || c.eat_punct('+') {}
    if !c.is_punct('(') {
        let introducer = c.take()?.kind == TokenKind::Introducer;
        if introducer {
            c.take();
        }
    }
    c.skip_parens();
    let rest = if c.at_end() { "" } else { definition.get(c.offset()..)? };
    Some(format!("{}{rest}", definition.get(..start)?))
}

/// Rewrites ADD COLUMN as MODIFY COLUMN. Returns `None` if the clause also adds an index or a foreign key.
pub(super) fn add_as_modify(text: &str) -> Option<String> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    if tokens.iter().any(|t| ["UNIQUE", "PRIMARY", "KEY", "REFERENCES"].iter().any(|w| t.is_word(w))) {
        return None;
    }
    let mut c = Cursor::new(&tokens);
    c.eat_word("ADD");
    c.eat_word("COLUMN");
    c.eat_words(&["IF", "NOT", "EXISTS"]);
    text.get(c.offset()..).map(|definition| format!("MODIFY COLUMN {}", without_position(definition)))
}

/// Returns what follows the column's name in an ADD COLUMN clause.
pub(super) fn added_definition(text: &str) -> Option<&str> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    c.eat_word("ADD");
    classify_add_clause(&mut c)?;
    text.get(c.offset()..)
}
