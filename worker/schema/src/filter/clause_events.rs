//! Finds the event types of a statement, and of each clause that alters a table.
//!
//! What happens to columns and keys follows from the definitions before and after the statement. Table options,
//! partitions and CHECK constraints count as written, so that a rule can also skip a rebuild with `ENGINE=InnoDB`.

use super::events::EventTypes;
use crate::{
    alter_table::{
        AlterClause, Altered, Dropped, Operation, PartitionOperation, Renamed, first_clause, parse_clauses,
    },
    charset::default_collation,
    ddl::{DdlKind, DdlStatement},
    lex::{Cursor, Token, tokenize_or_empty},
    merge::{
        AlterStatement, Clause, ClauseKind, classify_clause, column_name_after, same_initial_value,
        without_position,
    },
    model::{Column, Key, TableModel, TypeKind, keeps_values, same_name},
    row::ColumnFit,
    sql_mode::SqlMode,
};

type Keywords = [(&'static [&'static str], &'static str)];

const OPTION_EVENTS: &Keywords = &[
    (&["COMMENT"], "modify table comment"),
    (&["ENGINE"], "modify storage engine"),
    (&["AUTO_INCREMENT"], "rebase auto id"),
    (&["CHARACTER", "SET"], "modify charset"),
    (&["CHAR", "SET"], "modify charset"),
    (&["CHARSET"], "modify charset"),
    (&["COLLATE"], "modify collation"),
];
/// A column definition can declare these constraints too.
const CONSTRAINT_EVENTS: &Keywords = &[
    (&["PRIMARY", "KEY"], "add primary key"),
    (&["PRIMARY", "KEY"], "modify constraint"),
    (&["REFERENCES"], "add foreign key"),
    (&["REFERENCES"], "modify constraint"),
    (&["UNIQUE"], "modify constraint"),
    (&["CHECK"], "modify constraint"),
];

impl EventTypes {
    /// Returns the event types of a statement, with one entry per clause of an ALTER TABLE. The result is
    /// empty unless the statement is table or database DDL. `models` are the table definitions before and
    /// after the statement.
    pub fn for_statement(part: &DdlStatement, models: Option<(&TableModel, &TableModel)>) -> Vec<EventTypes> {
        let one = |names: &[&'static str]| vec![EventTypes::ddl(names)];
        match part.kind {
            DdlKind::CreateDatabase => one(&["create database"]),
            DdlKind::AlterDatabase => one(&["alter database", "modify schema charset and collation"]),
            DdlKind::DropDatabase => one(&["drop database"]),
            DdlKind::CreateTable | DdlKind::CreateTableLike | DdlKind::CreateTableSelect => {
                one(if part.is_create_or_replace() {
                    &["create table", "drop table"]
                } else {
                    &["create table"]
                })
            }
            DdlKind::DropTable => one(&["drop table"]),
            DdlKind::TruncateTable => one(&["truncate table"]),
            DdlKind::RenameTable => one(&["rename table"]),
            DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => clause_events(part, models),
            _ => Vec::new(),
        }
    }
}

/// Returns the event types of each clause of an ALTER TABLE, CREATE INDEX or DROP INDEX. `models` are the table's
/// definitions before and after the statement.
fn clause_events(part: &DdlStatement, models: Option<(&TableModel, &TableModel)>) -> Vec<EventTypes> {
    let common = EventTypes::ddl(if part.kind == DdlKind::AlterTable { &["alter table"] } else { &[] });
    let mut clauses = AlterStatement::parse(part.canonical()).map(|alter| alter.clauses).unwrap_or_default();
    clauses.retain(|clause| clause.kind != ClauseKind::AlgorithmOrLock);

    let classify = |clause: &Clause| {
        let mut event = common.clone();
        // A partitioning clause follows the last clause without a comma, which gives that clause the kind `Other`, so
        // its start is classified again.
        let kind = match &clause.kind {
            ClauseKind::Other => classify_clause(&clause.text).unwrap_or(ClauseKind::Other),
            kind => kind.clone(),
        };

        add_written_events(&mut event, &kind, &clause.text);
        match models {
            Some((before, after)) => {
                Change { sql: part.canonical(), before, after }.add_events(&mut event, &kind, &clause.text);
            }
            None => event.definitions_unknown = needs_definitions(&kind, &clause.text),
        }
        if clauses.len() > 1 {
            event.add("multi schema change");
        }
        event
    };

    if clauses.is_empty() { vec![common] } else { clauses.iter().map(classify).collect() }
}

/// Returns whether the event types of a clause are incomplete without the table's definitions. That applies to MODIFY
/// and CHANGE, and to dropping an index that may or may not be unique.
fn needs_definitions(kind: &ClauseKind, text: &str) -> bool {
    match kind {
        ClauseKind::ChangeColumn(..) => {
            !first_clause(text).is_some_and(|clause| clause.operation == Operation::Rename(Renamed::Column))
        }
        ClauseKind::DropKey(name) => !same_name(name, "PRIMARY"),
        _ => false,
    }
}

/// Adds the event types that the text of a clause shows.
fn add_written_events(event: &mut EventTypes, kind: &ClauseKind, text: &str) {
    use ClauseKind::*;
    let tokens = tokenize_or_empty(text, SqlMode::default());
    // The text has one clause, and perhaps a partitioning clause after it.
    let clauses = parse_clauses(text).unwrap_or_default();
    let operation = clauses.first().map_or(Operation::Unknown, |clause| clause.operation);

    match kind {
        AddColumn(_) => event.add("add column"),
        DropColumn(_) => event.add("drop column"),
        ChangeColumn(..) if operation == Operation::Rename(Renamed::Column) => event.add("rename column"),
        ChangeColumn(from, to) => {
            event.redefines_column = true;
            if !same_name(from, to) {
                event.add("rename column");
            }
        }
        AlterColumn(_) if has_words(&tokens, &["DEFAULT"]) => event.add("modify default value"),
        AddKey if !has_words(&tokens, &["PRIMARY", "KEY"]) => event.add("create index"),
        DropKey(_) if operation == Operation::Drop(Dropped::PrimaryKey) => event.add("drop primary key"),
        DropKey(name) => {
            event.add("drop index");
            if same_name(name, "PRIMARY") {
                event.add("drop primary key");
            }
        }
        RenameKey(..) => event.add("rename index"),
        DropConstraint(_) if operation == Operation::Drop(Dropped::ForeignKey) => {
            event.add("drop foreign key")
        }
        DropConstraint(_) => event.add("modify constraint"),
        Other if operation == Operation::Rename(Renamed::Table) => event.add("rename table"),
        _ => {}
    }

    // An unknown clause is a `TableOption`, so it has the events of the options that it mentions.
    let keywords = match kind {
        AddColumn(_) | ChangeColumn(..) | AddKey | AddForeignKey | AddCheck => CONSTRAINT_EVENTS,
        TableOption if operation != Operation::OrderBy => OPTION_EVENTS,
        _ => &[],
    };
    for (_, name) in keywords.iter().filter(|(words, _)| has_words(&tokens, words)) {
        event.add(name);
    }

    for clause in clauses.iter().flat_map(AlterClause::with_embedded) {
        if let Some(name) = operation_event(clause.operation) {
            event.add(name);
        }
    }
}

/// Returns the event type of an operation that the [`ClauseKind`] does not distinguish from others.
fn operation_event(operation: Operation) -> Option<&'static str> {
    use PartitionOperation::*;
    Some(match operation {
        Operation::Alter(Altered::Index) => "alter index visibility",
        Operation::Alter(Altered::Check | Altered::Constraint) => "modify constraint",
        Operation::Partition(Add) => "add table partition",
        Operation::Partition(Drop | ConvertToTable) => "drop table partition",
        Operation::Partition(Truncate) => "truncate table partition",
        Operation::Partition(Reorganize) => "reorganize table partition",
        Operation::Partition(Rebuild) => "rebuild table partition",
        Operation::Partition(Coalesce) => "coalesce table partition",
        Operation::Partition(Exchange) => "exchange table partition",
        Operation::Partition(Remove) => "remove table partitioning",
        Operation::Partition(PartitionBy) => "alter table partitioning",
        _ => return None,
    })
}

/// Returns whether a clause has these keywords in a row, outside parentheses.
fn has_words(tokens: &[Token<'_>], words: &[&str]) -> bool {
    let mut c = Cursor::new(tokens);
    while !c.at_end() && !c.is_words(words) {
        c.skip_token_or_group();
    }
    !c.at_end()
}

/// A statement with the definitions of its table.
struct Change<'a> {
    sql: &'a str,
    before: &'a TableModel,
    after: &'a TableModel,
}

impl Change<'_> {
    /// Adds the event types that the definitions show for the object of one clause.
    fn add_events(&self, event: &mut EventTypes, kind: &ClauseKind, text: &str) {
        let is_dropped = |key: &&Key| match kind {
            ClauseKind::DropKey(name) | ClauseKind::DropConstraint(name) => same_name(&key.name, name),
            ClauseKind::DropColumn(name) => key.has_column(name),
            _ => false,
        };
        for key in self.before.unique_keys().filter(is_dropped) {
            event.add(if key.primary { "drop primary key" } else { "drop unique key" });
        }

        match kind {
            ClauseKind::DropConstraint(name)
                if self.before.foreign_keys.iter().any(|key| key.is_named(name)) =>
            {
                event.add("drop foreign key");
            }
            ClauseKind::ChangeColumn(from, to) => {
                if let Some((old, new)) = self.before.column(from).zip(self.after.column(to)) {
                    add_column_events(event, old, new);
                }
                if without_position(text) != text && self.reorders_columns() {
                    event.add("modify columns order");
                }
            }
            // A new character set brings its own collation, so the option may also be a `modify collation`.
            ClauseKind::TableOption
                if event.covered_by("modify charset").is_some()
                    && !same_collation(
                        [self.before, self.after].map(|table| (&table.charset, &table.collation)),
                    ) =>
            {
                event.add("modify collation");
            }
            ClauseKind::TableOption
                if event.covered_by("modify collation").is_some()
                    && self.before.charset != self.after.charset =>
            {
                event.add("modify charset");
            }
            _ => {}
        }
    }

    /// Returns whether the columns that the table keeps have another order afterwards.
    fn reorders_columns(&self) -> bool {
        let position = |old: &Column| self.after.column_index(&column_name_after(self.sql, &old.name)?);
        !self.before.columns.iter().filter_map(position).is_sorted()
    }
}

