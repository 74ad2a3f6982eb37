//! Reports the consequences of the task's `transform` for the application after a switch, and for the way back.
use std::time::Duration;

use dm_proto::config::Latin1Choice;
use dm_schema::{TableName, ValueRules, incompatible_columns, narrower_columns, quote_identifier};
use dm_worker_core::tables::parse_definition;
use dm_worker_db::{catalog, connection::QueryTimeout, failure::Failure, problem::Problem, source};

use super::left_behind::omitted_by_rules;
use crate::{
    names::format_list,
    topology::{Channel, Topology},
};

const READ_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(30));

/// Describes how the application's text behaves after a forward switch.
pub(super) fn describe_conversion(topology: &Topology) -> Vec<Problem> {
    let mut lines = Vec::new();
    if topology.options.back {
        return lines;
    }

    let reinterpreted = Vec::from_iter(topology.forward.iter().flat_map(reinterpreted_columns));
    if !reinterpreted.is_empty() {
        let message = format!(
            "the application must change its connection's character set to utf8mb4, because the bytes of {} are taken \
             as UTF-8. A latin1 connection would read garbled text from the target, and encode new text twice",
            format_list(reinterpreted)
        );
        let advice =
            "Change the character set in the application's configuration together with the server's address.";
        lines.push(Problem::warning("application", message, advice));
    }
    if topology.forward.iter().any(|channel| channel.subtask.transform.charset.is_some()) {
        let message = "the target compares converted text by its utf8mb4 collation, so results can have another order, \
                       and a unique key can reject a value that the source accepts";
        lines.push(Problem::passed("application", message));
    }
    lines
}

/// Names the latin1 columns whose bytes are taken as UTF-8.
fn reinterpreted_columns(channel: &Channel) -> Vec<String> {
    let transform = &channel.subtask.transform;
    if transform.latin1 == Some(Latin1Choice::Utf8) {
        return vec!["latin1 columns".to_owned()];
    }

    let mut columns = Vec::new();
    for entry in &transform.tables {
        let table = TableName::new(&entry.schema, &entry.table);
        for (column, choice) in &entry.latin1 {
            if *choice == Latin1Choice::Utf8 && channel.rules.migrates(&table) {
                columns.push(format!("{table}.{}", quote_identifier(column)));
            }
        }
    }
    columns
}

/// Whether the target's changes can be applied to the source's tables, from which the rules have derived them.
pub(super) enum Reversal {
    /// They can, until one of these kinds of values occurs.
    Until(Vec<String>),
    /// They cannot, for this reason.
    Impossible(String),
}

/// Judges the rules of all sources. It needs nothing of the target, so that its verdict precedes the copy.
pub(super) async fn judge_reversal(topology: &Topology) -> Result<Reversal, Failure> {
    let mut widened = Vec::new();
    for channel in &topology.forward {
        let omitted = omitted_by_rules(channel);
        if !omitted.is_empty() {
            return Ok(Reversal::Impossible(format!("the target lacks {}", format_list(omitted))));
        }

        // The reverse task would convert the text to latin1, whereas the application expects UTF-8 there.
        let reinterpreted = reinterpreted_columns(channel);
        if !reinterpreted.is_empty() {
            let columns = format_list(reinterpreted);
            return Ok(Reversal::Impossible(format!("the task takes the bytes of {columns} as UTF-8")));
        }

        match find_widened_columns(channel).await? {
            Reversal::Until(columns) => widened.extend(columns),
            impossible @ Reversal::Impossible(_) => return Ok(impossible),
        }
    }

    let mut limits = Vec::new();
    if !widened.is_empty() {
        limits.push(format!("a value that needs the wider type of {}", format_list(widened)));
        limits.push("a new foreign key to such a column".to_owned());
    }
    if topology.forward.iter().any(|channel| channel.subtask.transform.charset.is_some()) {
        limits.push("a character that the source's character set lacks".to_owned());
        limits.push("a key that equals another under the source's collation".to_owned());
    }
    Ok(Reversal::Until(limits))
}

/// Returns the columns that a rule widens, unless no value of one of them can be written back.
async fn find_widened_columns(channel: &Channel) -> Result<Reversal, Failure> {
    let mut widened = Vec::new();
    if channel.subtask.transform.tables.iter().all(|entry| entry.alter.is_empty()) {
        return Ok(Reversal::Until(widened));
    }

    let mut conn = source::connect(&channel.source).await?;
    let reading = async {
        // A rule may spell a name in another letter case than the server.
        let mut tables = catalog::list_user_tables(&mut conn).await?;
        let rules = &channel.rules;
        tables.retain(|table| rules.migrates(table) && rules.transform.rule_for(table).has_table_rules());
        let results =
            catalog::query_each_table(&mut conn, &Vec::from_iter(&tables), catalog::show_create_table_sql)
                .await?;
        Ok(Vec::from_iter(tables.into_iter().zip(results.into_iter().map(catalog::definition_from_result))))
    };
    let definitions =
        READ_TIMEOUT.query("cannot read the definitions of the tables with rules", reading).await?;

    let values = ValueRules::default();
    for (table, create) in definitions {
        let Some(create) = create else { continue };
        let original = parse_definition(&create, &table)?;
        let derived = channel.rules.transform.rule_for(&table).apply(&original);
        if let Some(error) = incompatible_columns(&derived, &original, &values).first() {
            return Ok(Reversal::Impossible(format!("a rule for {table} cannot be reversed: {error}")));
        }

        // Only the stated types count here, because the conversion makes nearly every text column wider.
        let converted =
            channel.rules.transform.rule_for(&TableName::schema_only(&table.schema)).apply(&original);
        for misfit in narrower_columns(&derived, &converted, &values) {
            widened.push(format!("{table}.{}", quote_identifier(&misfit.column)));
        }
    }
    Ok(Reversal::Until(widened))
}
