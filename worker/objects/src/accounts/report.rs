//! Describes the differences of accounts, as lines of the checklist and as results of the diff.
use std::collections::BTreeSet;

use dm_dial::error_number::{ER_BAD_DB_ERROR, ER_BAD_FIELD_ERROR, ER_NO_SUCH_TABLE, ER_SP_DOES_NOT_EXIST};
use dm_proto::{
    advice::Advice,
    error::{Code, Scope},
    pb::{DiffObject, DiffObjectState},
};
use dm_worker_db::problem::Problem;
use mysql_async::ServerError;

use super::{
    Account,
    apply::Refusals,
    plan::{AccountPlan, PasswordState, Step},
    requirements::{grant_statements, missing_rights},
    right::Right,
    settings::TLS,
    snapshot::AccountSnapshot,
};
use crate::definers::advise_mapping;

const CHECK_NAME: &str = "accounts";
const MAX_LISTED_DIFFERENCES: usize = 5;
/// The errors of a GRANT on a missing database, column, table or routine.
const MISSING_OBJECT: [u16; 4] =
    [ER_BAD_DB_ERROR, ER_BAD_FIELD_ERROR, ER_NO_SUCH_TABLE, ER_SP_DOES_NOT_EXIST];
const FILL_IN_PASSWORD: &str = "Replace <password> with the account's password.";

/// Whether the task has attempted the steps that remain.
#[derive(Clone, Copy)]
pub(super) enum Progress<'a> {
    Planned,
    Applied(&'a Refusals),
}

/// Builds the checklist.
pub(super) struct Reporter<'a> {
    pub snapshot: &'a AccountSnapshot,
    pub progress: Progress<'a>,
    /// The source's accounts that can change migrated tables.
    pub writers: BTreeSet<Account>,
}

