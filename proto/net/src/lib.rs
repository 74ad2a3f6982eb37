#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod access;
mod activity;
mod authentication;
mod bind;
mod budget;
mod caller;
mod certificate;
mod connection;
mod connector;
mod credentials;
mod error_chain;
mod expiry;
mod facts;
mod host_names;
mod join_token;
mod listener;
mod log_throttle;
mod masked_responses;
mod probes;
mod rejection;
mod requests;
mod revocation;
mod security;
mod serve;
#[cfg(feature = "simulation")]
pub mod simulation;
mod slots;
mod survey;
mod tls_context;
mod tls_error;
mod token_handshake;
mod unknown_path;
mod verifier;
mod wire;
mod worker_only;

pub use authentication::Authentication;
pub use bind::bind;
pub use budget::{MAX_REQUEST_BYTES, RequestBudget};
pub use caller::{Caller, Peer, PeerIdentity};
pub use certificate::Subject;
pub use connection::Connection;
pub use error_chain::{format_error_chain, is_connection_refused, is_handshake_failure};
pub use facts::process_facts;
pub use host_names::{HostNames, is_own_host};
pub use listener::Listener;
pub use log_throttle::should_log;
pub use masked_responses::{mask_json, mask_response};
pub use probes::with_probes;
pub use rejection::reject_request;
pub use requests::track_request;
pub use revocation::certificate_keys;
pub use security::{CertificateStatus, Security};
pub use serve::serve;
pub use survey::{MasterSurvey, SurveyedMaster};
pub use tls_context::verify_certificate;
pub use unknown_path::unknown_path;
pub use worker_only::ExpectedWorker;

/// Returns whether this process runs in a simulated network, which is possible only in a build for tests.
pub fn is_simulated() -> bool {
    #[cfg(feature = "simulation")]
    return simulation::installed().is_some();
    #[cfg(not(feature = "simulation"))]
    false
}
