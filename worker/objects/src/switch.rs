//! The checks and operations on objects that a cutover needs.
use std::collections::BTreeSet;

use dm_proto::{
    advice::{Advice, Mark},
    config::{ObjectGroup, SourceConfig, SubtaskConfig},
};
use dm_worker_core::guards::{format_name_list, is_ignored};
use dm_worker_db::{failure::Failure, problem::Problem, server::ServerInfo, source};
use futures::future::BoxFuture;
use mysql_async::Conn;
use tracing::warn;

use super::{
    apply::{ObjectWriter, Reconciliation},
    compare::Comparison,
    definition::ObjectKey,
    need::{ComparedObject, MigratedObject, Need},
    privileges::hidden_on_source,
    problem::{ITEM, OBJECTS, PRIVILEGES, abbreviate, ignore_advice, to_failure},
    read::list_objects,
    rehearsal::{Outcome, Rehearsal},
    server::{TARGET_ERROR, TARGET_TIMEOUT, connect_target},
    source_objects::SourceObjects,
    triggers::Trigger,
};
use crate::accounts::review_accounts;

/// The objects without which a switch may proceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tolerance {
    Nothing,
    /// The views that the new side rejects. They must not close the way back.
    Views,
    AllObjects,
}

impl Tolerance {
    /// Returns whether the switch proceeds without any object that the new side rejects.
    pub fn covers_all(self, subtask: &SubtaskConfig) -> bool {
        self == Self::AllObjects || is_ignored(subtask, ITEM)
    }

    /// Turns the tolerated blockers into warnings. A reverse task has no file, so the advice names the switch's flag too.
    fn apply(self, subtask: &SubtaskConfig, problems: &mut [Problem]) {
        for problem in problems {
            if self.covers_all(subtask) || (self == Self::Views && problem.concerns_view) {
                // The operator has already chosen to ignore the object, so the advice to do so is removed.
                if problem.advice.has_mark(Mark::IgnoreObjects) && problem.statements.is_empty() {
                    problem.advice = Advice::default();
                    problem.flag_advice.clear();
                    problem.is_consequence = true;
                }
                problem.tolerate();
            }
            let flag = "add `--allow objects`";
            problem.advice = problem.advice.replace_marked(Mark::IgnoreObjects, |ignore| {
                if self == Self::Nothing { ignore + ", or " + flag } else { flag.into() }
            });
        }
    }
}

/// Returns the checklist's lines about objects and accounts. Changes nothing.
pub fn review_objects<'a>(
    source: &'a SourceConfig,
    subtask: &'a SubtaskConfig,
    tolerance: Tolerance,
) -> BoxFuture<'a, Result<Vec<Problem>, Failure>> {
    Box::pin(async move {
        let mut conn = source::connect(source).await?;
        let mut target = connect_target(subtask).await?;

        let mut lines = Box::pin(review_unselected(&mut conn, &mut target, subtask)).await?;
        let Review { count, problems, endangered } =
            Box::pin(review_selected(&mut conn, &mut target, subtask)).await?;
        lines.extend(problems);
        if lines.is_empty() {
            let message = match count {
                0 => "the target lacks no view or stored program".to_owned(),
                _ => format!("views and stored programs that are current or will be created: {count}"),
            };
            lines.push(Problem::passed(OBJECTS, message));
        }

        if subtask.objects.contains(&ObjectGroup::Accounts) {
            let definers = SourceObjects::definers(&mut conn, subtask).await?;
            lines.extend(review_accounts(source, subtask, &definers).await?);
        }

        tolerance.apply(subtask, &mut lines);
        if !endangered.is_empty() && !lines.iter().any(Problem::is_blocker) {
            let message = format!(
                "the switch omits each of these triggers that the target rejects: {}",
                endangered.join(", ")
            );
            lines.push(Problem::warning(
                OBJECTS,
                message,
                "Writes then lack their effects. Fix the cause above instead of ignoring it.",
            ));
        }
        Ok(lines)
    })
}

/// Returns the selected objects that the target has or will get.
pub async fn read_migrated_objects(
    source: &SourceConfig,
    subtask: &SubtaskConfig,
) -> Result<Vec<MigratedObject>, Failure> {
    if subtask.objects.is_empty() {
        return Ok(Vec::new());
    }
    let mut conn = source::connect(source).await?;
    let mut target = connect_target(subtask).await?;
    Ok(Box::pin(Comparison::read(&mut conn, &mut target, subtask, &subtask.objects)).await?.migrated)
}