impl Reporter<'_> {
    pub(super) fn checklist(&self, plans: &[AccountPlan]) -> Vec<Problem> {
        let mut lines = Vec::from_iter(self.privileges_line(plans));
        for plan in plans {
            lines.extend(self.password_line(plan));
            lines.extend(self.rejected_line(plan));
            lines.extend(self.manual_line(plan));
            lines.extend(self.unsupported_line(&plan.account));
            lines.extend(self.secondary_password_line(&plan.account));
        }
        lines
    }

    /// Returns whether an application may depend on the account: it can write, or a grant names a migrated database.
    fn is_needed(&self, account: &Account) -> bool {
        let Some(wanted) = self.snapshot.wanted.get(account) else { return false };
        // The host of a role differs between MySQL and MariaDB, so only the role's name is compared.
        let is_writing_role =
            wanted.definition.is_role && self.writers.iter().any(|writer| writer.user == account.user);
        let is_named = |right: &Right| {
            matches!(right, Right::Role { .. }) || (right.concerns_data() && right.global_name().is_none())
        };
        is_writing_role || self.writers.contains(account) || wanted.rights.iter().any(is_named)
    }

    fn refusal(&self, account: &Account, step: &Step) -> Option<&ServerError> {
        let Progress::Applied(refusals) = self.progress else { return None };
        refusals.get(&(account.clone(), step.clone()))
    }

    fn lacks_privilege(&self, step: &Step) -> bool {
        !missing_rights(step, &self.snapshot.target).is_empty()
    }

    fn line(
        &self,
        is_blocker: bool,
        message: String,
        advice: &str,
        account: &Account,
        steps: &[&Step],
    ) -> Problem {
        let has_password = steps.iter().any(|step| matches!(step, Step::CreateUser | Step::Password));
        let advice = if has_password { format!("{advice} {FILL_IN_PASSWORD}") } else { advice.to_owned() };

        let line = if is_blocker {
            Problem::blocker(CHECK_NAME, message, advice)
        } else {
            Problem::warning(CHECK_NAME, message, advice)
        };
        line.with_statements(steps.iter().map(|step| step.sql(account, &self.snapshot.target)))
    }

    /// Returns the advice for statements that complete an account which the task creates.
    fn run_advice(&self, account: &Account) -> &'static str {
        if self.snapshot.target.accounts.contains_key(account) {
            "Run the SQL on the target as an administrator."
        } else {
            "After the task has created the account, run the SQL on the target as an administrator."
        }
    }

    fn privileges_line(&self, plans: &[AccountPlan]) -> Option<Problem> {
        let target = &self.snapshot.target;
        let steps = plans.iter().flat_map(|plan| &plan.steps).filter(|step| is_essential(step));
        let missing: BTreeSet<Right> = steps.flat_map(|step| missing_rights(step, target)).collect();
        if missing.is_empty() {
            return None;
        }

        let is_withheld =
            |right: &&Right| right.global_name().is_some_and(|name| target.server.withholds_privilege(name));
        if let Some((provider, right)) = target.server.provider().zip(missing.iter().find(is_withheld)) {
            let message =
                format!("copying the accounts needs {}, which {provider} does not grant", right.label());
            return Some(Problem::blocker(
                "privileges",
                message,
                "Create the accounts on the target yourself, and do not select `accounts`.",
            ));
        }

        let message = format!("account {} lacks privileges to copy accounts to the target", target.own);
        let line = Problem::blocker(
            "privileges",
            message,
            Advice::pointing_to_sql("Run the SQL on the target as an administrator."),
        );
        Some(line.with_grants(Scope::Downstream, grant_statements(&missing, target)))
    }

    fn password_line(&self, plan: &AccountPlan) -> Option<Problem> {
        let account = &plan.account;
        let definition = &self.snapshot.wanted.get(account)?.definition;
        let plugins = definition.credential.plugins();
        let cause = match (plan.password, self.progress) {
            (PasswordState::Unset, _) => format!("its hash for {plugins} cannot be copied there"),
            (PasswordState::Outdated, _) => {
                format!("its password has changed on the source, and the hash for {plugins} cannot be copied")
            }
            (PasswordState::Unknown, Progress::Planned) => {
                let message = format!(
                    "the passwords of account {account} on the source and the target cannot be compared"
                );
                return Some(Problem::warning(
                    CHECK_NAME,
                    message,
                    "Check that the account has the same password on both servers.",
                ));
            }
            _ => {
                let actual = self.snapshot.target.accounts.get(account)?;
                if !actual.credential.is_placeholder() && !plan.is_password_outdated {
                    return None;
                }
                let error = self.refusal(account, &Step::Password)?;
                format!("the target rejects its hash ({})", describe_error(error))
            }
        };

        let message = format!("account {account} cannot log in on the target: {cause}");
        let is_blocker = self.is_needed(account) && !definition.locked;
        let line = self.line(is_blocker, message, self.run_advice(account), account, &[&Step::Password]);

        let target = &self.snapshot.target;
        if target.accounts.contains_key(account) {
            return Some(line.on_server(Scope::Downstream));
        }
        if plan.steps.iter().any(|step| matches!(step, Step::Grant(right) if !right.needs_no_object())) {
            return Some(Problem { waits_for_copy: true, ..line });
        }

        // If the operator creates the account before the copy, no further script is needed after it. The script
        // therefore has the steps that create the account, not only its password.
        let steps = plan.steps.iter().filter(|step| is_essential(step) || !self.lacks_privilege(step));
        let script =
            steps.map(|step| step.sql(account, target) + if step.is_create() { " ACCOUNT LOCK" } else { "" });
        // MySQL 8.4 has only disabled this plugin, so the operator can enable it. Any other plugin that a server lacks
        // cannot be added.
        let can_enable = plugins == "mysql_native_password" && !target.server.is_mysql_since([9]);
        let alternative = if can_enable { ", or enable mysql_native_password on the target" } else { "" };
        let flag_advice = format!("Create the account yourself{alternative}. {FILL_IN_PASSWORD}");
        Some(Problem { flag_advice, ..line }.with_script(Scope::Downstream, script))
    }

    /// Reports the steps that the target has rejected or will reject, unless another line covers them.
    fn rejected_line(&self, plan: &AccountPlan) -> Option<Problem> {
        let account = &plan.account;
        let is_missing = plan.steps.first()?.is_create();
        let was_attempted = matches!(self.progress, Progress::Applied(_))
            && !(is_missing && self.lacks_privilege(&plan.steps[0]));
        let needs_create = is_missing && was_attempted;

        let steps = plan.steps.iter().filter(|step| match step {
            Step::Password => was_attempted && !is_missing && self.refusal(account, step).is_none(),
            _ if self.lacks_privilege(step) => needs_create || !is_essential(step),
            _ => was_attempted,
        });
        let steps: Vec<&Step> = steps.collect();

        let server = &self.snapshot.target.server;
        if let Some(provider) = server.provider()
            && !steps.is_empty()
            && steps.iter().all(|step| is_optional_grant(step))
        {
            let message = format!("on {provider}, account {account} {}", summarize(&steps));
            return Some(Problem::warning(
                CHECK_NAME,
                message,
                "Check that the account does not need these administrative privileges.",
            ));
        }

        let blocking = steps.iter().find(|step| {
            let lacks_object =
                self.refusal(account, step).is_some_and(|error| MISSING_OBJECT.contains(&error.code));
            (restricts_access(step) && !is_missing)
                || (is_essential(step) && !lacks_object && self.is_needed(account))
        });
        let (cause, advice) = match self.refusal(account, blocking.or(steps.first())?) {
            Some(error) if MISSING_OBJECT.contains(&error.code) => {
                (describe_error(error), "The task grants the privilege when the object exists on the target.")
            }
            Some(error) if needs_create => {
                (describe_error(error), "Fix the cause, or create the account on the target yourself.")
            }
            Some(error) => (describe_error(error), self.run_advice(account)),
            None if was_attempted => ("The statement had no effect".to_owned(), self.run_advice(account)),
            None => ("The task's account may not grant that".to_owned(), self.run_advice(account)),
        };

        let message = format!("on the target, account {account} {}. {cause}", summarize(&steps));
        Some(self.line(blocking.is_some(), message, advice, account, &steps))
    }

    fn manual_line(&self, plan: &AccountPlan) -> Option<Problem> {
        let account = &plan.account;
        let mut steps: Vec<&Step> = plan.manual_steps.iter().collect();
        // After a switch, `access.rs` reports the privileges to revoke, together with their consequence, so they are
        // omitted here.
        steps.retain(|step| {
            !(self.snapshot.is_after_switch && matches!(step, Step::Revoke(right) if right.concerns_data()))
        });

        if steps.is_empty() {
            return None;
        }

        let message = match &plan.shadows {
            Some(other) => format!(
                "account {account} is not created on the target, because it would lock out clients of {other}"
            ),
            None => format!(
                "on the target, account {account} {}. The task changes only what it has copied from \
                 source {}, and only until the account is unlocked",
                summarize(&steps),
                self.snapshot.source_id
            ),
        };
        if let Some(other) = &plan.shadows
            && account.is_default_administrator()
            && self.snapshot.definers.contains(account)
        {
            // No copy can resolve this, so the code makes `dmctl migrate` stop before it.
            let problem = advise_mapping(Problem::blocker(CHECK_NAME, message, ""), [account], other);
            return Some(problem.with_code(Code::CheckFailed));
        }

        let is_blocker = plan.shadows.is_some() && self.is_needed(account);
        Some(self.line(
            is_blocker,
            message,
            "To make the account equal, run the SQL on the target as an administrator.",
            account,
            &steps,
        ))
    }

    fn unsupported_line(&self, account: &Account) -> Option<Problem> {
        let unsupported: Vec<&str> =
            self.snapshot.wanted.get(account)?.unsupported.iter().map(String::as_str).collect();
        if unsupported.is_empty() {
            return None;
        }

        let message = format!(
            "account {account} is copied without what the target does not support: {}",
            unsupported.join(", ")
        );
        let advice = "If the account needs any of this, grant an equivalent on the target.";
        Some(Problem::warning(CHECK_NAME, message, advice))
    }

    fn secondary_password_line(&self, account: &Account) -> Option<Problem> {
        let is_on_source = self.snapshot.wanted.get(account)?.definition.has_secondary_password;
        let is_on_target =
            self.snapshot.target.accounts.get(account).is_some_and(|actual| actual.has_secondary_password);
        if !is_on_source || is_on_target {
            return None;
        }

        let message = format!("the secondary password of account {account} is not copied");
        let advice = format!(
            "Change its clients to the primary password, then run ALTER USER {} DISCARD OLD PASSWORD on the source.",
            account.quoted()
        );
        Some(Problem::warning(CHECK_NAME, message, advice))
    }
}

