//! What a person says of single events.
pub(super) mod edit;
pub(super) mod execute;
pub mod pending;
pub(super) mod stop;
