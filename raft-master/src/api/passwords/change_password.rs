//! `change-password`: stores a new password or new TLS files in every file that logs in to an account.
use dm_proto::{
    config::{LoginChange, Secret, login_probe_file},
    error::{Code, Error},
    pb::{ChangePasswordRequest, ChangePasswordResponse},
    raft::command::Body,
    worker::CheckRequest,
};
use dm_state::{FileOwner, PASSWORD_CHANGES_SINCE, code::INVALID_TRANSITION};
use tracing::info;

use super::{
    earlier_workers::check_worker_versions,
    plan::{Plan, list_owners},
    subject::{Subject, SubjectFile},
};
use crate::{
    api::{
        locks::{lock_sources, lock_task},
        workers::{
            check::{CheckNotRun, is_failure, run_on_worker},
            owner::find_worker_for_check,
        },
    },
    context::LeaderContext,
    handler_error::{HandlerError, RETRY_AFTER_OTHER_OPERATION},
};

/// How often the files are edited before the command gives way to the commands that keep changing them.
const MAX_ATTEMPTS: usize = 5;
/// The item of a source's check that reports the login.
const CONNECTION_ITEM: &str = "source_connection";

/// Tries the new login, and then commits it. A request that changes nothing succeeds without a login, and at any time.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: ChangePasswordRequest,
) -> Result<ChangePasswordResponse, HandlerError> {
    let given = |name: &String| if name.is_empty() { None } else { Some(name.clone()) };
    let subject = Subject { source: given(&request.source), task: given(&request.task) };
    let change = requested_change(&ctx, &request)?;

    let mut plan = Plan::new(&ctx, &subject, &change)?;
    let mut notes = Vec::new();
    if !plan.changed.is_empty() {
        check_possible(&ctx, &plan)?;
        check_worker_versions(&ctx, &plan.changed).await?;
        if !request.skip_check {
            notes.push(try_login(&ctx, &subject, &plan).await?);
        }
        plan = commit(&ctx, &subject, &change, plan).await?;
    }
    Ok(describe_result(&plan, notes))
}

fn requested_change(ctx: &LeaderContext, request: &ChangePasswordRequest) -> Result<LoginChange, Error> {
    let vault = &ctx.node.settings.vault;
    let change = LoginChange {
        password: request.password.as_deref().map(|password| Secret::new(vault.decrypt_password(password))),
        ca: request.ssl_ca.clone(),
        cert: request.ssl_cert.clone(),
        key: request.ssl_key.clone(),
    };

    if change.keys().is_empty() {
        return Err(Code::PasswordChangeInvalid.error("the request has neither a password nor a TLS file"));
    }
    if change.cert.is_some() != change.key.is_some() {
        return Err(
            Code::PasswordChangeInvalid.error("a certificate and its key can only be changed together")
        );
    }
    Ok(change)
}

/// Fails if the state machine could not apply the command now. This comes before the login, because dmctl repeats a
/// request that is too early.
fn check_possible(ctx: &LeaderContext, plan: &Plan) -> Result<(), Error> {
    if ctx.state(|state| state.cluster_version) < PASSWORD_CHANGES_SINCE {
        return Err(Code::PasswordChangeUnsupported
            .error("a master of the cluster runs an earlier version that cannot change a password"));
    }
    let obstacle =
        ctx.state(|state| plan.changed.iter().find_map(|owner| state.password_change_obstacle(owner)));
    obstacle.map_or(Ok(()), |obstacle| Err(Code::PasswordChangeTooEarly.error(obstacle)))
}

