//! Opens database connections, and implements the TLS upgrade of the MySQL protocol for the replication
//! client and the SQL driver.
//!
//! A caller that requests TLS gets a TLS connection or an error, never a plaintext connection.

mod error;
mod outcome;
mod packet;
mod query;
mod relay;
mod server_identity;
mod session;
mod several;
mod sha256;
mod signature;
mod sql;
mod tls;

pub use error::DialError;
pub use outcome::{Outcome, is_time_limit, is_too_large, outcome};
pub use query::Query;
pub use server_identity::ServerIdentity;
pub use session::{Session, Unpinned, open, pinned_value};
pub use several::{Reply, until_refused};
pub use sha256::{PLUGIN as SHA256_PASSWORD, encrypted};
pub use sql::connect;
pub use tls::{Tls, request, upgrade};
pub use tokio_rustls::client::TlsStream;
