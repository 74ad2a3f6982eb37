//! JSON columns that a MySQL source adds to a table on a MariaDB target, which stores JSON as LONGTEXT.
use dm_schema::{SqlMode, TableName, TypeKind, ddl::defined_columns, lex::tokenize, quote_identifier};
use dm_target::{DdlClass, DdlObject, DdlStep};

use super::steps::second_step;

/// Gives existing rows the JSON `null` in a new `JSON NOT NULL` column, as MySQL does. MariaDB would store the empty
/// string, which is not JSON. The column is added with a default, which a second statement drops.
pub fn fill_with_json_null(mut step: DdlStep) -> Vec<DdlStep> {
    let mut sql = String::from_utf8_lossy(&step.sql).into_owned();
    let tokens = tokenize(&sql, SqlMode::default()).unwrap_or_default();
    let alters = tokens.first().is_some_and(|verb| verb.is_word("ALTER"));
    // The last object has the table's name after the statement.
    let Some(DdlObject { schema, table: Some(table) }) = step.objects.last().filter(|_| alters) else {
        return vec![step];
    };
    let (mut type_ends, mut drops) = (Vec::new(), Vec::new());
    for added in defined_columns(&sql).into_iter().filter(|defined| defined.previous.is_none()) {
        let column = added.column;
        if column.ty.kind == TypeKind::Json
            && !column.nullable
            && column.default.is_none()
            && !column.is_generated()
        {
            type_ends.extend(tokens.iter().find(|token| token.start > added.span.start).map(|ty| ty.end));
            drops.push(format!("ALTER COLUMN {} DROP DEFAULT", quote_identifier(&column.name)));
        }
    }
    if drops.is_empty() {
        return vec![step];
    }
    let drop_defaults =
        format!("ALTER TABLE {} {}", TableName::new(schema, table).quoted(), drops.join(", "));
    let second = second_step(&step, drop_defaults, DdlClass::Repeatable);
    for end in type_ends.into_iter().rev() {
        sql.insert_str(end, " DEFAULT 'null'");
    }
    step.sql = sql.into_bytes();
    vec![step, second]
}