/// Adds the event types that follow from redefining the column `old` as `new`.
fn add_column_events(event: &mut EventTypes, old: &Column, new: &Column) {
    use TypeKind::*;
    let fraction = |column: &Column| match column.ty.kind {
        Decimal => column.ty.decimals.unwrap_or(0),
        Time | DateTime | Timestamp => column.ty.length.unwrap_or(0),
        Double => column.ty.decimals.unwrap_or(f64::DIGITS),
        Float => column.ty.decimals.unwrap_or(f32::DIGITS),
        _ => 0,
    };
    // The character set and the fractional digits have their own events, so they are made equal before the ranges are
    // compared.
    let range = |column: &Column| {
        let mut column = Column { charset: None, generated: crate::Generated::No, ..column.clone() };
        match column.ty.kind {
            Decimal => {
                column.ty.length = Some(column.ty.length.unwrap_or(10).saturating_sub(fraction(&column)) + 1)
            }
            Time | DateTime | Timestamp => column.ty.length = None,
            _ => return column,
        }
        column.ty.decimals = Some(1);
        column
    };

    let has_charsets = old.ty.kind.has_charset() && new.ty.kind.has_charset();
    let has_default =
        |column: &Column| column.default.as_ref().is_some_and(|text| !text.eq_ignore_ascii_case("NULL"));
    // A row stores the position of an ENUM or SET member, so a moved member (`ColumnFit::Members`) counts as lost.
    let keeps_range =
        matches!(ColumnFit::between(&range(old), &range(new)), Ok(ColumnFit::Same | ColumnFit::Wider));
    let events = [
        (converts_type(old, new), "modify column"),
        (!keeps_range, "value range decrease"),
        (fraction(old) > fraction(new) && !new.ty.kind.is_text(), "precision decrease"),
        (
            has_default(old) != has_default(new) || (has_default(old) && !same_initial_value(old, new)),
            "modify default value",
        ),
        (has_charsets && old.charset != new.charset, "modify charset"),
        (has_charsets && !same_collation([old, new].map(|c| (&c.charset, &c.collation))), "modify collation"),
        (old.auto_increment && !new.auto_increment, "remove auto increment"),
    ];
    for (holds, name) in events {
        if holds {
            event.add(name);
        }
    }

    event.converts_values = old.generated != new.generated
        || old.has_other_expression(new)
        || old.ty.unsigned != new.ty.unsigned
        || (old.ty.kind != new.ty.kind && !keeps_values(&range(old), &range(new)));
}

