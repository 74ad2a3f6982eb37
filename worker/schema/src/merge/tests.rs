use std::collections::BTreeMap;

use super::holds::lacks;
use super::*;
use crate::model::{TableDefaults, TableModel};
use crate::sql_mode::SqlMode;

fn table(sql: &str) -> TableModel {
    TableModel::parse_create(sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

fn other(create: &str) -> Other {
    Other {
        name: "`s2`".to_owned(),
        shape: Some(table(create)),
        stopped: false,
        ours: false,
        source: SourceOf::Goes,
    }
}

const PLAIN: &str = "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, PRIMARY KEY (id))";

/// What runs of `sql` where the target is `target` and the others are `others`.
fn verdict(target: &str, others: &[&str], sql: &str) -> (Result<Option<String>, String>, MergeNotes) {
    let others = others.iter().map(|create| other(create)).collect();
    let mut merge = Merge::new(table(target), target, others, Vec::new(), MergeNotes::default());
    let run = merge.alter(&format!("ALTER TABLE `d`.`t` {sql}"));
    (run.map(|sql| sql.map(|s| s.replace("ALTER TABLE `d`.`t` ", ""))), merge.into_notes())
}

fn runs(target: &str, others: &[&str], sql: &str) -> Option<String> {
    verdict(target, others, sql).0.unwrap()
}

fn waits(target: &str, others: &[&str], sql: &str) -> String {
    verdict(target, others, sql).0.unwrap_err()
}

const WITH_B: &str =
    "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, b INT DEFAULT NULL, PRIMARY KEY (id))";

#[test]
fn a_column_comes_with_the_first_and_goes_with_the_last() {
    assert_eq!(runs(PLAIN, &[PLAIN], "ADD COLUMN b INT").unwrap(), "ADD COLUMN b INT");
    let (run, notes) = verdict(WITH_B, &[WITH_B], "ADD COLUMN b INT");
    assert_eq!((run, notes.loose), (Ok(None), vec!["b".to_owned()]));
    let (run, notes) = verdict(WITH_B, &[WITH_B], "DROP COLUMN b");
    assert_eq!((run, notes.left), (Ok(None), BTreeMap::from([("b".to_owned(), 0)])));
    assert_eq!(runs(WITH_B, &[PLAIN], "DROP COLUMN b").unwrap(), "DROP COLUMN b");
    assert_eq!(runs(PLAIN, &[PLAIN], "DROP COLUMN b"), None);
    let mut notes = MergeNotes::default();
    notes.skip(
        "ALTER TABLE t DROP b, ADD c INT, CHANGE d e INT, DROP f, ADD f INT",
        &MergeTurn { seen: 7, ..MergeTurn::default() },
    );
    assert_eq!(notes.left, BTreeMap::from([("b".to_owned(), 7), ("d".to_owned(), 7)]));
    assert_eq!(notes.loose, ["c", "e", "f"]);
}

#[test]
fn not_null_is_left_for_later_while_the_default_has_to_stay_null() {
    let stands = Other {
        stopped: true,
        ..other("CREATE TABLE t (id INT NOT NULL, a INT NOT NULL DEFAULT 7, PRIMARY KEY (id))")
    };
    let mut merge = Merge::new(table(PLAIN), PLAIN, vec![stands], Vec::new(), MergeNotes::default());
    assert_eq!(merge.alter("ALTER TABLE t MODIFY a INT NOT NULL DEFAULT 7"), Ok(None));
}

#[test]
fn a_statement_is_taken_apart() {
    let sql = "ADD COLUMN c INT AFTER a, DROP COLUMN b, ADD INDEX i (c), ALGORITHM=INPLACE, LOCK=NONE";
    assert_eq!(runs(WITH_B, &[WITH_B], sql).unwrap(), "ADD COLUMN c INT AFTER a, ADD INDEX i (c)");
    let listed = "ADD COLUMN (c INT, d VARCHAR(5) DEFAULT 'x,y'), COMMENT='new'";
    assert_eq!(
        runs(PLAIN, &[PLAIN], listed).unwrap(),
        "COMMENT='new', ADD c INT, ADD d VARCHAR(5) DEFAULT 'x,y'"
    );
}

#[test]
fn shards_without_a_column_leave_it_out() {
    let added = runs(PLAIN, &[PLAIN], "ADD b INT NOT NULL FIRST").unwrap();
    assert_eq!(added, "ADD b INT NOT NULL DEFAULT 0 FIRST");
    assert_eq!(runs(PLAIN, &[], "ADD b INT NOT NULL").unwrap(), "ADD b INT NOT NULL");
    let stands_in =
        "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, b INT NOT NULL DEFAULT '0', PRIMARY KEY (id))";
    let needs = "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, b INT NOT NULL, PRIMARY KEY (id))";
    assert_eq!(runs(stands_in, &[needs, PLAIN], "ADD b INT NOT NULL"), None);
    assert_eq!(runs(stands_in, &[needs], "ADD b INT NOT NULL").unwrap(), "ALTER COLUMN `b` DROP DEFAULT");
    assert_eq!(runs(needs, &[needs], "DROP b").unwrap(), "ALTER COLUMN `b` SET DEFAULT 0");
}

#[test]
fn what_would_give_rows_other_values_waits() {
    assert!(waits(WITH_B, &[WITH_B], "ADD b INT DEFAULT 5").contains("begins with another value"));
    let notes = MergeNotes { left: BTreeMap::from([("b".to_owned(), 5)]), ..MergeNotes::default() };
    let mut merge = Merge::new(table(WITH_B), WITH_B, vec![other(WITH_B)], Vec::new(), notes.clone());
    assert!(
        merge.alter("ALTER TABLE `d`.`t` ADD b INT").unwrap_err().contains("was dropped from this shard")
    );
    assert_eq!(merge.into_notes(), notes);
    let renames = "CHANGE a z INT";
    assert!(waits(PLAIN, &[PLAIN], renames).contains("has not reached this change yet"));
    let renamed = "CREATE TABLE t (id INT NOT NULL, z INT DEFAULT NULL, PRIMARY KEY (id))";
    let stopped = Other { stopped: true, ..other(renamed) };
    let mut merge = Merge::new(table(PLAIN), PLAIN, vec![stopped], Vec::new(), MergeNotes::default());
    assert!(
        merge.alter(&format!("ALTER TABLE `d`.`t` {renames}")).unwrap().is_some(),
        "all have come as far"
    );
    assert_eq!(runs(renamed, &[renamed], renames), None, "another shard has brought it");
    assert!(waits(PLAIN, &[PLAIN], "DROP PRIMARY KEY").contains("found by key"));
    let partitioned = format!("{PLAIN} PARTITION BY HASH (id)");
    let mut merge = Merge::new(table(PLAIN), &partitioned, Vec::new(), Vec::new(), MergeNotes::default());
    assert!(merge.alter("ALTER TABLE `d`.`t` DROP PARTITION p1").unwrap_err().contains("rows of all shards"));
}

/// What tells a row from another shard's is all that it has.
#[test]
fn without_a_key_nobody_writes_while_columns_come_or_go() {
    let table_of = |columns: &str| format!("CREATE TABLE t ({columns})");
    let (plain, with_b) = (table_of("a INT"), table_of("a INT, b INT DEFAULT 3"));
    let decided = |target: &str, other: Other, sql: &str| {
        let mut merge = Merge::new(table(target), target, vec![other], Vec::new(), MergeNotes::default());
        merge.alter(&format!("ALTER TABLE `d`.`t` {sql}")).map(|run| run.is_some())
    };
    let add = "ADD b INT DEFAULT 3";
    assert!(decided(&plain, other(&plain), add).unwrap_err().contains("writes to the table"));
    assert_eq!(decided(&plain, Other { stopped: true, ..other(&with_b) }, add), Ok(true));
    assert_eq!(decided(&plain, Other { ours: true, ..other(&plain) }, add), Ok(true), "its writer knows");
    let now = "ADD b DATETIME DEFAULT NOW()";
    assert!(decided(&plain, Other { ours: true, ..other(&plain) }, now).is_err(), "any value");
    assert!(decided(&with_b, Other { ours: true, ..other(&with_b) }, "DROP b").is_err());
    assert_eq!(decided(&with_b, Other { stopped: true, ..other(&plain) }, "DROP b"), Ok(true));
}

#[test]
fn a_column_that_all_have_dropped_may_come_again() {
    let left = MergeNotes { left: BTreeMap::from([("b".to_owned(), 5)]), ..MergeNotes::default() };
    let add = "ALTER TABLE `d`.`t` ADD b INT";
    let anew = |made: u64| {
        let made = BTreeMap::from([("b".to_owned(), made)]);
        let merge = Merge::new(table(WITH_B), WITH_B, vec![other(WITH_B)], Vec::new(), left.clone());
        merge.in_turn(MergeTurn { since: 9, seen: 9, made }).alter(add)
    };
    assert!(anew(5).is_err(), "the column that the shard has dropped");
    assert_eq!(anew(6), Ok(None));
    // In one statement, at which all shards stand.
    let both = "ALTER TABLE `d`.`t` DROP b, ADD b INT";
    let shape = MergeNotes::default().standing(&table(WITH_B), both);
    assert_eq!(table(&shape).shape(), table(PLAIN).shape(), "nobody else has to keep it");
    let stands = Other { stopped: true, ..other(&shape) };
    let first = Merge::new(table(WITH_B), WITH_B, vec![stands], Vec::new(), MergeNotes::default());
    let mut first = first.in_turn(MergeTurn { since: 1, seen: 2, made: BTreeMap::new() });
    assert_eq!(first.alter(both), Ok(Some(both.to_owned())));
    let made = first.into_notes().made;
    let second = Merge::new(table(WITH_B), WITH_B, vec![other(WITH_B)], Vec::new(), MergeNotes::default());
    assert_eq!(second.in_turn(MergeTurn { since: 2, seen: 2, made }).alter(both), Ok(None), "it is there");
}

#[test]
fn a_default_is_the_same_however_it_is_written() {
    let shown = "CREATE TABLE t (id INT NOT NULL, f BIT(4) NOT NULL DEFAULT b'101', n BIT(1) NOT NULL DEFAULT b'0', PRIMARY KEY (id))";
    for five in ["5", "b'0101'", "x'05'", "0b101", "0x5"] {
        let sql = format!("ADD f BIT(4) NOT NULL DEFAULT {five}, ADD n BIT(1) NOT NULL DEFAULT FALSE");
        assert_eq!(runs(shown, &[shown], &sql), None, "{five}");
    }
    assert!(waits(shown, &[shown], "ADD f BIT(4) NOT NULL DEFAULT 4").contains("another value"));
    assert_eq!(runs(shown, &[shown], "ADD n BIT(1) NOT NULL").unwrap(), "ALTER COLUMN `n` DROP DEFAULT");
}

#[test]
fn the_widest_type_of_all_stays_until_nobody_needs_it() {
    assert!(runs(PLAIN, &[PLAIN], "MODIFY a BIGINT").is_some());
    let wide = "CREATE TABLE t (id INT NOT NULL, a BIGINT DEFAULT NULL, PRIMARY KEY (id))";
    assert_eq!(runs(wide, &[wide], "MODIFY a INT"), None);
    assert!(runs(wide, &[PLAIN], "MODIFY a INT").is_some());
    assert!(waits(PLAIN, &[PLAIN], "MODIFY a VARCHAR(10)").contains("`s2`"));
    let text =
        "CREATE TABLE t (id INT NOT NULL, a VARCHAR(9) DEFAULT NULL, PRIMARY KEY (id)) CHARSET=utf8mb4";
    let wider = runs(text, &[text], "ADD a VARCHAR(20) AFTER id").unwrap();
    assert_eq!(wider, "MODIFY COLUMN a VARCHAR(20)", "it came narrower with another shard");
}

#[test]
fn a_unique_key_comes_with_the_last_and_goes_with_the_first() {
    let unique = "CREATE TABLE t (id INT NOT NULL, a INT DEFAULT NULL, PRIMARY KEY (id), UNIQUE KEY u (a))";
    assert_eq!(runs(PLAIN, &[PLAIN, unique], "ADD UNIQUE u (a)"), None);
    assert!(runs(PLAIN, &[unique], "ADD UNIQUE u (a)").is_some());
    assert_eq!(runs(unique, &[unique], "ADD UNIQUE u (a)"), None);
    assert!(runs(unique, &[unique], "DROP INDEX u").is_some());
    let mut merge = Merge::new(table(PLAIN), PLAIN, vec![other(PLAIN)], Vec::new(), MergeNotes::default());
    assert!(merge.alter("CREATE INDEX i ON `d`.`t` (a)").unwrap().is_some());
    assert_eq!(merge.alter("CREATE INDEX i ON `d`.`t` (a)"), Ok(None));
    assert!(merge.alter("DROP INDEX i ON `d`.`t`").unwrap().is_some(), "the other one never had it");
}

#[test]
fn another_primary_key_comes_once() {
    let wider = "CREATE TABLE t (id INT NOT NULL, a INT NOT NULL, PRIMARY KEY (id, a))";
    let change = "DROP PRIMARY KEY, ADD PRIMARY KEY (id, a)";
    let stands = Other { stopped: true, ..other(wider) };
    let mut merge = Merge::new(table(PLAIN), PLAIN, vec![stands], Vec::new(), MergeNotes::default());
    let sql = format!("ALTER TABLE `d`.`t` {change}");
    assert_eq!(merge.alter(&sql), Ok(Some(sql.clone())), "all stand at it");
    assert_eq!(runs(wider, &[wider], change), None, "another shard has brought it");
}

#[test]
fn alike_tables_have_one_shape_which_reads_back() {
    let a = table(
        "CREATE TABLE x (id BIGINT(20) UNSIGNED NOT NULL, E ENUM('a''b','c') DEFAULT 'c', v VARCHAR(9) COLLATE utf8mb4_bin, \
         g INT AS (id + 1) STORED, d DECIMAL(5,2), PRIMARY KEY (id), UNIQUE u (v(3)), FULLTEXT (v)) CHARSET=utf8mb4",
    );
    let b = table(
        "CREATE TABLE y (d DECIMAL(5,2) DEFAULT 1, v VARCHAR(9) COLLATE utf8mb4_bin, id BIGINT UNSIGNED NOT NULL, \
         e ENUM('a''b','c'), g INT AS (id + 2) STORED, FULLTEXT (v), PRIMARY KEY (id), UNIQUE z (v(3))) CHARSET=utf8mb4",
    );
    assert_eq!(a.shape(), b.shape());
    let read = table(&a.shape());
    assert_eq!(read.shape(), a.shape());
    assert!(lacks(&a, &read).is_empty() && lacks(&read, &a).is_empty(), "{}", a.shape());
}

/// They stand behind one another in one binlog, so that none may wait for a later one.
#[test]
fn a_column_is_renamed_with_the_first_shard_of_a_source() {
    let own = |create: &str| Other { ours: true, source: SourceOf::Same, ..other(create) };
    let asked = |target: &str, others: Vec<Other>, notes: &MergeNotes, sql: &str| {
        let mut merge = Merge::new(table(target), target, others, Vec::new(), notes.clone());
        let run = merge.alter(&format!("ALTER TABLE `d`.`t` {sql}"));
        (run, merge.renames().to_vec(), merge.into_notes())
    };
    let none = MergeNotes::default();
    let (run, renames, notes) = asked(PLAIN, vec![own(PLAIN), own(PLAIN)], &none, "CHANGE a z BIGINT");
    assert_eq!(run.unwrap().unwrap(), "ALTER TABLE `d`.`t` CHANGE a z BIGINT");
    assert_eq!((renames, notes.renamed.len()), (vec![("a".to_owned(), "z".to_owned())], 0));
    // Those that are behind have it under its new name, whatever is done to it.
    let target = "CREATE TABLE t (id INT NOT NULL, z BIGINT DEFAULT NULL, PRIMARY KEY (id))";
    let behind = MergeNotes { renamed: BTreeMap::from([("a".into(), "z".into())]), ..none.clone() };
    let shape = behind.standing(&table(PLAIN), "ALTER TABLE t ADD c INT");
    assert!(shape.contains("`z` INT") && !shape.contains("`a`"), "{shape}");
    for (sql, runs, left) in [
        ("CHANGE a z BIGINT", None, None),
        ("RENAME COLUMN a TO z", None, None),
        ("CHANGE a y INT", None, Some(("y", "z"))),
        ("ADD INDEX i (a, id)", Some("ADD INDEX i (`z`, id)"), Some(("a", "z"))),
        ("CHANGE a a BIGINT", Some("CHANGE `z` `z` BIGINT"), Some(("a", "z"))),
        ("MODIFY COLUMN a BIGINT", Some("MODIFY COLUMN `z` BIGINT"), Some(("a", "z"))),
        ("DROP COLUMN a", None, None),
    ] {
        let (run, renames, notes) = asked(target, vec![own(target)], &behind, sql);
        assert_eq!(run.unwrap(), runs.map(|sql| format!("ALTER TABLE `d`.`t` {sql}")), "{sql}");
        let left = left.map(|(from, to)| (from.to_owned(), to.to_owned()));
        assert_eq!((notes.renamed.into_iter().next(), renames.len()), (left, 0), "{sql}");
    }
    // Another source has to stand at the same change.
    let theirs = |source: SourceOf| Other { ours: true, source, ..other(PLAIN) };
    let rename = "CHANGE a z INT";
    assert!(asked(PLAIN, vec![theirs(SourceOf::Goes)], &none, rename).0.is_err());
    assert!(asked(PLAIN, vec![theirs(SourceOf::Stands(table(PLAIN)))], &none, rename).0.is_err());
    assert!(asked(PLAIN, vec![theirs(SourceOf::Stands(table(target)))], &none, rename).0.is_ok());
    // It has been executed then, and its own other shards learn of it now.
    assert_eq!(asked(target, vec![own(PLAIN)], &none, rename).1.len(), 1);
}

mod histories {
    use std::collections::BTreeSet;

    use rand::{RngExt as _, SeedableRng, rngs::StdRng};

    use super::*;

    struct Shard {
        table: TableModel,
        notes: MergeNotes,
        /// Statements that it has behind it.
        done: usize,
        /// It stands at the next one, and has come there with this number.
        waits: bool,
        since: u64,
    }

    /// Statements that fit one after another, as a person gives them to every shard.
    fn script(random: &mut StdRng) -> Vec<String> {
        let mut table = table(PLAIN);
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

    /// Whatever the order in which shards come to the same statements: the target's table always takes the rows of all that are
    /// written, whoever waits can go on in the end, and then it is what each of them is.
    #[test]
    fn every_order_ends_in_the_same_table() {
        let mut waited = 0;
        for seed in 0..4000 {
            let mut random = StdRng::seed_from_u64(seed);
            let script = script(&mut random);
            let mut target = table(PLAIN);
            let shard = || Shard {
                table: table(PLAIN),
                notes: MergeNotes::default(),
                done: 0,
                waits: false,
                since: 0,
            };
            let mut shards: Vec<Shard> = (0..random.random_range(2..5)).map(|_| shard()).collect();
            let (mut log, mut in_vain, mut seen) = (Vec::new(), 0, 0);
            while shards.iter().any(|s| s.done < script.len()) {
                let n = random.random_range(0..shards.len());
                let Some(sql) = script.get(shards[n].done) else { continue };
                let others = shards.iter().enumerate().filter(|(i, _)| *i != n).map(|(i, s)| {
                    let mut after = s.table.clone();
                    let mut shape = after.shape();
                    if s.waits {
                        after.apply_alter(&script[s.done], SqlMode::default()).unwrap();
                        shape = s.notes.standing(&after, &script[s.done]);
                    }
                    let shape = Some(table(&shape)).filter(|_| random.random_bool(0.95));
                    Other {
                        name: i.to_string(),
                        shape,
                        stopped: s.waits,
                        ours: false,
                        source: SourceOf::Goes,
                    }
                });
                let others: Vec<Other> = others.collect();
                if !shards[n].waits {
                    seen += 1;
                    shards[n].since = seen;
                }
                let mut made = BTreeMap::new();
                for (column, at) in shards.iter().flat_map(|s| &s.notes.made) {
                    let last = made.entry(column.clone()).or_insert(0);
                    *last = (*last).max(*at);
                }
                let merge = Merge::new(target.clone(), "", others, Vec::new(), shards[n].notes.clone());
                let mut merge = merge.in_turn(MergeTurn { since: shards[n].since, seen, made });
                let run = merge.alter(sql);
                log.push(format!("{n}: {sql} -> {run:?}"));
                let Ok(run) = run else {
                    (shards[n].waits, in_vain, waited) = (true, in_vain + 1, waited + 1);
                    assert!(in_vain < 200, "seed {seed}: {log:#?}");
                    continue;
                };
                in_vain = 0;
                if let Some(run) = run {
                    target.apply_alter(&run, SqlMode::default()).unwrap();
                }
                let shard = &mut shards[n];
                (shard.notes, shard.waits) = (merge.into_notes(), false);
                shard.done += 1;
                shard.table.apply_alter(sql, SqlMode::default()).unwrap();
                for (i, shard) in shards.iter().enumerate().filter(|(_, s)| !s.waits) {
                    let lacking = lacks(&target, &shard.table);
                    assert!(lacking.is_empty(), "seed {seed}: shard {i} lacks {lacking:?}: {log:#?}");
                }
            }
            let names = |t: &TableModel| t.columns.iter().map(|c| c.name.clone()).collect::<BTreeSet<_>>();
            let (wanted, found) = (names(&shards[0].table), names(&target));
            assert!(wanted.is_subset(&found), "seed {seed}: {log:#?}");
            // What a shard's definition was not known for may have stayed.
            if !log.iter().any(|l| l.contains("DROP")) {
                assert_eq!(wanted, found, "seed {seed}: {log:#?}");
            }
        }
        assert!(waited > 500, "{waited}");
    }
}
