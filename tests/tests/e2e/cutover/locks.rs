//! The DDL of a switch deadlocks neither with itself nor with the application.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Result, ensure};
use dm_tests::{Pair, WriteId, Writer, Writers, pairs};
use mysql_async::{Conn, Error, prelude::Queryable};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    application::login,
    commands::{CutoverCommands, between, with_migration},
};

/// MySQL 8 also locks the parents and the children of an altered table, and here all tables are related.
#[tokio::test]
async fn counters_of_related_tables_are_raised() -> Result<()> {
    const TABLES: usize = 24;
    with_migration(between(pairs::MARIADB_TO_80), async |m| {
        m.grant_everything().await?;
        let mut source = m.source.conn().await?;
        for n in 0..TABLES {
            let keys = String::from_iter(
                (0..n).map(|parent| format!(", FOREIGN KEY (p) REFERENCES shop.t{parent} (id)")),
            );
            source
                .query_drop(format!(
                    "CREATE TABLE shop.t{n} (id INT AUTO_INCREMENT PRIMARY KEY, p INT{keys})"
                ))
                .await?;
        }
        m.start_task().await?;
        let inserts = String::from_iter((0..TABLES).map(|n| format!("INSERT INTO shop.t{n} VALUES ();")));
        let mut roll_back = async || Ok(source.query_drop(format!("BEGIN; {inserts} ROLLBACK")).await?);
        roll_back().await?;
        m.switch_held_at("before_close", &[], roll_back).await?.expect("switched", true)?;
        m.target.run(&[&inserts]).await?;
        for n in 0..TABLES {
            assert_eq!(m.target.value::<u32>(&format!("SELECT id FROM shop.t{n}")).await?, 3);
        }
        Ok(())
    })
    .await
}

/// Reads one of the tables and then writes to it, and counts the transactions that the server rolls back.
struct ReadThenWrite {
    session: Conn,
    tables: u64,
    deadlocks: Arc<AtomicUsize>,
}

impl Writer for ReadThenWrite {
    async fn write(&mut self, id: WriteId) -> Result<bool> {
        let table = format!("shop.t{}", xxh3_64(format!("{id:?}").as_bytes()) % self.tables);
        let read = format!("SELECT MAX(id) FROM {table}");
        let write = format!("INSERT INTO {table} VALUES ()");
        // The application computes something between the read and the write.
        for sql in ["BEGIN", &read, "DO SLEEP(0.05)", &write, "COMMIT"] {
            match self.session.query_drop(sql).await {
                Err(Error::Server(error)) if error.code == 1213 => {
                    self.deadlocks.fetch_add(1, Ordering::Relaxed);
                    return Ok(false);
                }
                outcome => outcome?,
            }
        }
        Ok(true)
    }
}

/// Returns how many transactions on this many tables are rolled back before the pause.
async fn create_barrier_under_transactions(pair: Pair, tables: u64) -> Result<usize> {
    let deadlocks = Arc::new(AtomicUsize::new(0));
    with_migration(between(pair), async |m| {
        m.grant_everything().await?;
        for n in 0..tables {
            m.source.run(&[&format!("CREATE TABLE shop.t{n} LIKE shop.invoices")]).await?;
        }
        m.start_task().await?;
        let mut sessions = Vec::new();
        for _ in 0..8 {
            sessions.push(ReadThenWrite {
                session: login(&m.source, "app").await?,
                tables,
                deadlocks: Arc::clone(&deadlocks),
            });
        }
        let mut writers = Writers::start(Duration::from_millis(1), sessions);
        writers.wait_for_write(200).await?;
        // Nothing shows that this transaction is going to write.
        let mut slow = login(&m.source, "app").await?;
        slow.query_drop("BEGIN; SELECT * FROM shop.history").await?;
        let complete = async || {
            slow.query_drop("INSERT INTO shop.history (token) VALUES (1)").await?;
            slow.query_drop("COMMIT").await?;
            writers.stop().await.map(drop)
        };
        let report = m
            .switch_held_at("before_close", &["--stop-writes", "databases"], complete)
            .await?
            .expect("switched", true)?;
        println!(
            "| {} | {tables} tables | {deadlocks:?} rolled back | pause {} ms |",
            pair.0, report.json["pauseMs"]
        );
        for table in
            (0..tables).map(|n| format!("t{n} VALUES ()")).chain(["history VALUES (9, 9)".to_owned()])
        {
            let outcome = slow.query_drop(format!("INSERT INTO shop.{table}")).await;
            ensure!(
                matches!(&outcome, Err(Error::Server(error)) if error.code == 1290),
                "{table}: {outcome:?}"
            );
        }
        Ok(())
    })
    .await?;
    Ok(deadlocks.load(Ordering::Relaxed))
}

#[tokio::test]
async fn a_new_barrier_rolls_back_no_transaction_on_mariadb() -> Result<()> {
    assert_eq!(create_barrier_under_transactions(pairs::MARIADB_TO_MARIADB, 100).await?, 0);
    Ok(())
}

#[tokio::test]
async fn a_new_barrier_rolls_back_no_transaction_on_mysql_57() -> Result<()> {
    assert_eq!(create_barrier_under_transactions(pairs::MYSQL_57_TO_80, 12).await?, 0);
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn a_new_barrier_rolls_back_no_transaction_on_mysql_8() -> Result<()> {
        assert_eq!(create_barrier_under_transactions(pairs::MYSQL_80_TO_84, 12).await?, 0);
        Ok(())
    }

    /// Not all of these tables fit into the pause, so a few transactions can be rolled back.
    #[tokio::test]
    async fn a_new_barrier_closes_many_written_tables_on_mysql_8() -> Result<()> {
        create_barrier_under_transactions(pairs::MYSQL_80_TO_84, 100).await.map(drop)
    }
}
