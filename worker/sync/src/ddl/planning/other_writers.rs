//! Detects statements that would drop, truncate or rename a target table that also holds rows of another
//! source table.
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_worker_core::{rules::Rules, tables::SchemaTracker, transaction::abbreviate_sql};
use dm_worker_db::failure::{Failure, RetryPolicy};

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{PlanNote, ddl_rejection},
};

/// Another origin of rows in a target table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OtherWriter {
    /// Another table of this source.
    Table(TableName),
    /// Other sources of the task, each with one of its tables.
    Sources(Vec<String>),
    /// The ids of other sources whose rules allow them to write to the table, and that have not reported
    /// their tables yet.
    NotStarted(Vec<String>),
}

/// Returns the other writer whose rows a DROP, TRUNCATE or RENAME would affect, or `None` if only the
/// statement's own table can have written to the target table.
///
/// A source that has not reported its tables is assumed to have all that its rules allow.
/// `cross_source_guard` catches the tables that another source creates during planning.
pub(crate) fn find_affected_writer(
    facts: &Facts<'_>,
    part: &DdlStatement,
) -> Result<Option<OtherWriter>, RuleError> {
    match (part.subject(), removed_target_table(facts, part)?) {
        (Some(subject), Some(target)) => find_other_writer(facts, subject, &target),
        _ => Ok(None),
    }
}

/// Returns the target table whose rows a statement removes or moves, if any.
pub(crate) fn removed_target_table(
    facts: &Facts<'_>,
    part: &DdlStatement,
) -> Result<Option<TableName>, RuleError> {
    let rules = &facts.catalog.rules;
    let removes = [DdlKind::DropTable, DdlKind::TruncateTable];
    // For merged shards, the coordinator compares CREATE OR REPLACE with the existing table instead.
    let replaces = part.is_create_or_replace() && !facts.catalog.merges_shards;
    let removes_or_moves = removes.contains(&part.kind) || part.new_name.is_some() || replaces;
    if !removes_or_moves {
        return Ok(None);
    }

    let Some(subject) = part.subject() else { return Ok(None) };
    let Some(target) = rules.target_of(subject)? else { return Ok(None) };
    if let Some(new) = &part.new_name
        && rules.target_of(&new.name)?.as_ref() == Some(&target)
    {
        // Both names are routed to the same target table.
        return Ok(None);
    }
    if replaces && facts.target_create_table(&target, None)?.is_none() {
        return Ok(None);
    }
    Ok(Some(target))
}

/// Returns a table or source, other than `subject`, that may have rows in a target table or database.
pub(crate) fn find_other_writer(
    facts: &Facts<'_>,
    subject: &TableName,
    target: &TableName,
) -> Result<Option<OtherWriter>, RuleError> {
    if let Some(others) = find_other_sources(facts, target)? {
        return Ok(Some(others));
    }

    let rules = &facts.catalog.rules;
    if subject == target && !rules.routes_to(target) {
        return Ok(None);
    }
    if facts.source.grants.lacks_select()
        && (facts.catalog.merges_shards || rules.router.may_merge_into(target))
    {
        return Ok(Some(OtherWriter::Sources(vec![
            "any other table that the source account cannot see".to_owned(),
        ])));
    }

    // Include the tables that the source has dropped since, which the catalog still knows.
    let names = facts.source_table_names()?.iter().chain(facts.catalog.names());
    Ok(find_table_routed_to(names, subject, target, rules)?.map(|name| OtherWriter::Table(name.clone())))
}

