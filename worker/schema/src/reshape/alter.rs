//! Rewrites ALTER TABLE, CREATE INDEX and DROP INDEX.

use super::{
    ReshapeError, TableRule,
    column_edits::{ColumnPair, convert_expression_collations, rewrite_default},
    indexes::{has_same_parts, is_same_key},
    proof::Strictness,
    rewrite::{read_tokens, unproven},
};
use crate::{
    Key, ModelError, SqlMode, TableModel,
    alter_table::{Added, AlterClause, AlterTable, Altered, Dropped, Operation, Renamed},
    ddl::{DdlStatement, quote_names},
    dialect::{Edits, Outline},
    model::{parse_index, same_name},
    quote_identifier,
};

/// The source's table and the target's table, before and after a statement.
struct Tables<'t> {
    before: &'t TableModel,
    after: TableModel,
    target_before: TableModel,
    target_after: TableModel,
}

impl TableRule {
    /// Returns the proven text for the target, or `None` if the target's table does not change.
    pub(super) fn rewrite_change(
        &self,
        statement: &DdlStatement,
        before: &TableModel,
        strictness: Strictness,
    ) -> Result<Option<String>, ReshapeError> {
        let sql = statement.canonical();
        let after = altered(before, sql, SqlMode::default())?;
        if let Some(reason) = self.forbidden_change(statement, Some(before), Some(&after)) {
            return Err(ReshapeError::ForbiddenChange(reason));
        }
        let tables =
            Tables { before, target_before: self.apply(before), target_after: self.apply(&after), after };

        let Some(alter) = statement.alter_table() else { return self.rewrite_index_statement(sql, &tables) };
        self.prove_values(&alter, [before, &tables.after], strictness)?;
        self.rewrite_alter_table(&quote_names(sql), &tables)
    }

    /// Keeps a CREATE INDEX or DROP INDEX if it has the required result, and otherwise replaces it with an ALTER TABLE.
    fn rewrite_index_statement(
        &self,
        sql: &str,
        tables: &Tables<'_>,
    ) -> Result<Option<String>, ReshapeError> {
        let tokens = read_tokens(sql)?;
        let mut edits = Edits::new(sql, &tokens);
        if let Some(rule) = &self.charset {
            convert_expression_collations(&mut edits, rule);
        }
        let rewritten = edits.finish().unwrap_or_else(|| sql.to_owned());

        // A table with foreign keys may have indexes that the model does not know, so the model accepts any DROP INDEX.
        let has_effect = tables.target_before.keys != tables.target_after.keys;
        let is_for_source_only = !has_effect && tables.before.keys != tables.after.keys;
        if !is_for_source_only && self.prove_alter(&rewritten, tables).is_ok() {
            return Ok(Some(rewritten));
        }

        let is_kept = |key: &&Key| tables.target_after.keys.iter().any(|other| is_same_key(key, other));
        let obsolete: Vec<&Key> = tables.target_before.keys.iter().filter(|key| !is_kept(key)).collect();
        self.complete_indexes(&format!("ALTER TABLE {}", tables.before.name), &obsolete, tables)
    }

    fn rewrite_alter_table(&self, sql: &str, tables: &Tables<'_>) -> Result<Option<String>, ReshapeError> {
        let tokens = read_tokens(sql)?;
        let mut edits = Edits::new(sql, &tokens);
        let parsed = AlterTable::from_tokens(&tokens).ok().zip(Outline::parse(&edits));
        let (alter, outline) = parsed.ok_or_else(|| unproven("the statement cannot be parsed"))?;

        self.rewrite_definitions(&mut edits, &outline, [&tables.after, &tables.target_after])?;
        for clause in &alter.clauses {
            self.rewrite_clause(&mut edits, clause, tables)?;
        }
        self.repair_positions(&mut edits, &outline, tables);
        self.name_indexes(&mut edits, &alter, tables);

        edits.remove_stray_commas(outline.tail);
        let rewritten = edits.finish().unwrap_or_else(|| sql.to_owned());

        let derived_after = self.derived_indexes(&tables.after);
        let derived_before = self.derived_indexes(tables.before);
        let obsolete: Vec<&Key> = (derived_before.iter().map(|index| &index.key))
            .filter(|key| !derived_after.iter().any(|index| is_same_key(key, &index.key)))
            .collect();
        self.complete_indexes(&rewritten, &obsolete, tables)
    }

