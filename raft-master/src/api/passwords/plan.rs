//! Edits every stored file that logs in to one account.
use std::collections::BTreeSet;

use dm_proto::{
    config::{Endpoint, LoginChange},
    error::{Code, Error},
    raft::{ChangePassword, ReencryptedConfig},
};
use dm_state::{FileOwner, State, config_hash};
use tracing::warn;

use super::subject::{Subject, SubjectFile};
use crate::context::LeaderContext;

/// The effect of a change on the current state.
pub(super) struct Plan {
    /// The subject's file after the change.
    pub subject_file: SubjectFile,
    pub command: ChangePassword,
    pub changed: BTreeSet<FileOwner>,
    /// The objects that use the account with TLS files of their own, which the change leaves to them.
    pub with_other_tls: BTreeSet<FileOwner>,
    pub warnings: Vec<String>,
}

impl Plan {
    /// Gives the new password to all files with the subject's host, port and user, because the server has one password
    /// for them all. One account can have several certificates, so TLS files replace only the subject's current ones.
    pub(super) fn new(ctx: &LeaderContext, subject: &Subject, change: &LoginChange) -> Result<Self, Error> {
        // The files are read first. If the subject changes afterwards, their digest makes the command fail.
        let files = ctx.state(State::login_files);
        let SubjectFile { source_id, text, endpoint: current } = subject.read(ctx)?;

        if let Some(name) = &current.credential {
            let mut copies = BTreeSet::new();
            for (stored, owners) in files.0 {
                let Some((_, endpoint)) = open_file(ctx, &stored, &owners) else { continue };
                if endpoint.is_same_account(&current) && endpoint.credential.is_none() {
                    copies.extend(owners);
                }
            }
            return Err(credential_error(subject, name, &copies));
        }

        let mut warnings = Vec::new();
        let text = change.apply(&text)?;
        let endpoint = Endpoint::from_file_with_warnings(&text, &mut warnings)?;
        let mut plan = Self {
            subject_file: SubjectFile { source_id, text, endpoint },
            command: ChangePassword {
                source_id: subject.source.clone().unwrap_or_default(),
                task: subject.task.clone().unwrap_or_default(),
                keys: change.keys().into_iter().map(str::to_owned).collect(),
                files_digest: files.digest(),
                configs: Vec::new(),
            },
            changed: BTreeSet::new(),
            with_other_tls: BTreeSet::new(),
            warnings,
        };

        let password_only = LoginChange { password: change.password.clone(), ..LoginChange::default() };
        let replaces_tls = change.ca.is_some() || change.cert.is_some();
        for (stored, owners) in files.0 {
            let Some((text, endpoint)) = open_file(ctx, &stored, &owners) else { continue };
            if !endpoint.shares_stored_login(&current) {
                continue;
            }

            let shares_tls = endpoint.tls_files() == current.tls_files();
            let edited = if shares_tls { change.apply(&text)? } else { password_only.apply(&text)? };
            if replaces_tls && !shares_tls && endpoint.tls_files() != plan.subject_file.endpoint.tls_files() {
                plan.with_other_tls.extend(owners.iter().cloned());
            }

            // A file that means the same stays as it is, or its subtasks would reconnect for nothing.
            if Endpoint::from_file(&edited)? != endpoint {
                let config = ctx.seal(&edited);
                plan.command.configs.push(ReencryptedConfig { previous_hash: config_hash(&stored), config });
                plan.changed.extend(owners);
            }
        }
        Ok(plan)
    }
}

/// Returns the rejection of a subject that uses the credential `name`. `copies` still store a password of its account.
fn credential_error(subject: &Subject, name: &str, copies: &BTreeSet<FileOwner>) -> Error {
    let mut message =
        format!("{subject} has no stored password, because it uses the workers' credential `{name}`");
    let mut advice =
        "Update the credential's file or program on the workers. They read it again after a refused login."
            .to_owned();

    if !copies.is_empty() {
        message = format!("{message}; the account's password is still stored in {}", list_owners(copies));
    }
    let other = copies.iter().find_map(|owner| match owner {
        FileOwner::Source(id) => Some(Subject { source: Some(id.clone()), task: None }),
        FileOwner::Task(task) | FileOwner::Cutover(task) => {
            Some(Subject { source: None, task: Some(task.clone()) })
        }
        FileOwner::Template(_) => None,
    });
    if let Some(other) = other {
        advice = format!("{advice} For the stored copies, run {}.", other.command());
    }
    Code::PasswordChangeInvalid.error(message).with_workaround(advice)
}

/// Returns the decrypted text of a stored file and its endpoint.
///
/// Sources and tasks were validated, and a leader can decrypt them. So an unusable file is a template, whose key may
/// have been discarded. It cannot start a task, and must not block the change of a password.
pub(super) fn open_file(
    ctx: &LeaderContext,
    stored: &str,
    owners: &BTreeSet<FileOwner>,
) -> Option<(String, Endpoint)> {
    let opened = ctx.open_config(stored).and_then(|text| Ok((Endpoint::from_file(&text)?, text)));
    match opened {
        Ok((endpoint, text)) => Some((text, endpoint)),
        Err(error) => {
            warn!(%error, owners = %list_owners(owners), "skipping a file without valid connection settings");
            None
        }
    }
}

/// Names the first few `owners`. One account can serve a thousand tasks.
pub(super) fn list_owners(owners: &BTreeSet<FileOwner>) -> String {
    const MAX_NAMED: usize = 10;
    let named = Vec::from_iter(owners.iter().take(MAX_NAMED).map(ToString::to_string)).join(", ");
    match owners.len().saturating_sub(MAX_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rejection_of_a_credential_names_the_remaining_copies() {
        let subject = Subject { source: Some("s1".to_owned()), task: None };
        let copies = BTreeSet::from([FileOwner::Task("back".to_owned())]);
        let error = credential_error(&subject, "c", &copies);
        assert!(error.message.ends_with("still stored in task back"), "{error}");
        assert!(error.workaround.to_string().contains("change-password --task back"), "{error}");
    }
}