/// The result of [`prepare_switch`].
#[derive(Debug, Default)]
pub struct PreparedObjects {
    /// The triggers that the target lacks and has accepted on a scratch table, in the order of their creation.
    pub triggers: Vec<Trigger>,
    /// The objects that the target lacks after the switch.
    pub left_behind: Vec<String>,
    /// The objects of which the target has the user's version.
    pub replaced: Vec<String>,
}

/// Makes the selected accounts, routines, views and events current, with new events disabled.
/// `restored` are triggers that the target had before, and that the source has never had.
pub fn prepare_switch<'a>(
    source: &'a SourceConfig,
    subtask: &'a SubtaskConfig,
    restored: &'a [Trigger],
    tolerance: Tolerance,
) -> BoxFuture<'a, Result<PreparedObjects, Failure>> {
    Box::pin(async move {
        if subtask.objects.is_empty() {
            return Ok(PreparedObjects::default());
        }

        let mut writer = Box::pin(ObjectWriter::open(source, subtask)).await?;
        let Reconciliation { comparison, mut problems } =
            Box::pin(writer.reconcile(&subtask.objects)).await?;
        tolerance.apply(subtask, &mut problems);

        let tried_from = problems.len();
        let mut prepared = PreparedObjects::default();
        let triggers = triggers_to_create(&comparison, restored);
        if !triggers.is_empty() && !problems.iter().any(Problem::is_blocker) {
            let outcomes =
                rehearse_triggers(&mut writer.target, &comparison.target, subtask, &triggers).await?;
            for (trigger, outcome) in triggers.into_iter().zip(outcomes) {
                match outcome {
                    Outcome::Accepted => prepared.triggers.push(trigger),
                    Outcome::Rejected(rejection) => {
                        problems.push(rejection.problem(&trigger.definition.key));
                        prepared.left_behind.push(trigger.definition.key.to_string());
                    }
                    Outcome::Untried => return Err(untried_failure(&trigger)),
                }
            }
        }

        tolerance.apply(subtask, &mut problems[tried_from..]);
        for problem in &problems {
            if problem.is_blocker() {
                return Err(to_failure(&problem.clone().for_task(subtask)));
            }
            warn!(problem = problem.message, "ignoring an object that is not migrated");
        }

        prepared.left_behind.extend(comparison.excluded.iter().map(ToString::to_string));
        for ComparedObject { key, need, .. } in &comparison.objects {
            match need {
                Need::Nothing(_) => {}
                Need::Write(_) if key.kind.group() == ObjectGroup::Triggers => {}
                Need::Substitute(_) | Need::Occupied(_) => prepared.replaced.push(key.to_string()),
                _ => prepared.left_behind.push(key.to_string()),
            }
        }
        Ok(prepared)
    })
}

/// Returns the triggers that the target lacks, followed by those of `restored` that have other names.
fn triggers_to_create(comparison: &Comparison, restored: &[Trigger]) -> Vec<Trigger> {
    let mut triggers: Vec<Trigger> =
        comparison.writes().into_iter().filter_map(|write| Trigger::new(write.wanted.clone())).collect();

    for trigger in restored {
        let has_same_name =
            |other: &Trigger| other.table.schema == trigger.table.schema && other.name == trigger.name;
        if !triggers.iter().any(has_same_name) {
            triggers.push(trigger.clone());
        }
    }
    triggers
}

/// Tries each trigger on a scratch copy of its table.
async fn rehearse_triggers(
    target: &mut Conn,
    server: &ServerInfo,
    subtask: &SubtaskConfig,
    triggers: &[Trigger],
) -> Result<Vec<Outcome>, Failure> {
    let rehearsal = Rehearsal {
        server: server.clone(),
        meta_schema: subtask.meta_schema.clone(),
        objects: triggers.iter().map(|trigger| trigger.definition.clone()).collect(),
        functions: BTreeSet::new(),
    };

    let trying = async {
        rehearsal.lock(target).await?;
        rehearsal.run(target, Vec::new()).await
    };
    TARGET_TIMEOUT.query("cannot try the triggers on the target", Box::pin(trying)).await
}

fn untried_failure(trigger: &Trigger) -> Failure {
    let key = &trigger.definition.key;
    let message = format!("cannot try {key} on a copy of {} in the meta schema of the target", trigger.table);
    to_failure(&Problem::blocker(OBJECTS, message, "Check that the target has the table."))
}

