//! Tests that merged statements produce the same rows as the individual changes.
use std::{collections::BTreeMap, sync::Arc};

use dm_binlog::Value;
use dm_schema::{
    RowChange, RowWriter, RowWriterOptions, SqlMode, TableDefaults, TableModel, TableTokenReason,
};
use dm_target::Batch;
use dm_worker_core::tables::ReplicatedTable;
use proptest::prelude::*;

use super::{changes::TransactionChanges, merge::Merger};

/// A row: id (the key), u (unique or NULL), v.
type Row = (i64, Option<i64>, i64);
/// A table of the target: rows by id.
type Rows = BTreeMap<i64, (Option<i64>, i64)>;

fn tables() -> Vec<Arc<ReplicatedTable>> {
    tables_with_token(None)
}

/// With a `shared` token, the tables are ordered as if a cascading foreign key connected them.
fn tables_with_token(shared: Option<u64>) -> Vec<Arc<ReplicatedTable>> {
    let table = |name: &str, merged| {
        let sql = format!("CREATE TABLE {name} (id INT PRIMARY KEY, u INT, v INT, UNIQUE KEY u (u))");
        let model =
            TableModel::parse_create(&sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        let mut writer = RowWriter::new(&model, &model, RowWriterOptions { merged }).unwrap();
        if shared.is_some() {
            writer.use_table_token(TableTokenReason::ForeignKeys, shared);
        }
        Arc::new(ReplicatedTable {
            miss_observer: None,
            has_unchecked_columns: false,
            source: model.name.clone(),
            hints: Vec::new(),
            writer,
            cascades: false,
            referenced: None,
            foreign_key_checks: false,
            number: 0,
            shared: false,
            filter: Default::default(),
            safe_mode_warned: Default::default(),
            charset_advice: None,
            sequence: false,
        })
    };
    vec![table("a", false), table("b", true)]
}

fn image(row: Row) -> [Option<Value<'static>>; 3] {
    let (id, u, v) = row;
    [Some(Value::Int(id)), Some(u.map_or(Value::Null, Value::Int)), Some(Value::Int(v))]
}

/// One change on the source: the table index, the before image and the after image.
type Step = (usize, Option<Row>, Option<Row>);

/// Converts random inputs to changes that respect the unique keys. Also returns the final rows.
fn generate_history(plans: &[(usize, u8, i64, i64)]) -> (Vec<Step>, Vec<Rows>) {
    let mut target: Vec<Rows> = vec![Rows::new(), Rows::new()];
    let mut steps = Vec::new();
    for &(table, what, id, n) in plans {
        let rows = &mut target[table];
        let u = (n % 5 != 0).then_some(n % 4);
        let taken = |rows: &Rows, u: Option<i64>, but: i64| {
            u.is_some() && rows.iter().any(|(id, r)| *id != but && r.0 == u)
        };
        let step = match (rows.get(&id).copied(), what % 4) {
            (None, _) if !taken(rows, u, id) => {
                rows.insert(id, (u, n));
                (None, Some((id, u, n)))
            }
            (Some(old), 0) => {
                rows.remove(&id);
                (Some((id, old.0, old.1)), None)
            }
            (Some(old), 1) if !taken(rows, u, id) => {
                rows.insert(id, (u, n));
                (Some((id, old.0, old.1)), Some((id, u, n)))
            }
            (Some(old), 2) if !rows.contains_key(&(id + 1)) => {
                rows.remove(&id);
                rows.insert(id + 1, (old.0, n));
                (Some((id, old.0, old.1)), Some((id + 1, old.0, n)))
            }
            (Some(old), _) => {
                rows.insert(id, (old.0, n));
                (Some((id, old.0, old.1)), Some((id, old.0, n)))
            }
            _ => continue,
        };
        steps.push((table, step.0, step.1));
    }
    (steps, target)
}

fn encode_changes(tables: &[Arc<ReplicatedTable>], steps: &[Step]) -> TransactionChanges {
    let mut changes = TransactionChanges::default();
    for (table, before, after) in steps {
        let table = &tables[*table];
        let (before, after) = (before.map(image), after.map(image));
        let change = match (&before, &after) {
            (Some(before), Some(after)) => RowChange::Update { before, after },
            (Some(before), None) => RowChange::Delete { before },
            (None, Some(after)) => RowChange::Insert { after },
            (None, None) => unreachable!(),
        };
        changes.encode_change(change, table, false).unwrap();
    }
    changes
}

/// Returns the SQL statements of a batch.
fn statements(batch: &Batch) -> Vec<String> {
    batch.texts().map(|text| String::from_utf8(text.to_vec()).unwrap()).collect()
}

fn parse_number(text: &str) -> Option<i64> {
    (text != "NULL").then(|| text.parse().unwrap())
}

/// Executes a generated statement on in-memory tables, and returns the number of affected rows. Fails on a
/// duplicate key.
fn execute(target: &mut [Rows], sql: &str) -> Result<usize, String> {
    let rows = &mut target[usize::from(sql.contains("`d`.`b`"))];
    let tuples = |text: &str| -> Vec<Vec<Option<i64>>> {
        let inner = text.trim_start_matches('(').trim_end_matches(')');
        inner.split("),(").map(|t| t.split(',').map(parse_number).collect()).collect()
    };
    let unique = |rows: &Rows, id: i64, u: Option<i64>| match u {
        Some(_) if rows.iter().any(|(other, r)| *other != id && r.0 == u) => Err(format!("u of {id}: {sql}")),
        _ => Ok(()),
    };
    if let Some(values) = sql.split(") VALUES ").nth(1).filter(|_| sql.starts_with("INSERT")) {
        let tuples = tuples(values);
        for t in &tuples {
            let id = t[0].unwrap();
            unique(rows, id, t[1])?;
            if rows.insert(id, (t[1], t[2].unwrap())).is_some() {
                return Err(format!("id {id}: {sql}"));
            }
        }
        return Ok(tuples.len());
    }
    let (head, condition) = sql.split_once(" WHERE ").unwrap();
    let column = |row: &Row, name: &str| match name {
        "`id`" => Some(row.0),
        "`u`" => row.1,
        _ => Some(row.2),
    };
    let meets = |row: &Row, text: &str| {
        text.split(" AND ").all(|c| match c.split_once(" IS NULL") {
            Some((name, _)) => column(row, name).is_none(),
            None => c.split_once('=').is_some_and(|(name, v)| column(row, name) == parse_number(v)),
        })
    };
    let any = |row: &Row| match condition.strip_prefix("`id` IN (") {
        Some(list) => list.trim_end_matches(')').split(',').any(|v| parse_number(v) == Some(row.0)),
        None => condition.split(" OR ").any(|c| meets(row, c.trim_matches(['(', ')']))),
    };
    let found: Vec<Row> = rows.iter().map(|(id, r)| (*id, r.0, r.1)).filter(any).collect();
    for row in &found {
        rows.remove(&row.0);
    }
    if sql.starts_with("DELETE") {
        return Ok(found.len());
    }
    let sets = head.split_once(" SET ").unwrap().1;
    for row in &found {
        let mut new = *row;
        for set in sets.split(",`") {
            let (name, value) = set.split_once('=').unwrap();
            let value = match value.strip_prefix("CASE ") {
                Some(case) => {
                    let case = case.trim_end_matches(" END");
                    let mut whens =
                        case.split("WHEN ").skip(1).map(|w| w.trim().split_once(" THEN ").unwrap());
                    parse_number(whens.find(|(when, _)| parse_number(when) == Some(row.0)).unwrap().1)
                }
                None => parse_number(value),
            };
            match name.trim_matches('`') {
                "id" => new.0 = value.unwrap(),
                "u" => new.1 = value,
                _ => new.2 = value.unwrap(),
            }
        }
        unique(rows, new.0, new.1)?;
        if rows.insert(new.0, (new.1, new.2)).is_some() {
            return Err(format!("id {}: {sql}", new.0));
        }
    }
    Ok(found.len())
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

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    /// The histories change keys, move unique values between rows, and reinsert deleted rows. Each merged
    /// statement must match a row and cause no duplicate key, and the result must equal the source.
    #[test]
    fn merged_statements_produce_the_source_rows(
        plans in prop::collection::vec((0_usize..2, any::<u8>(), 0_i64..6, 0_i64..40), 1..60),
        cut in 1_usize..8,
        batches in 1_usize..4,
    ) {
        let tables = tables();
        let (steps, end) = generate_history(&plans);
        let mut target = vec![Rows::new(), Rows::new()];
        let size = steps.len().div_ceil(batches).max(1);
        for steps in steps.chunks(size) {
            let transactions: Vec<&[Step]> = steps.chunks(cut).collect();
            let batch = merge_into_batch(&tables, &transactions);
            prop_assert_eq!(batch.statement_count() <= steps.len(), true);
            for sql in statements(&batch) {
                let done = execute(&mut target, &sql);
                prop_assert!(done.is_ok(), "{:?}\n{:#?}", done, statements(&batch));
                prop_assert!(done.unwrap() > 0, "no row: {} in\n{:#?}", sql, statements(&batch));
            }
        }
        prop_assert_eq!(target, end);
    }

    /// The early statements of a batch may run before all statements of the batch in flight.
    #[test]
    fn early_statements_produce_the_source_rows(
        plans in prop::collection::vec((0_usize..2, prop_oneof![0_u8..4, Just(3)], 0_i64..4, 0_i64..40), 12..40),
        sizes in (1_usize..4, 1_usize..8),
        shared in prop::option::of(Just(7)),
    ) {
        let tables = tables_with_token(shared);
        let (steps, end) = generate_history(&plans);
        let (earlier, last) = steps.split_at(steps.len().saturating_sub(sizes.1));
        let (committed, in_flight) = earlier.split_at(earlier.len().saturating_sub(sizes.0));
        let in_flight = merge_into_batch(&tables, &[in_flight]);
        let mut merger = Merger::default();
        merger.add_changes(&mut encode_changes(&tables, last), 0);
        let held = Vec::from_iter(merger.tokens().filter(|token| in_flight.tokens.contains(token)));
        merger.find_independent_changes(held, true);
        // These batches are too small to be worth a second request.
        merger.starts_early = true;
        let mut batch = Batch::new();
        merger.move_into(&mut batch, false);
        let texts = statements(&batch);
        let (early, late) = texts.split_at(batch.independent_statements.unwrap());
        let order = [&statements(&merge_into_batch(&tables, &[committed])), early, &statements(&in_flight), late];
        let mut target = vec![Rows::new(), Rows::new()];
        for sql in order.concat() {
            prop_assert!(execute(&mut target, &sql).is_ok_and(|rows| rows > 0), "{} in {:#?}", sql, order);
        }
        prop_assert_eq!(target, end);
    }
}

/// A change that follows a dependent change of one of its keys must wait too.
#[test]
fn only_changes_without_a_path_to_a_batch_in_flight_start_early() {
    let tables = tables();
    let update = |id, before: (Option<i64>, i64), after: (Option<i64>, i64)| {
        (0, Some((id, before.0, before.1)), Some((id, after.0, after.1)))
    };
    let in_flight = merge_into_batch(&tables, &[&[update(1, (Some(1), 0), (Some(1), 1))]]).tokens;
    let mut steps = vec![
        update(1, (Some(1), 1), (None, 1)),
        update(2, (None, 0), (Some(1), 0)),
        update(2, (Some(1), 0), (None, 0)),
        update(2, (None, 0), (None, 9)),
    ];
    steps.extend((3..200).map(|id| update(id, (None, 0), (None, 1))));
    let mut merger = Merger::default();
    merger.add_changes(&mut encode_changes(&tables, &steps), 0);
    merger.find_independent_changes(in_flight, false);
    let mut batch = Batch::new();
    merger.move_into(&mut batch, false);
    assert_eq!((batch.independent_statements, batch.statement_count()), (Some(1), 5));
    assert!(statements(&batch)[0].ends_with("SET `v`=1 WHERE `id` BETWEEN 3 AND 199"));
}

#[test]
fn the_changes_of_a_queue_table_do_not_start_early() {
    let tables = tables();
    let starts_early = |deleted: std::ops::Range<i64>| {
        let mut steps = Vec::from_iter((0..200).map(|id| (0, Some((id, None, 0)), Some((id, None, 1)))));
        steps.extend((200..210).map(|id| (0, None, Some((id, None, 0)))));
        steps.extend(deleted.map(|id| (0, Some((id, None, 0)), None)));
        let mut merger = Merger::default();
        merger.add_changes(&mut encode_changes(&tables, &steps), 0);
        merger.find_independent_changes(Vec::new(), true);
        let mut batch = Batch::new();
        merger.move_into(&mut batch, false);
        batch.independent_statements.is_some()
    };
    assert!(!starts_early(200..212));
    assert!(starts_early(208..220), "most of the deleted rows are old");
}

/// Many updates of one row become one statement, and so do single updates of many rows.
#[test]
fn changes_merge_into_the_fewest_statements() {
    let tables = tables();
    let hot: Vec<Step> = (0..100).map(|n| (0, Some((1, None, n)), Some((1, None, n + 1)))).collect();
    let batch = merge_into_batch(&tables, &hot.chunks(1).collect::<Vec<_>>());
    assert_eq!(statements(&batch), ["UPDATE `d`.`a` SET `id`=1,`u`=NULL,`v`=100 WHERE `id`=1"]);
    let many: Vec<Step> = (0..20).map(|n| (0, Some((n, None, 0)), Some((n, None, n)))).collect();
    let other: Vec<Step> = (0..20).map(|n| (1, Some((n, None, 0)), Some((n, None, n)))).collect();
    let both: Vec<Step> = many.iter().zip(&other).flat_map(|(a, b)| [*a, *b]).collect();
    assert_eq!(
        merge_into_batch(&tables, &both.chunks(2).collect::<Vec<_>>()).statement_count(),
        2,
        "alternating tables"
    );
    // Updates that move a unique value between rows keep their order.
    let swap: Vec<Step> = vec![
        (0, Some((1, Some(1), 0)), Some((1, Some(9), 0))),
        (0, Some((2, Some(2), 0)), Some((2, Some(1), 0))),
        (0, Some((1, Some(9), 0)), Some((1, Some(2), 0))),
    ];
    assert_eq!(merge_into_batch(&tables, &[&swap]).statement_count(), 3);
}
