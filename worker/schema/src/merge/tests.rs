use std::collections::BTreeMap;

use super::{compatibility::incompatibilities, *};
use crate::{
    model::{TableDefaults, TableModel},
    sql_mode::SqlMode,
};

fn table(sql: &str) -> TableModel {
    TableModel::parse_create(sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

fn running_shard(create: &str) -> OtherShard {
    OtherShard { name: "`s2`".to_owned(), shape: Some(table(create)), ..OtherShard::default() }
}

const BASE_TABLE: &str = "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, PRIMARY KEY (id))";

/// Merges the clauses `sql`, given the definitions of the target and the other shards. Returns the result and
/// the new state.
fn merge_clauses(
    target: &str,
    others: &[&str],
    sql: &str,
) -> (Result<Option<String>, String>, ShardMergeState) {
    let others = others.iter().map(|create| running_shard(create)).collect();
    let mut merge = ShardMerge::new(table(target), target, others, Vec::new(), ShardMergeState::default());
    let run = merge.merge_alter(&format!("ALTER TABLE `d`.`t` {sql}"));
    (run.map(|sql| sql.map(|s| s.replace("ALTER TABLE `d`.`t` ", ""))), merge.into_state())
}

fn clauses_to_run(target: &str, others: &[&str], sql: &str) -> Option<String> {
    merge_clauses(target, others, sql).0.unwrap()
}

fn wait_reason(target: &str, others: &[&str], sql: &str) -> String {
    merge_clauses(target, others, sql).0.unwrap_err()
}

const WITH_B: &str =
    "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, b INT DEFAULT NULL, PRIMARY KEY (id))";

#[test]
fn a_column_is_added_with_the_first_shard_and_dropped_with_the_last() {
    assert_eq!(clauses_to_run(BASE_TABLE, &[BASE_TABLE], "ADD COLUMN b INT").unwrap(), "ADD COLUMN b INT");
    let (run, notes) = merge_clauses(WITH_B, &[WITH_B], "ADD COLUMN b INT");
    assert_eq!((run, notes.unreliable_columns), (Ok(None), vec!["b".to_owned()]));
    let (run, notes) = merge_clauses(WITH_B, &[WITH_B], "DROP COLUMN b");
    assert_eq!((run, notes.dropped_columns), (Ok(None), BTreeMap::from([("b".to_owned(), 0)])));
    assert_eq!(clauses_to_run(WITH_B, &[BASE_TABLE], "DROP COLUMN b").unwrap(), "DROP COLUMN b");
    assert_eq!(clauses_to_run(BASE_TABLE, &[BASE_TABLE], "DROP COLUMN b"), None);
    let mut notes = ShardMergeState::default();
    notes.record_skipped(
        "ALTER TABLE t DROP b, ADD c INT, CHANGE d e INT, DROP f, ADD f INT",
        &MergeTurn { latest: 7, ..MergeTurn::default() },
    );
    assert_eq!(notes.dropped_columns, BTreeMap::from([("b".to_owned(), 7), ("d".to_owned(), 7)]));
    assert_eq!(notes.unreliable_columns, ["c", "e", "f"]);
}

#[test]
fn not_null_is_deferred_while_the_default_must_stay_null() {
    let waiting = OtherShard {
        is_waiting: true,
        ..running_shard("CREATE TABLE t (id INT NOT NULL, a INT NOT NULL DEFAULT 7, PRIMARY KEY (id))")
    };
    let mut merge =
        ShardMerge::new(table(BASE_TABLE), BASE_TABLE, vec![waiting], Vec::new(), ShardMergeState::default());
    assert_eq!(merge.merge_alter("ALTER TABLE t MODIFY a INT NOT NULL DEFAULT 7"), Ok(None));
}

#[test]
fn clauses_are_merged_separately() {
    let sql = "ADD COLUMN c INT AFTER a, DROP COLUMN b, ADD INDEX i (c), ALGORITHM=INPLACE, LOCK=NONE";
    assert_eq!(clauses_to_run(WITH_B, &[WITH_B], sql).unwrap(), "ADD COLUMN c INT AFTER a, ADD INDEX i (c)");
    let listed = "ADD COLUMN (c INT, d VARCHAR(5) DEFAULT 'x,y'), COMMENT='new'";
    assert_eq!(
        clauses_to_run(BASE_TABLE, &[BASE_TABLE], listed).unwrap(),
        "COMMENT='new', ADD c INT, ADD d VARCHAR(5) DEFAULT 'x,y'"
    );
}

#[test]
fn a_column_gets_a_default_while_shards_omit_it() {
    let added = clauses_to_run(BASE_TABLE, &[BASE_TABLE], "ADD b INT NOT NULL FIRST").unwrap();
    assert_eq!(added, "ADD b INT NOT NULL DEFAULT 0 FIRST");
    assert_eq!(clauses_to_run(BASE_TABLE, &[], "ADD b INT NOT NULL").unwrap(), "ADD b INT NOT NULL");
    let stands_in =
        "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, b INT NOT NULL DEFAULT '0', PRIMARY KEY (id))";
    let needs = "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, b INT NOT NULL, PRIMARY KEY (id))";
    assert_eq!(clauses_to_run(stands_in, &[needs, BASE_TABLE], "ADD b INT NOT NULL"), None);
    assert_eq!(
        clauses_to_run(stands_in, &[needs], "ADD b INT NOT NULL").unwrap(),
        "ALTER COLUMN `b` DROP DEFAULT"
    );
    assert_eq!(clauses_to_run(needs, &[needs], "DROP b").unwrap(), "ALTER COLUMN `b` SET DEFAULT 0");
}

#[test]
fn a_clause_that_would_change_other_rows_waits() {
    assert!(wait_reason(WITH_B, &[WITH_B], "ADD b INT DEFAULT 5").contains("has a different default"));
    let notes = ShardMergeState {
        dropped_columns: BTreeMap::from([("b".to_owned(), 5)]),
        ..ShardMergeState::default()
    };
    let mut merge =
        ShardMerge::new(table(WITH_B), WITH_B, vec![running_shard(WITH_B)], Vec::new(), notes.clone());
    assert!(
        merge
            .merge_alter("ALTER TABLE `d`.`t` ADD b INT")
            .unwrap_err()
            .contains("was dropped from this shard")
    );
    assert_eq!(merge.into_state(), notes);
    let renames = "CHANGE a z INT";
    assert!(wait_reason(BASE_TABLE, &[BASE_TABLE], renames).contains("has not reached this change yet"));
    let renamed = "CREATE TABLE t (id INT NOT NULL, z INT DEFAULT NULL, PRIMARY KEY (id))";
    let stopped = OtherShard { is_waiting: true, ..running_shard(renamed) };
    let mut merge =
        ShardMerge::new(table(BASE_TABLE), BASE_TABLE, vec![stopped], Vec::new(), ShardMergeState::default());
    assert!(
        merge.merge_alter(&format!("ALTER TABLE `d`.`t` {renames}")).unwrap().is_some(),
        "all shards have reached the statement"
    );
    assert_eq!(clauses_to_run(renamed, &[renamed], renames), None, "another shard has applied it");
    assert!(wait_reason(BASE_TABLE, &[BASE_TABLE], "DROP PRIMARY KEY").contains("changes key PRIMARY"));
    let partitioned = format!("{BASE_TABLE} PARTITION BY HASH (id)");
    let mut merge =
        ShardMerge::new(table(BASE_TABLE), &partitioned, Vec::new(), Vec::new(), ShardMergeState::default());
    assert!(
        merge
            .merge_alter("ALTER TABLE `d`.`t` DROP PARTITION p1")
            .unwrap_err()
            .contains("rows of all shards")
    );
}

/// Without a key, only the complete row distinguishes the rows of different shards.
#[test]
fn without_a_key_column_changes_wait_for_other_writers() {
    let table_of = |columns: &str| format!("CREATE TABLE t ({columns})");
    let (plain, with_b) = (table_of("a INT"), table_of("a INT, b INT DEFAULT 3"));
    let decided = |target: &str, other: OtherShard, sql: &str| {
        let mut merge =
            ShardMerge::new(table(target), target, vec![other], Vec::new(), ShardMergeState::default());
        merge.merge_alter(&format!("ALTER TABLE `d`.`t` {sql}")).map(|run| run.is_some())
    };
    let add = "ADD b INT DEFAULT 3";
    assert!(decided(&plain, running_shard(&plain), add).unwrap_err().contains("writes to the table"));
    assert_eq!(decided(&plain, OtherShard { is_waiting: true, ..running_shard(&with_b) }, add), Ok(true));
    assert_eq!(
        decided(&plain, OtherShard { writer_is_informed: true, ..running_shard(&plain) }, add),
        Ok(true),
        "its writer knows"
    );
    let now = "ADD b DATETIME DEFAULT NOW()";
    assert!(
        decided(&plain, OtherShard { writer_is_informed: true, ..running_shard(&plain) }, now).is_err(),
        "any value"
    );
    assert!(
        decided(&with_b, OtherShard { writer_is_informed: true, ..running_shard(&with_b) }, "DROP b")
            .is_err()
    );
    assert_eq!(
        decided(&with_b, OtherShard { is_waiting: true, ..running_shard(&plain) }, "DROP b"),
        Ok(true)
    );
}

#[test]
fn a_column_that_all_shards_dropped_can_be_recreated() {
    let left = ShardMergeState {
        dropped_columns: BTreeMap::from([("b".to_owned(), 5)]),
        ..ShardMergeState::default()
    };
    let add = "ALTER TABLE `d`.`t` ADD b INT";
    let recreate = |created_columns: u64| {
        let created_columns = BTreeMap::from([("b".to_owned(), created_columns)]);
        let merge =
            ShardMerge::new(table(WITH_B), WITH_B, vec![running_shard(WITH_B)], Vec::new(), left.clone());
        merge.with_turn(MergeTurn { arrival: 9, latest: 9, created_columns }).merge_alter(add)
    };
    assert!(recreate(5).is_err(), "the column that the shard has dropped");
    assert_eq!(recreate(6), Ok(None));
    // All shards wait at one statement that drops and adds the column.
    let both = "ALTER TABLE `d`.`t` DROP b, ADD b INT";
    let shape = ShardMergeState::default().shape_while_waiting(&table(WITH_B), both);
    assert!(table(&shape).column("b").is_none(), "the other shards may drop the column");
    assert_eq!(recreated_column(&shape, both).as_deref(), Some("b"));
    let waiting = OtherShard { is_waiting: true, ..running_shard(&shape) };
    let first = ShardMerge::new(table(WITH_B), WITH_B, vec![waiting], Vec::new(), ShardMergeState::default());
    let mut first = first.with_turn(MergeTurn { arrival: 1, latest: 2, created_columns: BTreeMap::new() });
    assert_eq!(first.merge_alter(both), Ok(Some(both.to_owned())));
    let created_columns = first.into_state().created_columns;
    let second = ShardMerge::new(
        table(WITH_B),
        WITH_B,
        vec![running_shard(WITH_B)],
        Vec::new(),
        ShardMergeState::default(),
    );
    assert_eq!(
        second.with_turn(MergeTurn { arrival: 2, latest: 2, created_columns }).merge_alter(both),
        Ok(None),
        "the column is already recreated"
    );
}

#[test]
fn a_default_is_the_same_however_it_is_written() {
    let shown = "CREATE TABLE t (id INT NOT NULL, f BIT(4) NOT NULL DEFAULT b'101', n BIT(1) NOT NULL DEFAULT b'0', PRIMARY KEY (id))";
    for five in ["5", "b'0101'", "x'05'", "0b101", "0x5"] {
        let sql = format!("ADD f BIT(4) NOT NULL DEFAULT {five}, ADD n BIT(1) NOT NULL DEFAULT FALSE");
        assert_eq!(clauses_to_run(shown, &[shown], &sql), None, "{five}");
    }
    assert!(wait_reason(shown, &[shown], "ADD f BIT(4) NOT NULL DEFAULT 4").contains("different default"));
    assert_eq!(
        clauses_to_run(shown, &[shown], "ADD n BIT(1) NOT NULL").unwrap(),
        "ALTER COLUMN `n` DROP DEFAULT"
    );
}

#[test]
fn the_widest_type_of_all_stays_until_nobody_needs_it() {
    assert!(clauses_to_run(BASE_TABLE, &[BASE_TABLE], "MODIFY a BIGINT").is_some());
    let wide = "CREATE TABLE t (id INT NOT NULL, a BIGINT DEFAULT NULL, PRIMARY KEY (id))";
    assert_eq!(clauses_to_run(wide, &[wide], "MODIFY a INT"), None);
    assert!(clauses_to_run(wide, &[BASE_TABLE], "MODIFY a INT").is_some());
    assert!(wait_reason(BASE_TABLE, &[BASE_TABLE], "MODIFY a VARCHAR(10)").contains("`s2`"));
    let text =
        "CREATE TABLE t (id INT NOT NULL, a VARCHAR(9) DEFAULT NULL, PRIMARY KEY (id)) CHARSET=utf8mb4";
    let wider = clauses_to_run(text, &[text], "ADD a VARCHAR(20) AFTER id").unwrap();
    assert_eq!(wider, "MODIFY COLUMN a VARCHAR(20)", "another shard added a narrower column");
}

#[test]
fn a_unique_key_is_added_with_the_last_shard_and_dropped_with_the_first() {
    let unique = "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, PRIMARY KEY (id), UNIQUE KEY u (a))";
    assert_eq!(clauses_to_run(BASE_TABLE, &[BASE_TABLE, unique], "ADD UNIQUE u (a)"), None);
    assert!(clauses_to_run(BASE_TABLE, &[unique], "ADD UNIQUE u (a)").is_some());
    assert_eq!(clauses_to_run(unique, &[unique], "ADD UNIQUE u (a)"), None);
    assert!(clauses_to_run(unique, &[unique], "DROP INDEX u").is_some());
    let mut merge = ShardMerge::new(
        table(BASE_TABLE),
        BASE_TABLE,
        vec![running_shard(BASE_TABLE)],
        Vec::new(),
        ShardMergeState::default(),
    );
    assert!(merge.merge_alter("CREATE INDEX i ON `d`.`t` (a)").unwrap().is_some());
    assert_eq!(merge.merge_alter("CREATE INDEX i ON `d`.`t` (a)"), Ok(None));
    assert!(merge.merge_alter("DROP INDEX i ON `d`.`t`").unwrap().is_some(), "the other one never had it");
}

#[test]
fn a_primary_key_change_is_applied_once() {
    let wider = "CREATE TABLE t (id INT NOT NULL, a INT NOT NULL, PRIMARY KEY (id, a))";
    let change = "DROP PRIMARY KEY, ADD PRIMARY KEY (id, a)";
    let waiting = OtherShard { is_waiting: true, ..running_shard(wider) };
    let mut merge =
        ShardMerge::new(table(BASE_TABLE), BASE_TABLE, vec![waiting], Vec::new(), ShardMergeState::default());
    let sql = format!("ALTER TABLE `d`.`t` {change}");
    assert_eq!(merge.merge_alter(&sql), Ok(Some(sql.clone())), "all shards wait at the statement");
    assert_eq!(clauses_to_run(wider, &[wider], change), None, "another shard has applied it");
}

#[test]
fn equivalent_tables_have_one_shape_that_round_trips() {
    let a = table(
        "CREATE TABLE x (id BIGINT(20) UNSIGNED NOT NULL, E ENUM('a''b','c') DEFAULT 'c', v VARCHAR(9) COLLATE utf8mb4_bin, \
         g INT AS (id + 1) STORED, d DECIMAL(5,2), PRIMARY KEY (id), UNIQUE u (v(3)), FULLTEXT (v)) CHARSET=utf8mb4",
    );
    let b = table(
        "CREATE TABLE y (d DECIMAL(5,2) DEFAULT 1, v VARCHAR(9) COLLATE utf8mb4_bin, id BIGINT UNSIGNED NOT NULL, \
         e ENUM('a''b','c'), g INT AS ((`id`+1)) STORED, FULLTEXT (v), PRIMARY KEY (id), UNIQUE z (v(3))) CHARSET=utf8mb4",
    );
    assert_eq!(a.shape(), b.shape());
    let read = table(&a.shape());
    assert_eq!(read.shape(), a.shape());
    assert!(
        incompatibilities(&a, &read).is_empty() && incompatibilities(&read, &a).is_empty(),
        "{}",
        a.shape()
    );
}

/// The shards of one source share a binlog, so a shard must not wait for a later one.
#[test]
fn a_column_is_renamed_with_the_first_shard_of_a_source() {
    let own = |create: &str| OtherShard {
        writer_is_informed: true,
        source: ShardSourceState::Same,
        ..running_shard(create)
    };
    let decide = |target: &str, others: Vec<OtherShard>, notes: &ShardMergeState, sql: &str| {
        let mut merge = ShardMerge::new(table(target), target, others, Vec::new(), notes.clone());
        let run = merge.merge_alter(&format!("ALTER TABLE `d`.`t` {sql}"));
        (run, merge.renames().to_vec(), merge.into_state())
    };
    let none = ShardMergeState::default();
    let (run, renames, notes) =
        decide(BASE_TABLE, vec![own(BASE_TABLE), own(BASE_TABLE)], &none, "CHANGE a z BIGINT");
    assert_eq!(run.unwrap().unwrap(), "ALTER TABLE `d`.`t` CHANGE a z BIGINT");
    assert_eq!((renames, notes.renamed.len()), (vec![("a".to_owned(), "z".to_owned())], 0));
    // Every clause of a lagging shard uses the new column name.
    let target = "CREATE TABLE t (id INT NOT NULL, z BIGINT DEFAULT NULL, PRIMARY KEY (id))";
    let behind = ShardMergeState { renamed: BTreeMap::from([("a".into(), "z".into())]), ..none.clone() };
    let shape = behind.shape_while_waiting(&table(BASE_TABLE), "ALTER TABLE t ADD c INT");
    assert!(shape.contains("`z` INT") && !shape.contains("`a`"), "{shape}");
    for (sql, runs, mapping) in [
        ("CHANGE a z BIGINT", None, None),
        ("RENAME COLUMN a TO z", None, None),
        ("CHANGE a y INT", None, Some(("y", "z"))),
        ("ADD INDEX i (a, id)", Some("ADD INDEX i (`z`, id)"), Some(("a", "z"))),
        ("CHANGE a a BIGINT", Some("CHANGE `z` `z` BIGINT"), Some(("a", "z"))),
        ("MODIFY COLUMN a BIGINT", Some("MODIFY COLUMN `z` BIGINT"), Some(("a", "z"))),
        ("DROP COLUMN a", None, None),
    ] {
        let (run, renames, notes) = decide(target, vec![own(target)], &behind, sql);
        assert_eq!(run.unwrap(), runs.map(|sql| format!("ALTER TABLE `d`.`t` {sql}")), "{sql}");
        let mapping = mapping.map(|(from, to)| (from.to_owned(), to.to_owned()));
        assert_eq!((notes.renamed.into_iter().next(), renames.len()), (mapping, 0), "{sql}");
    }
    // A different source must be waiting at the same rename.
    let theirs = |source: ShardSourceState| OtherShard {
        writer_is_informed: true,
        source,
        ..running_shard(BASE_TABLE)
    };
    let rename = "CHANGE a z INT";
    assert!(decide(BASE_TABLE, vec![theirs(ShardSourceState::Running)], &none, rename).0.is_err());
    assert!(
        decide(BASE_TABLE, vec![theirs(ShardSourceState::Waiting(table(BASE_TABLE)))], &none, rename)
            .0
            .is_err()
    );
    assert!(
        decide(BASE_TABLE, vec![theirs(ShardSourceState::Waiting(table(target)))], &none, rename).0.is_ok()
    );
    // The rename is already applied, and the other shards of this source learn the new name.
    assert_eq!(decide(target, vec![own(BASE_TABLE)], &none, rename).1.len(), 1);
}

mod histories {
    use std::collections::BTreeSet;

    use rand::{RngExt as _, SeedableRng, rngs::StdRng};

    use super::*;

    struct Shard {
        table: TableModel,
        notes: ShardMergeState,
        /// The number of statements that the shard has completed.
        done: usize,
        /// Whether the shard waits at its next statement, at which it arrived with the sequence number
        /// `since`.
        waits: bool,
        since: u64,
    }

    /// Generates a valid sequence of ALTER TABLE statements, which every shard executes.
    fn random_statements(random: &mut StdRng) -> Vec<String> {
        let mut table = table(BASE_TABLE);
        let mut script = Vec::new();
        for next in 0..random.random_range(1..9) {
            let columns: Vec<String> = table.columns.iter().skip(1).map(|c| c.name.clone()).collect();
            let any = (!columns.is_empty()).then(|| columns[random.random_range(0..columns.len())].clone());
            let parts: Vec<String> = (0..random.random_range(1..4))
                .map(|part| match (random.random_range(0..10), &any) {
                    (0 | 1, Some(c)) if part == 0 => format!("DROP COLUMN {c}"),
                    (2, Some(c)) if part == 0 => format!("MODIFY {c} BIGINT"),
                    (3, Some(c)) if part == 0 => format!("ADD INDEX i{next} ({c})"),
                    (4, Some(c)) if part == 0 => format!("ADD UNIQUE u{next} ({c})"),
                    (8, Some(c)) if part == 0 => format!("CHANGE {c} r{next} BIGINT"),
                    (5, Some(c)) if part == 0 => format!("ADD COLUMN c{next}_{part} INT NOT NULL AFTER {c}"),
                    (6, _) => format!("ADD COLUMN c{next}_{part} INT NOT NULL"),
                    (7, _) => format!("ADD COLUMN c{next}_{part} INT NOT NULL DEFAULT {next}"),
                    _ => format!("ADD COLUMN c{next}_{part} VARCHAR(9)"),
                })
                .collect();
            let sql = format!("ALTER TABLE `d`.`t` {}", parts.join(", "));
            if table.apply_alter(&sql, SqlMode::default()).is_ok() {
                script.push(sql);
            }
        }
        script
    }

    /// In whatever order shards reach the same statements, the target accepts the rows of all running shards,
    /// every waiting shard eventually resumes, and the target ends with the shards' columns.
    #[test]
    fn every_order_ends_in_the_same_table() {
        let mut waited = 0;
        let cases = u64::from(proptest::test_runner::Config::default().cases);
        for seed in 0..cases {
            let mut random = StdRng::seed_from_u64(seed);
            let script = random_statements(&mut random);
            let mut target = table(BASE_TABLE);
            let shard = || Shard {
                table: table(BASE_TABLE),
                notes: ShardMergeState::default(),
                done: 0,
                waits: false,
                since: 0,
            };
            let mut shards: Vec<Shard> = (0..random.random_range(2..5)).map(|_| shard()).collect();
            let (mut log, mut failed_attempts, mut latest) = (Vec::new(), 0, 0);
            while shards.iter().any(|s| s.done < script.len()) {
                let n = random.random_range(0..shards.len());
                let Some(sql) = script.get(shards[n].done) else { continue };
                let others = shards.iter().enumerate().filter(|(i, _)| *i != n).map(|(i, s)| {
                    let mut after = s.table.clone();
                    let mut shape = after.shape();
                    if s.waits {
                        after.apply_alter(&script[s.done], SqlMode::default()).unwrap();
                        shape = s.notes.shape_while_waiting(&after, &script[s.done]);
                    }
                    let shape = random.random_bool(0.95).then(|| table(&shape));
                    OtherShard { name: i.to_string(), shape, is_waiting: s.waits, ..OtherShard::default() }
                });
                let others: Vec<OtherShard> = others.collect();
                if !shards[n].waits {
                    latest += 1;
                    shards[n].since = latest;
                }
                let mut created_columns = BTreeMap::new();
                for (column, at) in shards.iter().flat_map(|s| &s.notes.created_columns) {
                    let last = created_columns.entry(column.clone()).or_insert(0);
                    *last = (*last).max(*at);
                }
                let merge = ShardMerge::new(target.clone(), "", others, Vec::new(), shards[n].notes.clone());
                let mut merge =
                    merge.with_turn(MergeTurn { arrival: shards[n].since, latest, created_columns });
                let run = merge.merge_alter(sql);
                log.push(format!("{n}: {sql} -> {run:?}"));
                let Ok(run) = run else {
                    (shards[n].waits, failed_attempts, waited) = (true, failed_attempts + 1, waited + 1);
                    assert!(failed_attempts < 200, "seed {seed}: {log:#?}");
                    continue;
                };
                failed_attempts = 0;
                if let Some(run) = run {
                    target.apply_alter(&run, SqlMode::default()).unwrap();
                }
                let shard = &mut shards[n];
                (shard.notes, shard.waits) = (merge.into_state(), false);
                shard.done += 1;
                shard.table.apply_alter(sql, SqlMode::default()).unwrap();
                for (i, shard) in shards.iter().enumerate().filter(|(_, s)| !s.waits) {
                    let lacking = incompatibilities(&target, &shard.table);
                    assert!(lacking.is_empty(), "seed {seed}: shard {i} lacks {lacking:?}: {log:#?}");
                }
            }
            let names = |t: &TableModel| t.columns.iter().map(|c| c.name.clone()).collect::<BTreeSet<_>>();
            let (wanted, found) = (names(&shards[0].table), names(&target));
            assert!(wanted.is_subset(&found), "seed {seed}: {log:#?}");
            // A dropped column may remain if the definition of a shard was unknown.
            if !log.iter().any(|l| l.contains("DROP")) {
                assert_eq!(wanted, found, "seed {seed}: {log:#?}");
            }
        }
        assert!(waited > cases / 8, "{waited}");
    }
}
