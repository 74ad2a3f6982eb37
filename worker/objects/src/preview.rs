//! Lists the selected objects for the pre-check, before their tables exist on the target.

use dm_proto::{
    advice::Advice,
    config::{ObjectGroup, SourceConfig, SubtaskConfig},
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{
    failure::Failure,
    problem::{Impact, Problem},
    server::{Capability, MissingPrivileges},
};
use futures::future::BoxFuture;
use mysql_async::Conn;

use super::{
    accounts::review_accounts,
    apply::in_dependency_order,
    compare::Comparison,
    definition::Definition,
    kind::ObjectKind,
    privileges::{creation_capability, hidden_on_source},
    problem::{ITEM, OBJECTS, PRIVILEGES, UNTRUSTED_CREATOR},
    rehearsal::{Outcome, Rehearsal},
    routes::names_object,
    source_objects::SourceObjects,
    switch::review_selected,
};

/// Returns what would keep the objects that a task selects from being migrated. Changes nothing.
pub fn preview_objects<'a>(
    source: &'a mut Conn,
    target: &'a mut Conn,
    subtask: &'a SubtaskConfig,
) -> BoxFuture<'a, Vec<Problem>> {
    Box::pin(async move {
        let previewing = async {
            let review = Box::pin(review_selected(source, target, subtask)).await?;
            let unmatched = Box::pin(check_exclusions(source, subtask)).await?;
            let problems = review.problems.into_iter().filter(|problem| problem.impact != Impact::None);
            Ok(problems.map(with_code_if_blocker).chain(unmatched).collect())
        };
        previewing.await.unwrap_or_else(|failure: Failure| vec![Problem::from_failure(ITEM, &failure)])
    })
}

/// Warns about the entries of `exclude-objects` that match no object. A misspelt entry would let the object be
/// migrated.
async fn check_exclusions(source: &mut Conn, subtask: &SubtaskConfig) -> Result<Option<Problem>, Failure> {
    if subtask.exclude_objects.is_empty() {
        return Ok(None);
    }

    let objects = SourceObjects::list(source, subtask, &ObjectGroup::ALL.into()).await?;
    let mut unmatched = subtask.exclude_objects.clone();
    unmatched.retain(|entry| {
        !objects
            .excluded
            .iter()
            .any(|key| objects.both_names(key).iter().any(|name| names_object(entry, name)))
    });

    let may_be_hidden = objects.routes.source_schemas().is_empty()
        || ObjectGroup::ALL
            .iter()
            .any(|group| hidden_on_source(&objects.facts, &objects.routes, *group).is_some());
    if unmatched.is_empty() || may_be_hidden {
        return Ok(None);
    }

    let message = format!(
        "these entries of `exclude-objects` match no object of the source: {}",
        format_name_list(&unmatched)
    );
    Ok(Some(Problem::warning(OBJECTS, message, "Correct the names.").with_code(Code::CheckFailed)))
}

/// Gives an error code to a blocker that must be solved before the copy. The pre-check reports every problem as a
/// warning, so `dmctl migrate` recognises these blockers by their code.
fn with_code_if_blocker(problem: Problem) -> Problem {
    if problem.is_blocker() && problem.error.is_none() && !problem.waits_for_copy {
        problem.with_code(Code::ObjectNotMigrated)
    } else {
        problem
    }
}

/// Returns what would keep the selected accounts from being migrated. Changes nothing.
pub async fn preview_accounts(
    source: &SourceConfig,
    conn: &mut Conn,
    subtask: &SubtaskConfig,
) -> Result<Vec<Problem>, Failure> {
    if !subtask.objects.contains(&ObjectGroup::Accounts) {
        return Ok(Vec::new());
    }
    let definers = SourceObjects::definers(conn, subtask).await?;
    let lines = review_accounts(source, subtask, &definers).await?;
    Ok(lines.into_iter().filter(Problem::is_blocker).map(with_code_if_blocker).collect())
}

/// The rehearsal of all objects that a task has yet to create.
pub struct ObjectTrial {
    pub rehearsal: Rehearsal,
    /// The rehearsed objects with their real definers.
    wanted: Vec<Definition>,
    /// Other results already name privileges or settings that the objects need.
    lacks_privileges: bool,
}

