//! The one path of all logins, for SQL and for the binlog. It chooses the password, and sees whether the server has
//! refused it.

use std::fmt;

use mysql_async::ServerError;

use crate::{
    Account, DialError, Password, PasswordError, PasswordSource,
    error_number::{
        ER_ACCESS_DENIED_ERROR, ER_ACCESS_DENIED_NO_PASSWORD_ERROR, ER_ACCOUNT_HAS_BEEN_LOCKED,
        ER_HOST_NOT_PRIVILEGED, ER_MUST_CHANGE_PASSWORD, ER_MUST_CHANGE_PASSWORD_LOGIN,
        ER_USER_ACCESS_DENIED_FOR_USER_ACCOUNT_BLOCKED_BY_PASSWORD_LOCK, MARIADB_ACCOUNT_HAS_BEEN_LOCKED,
        MARIADB_USER_IS_BLOCKED,
    },
    lockout, refused, replaced,
};

/// The SQLSTATE of a refused login.
pub const ACCESS_DENIED_STATE: &str = "28000";
/// The errors with which a server refuses a password.
const PASSWORD_ERRORS: [u16; 2] = [ER_ACCESS_DENIED_ERROR, ER_ACCESS_DENIED_NO_PASSWORD_ERROR];
/// The errors with which a server refuses an account, whatever the password.
const ACCOUNT_ERRORS: [u16; 7] = [
    ER_HOST_NOT_PRIVILEGED,
    ER_MUST_CHANGE_PASSWORD,
    ER_MUST_CHANGE_PASSWORD_LOGIN,
    ER_ACCOUNT_HAS_BEEN_LOCKED,
    ER_USER_ACCESS_DENIED_FOR_USER_ACCOUNT_BLOCKED_BY_PASSWORD_LOCK,
    MARIADB_ACCOUNT_HAS_BEEN_LOCKED,
    MARIADB_USER_IS_BLOCKED,
];

/// How many passwords of a provider one login tries: the remembered one, a new one, and the previous one. Without a
/// limit, a provider that signs a new token on each request would keep a refused login going.
const MAX_PASSWORDS_PER_LOGIN: usize = 3;

/// The error of a client that logs in.
pub trait LoginError: fmt::Display + From<PasswordError> + From<DialError> + Send + 'static {
    /// Returns the error number, if the server has returned the error.
    fn server_error(&self) -> Option<u16>;

    /// Returns the server's message, if the server has returned the error.
    fn server_message(&self) -> Option<&str>;

    /// Creates the error of a refused login.
    fn from_server(code: u16, message: String) -> Self;

    /// Returns whether the client has abandoned the login because of the server's authentication plugin. MySQL counts
    /// that as a failed login.
    fn is_plugin_declined(&self) -> bool;

    /// Returns whether the server has refused the password. It reports a missing client certificate in the same way.
    fn is_refusal(&self) -> bool {
        self.server_error().is_some_and(|code| PASSWORD_ERRORS.contains(&code))
    }
}

impl LoginError for mysql_async::Error {
    fn server_error(&self) -> Option<u16> {
        match self {
            Self::Server(error) => Some(error.code),
            _ => None,
        }
    }

    fn server_message(&self) -> Option<&str> {
        match self {
            Self::Server(error) => Some(&error.message),
            _ => None,
        }
    }

    fn from_server(code: u16, message: String) -> Self {
        Self::Server(ServerError { code, message, state: ACCESS_DENIED_STATE.to_owned() })
    }

    fn is_plugin_declined(&self) -> bool {
        matches!(self, Self::Other(cause) if matches!(cause.downcast_ref(), Some(DialError::PluginDeclined(_))))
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
    T: Send + 'static,
    E: LoginError,
    Attempt: Future<Output = Result<T, E>> + Send + 'static,
{
    let source = &replaced::current_source(account, source);

    // A refusal is reported only if no other password of the provider works, so that a rotation causes no report.
    let mut last_refusal = None;
    let result = try_passwords(account, source, attempt, &mut last_refusal).await;
    if result.is_ok() {
        refused::record(account, source, None);
    } else if last_refusal.is_some() {
        refused::record(account, source, last_refusal);
    }
    result
}

/// Returns whether a server's error number means that the account cannot log in.
pub fn is_login_error(code: u16) -> bool {
    PASSWORD_ERRORS.contains(&code) || ACCOUNT_ERRORS.contains(&code)
}

/// Returns the server's error if it means that the account cannot log in.
fn describe_refusal(error: &impl LoginError) -> Option<String> {
    let code = error.server_error()?;
    if !is_login_error(code) {
        return None;
    }
    Some(format!("Error {code}: {}", error.server_message()?))
}

async fn try_passwords<T, E, Attempt>(
    account: Account<'_>,
    source: &PasswordSource,
    attempt: impl Fn(Password) -> Attempt,
    last_refusal: &mut Option<String>,
) -> Result<T, E>
where
    T: Send + 'static,
    E: LoginError,
    Attempt: Future<Output = Result<T, E>> + Send + 'static,
{
    let provider = match source {
        PasswordSource::Fixed(password) => {
            let result = lockout::pass(account, password, false, attempt(password.clone())).await;
            *last_refusal = result.as_ref().err().and_then(describe_refusal);
            return result;
        }
        PasswordSource::Provider(provider) => provider,
    };

    let mut refused = Vec::new();
    loop {
        let password = provider.password(account, &refused).await?;
        let result = lockout::pass(account, &password, true, attempt(password.clone())).await;
        *last_refusal = result.as_ref().err().and_then(describe_refusal);
        let refusal = match result {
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
