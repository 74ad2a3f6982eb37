#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod difference;
mod fingerprint;
mod history;
mod ledger;
mod permit;
mod suspicion;

pub use self::{
    difference::{Difference, DifferingRows},
    fingerprint::{DefinitionFingerprint, PrintedDefinition, storage_options},
    history::{OtherOrigins, TargetHistory},
    ledger::{
        ALL_TABLES, Coverage, Ledger, Outcome, Passes, PendingEvents, Shutdown, TableEvent, TableRecord,
        TableResult, TableState,
    },
    permit::{Action, Consent, Obstacle, Permit, TableFacts, action},
    suspicion::{Ownership, RowEffect, Suspicion},
};
