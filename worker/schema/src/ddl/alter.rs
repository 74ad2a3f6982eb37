//! Parses ALTER TABLE and ALTER DATABASE.

use super::{
    canonical::Splicer,
    create::{is_dot_before_identifier, is_oracle_sequence_value, sequence_call_prefix},
    input::{DdlError, ParserInput, skip_wait},
    names::{parse_schema_name, parse_table_name},
    statement::{DdlClass, DdlKind, DdlStatement, NewName, SequenceUse, UnsupportedFeature},
};
use crate::{lex::Cursor, name::TableName};

/// The keywords that start an option of ALTER DATABASE. Any other word is the name of the database.
const DATABASE_OPTIONS: [&str; 8] =
    ["DEFAULT", "CHARACTER", "CHARSET", "COLLATE", "ENCRYPTION", "READ", "COMMENT", "UPGRADE"];

pub(super) fn parse_alter_database(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
) -> Result<Vec<DdlStatement>, DdlError> {
    c.take();
    let mut splicer = Splicer::new(source);
    if c.is_any_word(&DATABASE_OPTIONS) {
        if source.default_schema.is_empty() {
            return Err(DdlError::syntax(c.offset(), "expected a database name"));
        }
        splicer.replace_name(c.offset(), c.offset(), TableName::schema_only(source.default_schema));
    } else {
        let schema = parse_schema_name(c)?;
        splicer.replace_name(schema.start, schema.end, schema.name);
    }
    Ok(vec![splicer.build(DdlKind::AlterDatabase, DdlClass::Repeatable)])
}

pub(super) fn parse_alter_table(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
) -> Result<Vec<DdlStatement>, DdlError> {
    let if_exists = c.eat_words(&["IF", "EXISTS"]);
    let subject = parse_table_name(c, source.default_schema)?;
    let mut splicer = Splicer::new(source);
    let mut summary = AlterSummary { schema: subject.name.schema.clone(), ..AlterSummary::default() };
    splicer.set_defined_table(subject.name.clone());
    splicer.replace_name(subject.start, subject.end, subject.name);
    skip_wait(c);
    while !c.at_end() {
        summary.clause_count += 1;
        parse_clause(source, c, &mut splicer, &mut summary)?;
        // A partitioning clause has no comma before it, so it was consumed with the previous clause.
        if !c.eat_punct(',') && !c.at_end() {
            return Err(DdlError::syntax(c.offset(), "unbalanced parenthesis"));
        }
    }
    let kind = summary.unsupported.map_or(DdlKind::AlterTable, DdlKind::Unsupported);
    let mut statement = splicer.build(kind, summary.class());
    statement.if_exists = if_exists;
    statement.sequences = summary.sequences;
    let is_only_change = summary.clause_count == 1;
    statement.new_name = summary.new_name.map(|name| NewName { name, is_only_change });
    Ok(vec![statement])
}

/// The properties of an ALTER TABLE that are collected from its clauses.
#[derive(Default)]
struct AlterSummary {
    /// The database of the table, which is the default database of the parents of its foreign keys.
    schema: String,
    undecidable: bool,
    repeatable: bool,
    unsupported: Option<UnsupportedFeature>,
    clause_count: usize,
    sequences: SequenceUse,
    /// The name that a RENAME TO clause assigns to the table.
    new_name: Option<TableName>,
    /// The old and the new name of each renamed column, in lower case.
    renamed_columns: Vec<(String, String)>,
    /// The names of the dropped columns, in lower case.
    dropped_columns: Vec<String>,
}

impl AlterSummary {
    /// Returns how the statement is recovered if its outcome on the target is unknown.
    fn class(&self) -> DdlClass {
        if self.undecidable || self.moves_values_between_columns() {
            DdlClass::Neither
        } else if self.repeatable {
            DdlClass::Repeatable
        } else {
            DdlClass::Decidable
        }
    }

    /// Returns whether a column takes the name of one that the statement drops or renames. The definition can then stay
    /// as it was, while a second execution would move the values again.
    fn moves_values_between_columns(&self) -> bool {
        let is_freed = |name: &String| {
            self.dropped_columns.contains(name) || self.renamed_columns.iter().any(|(old, _)| old == name)
        };
        self.renamed_columns.iter().any(|(old, new)| old != new && is_freed(new))
    }
}

