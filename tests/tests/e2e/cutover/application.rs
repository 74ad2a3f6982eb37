//! An application with a trigger, a view, a definer's procedure and an event, and a client that tries both servers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{Database, wait_until};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::commands::TIMEOUT;

pub(crate) const PASSWORD: &str = "application-secret";
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// `app` writes directly, `caller` only through a procedure, and `reader` not at all.
pub(crate) async fn install(server: &Database) -> Result<()> {
    for user in ["owner", "app", "caller", "reader"] {
        server.run(&[&format!("CREATE USER {user} IDENTIFIED BY '{PASSWORD}'")]).await?;
    }
    server
        .run(&[
            "CREATE DATABASE shop CHARACTER SET utf8mb4",
            "USE shop",
            "CREATE TABLE orders (id INT AUTO_INCREMENT PRIMARY KEY, token INT NOT NULL UNIQUE)",
            "CREATE TABLE history (id INT AUTO_INCREMENT PRIMARY KEY, token INT NOT NULL)",
            "CREATE TABLE invoices (id INT AUTO_INCREMENT PRIMARY KEY)",
            "CREATE TABLE ticks (id INT AUTO_INCREMENT PRIMARY KEY)",
            "GRANT SELECT, INSERT, TRIGGER, EVENT, EXECUTE ON shop.* TO owner",
            "CREATE DEFINER = owner TRIGGER record AFTER INSERT ON orders FOR EACH ROW INSERT INTO history (token) VALUES (NEW.token)",
            "CREATE DEFINER = owner VIEW totals AS SELECT COUNT(*) AS n FROM orders",
            "CREATE DEFINER = owner PROCEDURE place(t INT) INSERT INTO orders (token) VALUES (t)",
            "CREATE DEFINER = owner EVENT tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO ticks VALUES ()",
            "GRANT SELECT, INSERT, UPDATE, DELETE ON shop.* TO app",
            "GRANT EXECUTE ON PROCEDURE shop.place TO caller",
            "GRANT SELECT ON shop.orders TO reader",
        ])
        .await
}

pub(crate) async fn login(server: &Database, user: &str) -> mysql_async::Result<Conn> {
    Conn::new(server.opts_for(user, PASSWORD)).await
}

/// Returns whether `app` can log in and run a write. The write matches no row.
pub(crate) async fn is_writable(server: &Database) -> bool {
    let Ok(mut conn) = login(server, "app").await else { return false };
    conn.query_drop("DELETE FROM shop.orders WHERE id < 0").await.is_ok()
}

/// Returns the number of triggers and of enabled events in `shop`.
pub(crate) async fn automation(server: &Database) -> Result<(u32, u32)> {
    let triggers = "SELECT COUNT(*) FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = 'shop'";
    let events =
        "SELECT COUNT(*) FROM information_schema.EVENTS WHERE STATUS = 'ENABLED' AND DEFINER = 'owner@%'";
    Ok((server.value(triggers).await?, server.value(events).await?))
}

/// Places orders, and changes to the other server after any error.
pub(crate) struct Client {
    /// The token of each acknowledged order, with the port of the server that took it.
    acknowledged: Arc<Mutex<Vec<(u32, u16)>>>,
    task: JoinHandle<()>,
}

impl Client {
    pub(crate) fn start(source: &Database, target: &Database) -> Self {
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let servers = [source, target].map(|server| server.opts_for("caller", PASSWORD));
        Self { task: tokio::spawn(place_orders(servers, Arc::clone(&acknowledged))), acknowledged }
    }

    /// Waits until `server` has taken further orders.
    pub(crate) async fn wait_for_orders_on(&self, server: &Database) -> Result<()> {
        let count = || self.acknowledged.lock().iter().filter(|(_, port)| *port == server.port()).count();
        let before = count();
        wait_until(TIMEOUT, "orders", async || Ok(count() > before + 5)).await
    }

    /// Stops the client, and checks that `server` has every acknowledged order, each with one row from the trigger.
    pub(crate) async fn stop_and_verify(self, server: &Database) -> Result<()> {
        self.task.abort();
        let acknowledged = self.acknowledged.lock().clone();
        let sql = "SELECT token FROM shop.orders JOIN shop.history USING (token) GROUP BY token HAVING COUNT(*) = 1";
        let found: BTreeSet<u32> = server.conn().await?.query(sql).await?.into_iter().collect();
        let wrong: Vec<_> = acknowledged.iter().filter(|(token, _)| !found.contains(token)).collect();
        ensure!(
            !acknowledged.is_empty() && wrong.is_empty(),
            "orders that are lost or not recorded once: {wrong:?}"
        );
        Ok(())
    }
}

async fn place_orders(servers: [Opts; 2], acknowledged: Arc<Mutex<Vec<(u32, u16)>>>) {
    let mut tokens = 1..;
    for server in servers.iter().cycle() {
        tokio::time::sleep(WRITE_INTERVAL).await;
        let Ok(mut conn) = Conn::new(server.clone()).await else { continue };
        while let Some(token) = tokens.next()
            && conn.query_drop(format!("CALL shop.place({token})")).await.is_ok()
        {
            acknowledged.lock().push((token, server.tcp_port()));
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    }
}
