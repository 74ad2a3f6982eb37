//! Whether a statement that removes or renames a table at the target would take along rows of another source table.
use dm_binlog::BinlogPosition;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};

use crate::{
    failure::{Failure, Next},
    rules::Rules,
    transaction::assembler::{Statement, short},
    unit::sync::{
        ddl::{
            facts::{Facts, Stop},
            plan::{Note, refused},
        },
        tables::catalog::Catalog,
    },
};

/// Who else has rows in a table of the target, or may have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OtherWriter {
    /// Another table of this source.
    Table(TableName),
    /// Other sources of the task, each with one of its tables.
    Sources(Vec<String>),
    /// Other sources of the task that may have some by their rules, by their ids. What they have is not known yet.
    Silent(Vec<String>),
}

/// Whose rows a DROP, TRUNCATE or RENAME would take along; `None` when only the statement's own table can ever have written there.
///
/// Missing input fails closed: a source that has not said what it has counts as one that has all that its rules allow. What one of them
/// makes while the statement is decided is seen before it is executed, see `meanwhile.rs`.
pub fn other_writer(facts: &Facts<'_>, part: &DdlStatement) -> Result<Option<OtherWriter>, Stop> {
    match (part.subject(), taken(facts, part)?) {
        (Some(subject), Some(target)) => other_writer_to(facts, subject, &target),
        _ => Ok(None),
    }
}

/// The table of the target whose rows a statement removes or moves; `None`: it leaves them there.
pub fn taken(facts: &Facts<'_>, part: &DdlStatement) -> Result<Option<TableName>, Stop> {
    let rules = &facts.catalog.rules;
    let removes = [DdlKind::DropTable, DdlKind::TruncateTable];
    // Shards that are merged look at what is there first.
    let replaces = part.replaces() && !facts.catalog.merges_shards;
    let takes = removes.contains(&part.kind) || part.new_name.is_some() || replaces;
    let Some(subject) = part.subject().filter(|_| takes) else { return Ok(None) };
    let Some(target) = rules.target_of(subject)? else { return Ok(None) };
    if let Some(new) = &part.new_name
        && rules.target_of(&new.name)?.as_ref() == Some(&target)
    {
        // Nothing moves at the target.
        return Ok(None);
    }
    if replaces && facts.target_text(&target, None)?.is_none() {
        return Ok(None);
    }
    Ok(Some(target))
}

/// Who else has rows in a table or database of the target, or may have, than this one of the source.
pub fn other_writer_to(
    facts: &Facts<'_>,
    subject: &TableName,
    target: &TableName,
) -> Result<Option<OtherWriter>, Stop> {
    if let Some(others) = others_with(facts, target)? {
        return Ok(Some(others));
    }
    let rules = &facts.catalog.rules;
    if subject == target && !rules.routes_to(target) {
        return Ok(None);
    }
    // Tables that exist at the source now, and those that it had when they were last written to.
    let names = facts.source_table_names()?.iter().chain(facts.catalog.names());
    Ok(among(names, subject, target, rules)?.map(|name| OtherWriter::Table(name.clone())))
}

/// Other sources that have rows in a table or database of the target, or may have.
pub fn others_with(facts: &Facts<'_>, target: &TableName) -> Result<Option<OtherWriter>, Stop> {
    let Catalog { rules, others, merges_shards, .. } = facts.catalog;
    let others: Vec<&Rules> = others.iter().filter(|rules| rules.may_feed(target)).collect();
    if others.is_empty() {
        return Ok(None);
    }
    if *merges_shards && others.iter().copied().chain([rules]).any(|rules| rules.routes_to(target)) {
        // Rows of shards that are gone stay there as well.
        let ids = others.iter().map(|rules| format!("source {}", rules.source_id));
        return Ok(Some(OtherWriter::Sources(ids.collect())));
    }
    let known = facts.other_sources()?;
    let (mut having, mut silent) = (Vec::new(), Vec::new());
    for rules in others {
        let id = &rules.source_id;
        let Some(source) = known.get(id).and_then(Option::as_ref) else {
            silent.push(id.clone());
            continue;
        };
        for name in &source.tables {
            if rules.target_of(name)?.is_some_and(|to| is_in(&to, target)) {
                having.push(format!("{name} of source {id}"));
                break;
            }
        }
    }
    Ok(match (having.is_empty(), silent.is_empty()) {
        (false, _) => Some(OtherWriter::Sources(having)),
        (true, false) => Some(OtherWriter::Silent(silent)),
        (true, true) => None,
    })
}

/// Whether it is the table, or a table of the database; whatever their letter case, which the target may not tell apart.
pub fn is_in(table: &TableName, target: &TableName) -> bool {
    table.schema.eq_ignore_ascii_case(&target.schema)
        && (target.is_schema() || table.table.eq_ignore_ascii_case(&target.table))
}

fn among<'n>(
    names: impl Iterator<Item = &'n TableName>,
    subject: &TableName,
    target: &TableName,
    rules: &Rules,
) -> Result<Option<&'n TableName>, Failure> {
    for name in names {
        let own = name == subject || (subject.is_schema() && name.schema == subject.schema);
        let ends_in = if own { None } else { rules.target_of(name)? };
        if ends_in.is_some_and(|t| t == *target || (target.is_schema() && t.schema == target.schema)) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Whether a DROP or TRUNCATE of one shard leaves the table of all as it is, as in DM.
pub fn keeps_rows(
    catalog: &Catalog,
    part: &DdlStatement,
    other: &OtherWriter,
    notes: &mut Vec<Note>,
) -> bool {
    let removes = [DdlKind::DropTable, DdlKind::TruncateTable, DdlKind::DropDatabase].contains(&part.kind);
    if !catalog.merges_shards || !removes {
        return false;
    }
    let text =
        format!("a shard is dropped or emptied: its rows stay in the table that it shares with {other}");
    notes.push(Note::warning(part.canonical(), text));
    true
}

impl std::fmt::Display for OtherWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Table(name) => write!(f, "{name}"),
            Self::Sources(tables) => write!(f, "{}", short(&tables.join(", "))),
            Self::Silent(ids) => write!(f, "other sources ({})", short(&ids.join(", "))),
        }
    }
}

/// The task stops at a statement that would take along rows of others.
pub fn would_remove(other: &OtherWriter, statement: &Statement, end: &BinlogPosition) -> Failure {
    const BY_HAND: &str = "remove the rows of this table at the target by hand, and skip the statement.";
    let (whose, workaround) = match other {
        OtherWriter::Table(_) => (format!("{other} has"), format!("Please {BY_HAND}")),
        OtherWriter::Sources(_) => (
            format!("{other} has"),
            format!("Please {BY_HAND} If the others' rows may go too, replace the statement with itself."),
        ),
        OtherWriter::Silent(ids) => (
            format!(
                "other sources of the task may have by their rules ({}), which have not begun yet,",
                short(&ids.join(", "))
            ),
            format!(
                "Please execute `resume-task` once they run: then it is known what they have. If none of them has such a table, or is about to \
                 make one, replace the statement with itself, and it is executed; otherwise {BY_HAND}"
            ),
        ),
    };
    let why = format!("it would also remove or move the rows that {whose} in the same table at the target");
    let failure = refused(statement, end, &why).workaround(workaround);
    // They may be about to begin.
    if matches!(other, OtherWriter::Silent(_)) { failure.next(Next::Retry) } else { failure }
}
