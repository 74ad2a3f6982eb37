//! Lets an attempt that outlasts `change-password` log in with the new passwords.
use dm_dial::{Account, Password, PasswordReplacement};
use dm_proto::{
    UnitKind,
    config::{Endpoint, SourceConfig, TaskConfig, TaskMode},
    error::Error,
};
use dm_worker_core::desired::DesiredSubtask;
use tracing::warn;

use super::{purpose::Purpose, state::AttemptPlan};

/// Returns whether the running attempt continues on its open connections although it has outdated passwords. A dump
/// and a copy from one snapshot would otherwise start again from their first row.
pub(super) fn outlasts_new_logins(
    plan: &AttemptPlan,
    desired: &DesiredSubtask,
    purpose: Option<Purpose>,
    unit: Option<UnitKind>,
) -> bool {
    purpose == Some(Purpose::Units)
        && matches!(unit, Some(UnitKind::Load | UnitKind::Dump))
        && plan.desired.differs_only_in_logins(desired)
        && TaskConfig::parse(&desired.task_config)
            .is_ok_and(|task| matches!(task.mode, TaskMode::Full | TaskMode::Dump))
}

/// Replaces the stored passwords of `started` with those of `desired`, for as long as the result exists.
pub(super) fn replace_passwords(
    started: &DesiredSubtask,
    desired: &DesiredSubtask,
) -> Vec<PasswordReplacement> {
    if started.allows_same_attempt(desired) {
        return Vec::new();
    }
    let (previous, current) = match (servers(started), servers(desired)) {
        (Ok(previous), Ok(current)) => (previous, current),
        (Err(error), _) | (_, Err(error)) => {
            warn!(%error, "cannot give the new passwords to the running copy");
            return Vec::new();
        }
    };

    let mut replacements = Vec::new();
    for (previous, current) in previous.iter().zip(&current) {
        if previous.shares_stored_login(current) && previous.password != current.password {
            let account = Account { host: &previous.host, port: previous.port, user: &previous.user };
            let password = |server: &Endpoint| Password::new(server.password.expose());
            replacements.push(PasswordReplacement::new(account, password(previous), password(current)));
        }
    }
    replacements
}

fn servers(desired: &DesiredSubtask) -> Result<[Endpoint; 2], Error> {
    Ok([SourceConfig::parse(&desired.source_config)?.from, Endpoint::from_file(&desired.task_config)?])
}
