//! A stand-in for TiDB: a proxy in front of a real MySQL server that imitates the TiDB behaviours listed in
//! [`Switch`]. It has its own SQL lexer, so that it shares no bugs with the product.

mod alter;
mod cascades;
mod charsets;
mod enum_columns;
mod generated_columns;
mod numbers;
mod rewrite;
mod session;
mod state;
mod statement;
mod switch;
mod wire;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};

pub use self::state::Job;
use self::state::Shared;
pub use self::switch::Switch;

/// A TiDB stand-in on a free port of 127.0.0.1, which uses the accounts of the MySQL server behind it. It
/// stops when dropped.
#[derive(Debug)]
pub struct StandIn {
    port: u16,
    shared: Arc<Shared>,
    acceptor: JoinHandle<()>,
}

impl StandIn {
    /// Starts a stand-in with the given behaviours in front of the MySQL server on `mysql_port`.
    pub async fn start(mysql_port: u16, switches: &[Switch]) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let shared = Arc::new(Shared::default());
        shared.lock().switches = switches.iter().copied().collect();
        let state = Arc::clone(&shared);
        let acceptor = tokio::spawn(async move {
            // Aborting this task drops the set, which closes every connection.
            let mut sessions = JoinSet::new();
            loop {
                tokio::select! {
                    accepted = listener.accept() => match accepted {
                        Ok((client, _)) => drop(sessions.spawn(session::serve(client, mysql_port, Arc::clone(&state)))),
                        Err(e) => eprintln!("the TiDB stand-in cannot accept a connection: {e}"),
                    },
                    // A session that ends with an error closes its connection, which its client sees.
                    Some(_) = sessions.join_next() => {}
                }
            }
        });
        Ok(Self { port, shared, acceptor })
    }

    /// Returns the port on which the stand-in listens.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Turns a TiDB behaviour on or off, starting with the next statement.
    pub fn set(&self, switch: Switch, on: bool) {
        let switches = &mut self.shared.lock().switches;
        if on {
            switches.insert(switch)
        } else {
            switches.remove(&switch)
        };
    }

    /// Returns how often a switch has changed what MySQL would have done.
    pub fn hits(&self, switch: Switch) -> u64 {
        self.shared.lock().hits.get(&switch).copied().unwrap_or(0)
    }

    /// Delays each request by `round_trip`, to simulate a distant server.
    pub fn delay(&self, round_trip: Duration) {
        self.shared.lock().delay = round_trip;
    }

    /// Makes every login fail with error 1105 while `on` is true, like a TiProxy that has no TiDB server.
    pub fn refuse_logins(&self, on: bool) {
        self.shared.lock().refuses_logins = on;
    }

    /// Returns the number of logins that [`Self::refuse_logins`] has rejected.
    pub fn refused_logins(&self) -> u64 {
        self.shared.lock().refused_logins
    }

    /// Returns all DDL jobs so far, oldest first.
    pub fn jobs(&self) -> Vec<Job> {
        self.shared.lock().jobs.clone()
    }

    /// Keeps the next DDL job that contains `text` in the state `running`, without executing it, until
    /// [`Self::release`].
    pub fn hold_job(&self, text: &str) {
        self.shared.lock().hold_job = Some(text.to_owned());
    }

    /// Holds back the next statement that contains the space-separated tokens in `text` until
    /// [`Self::release`], as if it were still in transit.
    pub fn hold_statement(&self, text: &str) {
        self.shared.lock().hold_statement = Some(text.to_owned());
    }

    /// Rejects the next statement that contains the space-separated tokens in `text` with error 1105, as TiDB does
    /// while PD changes its leader. If `executes` is true, the statement takes effect nevertheless.
    pub fn fail_statement(&self, text: &str, executes: bool) {
        self.shared.lock().failing_statement = Some((text.to_owned(), executes));
    }

    /// Rejects every statement with these tokens with error 1105, until it is called with `None`.
    pub fn keep_failing(&self, text: Option<&str>) {
        self.shared.lock().lasting_failure = text.map(str::to_owned);
    }

    /// Returns whether the statement that [`Self::fail_statement`] waits for has arrived.
    pub fn has_failed_statement(&self) -> bool {
        self.shared.lock().failing_statement.is_none()
    }

    /// Returns whether a job or statement is currently held.
    pub fn is_holding(&self) -> bool {
        self.shared.released.receiver_count() > 0
    }

    /// Lets the held jobs and statements continue.
    pub fn release(&self) {
        self.shared.released.send_replace(());
    }

    /// Closes every connection, as KILL does.
    pub fn kill_all(&self) {
        self.shared.lock().sessions.values().for_each(|killed| _ = killed.send_replace(true));
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.acceptor.abort();
    }
}
