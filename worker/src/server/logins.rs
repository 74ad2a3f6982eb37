//! The worker's side of the turns in which the workers log in to an account with a lockout policy.
use dm_dial::lockout::{self, Command};
use dm_proto::{
    metadata::{COMMAND, SUPPLIES_PASSWORD},
    worker::LoginState,
};
use dm_worker_core::context::Process;
use tokio::sync::watch;
use tonic::Request;

use crate::resumes::command_id;

/// Returns the operator's command for which the leader sends `request`, or `None` if the leader acts by itself.
pub(super) fn command_of<T>(request: &Request<T>) -> Option<Command> {
    let metadata = request.metadata();
    let id = command_id(metadata.get(COMMAND)?.as_bytes());
    Some(Command {
        id,
        supplies_password: metadata.get(SUPPLIES_PASSWORD).is_some_and(|value| value == "true"),
    })
}

/// The exchange of [`LoginState`] in one session.
pub(super) struct LoginExchange {
    changes: watch::Receiver<()>,
    sent: LoginState,
    /// Leaders of earlier versions grant no turns, so logins must not wait for them.
    grants_turns: bool,
}

impl LoginExchange {
    pub(super) fn new() -> Self {
        // A new leader learns the records from the workers.
        let mut changes = lockout::subscribe();
        changes.mark_changed();
        Self { changes, sent: LoginState::default(), grants_turns: false }
    }

    /// Handles the field `logins` of each message of the leader.
    pub(super) fn receive(&mut self, process: &Process, logins: Option<LoginState>) {
        self.grants_turns |= logins.is_some();
        if self.grants_turns {
            lockout::record_leader_contact();
        }
        if let Some(logins) = logins {
            process.login_limits.merge(logins);
        }
    }

    /// Waits until the leader has to be told something. Cancelling the wait loses nothing.
    pub(super) async fn next_message(&mut self, process: &Process) -> LoginState {
        loop {
            // The sender is static, so the channel never closes.
            let _ = self.changes.changed().await;
            let current = process.login_limits.current();
            if current != self.sent {
                self.sent.clone_from(&current);
                return current;
            }
        }
    }
}