/// The state of the objects in the groups that the task selects.
#[derive(Default)]
pub(crate) struct Review {
    count: usize,
    pub problems: Vec<Problem>,
    /// The triggers that the task's account may be unable to create.
    endangered: Vec<String>,
}

pub(crate) async fn review_selected(
    source: &mut Conn,
    target: &mut Conn,
    subtask: &SubtaskConfig,
) -> Result<Review, Failure> {
    if subtask.objects.is_empty() {
        return Ok(Review::default());
    }
    let comparison = Box::pin(Comparison::read(source, target, subtask, &subtask.objects)).await?;

    let mut problems = Vec::new();
    if !subtask.objects.contains(&ObjectGroup::Accounts) {
        problems.extend(comparison.missing_definers());
    }
    problems.extend(comparison.problems(subtask));

    let mut triggers = Vec::from_iter(comparison.writes().into_iter().map(|write| &write.wanted.key));
    triggers.retain(|key| key.kind.group() == ObjectGroup::Triggers);
    let may_reject = problems.iter().any(|problem| problem.name == PRIVILEGES);
    let endangered =
        if may_reject { triggers.iter().map(|key| key.name.quoted()).collect() } else { Vec::new() };

    if !comparison.excluded.is_empty() {
        let names = format_name_list(&Vec::from_iter(comparison.excluded.iter().map(ToString::to_string)));
        problems.push(
            Problem::passed(OBJECTS, format!("these objects are excluded, and stay behind: {names}"))
                .shown_before_switch(),
        );
    }
    problems.extend(comparison.caveats);
    Ok(Review { count: comparison.objects.len(), problems: abbreviate(problems), endangered })
}

/// Reports the objects of the other groups that the target lacks. Only missing triggers block a switch, because
/// writes would succeed without their effects.
async fn review_unselected(
    source: &mut Conn,
    target: &mut Conn,
    subtask: &SubtaskConfig,
) -> Result<Vec<Problem>, Failure> {
    let mut groups = &BTreeSet::from(ObjectGroup::ALL) - &subtask.objects;
    groups.remove(&ObjectGroup::Accounts);
    if groups.is_empty() {
        return Ok(Vec::new());
    }

    let objects = Box::pin(SourceObjects::list(source, subtask, &groups)).await?;
    let facts = TARGET_TIMEOUT.query(TARGET_ERROR, ServerInfo::read(target)).await?;
    let schemas = objects.target_schemas(&facts);
    let existing = TARGET_TIMEOUT.query(TARGET_ERROR, list_objects(target, &groups, &schemas)).await?;
    let existing: BTreeSet<ObjectKey> = existing.into_iter().map(|object| object.key).collect();

    let mut lines = Vec::new();
    for group in groups {
        let keys = objects.listed.iter().map(|object| &object.key).filter(|key| key.kind.group() == group);
        let missing = keys.filter(|key| !existing.contains(&objects.target_key(key, &facts)));
        let names: Vec<String> = missing.map(|key| key.name.quoted()).collect();
        let lacking = (!names.is_empty()).then(|| missing_group(group, &names, &facts));
        for mut line in lacking.into_iter().chain(hidden_on_source(&objects.facts, &objects.routes, group)) {
            if group != ObjectGroup::Triggers {
                line.tolerate();
            }
            lines.push(line);
        }
    }
    Ok(lines)
}

fn missing_group(group: ObjectGroup, names: &[String], target: &ServerInfo) -> Problem {
    let name = group.as_str();
    let remedy = match target.is_tidb() && group != ObjectGroup::Views {
        true => format!("TiDB runs no {name}, so the application must do their work."),
        false => {
            format!("Add `{name}` to `objects` in the task file, then run `stop-task` and `start-task`.")
        }
    };
    let mut advice = Advice::from(remedy);
    if group == ObjectGroup::Triggers {
        advice = advice + " To switch without them, " + ignore_advice() + ".";
    }
    let flag_advice = if target.is_tidb() {
        String::new()
    } else {
        format!(
            "Run `dmctl migrate` with `{name}` in --objects, or switch without them with `--allow objects`."
        )
    };
    Problem {
        flag_advice,
        ..Problem::blocker(
            OBJECTS,
            format!("the target lacks these {name}: {}", format_name_list(names)),
            advice,
        )
    }
}
