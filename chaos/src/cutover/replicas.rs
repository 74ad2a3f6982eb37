//! A replica, a moving address and a second application on one side of the migration.
use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Database, Proxy};
use mysql_async::{Conn, prelude::Queryable as _};
use tokio::{sync::Mutex, task::JoinSet, time::sleep};

use super::schedule::Failover;

const BYSTANDER_INTERVAL: Duration = Duration::from_millis(20);

/// An application whose database stays, and whose account may write to every database.
struct Bystander {
    conn: Conn,
    error: Option<mysql_async::Error>,
}

/// What surrounds one side's primary.
pub(super) struct ReplicaSet {
    /// Leads new connections to the primary, as a DNS name does.
    pub address: Proxy,
    replica: Database,
    /// The replica after the next failover. A demoted primary cannot take that part, because the task's privileged
    /// account may have written to it.
    spare: Option<Database>,
    demoted: Option<Database>,
    bystander: Arc<Mutex<Bystander>>,
    _writer: JoinSet<()>,
}

impl ReplicaSet {
    pub(super) async fn start(primary: &mut Database) -> Result<Self> {
        let account = format!("CREATE USER crm IDENTIFIED BY '{}'", primary.password());
        let table = "CREATE TABLE crm.visits (id INT PRIMARY KEY, n BIGINT)";
        primary
            .run(&[
                "CREATE DATABASE crm",
                table,
                "INSERT INTO crm.visits VALUES (1, 0)",
                &account,
                "GRANT SELECT, UPDATE ON *.* TO crm",
            ])
            .await?;

        let replica = primary.start_replica().await?;
        let bystander = Arc::new(Mutex::new(Bystander { conn: login(primary).await?, error: None }));
        let mut writer = JoinSet::new();
        writer.spawn(keep_writing(Arc::clone(&bystander)));
        Ok(Self {
            address: Proxy::start(primary.port()).await?,
            replica,
            spare: None,
            demoted: None,
            bystander,
            _writer: writer,
        })
    }

    /// Does the slow part of the next failover.
    pub(super) async fn prepare_failover(&mut self, primary: &Database) -> Result<()> {
        if self.spare.is_none() {
            self.replica.run_on_replica("STOP REPLICA").await?;
            self.replica.run_on_replica("RESET REPLICA ALL").await?;
            self.spare = Some(self.replica.start_replica().await?);
            self.replica.run(&["SET GLOBAL read_only = ON"]).await?;
            self.replica.replicate_from(primary).await?;
        }
        Ok(())
    }

    /// Replaces `primary` with its replica. The failover itself loses none of the applications' writes.
    pub(super) async fn fail_over(&mut self, primary: &mut Database, kind: Failover) -> Result<()> {
        self.prepare_failover(primary).await?;
        let mut bystander = self.bystander.lock().await;
        if kind == Failover::Crash {
            self.address.cut();
        }
        primary.fail_over_to(&self.replica).await?;

        // Replicated events do not run until they are enabled on the promoted server.
        let enabled = "SELECT EVENT_NAME FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'";
        for event in primary.conn().await?.query::<String, _>(enabled).await? {
            self.replica
                .run(&["SET sql_log_bin = 0", &format!("ALTER DEFINER = owner EVENT shop.{event} ENABLE")])
                .await?;
        }

        let promoted = std::mem::replace(&mut self.replica, self.spare.take().context("no spare replica")?);
        let previous_primary = std::mem::replace(primary, promoted);
        let demoted = self.demoted.insert(previous_primary);
        match kind {
            Failover::Crash => demoted.kill9()?,
            Failover::Swap => demoted.replicate_from(primary).await?,
            Failover::Detach => {}
        }

        self.address.redirect(primary.port());
        self.address.heal();
        bystander.conn = login(primary).await?;
        Ok(())
    }

    /// Fails if the bystander has had an error, or cannot log in or write now.
    pub(super) async fn check_bystander(&self, primary: &Database) -> Result<()> {
        let error = self.bystander.lock().await.error.take();
        ensure!(error.is_none(), "{error:?}");
        Ok(write(&mut login(primary).await?).await?)
    }
}

async fn login(server: &Database) -> mysql_async::Result<Conn> {
    Conn::new(server.opts_for("crm", server.password())).await
}

async fn write(conn: &mut Conn) -> mysql_async::Result<()> {
    conn.query_drop("UPDATE crm.visits SET n = n + 1").await
}

async fn keep_writing(bystander: Arc<Mutex<Bystander>>) {
    loop {
        sleep(BYSTANDER_INTERVAL).await;
        let mut bystander = bystander.lock().await;
        if let Err(error) = write(&mut bystander.conn).await {
            bystander.error.get_or_insert(error);
        }
    }
}
