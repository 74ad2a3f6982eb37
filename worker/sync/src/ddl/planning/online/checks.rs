//! Gives the target table the CHECK constraints with which the shadow table was created. pt-online-schema-change
//! renames them, and so does MySQL's CREATE TABLE ... LIKE.
use dm_schema::{
    SqlMode, TableModel,
    lex::{Cursor, tokenize_or_empty},
    quote_identifier,
};
use dm_worker_core::translation::log_omission;

use super::swap::{Swap, base_name};
use crate::ddl::{
    facts::{Facts, RuleError},
    transform::failures::rule_conflict,
};

const GENERATED_NAME_INFIX: &str = "_chk_";

/// A CHECK constraint in the text of a statement. Table models do not track these constraints.
struct Check {
    name: Option<String>,
    /// The text from the keyword CHECK to the end of the constraint.
    text: String,
    /// The condition without the quotes and parentheses that servers add when they print it.
    condition: String,
}

impl Check {
    /// Returns the name without the table's name, which a route or the translation may have changed.
    fn short_name(&self) -> Option<&str> {
        let name = self.name.as_deref()?;
        Some(name.rsplit_once(GENERATED_NAME_INFIX).map_or(name, |(_, suffix)| suffix))
    }

    fn has_generated_name(&self) -> bool {
        let suffix = self.short_name().map(|name| base_name(name).trim_start_matches("CONSTRAINT_"));
        suffix.is_some_and(|suffix| suffix.parse::<u32>().is_ok())
    }

    fn has_similar_name(&self, other: &Self) -> bool {
        self.name.is_some() && self.short_name().map(base_name) == other.short_name().map(base_name)
    }

    /// Returns whether one of the constraints in `defined` may have become this constraint.
    fn comes_from(&self, defined: &[Self]) -> bool {
        defined.iter().any(|other| {
            self.has_similar_name(other)
                || self.condition == other.condition
                || (other.name.is_none() && self.has_generated_name())
        })
    }

    fn drop_clause(&self) -> String {
        format!("DROP CONSTRAINT {}", quote_identifier(self.name.as_deref().unwrap_or_default()))
    }

    fn add_clause(&self, name: Option<&str>) -> String {
        format!("ADD CONSTRAINT {} {}", name.map(quote_identifier).unwrap_or_default(), self.text)
    }
}

/// Returns the ALTER TABLE that replaces the original table's CHECK constraints by those of the shadow table. A
/// constraint that was added or dropped only on the target stays so.
pub(super) fn replace_checks(
    facts: &Facts<'_>,
    swap: &Swap,
    table: &TableModel,
) -> Result<Option<String>, RuleError> {
    if facts.source_is_mysql_57() || facts.target_is_mysql_57() {
        return Ok(None);
    }

    let Some(create) = facts.target_create_table(&swap.target, None)? else { return Ok(None) };
    let mut existing = find_checks(create);
    // The constraints of MariaDB's columns have no name there, and are named after their columns on MySQL. They belong
    // to the columns, so they are left alone.
    existing.retain(|check| {
        check
            .short_name()
            .is_some_and(|short| check.name.as_deref() == Some(short) || table.column(short).is_none())
    });

    // This list includes the constraints that the source has dropped.
    let original: Option<Vec<Check>> = swap.original.as_ref().map(|table| {
        let altered = table.altered.iter().flat_map(|ddl| find_checks(&ddl.sql));
        find_checks(&table.create).into_iter().chain(altered).collect()
    });

    if swap.shadow.is_created_like {
        // MySQL prints a four-byte character as `????`, so such a constraint cannot be created again.
        if !facts.source_is_mysql_8() || existing.iter().any(|check| check.text.contains("????")) {
            return Ok(None);
        }
        existing.retain(|check| original.as_ref().is_none_or(|original| check.comes_from(original)));
        return Ok(swap.alter_table(&numbering_clauses(existing, &swap.target.table)));
    }

    let Some(initial) = &swap.shadow.initial else { return Ok(None) };
    let rule = facts.catalog.rules.transform.rule_for(&swap.real);
    let wanted = rule
        .rewrite_definition(&initial.create)
        .map_err(|error| rule_conflict(&facts.catalog.rules, &swap.real, &swap.real, &error.to_string()))?;
    let clauses = replacement_clauses(existing, original.as_deref(), &find_checks(&wanted));
    let sql = swap.translated_alter_table(facts, &clauses)?;
    Ok(sql.map(|sql| {
        facts.dialect.adapt_to_table(&sql, create, |what| log_omission(what, &sql)).unwrap_or(sql)
    }))
}

/// Returns the clauses that number the constraints in the order of their names, as CREATE TABLE ... LIKE does.
fn numbering_clauses(mut existing: Vec<Check>, table: &str) -> Vec<String> {
    existing.sort_by_key(|check| check.name.as_deref().map(str::to_uppercase));
    let mut clauses = Vec::new();
    for (index, check) in existing.iter().enumerate() {
        let name = format!("{table}{GENERATED_NAME_INFIX}{}", index + 1);
        if check.name.as_ref() != Some(&name) {
            clauses.extend([check.drop_clause(), check.add_clause(Some(&name))]);
        }
    }
    clauses
}

/// Returns the clauses that turn the target's `existing` constraints into the `wanted` constraints of the shadow table.
fn replacement_clauses(
    mut existing: Vec<Check>,
    original: Option<&[Check]>,
    wanted: &[Check],
) -> Vec<String> {
    let mut clauses = Vec::new();
    for check in wanted {
        let by_name = existing.iter().position(|old| old.has_similar_name(check));
        let index = by_name.or_else(|| existing.iter().position(|old| old.condition == check.condition));

        let add = check.add_clause(check.name.as_deref());
        match index.map(|index| existing.remove(index)) {
            Some(old)
                if check.name.is_some() && (old.name != check.name || old.condition != check.condition) =>
            {
                clauses.extend([old.drop_clause(), add]);
            }
            None if original.is_some_and(|original| check.name.is_some() && !check.comes_from(original)) => {
                clauses.push(add);
            }
            _ => {}
        }
    }

    let is_lost = |check: &&Check| {
        let mut defined = original.into_iter().flatten();
        defined.any(|other| check.has_similar_name(other) || check.condition == other.condition)
    };
    clauses.extend(existing.iter().filter(is_lost).map(Check::drop_clause));
    clauses
}

/// Returns the CHECK constraints that a statement defines. The statement has been parsed before.
fn find_checks(sql: &str) -> Vec<Check> {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let mut checks = Vec::new();
    for (index, window) in tokens.windows(4).enumerate() {
        let [constraint, name, keyword, parenthesis] = window else { continue };
        if !keyword.is_word("CHECK") || !parenthesis.is_punct('(') {
            continue;
        }

        let mut cursor = Cursor::new(&tokens);
        cursor.seek(index + 3);
        cursor.skip_parens();
        let condition = cursor.text(index + 3, cursor.index()).to_lowercase();
        cursor.eat_words(&["NOT", "ENFORCED"]);
        checks.push(Check {
            name: if constraint.is_word("CONSTRAINT") { name.identifier().map(Into::into) } else { None },
            text: cursor.text(index + 2, cursor.index()),
            condition: condition.replace("_utf8mb4'", "'").replace([' ', '`', '(', ')'], ""),
        });
    }
    checks
}
