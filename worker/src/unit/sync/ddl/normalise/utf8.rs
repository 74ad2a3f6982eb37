//! What a MariaDB source has meant by the character set `utf8`. The session's `old_mode` decides, which is not logged, and the target's
//! decides for itself: the statement says it instead.
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName, Unnamed,
    charset::default_collation,
    ddl::{DdlKind, DdlStatement},
    normalise_charset, utf8_names,
};

use crate::{
    transaction::assembler::Statement,
    unit::sync::{
        ddl::facts::{Facts, Stop},
        tables::stored::StoredTable,
    },
};

const NARROW: &str = "utf8mb3";
const WIDE: &str = "utf8mb4";

/// Writes out the character set's whole name where it is utf8mb4.
pub fn write_out(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), Stop> {
    let Some(usual) = facts.source.utf8_is_utf8mb4() else { return Ok(()) };
    for part in statement.statements.iter_mut().filter(|part| part.kind.is_ddl()) {
        let places = utf8_names(part.canonical());
        if places.is_empty() || !shows_utf8mb4(facts, part)?.unwrap_or(usual) {
            continue;
        }
        let whole: Vec<_> = places.into_iter().map(|at| (at, "mb4".to_owned())).collect();
        part.insert(&whole);
        let defaults = Unnamed { utf8mb4: default_collation(WIDE), database: None };
        part.insert(&defaults.insertions(part.canonical(), SqlMode::default()));
    }
    Ok(())
}

/// What has become of it at the source, if that can still be seen there.
fn shows_utf8mb4(facts: &Facts<'_>, part: &DdlStatement) -> Result<Option<bool>, Stop> {
    let Some(subject) = part.subject() else { return Ok(None) };
    if facts.catalog.rules.target_of(subject)?.is_none() {
        return Ok(None);
    }
    if subject.is_schema() {
        let own = facts.source_charsets()?.iter().find(|(schema, _)| *schema == subject.schema);
        return Ok(own.and_then(|(_, charset)| is_wide(&normalise_charset(charset))));
    }
    let name = part.new_name.as_ref().map_or(subject, |new| &new.name);
    let Some(now) = facts.source_table(name)? else { return Ok(None) };
    let before = facts.catalog.get(subject).filter(|_| part.kind == DdlKind::AlterTable);
    let before = before.map(StoredTable::model).transpose()?;
    Ok(compared(part, before.as_ref(), now, subject))
}

/// Compares the columns to which the statement gives the character set with what they are now.
fn compared(
    part: &DdlStatement,
    before: Option<&TableModel>,
    now: &TableModel,
    name: &TableName,
) -> Option<bool> {
    let (sql, mode) = (part.canonical(), SqlMode::default().read_by(true));
    let after = match before {
        Some(before) => {
            let mut after = before.clone();
            after.apply_alter(sql, mode).ok()?;
            after
        }
        None => TableModel::parse_create(sql, mode, &name.schema, &TableDefaults::default()).ok()?,
    };
    let had = |column: &str| {
        before.and_then(|b| b.column(column)).is_some_and(|c| c.charset.as_deref() == Some(NARROW))
    };
    let given = after.columns.iter().filter(|c| c.charset.as_deref() == Some(NARROW) && !had(&c.name));
    // A column with another type has been converted since, so its present character set is no evidence.
    let unchanged = given.filter_map(|c| now.column(&c.name).filter(|present| present.ty.kind == c.ty.kind));
    let mut shown = unchanged.filter_map(|c| is_wide(c.charset.as_deref()?));
    let first = shown.next()?;
    shown.all(|other| other == first).then_some(first)
}

fn is_wide(charset: &str) -> Option<bool> {
    match charset {
        WIDE => Some(true),
        NARROW => Some(false),
        _ => None,
    }
}
