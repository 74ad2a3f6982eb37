//! Detects a shadow table that was created with other columns or indexes than the original table has. The recorded
//! statements alone would not give the target its definition.
use std::collections::BTreeSet;

use dm_schema::{Column, TableModel, TypeKind, quote_identifier};
use dm_worker_core::rules::Rules;
use dm_worker_db::failure::Failure;

use super::swap::Swap;
use crate::ddl::plan::ddl_rejection;

/// Describes an attribute of a column in a form that does not depend on its spelling, or returns `None` if it is unknown.
type Attribute = fn(&Column) -> Option<String>;

const COLUMN_ATTRIBUTES: [Attribute; 8] = [
    |column| Some(flag(!column.nullable, "NOT NULL")),
    |column| Some(flag(column.auto_increment, "AUTO_INCREMENT")),
    |column| Some(flag(column.on_update_now, "ON UPDATE")),
    |column| Some(flag(column.is_generated(), "generated values")),
    |column| Some(format!("CHARACTER SET {}", column.charset.as_ref()?)),
    |column| Some(format!("COLLATE {}", column.collation.as_ref()?)),
    describe_binary_collation,
    describe_default,
];

/// Rejects the swap if the shadow table was created with a difference from both the original table and the `target`
/// table. A change that was made only on the target, or a server's own spelling, therefore does not reject the swap.
pub(super) fn check_initial_definition(
    rules: &Rules,
    swap: &Swap,
    target: &TableModel,
) -> Result<(), Failure> {
    let (Some(original), Some(shadow)) = (swap.original_model()?, swap.initial_model()?) else {
        return Ok(());
    };

    let original = rules.comparable_source(&swap.real, &original)?;
    let shadow = rules.comparable_source(&swap.real, &shadow)?;
    let target = rules.comparable_target(&swap.real, target)?;
    let differences = find_differences(&shadow, [&original, &target]);
    if differences.is_empty() {
        return Ok(());
    }

    let reason = format!(
        "cannot complete the online schema change: unlike {}, its shadow table was created with {}",
        swap.real,
        differences.join("; ")
    );
    Err(ddl_rejection(&reason).workaround(format!(
        "Make these changes to {} on the target, then run `resume-task`. Alternatively, use binlog replace to \
         replace the statement with an ALTER TABLE that gives the table its new definition.",
        swap.target
    )))
}

/// Describes the properties that `shadow` shares with none of the `others`.
fn find_differences(shadow: &TableModel, others: [&TableModel; 2]) -> Vec<String> {
    let mut found = Vec::new();
    if !others.iter().any(|other| other.has_same_column_layout(shadow)) {
        found.push(format!("the columns of [{}]", shadow.to_create()));
    }

    for column in &shadow.columns {
        for describe in COLUMN_ATTRIBUTES {
            let Some(value) = describe(column) else { continue };
            let differs = |table: &TableModel| {
                table.column(&column.name).and_then(describe).is_some_and(|own| own != value)
            };
            if others.into_iter().all(differs) {
                found.push(format!("{value} for column {}", quote_identifier(&column.name)));
            }
        }
    }

    // Each server names the implicit index of a foreign key in its own way, so index names are compared only in tables
    // without foreign keys.
    let with_names = others.iter().all(|table| table.foreign_keys.is_empty());
    let indexes = describe_indexes(shadow, with_names);
    let [original, target] = others.map(|table| describe_indexes(table, with_names));
    let in_either = &original | &target;
    let in_both = &original & &target;
    found.extend(indexes.difference(&in_either).cloned());
    found.extend(in_both.difference(&indexes).map(|index| flag(false, index)));
    found
}

fn flag(is_set: bool, name: &str) -> String {
    if is_set { name.to_owned() } else { format!("no {name}") }
}

/// Describes only whether the collation is binary, because a definition need not name its collations. Returns `None`
/// for JSON and LONGTEXT, because MariaDB prints JSON as binary LONGTEXT.
fn describe_binary_collation(column: &Column) -> Option<String> {
    let is_binary = column.collation.as_ref().is_some_and(|name| name.ends_with("_bin"));
    let is_known = column.charset.is_some() && !matches!(column.ty.kind, TypeKind::Json | TypeKind::LongText);
    if is_known { Some(flag(is_binary, "binary collation")) } else { None }
}

fn describe_default(column: &Column) -> Option<String> {
    let Some(default) = column.default.as_deref().filter(|text| !text.eq_ignore_ascii_case("NULL")) else {
        return Some(flag(false, "DEFAULT"));
    };

    let kind = column.ty.kind;
    let value = default.trim_matches('\'');
    let is_number =
        kind.is_integer() || matches!(kind, TypeKind::Decimal | TypeKind::Float | TypeKind::Double);
    let is_plain_string = default.starts_with('\'') && value.is_ascii() && !value.contains(['\'', '\\']);

    if is_number {
        Some(format!("DEFAULT {}", value.parse::<f64>().ok()?))
    } else if kind.is_text() || kind == TypeKind::Enum {
        if is_plain_string { Some(format!("DEFAULT {default}")) } else { None }
    } else {
        Some("a DEFAULT".to_owned())
    }
}

fn describe_indexes(table: &TableModel, with_names: bool) -> BTreeSet<String> {
    let mut indexes = BTreeSet::new();
    for key in &table.keys {
        // For `SERIAL PRIMARY KEY`, only MySQL creates a second index, so a duplicate of the primary key is ignored.
        if key.unique && !key.primary && table.primary_key().is_some_and(|primary| primary.parts == key.parts)
        {
            continue;
        }

        let parts = key.parts.iter().map(|part| match (&part.column, part.prefix) {
            (Some(column), Some(prefix)) if !key.special => format!("{column}({prefix})"),
            (Some(column), _) => column.clone(),
            (None, _) => "an expression".to_owned(),
        });
        let kind = if key.unique { "unique index" } else { "index" };
        let name = if with_names { format!(" {}", quote_identifier(&key.name)) } else { String::new() };
        indexes.insert(format!("{kind}{name} on ({})", Vec::from_iter(parts).join(", ")).to_lowercase());
    }
    indexes
}