/// Returns whether a column changes its type in the sense of DM's `modify column`. A change within one type, or between
/// integers, has other events or none. So has a move to a longer string type, except between CHAR and VARCHAR.
fn converts_type(old: &Column, new: &Column) -> bool {
    use TypeKind::*;
    // DM distinguishes text from binary strings only by their character set.
    let as_text = |kind| match kind {
        Binary => Char,
        VarBinary => VarChar,
        TinyBlob => TinyText,
        Blob => Text,
        MediumBlob => MediumText,
        LongBlob => LongText,
        kind => kind,
    };
    let string_length = |column: &Column| match as_text(column.ty.kind) {
        Char | VarChar => Some(u64::from(column.ty.length.unwrap_or(1))),
        TinyText => Some((1 << 8) - 1),
        Text => Some((1 << 16) - 1),
        MediumText => Some((1 << 24) - 1),
        LongText => Some((1 << 32) - 1),
        _ => None,
    };

    match (as_text(old.ty.kind), as_text(new.ty.kind)) {
        (from, to) if from == to || (from.is_integer() && to.is_integer()) => false,
        (Char, VarChar) | (VarChar, Char) => true,
        _ => match (string_length(old), string_length(new)) {
            (Some(from), Some(to)) => to < from,
            _ => true,
        },
    }
}

/// Compares two pairs of a character set and a collation. A definition may omit the default collation, which depends
/// on the server, so an omitted collation equals the default of any server.
fn same_collation([one, other]: [(&Option<String>, &Option<String>); 2]) -> bool {
    const LATER_DEFAULTS: [&str; 2] = ["utf8mb4_0900_ai_ci", "utf8mb4_uca1400_ai_ci"];
    one.0 == other.0
        && match (one.1.as_deref(), other.1.as_deref()) {
            (Some(name), None) | (None, Some(name)) => {
                LATER_DEFAULTS.contains(&name) || one.0.as_deref().and_then(default_collation) == Some(name)
            }
            (a, b) => a == b,
        }
}
