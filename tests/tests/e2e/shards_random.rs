//! Runs random DDL and DML on each shard independently while workers and leaders are killed. The merged table
//! must equal the union of its shards.
//!
//! `RAFT_DM_RANDOM_SEED` selects the statements and the killed processes. It does not reproduce their timing.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use mysql_async::{Conn, Opts, prelude::Queryable as _};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use crate::shards::{SOURCES, ShardCluster};

const STATEMENTS: usize = 12;
const SHARDS: usize = 2;
/// A change between two of these may widen the column, narrow it, or need a third type in the meantime.
const TYPES: [&str; 5] = ["BIGINT", "INT", "INT UNSIGNED", "BIGINT UNSIGNED", "DECIMAL(20,2)"];

/// Returns random ALTER TABLE clauses for every shard to run, and the added columns that remain afterwards.
fn random_ddl_script(random: &mut StdRng) -> (Vec<String>, Vec<String>) {
    let (mut script, mut columns, mut keys) = (Vec::new(), Vec::<String>::new(), Vec::new());
    for n in 0..STATEMENTS {
        let old = (!columns.is_empty()).then(|| random.random_range(0..columns.len()));
        let added = match random.random_range(0..4) {
            0 => "INT",
            1 => "VARCHAR(20) NOT NULL",
            2 => "INT NOT NULL DEFAULT 3",
            _ => "BIGINT DEFAULT 4",
        };
        let add = format!("ADD COLUMN c{n} {added}");
        script.push(match (random.random_range(0..7), old) {
            (0, Some(at)) => format!("DROP COLUMN {}", columns.remove(at)),
            (1, Some(at)) => {
                let gone = columns.remove(at);
                columns.push(format!("c{n}"));
                format!("{add} AFTER id, DROP COLUMN {gone}")
            }
            (2, _) => {
                keys.push(n);
                format!("ADD INDEX k{n} (v)")
            }
            (3, _) if !keys.is_empty() => format!("DROP INDEX k{}", keys.remove(0)),
            (4 | 5, _) => format!("MODIFY v {}", TYPES[random.random_range(0..TYPES.len())]),
            _ => {
                columns.push(format!("c{n}"));
                add
            }
        });
    }
    (script, columns)
}

/// Runs the clauses of `script` on one shard, with random DML before each.
async fn write_to_shard(opts: Opts, shard: usize, script: Vec<String>, mut random: StdRng) -> Result<()> {
    let mut conn = Conn::new(opts).await?;
    // Allow inserts to omit columns that have no default.
    conn.query_drop("SET sql_mode = ''").await?;
    let table = format!("shop.t_{shard}");
    let base: u64 = conn.query_first(format!("SELECT MAX(id) FROM {table}")).await?.context("rows")?;
    let mut next = base;
    for statement in script {
        for _ in 0..random.random_range(3..25) {
            next += 1;
            let columns: Vec<String> = conn
                .query(format!("SHOW COLUMNS FROM {table} LIKE 'c%'"))
                .await
                .map(|rows: Vec<mysql_async::Row>| rows.into_iter().filter_map(|row| row.get(0)).collect())?;
            let any = (!columns.is_empty()).then(|| columns[random.random_range(0..columns.len())].clone());
            let sql = match (random.random_range(0..6), any) {
                (0, _) => format!("DELETE FROM {table} ORDER BY id LIMIT 1"),
                (1, _) => format!("UPDATE {table} SET v = v + 1 ORDER BY id DESC LIMIT 5"),
                (2 | 3, Some(c)) => format!("UPDATE {table} SET {c} = {next} % 1000 ORDER BY v, id LIMIT 7"),
                _ => format!("INSERT INTO {table} (id, v) VALUES ({next}, {next} % 7)"),
            };
            conn.query_drop(sql).await?;
            // This sleep sets the write rate; it does not wait for a condition.
            tokio::time::sleep(Duration::from_millis(random.random_range(1..30))).await;
        }
        conn.query_drop(format!("ALTER TABLE {table} {statement}")).await?;
    }
    Ok(conn.disconnect().await?)
}

#[tokio::test]
async fn pessimistic_merge_survives_random_ddl_and_kills() -> Result<()> {
    run_random_merge("pessimistic", 2).await
}

#[tokio::test]
async fn optimistic_merge_survives_random_ddl_and_kills() -> Result<()> {
    run_random_merge("optimistic", 1).await
}

async fn run_random_merge(mode: &str, seed: u64) -> Result<()> {
    let seed = std::env::var("RAFT_DM_RANDOM_SEED").map_or(Ok(seed), |seed| seed.parse())?;
    let system = ShardCluster::start(mode, SHARDS, 2).await?;
    system.run(async |system| scenario(system, seed).await.with_context(|| format!("seed {seed}"))).await
}

async fn scenario(system: &mut ShardCluster, seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let (script, columns) = random_ddl_script(&mut random);
    println!("{script:#?}");
    let mut writers = Vec::new();
    for source in &system.sources {
        for n in 1..=SHARDS {
            let random = StdRng::seed_from_u64(random.random());
            writers.push(tokio::spawn(write_to_shard(source.opts(), n, script.clone(), random)));
        }
    }
    let written = Arc::new(AtomicBool::new(false));
    let all = tokio::spawn({
        let written = Arc::clone(&written);
        async move {
            let mut outcome = Ok(());
            for writer in writers {
                outcome = outcome.and(writer.await?);
            }
            written.store(true, Ordering::Relaxed);
            outcome
        }
    });
    let mut kills = 0;
    while !written.load(Ordering::Relaxed) || kills < 3 {
        tokio::time::sleep(Duration::from_millis(random.random_range(300..2500))).await;
        let member = match random.random_range(0..3) {
            0 => match system.cluster.leader().await {
                Ok(leader) => leader,
                // The previous leader has just been killed.
                Err(_) => continue,
            },
            n => format!("w{n}"),
        };
        system.cluster.kill9(&member)?;
        system.cluster.restart(&member)?;
        kills += 1;
        if kills > 200 {
            bail!("the writers do not finish");
        }
    }
    all.await??;
    println!("killed {kills} processes while merging {SOURCES:?}");
    system
        .wait_equal(
            SHARDS,
            &["id", "v"].into_iter().chain(columns.iter().map(String::as_str)).collect::<Vec<_>>().join(", "),
        )
        .await
}
