//! Points to `change-password` where another command is used for a new password, and cannot do the whole job.
use std::collections::BTreeSet;

use dm_proto::{config::Endpoint, error::Error};
use dm_state::{FileOwner, State};

use super::{
    plan::{list_owners, open_file},
    subject::Subject,
};
use crate::context::LeaderContext;

/// Adds the command to the rejection of a task `file` that has another password or other TLS files than the stored one.
pub(crate) fn advise_password_change(ctx: &LeaderContext, task: &str, file: &str, error: Error) -> Error {
    let subject = Subject { source: None, task: Some(task.to_owned()) };
    let (Ok(stored), Ok(submitted)) = (subject.read(ctx), Endpoint::from_file(file)) else { return error };
    if !has_other_login(&submitted, &stored.endpoint) {
        return error;
    }

    let advice = format!(
        "To store only the target's new password, run {}; the same command takes new TLS files. {}",
        subject.command(),
        error.workaround
    );
    error.with_workaround(advice)
}

/// Returns a warning if the `updated` file of a source has a new login or begins to use a credential, and a cutover has
/// a copy of the `previous` login.
pub(crate) fn stale_copies_warning(
    ctx: &LeaderContext,
    source_id: &str,
    previous: &Endpoint,
    updated: &Endpoint,
) -> Option<String> {
    let is_in_cutover =
        ctx.state(|state| state.cutovers.values().any(|cutover| cutover.uses_source(source_id)));
    let adopts_credential = previous.credential.is_none() && updated.credential.is_some();
    let is_replaced = adopts_credential || has_other_login(updated, previous);
    if !is_in_cutover || !is_replaced {
        return None;
    }

    let mut stale = BTreeSet::new();
    for (stored, owners) in ctx.state(State::login_files).0 {
        if open_file(ctx, &stored, &owners).is_some_and(|(_, endpoint)| endpoint == *previous) {
            stale.extend(owners);
        }
    }
    let task = stale.iter().find_map(|owner| match owner {
        FileOwner::Task(task) | FileOwner::Cutover(task) => Some(task.clone()),
        FileOwner::Source(_) | FileOwner::Template(_) => None,
    })?;

    let command = Subject { source: None, task: Some(task) }.command();
    if adopts_credential {
        let owners = list_owners(&stale);
        return Some(format!("the stored password remains in {owners}: whenever it changes, run {command}"));
    }
    Some(format!("the previous password or TLS files remain in {}: run {command}", list_owners(&stale)))
}

fn has_other_login(one: &Endpoint, other: &Endpoint) -> bool {
    one.shares_stored_login(other) && (one.password != other.password || one.tls_files() != other.tls_files())
}
