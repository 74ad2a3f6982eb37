//! The part of `dmctl diff` that compares objects and accounts.
use dm_proto::{
    config::{ObjectGroup, SourceConfig, SubtaskConfig},
    pb::{DiffObject, DiffObjectState},
};
use dm_worker_db::{failure::Failure, problem::Problem, source};
use futures::future::BoxFuture;

use super::{
    compare::{Comparison, FOREIGN_ORIGIN},
    definition::ObjectKey,
    need::{ComparedObject, Need},
    problem::{occupied, to_failure},
    server::connect_target,
    source_objects::SourceObjects,
    substitutes::substituted,
};
use crate::accounts::diff_accounts;

/// Returns the number of objects that the task selects, and those that are not known to be equal. Triggers and
/// events count only if the task has `switched`.
pub fn diff_objects<'a>(
    source: &'a SourceConfig,
    subtask: &'a SubtaskConfig,
    switched: bool,
) -> BoxFuture<'a, Result<(u64, Vec<DiffObject>), Failure>> {
    Box::pin(async move {
        let mut groups = subtask.objects.clone();
        groups.retain(|group| switched || !matches!(group, ObjectGroup::Triggers | ObjectGroup::Events));
        let mut conn = source::connect(source).await?;
        let mut target = connect_target(subtask).await?;
        let comparison = Box::pin(Comparison::read(&mut conn, &mut target, subtask, &groups)).await?;

        let mut differences: Vec<DiffObject> = comparison.objects.iter().filter_map(difference).collect();
        for key in &comparison.obsolete {
            differences.push(entry(
                key,
                DiffObjectState::DiffObjectExtra,
                "the source no longer has it".to_owned(),
            ));
        }
        differences.extend(comparison.hidden.iter().map(|(group, problem)| DiffObject {
            kind: group.as_str().trim_end_matches('s').to_owned(),
            name: "*".to_owned(),
            state: DiffObjectState::DiffObjectNotCompared.into(),
            reason: with_advice(problem),
            is_substitute: false,
        }));

        let mut count =
            (comparison.objects.len() + comparison.obsolete.len() + comparison.hidden.len()) as u64;
        if groups.contains(&ObjectGroup::Accounts) {
            let definers = SourceObjects::definers(&mut conn, subtask).await?;
            let (accounts, different) = diff_accounts(source, subtask, &definers).await?;
            count += accounts;
            // The accounts are listed first, because a missing definer can be the cause of other differences.
            differences.splice(..0, different);
        }
        Ok((count, differences))
    })
}

fn difference(object: &ComparedObject) -> Option<DiffObject> {
    use DiffObjectState::{DiffObjectDifferent, DiffObjectMissing, DiffObjectNotCompared};
    let (state, reason) = match &object.need {
        Need::Nothing(_) => return None,
        Need::Write(write) => match &write.record.rejection {
            Some(rejection) => (DiffObjectDifferent, rejection.problem(&object.key).message),
            None if object.exists => {
                (DiffObjectDifferent, format!("differs in: {}", write.differences.join("; ")))
            }
            None => (DiffObjectMissing, String::new()),
        },
        Need::Occupied(_) => (DiffObjectDifferent, occupied(&object.key, FOREIGN_ORIGIN).message),
        Need::Substitute(_) => {
            let reason = with_advice(&substituted(&object.key));
            return Some(DiffObject {
                is_substitute: true,
                ..entry(&object.key, DiffObjectNotCompared, reason)
            });
        }
        Need::Attention(problem) if problem.is_blocker() => (DiffObjectDifferent, problem.message.clone()),
        Need::Attention(problem) | Need::Access(problem) => (DiffObjectNotCompared, with_advice(problem)),
    };
    Some(entry(&object.key, if object.exists { state } else { DiffObjectMissing }, reason))
}

fn with_advice(problem: &Problem) -> String {
    format!("{}. {}", problem.message, to_failure(problem).error.workaround)
}

fn entry(key: &ObjectKey, state: DiffObjectState, reason: String) -> DiffObject {
    DiffObject {
        kind: key.kind.keyword().to_lowercase(),
        name: key.plain_name(),
        state: state.into(),
        reason,
        is_substitute: false,
    }
}
