//! The commands that show who has access to the cluster, and that revoke keys.

pub(super) mod list_access;
mod members;
pub(super) mod revoke_keys;
