//! Random backlogs on tables whose changes may be reordered only in part.
use anyhow::Result;
use dm_tests::Pair;
use mysql_async::{Conn, Error, prelude::Queryable};
use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{assert_applied_at_once, counter, on_pairs, overlap, start_strict};
use crate::harness::fixture::WorkerFixture;

/// Tables, each with its keys. All tables have the columns `id`, `p`, `u` and `v`.
type Group = &'static [(&'static str, &'static str)];

const GROUPS: &[Group] = &[
    &[
        ("a1", "PRIMARY KEY (id)"),
        (
            "a2",
            "PRIMARY KEY (id), UNIQUE (u), FOREIGN KEY (p) REFERENCES a1 (id) ON DELETE CASCADE ON UPDATE CASCADE",
        ),
        ("a3", "PRIMARY KEY (id), FOREIGN KEY (p) REFERENCES a2 (id) ON DELETE CASCADE"),
    ],
    &[
        ("b1", "PRIMARY KEY (id), UNIQUE (u)"),
        ("b2", "FOREIGN KEY (u) REFERENCES b1 (u) ON DELETE CASCADE"),
        ("b3", "PRIMARY KEY (id), FOREIGN KEY (p) REFERENCES b1 (id)"),
    ],
    &[
        ("c1", "PRIMARY KEY (id), FOREIGN KEY (p) REFERENCES c1 (id) ON DELETE CASCADE"),
        ("c2", "PRIMARY KEY (id), FOREIGN KEY (p) REFERENCES c1 (id) ON DELETE SET NULL"),
    ],
    &[("d1", "KEY (p)"), ("d2", "UNIQUE (u)"), ("d3", "PRIMARY KEY (id), UNIQUE (u), UNIQUE (p, v)")],
    &[("e1", "f DOUBLE AS (p * 4 + v) STORED, PRIMARY KEY (id), UNIQUE (f)"), ("e2", "PRIMARY KEY (id)")],
];
/// Duplicate keys and violated foreign keys, which random statements cause on the source.
const EXPECTED_ERRORS: [u16; 4] = [1062, 1451, 1452, 1761];

fn random_statement(table: &str, ids: u32, rng: &mut StdRng) -> String {
    let [id, p, u] = [(); 3].map(|()| rng.random_range(0..ids));
    let v = rng.random_range(0..4);
    let u = format!("ELT({v}, 'k{u}', 'K{u}', 'k{u} ')");
    let p = format!("IF({p} % 5, {p}, NULL)");
    match rng.random_range(0..40) {
        0..16 => format!("INSERT INTO {table} (id, p, u, v) VALUES ({id}, {p}, {u}, {v})"),
        16..24 => format!("UPDATE {table} SET v = (v + 1) % 4 WHERE id BETWEEN {id} AND {id} + 9"),
        24..28 => format!("UPDATE {table} SET p = {p} WHERE id = {id} LIMIT 1"),
        28..31 => format!("UPDATE {table} SET u = {u} WHERE id = {id} LIMIT 1"),
        31 => format!("UPDATE {table} SET id = id + 1 WHERE id = {id}"),
        _ => format!("DELETE FROM {table} WHERE id = {id} LIMIT 2"),
    }
}

/// Creates the tables of all groups, and returns a connection to their database on the source.
async fn create_tables(fixture: &WorkerFixture) -> Result<Conn> {
    let mut source = fixture.source.conn().await?;
    source.query_drop("USE shop").await?;
    for (table, keys) in GROUPS.concat() {
        source
            .query_drop(format!("CREATE TABLE {table} (id INT NOT NULL, p INT, u VARCHAR(9), v INT, {keys})"))
            .await?;
    }
    Ok(source)
}

async fn change_group(source: &mut Conn, group: Group, ids: u32, rng: &mut StdRng) -> Result<()> {
    let (table, _) = group.choose(rng).unwrap();
    match source.query_drop(random_statement(table, ids, rng)).await {
        Err(Error::Server(error)) if EXPECTED_ERRORS.contains(&error.code) => Ok(()),
        outcome => Ok(outcome?),
    }
}

