//! Plants random damage during writes, DDL and worker kills. Each diff must find exactly that damage.
//!
//! `RAFT_DM_RANDOM_ROUNDS` sets the number of rounds. `RAFT_DM_RANDOM_SEED` selects the damage, the writes and the
//! faults, but does not reproduce their timing.
//!
//! A replicated change could overwrite damage, so the writers avoid the ids that are multiples of 5. The source has
//! the multiples of 10, and the other multiples of 5 are free for extra rows.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{FixtureOptions, Migration, pairs};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::commands::{DiffCommands as _, between, with_migration};
use super::report::{Counts, Report};
use super::sql::{execute, fill, sorted_rows};
use super::writers::{Script, commit, connect, finish_writers, start_writers};

const DEFAULT_ROUNDS: u64 = 6;
const ROWS: i64 = 1_500;
const MAX_SAMPLES: usize = 10;
const KEYLESS: &str = "heap";
const TABLES: [(&str, &str); 3] =
    [("items", "id INT PRIMARY KEY"), ("codes", "id VARCHAR(9) PRIMARY KEY"), (KEYLESS, "id INT, KEY (id)")];
const COLUMNS: &str = "id, a, b, name, note, f, d";

#[derive(Clone, Copy)]
enum Damage {
    Assign(&'static str),
    SwapBetweenRows,
    /// In the keyless table, this deletes one of two identical rows.
    Delete,
    /// Adds a third identical row to the keyless table, and a row between two keys to the others.
    InsertInside,
    InsertOutside(i64),
}

const DAMAGE: [Damage; 11] = [
    // `b` is `-a`, so this swaps the two columns.
    Damage::Assign("a = -a, b = -b"),
    Damage::Assign("note = NULL"),
    Damage::Assign("name = 'Name'"),
    Damage::Assign("name = 'name '"),
    Damage::Assign("f = 1.0000001192092896e0"),
    Damage::Assign("d = 1.0000000000000002e0"),
    Damage::SwapBetweenRows,
    Damage::Delete,
    Damage::InsertInside,
    Damage::InsertOutside(-5),
    Damage::InsertOutside(99_995),
];

/// The kind and the id of each row that a diff must report for one table.
type Samples = Vec<(&'static str, i64)>;

fn insert(table: &str, id: i64) -> String {
    format!("INSERT IGNORE INTO {table} ({COLUMNS}) VALUES ('{id}', {id}, {}, 'name', '', 1, 1);", -id)
}

impl Damage {
    /// Returns the statements that damage the row `id`, and for a swap also the row `other`.
    fn plan(self, table: &str, id: i64, other: i64) -> (String, Samples) {
        let update = |id: i64, set: &str| format!("UPDATE {table} SET {set} WHERE id = '{id}' LIMIT 1;");
        let changed = |id| {
            if table == KEYLESS { vec![("missing", id), ("extra", id)] } else { vec![("different", id)] }
        };
        let extra = |id| (insert(table, id), vec![("extra", id)]);
        match self {
            Self::Assign(set) => (update(id, set), changed(id)),
            Self::SwapBetweenRows => (
                update(id, &format!("a = {other}")) + &update(other, &format!("a = {id}")),
                [changed(id), changed(other)].concat(),
            ),
            Self::Delete => {
                (format!("DELETE FROM {table} WHERE id = '{id}' LIMIT 1;"), vec![("missing", id)])
            }
            Self::InsertInside => extra(if table == KEYLESS { id } else { id - 5 }),
            Self::InsertOutside(id) => extra(id),
        }
    }
}

/// Damages each table with each kind of damage with probability `share`, as far as the samples can show the rows.
async fn plant(m: &Migration, random: &mut StdRng, share: f64) -> Result<Vec<(&'static str, Samples)>> {
    let mut target = connect(&m.target).await?;
    let mut planted = Vec::new();
    for (table, _) in TABLES {
        let mut ids: Vec<i64> = (10..=ROWS).step_by(10).collect();
        let (mut kinds, mut expected) = (DAMAGE, Samples::new());
        ids.shuffle(random);
        kinds.shuffle(random);
        for (kind, ids) in kinds.into_iter().zip(ids.chunks(2)) {
            let (sql, samples) = kind.plan(table, ids[0], ids[1]);
            if random.random_bool(share) && expected.len() + samples.len() <= MAX_SAMPLES {
                commit(&mut target, &format!("BEGIN; {sql} COMMIT")).await?;
                expected.extend(samples);
            }
        }
        expected.sort_unstable();
        planted.push((table, expected));
    }
    target.disconnect().await?;
    Ok(planted)
}

fn count_kinds(samples: &Samples) -> Counts {
    ["missing", "extra", "different"]
        .map(|kind| samples.iter().filter(|sample| sample.0 == kind).count() as u64)
}

fn random_transaction(random: &mut StdRng, serial: u64) -> String {
    let mut sql = "BEGIN;".to_owned();
    for (table, _) in TABLES {
        let mut writable_id = || random.random_range(0..ROWS / 5) * 5 + random.random_range(1..5);
        let (id, other) = (writable_id(), writable_id());
        sql += &match random.random_range(0..6) {
            0 => insert(table, id),
            1 => format!("DELETE FROM {table} WHERE id = '{id}';"),
            2 => format!("UPDATE IGNORE {table} SET id = '{other}' WHERE id = '{id}' LIMIT 1;"),
            // The row returns to an earlier value, which a comparison of values alone would not notice.
            3 => format!("UPDATE {table} SET b = -b WHERE id = '{id}';"),
            _ => format!("UPDATE {table} SET a = a + 1, note = '{serial}', f = a / 7e0 WHERE id = '{id}';"),
        };
    }
    sql + "COMMIT"
}

async fn create_tables(m: &Migration) -> Result<()> {
    for (table, key) in TABLES {
        let rows = fill(table, ROWS.unsigned_abs(), "n, n, -n, 'name', '', 1, 1");
        let script = format!(
            "CREATE TABLE {table} ({key}, a INT, b INT, name VARCHAR(9), note VARCHAR(20), f FLOAT, d DOUBLE);
             {rows} DELETE FROM {table} WHERE a % 10 = 5"
        );
        execute(&m.source, &script).await?;
    }
    execute(&m.source, &format!("INSERT INTO {KEYLESS} SELECT * FROM {KEYLESS} WHERE id % 10 = 0")).await
}

/// Reads the target's rows that no writer changes, which allows an independent check while the writers run.
async fn reserved_rows(m: &Migration) -> Result<Vec<String>> {
    let selects = TABLES.map(|(table, _)| {
        format!(
            "SELECT '{table}', id + 0, a, b, HEX(name), HEX(note), f + 0e0, d FROM {table} WHERE id % 5 = 0"
        )
    });
    sorted_rows(&m.target, &selects.join(" UNION ALL ")).await
}

struct Rounds {
    random: StdRng,
    /// For each table, whether it has the optional column and the optional index.
    added: [[bool; 2]; TABLES.len()],
    damaged_rows: usize,
    ddl: u64,
    kills: u64,
}

impl Rounds {
    fn next_ddl(&mut self) -> String {
        let changes = [
            ["ADD COLUMN spare INT NOT NULL DEFAULT 7 AFTER a", "DROP COLUMN spare"],
            ["ADD INDEX by_b (b)", "DROP INDEX by_b"],
        ];
        let (table, change) =
            (self.random.random_range(0..TABLES.len()), self.random.random_range(0..changes.len()));
        let exists = self.added[table][change];
        self.added[table][change] = !exists;
        format!("ALTER TABLE {} {}", TABLES[table].0, changes[change][usize::from(exists)])
    }

    /// Runs a diff, sometimes with DDL or a kill. `forced` guarantees both while the diff is running.
    async fn diff_with_faults(&mut self, m: &mut Migration, forced: bool) -> Result<Report> {
        let (ddl, kill) =
            (self.random.random_ratio(1, 5) || forced, self.random.random_ratio(1, 10) || forced);
        if !ddl && !kill {
            return m.diff(&[]).await;
        }
        // A throttled diff is certain to be running at the fault, whereas an unthrottled diff can be in any phase.
        let throttled = self.random.random_bool(0.5) || forced;
        if throttled {
            m.throttle(50).await?;
        }
        m.detach(&[]).await?;
        // The seeded delay varies how far the diff has progressed when the next step begins.
        tokio::time::sleep(Duration::from_millis(self.random.random_range(0..200))).await;
        if ddl {
            commit(&mut connect(&m.source).await?, &self.next_ddl()).await?;
            self.ddl += 1;
        }
        if forced {
            m.status().await?.assert_stage("running")?;
        }
        if kill {
            m.kill_worker().await?;
            self.kills += 1;
        }
        if throttled {
            m.throttle(0).await?;
        }
        m.wait_result().await
    }

    /// Runs one round. The first two rounds are the extremes, so that the shortest run has both.
    async fn run(&mut self, m: &mut Migration, round: u64) -> Result<()> {
        let share = match round {
            0 => 0.0,
            1 => 1.0,
            _ => [0.0, 0.05, 0.1, 0.3, 0.6][self.random.random_range(0..5)],
        };
        let planted = plant(m, &mut self.random, share).await?;
        let damage: Vec<_> = planted.iter().map(|(table, samples)| (*table, count_kinds(samples))).collect();
        let report = self.diff_with_faults(m, round == 1).await?;
        report.assert_damage(&damage).with_context(|| format!("planted: {planted:?}"))?;
        for (table, samples) in &planted {
            ensure!(report.sample_ids(table)? == *samples, "planted in {table}: {samples:?}: {report}");
            self.damaged_rows += samples.len();
        }
        m.repair().await?.assert_repaired(&damage).with_context(|| format!("the repair of {planted:?}"))
    }
}

fn env_number(name: &str, default: u64) -> Result<u64> {
    std::env::var(name)
        .map_or(Ok(default), |text| text.parse().with_context(|| format!("{name} is not a number")))
}

async fn check_random_damage(options: FixtureOptions, method: &str, seed: u64) -> Result<()> {
    let seed = env_number("RAFT_DM_RANDOM_SEED", seed)?;
    let count = env_number("RAFT_DM_RANDOM_ROUNDS", DEFAULT_ROUNDS)?;
    with_migration(options, async |m| {
        create_tables(m).await?;
        m.start_task_with(&format!("method: {method}")).await?;
        let intact = reserved_rows(m).await?;
        let mut writers = start_writers(m, seed, &[random_transaction as Script; 2]).await?;
        let random = StdRng::seed_from_u64(seed);
        let mut rounds = Rounds { random, added: Default::default(), damaged_rows: 0, ddl: 0, kills: 0 };
        let started = Instant::now();
        for round in 0..count {
            let label = format!("round {round} with RAFT_DM_RANDOM_SEED={seed}");
            rounds.run(m, round).await.with_context(|| label.clone())?;
            ensure!(reserved_rows(m).await? == intact, "{label}: the repair did not restore the damaged rows");
            writers.check()?;
        }
        let (elapsed, transactions) = (started.elapsed(), finish_writers(m, writers).await?);
        let Rounds { damaged_rows, ddl, kills, .. } = rounds;
        println!(
            "seed {seed}: {count} rounds in {elapsed:.1?}, {damaged_rows} damaged rows, {transactions} transactions, \
             {ddl} DDL statements, {kills} kills"
        );
        Ok(())
    })
    .await
}

#[tokio::test]
async fn exactly_the_damage_is_found_from_mysql_by_gtid() -> Result<()> {
    check_random_damage(between(pairs::MYSQL_80_TO_84), "auto", 1).await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn exactly_the_damage_is_found_from_mysql_by_position() -> Result<()> {
        let mut options = between(pairs::MYSQL_57_TO_80);
        options.source.1.gtid = false;
        check_random_damage(options, "rows", 3).await
    }

    #[tokio::test]
    async fn exactly_the_damage_is_found_from_mariadb() -> Result<()> {
        check_random_damage(between(pairs::MARIADB_TO_MARIADB), "checksum", 2).await
    }
}
