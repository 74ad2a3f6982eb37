//! Tests merging with string keys, whose conflict tokens are coarser than equality in their collation.
use std::sync::Arc;

use dm_binlog::Value;
use dm_schema::{RowChange, RowWriter, RowWriterOptions, SqlMode, TableDefaults, TableModel};
use dm_target::Batch;
use dm_worker_core::tables::ReplicatedTable;
use proptest::{prelude::*, test_runner::TestCaseError};

use super::{
    changes::TransactionChanges,
    merge::Merger,
    merge_text_keys::{Collation, KEYS, Keys, NO_PREFIX, Row, TEXTS, execute},
};

/// One change on the source: the table index, the before image and the after image.
type Step = (usize, Option<Row>, Option<Row>);

/// Builds a table for each entry of `KEYS`. `change` can break the row writers for a negative control.
fn tables(change: impl Fn(&mut RowWriter)) -> Vec<Arc<ReplicatedTable>> {
    let table = |(number, keys): (usize, &Keys)| {
        let text = |c: Collation| format!("VARCHAR(20) CHARACTER SET utf8mb4 COLLATE {}", c.name);
        let prefix = if keys.prefix == NO_PREFIX { String::new() } else { format!("({})", keys.prefix) };
        let sql = format!(
            "CREATE TABLE t{number} (id {} PRIMARY KEY, u {}, v INT, UNIQUE KEY u (u{prefix}))",
            text(keys.id),
            text(keys.u)
        );
        let model =
            TableModel::parse_create(&sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        let mut writer =
            RowWriter::new(&model, &model, RowWriterOptions { merged: number % 2 == 1 }).unwrap();
        assert_eq!(*writer.token_mode(), dm_schema::TokenMode::Keys, "{sql}");
        change(&mut writer);
        Arc::new(ReplicatedTable {
            miss_observer: None,
            has_unchecked_columns: false,
            source: model.name.clone(),
            number: 0,
            hints: Vec::new(),
            writer,
            cascades: false,
            referenced: None,
            foreign_key_checks: false,
            shared: false,
            filter: Default::default(),
            safe_mode_warned: Default::default(),
            charset_advice: None,
            sequence: false,
        })
    };
    KEYS.iter().enumerate().map(table).collect()
}

/// Converts random inputs to changes that respect the unique keys. Also returns the final rows.
fn generate_history(plans: &[Plan]) -> (Vec<Step>, Vec<Vec<Row>>) {
    let mut target = vec![Vec::new(); KEYS.len()];
    let mut steps = Vec::new();
    for (v, &(table, what, id, u)) in (0..).zip(plans) {
        let (keys, rows): (_, &mut Vec<Row>) = (&KEYS[table], &mut target[table]);
        let id = TEXTS[id % TEXTS.len()];
        let u = TEXTS.get(u % (TEXTS.len() + 4)).copied();
        let found = rows.iter().position(|r| keys.same_id(r.0, id));
        let before = found.map(|at| rows.remove(at));
        let after = match (before, what % 6) {
            (None, _) => Some((id, u, v)),
            (Some(_), 0) => None,
            // Change the spelling of the key, or only other columns.
            (Some(old), 1) => Some((id, old.1, v)),
            (Some(old), 2) => Some((old.0, old.1, v)),
            (Some(old), 3) => Some((old.0, u, v)),
            (Some(_), 4) => Some((id, u, v)),
            // Change the primary key.
            (Some(old), _) => Some((TEXTS[(u.map_or(0, str::len) + v as usize) % TEXTS.len()], old.1, v)),
        };
        match after.map_or(Ok(()), |row| keys.insert(rows, row)) {
            Ok(()) => steps.push((table, before, after)),
            Err(_) => rows.extend(before),
        }
    }
    (steps, target)
}

fn encode_changes(tables: &[Arc<ReplicatedTable>], steps: &[Step]) -> TransactionChanges {
    let image = |(id, u, v): Row| {
        let text = |text: &'static str| Value::Bytes(text.as_bytes());
        [Some(text(id)), Some(u.map_or(Value::Null, text)), Some(Value::Int(v))]
    };
    let mut changes = TransactionChanges::default();
    for (table, before, after) in steps {
        let (before, after) = (before.map(image), after.map(image));
        let change = match (&before, &after) {
            (Some(before), Some(after)) => RowChange::Update { before, after },
            (Some(before), None) => RowChange::Delete { before },
            (None, Some(after)) => RowChange::Insert { after },
            (None, None) => unreachable!(),
        };
        changes.encode_change(change, &tables[*table], false).unwrap();
    }
    changes
}

fn merge_into_batch(tables: &[Arc<ReplicatedTable>], transactions: &[&[Step]]) -> Batch {
    let mut merger = Merger::default();
    for (n, steps) in transactions.iter().enumerate() {
        merger.add_changes(&mut encode_changes(tables, steps), n);
    }
    let mut batch = Batch::new();
    merger.move_into(&mut batch, false);
    batch
}

/// Returns the SQL statements of a batch.
fn statements(batch: &Batch) -> Vec<String> {
    batch.texts().map(|text| String::from_utf8(text.to_vec()).unwrap()).collect()
}

fn sorted(mut rows: Vec<Vec<Row>>) -> Vec<Vec<Row>> {
    rows.iter_mut().for_each(|rows| rows.sort());
    rows
}

type Plan = (usize, u8, usize, usize);

fn plans() -> impl Strategy<Value = Vec<Plan>> {
    prop::collection::vec((0..KEYS.len(), any::<u8>(), any::<usize>(), any::<usize>()), 1..80)
}

/// Checks that each merged statement matches a row and causes no duplicate key, and that the result equals
/// the source byte for byte.
fn check_merged_result(
    tables: &[Arc<ReplicatedTable>],
    plans: &[Plan],
    cut: usize,
    batches: usize,
) -> Result<(), TestCaseError> {
    let (steps, end) = generate_history(plans);
    let mut target = vec![Vec::new(); KEYS.len()];
    let size = steps.len().div_ceil(batches).max(1);
    for steps in steps.chunks(size) {
        let transactions: Vec<&[Step]> = steps.chunks(cut).collect();
        let batch = merge_into_batch(tables, &transactions);
        prop_assert!(batch.statement_count() <= steps.len());
        for sql in statements(&batch) {
            let done = execute(&mut target, &sql);
            prop_assert!(done.is_ok(), "{:?}\n{:#?}", done, statements(&batch));
            prop_assert!(done.unwrap() > 0, "no row: {} in\n{:#?}", sql, statements(&batch));
        }
    }
    prop_assert_eq!(sorted(target), sorted(end));
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    /// The histories include different spellings of one key, distinct keys with equal tokens, and prefix
    /// keys.
    #[test]
    fn merged_statements_produce_the_source_rows(plans in plans(), cut in 1_usize..8, batches in 1_usize..4) {
        check_merged_result(&tables(|_| {}), &plans, cut, batches)?;
    }
}

/// Negative control: the check fails if tokens distinguish the spellings of one key, or cover only the
/// primary key.
#[cfg(feature = "test-switches")]
#[test]
fn broken_tokens_are_noticed() {
    use dm_schema::BrokenTokens;
    use proptest::test_runner::TestRunner;
    for broken in [BrokenTokens::Bytes, BrokenTokens::PrimaryOnly] {
        let tables = tables(|writer| writer.break_tokens(broken));
        let config = ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(3000) };
        let rng = proptest::test_runner::TestRng::deterministic_rng(Default::default());
        let found = TestRunner::new_with_rng(config, rng)
            .run(&(plans(), 1_usize..8), |(plans, cut)| check_merged_result(&tables, &plans, cut, 1));
        assert!(found.is_err(), "{broken:?}");
    }
}