async fn random_backlogs_produce_the_source_rows(pair: Pair) -> Result<()> {
    let (fixture, leader) = start_strict(pair).await?;
    let mut source = create_tables(&fixture).await?;
    let mut rng = StdRng::seed_from_u64(7);
    for (ids, image) in [(10, "FULL"), (150, "FULL"), (40, "MINIMAL")] {
        fixture.pause(&leader).await?;
        source.query_drop(format!("SET binlog_row_image = {image}")).await?;
        for group in GROUPS.iter().cycle().take(60 * GROUPS.len()) {
            source.query_drop("BEGIN").await?;
            for _ in 0..30 {
                change_group(&mut source, group, ids, &mut rng).await?;
            }
            source.query_drop("COMMIT").await?;
        }
        fixture.resume(&leader).await?;
        assert_applied_at_once(&fixture, "shop").await?;
    }
    Ok(())
}
on_pairs!(random_backlogs_produce_the_source_rows: into_84 = MYSQL_80_TO_84);

/// Each round holds a transaction until the early statements of the next have run. The rows of `shop.t` come last, so
/// they show when that has happened.
async fn overlapping_transactions_produce_the_source_rows(pair: Pair) -> Result<()> {
    let (fixture, _leader) = start_strict(pair).await?;
    let mut source = create_tables(&fixture).await?;
    source.query_drop(overlap::TABLE).await?;
    let mut rng = StdRng::seed_from_u64(7);
    let mut commit = async |statements_per_group: usize, last: String| {
        source.query_drop("BEGIN").await?;
        for group in GROUPS.iter().cycle().take(statements_per_group * GROUPS.len()) {
            change_group(&mut source, group, 10, &mut rng).await?;
        }
        anyhow::Ok(source.query_drop(format!("{last}; COMMIT")).await?)
    };
    commit(100, "INSERT INTO t VALUES (0, 0, '')".to_owned()).await?;
    for round in 1..=30 {
        fixture.wait_caught_up().await?;
        fixture.hold_task("before_send")?;
        commit(4, format!("UPDATE t SET pad = '{round}' WHERE id = 0")).await?;
        fixture.wait_until_held("before_send").await?;
        commit(8, format!("INSERT INTO t SELECT i + 200 * {round}, 1, '' FROM tools.digits")).await?;
        overlap::wait_for_changed_rows(&fixture, 200 * round).await?;
        fixture.release("before_send")?;
    }
    assert_applied_at_once(&fixture, "shop").await
}
on_pairs!(overlapping_transactions_produce_the_source_rows: into_84 = MYSQL_80_TO_84);

/// The child is created first, so that the task has read the foreign keys before the parent exists.
async fn cascading_deletes_share_statements(pair: Pair) -> Result<()> {
    let (fixture, _leader) = start_strict(pair).await?;
    let setup = [
        "SET foreign_key_checks = 0",
        "CREATE TABLE shop.child (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES shop.parent (id) ON DELETE CASCADE)",
        "INSERT INTO shop.child SELECT i, i FROM tools.digits",
        "CREATE TABLE shop.parent (id INT PRIMARY KEY)",
        "INSERT INTO shop.parent SELECT i FROM tools.digits",
    ];
    fixture.source.run(&setup).await?;
    let before = counter(&fixture, "Com_delete_multi").await?;
    let step = |n| {
        format!("INSERT INTO shop.child VALUES (200 + {n}, 199); DELETE FROM shop.parent WHERE id = {n};")
    };
    fixture.source.run(&[&format!("BEGIN; {} COMMIT", (0..96).map(step).collect::<String>())]).await?;
    assert_eq!(counter(&fixture, "Com_delete_multi").await? - before, 3);
    assert_applied_at_once(&fixture, "shop").await
}
on_pairs!(cascading_deletes_share_statements: into_84 = MYSQL_80_TO_84);

mod extended {
    use super::*;

    on_pairs!(random_backlogs_produce_the_source_rows: into_57 = MYSQL_80_TO_57, into_mariadb = MARIADB_TO_MARIADB);

    on_pairs!(overlapping_transactions_produce_the_source_rows: into_57 = MYSQL_80_TO_57, into_mariadb = MARIADB_TO_MARIADB);

    on_pairs!(cascading_deletes_share_statements: into_57 = MYSQL_80_TO_57, into_mariadb = MARIADB_TO_MARIADB);
}