/// Returns whether the account would have more access than on the source without this step.
fn restricts_access(step: &Step) -> bool {
    matches!(step, Step::Setting(TLS, _) | Step::Revoke(_) | Step::Grant(Right::PartialRevoke { .. }))
}

/// Returns whether a switch needs this step. Administrative privileges do not count, because managed services let
/// nobody grant some of them.
fn is_essential(step: &Step) -> bool {
    match step {
        _ if restricts_access(step) => true,
        Step::Grant(right) => right.concerns_data() || matches!(right, Right::Role { .. }),
        Step::Setting(..) | Step::Drop { .. } => false,
        _ => true,
    }
}

fn is_optional_grant(step: &Step) -> bool {
    matches!(step, Step::Grant(_)) && !is_essential(step)
}

fn describe_error(error: &ServerError) -> String {
    format!("Error {}: {}", error.code, error.message.trim_end_matches('.'))
}

fn summarize(steps: &[&Step]) -> String {
    let steps = if steps.first().is_some_and(|step| step.is_create()) { &steps[..1] } else { steps };
    let listed: Vec<String> =
        steps.iter().take(MAX_LISTED_DIFFERENCES).map(|step| step.difference()).collect();
    match steps.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{}, and has further differences ({more})", listed.join(", ")),
    }
}

