//! JSON columns of a MySQL source on a MariaDB target, which stores JSON as LONGTEXT.
use dm_schema::{
    AlterClauses, SqlMode, TableName, TypeKind,
    alter_table::{AlterTable, Operation},
    ddl::{DefinedColumn, defined_columns},
    lex::{Cursor, Token, tokenize},
    quote_identifier,
};
use dm_target::{DdlClass, DdlObject, DdlStep};

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{second_step, step_table},
    tokens::is_any_keyword,
};

/// Keeps the ordinal of the third step apart from that of the second.
const DEFAULTS_ORDINAL: u32 = 1 << 19;

/// Returns the step, followed by corrections if an ALTER TABLE alone would not have MySQL's result:
///
/// - Existing rows get the JSON `null` in a new NOT NULL column, where MariaDB would store the empty string. The column
///   is added with a default, which the second step drops.
/// - `CONVERT TO CHARACTER SET` leaves JSON columns alone, where MariaDB would give them the table's collation. The second
///   step defines them as JSON again.
pub(crate) fn adapt_json_columns(facts: &Facts<'_>, mut step: DdlStep) -> Result<Vec<DdlStep>, RuleError> {
    let sql = String::from_utf8_lossy(&step.sql).into_owned();
    let Some(clauses) = AlterClauses::parse(&sql) else { return Ok(vec![step]) };
    // The last object has the table's name after the statement.
    let Some(DdlObject { schema, table: Some(table) }) = step.objects.last() else { return Ok(vec![step]) };
    let new_name = TableName::new(schema, table);
    let Some(alter) = AlterTable::recognise(&sql) else { return Ok(vec![step]) };
    let converts = alter.has(Operation::ConvertCharset);
    let defined = defined_columns(&sql);

    let mut with_defaults = sql.clone();
    let mut corrections = Vec::new();
    for DefinedColumn { column, previous, span } in
        defined.iter().rev().filter(|d| d.column.ty.kind == TypeKind::Json)
    {
        let own: Vec<&Token<'_>> =
            alter.tokens().iter().filter(|token| span.contains(&token.start)).collect();
        let is_filled =
            previous.is_none() && !column.nullable && column.default.is_none() && !column.is_generated();
        if is_filled && let Some(ty) = own.get(1) {
            with_defaults.insert_str(ty.end, " DEFAULT 'null'");
        }

        if converts {
            let position = own.iter().find(|token| is_any_keyword(token, &["FIRST", "AFTER"]));
            let end = position.map_or(span.end, |word| word.start);
            corrections.push(format!("MODIFY {}", &sql[span.start..end]));
        } else if is_filled {
            corrections.push(format!("ALTER COLUMN {} DROP DEFAULT", quote_identifier(&column.name)));
        }
    }

    let mut new_defaults = Vec::new();
    if converts {
        for (name, attributes) in existing_json_columns(facts, &step, &new_name)? {
            let kept =
                clauses.new_name_of(&name).filter(|name| !defined.iter().any(|d| d.column.is_named(name)));
            let Some(kept) = kept else { continue };
            corrections.push(format!("MODIFY {} JSON{attributes}", quote_identifier(kept)));
            new_defaults.extend(clauses.alter_column(&name));
        }
    }

    if corrections.is_empty() {
        return Ok(vec![step]);
    }

    let correction = format!("ALTER TABLE {} {}", new_name.quoted(), corrections.join(", "));
    let second = second_step(&step, correction, DdlClass::Repeatable);
    step.sql = with_defaults.into_bytes();
    if new_defaults.is_empty() {
        return Ok(vec![step, second]);
    }

    // The second step restores the defaults that the columns had before the statement, so a third step repeats the
    // statement's ALTER COLUMN clauses.
    let third = DdlStep {
        ordinal: second.ordinal | DEFAULTS_ORDINAL,
        sql: format!("ALTER TABLE {} {}", new_name.quoted(), new_defaults.join(", ")).into_bytes(),
        ..second.clone()
    };
    Ok(vec![step, second, third])
}

/// Returns the name of each JSON column of the step's table, and its attributes after the character set and collation.
fn existing_json_columns<'a>(
    facts: &Facts<'a>,
    step: &DdlStep,
    new_name: &TableName,
) -> Result<Vec<(String, &'a str)>, RuleError> {
    let create = match facts.target_create_table(step_table(step).as_ref().unwrap_or(new_name), None)? {
        Some(create) => create,
        // The table already has its new name, because the worker has restarted between the two steps.
        None => facts.target_create_table(new_name, None)?.unwrap_or_default(),
    };

    let read = |DefinedColumn { column, span, .. }| {
        let check = format!(" CHECK (json_valid({}))", quote_identifier(&column.name));
        let definition = create.get(span)?.strip_suffix(&check)?;
        let tokens = tokenize(definition, SqlMode::default()).ok()?;
        let mut c = Cursor::new(&tokens);
        // Skip the column's name and its type.
        c.seek(2);
        while c.eat_words(&["CHARACTER", "SET"]) || c.eat_word("COLLATE") {
            c.take();
        }
        Some((column.name, &definition[c.end_of_last()..]))
    };
    Ok(defined_columns(create).into_iter().filter_map(read).collect())
}
