#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod compression;
mod error;
mod error_class;
pub mod error_number;
mod forward;
mod greeting;
mod known_variables;
pub mod lockout;
mod login;
mod multi_statement;
mod packet;
mod password;
mod product;
mod proxy;
mod query;
mod refused;
mod replaced;
mod server_identity;
mod session;
mod sha256;
mod signature;
mod sql;
mod tls;

pub use compression::{Algorithm as CompressionAlgorithm, CompressedProtocol};
pub use error::{CLEARTEXT_PLUGIN, DialError};
pub use error_class::{
    ServerErrorClass, classify_server_error, is_statement_timeout, is_transaction_too_large,
    is_unclassified_error,
};
pub use greeting::{Greeting, split_at_nul};
pub use login::{ACCESS_DENIED_STATE, LoginError, is_login_error, log_in};
pub use multi_statement::{RowsOrError, query_until_error};
pub use password::{Account, Password, PasswordError, PasswordProvider, PasswordSource};
pub use product::Product;
pub use query::Query;
pub use refused::RefusalWatch;
pub use replaced::{PasswordReplacement, current_password, without_replacements};
pub use server_identity::ServerIdentity;
pub use session::{Session, UnpinnedVariable, open, pinned_value};
pub use sha256::{PLUGIN as SHA256_PASSWORD, encrypt_password};
pub use sql::{connect, socket_path};
pub use tls::{Tls, prepare_ssl_request, upgrade_to_tls};
pub use tokio_rustls::client::TlsStream;
