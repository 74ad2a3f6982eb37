//! Marks the logins that an operator has asked for. The operator may just have repaired the account, so these logins
//! may try a refused password again.

use std::{cell::RefCell, collections::BTreeSet};

use super::fingerprint;
use crate::{Account, Password};

/// A command of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Command {
    /// The same on all workers that the command reaches.
    pub id: u64,
    /// Whether the operator has given the password with this command. Only such a command may risk the lock.
    pub supplies_password: bool,
}

struct Scope {
    command: Option<Command>,
    /// The accounts and password fingerprints that the scope has tried. A resumed subtask keeps its scope for as long as
    /// it runs, and its later logins are not the operator's.
    tried: RefCell<BTreeSet<(String, u32)>>,
}

tokio::task_local! {
    static SCOPE: Scope;
}

/// Runs `work`, whose first login to each account counts as a part of `command`. Tasks that it spawns are not included.
pub fn as_command<F: Future>(command: Option<Command>, work: F) -> impl Future<Output = F::Output> {
    SCOPE.scope(Scope { command, tried: RefCell::default() }, work)
}

/// Returns whether the current login is part of a command that has not yet tried `password`.
pub fn is_requested_by_command(account: Account<'_>, password: &Password) -> bool {
    current(&account.to_string(), fingerprint(account, password)).is_some()
}

/// Returns the current command, unless it has already tried this password.
pub(super) fn current(account: &str, fingerprint: u32) -> Option<Command> {
    let unused = |scope: &Scope| {
        let is_tried = scope.tried.borrow().contains(&(account.to_owned(), fingerprint));
        if is_tried { None } else { scope.command }
    };
    SCOPE.try_with(unused).ok().flatten()
}

pub(super) fn record_attempt(account: &str, fingerprint: u32) {
    // Outside of a scope, there is nothing to record.
    let _ = SCOPE.try_with(|scope| {
        if scope.command.is_some() {
            scope.tried.borrow_mut().insert((account.to_owned(), fingerprint));
        }
    });
}
