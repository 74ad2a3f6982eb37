//! A stand-in for TiDB: a proxy in front of a real MySQL that has TiDB's manners, as far as [`Switch`] names them. It reads SQL with a
//! lexer of its own, so that it shares no mistake with the product.

mod alter;
mod cascades;
mod charsets;
mod members;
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

/// Listens on a free port of 127.0.0.1; accounts are those of the MySQL behind it. Ends when dropped.
#[derive(Debug)]
pub struct StandIn {
    port: u16,
    shared: Arc<Shared>,
    acceptor: JoinHandle<()>,
}

impl StandIn {
    /// In front of the MySQL on this port.
    pub async fn start(mysql: u16, switches: &[Switch]) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let shared = Arc::new(Shared::default());
        shared.lock().switches = switches.iter().copied().collect();
        let state = Arc::clone(&shared);
        let acceptor = tokio::spawn(async move {
            // Dropping the set with this task ends every connection.
            let mut sessions = JoinSet::new();
            loop {
                tokio::select! {
                    accepted = listener.accept() => match accepted {
                        Ok((client, _)) => drop(sessions.spawn(session::serve(client, mysql, Arc::clone(&state)))),
                        Err(e) => eprintln!("the stand-in cannot accept: {e}"),
                    },
                    // A session that ends with an error closes its connection, which its client sees.
                    Some(_) = sessions.join_next() => {}
                }
            }
        });
        Ok(Self { port, shared, acceptor })
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// From the next statement on.
    pub fn set(&self, switch: Switch, on: bool) {
        let switches = &mut self.shared.lock().switches;
        if on {
            switches.insert(switch)
        } else {
            switches.remove(&switch)
        };
    }

    /// How often a switch has changed what MySQL would have done.
    pub fn hits(&self, switch: Switch) -> u64 {
        self.shared.lock().hits.get(&switch).copied().unwrap_or(0)
    }

    /// Each packet waits so long, as the round trip to a distant server does.
    pub fn delay(&self, round_trip: Duration) {
        self.shared.lock().delay = round_trip;
    }

    /// While this is on, every login fails with 1105, as it does at a TiProxy that has no TiDB server.
    pub fn refuse_logins(&self, on: bool) {
        self.shared.lock().refuses_logins = on;
    }

    /// The number of logins that [`Self::refuse_logins`] has rejected.
    pub fn refused_logins(&self) -> u64 {
        self.shared.lock().refused_logins
    }

    /// All DDL so far, oldest first.
    pub fn jobs(&self) -> Vec<Job> {
        self.shared.lock().jobs.clone()
    }

    /// The next job with this in its text stays `running`, without an effect, until [`Self::release`].
    pub fn hold_job(&self, text: &str) {
        self.shared.lock().hold_job = Some(text.to_owned());
    }

    /// The next statement with these tokens, given with blanks between them, is not begun until [`Self::release`]: it is still on its way.
    pub fn hold_statement(&self, text: &str) {
        self.shared.lock().hold_statement = Some(text.to_owned());
    }

    /// Whether something is held.
    pub fn holds(&self) -> bool {
        self.shared.released.receiver_count() > 0
    }

    /// Lets what is held go on.
    pub fn release(&self) {
        self.shared.released.send_replace(());
    }

    /// Ends every connection as KILL does.
    pub fn kill_all(&self) {
        self.shared.lock().sessions.values().for_each(|killed| _ = killed.send_replace(true));
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.acceptor.abort();
    }
}