impl ObjectTrial {
    /// Returns `None` if there is nothing to try.
    pub async fn plan(
        source: &mut Conn,
        target: &mut Conn,
        subtask: &SubtaskConfig,
    ) -> Result<Option<Self>, Failure> {
        let comparison = Box::pin(Comparison::read(source, target, subtask, &subtask.objects)).await?;
        let mut writes = comparison.writes();
        writes.retain(|write| write.record.rejection.is_none());
        let wanted =
            Vec::from_iter(in_dependency_order(writes).into_iter().map(|write| write.wanted.clone()));

        if wanted.is_empty() {
            return Ok(None);
        }

        let functions = comparison
            .objects
            .iter()
            .map(|object| &object.key)
            .filter(|key| key.kind == ObjectKind::Function);

        // The definers may not exist yet, and one report must name both a missing privilege and a rejected body. The
        // objects are therefore tried with the task's own account as their definer.
        let own =
            |object: &Definition| Definition { definer: comparison.accounts.own.clone(), ..object.clone() };
        let rehearsal = Rehearsal {
            server: comparison.target.clone(),
            meta_schema: subtask.meta_schema.clone(),
            objects: wanted.iter().map(own).collect(),
            functions: functions
                .map(|key| TableName::new(&key.name.schema, key.name.table.to_lowercase()))
                .collect(),
        };

        let lacks_privileges = comparison.problems(subtask).iter().any(|problem| problem.name == PRIVILEGES);
        Ok(Some(Self { rehearsal, wanted, lacks_privileges }))
    }

    /// Returns a problem for each rejected object, and one warning for those that could not be tried. `missing` has the
    /// tables that the load will create, each with the statement for its scratch copy.
    pub async fn run(
        &self,
        conn: &mut Conn,
        missing: Vec<(TableName, Option<String>)>,
    ) -> mysql_async::Result<Vec<Problem>> {
        let server = &self.rehearsal.server;
        let meta_schema = TableName::schema_only(&self.rehearsal.meta_schema);
        let mut privileges = MissingPrivileges::new(server);

        let mut problems = Vec::new();
        let mut untried = Vec::new();
        for (object, outcome) in self.wanted.iter().zip(Box::pin(self.rehearsal.run(conn, missing)).await?) {
            let key = &object.key;
            // This also collects the missing privileges for the warning below.
            let mut lacks_privilege = || {
                let may_not_call = key.kind == ObjectKind::View
                    && !self.rehearsal.functions.is_empty()
                    && privileges.require_on(Capability::ListPrograms, &meta_schema);
                privileges.require_on(creation_capability(key.kind), &meta_schema) || may_not_call
            };
            let problem = match outcome {
                Outcome::Accepted => continue,
                Outcome::Rejected(rejection) if rejection.concerns_definition() => {
                    Problem { rejected_sql: object.client_script(), ..rejection.problem(key) }
                }
                Outcome::Rejected(rejection)
                    if rejection.is_permanent() && !lacks_privilege() && !self.lacks_privileges =>
                {
                    let setting = server.setting_statement("log_bin_trust_function_creators", "ON");
                    let script = UNTRUSTED_CREATOR.contains(&rejection.code).then_some(setting);
                    Problem { rejected_sql: object.client_script(), ..rejection.problem(key) }
                        .with_script(Scope::Downstream, script)
                }
                _ => {
                    untried.push(key.to_string());
                    continue;
                }
            };
            problems.push(problem.with_code(Code::ObjectNotMigrated));
        }

        if !untried.is_empty() {
            let message =
                format!("these objects could not be tried on the target yet: {}", format_name_list(&untried));
            let grants = privileges.into_statements();
            let advice = if grants.is_empty() {
                Advice::default()
            } else {
                Advice::pointing_to_sql("Run this SQL on the target.")
            };
            problems.push(Problem::warning(OBJECTS, message, advice).with_grants(Scope::Downstream, grants));
        }
        Ok(problems)
    }
}
