//! Statements that remove the rows of a partition, where the target distributes rows differently than the source.
//!
//! TiDB has its own hash function for KEY and treats LINEAR HASH as HASH. MySQL and MariaDB hash some column types
//! differently, and the hash of a string depends on its collation.
use dm_proto::error::Code;
use dm_schema::{
    Column, SqlMode, TableName, TypeKind,
    alter_table::{AlterTable, Operation, PartitionOperation},
    charset::default_collation,
    collation::same_rules,
    ddl::{DdlKind, TableObjects},
    lex::{Cursor, tokenize},
    quote_identifier,
};
use dm_target::DdlStep;
use dm_worker_core::transaction::Statement;
use dm_worker_db::failure::Failure;

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{ResultMismatch, step_table},
};

#[derive(Debug, PartialEq, Eq)]
enum PartitionMethod {
    /// RANGE of an expression, or LIST.
    ByValue,
    RangeColumns(Vec<String>),
    Hash,
    LinearHash,
    /// KEY or LINEAR KEY with these columns. An empty list stands for the primary key.
    Key(Vec<String>),
}

/// Rejects TRUNCATE, EXCHANGE and DROP PARTITION if they would remove different rows than on the source.
pub(crate) fn check_partition_rows(
    facts: &Facts<'_>,
    steps: &[DdlStep],
    statement: &Statement,
) -> Result<(), RuleError> {
    let ([part], [step]) = (statement.statements.as_slice(), steps) else { return Ok(()) };
    if part.kind != DdlKind::AlterTable {
        return Ok(());
    }

    let Some(source) = part.subject() else { return Ok(()) };
    let Some(target) = step_table(step) else { return Ok(()) };
    let Some(partitions) = emptied_partitions(part.canonical()) else { return Ok(()) };
    let Some(cause) = distribution_difference(facts, source, &target, &partitions)? else { return Ok(()) };
    if !facts.target_has_rows(&target)? {
        return Ok(());
    }

    let reason =
        format!("the partitions of {target} hold different rows on the target than on the source: {cause}");
    let advice = format!(
        "Delete from {target} on the target the rows that the partition held on the source, then skip the \
         statement with `binlog skip`. For DROP PARTITION, use binlog replace to replace it with a \
         REORGANIZE PARTITION that merges the partition into the next one."
    );
    Err(Failure::new(Code::DdlContext, reason).workaround(advice).into())
}

/// Makes DROP PARTITION keep or delete the rows as on the source, or returns a mismatch if the target cannot.
///
/// With the COPY algorithm, MySQL 8 moves the rows to the next partition instead of deleting them.
/// `old_alter_table` selects that algorithm. The binlog does not record the variable, so the source's global
/// value is used.
pub(crate) fn adapt_drop_partition(
    facts: &Facts<'_>,
    step: &mut DdlStep,
    alter: Option<&AlterTable<'_>>,
) -> Result<Option<ResultMismatch>, RuleError> {
    let Some(alter) = alter.filter(|alter| alter.partition_operation() == Some(PartitionOperation::Drop))
    else {
        return Ok(None);
    };

    let algorithm = alter.clauses_with(Operation::Algorithm).next().and_then(|clause| clause.first_operand());
    let keeps_rows = facts.source_is_mysql_8()
        && match algorithm.filter(|name| !name.is_word("DEFAULT")) {
            Some(name) => name.is_word("COPY"),
            None => facts.source_has_old_alter_table()?,
        };

    if facts.target_is_mysql_8() {
        step.session.push(format!("SET old_alter_table = {}", u8::from(keeps_rows)));
        return Ok(None);
    }
    if !keeps_rows {
        return Ok(None);
    }
    Ok(Some(ResultMismatch {
        reason: "the source has moved the rows of the dropped partition to another partition, and the target would delete them"
            .to_owned(),
        advice: "Use binlog replace to replace the statement with a REORGANIZE PARTITION that merges the \
         partition into the next one.".to_owned(),
    }))
}