/// Parses one ALTER TABLE clause up to the next comma, and records its table names and properties.
fn parse_clause(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    splicer: &mut Splicer<'_, '_>,
    summary: &mut AlterSummary,
) -> Result<(), DdlError> {
    if c.eat_word("RENAME") {
        if c.eat_word("COLUMN") {
            c.eat_words(&["IF", "EXISTS"]);
            record_renamed_column(c, summary, true);
        } else if !c.is_any_word(&["INDEX", "KEY"]) || c.peek_at(1).is_none() {
            if !c.eat_any_word(&["TO", "AS"]) {
                c.eat_punct('=');
            }
            let name = parse_table_name(c, source.default_schema)?;
            summary.new_name = Some(name.name.clone());
            splicer.replace_name(name.start, name.end, name.name);
        }
    } else if c.eat_word("CHANGE") {
        c.eat_word("COLUMN");
        c.eat_words(&["IF", "EXISTS"]);
        record_renamed_column(c, summary, false);
    } else if c.is_word("DROP") {
        summary.dropped_columns.extend(dropped_column(c));
    } else if c.is_word("ADD") {
        summary.undecidable |= adds_unnamed_key(c);
    } else if c.is_words(&["TRUNCATE", "PARTITION"]) {
        summary.repeatable = true;
    } else if c.is_words(&["EXCHANGE", "PARTITION"]) || c.is_any_word(&["IMPORT", "DISCARD"]) {
        summary.undecidable = true;
    } else if c.is_word("UNION") {
        summary.unsupported = Some(UnsupportedFeature::MergeTable);
    }
    collect_clause_names(source, c, splicer, summary)
}

/// Parses `old [TO] new` and records the renamed column.
fn record_renamed_column(c: &mut Cursor<'_, '_>, summary: &mut AlterSummary, with_to: bool) {
    let old = eat_column_name(c);
    if with_to {
        c.eat_word("TO");
    }
    if let (Some(old), Some(new)) = (old, eat_column_name(c)) {
        summary.renamed_columns.push((old, new));
    }
}

/// Returns the column that the DROP clause at the cursor removes, or `None` if it removes another kind of object.
fn dropped_column(c: &Cursor<'_, '_>) -> Option<String> {
    let mut c = c.clone();
    c.take();
    if c.is_any_word(&["INDEX", "KEY", "PRIMARY", "FOREIGN", "CHECK", "CONSTRAINT", "PARTITION"]) {
        return None;
    }
    c.eat_word("COLUMN");
    c.eat_words(&["IF", "EXISTS"]);
    eat_column_name(&mut c)
}

/// Parses a column name, and returns it in lower case. MySQL 5.7 and MariaDB accept a qualifier, as in `t.a` or `.a`.
fn eat_column_name(c: &mut Cursor<'_, '_>) -> Option<String> {
    c.eat_punct('.');
    let mut name = c.eat_identifier()?;
    while c.eat_punct('.') {
        name = c.eat_identifier()?;
    }
    Some(name.to_lowercase())
}

/// Returns whether the ADD clause at the cursor adds an index or constraint without a name. The server
/// generates the name, so a retry would add a duplicate.
fn adds_unnamed_key(c: &Cursor<'_, '_>) -> bool {
    let mut c = c.clone();
    c.take();
    let mut named = false;
    if c.eat_word("CONSTRAINT") {
        named = !c.is_any_word(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]) && c.eat_identifier().is_some();
    }
    if c.is_word("PRIMARY") || c.is_word("PARTITION") || named {
        return false;
    }
    if c.eat_word("CHECK") {
        return true;
    }
    let mut index = c.eat_any_word(&["UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR", "FOREIGN"]);
    index |= c.eat_any_word(&["INDEX", "KEY"]);
    if !index {
        return false;
    }
    c.eat_words(&["IF", "NOT", "EXISTS"]);
    c.is_punct('(') || c.is_any_word(&["USING", "TYPE"])
}

/// Advances to the end of the clause, and registers the table and sequence names in it with the splicer.
fn collect_clause_names(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    splicer: &mut Splicer<'_, '_>,
    summary: &mut AlterSummary,
) -> Result<(), DdlError> {
    let mut depth = 0usize;
    while let Some(token) = c.peek() {
        if token.is_punct('(') {
            depth += 1;
        } else if token.is_punct(')') {
            depth = depth
                .checked_sub(1)
                .ok_or_else(|| DdlError::syntax(token.start, "unbalanced parenthesis"))?;
        } else if token.is_punct(',') && depth == 0 {
            return Ok(());
        } else if let Some((words, opened)) = sequence_call_prefix(c) {
            c.seek(c.index() + words);
            depth += opened;
            let sequence = parse_table_name(c, source.default_schema)?;
            splicer.replace_sequence(token, sequence);
            summary.sequences = SequenceUse::Default;
            continue;
        } else if is_oracle_sequence_value(c) {
            summary.unsupported = Some(UnsupportedFeature::OracleSequenceSyntax);
        } else if is_dot_before_identifier(c) {
            c.take();
        } else {
            let words: Option<usize> = if c.is_word("REFERENCES") {
                Some(1)
            } else if depth == 0 && (c.is_words(&["WITH", "TABLE"]) || c.is_words(&["TO", "TABLE"])) {
                Some(2)
            } else if depth == 0 && c.is_words(&["CONVERT", "TABLE"]) {
                summary.undecidable = true;
                Some(2)
            } else {
                None
            };
            if let Some(words) = words {
                let schema = if words == 1 { &summary.schema } else { source.default_schema };
                c.seek(c.index() + words);
                let name = parse_table_name(c, schema)?;
                splicer.replace_name(name.start, name.end, name.name);
                continue;
            }
        }
        c.take();
    }
    if depth == 0 { Ok(()) } else { Err(DdlError::syntax(c.offset(), "unbalanced parenthesis")) }
}