/// Has one worker log in with the new settings, and returns a sentence about that. A typo would otherwise stop every
/// task of the account. No second worker is asked after a failure, which counts towards locking the account.
async fn try_login(ctx: &LeaderContext, subject: &Subject, plan: &Plan) -> Result<String, HandlerError> {
    let SubjectFile { source_id, text, endpoint } = &plan.subject_file;
    let owner = ctx.binding(source_id).filter(|binding| !ctx.is_dead(binding)).map(|binding| binding.worker);
    let Some(worker) = find_worker_for_check(ctx, &owner.unwrap_or_default()).await? else {
        return Ok("No dm-worker is online, so the login was not tried.".to_owned());
    };

    let request = CheckRequest {
        source_id: source_id.clone(),
        source_config: login_probe_file(text, source_id)?,
        ..CheckRequest::default()
    };
    let items = run_on_worker(ctx, &worker, request).await.map_err(|CheckNotRun(error)| error)?.items;

    // Privileges and server settings are not the subject of this command, so only the connection counts.
    if items.iter().any(|item| item.name == CONNECTION_ITEM && !is_failure(item)) {
        return Ok(format!("dm-worker {worker} has logged in with the new settings."));
    }
    let message =
        format!("dm-worker {worker} cannot log in to {subject} as {endpoint}, so nothing was changed");
    let mut error = Code::NewLoginFailed.error(message);
    if let Some(item) = items.iter().find(|item| is_failure(item)) {
        let cause = item.error.as_ref().map(|error| &error.raw_cause).filter(|cause| !cause.is_empty());
        error = error.with_cause(cause.unwrap_or(&item.message));
    }

    let advice = plan.warnings.iter().map(|warning| format!(" Note: {warning}."));
    let advice = error.workaround.to_string() + &String::from_iter(advice);
    Err(error.with_workaround(advice).into())
}

/// Commits `plan`, or a later one if the stored files have changed. Returns the plan that has taken effect.
async fn commit(
    ctx: &LeaderContext,
    subject: &Subject,
    change: &LoginChange,
    mut plan: Plan,
) -> Result<Plan, HandlerError> {
    let account = plan.subject_file.endpoint.clone();
    for _ in 0..MAX_ATTEMPTS {
        // A command that has read a file under one of these locks would later store it with the previous password.
        let mut locks = vec![lock_sources(ctx).await?];
        for owner in &plan.changed {
            if let FileOwner::Task(task) = owner {
                locks.push(lock_task(ctx, task).await?);
            }
        }

        if ctx.state(|state| state.login_files().digest()) == plan.command.files_digest {
            match ctx.propose_repeatable(Body::ChangePassword(plan.command.clone())).await {
                Ok(_) => {
                    info!(%account, changed = %list_owners(&plan.changed), "changed the login settings");
                    return Ok(plan);
                }
                Err(HandlerError::Refused(error)) if error.code == INVALID_TRANSITION => {}
                Err(problem) => return Err(problem),
            }
        }

        plan = Plan::new(ctx, subject, change)?;
        // The operator's password belongs to the account that the subject had before.
        if !plan.subject_file.endpoint.is_same_account(&account) {
            break;
        }
        if plan.changed.is_empty() {
            return Ok(plan);
        }
    }

    let message =
        format!("cannot change the password of {subject}: other commands are changing sources or tasks");
    Err(Code::InvalidOperation.error(message).with_workaround(RETRY_AFTER_OTHER_OPERATION).into())
}

fn describe_result(plan: &Plan, notes: Vec<String>) -> ChangePasswordResponse {
    let account = plan.subject_file.endpoint.to_string();
    let keys = plan.command.keys.join(", ");
    let mut sentences = vec![if plan.changed.is_empty() {
        format!("Nothing was changed, because {account} already has this {keys}.")
    } else {
        format!("Changed the {keys} of {account} in {}.", list_owners(&plan.changed))
    }];

    sentences.extend(notes);
    if !plan.with_other_tls.is_empty() {
        sentences.push(format!(
            "These use the account with other TLS files, and keep them: {}.",
            list_owners(&plan.with_other_tls)
        ));
    }
    sentences.extend(plan.warnings.iter().map(|warning| format!("Warning: {warning}.")));

    let changed = plan.changed.iter().map(ToString::to_string).collect();
    ChangePasswordResponse { result: true, msg: sentences.join(" "), account, changed }
}