/// Returns the diff's entry for an account, unless the account is equal on both servers.
/// Only the checklist reports ungrantable privileges and incomparable passwords, which would fail every diff.
pub(super) fn difference(plan: &AccountPlan, snapshot: &AccountSnapshot) -> Option<DiffObject> {
    let password = plan.password.needs_operator().then_some(&Step::Password);
    let mut steps: Vec<&Step> = plan.steps.iter().chain(&plan.manual_steps).chain(password).collect();
    steps.retain(|step| !is_optional_grant(step) || missing_rights(step, &snapshot.target).is_empty());

    let state = match steps.first() {
        Some(step) if step.is_create() => DiffObjectState::DiffObjectMissing,
        Some(Step::Drop { .. }) => DiffObjectState::DiffObjectExtra,
        Some(_) => DiffObjectState::DiffObjectDifferent,
        None => return None,
    };

    let reason = format!("the target's account {}", summarize(&steps));
    Some(DiffObject {
        kind: "account".to_owned(),
        is_substitute: false,
        name: plan.account.to_string(),
        state: state.into(),
        reason,
    })
}

/// Converts the blocker for unreadable grant tables into an entry of the diff.
pub(super) fn not_compared(blocker: &Problem) -> DiffObject {
    DiffObject {
        kind: "account".to_owned(),
        is_substitute: false,
        name: "*".to_owned(),
        state: DiffObjectState::DiffObjectNotCompared.into(),
        reason: format!("{}. Run there: {}", blocker.message, blocker.statements.join("; ")),
    }
}
