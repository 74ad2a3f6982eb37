//! DDL of which the target has something already: people make a column or a table there first, and at the source after it.
use dm_proto::error::{Code, Scope};
use dm_schema::{
    Left, SqlMode, TableDefaults, TableModel, TableName,
    ddl::{DdlKind, DdlStatement, Sequences, parse},
    left_of, same_table,
};
use dm_target::{DdlObject, DdlStep, without_counter};

use crate::{
    failure::Failure,
    unit::sync::{
        ddl::{
            facts::{Facts, Stop},
            plan::{Note, Plan},
            session::source::SessionVariable,
        },
        tables::{comparison::same_columns, stored::PendingDdl},
    },
};

/// A table of the target, and its definition as the server shows it.
struct There {
    /// `None` where it can't be understood: then the target says what is wrong with a statement.
    model: Option<TableModel>,
    create: String,
}

/// Leaves of the statements what the target lacks. Where it has something else of the same name the task stops.
pub fn leave_out(facts: &Facts<'_>, plan: &mut Plan) -> Result<(), Stop> {
    let mut left = Vec::with_capacity(plan.steps.len());
    // What an earlier statement of the event makes of a table is not at the target yet.
    let mut changed: Vec<TableName> = Vec::new();
    for mut step in std::mem::take(&mut plan.steps) {
        let sql = String::from_utf8_lossy(&step.sql).into_owned();
        let name = |o: &DdlObject| o.table.as_ref().map(|table| TableName::new(&o.schema, table));
        let names: Vec<TableName> = step.objects.iter().filter_map(name).collect();
        let known = !names.is_empty() && !names.iter().any(|name| changed.contains(name));
        let part = parse(&sql, SqlMode::default(), "").ok().filter(|parts| known && parts.len() == 1);
        let to_do = match part.and_then(|mut parts| parts.pop()) {
            Some(part) => lacking(facts, &part, &step, &plan.pending)?,
            None => Left::Whole,
        };
        match to_do {
            Left::Whole => {}
            Left::Nothing => {
                let text = "the target's definition is what the statement makes already: nothing is executed";
                plan.notes.push(Note::info(&sql, text));
                continue;
            }
            Left::Part(rest) => {
                let text = format!(
                    "the target has a part of what the statement makes already: the rest is executed, [{rest}]"
                );
                plan.notes.push(Note::warning(&sql, text));
                step.sql = rest.into_bytes();
            }
        }
        changed.extend(names);
        left.push(step);
    }
    plan.steps = left;
    Ok(())
}

/// What of a statement with the target's names is left to do there.
fn lacking(
    facts: &Facts<'_>,
    part: &DdlStatement,
    step: &DdlStep,
    pending: &PendingDdl,
) -> Result<Left, Stop> {
    let Some(subject) = part.subject().filter(|s| !s.is_schema()) else { return Ok(Left::Whole) };
    // Merged shards were compared with all others before.
    if part.sequences == Sequences::Subject || facts.catalog.is_merged(subject) {
        return Ok(Left::Whole);
    }
    let zone = SessionVariable::TimeZone.find_statement(&step.session);
    let there = there(facts, subject, zone)?;
    let nothing_if = |done: bool| if done { Left::Nothing } else { Left::Whole };
    if let Some(new) = &part.new_name {
        if !new.only || part.if_exists || there.is_some() {
            return Ok(Left::Whole);
        }
        let Some(there) = self::there(facts, &new.name, zone)? else { return Ok(Left::Whole) };
        return Ok(nothing_if(is_renamed(facts, &new.name, &there, pending)?));
    }
    let there = match (part.kind, there) {
        (DdlKind::DropTable, None) => return Ok(nothing_if(!part.if_exists)),
        (_, there) => there.and_then(|there| Some((there.model?, there.create))),
    };
    let Some((model, create)) = there else { return Ok(Left::Whole) };
    if matches!(part.kind, DdlKind::CreateTable | DdlKind::CreateTableLike) {
        not_another_table(facts, subject, &create)?;
    }
    match part.kind {
        DdlKind::CreateTable | DdlKind::CreateTableLike if !part.if_not_exists && !part.replaces() => {
            let Some(asked) = made(facts, part, step, zone)? else { return Ok(Left::Whole) };
            match same_table(&asked, &model) {
                None => Ok(Left::Nothing),
                Some(why) => Err(differs(subject, &why, part.canonical(), &create).into()),
            }
        }
        DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => {
            let after = after(facts, subject, pending);
            left_of(part.canonical(), &model, &create, after.as_ref())
                .map_err(|d| differs(subject, "something else has the name", &d.asked, &d.there).into())
        }
        _ => Ok(Left::Whole),
    }
}

