//! Compares one table on the source and on the target.

use std::collections::HashMap;
use std::fmt;

use anyhow::Result;
use futures::TryStreamExt as _;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Row};
use xxhash_rust::xxh3::xxh3_128;

use super::row::{encode, render};

/// How many differing rows of each side are shown.
const MAX_SAMPLE_ROWS: usize = 5;
/// How many row hashes are kept in memory during the search for differing rows.
const MAX_HASHES_IN_MEMORY: u64 = 4_000_000;

/// The differences in one table.
#[derive(Debug)]
pub struct TableDiff {
    /// `schema.table`.
    pub name: String,
    /// The row counts on the source and on the target.
    pub rows: (u64, u64),
    /// Both column lists, if they differ.
    pub columns: Option<String>,
    /// How many rows only the source has. Each surplus copy of a duplicate row counts.
    pub only_in_source: u64,
    /// How many rows only the target has.
    pub only_in_target: u64,
    /// The first differing rows, marked `-` if only the source has them and `+` if only the target does.
    pub sample_rows: Vec<String>,
}

impl fmt::Display for TableDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}: {} rows on the source, {} on the target; {} only on the source, {} only on the target",
            self.name, self.rows.0, self.rows.1, self.only_in_source, self.only_in_target
        )?;
        if let Some(columns) = &self.columns {
            writeln!(f, "  columns differ: {columns}")?;
        }
        self.sample_rows.iter().try_for_each(|row| writeln!(f, "  {row}"))
    }
}

/// The query that reads a table on both servers.
struct Query {
    sql: String,
    json: Vec<bool>,
    names: Vec<String>,
}

/// Compares a table over the source and target connections in `sides`. Returns the source's row count and the
/// differences, if any.
pub(super) async fn compare(
    sides: &mut (Conn, Conn),
    schema: &str,
    table: &str,
    source_columns: &[(String, String)],
    target_columns: &[(String, String)],
) -> Result<(u64, Option<TableDiff>)> {
    let name = format!("{schema}.{table}");
    let names: Vec<String> = source_columns.iter().map(|(name, _)| name.clone()).collect();
    let target_names: Vec<String> = target_columns.iter().map(|(name, _)| name.clone()).collect();
    if names != target_names {
        let columns = Some(format!("{} | {}", names.join(","), target_names.join(",")));
        let diff = TableDiff {
            name,
            rows: (0, 0),
            columns,
            only_in_source: 0,
            only_in_target: 0,
            sample_rows: Vec::new(),
        };
        return Ok((0, Some(diff)));
    }
    let json =
        source_columns.iter().zip(target_columns).map(|(a, b)| a.1 == "json" || b.1 == "json").collect();
    let quoted: Vec<String> = names.iter().map(|name| quote_identifier(name)).collect();
    let sql =
        format!("SELECT {} FROM {}.{}", quoted.join(","), quote_identifier(schema), quote_identifier(table));
    let query = Query { sql, json, names };

    let (a, b) =
        futures::try_join!(checksum_table(&mut sides.0, &query), checksum_table(&mut sides.1, &query))?;
    if a == b {
        return Ok((a.0, None));
    }
    let mut diff = TableDiff {
        name,
        rows: (a.0, b.0),
        columns: None,
        only_in_source: 0,
        only_in_target: 0,
        sample_rows: Vec::new(),
    };
    let parts = u128::from(a.0.max(b.0) / MAX_HASHES_IN_MEMORY + 1);
    for part in 0..parts {
        find_differing_rows(sides, &query, part, parts, &mut diff).await?;
    }
    Ok((a.0, Some(diff)))
}

/// Returns the row count and the sum of the rows' 128-bit hashes, which does not depend on row order.
async fn checksum_table(conn: &mut Conn, query: &Query) -> Result<(u64, u128)> {
    let (mut rows, mut sum) = (0, 0_u128);
    for_each_row(conn, query, |_, hash| {
        rows += 1;
        sum = sum.wrapping_add(hash);
    })
    .await?;
    Ok((rows, sum))
}

/// Adds the number of differing rows, and some samples, to `diff`. Considers only rows whose hash modulo
/// `parts` equals `part`, which bounds memory use.
async fn find_differing_rows(
    sides: &mut (Conn, Conn),
    query: &Query,
    part: u128,
    parts: u128,
    diff: &mut TableDiff,
) -> Result<()> {
    let mut surplus: HashMap<u128, i64> = HashMap::new();
    let in_part = |hash: u128| hash % parts == part;
    for_each_row(&mut sides.0, query, |_, hash| {
        if in_part(hash) {
            *surplus.entry(hash).or_default() += 1;
        }
    })
    .await?;
    for_each_row(&mut sides.1, query, |_, hash| {
        if in_part(hash) {
            *surplus.entry(hash).or_default() -= 1;
        }
    })
    .await?;
    surplus.retain(|_, n| *n != 0);
    diff.only_in_source += surplus.values().filter(|n| **n > 0).map(|n| n.unsigned_abs()).sum::<u64>();
    diff.only_in_target += surplus.values().filter(|n| **n < 0).map(|n| n.unsigned_abs()).sum::<u64>();
    for (conn, sign, mark) in [(&mut sides.0, 1, '-'), (&mut sides.1, -1, '+')] {
        for_each_row(conn, query, |row, hash| {
            let Some(n) = surplus.get_mut(&hash) else { return };
            let of_this_side = diff.sample_rows.iter().filter(|row| row.starts_with(mark)).count();
            if n.signum() == sign && of_this_side < MAX_SAMPLE_ROWS {
                *n -= sign;
                diff.sample_rows.push(format!("{mark} {}", render(row, &query.names)));
            }
        })
        .await?;
    }
    Ok(())
}

/// Streams the table and calls `visit` with each row and its hash. Uses the binary protocol, which returns
/// floats and times exactly.
async fn for_each_row(conn: &mut Conn, query: &Query, mut visit: impl FnMut(&Row, u128)) -> Result<()> {
    let mut rows = conn.exec_stream::<Row, _, _>(query.sql.as_str(), ()).await?;
    let mut bytes = Vec::new();
    while let Some(row) = rows.try_next().await? {
        encode(&row, &query.json, &mut bytes);
        visit(&row, xxh3_128(&bytes));
    }
    Ok(())
}

fn quote_identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}