    /// Edits or removes a clause that defines no column or index.
    fn rewrite_clause(
        &self,
        edits: &mut Edits<'_, '_>,
        clause: &AlterClause<'_>,
        tables: &Tables<'_>,
    ) -> Result<(), ReshapeError> {
        let name = clause.name().unwrap_or_default();
        let is_removed = match clause.operation {
            Operation::Drop(Dropped::Column) | Operation::Rename(Renamed::Column) => self.is_excluded(&name),
            Operation::Alter(Altered::Column) => {
                let mut c = clause.operands();
                c.take();
                if c.eat_words(&["SET", "DEFAULT"])
                    && let Some((source, target)) =
                        tables.after.column(&name).zip(tables.target_after.column(&name))
                {
                    rewrite_default(edits, c.index()..clause.range.end, ColumnPair { source, target })?;
                }
                self.is_excluded(&name)
            }
            Operation::Drop(Dropped::Index)
            | Operation::Rename(Renamed::Index)
            | Operation::Alter(Altered::Index) => {
                let mut keys = tables.before.keys.iter();
                keys.any(|key| same_name(&key.name, &name) && self.excluded_in_key(key).is_some())
            }
            Operation::AddList => clause.items.iter().all(|item| edits.is_removed(item.range.start)),
            Operation::OrderBy => self.excluded_in_tokens(&clause.tokens()[2..]).is_some(),
            // Other types and indexes may need another algorithm, so the target chooses it.
            Operation::Algorithm | Operation::Lock => {
                let is_plain_copy =
                    tables.target_before == *tables.before && tables.target_after == tables.after;
                !is_plain_copy && !name.eq_ignore_ascii_case("COPY")
            }
            _ => false,
        };
        if is_removed {
            edits.remove(clause.range.clone());
        }
        Ok(())
    }

    /// Replaces an AFTER that names an excluded column.
    fn repair_positions(&self, edits: &mut Edits<'_, '_>, outline: &Outline, tables: &Tables<'_>) {
        for (number, column) in outline.columns.iter().enumerate() {
            let name = edits.name(column.name);
            let end = column.clause.range.end;
            let follows_excluded =
                edits.is_words(end - 2, &["AFTER"]) && self.is_excluded(&edits.name(end - 1));
            let Some(position) = tables.target_after.column_index(&name).filter(|_| follows_excluded) else {
                continue;
            };

            // The server inserts columns in the order of the clauses, so those of later clauses are still absent.
            let is_inserted_later = |candidate: &str| {
                outline.columns[number + 1..].iter().any(|later| {
                    let end = later.clause.range.end;
                    let is_moved = edits.is_words(end - 2, &["AFTER"]) || edits.is_words(end - 1, &["FIRST"]);
                    same_name(&edits.name(later.name), candidate) && (later.replaces.is_none() || is_moved)
                })
            };
            let previous =
                tables.target_after.columns[..position].iter().rfind(|own| !is_inserted_later(&own.name));
            let text =
                previous.map_or("FIRST".to_owned(), |own| format!("AFTER {}", quote_identifier(&own.name)));
            edits.replace(end - 2..end, text);
        }
    }

