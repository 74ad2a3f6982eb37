//! User-facing errors in DM's format: code, class, scope, level, message, cause and workaround.

mod codes;
mod convert;
mod entry;
mod scope;

pub use codes::Code;
pub use entry::Entry;
pub use scope::{Level, Scope};

use std::borrow::Cow;
use std::fmt;
use std::ops::{Deref, DerefMut};

use crate::advice::Advice;
pub use crate::advice::{shell_word, with_subtask, with_task};
pub use crate::worker::Verdict;

/// How to merge shards whose keys collide without losing a row.
pub const SHARD_KEY_ADVICE: &str = "Create the target table with an additional column in that key, and fill the column with `extract-table`, \
     `extract-schema` or `extract-source` in the route.";

/// An error in DM's format. `Display` writes `[code=N:class=C:scope=S:level=L], Message: M, RawCause: R,
/// Workaround: W` and omits empty parts.
///
/// Never put a secret into `message` or `raw_cause`: both are logged and sent to operators.
///
/// The fields are boxed in [`Details`] to keep `Result` small, and are accessible through `Deref`.
#[derive(Clone, PartialEq, Eq)]
pub struct Error(Box<Details>);

/// The fields of an [`Error`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Details {
    /// The five-digit error code. Codes from 51000 are specific to raft-dm.
    pub code: i32,
    /// The component that reports the error, for example `config` or `sync-unit`.
    pub class: Cow<'static, str>,
    /// `internal`, `upstream`, `downstream` or `not-set`.
    pub scope: Cow<'static, str>,
    /// `low`, `medium` or `high`.
    pub level: Cow<'static, str>,
    /// What failed, and on which object.
    pub message: String,
    /// The text of the innermost error, for example the database server's message.
    pub raw_cause: String,
    /// What the operator should do.
    pub workaround: Advice,
    /// Whether a retry can succeed.
    pub verdict: Verdict,
    /// Whether a file was rejected because its password is the placeholder `******`. DM has no separate code
    /// for this case. The flag is not sent over the wire.
    pub(crate) redacted_password: bool,
}

/// Result with DM's error.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates an error with the default class, scope, level, workaround and verdict of `code`.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        let entry = code.entry();
        Self::from(Details {
            code: entry.number,
            class: entry.class.into(),
            scope: entry.scope.as_str().into(),
            level: entry.level.as_str().into(),
            message: message.into(),
            raw_cause: String::new(),
            workaround: entry.workaround.into(),
            verdict: entry.verdict,
            redacted_password: false,
        })
    }

    /// Sets the underlying cause. If the cause is an [`Error`], use [`Error::caused_by`], which omits its
    /// header.
    #[must_use]
    pub fn with_cause(mut self, cause: impl fmt::Display) -> Self {
        self.raw_cause = cause.to_string();
        self
    }

    /// Sets the cause to the cause of `inner`, or to its message if it has none, as DM does.
    #[must_use]
    pub fn caused_by(mut self, inner: &Error) -> Self {
        self.raw_cause =
            if inner.raw_cause.is_empty() { inner.message.clone() } else { inner.raw_cause.clone() };
        self
    }

    /// Sets whether the error occurred on the source, on the target or internally.
    #[must_use]
    pub fn with_scope(mut self, scope: Scope) -> Self {
        self.scope = scope.as_str().into();
        self
    }

    /// Replaces the code's default workaround with a more specific one.
    #[must_use]
    pub fn with_workaround(mut self, workaround: impl Into<Advice>) -> Self {
        self.workaround = workaround.into();
        self
    }

    /// Overrides the code's default retry verdict.
    #[must_use]
    pub fn with_verdict(mut self, verdict: Verdict) -> Self {
        self.verdict = verdict;
        self
    }

    /// Prefixes the message with `context` and a colon.
    #[must_use]
    pub fn annotate(mut self, context: impl fmt::Display) -> Self {
        self.message = format!("{context}: {}", self.message);
        self
    }

    /// Returns the error's code, or `None` if this version does not know its number.
    pub fn known_code(&self) -> Option<Code> {
        Code::from_number(self.code)
    }

    /// Returns whether the error has this code.
    pub fn is(&self, code: Code) -> bool {
        self.code == code.number()
    }

    /// Returns whether an automatic retry may succeed.
    pub fn retryable(&self) -> bool {
        self.verdict == Verdict::Retryable
    }
}

impl Code {
    /// Creates an error with this code and its defaults.
    pub fn error(self, message: impl Into<String>) -> Error {
        Error::new(self, message)
    }
}

impl From<Details> for Error {
    fn from(details: Details) -> Self {
        Self(Box::new(details))
    }
}

impl Deref for Error {
    type Target = Details;

    fn deref(&self) -> &Details {
        &self.0
    }
}

impl DerefMut for Error {
    fn deref_mut(&mut self) -> &mut Details {
        &mut self.0
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[code={}:class={}:scope={}:level={}]", self.code, self.class, self.scope, self.level)?;
        let parts = [
            ("Message", self.message.as_str()),
            ("RawCause", self.raw_cause.as_str()),
            ("Workaround", self.workaround.as_ref()),
        ];
        for (name, text) in parts.iter().filter(|(_, text)| !text.is_empty()) {
            write!(f, ", {name}: {text}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_uses_dms_format_and_omits_empty_parts() {
        let error = Error::new(Code::DatabaseExecute, "execute statement failed")
            .with_scope(Scope::Downstream)
            .with_cause("Error 1062 (23000): Duplicate entry '1'")
            .with_workaround("");
        assert_eq!(
            error.to_string(),
            "[code=10006:class=database:scope=downstream:level=high], Message: execute statement failed, \
             RawCause: Error 1062 (23000): Duplicate entry '1'"
        );
        assert_eq!(
            Error::new(Code::CtlConnect, "can't connect to a:1")
                .with_cause("context deadline exceeded")
                .to_string(),
            "[code=48001:class=dmctl:scope=internal:level=high], Message: can't connect to a:1, \
             RawCause: context deadline exceeded, Workaround: Please check your network connection."
        );
    }

    #[test]
    fn context_goes_before_the_message_and_the_innermost_text_is_the_cause() {
        let inner = Error::new(Code::DatabaseQuery, "query failed").with_cause("gone");
        let outer = Error::new(Code::CheckOpenDatabase, "no way in").caused_by(&inner).annotate("task t");
        assert_eq!(outer.message, "task t: no way in");
        assert_eq!(outer.raw_cause, "gone");
    }
}
