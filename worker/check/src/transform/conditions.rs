//! Checks that the target can have exactly the rows that match each row condition.
use dm_proto::error::Scope;
use dm_schema::{TableName, charset::default_collation};
use dm_worker_core::{
    context::foreign_key_checks,
    guards::{
        cascades::describe_lost_cascades,
        condition_cascades::{lost_to_conditions, may_lack_parents},
    },
    rules::Rules,
};
use dm_worker_db::{
    catalog::{self, Occupancy, foreign_keys::ForeignKeyRules},
    failure::{Failure, from_mysql},
    problem::Problem,
    server::ServerInfo,
};
use mysql_async::Conn;

use super::{advice::refusal, tables::SourceTable};
use crate::{context::CheckContext, expressions::find_rejected_conditions, items::format_entries};

/// The item of the warning about missing parent rows, which the user may accept.
const PARENTS_ITEM: &str = "missing_parents";

pub(super) async fn check_conditions(
    context: &mut CheckContext<'_>,
    rules: &Rules,
    tables: &[SourceTable],
) -> Result<Vec<Problem>, Failure> {
    let mut problems = Vec::new();
    if !rules.transform.has_conditions() {
        return Ok(problems);
    }

    let source = context.servers.source;
    let replicates = context.subtask.task_mode.syncs();
    if replicates {
        problems.extend(check_row_image(source));
    }

    // A table that the task has copied by its condition has rows on the target, and may have been altered since.
    let has_new_condition =
        |name: &TableName| rules.transform.condition_for(name).is_some() && context.is_rule_new(name);
    let selected = Vec::from_iter(tables.iter().filter(|table| has_new_condition(&table.model.name)));
    let is_affected = |SourceTable { model, .. }: &&SourceTable| {
        let mut parents =
            model.foreign_keys.iter().map(|key| ForeignKeyRules::of_key(&model.name, key).parent);
        has_new_condition(&model.name) || parents.any(|parent| has_new_condition(&parent))
    };
    let children = Vec::from_iter(tables.iter().filter(is_affected));

    problems.extend(check_exactness(context.source, rules, &selected).await?);
    problems.extend(check_empty_targets(context.target, &selected).await?);
    if replicates && !source.logs_cascades() {
        problems.extend(check_cascades(rules, &children));
    }
    problems.extend(check_parents(rules, &children, foreign_key_checks(context.subtask)));
    Ok(problems)
}

fn check_row_image(source: &ServerInfo) -> Option<Problem> {
    const VARIABLE: &str = "binlog_row_image";
    let image = source.variable(VARIABLE);
    if image.eq_ignore_ascii_case("FULL") {
        return None;
    }

    let message = format!(
        "{VARIABLE} is {image}, and a row condition needs FULL: a row that begins to match is inserted from the \
         image of its UPDATE"
    );
    let setting = source.setting_advice(Scope::Upstream, VARIABLE, "FULL");
    Some(refusal(message, &format!("{setting}, and have all its clients reconnect.")))
}

/// Refuses the conditions that replication cannot evaluate as the source does, or that the source rejects.
async fn check_exactness(
    source: &mut Conn,
    rules: &Rules,
    tables: &[&SourceTable],
) -> Result<Option<Problem>, Failure> {
    let mut entries = Vec::new();
    let mut conditions = Vec::new();
    for SourceTable { model, .. } in tables {
        // MySQL does not print a default collation, but replication fills it in, and may then refuse it.
        let mut collated = model.clone();
        for column in collated.columns.iter_mut().filter(|column| column.collation.is_none()) {
            column.collation = column.charset.as_deref().and_then(default_collation).map(str::to_owned);
        }

        match rules.transform.bind_condition(&collated) {
            Ok(bound) => conditions.extend(bound.map(|bound| (&model.name, bound.to_sql()))),
            Err(failure) => entries.push(failure.message_with_cause()),
        }
    }

    let rejected = find_rejected_conditions(source, &conditions).await?;
    entries.extend(rejected.iter().map(|entry| format!("the source rejects the row condition of {entry}")));
    Ok((!entries.is_empty()).then(|| refusal(format_entries(&entries), "Correct these conditions.")))
}

/// Refuses the target tables that have rows. Replication would neither update nor delete a row that does not match.
async fn check_empty_targets(target: &mut Conn, tables: &[&SourceTable]) -> Result<Option<Problem>, Failure> {
    let names = Vec::from_iter(tables.iter().map(|table| &table.target));
    let occupancies = catalog::table_occupancies(target, &names).await;
    let occupancies = occupancies
        .map_err(|e| from_mysql(&e, Scope::Downstream, "cannot check whether the target tables have rows"))?;

    let filled = names.iter().zip(occupancies).filter(|(_, found)| *found == Occupancy::HasRows);
    let filled = Vec::from_iter(filled.map(|(name, _)| name.to_string()));
    if filled.is_empty() {
        return Ok(None);
    }

    let message = format!(
        "a table with a row condition must be missing or empty on the target, and these have rows: {}",
        format_entries(&filled)
    );
    Ok(Some(refusal(message, "Check that this is the right target, then empty or drop these tables there.")))
}

fn check_cascades(rules: &Rules, tables: &[&SourceTable]) -> Option<Problem> {
    let lost = Vec::from_iter(tables.iter().flat_map(|table| lost_to_conditions(rules, &table.model)));
    if lost.is_empty() {
        return None;
    }

    let message = format!(
        "the binlog lacks the rows that a foreign key's action changes, and with these row conditions the target \
         cannot repeat the action: {}",
        format_entries(&describe_lost_cascades(&lost))
    );
    Some(refusal(message, "Remove the condition, or exclude the child table."))
}

/// Reports the foreign keys whose parent rows a condition may omit. A target that checks foreign keys would reject the
/// child rows, so `is_enforced` makes that a refusal.
fn check_parents(rules: &Rules, tables: &[&SourceTable], is_enforced: bool) -> Option<Problem> {
    let mut entries = Vec::new();
    for SourceTable { model, .. } in tables {
        for key in model.foreign_keys.iter().filter(|key| may_lack_parents(rules, model, key)) {
            let parent = ForeignKeyRules::of_key(&model.name, key).parent;
            entries.push(format!("{} ({}) references {parent}", model.name, key.columns.join(", ")));
        }
    }
    if entries.is_empty() {
        return None;
    }

    let message = format!(
        "foreign keys may lose their parent rows, which a row condition omits: {}",
        format_entries(&entries)
    );
    if is_enforced {
        return Some(refusal(message, "Remove `foreign_key_checks` from the session of `target-database`."));
    }
    let advice = "The target gets the child rows even without their parents, but rejects an UPDATE that cascades from \
                  such a row. Check that the conditions of the child tables select only rows whose parents are copied.";
    Some(Problem::warning(PARENTS_ITEM, message, advice))
}
