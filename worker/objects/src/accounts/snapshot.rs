//! Everything that a comparison of accounts knows about the source and the target.
use std::collections::{BTreeMap, BTreeSet};

use super::{
    Account, catalog::AccountCatalog, ledger::AccountLedger, routing::GrantRouter, selection::WantedAccount,
};

/// The accounts of both servers at one time.
pub(super) struct AccountSnapshot {
    pub source_id: String,
    pub source: AccountCatalog,
    pub target: AccountCatalog,
    pub ledger: AccountLedger,
    pub router: GrantRouter,
    pub wanted: BTreeMap<Account, WantedAccount>,
    pub definers: BTreeSet<Account>,
    /// A switch has started the subtask, so the target has been in charge before.
    pub is_after_switch: bool,
}
