//! Hooks for a simulated target, which receives the protocol's real SQL and responds like a server.
use std::{io, sync::OnceLock};

use futures::future::BoxFuture;
use mysql_async::{Row, ServerError, Value};

use crate::spec::TargetSpec;

/// The response to one request.
#[derive(Debug, Default)]
pub struct Reply {
    /// The matched rows and the warning count of each successful statement.
    pub answers: Vec<(u64, u64)>,
    /// The result set of each successful statement.
    pub rows: Vec<Vec<Vec<Value>>>,
    /// The number and message of the error that aborted the request.
    pub error: Option<(u16, String)>,
}

impl Reply {
    pub(crate) fn server_error(&self) -> Option<ServerError> {
        self.error.clone().map(|(code, message)| ServerError { code, message, state: "HY000".to_owned() })
    }

    pub(crate) fn replies(self) -> Vec<dm_dial::RowsOrError> {
        let refusal = self.server_error().map(Err);
        self.rows.into_iter().map(|rows| Ok(rows.into_iter().map(row).collect())).chain(refusal).collect()
    }
}

fn row(values: Vec<Value>) -> Row {
    let column = mysql_common::packets::Column::new(mysql_async::consts::ColumnType::MYSQL_TYPE_VAR_STRING);
    let columns = vec![column; values.len()];
    mysql_common::row::new_row(values, columns.into())
}

/// One connection to a simulated target; dropping it closes it.
pub trait Session: Send + Sync {
    /// Sends a text of one or more statements and waits for the reply.
    fn query<'a>(&'a mut self, sql: &'a [u8]) -> BoxFuture<'a, io::Result<Reply>>;
}

/// A connection attempt in progress.
pub type Connecting = BoxFuture<'static, io::Result<Box<dyn Session>>>;

/// What a simulation provides.
#[derive(Clone, Copy)]
pub struct Target {
    /// Connects to `host:port`.
    pub connect: fn(String) -> Connecting,
    /// Modifies a specification, to set test switches.
    pub adjust: fn(&mut TargetSpec),
}

static TARGET: OnceLock<Target> = OnceLock::new();

/// Replaces all targets of this process with the simulated `target`.
pub fn install(target: Target) {
    // A process runs one simulation, so the first installation wins.
    let _ = TARGET.set(target);
}

/// Lets the installed simulation, if any, modify `spec`.
pub fn adjust(spec: &mut TargetSpec) {
    if let Some(target) = TARGET.get() {
        (target.adjust)(spec);
    }
}

pub(crate) fn is_installed() -> bool {
    TARGET.get().is_some()
}

pub(crate) fn connect(spec: &TargetSpec) -> Option<Connecting> {
    let target = TARGET.get()?;
    Some((target.connect)(format!("{}:{}", spec.address.host, spec.address.port)))
}