/// Returns the partitions that a statement truncates, exchanges or drops; `None` for other statements and for ALL.
fn emptied_partitions(sql: &str) -> Option<Vec<String>> {
    use PartitionOperation::{Drop, Exchange, Truncate};

    let alter = AlterTable::recognise(sql)?;
    let clause = alter
        .possible_clauses()
        .find(|clause| matches!(clause.operation, Operation::Partition(Truncate | Exchange | Drop)))?;
    let mut c = clause.operands();
    if c.is_word("ALL") {
        return None;
    }

    let mut names = vec![c.eat_identifier()?.into_owned()];
    while c.eat_punct(',') {
        names.push(c.eat_identifier()?.into_owned());
    }
    Some(names)
}

/// Returns why the target may have other rows in these partitions.
fn distribution_difference(
    facts: &Facts<'_>,
    source: &TableName,
    target: &TableName,
    partitions: &[String],
) -> Result<Option<String>, RuleError> {
    let Some(create) = facts.target_create_table(target, None)? else { return Ok(None) };
    let Some(table) = TableObjects::from_definition(create) else { return Ok(None) };

    let names_subpartition = !partitions.iter().all(|name| table.has_partition(name));
    let of_subpartitions =
        if names_subpartition { parse_partition_method(create, "SUBPARTITION") } else { None };
    let method = of_subpartitions.or_else(|| parse_partition_method(create, "PARTITION"));
    // RANGE COLUMNS has a more exact check below, which reads the values.
    let compares_columns = matches!(method, Some(PartitionMethod::RangeColumns(_)));
    if !compares_columns && is_repartitioned_by_rule(facts, source, create)? {
        return Ok(Some("the task's rules change a column of the partitioning".to_owned()));
    }

    match method {
        Some(PartitionMethod::Key(_)) if facts.target_is_tidb() => {
            Ok(Some("TiDB has another hash function for KEY partitioning".to_owned()))
        }
        Some(PartitionMethod::Hash | PartitionMethod::LinearHash) if facts.target_is_tidb() => {
            if source_partition_method(facts, source)? == Some(PartitionMethod::Hash) {
                return Ok(None);
            }
            Ok(Some("TiDB distributes the rows of LINEAR HASH partitioning as HASH does".to_owned()))
        }
        Some(PartitionMethod::Key(names)) => {
            let model = &table.model;
            let columns: Vec<&Column> = match model.identity_key() {
                Some((_, indexes)) if names.is_empty() => {
                    indexes.iter().map(|index| &model.columns[*index]).collect()
                }
                _ => names.iter().filter_map(|name| model.column(name)).collect(),
            };
            for column in columns {
                if !hashes_alike(facts, source, column)? {
                    let name = quote_identifier(&column.name);
                    return Ok(Some(format!("the servers compute different hashes of column {name}")));
                }
            }
            Ok(None)
        }
        Some(PartitionMethod::RangeColumns(names)) => {
            for column in
                names.iter().filter_map(|name| table.model.column(name)).filter(|c| c.ty.kind.is_text())
            {
                if !sorts_alike(facts, source, target, column)? {
                    let name = quote_identifier(&column.name);
                    return Ok(Some(format!("column {name} has another collation on the target")));
                }
            }
            Ok(None)
        }
        _ => Ok(None),
    }
}

/// Returns whether the task's `transform` changes a column in a way that can assign a row to another partition.
fn is_repartitioned_by_rule(
    facts: &Facts<'_>,
    source: &TableName,
    target_create: &str,
) -> Result<bool, RuleError> {
    let rules = &facts.catalog.rules;
    let rule = rules.transform.rule_for(source);
    if rule.is_identity() {
        return Ok(rules.reversed_rule_of(source)?.repartitions(target_create));
    }

    let tracked = facts.catalog.get(source).map(|table| table.create.as_str());
    let current = facts.source_create_table(source)?;
    Ok(tracked.into_iter().chain(current).any(|create| rule.repartitions(create)))
}

