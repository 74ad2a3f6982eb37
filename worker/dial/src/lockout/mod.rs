//! Keeps refused logins from locking an account (docs/internals/decisions/040-failed-logins.md).
//!
//! A server with a lockout policy counts an account's consecutive failed logins, from whichever client they come. So
//! the logins of such an account run one at a time in the whole cluster, and each first consults the outcomes of the
//! previous ones. The logins of other accounts pass without waiting.

mod account;
mod cluster;
mod command;
mod gate;
mod policy;
mod record;

pub use cluster::{
    SharedAccount, merge_from_leader, record_leader_contact, set_worker_name, shared_accounts, subscribe,
};
pub use command::{Command, as_command, is_requested_by_command};
pub use gate::timeout_login;
pub use record::{LockoutRecord, Refusal};

pub(crate) use account::{AccountGate, Route, fingerprint};
pub(crate) use gate::pass;
pub(crate) use policy::{MAX_PASSWORD_ERRORS, Policy, SHOW_ACCOUNT};