/// A target that takes names without regard to letter case shows another table of the task under the new one's name.
fn not_another_table(facts: &Facts<'_>, new: &TableName, create: &str) -> Result<(), Failure> {
    let shown = model(create, &new.schema).map(|model| model.name).filter(|shown| shown != new);
    let Some(shown) = shown else { return Ok(()) };
    let goes_there =
        |name: &&TableName| matches!(facts.catalog.rules.target_of(name), Ok(Some(to)) if to == shown);
    let Some(other) = facts.catalog.names().find(goes_there) else { return Ok(()) };
    let message = format!(
        "{new} and {shown}, which has the rows of {other}, are one table at the target: letter case does not count there"
    );
    Err(Failure::new(Code::DatabaseExecute, message).scope(Scope::Downstream).workaround(
        "Please execute `stop-task`, set `case-sensitive: true`, give the new table a route to another name, then execute `start-task`.",
    ))
}

fn there(facts: &Facts<'_>, name: &TableName, zone: Option<&str>) -> Result<Option<There>, Stop> {
    Ok(facts.target_text(name, zone)?.map(|create| There {
        model: model(create, &name.schema).map(|model| model.renamed(name.clone())),
        create: without_counter(create),
    }))
}

/// The table that a `CREATE TABLE` makes.
fn made(
    facts: &Facts<'_>,
    part: &DdlStatement,
    step: &DdlStep,
    zone: Option<&str>,
) -> Result<Option<TableModel>, Stop> {
    if part.kind == DdlKind::CreateTableLike {
        let Some(like) = part.tables.get(1) else { return Ok(None) };
        // Foreign keys are not taken over.
        let model = there(facts, like, zone)?.and_then(|there| there.model);
        return Ok(model.map(|model| TableModel { foreign_keys: Vec::new(), ..model }));
    }
    let schema = step.objects.first().map(|object| object.schema.as_str()).unwrap_or_default();
    Ok(model(part.canonical(), schema))
}

/// The source's table after the statement, where it is known. What it is now may be of a later time.
fn after(facts: &Facts<'_>, target: &TableName, pending: &PendingDdl) -> Option<TableModel> {
    let rules = &facts.catalog.rules;
    let goes_there = |name: &TableName| matches!(rules.target_of(name), Ok(Some(to)) if to == *target);
    pending.after.iter().find(|after| goes_there(&after.name()))?.model().ok()
}

/// Whether the table that the target has under a new name is the one that the source renames.
fn is_renamed(
    facts: &Facts<'_>,
    to: &TableName,
    there: &There,
    pending: &PendingDdl,
) -> Result<bool, Failure> {
    for after in &pending.after {
        let name = after.name();
        if facts.catalog.rules.target_of(&name)?.as_ref() != Some(to) {
            continue;
        }
        let (Ok(asked), Some(model)) = (after.model(), &there.model) else { break };
        if same_columns(&asked, &facts.catalog.without_extracted(&name, model.clone())?) {
            return Ok(true);
        }
        let why = "the table of the new name has other columns";
        return Err(differs(to, why, &asked.shape(), &there.create));
    }
    // Without a definition the first row tells whether it fits.
    Ok(true)
}

fn model(create: &str, schema: &str) -> Option<TableModel> {
    TableModel::parse_create(create, SqlMode::default(), schema, &TableDefaults::default()).ok()
}

fn differs(table: &TableName, why: &str, asked: &str, there: &str) -> Failure {
    let line = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    Failure::new(
        Code::DatabaseExecute,
        format!(
            "{table} at the target is not what the statement makes: {why}. The statement makes [{}], and the target has [{}]",
            line(asked),
            line(there)
        ),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "If the definition at the target is right, skip the statement. If not, take it back at the target, and execute `resume-task`: then the statement changes {table}."
    ))
}