/// Returns whether KEY partitioning gives a value of the target's column the same hash as on the source.
fn hashes_alike(facts: &Facts<'_>, source: &TableName, column: &Column) -> Result<bool, RuleError> {
    let kind = column.ty.kind;
    if !kind.is_text() {
        let is_portable =
            kind.is_integer() || kind.is_binary() || matches!(kind, TypeKind::Decimal | TypeKind::DateTime);
        return Ok(is_portable || facts.dialect.is_same_family());
    }

    // If the table is gone from the source, a later statement drops or renames it, and only the families can be compared.
    let on_source = source_collation(facts, source, column)?;
    Ok(on_source.map_or(facts.dialect.is_same_family(), |own| own == effective_collation(column)))
}

/// Returns whether the values of a string column have the same order on both servers. With different
/// collations, scans the target table for values that may sort differently. Returns `true` if the source no
/// longer has the column.
pub(crate) fn sorts_alike(
    facts: &Facts<'_>,
    source: &TableName,
    target: &TableName,
    column: &Column,
) -> Result<bool, RuleError> {
    let on_target = effective_collation(column);
    let on_source = source_collation(facts, source, column)?;
    let Some(on_source) = on_source.filter(|own| *own != on_target && !same_rules(own, &on_target)) else {
        return Ok(true);
    };

    // Dates and codes sort alike in a collation and its closest substitute, so only values with other characters count.
    let letters =
        if [&on_source, &on_target].iter().all(|name| name.ends_with("_ci")) { "A-Za-z" } else { "" };
    let name = quote_identifier(&column.name);
    let other_values = format!("WHERE {name} NOT REGEXP '^[0-9{letters}-]*$'");
    Ok(!facts.target_finds_row(target, &other_values)?)
}

/// Returns the current collation of the column of the same name in the source table, if it still exists.
fn source_collation(
    facts: &Facts<'_>,
    source: &TableName,
    column: &Column,
) -> Result<Option<String>, RuleError> {
    Ok(facts.source_table(source)?.and_then(|model| model.column(&column.name)).map(effective_collation))
}

/// Returns a column's explicit collation, or else the default of its character set.
fn effective_collation(column: &Column) -> String {
    let charset = column.charset.as_deref().unwrap_or_default();
    let default =
        || default_collation(charset).map_or_else(|| format!("{charset}_general_ci"), str::to_owned);
    column.collation.clone().unwrap_or_else(default)
}

/// Returns the source's partitioning at this position of the binlog, or else its present one.
fn source_partition_method(
    facts: &Facts<'_>,
    source: &TableName,
) -> Result<Option<PartitionMethod>, RuleError> {
    let known = facts.catalog.get(source).and_then(|table| {
        let mut newest_first = table.altered.iter().rev().map(|ddl| &ddl.sql).chain([&table.create]);
        newest_first.find_map(|sql| parse_partition_method(sql, "PARTITION"))
    });
    if known.is_some() {
        return Ok(known);
    }

    let create = facts.source_create_table(source)?;
    Ok(create.and_then(|create| parse_partition_method(create, "PARTITION")))
}

/// Reads the `PARTITION BY` or `SUBPARTITION BY` clause of a statement.
fn parse_partition_method(sql: &str, level: &str) -> Option<PartitionMethod> {
    let tokens = tokenize(sql, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    c.seek(tokens.windows(2).position(|t| t[0].is_word(level) && t[1].is_word("BY"))? + 2);

    let is_linear = c.eat_word("LINEAR");
    if c.is_word("HASH") {
        return Some(if is_linear { PartitionMethod::LinearHash } else { PartitionMethod::Hash });
    }

    let is_key = c.is_word("KEY");
    if !is_key && !c.is_words(&["RANGE", "COLUMNS"]) {
        return Some(PartitionMethod::ByValue);
    }

    let list = tokens[c.index()..].iter().skip_while(|t| !t.is_punct('(')).take_while(|t| !t.is_punct(')'));
    let columns = list.filter_map(|token| Some(token.identifier()?.into_owned())).collect();
    Some(if is_key { PartitionMethod::Key(columns) } else { PartitionMethod::RangeColumns(columns) })
}