    /// Gives each unnamed index the source's name. The target has other indexes, so it could generate another name.
    fn name_indexes(&self, edits: &mut Edits<'_, '_>, alter: &AlterTable<'_>, tables: &Tables<'_>) {
        if self.excluded.is_empty() && self.indexes.is_empty() {
            return;
        }

        let clauses = alter.clauses.iter().flat_map(|clause| std::iter::once(clause).chain(&clause.items));
        let added: Vec<(&AlterClause<'_>, Key)> = clauses
            .filter(|clause| matches!(clause.operation, Operation::Add(Added::Index(_))))
            .filter_map(|clause| Some((clause, parse_index(&mut clause.after_verb())?)))
            .collect();

        // The model appends new indexes in the order of their clauses, so the search starts at the end.
        let mut unclaimed: Vec<&Key> = tables.after.keys.iter().collect();
        for (clause, key) in added.iter().rev() {
            let is_result = |own: &&Key| {
                own.unique == key.unique
                    && has_same_parts(own, key)
                    && (key.name.is_empty() || same_name(&own.name, &key.name))
            };
            let Some(position) = unclaimed.iter().rposition(is_result) else { continue };
            let result = unclaimed.remove(position);
            if key.name.is_empty() && !key.primary && !edits.is_removed(clause.range.start) {
                edits.insert_after(
                    clause.operands().index() - 1,
                    &format!(" {}", quote_identifier(&result.name)),
                );
            }
        }
    }

    /// Adds clauses that drop the `obsolete` indexes and add the missing ones, and proves the statement.
    fn complete_indexes(
        &self,
        sql: &str,
        obsolete: &[&Key],
        tables: &Tables<'_>,
    ) -> Result<Option<String>, ReshapeError> {
        let drops: Vec<String> =
            obsolete.iter().map(|key| format!("DROP INDEX {}", quote_identifier(&key.name))).collect();
        let sql = with_first_clauses(sql, &drops)?;

        let result = altered(&tables.target_before, &sql, SqlMode::default())?;
        let additions: Vec<String> =
            self.missing_indexes(&tables.after, &result).iter().map(|index| format!("ADD {index}")).collect();
        let sql = with_first_clauses(&sql, &additions)?;
        self.prove_alter(&sql, tables)?;

        let is_hint =
            |clause: &AlterClause<'_>| matches!(clause.operation, Operation::Algorithm | Operation::Lock);
        let is_empty = AlterTable::recognise(&sql).is_some_and(|alter| alter.clauses.iter().all(is_hint));
        Ok(if is_empty { None } else { Some(sql) })
    }

    fn prove_alter(&self, sql: &str, tables: &Tables<'_>) -> Result<(), ReshapeError> {
        // MySQL and MariaDB size a TEXT column differently if one statement converts the table and redefines the column.
        for is_mariadb in [false, true] {
            let result = altered(&tables.target_before, sql, SqlMode::default().with_mariadb(is_mariadb))?;
            self.prove_definition(&tables.after, &result)?;
        }
        Ok(())
    }
}

fn altered(table: &TableModel, sql: &str, mode: SqlMode) -> Result<TableModel, ReshapeError> {
    let mut result = table.clone();
    match result.apply_alter(sql, mode) {
        Ok(()) => Ok(result),
        // A syntax error quotes the statement, which may have the default of an excluded column.
        Err(ModelError::Lex(_) | ModelError::Syntax { .. }) => {
            Err(unproven("the statement has a clause whose effect is unknown"))
        }
        Err(error) => Err(ReshapeError::Unproven(error.to_string())),
    }
}

/// Inserts clauses before those of an ALTER TABLE.
fn with_first_clauses(sql: &str, clauses: &[String]) -> Result<String, ReshapeError> {
    if clauses.is_empty() {
        return Ok(sql.to_owned());
    }

    let alter =
        AlterTable::recognise(sql).ok_or_else(|| unproven("the rewritten statement cannot be parsed"))?;
    let needs_comma = alter.clauses.first().is_some_and(|first| !first.operation.is_repartitioning());
    let (header, rest) = sql.split_at(alter.tokens()[alter.header.end - 1].end);
    Ok(format!("{header} {}{}{rest}", clauses.join(", "), if needs_comma { "," } else { "" }))
}
