//! The one path of all logins, for SQL and for the binlog. It chooses the password, and sees whether the server has
//! refused it.

use std::fmt;

use crate::{
    Account, Password, PasswordError, PasswordSource,
    error_number::{ER_ACCESS_DENIED_ERROR, ER_ACCESS_DENIED_NO_PASSWORD_ERROR},
};

/// How many passwords of a provider one login tries: the remembered one, a new one, and the previous one. Without a
/// limit, a provider that signs a new token on each request would keep a refused login going.
const MAX_PASSWORDS_PER_LOGIN: usize = 3;

/// The error of a client that logs in.
pub trait LoginError: fmt::Display + From<PasswordError> {
    /// Returns the error number, if the server has returned the error.
    fn server_error(&self) -> Option<u16>;

    /// Returns whether the server has refused the password. It reports a missing client certificate in the same way.
    fn is_refusal(&self) -> bool {
        matches!(self.server_error(), Some(ER_ACCESS_DENIED_ERROR | ER_ACCESS_DENIED_NO_PASSWORD_ERROR))
    }
}

impl LoginError for mysql_async::Error {
    fn server_error(&self) -> Option<u16> {
        match self {
            Self::Server(error) => Some(error.code),
            _ => None,
        }
    }
}

/// Logs in to `account`. `attempt` connects and authenticates once, with the password that it is given. After a
/// refusal, a provider is asked for another password.
///
/// # Errors
/// Returns the error of the last attempt. If the server refuses the passwords of a provider, the error is
/// [`PasswordError::Refused`], which callers retry. The caller must apply a timeout.
pub async fn log_in<T, E, Attempt>(
    account: Account<'_>,
    source: &PasswordSource,
    attempt: impl Fn(Password) -> Attempt,
) -> Result<T, E>
where
    E: LoginError,
    Attempt: Future<Output = Result<T, E>>,
{
    let provider = match source {
        PasswordSource::Fixed(password) => return try_password(account, password, &attempt).await,
        PasswordSource::Provider(provider) => provider,
    };

    let mut refused = Vec::new();
    loop {
        let password = provider.password(account, &refused).await?;
        let refusal = match try_password(account, &password, &attempt).await {
            Ok(connection) => {
                provider.record_accepted(&password);
                return Ok(connection);
            }
            Err(error) if error.is_refusal() => error.to_string(),
            Err(error) => return Err(error),
        };

        provider.record_refused(&password, &refusal);
        refused.push(password);
        if refused.len() == MAX_PASSWORDS_PER_LOGIN {
            return Err(PasswordError::Refused(refusal).into());
        }
    }
}

/// Sends one password to the server. Every login of the process passes through this function.
async fn try_password<T, E, Attempt>(
    account: Account<'_>,
    password: &Password,
    attempt: &impl Fn(Password) -> Attempt,
) -> Result<T, E>
where
    E: LoginError,
    Attempt: Future<Output = Result<T, E>>,
{
    let result = attempt(password.clone()).await;
    if result.as_ref().is_err_and(E::is_refusal) {
        tracing::debug!(%account, "the server has refused the password");
    }
    result
}
