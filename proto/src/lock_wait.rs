//! Describes a lock wait on the target for users.
use crate::{
    error::{Code, Error},
    pb::{BlockingSession, LockWait},
};

impl LockWait {
    /// Returns the wait as an error that names the lock and its holders, and advises how to release the lock.
    pub fn to_error(&self) -> Error {
        let Self { table, lock, seconds, .. } = self;
        let object = if table.is_empty() { String::new() } else { format!(" on {table}") };
        let holds = if self.sessions_guessed { "may hold" } else { "holds" };
        let describe = |BlockingSession { id, account, state, seconds }: &BlockingSession| {
            format!("session {id} of {account} {holds} the lock ({state}, {seconds} s)")
        };

        let kill = self.kill_advice();
        let mut sentences =
            vec![kill.as_str(), self.unknown_reason.as_str(), Code::TargetLocked.entry().workaround];
        sentences.retain(|sentence| !sentence.is_empty());

        Code::TargetLocked
            .error(format!("the task has waited {seconds} s for a {lock}{object}"))
            .with_cause(self.sessions.iter().map(describe).collect::<Vec<_>>().join("; "))
            .with_workaround(sentences.join(" "))
    }

    fn kill_advice(&self) -> String {
        let kills: Vec<String> =
            self.sessions.iter().map(|session| format!("KILL {};", session.id)).collect();
        let Some(kill) = kills.first() else { return String::new() };

        if self.sessions_guessed {
            format!(
                "The listed sessions are only candidates. If you have confirmed that the first one holds the lock, \
                 run \"{kill}\" on the target, which rolls back its transaction."
            )
        } else {
            format!(
                "Let the blocking session finish, or run \"{}\" on the target, which rolls back its transaction.",
                kills.join(" ")
            )
        }
    }
}