/// Returns the task's other sources that may have rows in a target table or database.
pub(crate) fn find_other_sources(
    facts: &Facts<'_>,
    target: &TableName,
) -> Result<Option<OtherWriter>, RuleError> {
    let SchemaTracker { rules, others, merges_shards, .. } = facts.catalog;
    let others: Vec<&Rules> = others.iter().filter(|rules| rules.may_write_to(target)).collect();
    if others.is_empty() {
        return Ok(None);
    }

    if *merges_shards && others.iter().copied().chain([rules]).any(|rules| rules.routes_to(target)) {
        // The current tables do not matter, because the rows of dropped shards stay in a merged table.
        let ids = others.iter().map(|rules| format!("source {}", rules.source_id));
        return Ok(Some(OtherWriter::Sources(ids.collect())));
    }

    let known = facts.other_sources()?;
    let mut writers = Vec::new();
    let mut not_started = Vec::new();
    for rules in others {
        let id = &rules.source_id;
        let Some(source) = known.get(id).and_then(Option::as_ref) else {
            not_started.push(id.clone());
            continue;
        };
        for name in &source.tables {
            if rules.target_of(name)?.is_some_and(|to| is_within(&to, target)) {
                writers.push(format!("{name} of source {id}"));
                break;
            }
        }
    }

    if !writers.is_empty() {
        Ok(Some(OtherWriter::Sources(writers)))
    } else if !not_started.is_empty() {
        Ok(Some(OtherWriter::NotStarted(not_started)))
    } else {
        Ok(None)
    }
}

/// Returns whether `table` is the table `target` or belongs to the database `target`. Letter case is ignored,
/// as the target may ignore it too.
pub(crate) fn is_within(table: &TableName, target: &TableName) -> bool {
    let table = table.folded();
    let target = target.folded();
    table == target || (target.is_schema() && table.schema == target.schema)
}

/// Returns the first of `names`, outside `subject`, that is routed to the table or database `target`.
fn find_table_routed_to<'n>(
    names: impl Iterator<Item = &'n TableName>,
    subject: &TableName,
    target: &TableName,
    rules: &Rules,
) -> Result<Option<&'n TableName>, Failure> {
    for name in names {
        let is_own = name == subject || (subject.is_schema() && name.schema == subject.schema);
        if is_own {
            continue;
        }
        let Some(routed) = rules.possible_target_of(name)? else { continue };
        if routed == *target || (target.is_schema() && routed.schema == target.schema) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Returns whether a statement drops or truncates a shard, and adds a warning if so. As in DM, the merged
/// table keeps its rows.
pub(crate) fn skips_shard_removal(
    catalog: &SchemaTracker,
    part: &DdlStatement,
    other: &OtherWriter,
    notes: &mut Vec<PlanNote>,
) -> bool {
    let removes = [DdlKind::DropTable, DdlKind::TruncateTable, DdlKind::DropDatabase].contains(&part.kind);
    if !catalog.merges_shards || !removes {
        return false;
    }

    let text = format!(
        "skipping the DROP or TRUNCATE of a shard: its rows stay in the table that it shares with {other}"
    );
    notes.push(PlanNote::warning(part.canonical(), text));
    true
}

impl std::fmt::Display for OtherWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Table(name) => write!(f, "{name}"),
            Self::Sources(tables) => write!(f, "{}", abbreviate_sql(&tables.join(", "))),
            Self::NotStarted(ids) => write!(f, "other sources ({})", abbreviate_sql(&ids.join(", "))),
        }
    }
}

/// Builds the failure for a statement that would remove or move the rows of another writer.
pub(crate) fn shared_rows_rejection(other: &OtherWriter) -> Failure {
    const DELETE_MANUALLY: &str =
        "Delete this table's rows on the target manually, then skip the statement with `binlog skip`.";
    let (other_rows, workaround) = match other {
        OtherWriter::Table(_) => (format!("holds rows of {other}"), DELETE_MANUALLY.to_owned()),
        OtherWriter::Sources(_) => (
            format!("holds rows of {other}"),
            format!(
                "{DELETE_MANUALLY} To remove the other rows too, use binlog replace to replace the \
             statement with itself."
            ),
        ),
        OtherWriter::NotStarted(ids) => (
            format!(
                "may hold rows of sources that have not started yet ({})",
                abbreviate_sql(&ids.join(", "))
            ),
            "Run `resume-task` once those sources are running and have reported their tables. If none \
                 of them has or is about to create such a table, use binlog replace to replace the \
                 statement with itself to execute it. Otherwise delete this table's rows on the target \
                 manually, then skip the statement with `binlog skip`."
                .to_owned(),
        ),
    };

    let reason = format!("the statement would remove or move a target table that also {other_rows}");
    let failure = ddl_rejection(&reason).workaround(workaround);
    // Retry, because those sources may be about to start.
    if matches!(other, OtherWriter::NotStarted(_)) {
        failure.retry_policy(RetryPolicy::Retry)
    } else {
        failure
    }
}
