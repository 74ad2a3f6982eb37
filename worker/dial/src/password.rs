//! Passwords, and the places that they come from.

use std::{fmt, sync::Arc};

use futures::future::BoxFuture;

/// A password that does not appear in logs and errors.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Password(String);

impl Password {
    /// Wraps a password.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the plaintext. Never log the result.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns the plaintext as the authentication plugins need it.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// The server and the user name of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Account<'a> {
    /// Host name, IP address, or the path of a Unix socket.
    pub host: &'a str,
    /// TCP port.
    pub port: u16,
    /// User name.
    pub user: &'a str,
}

impl fmt::Display for Account<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}", self.user, self.host, self.port)
    }
}

/// Where a login gets its password.
#[derive(Clone, Debug)]
pub enum PasswordSource {
    /// The password of a source or task file.
    Fixed(Password),
    /// A password that may change at any time.
    Provider(Arc<dyn PasswordProvider>),
}

impl Default for PasswordSource {
    fn default() -> Self {
        Self::Fixed(Password::default())
    }
}

impl From<&str> for PasswordSource {
    fn from(text: &str) -> Self {
        Self::Fixed(Password::new(text))
    }
}

/// Supplies passwords that change while the process runs.
pub trait PasswordProvider: fmt::Debug + Send + Sync {
    /// Returns the password to send to `account`. It is none of `refused`, which the server has refused earlier in this
    /// login. The caller may drop the future.
    fn password<'a>(
        &'a self,
        account: Account<'a>,
        refused: &'a [Password],
    ) -> BoxFuture<'a, Result<Password, PasswordError>>;

    /// Records that the server has accepted `password`.
    fn record_accepted(&self, password: &Password);

    /// Records that the server has refused `password` with the message `refusal`.
    fn record_refused(&self, password: &Password, refusal: &str);
}

/// Why a [`PasswordProvider`] has no password for a login. The messages never contain a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// The provider cannot get the password now. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The server refuses the provider's password. A retry succeeds once a rotation has reached both of them.
    #[error("{0}")]
    Refused(String),
    /// The provider's password must not be sent to this account.
    #[error("{0}")]
    Forbidden(String),
}

impl From<PasswordError> for mysql_async::Error {
    fn from(error: PasswordError) -> Self {
        Self::Other(Box::new(error))
    }
}

impl PasswordError {
    /// Returns the provider's error if it is the cause of the driver's `error`.
    pub fn find(error: &mysql_async::Error) -> Option<&Self> {
        match error {
            mysql_async::Error::Other(cause) => cause.downcast_ref(),
            _ => None,
        }
    }
}
