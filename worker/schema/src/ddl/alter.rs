//! Parses ALTER TABLE and ALTER DATABASE.

use super::{
    canonical::Splicer,
    create::{is_dot_before_identifier, is_oracle_sequence_value, sequence_call_prefix},
    input::{DdlError, ParserInput},
    names::{parse_schema_name, parse_table_name},
    statement::{DdlClass, DdlKind, DdlStatement, NewName, SequenceUse, UnsupportedFeature},
};
use crate::{
    alter_table::{
        Added, AlterClause, AlterTable, ConstraintPrefix, Dropped, IndexKind, Operation, PartitionOperation,
        Renamed,
    },
    lex::Cursor,
    name::TableName,
};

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

/// Builds the statement for an ALTER TABLE that was parsed from the tokens of `source`.
pub(super) fn parse_alter_table(
    source: &ParserInput<'_, '_>,
    alter: &AlterTable<'_>,
) -> Result<Vec<DdlStatement>, DdlError> {
    let subject =
        parse_table_name(&mut Cursor::at(source.tokens, alter.header.name.start), source.default_schema)?;
    let mut summary = AlterSummary { schema: subject.name.schema.clone(), ..AlterSummary::default() };
    let mut splicer = Splicer::new(source);
    splicer.set_defined_table(subject.name.clone());
    splicer.replace_name(subject.start, subject.end, subject.name);

    for (index, clause) in alter.clauses.iter().enumerate() {
        let mut rest = summarise_clause(source, clause, &mut splicer, &mut summary)?;
        // The last clause includes whatever has ended the list, so that a stray parenthesis is reported.
        let end = alter.clauses.get(index + 1).map_or(source.tokens.len(), |next| next.range.start);
        collect_names(source, &mut rest, end, &mut splicer, &mut summary)?;
    }

    let kind = summary.unsupported.map_or(DdlKind::AlterTable, DdlKind::Unsupported);
    let mut statement = splicer.build(kind, summary.class());
    statement.if_exists = alter.header.if_exists;
    statement.sequences = summary.sequences;
    let is_only_change = alter.clauses.iter().filter(|clause| !clause.is_suffix).count() == 1;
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

/// Records the properties of one clause. Returns a cursor at the tokens that may still contain table names.
fn summarise_clause<'c, 'a>(
    source: &ParserInput<'_, '_>,
    clause: &'c AlterClause<'a>,
    splicer: &mut Splicer<'_, '_>,
    summary: &mut AlterSummary,
) -> Result<Cursor<'c, 'a>, DdlError> {
    let mut operands = clause.operands();
    match clause.operation {
        Operation::Rename(Renamed::Table) => {
            let name = parse_table_name(&mut operands, source.default_schema)?;
            summary.new_name = Some(name.name.clone());
            splicer.replace_name(name.start, name.end, name.name);
            return Ok(operands);
        }
        Operation::Rename(Renamed::Column) | Operation::Change => {
            let old = eat_column_name(&mut operands);
            if clause.operation != Operation::Change {
                operands.eat_word("TO");
            }
            let new = eat_column_name(&mut operands);
            summary.renamed_columns.extend(old.zip(new));
            return Ok(operands);
        }
        Operation::Drop(Dropped::Column) => summary.dropped_columns.extend(eat_column_name(&mut operands)),
        Operation::Add(added) => summary.undecidable |= adds_unnamed_key(clause, added),
        Operation::Partition(PartitionOperation::Truncate) => summary.repeatable = true,
        Operation::Partition(
            PartitionOperation::Exchange
            | PartitionOperation::ConvertFromTable
            | PartitionOperation::Discard
            | PartitionOperation::Import,
        )
        | Operation::DiscardTablespace
        | Operation::ImportTablespace => summary.undecidable = true,
        Operation::Union => summary.unsupported = Some(UnsupportedFeature::MergeTable),
        // An unknown clause is replicated as it is written, and counts as decidable.
        Operation::Unknown
        | Operation::AddList
        | Operation::Modify
        | Operation::Alter(_)
        | Operation::Rename(Renamed::Index)
        | Operation::Drop(_)
        | Operation::ConvertCharset
        | Operation::Algorithm
        | Operation::Lock
        | Operation::OrderBy
        | Operation::TableOptions
        | Operation::Partition(_) => {}
    }
    Ok(clause.start())
}

/// Parses a column name, and returns it in lower case. MySQL 5.7 and MariaDB accept a qualifier, as in `t.a` or `.a`,
/// which is skipped.
fn eat_column_name(c: &mut Cursor<'_, '_>) -> Option<String> {
    c.eat_punct('.');
    let mut name = c.eat_identifier()?;
    while c.eat_punct('.') {
        name = c.eat_identifier()?;
    }
    Some(name.to_lowercase())
}

/// Returns whether an ADD clause adds an index or constraint without a name. The server generates the name, so a retry
/// would add a duplicate.
fn adds_unnamed_key(clause: &AlterClause<'_>, added: Added) -> bool {
    if matches!(clause.constraint, ConstraintPrefix::Named(_)) {
        return false;
    }

    let lacks_name = |c: Cursor<'_, '_>| c.is_punct('(') || c.is_any_word(&["USING", "TYPE"]);
    match added {
        Added::Index(IndexKind::Primary) | Added::Period | Added::SystemVersioning => false,
        Added::Check => true,
        Added::Index(_) | Added::ForeignKey => lacks_name(clause.operands()),
        Added::Column => {
            // MariaDB's `ADD VECTOR (v)` starts like the definition of a column.
            let mut c = clause.after_verb();
            let is_vector = c.eat_word("VECTOR");
            c.eat_words(&["IF", "NOT", "EXISTS"]);
            is_vector && lacks_name(c)
        }
    }
}

/// Registers the names of tables and sequences between the cursor and the token `end` with the splicer.
fn collect_names(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    end: usize,
    splicer: &mut Splicer<'_, '_>,
    summary: &mut AlterSummary,
) -> Result<(), DdlError> {
    let mut depth = 0usize;
    while c.index() < end
        && let Some(token) = c.peek()
    {
        if let Some(call) = sequence_call_prefix(c) {
            c.seek(c.index() + call.tokens);
            depth += call.open_parentheses;
            let sequence = parse_table_name(c, source.default_schema)?;
            splicer.replace_sequence(token, sequence);
            summary.sequences = SequenceUse::Default;
        } else if c.eat_word("REFERENCES") {
            let parent = parse_table_name(c, &summary.schema)?;
            splicer.replace_name(parent.start, parent.end, parent.name);
        } else if depth == 0 && ["WITH", "TO", "CONVERT"].iter().any(|word| c.eat_words(&[word, "TABLE"])) {
            // A partition is exchanged with this table, or is converted to or from it.
            let other = parse_table_name(c, source.default_schema)?;
            splicer.replace_name(other.start, other.end, other.name);
        } else {
            if token.is_punct('(') {
                depth += 1;
            } else if token.is_punct(')') {
                depth = depth
                    .checked_sub(1)
                    .ok_or_else(|| DdlError::syntax(token.start, "unbalanced parenthesis"))?;
            } else if is_oracle_sequence_value(c) {
                summary.unsupported = Some(UnsupportedFeature::OracleSequenceSyntax);
            } else if is_dot_before_identifier(c) {
                c.take();
            }
            c.take();
        }
    }

    if depth == 0 { Ok(()) } else { Err(DdlError::syntax(c.offset(), "unbalanced parenthesis")) }
}
