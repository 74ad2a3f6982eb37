//! An ALTER TABLE, CREATE INDEX or DROP INDEX as a list of clauses that a merge can edit, omit and run separately.

use std::ops::Range;

use crate::{
    alter_table::{
        Added, AlterClause, AlterTable, Altered, Dropped, Operation, PartitionOperation, Renamed,
        first_clause,
    },
    lex::{Cursor, TokenKind, tokenize, tokenize_or_empty},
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

impl Clause {
    /// Classifies a clause by its own text. A text that was cut inside an executable comment cannot run separately.
    fn classified(text: String) -> Self {
        let kind = classify_clause(&text).unwrap_or(ClauseKind::Other);
        Self { text, kind }
    }

    /// Returns the operation with which the current text starts.
    pub(crate) fn operation(&self) -> Operation {
        first_clause(&self.text).map_or(Operation::Unknown, |clause| clause.operation)
    }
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
    pub(crate) fn parse(sql: &str) -> Option<Self> {
        let tokens = tokenize(sql, SqlMode::default()).ok()?;
        let text = |range: Range<usize>| {
            let first = tokens.get(range.start)?;
            let last = tokens.get(range.end.checked_sub(1)?)?;
            sql.get(first.start..last.end).map(str::to_owned)
        };

        if let Some(kind) = classify_index_statement(&mut Cursor::new(&tokens)) {
            return Some(Self {
                head: String::new(),
                clauses: vec![Clause { text: text(0..tokens.len())?, kind }],
            });
        }

        let alter = AlterTable::from_tokens(&tokens).ok()?;
        let mut clauses = Vec::new();
        for (index, clause) in alter.clauses.iter().enumerate().filter(|(_, clause)| !clause.is_suffix) {
            let to_the_end = clause.range.start..tokens.len();
            let is_repartitioned = alter.clauses.get(index + 1).is_some_and(|next| next.is_suffix);

            if clause.operation == Operation::OrderBy {
                clauses.push(Clause { text: text(to_the_end)?, kind: ClauseKind::TableOption });
                break;
            } else if clause.resembles_partition_operation() || clause.operation.is_repartitioning() {
                clauses.push(Clause { text: text(to_the_end)?, kind: ClauseKind::Partitions });
                break;
            } else if clause.operation == Operation::AddList {
                for item in &clause.items {
                    clauses.push(Clause::classified(format!("ADD {}", text(item.range.clone())?)));
                }
            } else if is_repartitioned {
                clauses.push(Clause { text: text(to_the_end)?, kind: ClauseKind::Other });
            } else if clause.mentions_any(&["PARTITION", "PARTITIONING"]) {
                clauses.push(Clause { text: text(clause.range.clone())?, kind: ClauseKind::Other });
            } else {
                clauses.push(Clause::classified(text(clause.range.clone())?));
            }
        }
        Some(Self { head: text(0..alter.header.name.end)?, clauses })
    }

    /// Sorts the clauses so that they can be applied one by one. For example, a statement may list an index before
    /// the column that it uses.
    pub(crate) fn sort_clauses(&mut self) {
        self.clauses.sort_by_key(|part| match part.kind {
            ClauseKind::DropKey(_) | ClauseKind::DropConstraint(_) => 0,
            ClauseKind::TableOption => 1,
            ClauseKind::ChangeColumn(..) | ClauseKind::DropColumn(_) => 2,
            ClauseKind::AddColumn(_) => 3,
            _ => 4,
        });
    }

    /// Returns `false` for CREATE INDEX and DROP INDEX.
    pub(crate) fn is_alter_table(&self) -> bool {
        !self.head.is_empty()
    }

    /// Returns a statement on the same table that has only the given clauses.
    pub(crate) fn sql_with(&self, parts: &[String]) -> String {
        if self.head.is_empty() { parts.join("; ") } else { format!("{} {}", self.head, parts.join(", ")) }
    }
}

/// Returns the name that column `name` has after an ALTER TABLE, CREATE INDEX or DROP INDEX. Returns `None` if the
/// statement drops the column, or may do so.
pub fn column_name_after(sql: &str, name: &str) -> Option<String> {
    for clause in AlterStatement::parse(sql)?.clauses {
        // `parse` gives the kind `Other` to a clause that ends with partitioning options, so the start of each clause
        // is classified again here.
        match classify_clause(&clause.text) {
            Some(ClauseKind::DropColumn(dropped)) if same_name(&dropped, name) => {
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
    if drops { Some(ClauseKind::DropKey(c.eat_identifier()?.into_owned())) } else { Some(ClauseKind::AddKey) }
}

/// Classifies the clause at the start of `text`. Returns `None` if the clause cannot be handled separately.
pub(crate) fn classify_clause(text: &str) -> Option<ClauseKind> {
    kind_of(&first_clause(text)?)
}

/// Returns what a clause means for a merge, or `None` if the clause cannot be handled separately.
fn kind_of(clause: &AlterClause<'_>) -> Option<ClauseKind> {
    Some(match clause.operation {
        Operation::Add(Added::Column) => ClauseKind::AddColumn(clause.name()?),
        Operation::Drop(Dropped::Column) => ClauseKind::DropColumn(clause.name()?),
        Operation::Alter(Altered::Column) => ClauseKind::AlterColumn(clause.name()?),
        Operation::Modify | Operation::Change | Operation::Rename(Renamed::Column) => {
            ClauseKind::ChangeColumn(clause.name()?, clause.new_name()?)
        }

        Operation::Add(Added::Index(_)) => ClauseKind::AddKey,
        Operation::Drop(Dropped::PrimaryKey) => ClauseKind::DropKey("PRIMARY".to_owned()),
        Operation::Drop(Dropped::Index) => ClauseKind::DropKey(clause.name()?),
        Operation::Rename(Renamed::Index) => ClauseKind::RenameKey(clause.name()?, clause.new_name()?),

        Operation::Add(Added::ForeignKey) => ClauseKind::AddForeignKey,
        Operation::Add(Added::Check) => ClauseKind::AddCheck,
        Operation::Drop(Dropped::ForeignKey | Dropped::Check | Dropped::Constraint) => {
            ClauseKind::DropConstraint(clause.name()?)
        }

        Operation::Algorithm | Operation::Lock => ClauseKind::AlgorithmOrLock,
        // An unknown clause is taken for an option of the table.
        Operation::Unknown
        | Operation::TableOptions
        | Operation::ConvertCharset
        | Operation::OrderBy
        | Operation::Union
        | Operation::DiscardTablespace
        | Operation::ImportTablespace
        | Operation::Alter(Altered::Index | Altered::Check | Altered::Constraint)
        | Operation::Partition(PartitionOperation::ConvertFromTable) => ClauseKind::TableOption,
        Operation::Partition(_) => ClauseKind::Partitions,

        Operation::AddList
        | Operation::Add(Added::Period | Added::SystemVersioning)
        | Operation::Drop(Dropped::Period | Dropped::SystemVersioning)
        | Operation::Rename(Renamed::Table) => return None,
    })
}

/// Returns the byte offset of FIRST or AFTER in a column definition, or its length if it has neither.
fn position_offset(text: &str) -> usize {
    let tokens = tokenize_or_empty(text, SqlMode::default());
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
    let tokens = tokenize_or_empty(text, SqlMode::default());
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

    let tokens = tokenize_or_empty(&text[..position_offset(text)], SqlMode::default());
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
    if !c.is_punct('(') && c.take()?.kind == TokenKind::Introducer {
        c.take();
    }

    c.skip_parens();
    let rest = if c.at_end() { "" } else { definition.get(c.offset()..)? };
    Some(format!("{}{rest}", definition.get(..start)?))
}

/// Rewrites ADD COLUMN as MODIFY COLUMN. Returns `None` if the clause also adds an index or a foreign key.
pub(super) fn add_as_modify(text: &str) -> Option<String> {
    let clause = first_clause(text)?;
    if clause.mentions_any(&["UNIQUE", "PRIMARY", "KEY", "REFERENCES"]) {
        return None;
    }
    let definition = text.get(clause.operands().offset()..)?;
    Some(format!("MODIFY COLUMN {}", without_position(definition)))
}

/// Returns what follows the column's name in an ADD COLUMN clause.
pub(super) fn added_definition(text: &str) -> Option<&str> {
    let clause = first_clause(text)?;
    let mut c = clause.operands();
    c.eat_identifier()?;
    text.get(c.offset()..)
}
