//! Inline references such as `b INT REFERENCES p`. MySQL 9.0 and later create a foreign key to the parent's
//! primary key, MariaDB 10.5 and later one to the column of the same name, and older servers ignore the
//! clause.
use dm_binlog::Flavor;
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName,
    ddl::{DdlKind, DdlStatement, ReferencesClause, references_clauses},
    quote_identifier,
};
use dm_worker_core::{rules::OnlineDdlRole, transaction::Statement};

use crate::ddl::facts::{Facts, RuleError};

/// Rewrites each REFERENCES clause as an explicit foreign key, or removes it if the source has ignored it.
pub(crate) fn expand_references(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), RuleError> {
    let flavor = facts.source.flavor;
    let obeys_inline = facts.source.supports_inline_references();
    for part in &mut statement.statements {
        let defines = matches!(part.kind, DdlKind::CreateTable | DdlKind::AlterTable);
        if !defines || !part.canonical().to_ascii_uppercase().contains("REFERENCES") {
            continue;
        }

        let original = part.clone();
        // Edit the last clause first, so that the positions of the others stay valid.
        for reference in references_clauses(original.canonical()).iter().rev() {
            if reference.is_inline && !obeys_inline {
                part.remove_text(reference.start..reference.end);
                continue;
            }
            let parent = match flavor {
                _ if reference.has_parent_columns => None,
                Flavor::MariaDb => Some(reference.columns.clone()),
                Flavor::MySql => parent_primary_key(facts, &original, reference)?,
            };
            part.insert_text(&foreign_key_insertions(reference, parent));
        }
    }
    Ok(())
}

/// Returns the primary key columns of the source table that a REFERENCES clause names.
fn parent_primary_key(
    facts: &Facts<'_>,
    part: &DdlStatement,
    reference: &ReferencesClause,
) -> Result<Option<Vec<String>>, RuleError> {
    let clause = &part.canonical()[reference.start..reference.table_end];
    let Some(parent) = part.tables.iter().find(|name| clause.ends_with(&name.quoted())) else {
        return Ok(None);
    };

    if part.subject() == Some(parent) && part.kind == DdlKind::CreateTable {
        let defaults = TableDefaults::default();
        let own = TableModel::parse_create(part.canonical(), SqlMode::default(), &parent.schema, &defaults);
        return Ok(own.ok().as_ref().and_then(primary_key_columns));
    }

    let rules = &facts.catalog.rules;
    let is_replicated =
        |table: &TableName| rules.migrates(table) || rules.online_ddl_role(table) != OnlineDdlRole::Ordinary;
    if !rules.migrates(parent) && part.subject().is_some_and(is_replicated) {
        // The target's foreign key will refer to the target's own table of that name.
        return Ok(facts.target_table(parent)?.and_then(primary_key_columns));
    }
    Ok(facts.table_before(parent)?.as_ref().and_then(primary_key_columns))
}

fn primary_key_columns(table: &TableModel) -> Option<Vec<String>> {
    let key = table.keys.iter().find(|key| key.primary)?;
    key.parts.iter().map(|part| part.column.clone()).collect()
}

/// Returns the texts, with their offsets, that turn a REFERENCES clause into a FOREIGN KEY clause with the
/// `parent` columns.
fn foreign_key_insertions(reference: &ReferencesClause, parent: Option<Vec<String>>) -> Vec<(usize, String)> {
    let list = |names: &[String]| names.iter().map(|n| quote_identifier(n)).collect::<Vec<_>>().join(", ");
    let mut added = Vec::new();
    if reference.is_inline && reference.ends_definition {
        let key = format!(", {}FOREIGN KEY ({}) ", reference.item_prefix, list(&reference.columns));
        added.push((reference.start, key));
    }
    added.extend(parent.map(|names| (reference.table_end, format!(" ({})", list(&names)))));
    added
}

#[cfg(test)]
mod tests {
    use dm_schema::ddl::parse;

    use super::*;

    #[test]
    fn inline_references_become_explicit_foreign_keys() {
        for (sql, expected) in [
            (
                "CREATE TABLE t (a INT, b INT NOT NULL REFERENCES p ON DELETE CASCADE, c INT)",
                "CREATE TABLE `d`.`t` (a INT, b INT NOT NULL , FOREIGN KEY (`b`) REFERENCES `d`.`p` (`id`) ON DELETE CASCADE, c INT)",
            ),
            (
                "ALTER TABLE t ADD b INT REFERENCES p, ADD c INT REFERENCES p COMMENT 'x'",
                "ALTER TABLE `d`.`t` ADD b INT , ADD FOREIGN KEY (`b`) REFERENCES `d`.`p` (`id`), ADD c INT REFERENCES `d`.`p` (`id`) COMMENT 'x'",
            ),
        ] {
            let mut part = parse(sql, SqlMode::default(), "d").unwrap().remove(0);
            for reference in references_clauses(part.canonical()).iter().rev() {
                part.insert_text(&foreign_key_insertions(reference, Some(vec!["id".to_owned()])));
            }
            assert_eq!(part.canonical(), expected);
        }
    }
}
